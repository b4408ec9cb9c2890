"""Replicated runs: what one node accepted, others know; when it dies, they go on with it.

The node that accepts is gamma; where a run goes is the tests' choice (node.name)."""
import contextlib
import hashlib
import json
import os
import pathlib
import shutil
import signal
import sqlite3
import subprocess
import tempfile
import threading
import time

import pytest

import faults
import patience
import test_limits
from conftest import ENDED, PREFIX, wait_for, wait_until
from faults import PAUSE, output, shell
from test_cluster import await_state, running, start
from test_cluster import own_cluster as cluster  # noqa: F401 (a fixture)


def rows(node, query, *args):
    """What the node's store says; read beside the running node."""
    db = sqlite3.connect(f"file:{node.data}/db/agent.db?mode=ro", uri=True, timeout=10)
    try:
        return db.execute(query, args).fetchall()
    finally:
        db.close()


def copies(node, job=None):
    """{run id: record} of the copies that a node keeps, of all jobs or of one."""
    records = [json.loads(r[0]) for r in rows(node, "SELECT record FROM copy")]
    return {r["id"]: r for r in records if job in (None, r["job"])}


def holders(c, run, but="gamma"):
    return [name for name in c.nodes if name != but and c[name].process is not None and
            run in copies(c[name])]


def from_any(c, run, dead=()):
    """The run's record as any living node tells it."""
    for name in c.nodes:
        if name not in dead:
            r = c[name].http("GET", f"/v1/runs/{run}")
            if r.status == 200:
                return r.json()
    return None


def await_new_owner(c, run):
    """Gamma has died, and another node goes on with the run."""
    wait_until("another node has taken the run over", lambda: (
        from_any(c, run, dead=("gamma",)) or {}).get("epoch") == 2, 40, 0.1)


def ended(c, ids, dead=(), seconds=60):
    found = {}

    def all_ended():
        """every run has ended"""
        for run in ids:
            if run not in found:
                r = from_any(c, run, dead)
                if r is not None and r["state"] in ENDED:
                    found[run] = r
        return len(found) == len(ids)
    try:
        wait_for(all_ended, seconds, 0.1)
    except AssertionError as e:
        left = {run: from_any(c, run, dead) for run in ids if run not in found}
        logs = "\n".join(f"--- {n}\n{c[n].log()[-3000:]}" for n in c.nodes)
        raise AssertionError(f"{e}\n{json.dumps(left, indent=1)[:3000]}\n{logs}") from None
    return found


@pytest.fixture
def small_disk():
    """Data directories that are file systems of their own, of 96 MiB."""
    mounted = []

    def make():
        path = pathlib.Path(tempfile.mkdtemp(prefix=PREFIX))
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=96m,mode=711", "agent-test-disk", path],
                       check=True)
        mounted.append(path)
        return path
    yield make
    for path in mounted:
        subprocess.run(["umount", path], check=True)
        path.rmdir()


# ---- accepting ----

def test_an_accepted_run_is_on_another_node_before_the_answer(cluster):
    c = cluster()
    g = c["gamma"]
    faults.put_job(g, "kept", shell("cat; echo done", require=["node.name=gamma"]))
    small = faults.trigger(g, "kept", b"small payload")
    where = holders(c, small)
    assert len(where) == 1
    record = copies(c[where[0]])[small]
    assert record["payload_bytes"] == 13 and record["epoch"] == 1
    assert faults.body_rows(c[where[0]], faults.PAYLOAD)[small, 0] == b"small payload"
    data = os.urandom(300_000)
    large = faults.trigger(g, "kept", data)
    where = holders(c, large)
    assert len(where) == 1
    assert (c[where[0]].data / "db/copies" / large).read_bytes() == data
    for run in (small, large):
        assert g.wait_run(run)["state"] == "succeeded"
        wait_until("its holder knows its end",
                   lambda: copies(c[holders(c, run)[0]])[run]["state"] == "succeeded", 10)


def ulid_hex(text):
    value = 0
    for ch in text:
        value = value * 32 + "0123456789ABCDEFGHJKMNPQRSTVWXYZ".index(ch)
    return f"{value:032x}"


