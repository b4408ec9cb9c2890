"""Secrets of runs: files in a tmpfs of the sandbox or variables, and nowhere else."""
import contextlib
import hashlib
import json
import os
import pathlib
import signal
import time

import pytest

import worker_jobs
from conftest import CORE_LIMIT_STAYS_0, children, wait_until
from test_cluster import NAMES, own_cluster  # noqa: F401 (a fixture)
from test_triggers import put
from test_triggers_cluster import key_file, known_everywhere  # noqa: F401 (a fixture)

pytestmark = pytest.mark.timeout(180)
NO_CORE = ["0", "0"] if CORE_LIMIT_STAYS_0 else ["1", "1"]

MARK = "xyzzy-plugh-7041"
LOOK = ('d=$AGENT_SECRETS_DIR; for f in $(ls $d); do stat -c "%n %a %u:%g" $d/$f; cat $d/$f; echo; '
        'done; grep " $d " /proc/mounts; grep "core file" /proc/self/limits; '
        'for f in $d/* $d; do chmod 777 $f; done 2>/dev/null && echo CHMOD; '
        '(echo x > $d/new) 2>/dev/null && echo NEW; (echo x >> $d/db) 2>/dev/null && echo APPEND; '
        'rm -f $d/db 2>/dev/null && echo RM; env | grep -c "xyzzy-plugh-704[1]"; true')


def list_files(folder):
    for entry in list(os.scandir(folder)):
        if entry.is_dir(follow_symlinks=False):
            yield from list_files(entry.path)
        elif entry.is_file(follow_symlinks=False):
            yield pathlib.Path(entry.path)


def on_disk(node):
    """Files that hold the mark. What vanishes during the walk may have been renamed, so the walk
    then begins again."""
    found = set()

    def walk():
        with contextlib.suppress(FileNotFoundError):
            for f in list_files(node.data):
                if MARK.encode() in f.read_bytes():
                    found.add(str(f))
            return True
        return False
    wait_until("a walk has read every file", walk)
    return sorted(found)


def in_answers(node, job, run):
    paths = ["/v1/secrets", "/v1/status", "/v1/triggers", "/v1/table?type=secret", "/metrics",
             f"/v1/jobs/{job}", f"/v1/runs/{run}", f"/v1/runs/{run}/placement",
             f"/v1/runs/{run}/logs", "/v1/table"]
    return [p for p in paths if MARK.encode() in node.http("GET", p).body]


def processes_of(pid):
    """It and all that it started, and they."""
    return [pid] + [p for child in children(pid) for p in processes_of(child)]


def name_of(pid):
    return pathlib.Path(f"/proc/{pid}/comm").read_text().strip()


def run_of(node, job):
    run = node.http("POST", f"/v1/jobs/{job}/runs", b"").json()["id"]
    return node.wait_run(run)


@pytest.fixture(params=["prepared", "built"])
def seen(request, node_with_image):
    prepared = {} if request.param == "prepared" else {"sandbox__prepared": "none"}
    node = node_with_image(node__slots=2, **prepared)
    node.cli("secret", "set", "db", stdin=MARK.encode())
    node.cli("secret", "set", "tls-key", stdin=b"line 1\n" + os.urandom(25000).hex().encode())
    node.prepares = request.param == "prepared"
    return node


@pytest.mark.parametrize("user", ["0", "1000:1001"])
def test_a_run_reads_its_secrets(seen, user):
    put(seen, "reads", LOOK, secrets={"db": "db", "tls-key": "key.pem"}, user=user)
    mode = "444 65534:0" if user == "0" else f"400 {user}"
    starts = set()
    for _ in range(30 if seen.prepares else 2):
        run = run_of(seen, "reads")
        assert run["state"] == "succeeded", run
        out = seen.http("GET", f"/v1/runs/{run['id']}/output").body.decode().splitlines()
        assert out[0] == f"/run/agent/secrets/db {mode}"
        assert out[1] == MARK
        assert out[2] == f"/run/agent/secrets/key.pem {mode}"
        assert out[3] == "line 1" and len(out[4]) == 50000
        mount = out[5].split()
        assert mount[1:3] == ["/run/agent/secrets", "tmpfs"]
        assert {"ro", "nosuid", "nodev", "noexec"} <= set(mount[3].split(","))
        # No core dump in a file, none piped to the host; nothing there can be changed.
        assert out[6].split()[4:6] == NO_CORE and out[7:] == ["0"], out[6:]
        starts.add(run["start_kind"])
        if "warm" in starts:
            break
        time.sleep(0.2)
    assert ("warm" in starts) == seen.prepares, starts
    # What a run printed is in its output; no other run's, and nothing of the agent's, has it.
    silent = put(seen, "silent", "wc -c $AGENT_SECRETS_DIR/db", secrets=["db"], user=user)
    assert silent["secrets"] == ["db"]
    run = run_of(seen, "silent")
    out = seen.http("GET", f"/v1/runs/{run['id']}/output").body
    assert out == b"%d /run/agent/secrets/db\n" % len(MARK)
    found = on_disk(seen)
    assert all("/runs/" in f and f.endswith("/stdout") and run["id"] not in f for f in found), found
    assert in_answers(seen, "silent", run["id"]) == []
    assert MARK not in seen.log()


