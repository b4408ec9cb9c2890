#!/usr/bin/env python3
"""A cluster of four under load whose machines are replaced, the oldest first, again and again.

    soak_replace.py [--minutes N] [--seed N] [--rate RUNS_PER_SECOND]

Two of three machines go by `agent leave --wait`, and the third dies without notice. The image is
pushed once, to a first node. Each run has a key, a follower and a call-back, and its program writes
its own execution into a shared volume. Prints the table; exits 1 when something was lost, or was
done twice without a death nearby."""
import argparse
import collections
import http.client
import http.server
import itertools
import os
import pathlib
import random
import shutil
import sys
import tempfile
import threading
import time

TOP = pathlib.Path(__file__).resolve().parents[2]
sys.path[:0] = [str(TOP / "tests" / "system"), str(TOP / "tests" / "lib")]
import faults  # noqa: E402
import tiny_image  # noqa: E402
from conftest import ENDED, Node, wait_until  # noqa: E402

COUNT = 4
REPAIR_AFTER_S = 10
NEARBY_S = 30  # a run accepted this long before or after a death may be executed again
WORK = "read t; echo $AGENT_RUN_ID >> /volume/executions; sleep $t; echo $AGENT_RUN_ID"
FOLLOW = "echo >> /volume/followers"


class Receiver(http.server.BaseHTTPRequestHandler):
    """Refuses the first try of each call-back, so that some always wait."""
    tries: collections.Counter[str] = collections.Counter()

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.tries[self.headers["X-Call-Id"]] += 1
        self.send_response(200 if self.tries[self.headers["X-Call-Id"]] > 1 else 503)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


class Fleet:
    def __init__(self, volume: pathlib.Path) -> None:
        self.volume = volume
        self.nodes: list[Node] = []
        self.names = (f"n{i}" for i in itertools.count())
        self.deaths: list[float] = []
        self.left = 0

    def join(self) -> None:
        node = Node(node__name=next(self.names), gossip__profile="local", node__slots=4,
                    cluster__repair_after=f"{REPAIR_AFTER_S}s", callbacks__allow_private="yes",
                    volumes__shared=self.volume)
        if self.nodes:
            node.settings["gossip.join"] = self.nodes[-1].settings["gossip.listen"]
        self.nodes = [*self.nodes, node.start()]

    def replace_oldest(self, dies: bool) -> None:
        self.join()
        time.sleep(5)
        old = self.nodes[0]
        if dies:
            self.deaths.append(time.monotonic())
            faults.kill_both(old)
        else:
            self.nodes[-1].cli("leave", old.settings["node.name"], "--deadline", "110s",
                               timeout=120)
            assert old.process.wait(30) == 0
            self.left += 1
        self.nodes = self.nodes[1:]
        old.close()
        time.sleep(REPAIR_AFTER_S + 60 if dies else 5)

    def submit(self, key: int, rng: random.Random) -> str:
        """At any node, until one accepts it."""
        body = f"{(0.02, 0.1, 0.4, 1.5)[key % 4]}\n".encode()
        while True:
            try:
                r = rng.choice(self.nodes).http("POST", "/v1/jobs/work/runs", body,
                                                {"Idempotency-Key": f"soak-{key}"}, timeout=10)
                if r.status == 202:
                    return str(r.json()["id"])
            except (OSError, http.client.HTTPException):
                pass
            time.sleep(0.1)

    def lines(self, name: str) -> list[str]:
        return (self.volume / name).read_text(encoding="utf-8").splitlines()


def put_jobs(node: Node, port: int) -> None:
    common = {"memory": "16MiB", "retries": {"max": 100, "delay": "0s"},
              "mounts": [{"volume": "shared", "at": "/volume"}]}
    faults.put_job(node, "work", faults.shell(
        WORK, **common, callbacks=[{"url": f"http://127.0.0.1:{port}/"}]))
    faults.put_job(node, "follow", faults.shell(
        FOLLOW, **common, triggers={"after": [{"job": "work"}]}))