def test_record_and_output_are_read_when_their_node_is_gone(cluster):
    c = cluster()
    a, b, g = c
    faults.put_job(g, "said", shell("cat; seq 1 $LINES; echo log >&2", env={"LINES": "20000"},
                                    require=["node.name=gamma"]))
    runs = [faults.trigger(g, "said", b"payload\n")] + [
        g.http("POST", "/v1/runs", shell(script, require=["node.name=gamma"])).json()["id"]
        for script in ("echo short", "seq 1 20000", "seq 1 20000 >&2")]
    want = [g.wait_run(r) for r in runs]
    assert {r["state"] for r in want} == {"succeeded"}
    outputs = [(output(g, r), faults.log_of(g, r)) for r in runs]
    for run in runs:
        def told():
            """its holder has its end and its output"""
            return [n for n in holders(c, run) if copies(c[n])[run]["state"] == "succeeded" and
                    ((run, 1) in faults.body_rows(c[n], faults.OUTPUT) or
                     (c[n].data / "db/outputs" / f"{run}.1/exit").exists())]
        wait_for(told, 10)
    faults.kill_all_but_sandboxes(g)

    def gone():
        """gossip has said so"""
        return all(m["state"] == "dead" for n in (a, b) for m in
                   n.http("GET", "/v1/members").json()["members"] if m["name"] == "gamma")
    wait_for(gone, 30)
    for node in (a, b):
        for run, record, data in zip(runs, want, outputs):
            assert node.run(run) == record
            assert (output(node, run), faults.log_of(node, run)) == data
        assert faults.log_of(node, runs[0]) == b"log\n"


def test_too_few_nodes(cluster):
    c = cluster(names=("alpha", "beta"), store__replicas_min=2)
    a, b = c
    faults.put_job(a, "two", shell("true"))
    assert a.wait_run(faults.trigger(a, "two"))["state"] == "succeeded"
    faults.kill_all_but_sandboxes(b)

    def refused():
        """it is refused, and says why"""
        r = a.http("POST", "/v1/jobs/two/runs", b"")
        assert r.status in (202, 503), r.body
        return r if r.status == 503 else None
    r = wait_for(refused, 30)
    assert r.json()["code"] == "too_few_replicas" and int(r.headers["Retry-After"]) >= 1
    b.start()
    wait_until("it is taken again",
               lambda: a.http("POST", "/v1/jobs/two/runs", b"").status == 202, 30)


@pytest.mark.parametrize("replicas, full", [(2, ("beta", "gamma")), (3, ("beta",))])
def test_who_has_no_room_for_copies_holds_up_nobody(small_disk, cluster, replicas, full):
    c = cluster(names=("alpha",), store__replicas=replicas)
    for name in ("beta", "gamma"):
        own = {"node__data_dir": small_disk(), "store__min_free_bytes": "1GiB"} \
            if name in full else {}
        c.add(name, store__replicas=replicas, **own)
    c.whole()
    a = c["alpha"]
    faults.put_job(a, "on", shell("cat", require=["node.name=alpha"]))
    for _ in range(5):
        r = a.http("POST", "/v1/jobs/on/runs", b"x", timeout=10)
        assert r.status == 202, r.body
        assert a.wait_run(r.json()["id"])["state"] == "succeeded"
        time.sleep(0.3)


@pytest.fixture
def slow_disk(tmp_path):
    """slow_disk(node): from its next start on each fsync of the node takes two seconds."""
    layer = faults.Layer()
    if subprocess.run([faults.LAYER, layer.path, "/bin/true"], check=False).returncode != 0:
        pytest.skip("no system call filter that asks another process")
    script = tmp_path / "agent"

    def make(node):
        script.write_text(f'#!/bin/sh\nexec {faults.LAYER} {layer.path} {node.binary} "$@"\n')
        script.chmod(0o755)
        node.binary = script
        layer.fsync_takes(2)
    yield make
    layer.fsync_takes(0)
    layer.close()


def test_new_runs_do_not_wait_for_a_slow_disk(cluster, slow_disk):
    c = cluster()
    a, _, g = c
    faults.put_job(a, "on", shell("true", require=["node.name=alpha"]))
    g.stop()
    slow_disk(g)
    g.start()
    c.whole()

    def passed_over():
        """twelve runs in a row have their copies at beta"""
        return all(holders(c, faults.trigger(a, "on"), but="alpha") == ["beta"] for _ in range(12))
    wait_for(passed_over, 120)
    for i in range(12):
        faults.trigger(a, "on", key=f"slow-{i}", tries=1)


def test_who_has_no_room_for_an_image_gives_the_run_back(small_disk, cluster):
    disk = small_disk()
    c = cluster(names=("alpha",), store__replicas=1)
    c.add("beta", store__replicas=1, store__min_free_bytes="1MiB", node__data_dir=disk)
    a = c["alpha"]
    faults.put_job(a, "there", shell("true", prefer=["node.name=beta"]))
    wait_until("beta is known, and would get the run",
               lambda: a.http("GET", "/v1/jobs/there/placement").json().get("node") == "beta", 30)
    free = os.statvfs(disk)
    (disk / "filler").write_bytes(bytes(free.f_bavail * free.f_frsize - (3 << 20)))
    run = a.wait_run(faults.trigger(a, "there"))
    assert (run["state"], run["node"], run["attempt"]) == ("succeeded", "alpha", 2), run


