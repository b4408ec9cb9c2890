#!/usr/bin/env python3
"""Tiny tasks as one batch, through our workers and through BullMQ on a Redis that syncs each write.

    bullmq.py --agent build/agent --bin build/bench [--quick] [--tasks N] [--out FILE]

Part of make bench and make bench-peers. Needs root. README.md has the method.
"""
import argparse
import contextlib
import json
import os
import pathlib
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

import bench  # noqa: F401 (it says where npm_packages is)
import floor
import npm_packages
import peers
import workers

HERE = pathlib.Path(__file__).resolve().parent / "bullmq"
AT_ONCE = 8
BOUND = 1  # of our processor time to BullMQ's


@dataclass
class System:
    name: str
    pids: list[int]
    # Runs a task for each payload. The function that it returns gives the results, untimed.
    batch: Callable[[list[str]], Callable[[], list[str]]]


def ours(agent: workers.Agent) -> System:
    def results(path: str) -> list[str]:
        _, lines = agent.client.ask("GET", f"{path}/output",
                                    more="Accept: application/x-ndjson\r\n")
        return [json.loads(line)["output"].rstrip("\n") for line in lines.splitlines()]

    def batch(payloads: list[str]) -> Callable[[], list[str]]:
        made = agent.client.ask("POST", "/v1/jobs/echo/batches", "\n".join(payloads).encode(),
                                "Content-Type: text/plain\r\n")[1]
        path = f"/v1/batches/{json.loads(made)['id']}"
        while not (record := agent.get(path))["ended_at"]:
            time.sleep(0.1)
        if record["state"] != "succeeded":
            sys.exit(f"the batch has {record['state']}: {record['counts']}")
        return lambda: results(path)
    return System("agent, workers", [agent.node.process.pid], batch)


@contextlib.contextmanager
def running(command: list, **how: object) -> Iterator[subprocess.Popen]:
    with subprocess.Popen(command, **how) as process:
        try:
            yield process
        finally:
            process.kill()


@contextlib.contextmanager
def bullmq(top: pathlib.Path, modules: pathlib.Path) -> Iterator[System]:
    """Redis has no TCP port and writes no snapshots."""
    socket = top / "redis.sock"
    with contextlib.ExitStack() as stack:
        redis = stack.enter_context(running(
            ["redis-server", "--port", "0", "--unixsocket", socket, "--unixsocketperm", "700",
             "--dir", top, "--save", "", "--appendonly", "yes", "--appendfsync", "always"],
            stdout=subprocess.DEVNULL))
        peers.wait_until("Redis", socket.exists, redis)
        node = stack.enter_context(running(
            ["node", HERE / "tasks.cjs", socket, str(AT_ONCE)], stdin=subprocess.PIPE,
            stdout=subprocess.PIPE, text=True, env={**os.environ, "NODE_PATH": str(modules)}))

        def batch(payloads: list[str]) -> Callable[[], list[str]]:
            print(json.dumps(payloads), file=node.stdin, flush=True)
            line = node.stdout.readline() or sys.exit("BullMQ's process has ended")
            return lambda: json.loads(line)
        version = json.loads((modules / "bullmq/package.json").read_text())["version"]
        yield System(f"BullMQ {version}", [redis.pid, node.pid], batch)


def measure(system: System, tasks: int) -> tuple[float, float]:
    """Seconds of the batch, and milliseconds of processor time for each task."""
    payloads = [f"{n:0{floor.PAYLOAD_BYTES}}" for n in range(tasks)]
    before, began = sum(map(peers.cpu_below, system.pids)), time.monotonic()
    results = system.batch(payloads)
    took = time.monotonic() - began
    used = sum(map(peers.cpu_below, system.pids)) - before
    if results() != payloads:
        sys.exit(f"{system.name} gave wrong results")
    return took, used * 1000 / tasks


def bench_bullmq(args: argparse.Namespace, tasks: int | None = None) -> list[dict]:
    tasks = tasks or (1000 if args.quick else 10_000)
    try:
        if not shutil.which("redis-server"):
            raise npm_packages.Unavailable("redis-server is not installed (packaging/deps bench)")
        modules = npm_packages.node_modules(HERE / "package.json")
    except npm_packages.Unavailable as e:
        print(f"BullMQ is left out: {e}")
        return []
    with floor.echo_node(args, **{"node.slots": AT_ONCE}) as agent, \
            bullmq(agent.node.dir, modules) as theirs:
        systems = [ours(agent), theirs]
        for system in systems:
            measure(system, min(tasks, 2000))  # workers start, and Node.js compiles
        rounds = [[measure(system, tasks) for system in systems] for _ in range(3)]
    print(f"\n{f'{tasks} tasks, {AT_ONCE} at a time':<30}{'seconds':>9}{'per second':>12}"
          f"{'CPU ms each':>13}")
    rows = []
    for system, figures in zip(systems, zip(*rounds)):
        seconds, cpu_ms = map(statistics.median, zip(*figures))
        rows.append({"name": system.name, "tasks": tasks, "seconds": seconds,
                     "cpu_ms_each": cpu_ms})
        print(f"{system.name:<30}{seconds:>9.2f}{tasks / seconds:>12.0f}{cpu_ms:>13.2f}")
    ratio = rows[0]["cpu_ms_each"] / rows[1]["cpu_ms_each"]
    print(f"processor time, ours to BullMQ's: {ratio:.2f} x, bound {BOUND} x  "
          f"{'holds' if ratio <= BOUND else 'MISSED'}")
    return rows


def main() -> None:
    p = argparse.ArgumentParser()
    p.add_argument("--agent", required=True)
    p.add_argument("--bin", required=True)
    p.add_argument("--quick", action="store_true")
    p.add_argument("--tasks", type=int)
    p.add_argument("--out", type=pathlib.Path)
    args = p.parse_args()
    rows = bench_bullmq(args, args.tasks)
    if args.out:
        args.out.write_text(json.dumps(rows, indent=1) + "\n")


if __name__ == "__main__":
    main()
