"""What the tests of faults share: killing parts of a node, disks and clocks that are wrong, jobs
whose output can be checked to the byte, and what a node leaves behind."""
import contextlib
import ctypes
import mmap
import json
import os
import pathlib
import signal
import socket
import sqlite3
import struct
import tempfile
import time

from conftest import BUILD, children, open_files, proc_status, wait_for, wait_until
from cgroups import find_groups
from sandbox_client import group_name

# Numbered lines over about a second and a half, some MiB of them; a tick on stderr for each block.
BLOCKS, LINES = 15, 30000
STREAM = (f'block=$(seq 1 {LINES}); for i in $(seq 1 {BLOCKS}); do echo "$block"; '
          "echo tick $i >&2; sleep 0.1; done; exit 7")
STREAM_OUTPUT = "".join(f"{n}\n" for n in range(1, LINES + 1)).encode() * BLOCKS
STREAM_LOG = "".join(f"tick {n}\n" for n in range(1, BLOCKS + 1)).encode()
LAYER = BUILD / "fault_layer"


class Layer:
    """What fault_layer.c is told for one node, and what it counts."""

    def __init__(self):
        with tempfile.TemporaryFile() as f:
            f.truncate(40)
            self.memory = mmap.mmap(f.fileno(), 40)
            # It has no name: the layer opens it through this process.
            self.fd = os.dup(f.fileno())
        os.set_inheritable(self.fd, True)
        self.path = f"/proc/{os.getpid()}/fd/{self.fd}"

    def clock(self, seconds):
        struct.pack_into("<q", self.memory, 0, int(seconds * 1e6))

    def fsync_fails(self, of_1000):
        struct.pack_into("<I", self.memory, 8, of_1000)

    def fsync_takes(self, seconds):
        struct.pack_into("<I", self.memory, 12, int(seconds * 1000))

    def counts(self):
        """fsyncs, those that failed, readings of the wall clock"""
        return struct.unpack_from("<3Q", self.memory, 16)

    def close(self):
        self.memory.close()
        os.close(self.fd)


def shell(script, image="lab/busybox:1", **fields):
    """A job document that runs a script."""
    return {"image": image, "command": ["sh", "-c", script], **fields}


def put_job(node, name, document):
    r = node.http("PUT", f"/v1/jobs/{name}", document)
    assert r.status in (200, 201), r.body


def trigger(node, job, payload=b"", key=None, tries=200):
    """Submits as a stubborn client does: again with the same key until it is answered. The id."""
    headers = {"Content-Type": "application/octet-stream"}
    if key is not None:
        headers["Idempotency-Key"] = key
    for _ in range(tries):
        try:
            r = node.http("POST", f"/v1/jobs/{job}/runs", payload, headers, timeout=60)
        except OSError:
            r = None
        except Exception as e:  # the connection ended in the middle of an answer
            if type(e).__module__ != "http.client":
                raise
            r = None
        if r is not None and r.status == 202:
            return r.json()["id"]
        assert r is None or r.status in (409, 429, 503), (r.status, r.body)
        assert key is not None or r is not None, "the connection ended"
        time.sleep(0.05)
    raise AssertionError(f"'{job}' was not accepted in {tries} tries")


# A job that says this goes on when the test says so: nothing depends on how fast the machine is.
PAUSE = "sleep 86399"


def pausing(nodes):
    """The processes of jobs that are in their pause. A sandbox alone may be a prepared one."""
    return [int(d.name) for d in pathlib.Path("/proc").glob("[0-9]*")
            if command_of(d) == PAUSE.replace(" ", "\0").encode() + b"\0"
            and any(in_groups_of(node, int(d.name)) for node in nodes)]


def go_on(nodes, count=1):
    """Ends the pause of so many jobs, as soon as they are in it."""
    wait_until(f"{count} jobs pause", lambda: len(pausing(nodes)) >= count)
    for pid in pausing(nodes):
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGTERM)
        await_death(pid)


def command_of(proc):
    """The words of a process, each ended by a NUL; b"" when it is gone."""
    try:
        return (proc / "cmdline").read_bytes()
    except OSError:
        return b""


