#!/usr/bin/env python3
"""A cluster of three whose jobs always have more runs than their limits allow.

    soak_limits.py [--minutes N] [--seed N] [--logs DIRECTORY]

The jobs have `concurrency`, `concurrency_per_key`, both rates, a quota, and a schedule with
`overlap: forbid`. Nodes restart, are killed, stall, drain and are replaced while their programs go
on; each kind of fault comes at least once. Between the faults a job is applied and paused, and
submitted at every node as soon as the write is confirmed. The programs write their own starts and
signs of life into a shared volume, and only that record is judged. Prints the table; exits 1 when
a limit, the order or a write did not hold, or a run did not end."""
import argparse
import collections
import contextlib
import dataclasses
import http.client
import itertools
import os
import pathlib
import random
import shutil
import signal
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator

TOP = pathlib.Path(__file__).resolve().parents[2]
sys.path[:0] = [str(TOP / "tests" / "system"), str(TOP / "tests" / "lib")]
import faults  # noqa: E402
import tiny_image  # noqa: E402
from conftest import Node, wait_until  # noqa: E402

COUNT = 3
LEASE_S = 60
BACKLOG = 4  # of a job: clients submit no more while so many runs are unfinished
PERIOD_S = 15
LATE_S = 2  # a program writes its first line at most so long after its start
HEARD_S = 10  # the nodes have heard of each other after a silence
# A line each half second. The program goes on for as long as its node's file "hold" is there.
WORK = """read began _ < /proc/uptime; i=0
say() { read now _ < /proc/uptime
  echo $AGENT_JOB $AGENT_RUN_ID $AGENT_NODE $VERSION $began $now $1 >> /volume/log; }
while say 0; [ $i -lt 4 ] || [ -e /volume/hold.$AGENT_NODE ]; do sleep 0.5; i=$((i+1)); done
say 1"""
BY_KEY = {"profile_key": "header:X-Key"}
JOBS: dict[str, dict[str, object]] = {
    "serial": {"concurrency": 1},
    "wide": {"concurrency": 2},
    "keyed": {**BY_KEY, "concurrency_per_key": 1},
    "rated": {"rate": f"3/{PERIOD_S}s"},
    "metered": {**BY_KEY, "rate_per_key": f"2/{PERIOD_S}s"},
    "team-a": {},
    "team-b": {},
}
SCHEDULED = {"triggers": {"schedules": [{"cron": "@every 1s", "overlap": "forbid"}]}}
# The beginning of the jobs' names: the most, whether for each key, whether in a period.
LIMITS = {"serial": (1, False, False), "wide": (2, False, False), "keyed": (1, True, False),
          "rated": (3, False, True), "metered": (2, True, True), "team-": (2, False, False),
          "scheduled": (1, False, False)}