def test_a_refused_run_leaves_no_payload_behind(cluster):
    """Three nodes must have it, and one does not respond: gamma forgets what it got."""
    c = cluster(names=("alpha",), store__replicas=3)
    b = c.add("beta")
    a, g = c["alpha"], c.add("gamma")
    faults.put_job(a, "large", shell("cat", require=["node.name=alpha"]))
    a.stop()
    a.settings.update({"store.replicas_min": 3, "gossip.join": g.settings["gossip.listen"]})
    a.start()
    c.whole()
    wait_until("gamma has a replica of the run from before it joined", lambda: copies(g))
    os.kill(b.agent_pid(), signal.SIGSTOP)
    try:
        r = a.http("POST", "/v1/jobs/large/runs", os.urandom(300_000))
    finally:
        os.kill(b.agent_pid(), signal.SIGCONT)
    assert (r.status, r.json()["code"]) == (503, "too_few_replicas")
    wait_until("nothing of it is left",
               lambda: not copies(g, "large") and not os.listdir(g.data / "db/copies"), 10)


def copy_entry(record, spec, run, payload, payload_bytes):
    """What a holder is sent of a run: as that record says, but for its id and payload."""
    text = json.dumps({**json.loads(record), "id": run, "payload_bytes": payload_bytes})
    return b"\1" + bytes.fromhex(ulid_hex(run)) + b"".join(
        len(x).to_bytes(4, "little") + x for x in (text.encode(), spec.encode(), payload))


def test_a_copy_without_its_payload_holds_up_no_other(cluster):
    """It came ahead of its record, and a power cut took it: it is wanted again."""
    c = cluster(names=("alpha", "gamma"))
    a, g = c
    run = start(g, "true", "gamma")
    (record, spec), = rows(a, "SELECT record, spec FROM copy WHERE id = ?",
                           bytes.fromhex(ulid_hex(run)))
    first, second = [run[:-1] + x for x in "ABC" if x != run[-1]][:2]
    r = a.http("POST", "/v1/peer/replicate", headers={"Agent-Node": "gamma"},
               body=b"AGR1" + copy_entry(record, spec, first, b"", 300_000) +
               copy_entry(record, spec, second, b"x", 1))
    assert r.status == 200, r.body
    assert [(x["id"], x["said"]) for x in r.json()["others"]] == [(first, "wanted")]
    assert second in copies(a) and first not in copies(a)


def test_a_payload_whose_record_does_not_come_is_removed(cluster):
    """Its sender was killed, and this node is then: the next start looks for what is left."""
    c = cluster(names=("alpha", "gamma"))
    a, g = c
    run = start(g, "true", "gamma")
    other = run[:-1] + ("A" if run[-1] != "A" else "B")
    r = a.http("PUT", f"/v1/peer/copy/{other}?attempt=1&file=payload", os.urandom(100_000),
               headers={"Agent-Node": "gamma"})
    assert r.status == 200, r.body
    assert os.listdir(a.data / "db/ahead") == [other]
    os.link(a.data / "db/ahead" / other, a.data / "db/copies" / other)  # the store had no time
    a.kill()
    a.start()
    wait_until("nothing of it is left",
               lambda: not os.listdir(a.data / "db/ahead") + os.listdir(a.data / "db/copies"), 10)


def test_a_stop_while_a_run_is_being_accepted_keeps_its_payload(cluster):
    """The record was written, the holder had not answered: the run is there after the start."""
    c = cluster(names=("alpha", "gamma"))
    a, g = c
    faults.put_job(g, "half", shell("cat", require=["node.name=gamma"]))
    quiet = a.agent_pid()
    os.kill(quiet, signal.SIGSTOP)
    data = os.urandom(300_000)

    def submit(payload):
        with contextlib.suppress(Exception):  # the node stops before it answers
            g.http("POST", "/v1/jobs/half/runs", payload)
    for payload in (b"small payload", data):
        threading.Thread(target=submit, args=(payload,), daemon=True).start()
    try:
        def written():
            """both records are in the store"""
            found = rows(g, "SELECT record FROM run WHERE job = 'half'")
            return [json.loads(r[0]) for r in found] if len(found) == 2 else None
        records = wait_for(written, 10, 0)
        g.process.send_signal(signal.SIGQUIT)
        assert g.process.wait(20) == 0
    finally:
        os.kill(quiet, signal.SIGCONT)
    assert "double free" not in g.log(), g.log()[-2000:]
    for record in records:
        row = faults.body_rows(g, faults.PAYLOAD).get((record["id"], 0))
        assert len(row or (g.data / "spool" / record["id"]).read_bytes()) == record["payload_bytes"]
    g.start()
    for record in records:
        now = g.wait_run(record["id"], 30)
        assert now["state"] == "succeeded", now
        assert output(g, record["id"]) == (data if record["payload_bytes"] == len(data)
                                           else b"small payload")


