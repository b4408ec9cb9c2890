#!/usr/bin/env python3
"""What a limit that is not reached costs a job, and what an apply costs, on one node and on three.

    limits.py --agent build/agent --bin build/bench [--quick] [--out FILE]

Part of make bench. Needs root. The variants take turns in short rounds, and each ratio is the
median of the rounds' ratios, so a noisy machine hits all variants alike.
"""
import argparse
import concurrent.futures
import contextlib
import http.client
import json
import pathlib
import statistics
import subprocess
import sys
import time

import bench

DOCUMENT = {"image": "bench/noop:1", "memory": "16MiB"}
JOBS = {"plain": {}, "concurrency": {"concurrency": 1000}, "rate": {"rate": "10000/s"}}
IN_FLIGHT = 12  # of the whole cluster
RATE_GOAL, APPLY_GOAL = 0.9, 3.0


def request(connection: http.client.HTTPConnection, method: str, path: str, body=None) -> dict:
    connection.request(method, path, body and json.dumps(body).encode(),
                       {"Content-Type": "application/json"})
    r = connection.getresponse()
    text = r.read()
    if r.status >= 300 or r.headers["Agent-Missing"]:
        sys.exit(f"{method} {path}: {r.status} {r.headers['Agent-Missing']} {text!r}")
    return json.loads(text)


def start_cluster(args: argparse.Namespace, stack: contextlib.ExitStack, size: int) -> list:
    seed = f"127.0.0.1:{bench.free_port()}"
    nodes = []
    for i in range(size):
        settings = {"node.name": f"n{i}", "node.slots": 16,
                    "gossip.join" if i else "gossip.listen": seed}
        nodes.append(stack.enter_context(contextlib.closing(bench.Node(args.agent, **settings))))
    image = nodes[0].dir / "noop.tar"
    bench.layout(image, [bench.noop_layer(f"{args.bin}/noop")], {"Cmd": ["/noop"]})
    for node in nodes:
        with contextlib.closing(http.client.HTTPConnection(node.addr)) as c:
            while len(request(c, "GET", "/v1/members")["members"]) < size:
                time.sleep(0.05)
        node.cli("push", image, DOCUMENT["image"], stdout=subprocess.DEVNULL)
    with contextlib.closing(http.client.HTTPConnection(nodes[0].addr)) as c:
        for name, limit in JOBS.items():
            request(c, "PUT", f"/v1/jobs/{name}", {**DOCUMENT, **limit})
    return nodes


def runs_per_second(args: argparse.Namespace, nodes: list, job: str, runs: int) -> float:
    """Submit to result, with the same share of the runs sent to each node."""
    each = runs // len(nodes)
    with concurrent.futures.ThreadPoolExecutor(len(nodes)) as pool:
        rates = list(pool.map(lambda node: bench.submit(
            args, node, "POST", f"/v1/jobs/{job}/runs", each, IN_FLIGHT // len(nodes), 30)["rate"],
            nodes))
    return min(rates) * len(nodes)  # the slowest node ends the round


def apply_ms(node: bench.Node, turn: int) -> float:
    """The median of changes to several jobs, which have different coordinators."""
    took = []
    with contextlib.closing(http.client.HTTPConnection(node.addr)) as c:
        c.connect()
        for i in range(15):
            began = time.perf_counter()
            request(c, "PUT", f"/v1/jobs/applied-{i}", {**DOCUMENT, "env": {"TURN": str(turn)}})
            took.append((time.perf_counter() - began) * 1000)
    return statistics.median(took)


def in_turns(rounds: int, variants: list, measure) -> dict:
    """{variant: [a figure for each round]}. The order rotates; a first round only warms up."""
    got: dict = {variant: [] for variant in variants}
    for turn in range(rounds + 1):
        for i in range(len(variants)):
            variant = variants[(turn + i) % len(variants)]
            got[variant].append(measure(variant, turn))
    return {variant: figures[1:] for variant, figures in got.items()}


def row(name: str, base: list[float], other: list[float], goal: str) -> dict:
    low, ratio, high = statistics.quantiles([b / a for a, b in zip(base, other)], n=4)
    a, b = statistics.median(base), statistics.median(other)
    print(f"{name:<42} {a:>8.2f} {b:>8.2f} {ratio:>6.2f}   {low:.2f} to {high:.2f}   {goal}")
    return {"name": name, "base": a, "other": b, "ratio": ratio, "quartiles": [low, high]}


def bench_limits(args: argparse.Namespace) -> list[dict]:
    rounds, runs = (6, 90) if args.quick else (12, 180)
    print(f"\n{'limits and writes':<42} {'base':>8} {'other':>8} {'ratio':>6}"
          "   quartiles      goal")
    with contextlib.ExitStack() as stack:
        clusters = {size: start_cluster(args, stack, size) for size in (1, 3)}
        ms = in_turns(2 * rounds, list(clusters),
                      lambda size, turn: apply_ms(clusters[size][turn % size], turn))
        rows = [row("ms of an apply, 1 node and 3", ms[1], ms[3], f"at most {APPLY_GOAL}")]
        for size, nodes in clusters.items():
            rates = in_turns(rounds, list(JOBS),
                             lambda job, _, nodes=nodes: runs_per_second(args, nodes, job, runs))
            rows += [row(f"runs/s on {size}, without and with {job}", rates["plain"], rates[job],
                         f"at least {RATE_GOAL}") for job in JOBS if job != "plain"]
    return rows


def main() -> None:
    p = argparse.ArgumentParser()
    p.add_argument("--agent", required=True)
    p.add_argument("--bin", required=True)
    p.add_argument("--quick", action="store_true")
    p.add_argument("--out")
    args = p.parse_args()
    rows = bench_limits(args)
    if args.out:
        pathlib.Path(args.out).write_text(json.dumps(rows, indent=1) + "\n")


if __name__ == "__main__":
    main()
