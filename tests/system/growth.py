"""What an operation costs a node that holds n of something, in counts that do not depend on the
machine's speed. test_growth.py compares n with 10 n; make bench-scale prints larger sizes.

Each measure takes a node that has IMAGE, and n. It returns its figures by name.
"""
import contextlib
import http.client
import json
import os
import pathlib
import shutil
import sqlite3
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from conftest import AGENT, IMAGE, wait_until  # first: it says where lab_image is
import faults
import lab_image
from members import metric

DIGITS = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"
TRIES = 20  # so that one try has no periodic work of the node beside it, which adds 500 KiB


@contextlib.contextmanager
def timed(figures, name):
    began = time.monotonic()
    yield
    figures[name] = (time.monotonic() - began) * 1000


def store(node):
    return node.http("GET", "/v1/status").json()["store"]


def commits(node):
    return metric(node, "agent_store_commits_total")


def flood(node, requests, clients=32):
    """requests: (method, path, body, headers) each."""
    def send(some):
        with contextlib.closing(http.client.HTTPConnection(node.ip, node.port, timeout=300)) as c:
            for request in some:
                c.request(*request)
                r = c.getresponse()
                body = r.read()
                assert r.status < 300, body
    with ThreadPoolExecutor(clients) as pool:
        list(pool.map(send, (requests[i::clients] for i in range(clients))))


def put_documents(node, names, **more):
    text = json.dumps({"image": IMAGE, **more})
    flood(node, [("PUT", f"/v1/jobs/{x}", text, {"Content-Type": "application/json"})
                 for x in names])


def hold(node, job, n):
    """n more runs wait in the paused queue of a job."""
    faults.put_job(node, job, faults.shell("true"))
    node.cli("pause", job)
    flood(node, [("POST", f"/v1/jobs/{job}/runs", b"", {})] * n)


def history(node, n, files=False):
    """Stops the node and gives it n ended runs: copies of a real one, with a directory or not."""
    program = ("head", "-c", "40000", "/dev/zero") if files else ("echo", "x")
    old = node.wait_run(node.submit(IMAGE, "--", "/bin/busybox", *program))["id"]
    node.stop()
    with contextlib.closing(sqlite3.connect(node.data / "db/agent.db")) as db, db:
        key, *row, size, record, spec, _ = db.execute("SELECT * FROM run").fetchone()
        card = db.execute("SELECT * FROM card").fetchone()
        for i in range(1, n):
            number = int.from_bytes(key, "big") - (i << 80)
            text = "".join(DIGITS[number >> shift & 31] for shift in range(125, -1, -5))
            new = number.to_bytes(16, "big")
            db.execute("INSERT INTO run VALUES(?,?,?,?,?,?,?,?,?,?,?,0)",
                       (new, *row, size, record.replace(old, text), spec))
            db.execute(f"INSERT INTO card VALUES({','.join('?' * len(card))})", (0, new, *card[2:]))
            if files:
                shutil.copytree(node.data / f"runs/{old}.1", node.data / f"runs/{text}.1",
                                copy_function=os.link)
        db.execute("UPDATE run_count SET n = ? WHERE n > 0", (n,))
        db.execute("UPDATE total SET value = ? WHERE name = 'kept_bytes'", (n * size,))


def proc_number(pid, file, name):
    lines = pathlib.Path(f"/proc/{pid}/{file}").read_text().splitlines()
    return next(int(x.split()[1]) for x in lines if x.startswith(name + ":"))


def touched_kib(node, act):
    """The memory that the agent process reads or writes for act(i), at least: a walk over all that
    it holds shows here although it makes no system call. What else it does only adds."""
    pid, seen = node.agent_pid(), []
    for i in range(TRIES):
        pathlib.Path(f"/proc/{pid}/clear_refs").write_text("2")  # anonymous pages
        # This flushes the TLB. The processor marks no page whose entry is still there.
        pathlib.Path(f"/proc/{pid}/clear_refs").write_text("4")
        act(i)
        total, anonymous = 0, False
        for words in map(str.split, pathlib.Path(f"/proc/{pid}/smaps").read_text().splitlines()):
            if not words[0].endswith(":"):
                anonymous = words[4] == "0"
            elif words[0] == "Referenced:" and anonymous:
                total += int(words[1])
        seen.append(total)
    return min(seen)


def retention(node, n):
    """n runs beyond store.retention are forgotten"""
    history(node, n)
    node.settings["store.retention"] = "1s"
    figures = {}
    node.start()
    with timed(figures, "ms, with a wait of 2 s after the start"):
        wait_until("all are forgotten", lambda: store(node)["runs"] == 0, 45 + n / 500, 0.1)
    return {**figures, "transactions": commits(node)}