def test_what_a_run_leaves(seen):
    """While it runs and after: not on disk, not in the launcher's or the agent's open files."""
    put(seen, "sleeps", "cat $AGENT_SECRETS_DIR/db >/dev/null; echo ready; sleep 60",
        secrets=["db"])
    run = seen.http("POST", "/v1/jobs/sleeps/runs", b"").json()["id"]
    wait_until("the run is ready",
               lambda: b"ready" in seen.http("GET", f"/v1/runs/{run}/output").body, 20)
    assert on_disk(seen) == []
    for pid in (seen.process.pid, seen.agent_pid()):
        for fd in pathlib.Path(f"/proc/{pid}/fd").iterdir():
            try:
                target = os.readlink(fd)
            except OSError:
                continue
            assert "memfd:secrets" not in target and "/run/agent/secrets" not in target, target
    seen.cli("cancel", run)
    seen.wait_run(run)
    assert on_disk(seen) == []


def test_a_run_without_secrets_has_no_directory(seen):
    put(seen, "none", 'echo "[$AGENT_SECRETS_DIR]"; ls /run/agent')
    run = run_of(seen, "none")
    assert seen.http("GET", f"/v1/runs/{run['id']}/output").body.split() == [
        b"[]", b"in", b"payload", b"progress", b"python", b"response", b"retry-after"]


def test_a_secret_that_is_not_there(seen):
    put(seen, "misses", "echo started", secrets=["db", "nothing"],
        retries={"max": 3, "delay": "10ms"})
    run = run_of(seen, "misses")
    assert run["state"] == "failed" and run["reason"] == "secret", run
    assert "'nothing'" in run["detail"] and run["attempt"] == 1 and run["started_at"] is None, run
    assert MARK not in json.dumps(run)


def environments(mark):
    """Processes whose environment, or whose memory file, has the mark."""
    found = set()
    for p in pathlib.Path("/proc").glob("[0-9]*"):
        try:
            if mark in (p / "environ").read_bytes():
                found.add((p / "comm").read_text().strip())
        except OSError:
            continue
    return found


def memory_has(pid, mark):
    """Is the mark anywhere in the memory of this process?"""
    with open(f"/proc/{pid}/mem", "rb", 0) as memory:
        for line in pathlib.Path(f"/proc/{pid}/maps").read_text().splitlines():
            start, end = (int(x, 16) for x in line.split()[0].split("-"))
            if "rw" in line.split()[1] and end < 1 << 63:
                memory.seek(start)
                try:
                    if mark in memory.read(end - start):
                        return True
                except OSError:
                    continue
    return False


@pytest.mark.parametrize("user", ["0", "1000:1001"])
def test_a_secret_is_a_variable(seen, user):
    """It has it as it was set, without the end of its last line; nobody else has it."""
    value = b"a b='\"$x\n2 " + MARK.encode()
    seen.cli("secret", "set", "db", stdin=value + b"\n")
    said = put(seen, "reads", 'printf %s "$DB_PASSWORD" | sha256sum; ls $AGENT_SECRETS_DIR; '
               'grep "core file" /proc/self/limits; exec sleep 60', user=user,
               env={"DB_PASSWORD": "of the document"},
               secrets={"db": {"env": "DB_PASSWORD"}, "tls-key": "key.pem"})
    assert said["secrets"] == {"db": {"env": "DB_PASSWORD"}, "tls-key": "key.pem"}
    for _ in range(2):
        run = seen.http("POST", "/v1/jobs/reads/runs", b"").json()["id"]
        wait_until("the run has read it",
                   lambda: b"core file" in seen.http("GET", f"/v1/runs/{run}/output").body, 20)
        out = seen.http("GET", f"/v1/runs/{run}/output").body.decode().split("\n")
        assert out[0].split()[0] == hashlib.sha256(value).hexdigest()
        assert out[1] == "key.pem" and out[2].split()[4:6] == NO_CORE, out
        wait_until("the shell has become sleep", lambda: environments(MARK.encode()) == {"sleep"})
        # init, in whose memory the job's process read it.
        [init] = [pid for pid in processes_of(seen.process.pid)
                  if "sleep" in map(name_of, children(pid))]
        assert name_of(init) != "sleep" and not memory_has(init, MARK.encode())
        assert in_answers(seen, "reads", run) == []
        seen.cli("cancel", run)
        seen.wait_run(run)
    assert on_disk(seen) == [] and MARK not in seen.log()