def test_a_holder_may_ask_before_the_owner_has_written_the_run(cluster):
    """The owner's disk is the slower one: the run is known, and nobody takes it over."""
    c = cluster(names=("alpha", "gamma"))
    a, g = c
    faults.put_job(g, "slow", shell("true", require=["node.name=gamma"]))
    accepted = []
    submit = threading.Thread(target=lambda: accepted.append(faults.trigger(g, "slow", b"x")))
    db = sqlite3.connect(g.data / "db/agent.db", isolation_level=None)
    db.execute("BEGIN IMMEDIATE")  # gamma's writes wait
    try:
        submit.start()
        run = wait_until("alpha has its copy", lambda: list(copies(a, "slow")), 5)[0]
        r = g.http("POST", "/v1/peer/copies", headers={"Agent-Node": "alpha"},
                   body={"runs": [{"id": run, "epoch": 1, "attempt": 1, "known": False}]})
    finally:
        db.execute("ROLLBACK")
        db.close()
    submit.join()
    assert [x["known"] for x in r.json()["runs"]] == [True]
    assert accepted == [run] and g.wait_run(run)["epoch"] == 1


def test_nodes_answer_hashes_of_records_and_refuse_malformed_ones(cluster):
    _, g = cluster(names=("alpha", "gamma"))

    def post(route, body):
        return g.http("POST", f"/v1/peer/{route}", headers={"Agent-Node": "alpha"}, body=body)

    unknown_run = b"AGH1" + bytes(range(24))
    wait_until("the fixture's runs have ended", lambda: all(
        run["state"] in ENDED for run in g.http("GET", "/v1/runs").json()["runs"]), 20)
    assert post("copies", b"AGS1" + bytes(8)).json() == {"differing": []}
    assert post("copies", b"AGS1" + bytes(8) + b"12345678").json() == {"differing": [1]}
    assert post("copies", unknown_run).json() == {"differing": [0]}
    assert [x["said"] for x in post("replicate", unknown_run).json()["others"]] == ["wanted"]
    for body in b"AGS1", b"AGS1" + bytes(24), b"AGH1", unknown_run[:-1], b"AGH1" + bytes(24 * 257):
        assert post("copies", body).status == 400
        assert post("replicate", body).status == 400


# ---- the end ----

@pytest.fixture
def cannot_write(small_disk, cluster, image_tar, monkeypatch):
    """Alpha, and gamma that accepted a run for one of them; its disk was full when that ended."""
    def make(where):
        c = cluster(names=("alpha",))
        disk = small_disk()
        monkeypatch.setenv("MALLOC_PERTURB_", "165")  # what is used after it was freed shows
        g = c.add("gamma", node__data_dir=disk, store__min_free_bytes="0")
        g.data = disk
        c.whole()
        g.cli("push", image_tar)
        faults.put_job(g, "quick", shell("true", require=["node.name=gamma"]))
        g.wait_run(faults.trigger(g, "quick"))  # unpacks the image
        c.settled(g, f"node.name={where}")
        run = running(g, f"exec 2>/dev/null; {PAUSE}; true", where)
        test_limits.fill(g, 0)
        test_limits.refused(g)
        faults.go_on([c[where]])
        wait_until("the end could not be written",
                   lambda: "record could not be written" in g.log(), 20)
        return c["alpha"], g, run
    return make


def test_holders_hear_of_an_end_when_it_is_durable(cannot_write):
    a, g, run = cannot_write("gamma")
    for _ in range(5):
        assert copies(a)[run]["state"] not in ENDED
        time.sleep(0.1)
    test_limits.free(g)
    assert g.wait_run(run)["state"] in ENDED
    wait_until("its holder knows its end", lambda: copies(a)[run]["state"] in ENDED, 10)


def test_who_reported_an_end_may_go_before_it_is_durable(cannot_write):
    a, g, run = cannot_write("alpha")
    agent = g.agent_pid()
    faults.kill_agent(a)
    time.sleep(0.5)
    test_limits.free(g)
    assert g.wait_run(run)["state"] == "succeeded"
    a.wait_ready()
    assert g.agent_pid() == agent, g.log()[-3000:]


# ---- the owner dies ----

def test_the_owner_dies_and_every_run_ends(cluster):
    c = cluster(node__slots=2)
    g = c["gamma"]
    faults.put_job(g, "on", shell("cat; sleep 1; echo ran on $AGENT_NODE", retries={
        "max": 5, "delay": "0s"}))
    ids = [faults.trigger(g, "on", f"{i}\n".encode()) for i in range(24)]
    time.sleep(0.5)
    faults.kill_all_but_sandboxes(g)
    records = ended(c, ids, dead=("gamma",))
    for i, run in enumerate(ids):
        r = records[run]
        assert r["state"] == "succeeded", r
        assert output(c["alpha"], run).startswith(f"{i}\nran on ".encode())
    queued = [r for r in records.values() if r["epoch"] == 2]
    assert queued, records