def start(node, n):
    """a start after kill -9 with n directories of ended runs"""
    history(node, n, files=True)
    node.start()
    faults.kill_launcher(node)
    figures = {}
    with timed(figures, "ms until ready"):
        node.start()
    return {**figures, "reads of the launcher": proc_number(node.process.pid, "io", "syscr")}


def document(node, n):
    """one more document beside n"""
    put_documents(node, [f"job-{i}" for i in range(n)])
    figures = {}

    def one(i):
        with timed(figures, "ms"):
            faults.put_job(node, f"more-{i}", {"image": IMAGE})
    figures["KiB of memory touched"] = touched_kib(node, one)
    assert store(node)["jobs"] == n + TRIES
    return figures


def tag(node, n):
    """a tag is pushed beside n, until the cluster is told"""
    manifest = node.http("GET", "/v2/lab/busybox/manifests/1")
    path, kind = "/v2/lab/busybox/manifests", {"Content-Type": manifest.headers["Content-Type"]}
    figures = {}

    def told():
        """Tags that this node has told of. A list of these rows would itself touch them all."""
        counts = node.http("GET", "/v1/table?type=token&limit=1").json()["counts"]
        return min(counts["tag"], counts["image"] - 1)  # one row names the images that are ready

    def one(i):
        with timed(figures, "ms for the push"):
            r = node.http("PUT", f"{path}/{digest}?tag=new{i}&tag=1", manifest.body, kind)
        assert r.status == 201
        wait_until("its rows are written", lambda: told() == n + 2 + i, every=0.1)
    digest = lab_image.sha(manifest.body)
    flood(node, [("PUT", f"{path}/{digest}?" + "&".join(f"tag=t{k}" for k in range(i, i + 10)),
                  manifest.body, kind) for i in range(0, n, 10)], 4)
    wait_until("all are told of", lambda: told() == n + 1)
    figures["KiB of memory touched"] = touched_kib(node, one)
    assert node.http("GET", "/v1/status").json()["images"]["count"] == 1 + n + TRIES
    return figures


def disk(node, n):
    """n runs that write nothing"""
    faults.put_job(node, "noop", {"image": IMAGE, "command": ["true"]})
    flood(node, [("POST", "/v1/jobs/noop/runs", b"", {"Prefer": "wait=120"})] * n, 4)
    kept = store(node)["kept_bytes"]
    node.stop()
    with contextlib.closing(sqlite3.connect(node.data / "db/agent.db")) as db:
        used, = db.execute("SELECT sum(length(record)) FROM run").fetchone()
    used += sum(p.lstat().st_blocks * 512 for p in (node.data / "runs").rglob("*"))
    return {"KiB a run on the disk": used / n / 1024, "KiB a run counted": kept / n / 1024}


def listing(node, n):
    """agent runs -n 0 -q with n runs"""
    history(node, n)
    node.start()
    figures, peak, lines = {}, 0, 0
    command = [AGENT, "runs", "-n", "0", "-q"]
    env = {**os.environ, "AGENT_ADDR": node.addr}
    with timed(figures, "ms"), subprocess.Popen(command, stdout=subprocess.PIPE, env=env) as p:
        while piece := os.read(p.stdout.fileno(), 4096):
            lines += piece.count(b"\n")
            with contextlib.suppress(StopIteration, OSError):  # it has ended
                peak = max(peak, proc_number(p.pid, "status", "VmHWM"))
    assert (p.returncode, lines) == (0, n)
    return {**figures, "KiB of the client's memory": peak}


def cancel(node, n):
    """n runs wait: one is cancelled, then all"""
    hold(node, "held", n + TRIES)
    ids = node.cli("runs", "-q", "-n", TRIES).stdout.decode().split()
    figures = {}

    def one(i):
        assert node.http("POST", f"/v1/runs/{ids[i]}/cancel").status == 200
    figures["one: KiB of memory touched"] = touched_kib(node, one)
    before = commits(node)
    with timed(figures, "all: ms"):
        said = node.cli("cancel", "--all", "-j", "held").stdout
    assert said == b"job/held: %d runs cancelled\n" % n
    return {**figures, "all: transactions": commits(node) - before}


def restore(node, n):
    """agent restore of n runs with their outputs"""
    history(node, n, files=True)
    file, trace, to = node.dir / "backup", node.dir / "trace", node.dir / "restored"
    node.cli("backup", file, f"--node.data_dir={node.data}", "--node.user=nobody")
    figures = {}
    with timed(figures, "ms"):
        subprocess.run(["strace", "-f", "--seccomp-bpf", "-qq", "-o", trace, "-e",
                        "trace=fsync,fdatasync,syncfs,sync", AGENT, "restore", file,
                        f"--node.data_dir={to}", "--node.user=nobody"],
                       check=True, stdout=subprocess.DEVNULL)
    return {**figures, "files": sum(p.is_file() for p in to.rglob("*")),
            "waits for the disk": trace.read_text().count("sync")}