def clock() -> float:
    """The clock of /proc/uptime."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


@dataclasses.dataclass
class Execution:
    job: str
    run: str
    node: str
    version: int
    began: float
    last: float  # its last sign of life, so that an overlap is never overstated


@dataclasses.dataclass
class Submit:
    job: str
    node: str
    key: str
    sent: float
    accepted: float
    version: int = 0  # that was confirmed before
    resumed: float = 0  # the job was paused from before the submit until then


@dataclasses.dataclass
class Silence:
    node: str
    began: float
    ended: float


class Record:
    """What the programs, the clients and the faults have written down."""

    def __init__(self, log: pathlib.Path) -> None:
        self.log, self.offset = log, 0
        self.executions: dict[tuple[str, ...], Execution] = {}
        self.completed: set[str] = set()
        self.submits: dict[str, Submit] = {}
        self.silences: list[Silence] = []

    def read(self) -> None:
        with open(self.log, "rb") as f:
            f.seek(self.offset)
            whole, newline, _ = f.read().rpartition(b"\n")
        self.offset += len(whole + newline)
        for line in whole.decode().splitlines():
            job, run, node, version, began, now, done = line.split()
            self.executions[run, node, began] = Execution(job, run, node, int(version),
                                                          float(began), float(now))
            if done == "1":
                self.completed.add(run)

    def unfinished(self, job: str = "") -> list[str]:
        self.read()
        return [run for run, s in list(self.submits.items())
                if s.job.startswith(job) and run not in self.completed]

    def has_lease_ended(self, x: Execution, at: float) -> bool:
        return any(s.node == x.node and s.began + LEASE_S <= min(at, s.ended) and
                   x.began <= s.ended + HEARD_S and x.last >= s.began for s in self.silences)

    def starts(self, jobs: str) -> Iterator[tuple[Execution, list[Execution]]]:
        """Each execution under this limit, with those that counted at its start."""
        _, per_key, is_rate = LIMITS[jobs]
        groups = collections.defaultdict(list)
        for x in self.executions.values():
            if x.job.startswith(jobs) and (not per_key or x.run in self.submits):
                groups[self.submits[x.run].key if per_key else ""].append(x)
        for group in groups.values():
            for x in group:
                yield x, [o for o in group if o is x or o.began <= x.began < (
                    o.began + PERIOD_S - LATE_S if is_rate else o.last)]

    def out_of_order(self) -> list[str]:
        """Runs of `serial` that began before an older run whose node answered all the time."""
        began: dict[str, float] = {}
        for x in self.executions.values():
            if x.job == "serial" and x.run in self.submits:
                began[x.run] = min(x.began, began.get(x.run, x.began))

        def may_have_failed_over(a: Submit, until: float) -> bool:
            return any(s.node == a.node and s.began <= until and s.ended + HEARD_S >= a.sent
                       for s in self.silences)
        return [f"{b} before {a}" for a, b in itertools.permutations(began, 2)
                if began[b] < began[a] and self.submits[a].accepted + LATE_S < self.submits[b].sent
                and not may_have_failed_over(self.submits[a], began[b])]


class Cluster:
    def __init__(self, volume: pathlib.Path, rng: random.Random) -> None:
        self.volume, self.rng = volume, rng
        self.record = Record(volume / "log")
        self.nodes: list[Node] = []
        self.gone: list[Node] = []
        self.names = (f"n{i}" for i in itertools.count())
        self.version = 0
        self.refused: list[str] = []  # submits of a job that was confirmed

    def join(self) -> None:
        node = Node(node__name=next(self.names), node__slots=8, sandbox__grace="2s",
                    volumes__shared=self.volume)
        self.nodes = [*self.nodes, node]
        self.start(node)

    def start(self, node: Node) -> None:
        if others := [n.settings["gossip.listen"] for n in self.nodes if n is not node]:
            node.settings["gossip.join"] = ",".join(others)
        node.start()

    def await_whole(self) -> None:
        def sees_all(node: Node) -> bool:
            with contextlib.suppress(OSError, http.client.HTTPException):
                members = node.http("GET", "/v1/members").json()["members"]
                return node.http("GET", "/readyz").status == 200 and len(self.nodes) == sum(
                    m["state"] == "alive" for m in members)
            return False
        wait_until("all nodes serve and see each other", lambda: all(map(sees_all, self.nodes)),
                   90, 0.2)

    # -- clients

    def apply(self, job: str, fields: dict[str, object]) -> None:
        self.version += 1
        faults.put_job(self.rng.choice(self.nodes), job, faults.shell(
            WORK, memory="16MiB", retries={"max": 100, "delay": "0s"},
            env={"VERSION": str(self.version)}, mounts=[{"volume": "shared", "at": "/volume"}],
            **fields))

    def submit(self, node: Node, job: str, key: str = "a") -> Submit | None:
        sent = clock()
        with contextlib.suppress(OSError, http.client.HTTPException):
            r = node.http("POST", f"/v1/jobs/{job}/runs", b"", {"X-Key": key}, timeout=3)
            if r.status == 202:
                s = Submit(job, name_of(node), key, sent, clock())
                self.record.submits[r.json()["id"]] = s
                return s
            if r.status == 404 and job == "written":
                self.refused.append(f"{name_of(node)}: {r.body!r}")
        return None

    def load(self, stop: threading.Event, rng: random.Random) -> None:
        for job in itertools.cycle(JOBS):
            if stop.wait(0.2):
                return
            if len(self.record.unfinished(job)) < BACKLOG:
                self.submit(rng.choice(self.nodes), job, rng.choice("ab"))

    def submit_everywhere(self) -> list[Submit]:
        nodes = self.rng.sample(self.nodes, len(self.nodes))
        return [s for node in nodes if (s := self.submit(node, "written"))]

    def write(self) -> None:
        self.apply("written", {})
        for s in self.submit_everywhere():
            s.version = self.version
        self.rng.choice(self.nodes).cli("pause", "written")
        held = self.submit_everywhere()
        time.sleep(1)
        for s in held:
            s.resumed = clock()
        self.rng.choice(self.nodes).cli("resume", "written")

    # -- faults

    @contextlib.contextmanager
    def silent(self, node: Node) -> Iterator[None]:
        """The node's programs go on until a few seconds after its return."""
        hold = self.volume / f"hold.{name_of(node)}"
        hold.touch()
        time.sleep(1)
        began = clock()
        yield
        self.await_whole()
        self.record.silences.append(Silence(name_of(node), began, clock()))
        time.sleep(3)
        hold.unlink()

    def restart(self, node: Node, sig: int, seconds: float) -> None:
        with self.silent(node):
            if sig == signal.SIGKILL:
                faults.kill_both(node)
            else:
                node.process.send_signal(sig)
                node.process.wait(60)
            time.sleep(seconds)
            self.start(node)

    def upgrade(self, _: Node) -> None:
        for node in self.nodes:
            self.restart(node, signal.SIGQUIT, 0)

    def stall(self, node: Node, seconds: float) -> None:
        pid = node.agent_pid()
        with self.silent(node):
            os.kill(pid, signal.SIGSTOP)
            try:
                time.sleep(seconds)
            finally:
                with contextlib.suppress(ProcessLookupError):  # the launcher has replaced it
                    os.kill(pid, signal.SIGCONT)

    def drain(self, node: Node) -> None:
        node.cli("drain", name_of(node))
        time.sleep(8)
        self.restart(node, signal.SIGTERM, 0)

    def replace(self, node: Node) -> None:
        self.join()
        self.await_whole()
        self.nodes[-1].cli("leave", name_of(node), "--deadline", "110s", timeout=120)
        assert node.process.wait(30) == 0
        self.nodes = [n for n in self.nodes if n is not node]
        self.gone.append(node)
        self.await_whole()

    def faults(self) -> list[Callable[[Node], None]]:
        """Each kind once, in any order."""
        kinds: list[Callable[[Node], None]] = [
            self.upgrade, self.drain, self.replace,
            lambda node: self.restart(node, signal.SIGTERM, self.rng.choice((0, 4, 15))),
            lambda node: self.restart(node, signal.SIGKILL, self.rng.choice((0, 4, 15))),
            lambda node: self.stall(node, self.rng.choice((3, 8, 20))),
            lambda node: self.stall(node, self.rng.choice((12, 30, LEASE_S + 20)))]
        return self.rng.sample(kinds, len(kinds))