def test_a_run_elsewhere_goes_on_under_its_new_owner(cluster):
    c = cluster()
    g = c["gamma"]
    runs = {name: start(g, f"echo begin $AGENT_ATTEMPT; {PAUSE}; echo end", name,
                        retries={"max": 3, "delay": "0s"}) for name in ("alpha", "beta")}
    for run in runs.values():
        await_state(g, run, ("running",))

    def told():
        """the holders know that they run"""
        return all(copies(c[n])[run]["state"] == "running"
                   for run in runs.values() for n in holders(c, run))
    wait_for(told, 10)
    faults.kill_all_but_sandboxes(g)
    for run in runs.values():
        await_new_owner(c, run)
    faults.go_on(c, 2)
    records = ended(c, list(runs.values()), dead=("gamma",))
    for name, run in runs.items():
        r = records[run]
        # Nothing was executed twice: the attempt that ran is the one that ended.
        assert (r["state"], r["attempt"], r["node"], r["epoch"]) == ("succeeded", 1, name, 2), r
        for reader in ("alpha", "beta"):
            assert output(c[reader], run) == b"begin 1\nend\n"


def copy_goes(node, run, seconds):
    wait_until("the node has no copy of it any more", lambda: run not in copies(node), seconds)


def older_than(seconds):
    began = time.monotonic()
    wait_until("an end of that time would be forgotten",
               lambda: time.monotonic() - began > seconds, seconds + 5)


def test_a_run_that_takes_longer_than_ends_are_kept_is_taken_over(cluster):
    c = cluster(store__retention="5s")
    g = c["gamma"]
    run = running(g, f"{PAUSE}; true", "beta")
    older_than(6)
    faults.kill_all_but_sandboxes(g)
    await_new_owner(c, run)
    faults.go_on(c)
    r = ended(c, [run], dead=("gamma",))[run]
    assert (r["state"], r["epoch"]) == ("succeeded", 2)


def test_a_run_whose_end_is_forgotten_is_not_begun_again(cluster):
    """Alpha was away for longer than ends are kept: to it the run is still running."""
    c = cluster(names=("gamma", "alpha"), store__retention="5s")
    g, a = c
    run = start(g, f"{PAUSE}; true", "gamma")
    wait_until("alpha knows that it runs", lambda: copies(a)[run]["state"] == "running", 10)
    faults.kill_all_but_sandboxes(a)
    faults.go_on([g])
    assert g.wait_run(run)["state"] == "succeeded"
    older_than(6)
    faults.kill_all_but_sandboxes(g)  # whom it has to tell is in its memory
    g.start()
    wait_until("gamma has forgotten it", lambda: g.http("GET", f"/v1/runs/{run}").status == 404, 70)
    assert run in copies(a)
    a.start()
    copy_goes(a, run, 20)
    assert a.http("GET", f"/v1/runs/{run}").status == 404


@pytest.mark.fast_clock
def test_a_run_that_nobody_can_tell_of_is_forgotten(cluster):
    """Alpha was away for longer than ends are kept, and the run's owner is gone for good."""
    c = cluster(names=("gamma", "alpha"), store__retention="5s", cluster__start_alone_after="10s")
    g, a = c
    run = running(g, "sleep 600", "gamma")
    faults.kill_all_but_sandboxes(a)
    faults.kill_all_but_sandboxes(g)
    older_than(6)
    a.start()
    copy_goes(a, run, 70)
    assert a.http("GET", f"/v1/runs/{run}").status == 404


def test_who_starts_alone_waits_for_the_others(cluster):
    """Alpha names nobody to join: gamma finds it again, with a look every 30 s."""
    c = cluster(names=("alpha", "gamma"))
    a, g = c
    run = running(g, "sleep 600", "gamma")
    since_boot = float(pathlib.Path("/proc/uptime").read_text().split()[0])
    began = int(pathlib.Path(f"/proc/{g.process.pid}/stat").read_text().split()[21])
    age = since_boot - began / os.sysconf("SC_CLK_TCK")
    older_than(max(0, 33 - age))  # just after such a look
    a.stop()
    a.start()
    c.whole(45)
    assert not rows(a, "SELECT 1 FROM run WHERE id = ?", bytes.fromhex(ulid_hex(run)))