def records(node, ids):
    return {i: node.run(i) for i in ids}


def output(node, run):
    """What the run has written, in whichever state."""
    r = node.http("GET", f"/v1/runs/{run}/output?follow=false", timeout=60)
    assert r.status == 200, r.body
    return r.body


def await_output(node, run, expected, attempt=1, seconds=20):
    """Until the job has written this where it runs: "running" comes before its first line."""
    path = node.data / "runs" / f"{run}.{attempt}" / "stdout"

    def written():
        return path.exists() and path.read_bytes().startswith(expected)
    written.__doc__ = f"the job has written {expected!r}"
    wait_for(written, seconds)


def await_copied_ends(*holders):
    """Until no copy at these nodes is of a run that has not ended."""
    for node in holders:
        path = f"file:{node.data}/db/agent.db?mode=ro"
        with contextlib.closing(sqlite3.connect(path, uri=True)) as db:
            wait_until("the holder knows all ends", lambda db=db: not db.execute(
                "SELECT 1 FROM copy WHERE ended = 0").fetchall())


def replica_revisions(run, *nodes):
    """The revision in each replica of the run at these nodes."""
    found = []
    for node in nodes:
        path = f"file:{node.data}/db/agent.db?mode=ro"
        with contextlib.closing(sqlite3.connect(path, uri=True)) as db:
            records = [json.loads(record) for record, in db.execute("SELECT record FROM copy")]
        found += [r["revision"] for r in records if r["id"] == run]
    return found


def open_outboxes(node, table="run"):
    """The ids of the node's runs, or of its copies, whose outbox has a waiting entry."""
    with sqlite3.connect(f"file:{node.data}/db/agent.db?mode=ro", uri=True) as db:
        return sorted(json.loads(record)["id"]
                      for record, in db.execute(f"SELECT record FROM {table} WHERE outbox = 2"))


def log_of(node, run):
    r = node.http("GET", f"/v1/runs/{run}/logs", timeout=60)
    assert r.status == 200, r.body
    return r.body


def sandbox_pids(node):
    """Process ids of live sandboxes' inits, by their owner: ids that no job has, one for each slot.
    Those of agents up to 0.2 have the last one, and the one before it unpacks layers."""
    base = int(node.settings.get("sandbox.uid_base", 1879048192))
    inits = {*range(base + 65533 - 4095, base + 65534), base + 65535}
    out = []
    for d in pathlib.Path("/proc").glob("[0-9]*"):
        uid = proc_status(int(d.name)).get("Uid", "-1").split()[0]
        if int(uid) in inits and in_groups_of(node, int(d.name)):
            out.append(int(d.name))
    return out


def group(node):
    """The name of the node's cgroups."""
    data = node.settings["node.data_dir"]
    return group_name(data, f"{data}/lock")


def in_groups_of(node, pid):
    try:
        return group(node) in pathlib.Path(f"/proc/{pid}/cgroup").read_text()
    except OSError:
        return False


def groups_left(node):
    """Directories of the node's cgroups, in every hierarchy."""
    return [str(path) for path in find_groups(group(node))]


def processes_left(node):
    """Processes that are in the node's cgroups or name its directory."""
    out = []
    for d in pathlib.Path("/proc").glob("[0-9]*"):
        command = command_of(d)
        if int(d.name) != os.getpid() and (str(node.dir).encode() in command or
                                           in_groups_of(node, int(d.name))):
            state = proc_status(d.name).get("State")
            out.append((int(d.name), command.replace(b"\0", b" "), state))
    return out


def loop_devices(node):
    """The files of the node that loop devices hold; " (deleted)" ends the name of a run's disk."""
    out = []
    for path in pathlib.Path("/sys/block").glob("loop*/loop/backing_file"):
        with contextlib.suppress(OSError):
            out.append(path.read_text().strip())
    return [name for name in out if name.startswith(f"{node.data}/")]