def name_of(node: Node) -> str:
    return str(node.settings["node.name"])


def judge(cluster: Cluster) -> dict[str, int | list[str]]:
    """Counts, and lists of what did not hold."""
    record = cluster.record
    end = clock() + 3 * LEASE_S
    while record.unfinished() and clock() < end:
        time.sleep(1)
    unfinished = record.unfinished()
    submitted = [(x, record.submits[x.run]) for x in record.executions.values()
                 if x.run in record.submits]
    report: dict[str, int | list[str]] = {
        "runs": len(record.submits), "executions": len(record.executions),
        "silences": len(record.silences), "nodes that left": len(cluster.gone)}
    for jobs, (most, _, _) in LIMITS.items():
        starts = list(record.starts(jobs))
        report[f"{jobs}: starts at the limit"] = sum(len(v) == most for _, v in starts)
        report[f"BAD: {jobs}: starts beyond the limit"] = [
            str(v) for x, v in starts
            if sum(not record.has_lease_ended(o, x.began) for o in v) > most]
    return {
        **report,
        "BAD: limits that no start reached": [
            jobs for jobs in LIMITS if report[f"{jobs}: starts at the limit"] == 0],
        "BAD: began before an older run": record.out_of_order(),
        "BAD: not executed to the end": [
            repr(cluster.nodes[0].http("GET", f"/v1/runs/{run}").body) for run in unfinished],
        "BAD: a confirmed job was unknown": cluster.refused,
        "BAD: executed an older document": [str(x) for x, s in submitted if x.version < s.version],
        # /proc/uptime is rounded down to a hundredth of a second.
        "BAD: began while paused": [str(x) for x, s in submitted if x.began + 0.01 < s.resumed],
    }


def soak(cluster: Cluster, seconds: float) -> dict[str, int | list[str]]:
    for _ in range(COUNT):
        cluster.join()
    cluster.await_whole()
    first = cluster.nodes[0]
    tiny_image.write_docker_save(str(first.dir / "image.tar"), "lab/busybox:1")
    for node in cluster.nodes:
        node.cli("push", first.dir / "image.tar")
    first.cli("quota", "set", "team-", "--runs", 2)
    for job, fields in {**JOBS, "scheduled": SCHEDULED}.items():
        cluster.apply(job, dict(fields))
    wait_until("the schedule's first run has written", cluster.record.log.exists, 60)
    stop = threading.Event()
    clients = threading.Thread(target=cluster.load, daemon=True,
                               args=(stop, random.Random(cluster.rng.random())))
    clients.start()
    end = clock() + seconds
    while clock() < end:
        for fault in cluster.faults():
            time.sleep(cluster.rng.uniform(3, 10))
            cluster.write()
            fault(cluster.rng.choice(cluster.nodes))
    stop.set()
    clients.join()
    return judge(cluster)


def main() -> None:
    ap = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    ap.add_argument("--minutes", type=float, default=1)
    ap.add_argument("--seed", type=int, default=int(time.time()))
    ap.add_argument("--logs", type=pathlib.Path, help="where the nodes' logs go at the end")
    args = ap.parse_args()
    print(f"seed {args.seed}", flush=True)
    top = pathlib.Path(tempfile.mkdtemp(prefix="agent-soak-"))
    top.chmod(0o711)
    cluster = Cluster(top / "volume", random.Random(args.seed))
    cluster.volume.mkdir()
    cluster.volume.chmod(0o777)
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(shutil.rmtree, top)
        try:
            report = soak(cluster, args.minutes * 60)
        finally:
            for node in [*cluster.gone, *cluster.nodes]:
                cleanup.callback(node.close)
                if args.logs:
                    args.logs.mkdir(exist_ok=True)
                    (args.logs / f"{name_of(node)}.log").write_text(node.log(), encoding="utf-8")
    for name, value in report.items():
        print(f"| {name} | {len(value) if isinstance(value, list) else value} |")
    problems = [f"{name}: {text}" for name, value in report.items() if isinstance(value, list)
                for text in value[:3]]
    if problems:
        print("\n".join([*problems, *map(str, cluster.record.silences)]))
    sys.exit(1 if problems else 0)


if __name__ == "__main__":
    main()