def test_the_owner_comes_back_and_learns_that_it_is_not_the_owner(cluster):
    c = cluster()
    a, b, g = c
    again = {"max": 5, "delay": "0s"}
    stays = start(g, "sleep 600", "gamma", retries=again)  # it has not ended when the node dies
    faults.put_job(g, "back", shell("sleep 0.5; echo $AGENT_ATTEMPT", retries=again))
    ids = [faults.trigger(g, "back") for _ in range(10)]
    await_state(g, stays, ("running",))
    faults.kill_all_but_sandboxes(g)

    def taken():
        """others have taken the runs over"""
        return sum(len(rows(n, "SELECT 1 FROM run WHERE id IN (%s)" % ",".join(
            f"x'{ulid_hex(i)}'" for i in [stays, *ids]))) for n in (a, b)) >= 1
    wait_for(taken, 40)
    g.start()
    records = ended(c, ids, seconds=90)
    assert {r["state"] for r in records.values()} == {"succeeded"}

    def cancelled():
        """the one that stays is cancelled, wherever it is"""
        a.http("POST", f"/v1/runs/{stays}/cancel")
        return a.run(stays)["state"] == "cancelled"
    wait_for(cancelled, 30, 0.2)
    ids.append(stays)
    records[stays] = a.run(stays)

    def agreed():
        """every node tells the same of every run, once"""
        owners = {i: [n.settings["node.name"] for n in c if rows(
            n, "SELECT 1 FROM run WHERE id = ?", bytes.fromhex(ulid_hex(i)))] for i in ids}
        return all(len(o) == 1 for o in owners.values()) and all(
            n.run(i)["state"] == records[i]["state"] and n.run(i)["epoch"] == records[i]["epoch"]
            for n in c for i in ids)
    wait_for(agreed, 30)

    def cleared():
        """nothing is left of what the node gave up"""
        mine = {i for i in ids if rows(g, "SELECT 1 FROM run WHERE id = ?",
                                       bytes.fromhex(ulid_hex(i)))}
        return set(faults.run_dirs(g)) & set(ids) <= mine
    wait_for(cleared, 30)


def test_what_ended_at_a_former_owner_leaves_no_directory(cluster):
    """It comes back, nobody answers, and so it takes the end of its run. Then it hears that the run
    was cancelled at another node, which counts for more."""
    c = cluster(names=("alpha", "gamma"))
    a, g = c
    run = running(g, f"[ $AGENT_ATTEMPT != 1 ] || {PAUSE}; true", "gamma",
                  retries={"max": 5, "delay": "0s"})
    faults.kill_all_but_sandboxes(g)
    faults.go_on([g])

    def owns(node):
        return rows(node, "SELECT record FROM run WHERE id = ?", bytes.fromhex(ulid_hex(run)))
    wait_until("alpha has taken it over", lambda: owns(a), 40)
    assert a.http("POST", f"/v1/runs/{run}/cancel").status in (200, 202)
    assert a.wait_run(run)["state"] == "cancelled"
    heir = a.agent_pid()
    os.kill(heir, signal.SIGSTOP)
    try:
        g.start()
        wait_until("gamma has the end of its attempt",
                   lambda: json.loads(owns(g)[0][0])["state"] in ENDED, 30)
    finally:
        os.kill(heir, signal.SIGCONT)
    wait_until("gamma has given it up, with all that was there of it",
               lambda: not owns(g) and run not in faults.run_dirs(g), 40)
    assert a.wait_run(run)["epoch"] == 2


def test_an_heir_without_a_copy_holds_up_nobody(small_disk, cluster):
    """Beta had no room for the copy that it was to get while alpha was away. Alpha has one."""
    c = cluster(names=("gamma", "alpha"))
    g, a = c
    run = running(g, "sleep 600", "gamma")
    for name in c.nodes:  # else the full node steps back, and is not chosen
        c[name].cli("drain", name, "--keep")
    faults.kill_all_but_sandboxes(a)
    c.add("beta", node__data_dir=small_disk(), store__min_free_bytes="1GiB")
    heir = int.from_bytes(hashlib.sha256(b"beta").digest()[:4], "big")

    def read_holders():
        (record,), = rows(g, "SELECT record FROM run WHERE id = ?", bytes.fromhex(ulid_hex(run)))
        return json.loads(record)["holders"]

    def chosen():
        """beta is to have it"""
        return read_holders() == [heir]
    wait_for(chosen, 30)
    a.start(wait=False)

    def told():
        """alpha has heard so"""
        # Beta may step back before it learns that alpha is drained. Gamma then chooses again.
        return copies(a)[run]["holders"] == read_holders()
    wait_for(told, 20)
    faults.kill_all_but_sandboxes(g)

    def taken():
        """alpha has taken it over"""
        return rows(a, "SELECT 1 FROM run WHERE id = ?", bytes.fromhex(ulid_hex(run)))
    wait_for(taken, 40, 0.2)


def test_an_owner_that_is_back_at_once_without_its_disk(cluster):
    """Nobody missed it; and it knows nothing of what it had accepted."""
    c = cluster()
    a, _, g = c
    run = running(g, "sleep 600", "gamma")
    faults.kill_all_but_sandboxes(g)
    shutil.rmtree(g.data)
    g.start()

    def taken():
        """a holder has taken it over"""
        r = a.http("GET", f"/v1/runs/{run}")
        return r.status == 200 and r.json()["epoch"] > 1
    wait_for(taken, 30, 0.2)