def judge(fleet: Fleet, runs: dict[str, float], second_runs: int) -> dict[str, int]:
    node = fleet.nodes[0]

    def is_open(run: str) -> bool:
        r = node.http("GET", f"/v1/runs/{run}")
        return (r.status == 200 and r.json()["state"] not in ENDED) or Receiver.tries[run] < 2
    end = time.monotonic() + 180
    for run in runs:
        while is_open(run) and time.monotonic() < end:
            time.sleep(0.5)
    time.sleep(5)  # the last followers
    outputs = {run: node.http("GET", f"/v1/runs/{run}/output") for run in runs}
    wrong = [run for run, r in outputs.items() if r.body != f"{run}\n".encode()]
    for run in wrong[:5]:
        print(run, outputs[run].status, outputs[run].body[:200],
              node.http("GET", f"/v1/runs/{run}").body[:1500])
    executions = collections.Counter(fleet.lines("executions"))
    again = [run for run in runs if executions[run] > 1]
    return {
        "runs": len(runs), "nodes that left": fleet.left, "nodes that died": len(fleet.deaths),
        "executed again, near a death": len(again),
        "BAD: executed again without a death nearby": sum(
            all(abs(runs[run] - at) > NEARBY_S for at in fleet.deaths) for run in again),
        "BAD: without its output": len(wrong),
        "BAD: without its call-back": sum(Receiver.tries[run] < 2 for run in runs),
        "BAD: followers too few": max(0, len(runs) - len(fleet.lines("followers"))),
        "BAD: repeated keys with a second run": second_runs,
    }


def soak(fleet: Fleet, seconds: float, rate: float, rng: random.Random) -> dict[str, int]:
    receiver = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
    threading.Thread(target=receiver.serve_forever, daemon=True).start()
    for _ in range(COUNT):
        fleet.join()
    first = fleet.nodes[0]
    wait_until("the nodes have met", lambda: len(first.http("GET", "/v1/nodes").json()["nodes"])
               == COUNT)
    tiny_image.write_docker_save(str(first.dir / "image.tar"), "lab/busybox:1")
    first.cli("push", first.dir / "image.tar")
    put_jobs(first, receiver.server_address[1])
    runs: dict[str, float] = {}
    by_key: list[str] = []
    second_runs: list[str] = []
    stop = threading.Event()

    def load() -> None:
        while not stop.wait(1 / rate):
            if by_key and rng.random() < 0.2:
                key = rng.randrange(len(by_key))
                second_runs.extend({fleet.submit(key, rng)} - {by_key[key]})
            else:
                by_key.append(fleet.submit(len(by_key), rng))
                runs[by_key[-1]] = time.monotonic()
    clients = threading.Thread(target=load, daemon=True)
    clients.start()
    end = time.monotonic() + seconds
    while time.monotonic() < end or fleet.left + len(fleet.deaths) < 2 * COUNT:
        fleet.replace_oldest(dies=(fleet.left + len(fleet.deaths)) % 3 == 2)
    stop.set()
    clients.join()
    return judge(fleet, runs, len(second_runs))


def main() -> None:
    ap = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    ap.add_argument("--minutes", type=float, default=1)
    ap.add_argument("--seed", type=int, default=int(time.time()))
    ap.add_argument("--rate", type=float, default=4)
    args = ap.parse_args()
    print(f"seed {args.seed}", flush=True)
    top = pathlib.Path(tempfile.mkdtemp(prefix="agent-soak-"))
    top.chmod(0o711)
    fleet = Fleet(top / "volume")
    fleet.volume.mkdir()
    os.chmod(fleet.volume, 0o777)
    try:
        report = soak(fleet, args.minutes * 60, args.rate, random.Random(args.seed))
    finally:
        for node in fleet.nodes:
            node.close()
        shutil.rmtree(top)
    for name, value in report.items():
        print(f"| {name} | {value} |")
    sys.exit(1 if any(n for name, n in report.items() if name.startswith("BAD")) else 0)


if __name__ == "__main__":
    main()