def assert_nothing_left(node):
    """After a stop, with every run ended: no process, no mount, no loop device, no cgroup, no
    spare or foreign directory under runs/, no slot file."""
    try:
        wait_until("the node's processes are gone", lambda: not processes_left(node), 10)
    except AssertionError:
        raise AssertionError(f"left: {processes_left(node)}\n{node.log()[-3000:]}") from None
    assert str(node.dir) not in pathlib.Path("/proc/self/mountinfo").read_text()
    assert groups_left(node) == []
    wait_until("the node's loop devices are free", lambda: not loop_devices(node), 10)
    assert list((node.data / "slots").iterdir()) == []
    for place in ("runs", "layers"):
        names = [d.name for d in (node.data / place).iterdir()]
        assert not [n for n in names if n.startswith(("tmp", "."))], names


def run_dirs(node):
    """{run id: [attempts]} as the directories under runs/ say; spare ones apart."""
    out = {}
    for d in (node.data / "runs").iterdir():
        if not d.name.startswith("."):
            run, attempt = d.name.rsplit(".", 1)
            out.setdefault(run, []).append(int(attempt))
    return {run: sorted(attempts) for run, attempts in out.items()}


PAYLOAD, OUTPUT = 0, 1  # kinds of rows in the table `body`
DIGITS = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"


def body_rows(node, kind):
    """{(run id, attempt): bytes} of the small payloads or outputs in the node's store."""
    with contextlib.closing(sqlite3.connect(f"file:{node.data}/db/agent.db?mode=ro", uri=True,
                                            timeout=10)) as db:
        found = db.execute("SELECT id, attempt, bytes FROM body WHERE kind = ?", (kind,)).fetchall()
    return {("".join(DIGITS[int.from_bytes(key, "big") >> at & 31] for at in range(125, -1, -5)),
             attempt): data for key, attempt, data in found}


def attempts_kept(node):
    """{run id: [attempts]} that have begun here: each has a directory, and after that a row."""
    out = {run: set(attempts) for run, attempts in run_dirs(node).items()}
    for run, attempt in body_rows(node, OUTPUT):
        out.setdefault(run, set()).add(attempt)
    return {run: sorted(attempts) for run, attempts in out.items()}


def attempt_output(node, run, attempt):
    r = node.http("GET", f"/v1/runs/{run}/output?attempt={attempt}", timeout=60)
    assert r.status == 200, r.body
    return r.body


# ---- kills: each returns when what it killed is dead ----

def await_death(pid):
    wait_until("the killed process is dead",
               lambda: proc_status(pid).get("State", "Z").startswith(("Z", "X")), 10, 0.005)


def kill_agent(node):
    """The unprivileged process. False: it was not there."""
    pid = node.agent_pid()
    if pid is None:
        return False
    try:
        os.kill(pid, signal.SIGKILL)
    except ProcessLookupError:
        return False
    return True


def kill_launcher(node):
    agent = node.agent_pid()
    node.kill()
    if agent is not None:
        await_death(agent)  # it follows its launcher
    return True


def break_launcher_socket(agent_pid):
    """What the agent sends to its launcher fails with EPIPE from now on."""
    pidfd_getfd = 438
    pidfd = os.pidfd_open(agent_pid)
    broken = 0
    for fd, target in open_files(agent_pid).items():
        copy = ctypes.CDLL(None).syscall(pidfd_getfd, pidfd, fd, 0) if "socket:" in target else -1
        if copy >= 0:
            with socket.socket(fileno=copy) as s:
                if s.type == socket.SOCK_SEQPACKET:
                    s.shutdown(socket.SHUT_WR)
                    broken += 1
    os.close(pidfd)
    assert broken == 1


def kill_both(node):
    kill_agent(node)
    return kill_launcher(node)


def kill_all_but_sandboxes(node):
    """Launcher, agent, spawners, errands: whatever is no sandbox, nor one that is being built."""
    def is_init(pid):
        return proc_status(pid).get("NSpid", "0").split()[-1] == "1"
    os.kill(node.process.pid, signal.SIGSTOP)  # it makes no new ones
    rest = [p for p in children(node.process.pid) if not is_init(p)]
    for pid in rest:
        try:
            os.kill(pid, signal.SIGKILL)
        except ProcessLookupError:
            pass
    node.kill()
    for pid in rest:
        await_death(pid)
    return True