# ---- claims ----

def test_the_same_key_at_two_nodes_is_one_run(cluster):
    c = cluster()
    a, b, g = c
    faults.put_job(g, "once", shell("true"))
    wait_until("the job is everywhere",
               lambda: all(n.http("GET", "/v1/jobs/once").status == 200 for n in c), 10)
    for i in range(10):
        got = {}

        def submit(node):
            got[node.settings["node.name"]] = faults.trigger(node, "once", b"x", key=f"key {i}")
        threads = [threading.Thread(target=submit, args=(n,)) for n in c]
        for t in threads:
            t.start()
        for t in threads:
            t.join()
        assert len(got) == 3 and len(set(got.values())) == 1, got
        r = a.http("POST", "/v1/jobs/once/runs", b"another body", {"Idempotency-Key": f"key {i}"})
        assert (r.status, r.json()["code"]) == (422, "idempotency_key_reused")


def test_a_clock_that_is_behind_strands_no_claim(cluster):
    """The run is just being accepted at alpha, whose clock is half a minute behind."""
    c = cluster(names=("alpha", "gamma"))
    a, g = c
    faults.put_job(g, "one", shell("true", require=["node.name=gamma"]))
    run = faults.trigger(g, "one", b"x", key="first")
    assert g.wait_run(run)["state"] == "succeeded"
    (name, digest), = rows(g, "SELECT key, hash FROM claim")
    theirs = run[:-1] + ("A" if run[-1] != "A" else "B")
    claim = {"v": 1, "how": "set", "key": name.replace("first", "second"), "run": theirs,
             "instead_of": "0" * 26, "hash": digest.hex(), "granted": False, "known": False,
             "at_us": int((time.time() - 30) * 1e6)}
    for node in c:
        r = node.http("POST", "/v1/peer/claim", claim, {"Agent-Node": "delta"})
        assert r.status == 200, r.body
    got = []
    submit = threading.Thread(
        target=lambda: got.append(faults.trigger(g, "one", b"x", key="second")))
    submit.start()
    time.sleep(0.3)  # it is durable only now
    (record, spec), = rows(a, "SELECT record, spec FROM copy WHERE id = ?",
                           bytes.fromhex(ulid_hex(run)))
    r = a.http("POST", "/v1/peer/replicate", headers={"Agent-Node": "gamma"},
               body=b"AGR1" + copy_entry(record, spec, theirs, b"x", 1))
    assert r.status == 200, r.body
    submit.join()
    assert got == [theirs]


def test_a_key_is_not_answered_with_a_run_that_was_refused(cluster):
    """Gamma could not store the run after all, and alpha, its holder, has not heard of that."""
    c = cluster(names=("alpha", "gamma"))
    a, g = c
    faults.put_job(g, "one", shell("sleep 30", concurrency=1))
    wait_until("the job is everywhere", lambda: a.http("GET", "/v1/jobs/one").status == 200, 10)
    faults.trigger(g, "one")
    run = faults.trigger(g, "one", b"x", key="first")
    (name, digest), = rows(g, "SELECT key, hash FROM claim")
    (record, spec), = rows(a, "SELECT record, spec FROM copy WHERE id = ?",
                           bytes.fromhex(ulid_hex(run)))
    assert json.loads(record)["state"] == "queued"
    refused = run[:-1] + ("A" if run[-1] != "A" else "B")
    claim = {"v": 1, "how": "set", "key": name.replace("first", "second"), "run": refused,
             "instead_of": "0" * 26, "hash": digest.hex(), "granted": False, "known": False,
             "at_us": int(time.time() * 1e6)}
    for node in c:
        r = node.http("POST", "/v1/peer/claim", claim, {"Agent-Node": "delta"})
        assert r.status == 200, r.body
    r = a.http("POST", "/v1/peer/replicate", headers={"Agent-Node": "gamma"},
               body=b"AGR1" + copy_entry(record, spec, refused, b"x", 1))
    assert r.status == 200, r.body
    for node in c:
        r = node.http("POST", "/v1/jobs/one/runs", b"x", {"Idempotency-Key": "second"})
        if r.status != 409:  # alpha has asked gamma just now, and goes on with the run
            now = node.http("GET", f"/v1/runs/{refused}").json()
            assert now.get("epoch") == 2, (node.settings["node.name"], r.body, now)


# ---- splits ----

