#!/usr/bin/env python3
"""A warm worker's durable call beside the floor, the least that such a call can cost (floor.c).

    floor.py --agent build/agent --bin build/bench [--quick] [--out build/bench/floor.json]

Part of make bench and make bench-workers. Needs root. README.md has the method.
"""
import argparse
import contextlib
import json
import pathlib
import statistics
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass

import bench
import lambda_images
import workers

PAYLOAD_BYTES = 64
FLOOR_WORKERS = 2


@dataclass
class Case:
    title: str
    figure: str
    bound: float  # of ours to the floor's
    calls: int
    in_flight: int = 1
    gap_ms: int = 0


CASES = [Case("p50, back to back", "p50_ms", 4.5, calls=100),
         Case("p50, 40 ms apart", "p50_ms", 3, calls=20, gap_ms=40),
         Case("processor time, 64 in flight", "cpu_ms", 8, calls=500, in_flight=64)]


@dataclass
class Server:
    addr: str
    pid: int
    ca = None


@contextlib.contextmanager
def echo_node(args: argparse.Namespace, **settings: object) -> Iterator[workers.Agent]:
    """A node with the job `echo`, whose worker is echo.c."""
    with contextlib.closing(workers.Agent(args.agent, **settings)) as agent:
        agent.push("echo", [lambda_images.layer_of({"/echo": f"{args.bin}/echo"})])
        agent.apply("echo", "echo", ["/echo"], worker="lambda", memory="64MiB")
        yield agent


@contextlib.contextmanager
def floor(args: argparse.Namespace, top: pathlib.Path) -> Iterator[Server]:
    port = bench.free_port()
    command = [f"{args.bin}/floor", str(port), top / "floor.db", str(FLOOR_WORKERS),
               f"{args.bin}/echo"]
    # stderr is the workers' log, which the floor does not keep.
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
        try:
            if not process.stdout.readline():
                sys.exit(f"the floor did not start; run it by hand: {' '.join(map(str, command))}")
            yield Server(f"127.0.0.1:{port}", process.pid)
        finally:
            process.kill()


def load(args: argparse.Namespace, server: Server, calls: int, in_flight: int,
         gap_ms: int = 0) -> dict[str, float]:
    """The median latency, and the processor time of the server and its workers for each call."""
    before = workers.cpu_ns(bench.family(server.pid))
    r = bench.submit(args, server, "POST", "/v1/jobs/echo/runs", calls, in_flight, wait=50,
                     payload=PAYLOAD_BYTES, gap=gap_ms)
    used = workers.cpu_ns(bench.family(server.pid)) - before
    return {"p50_ms": r["p50_us"] / 1000, "cpu_ms": used / 1e6 / calls}


def compare(args: argparse.Namespace, case: Case, servers: list[Server]) -> dict:
    rounds = [[load(args, s, case.calls, case.in_flight, case.gap_ms)[case.figure] for s in servers]
              for _ in range(3 if args.quick else 7)]
    ours, least = map(statistics.median, zip(*rounds))
    ratios = [a / b for a, b in rounds]
    ratio = statistics.median(ratios)
    print(f"{case.title:<30}{ours:>9.2f}{least:>10.2f}{ratio:>8.1f} x"
          f"{f'{min(ratios):.1f} to {max(ratios):.1f}':>15}{case.bound:>7} x  "
          f"{'holds' if ratio <= case.bound else 'MISSED'}", flush=True)
    return {"name": case.title, "ours_ms": ours, "floor_ms": least, "ratio": ratio,
            "bound": case.bound}


def bench_floor(args: argparse.Namespace) -> list[dict]:
    with echo_node(args) as agent, floor(args, agent.node.dir) as least:
        ours = Server(agent.node.addr, agent.node.process.pid)
        # The workers have started, and both write-ahead logs have their full length: a sync of a
        # file that grows takes longer.
        load(args, least, 1200, 1)
        load(args, ours, 200, 64)
        load(args, ours, 200, 1)
        print(f"\n{'a warm call':<30}{'ours ms':>9}{'floor ms':>10}{'ratio':>10}{'of rounds':>15}"
              f"{'bound':>9}")
        return [compare(args, case, [ours, least]) for case in CASES]


def main() -> None:
    p = argparse.ArgumentParser()
    p.add_argument("--agent", required=True)
    p.add_argument("--bin", required=True)
    p.add_argument("--quick", action="store_true")
    p.add_argument("--out", type=pathlib.Path)
    args = p.parse_args()
    rows = bench_floor(args)
    if args.out:
        args.out.write_text(json.dumps(rows, indent=1) + "\n")


if __name__ == "__main__":
    main()