@pytest.mark.parametrize("user", ["0", "1000:1001"])
def test_secrets_are_masked_in_the_log_and_not_in_the_output(seen, user):
    seen.cli("secret", "set", "pin", stdin=b"1234567")
    put(seen, "traces", 'cd $AGENT_SECRETS_DIR; echo $DB; (set -x; true $DB); exec >&2; '
        'printf ${DB%-*}; sleep 0.1; echo -${DB##*-}; cat pin; echo; tail -1 tls-key; '
        'printf " no line break"', user=user,
        secrets={"db": {"env": "DB"}, "pin": "pin", "tls-key": "tls-key"})
    run = run_of(seen, "traces")["id"]
    assert seen.cli("logs", run).stdout == b"+ true ***\n***\n1234567\n*** no line break"
    assert seen.cli("output", run).stdout == f"{MARK}\n".encode()


def test_the_values_of_a_sourced_secret_are_masked(seen):
    seen.cli("secret", "set", "vars", stdin=b'A=Zq8hunter2\nexport B="Zq8\'s-key"\nC=information\n')
    put(seen, "sources", 'set -x; . $AGENT_SECRETS_DIR/vars; true "$A" "$B" $C; printf %s "$A"',
        secrets=["vars"])
    run = run_of(seen, "sources")["id"]
    log = seen.cli("logs", run).stdout
    assert b"Zq8" not in log and b"+ true *** '***' information\n" in log
    assert seen.cli("output", run).stdout == b"Zq8hunter2"


def test_secrets_are_masked_in_a_workers_log_and_detail(node):
    node.cli("secret", "set", "db", stdin=MARK.encode())
    job = worker_jobs.Job(node, secrets=["db"], retries={"max": 0})
    orders = {"lines": 2, "tag": MARK, "sleep": 0.2, "throw": f"no login with {MARK}"}
    for _ in range(2):
        run = job.call(**orders)
        assert run.log == "*** 0\n*** 1\n" and run["detail"] == "Error: no login with ***"
        assert MARK.encode() in run.output
        worker_jobs.restart(node, lambda n: os.kill(n.agent_pid(), signal.SIGKILL))


def test_a_worker_from_before_a_restart_masks_the_secrets_that_are_left(node):
    node.cli("secret", "set", "db", stdin=MARK.encode())
    node.cli("secret", "set", "gone", stdin=b"a former secret")
    job = worker_jobs.Job(node, secrets=["gone", "db"])
    run, _ = job.paused(throw=f"no login with {MARK}")
    assert node.http("DELETE", "/v1/secrets/gone").status < 300
    worker_jobs.restart(node, lambda n: os.kill(n.agent_pid(), signal.SIGKILL))
    ended, = worker_jobs.finish([node], node, run)
    assert ended["detail"] == "Error: no login with ***"


def test_what_no_variable_can_hold(seen):
    seen.cli("secret", "set", "db", stdin=b"a\0b")
    put(seen, "reads", "true", secrets={"db": {"env": "DB"}})
    run = run_of(seen, "reads")
    assert (run["state"], run["reason"]) == ("failed", "secret")
    assert "secret 'db' has a zero byte" in run["detail"]


def test_documents_that_cannot_be(seen):
    def fields(**doc):
        r = put(seen, "bad", status=(422,), **doc)
        return [e["field"] for e in r["errors"]]
    assert fields(secrets="db") == ["secrets"]
    assert fields(secrets=["a/b"]) == ["secrets[0]"]
    assert fields(secrets=["db", ".."]) == ["secrets[1]"]
    assert fields(secrets={"db": "x", "tls-key": "x"}) == ["secrets[1]"]
    assert fields(secrets=[f"s{i}" for i in range(17)]) == ["secrets"]
    # Who may submit, but not define jobs, cannot have other words run over them.
    r = seen.http("POST", "/v1/runs", {"image": "lab/busybox:1", "secrets": ["db"]})
    assert r.status == 422 and r.json()["errors"][0]["field"] == "secrets"


def test_a_peer_runs_it(own_cluster, key_file):  # noqa: F811
    """The entry node has no slot for it: another node opens the secret itself."""
    c = own_cluster(secrets__key_file=key_file, sandbox__prepared="none")
    c["alpha"].cli("secret", "set", "db", stdin=MARK.encode())
    put(c["beta"], "far", "cat $AGENT_SECRETS_DIR/db >/dev/null && echo has it; sleep 1",
        secrets=["db"])
    known_everywhere(c, "far")
    nodes = set()
    for _ in range(4):
        ids = [c["alpha"].http("POST", "/v1/jobs/far/runs", b"").json()["id"] for _ in range(12)]
        for run in ids:
            end = c["alpha"].wait_run(run)
            assert end["state"] == "succeeded", end
            assert c["alpha"].http("GET", f"/v1/runs/{run}/output").body == b"has it\n"
            nodes.add(end["node"])
        if nodes - {"alpha"}:
            break
    assert nodes - {"alpha"}, nodes
    for node in c:
        assert on_disk(node) == [] and MARK not in node.log()
    assert c["alpha"].http("PUT", "/v1/secrets/db", b"x").json() == {}


def test_without_a_common_key_that_is_said(own_cluster):  # noqa: F811
    c = own_cluster(NAMES[:2])
    assert "secrets.key_file" in c[NAMES[0]].http("PUT", "/v1/secrets/db", b"x").json()["warning"]