def test_a_split_heals_and_one_record_stands(cluster):
    """gamma's agent is stopped for so long that the others go on without it, and then goes on
    itself as if nothing had been."""
    c = cluster(node__slots=2)
    a, b, g = c
    faults.put_job(g, "split", shell("sleep 2; echo $AGENT_NODE", retries={
        "max": 5, "delay": "0s"}))
    ids = [faults.trigger(g, "split") for _ in range(12)]
    pid = g.agent_pid()
    os.kill(pid, signal.SIGSTOP)
    try:
        def taken():
            """others go on with its runs"""
            return sum(len(rows(n, "SELECT 1 FROM run WHERE id = ?",
                                bytes.fromhex(ulid_hex(i)))) for n in (a, b) for i in ids) >= 6
        wait_for(taken, 60)
    finally:
        os.kill(pid, signal.SIGCONT)
    ended(c, ids, seconds=90)

    def agreed():
        """one node has each run, and all tell the same of it"""
        for i in ids:
            have = [n for n in c if rows(n, "SELECT 1 FROM run WHERE id = ?",
                                         bytes.fromhex(ulid_hex(i)))]
            told = [n.run(i) for n in c]
            if len(have) != 1 or len({json.dumps({k: v for k, v in t.items() if k != "merged"})
                                      for t in told}) != 1 or told[0]["state"] != "succeeded":
                return False
        return True
    try:
        wait_for(agreed, 40, 0.2)
    except AssertionError as e:
        left = [[n.run(i) for n in c] for i in ids]
        raise AssertionError(f"{e}\n{json.dumps(left)[:4000]}\n{g.log()[-3000:]}") from None


# ---- how soon ----

def taken_over(nodes):
    total = 0
    for node in nodes:
        for line in node.http("GET", "/metrics").body.decode().splitlines():
            if line.startswith("agent_runs_taken_over_total "):
                total += int(float(line.split()[1]))
    return total


def die(c, name, survivors):
    """Kills the node. When the first of the others says so."""
    faults.kill_all_but_sandboxes(c[name])

    def declared():
        """gossip has declared it dead"""
        for node in survivors:
            for m in node.http("GET", "/v1/members").json()["members"]:
                if m["name"] == name and m["state"] == "dead":
                    return patience.clock()
        return None
    return wait_for(declared, 30, 0.01)


def test_how_soon_a_dead_owners_runs_go_on(cluster):
    """From the moment at which gossip declares it: what ran there runs elsewhere, and hundreds
    that waited there are another node's, within two seconds."""
    c = cluster(node__slots=6)
    a, b, g = c
    faults.put_job(g, "there", shell("test $AGENT_NODE = gamma && sleep 60; sleep 20", retries={
        "max": 5, "delay": "0s"}))
    runs = [faults.trigger(g, "there") for _ in range(9)]

    def placed():
        """each runs, some of them on gamma"""
        records = [g.run(r) for r in runs]
        return all(r["state"] == "running" for r in records) and \
            [r["id"] for r in records if r["node"] == "gamma"]
    on_gamma = wait_for(placed, 20)
    start = die(c, "gamma", (a, b))

    def again():
        """what ran there runs elsewhere"""
        records = [from_any(c, r, dead=("gamma",)) for r in on_gamma]
        return all(r is not None and (r["state"], r["attempt"]) == ("running", 2) for r in records)
    wait_for(again, 30, 0.01)
    running = patience.clock() - start
    for run in runs:
        a.http("POST", f"/v1/runs/{run}/cancel")
    g.start()
    c.whole()
    ended(c, runs)

    faults.put_job(g, "wait", shell("sleep 60"))
    before = taken_over((a, b))
    waiting = [faults.trigger(g, "wait") for _ in range(320)]
    start = die(c, "gamma", (a, b))
    wait_until("every one of them is another node's",
               lambda: taken_over((a, b)) - before >= len(waiting), 30, 0.01)
    owned = patience.clock() - start
    # And it is just these.
    assert all(from_any(c, r, dead=("gamma",))["epoch"] >= 2 for r in waiting)
    print(f"after gossip declared the owner dead: {len(on_gamma)} runs that ran there run "
          f"elsewhere after {running:.2f} s, {len(waiting)} accepted ones have a new owner after "
          f"{owned:.2f} s")
    assert running <= 2 and owned <= 2, (running, owned)


def test_an_executor_that_was_not_answered_shows_the_end_of_its_copy(cluster):
    """The owner stored the end and told the holders, but died before the executor had its answer.
    The executor's note of the attempt, put back after the end, stands for that."""
    a, _, g = c = cluster(store__replicas=3)
    run = running(g, f"{PAUSE}; echo done", "alpha")
    note = a.data / "db/guests" / f"{run}.1"
    text = note.read_bytes()
    faults.go_on([a])
    wait_until("alpha has the end, and has let the attempt go",
               lambda: copies(a)[run]["state"] == "succeeded" and not note.exists())
    c.kill("gamma")
    a.kill()
    note.write_bytes(text)
    a.start()
    assert a.run(run)["state"] == "succeeded"
