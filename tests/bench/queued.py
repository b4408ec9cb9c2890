#!/usr/bin/env python3
"""A node's memory with a full queue of tiny payloads, and with as many payloads of 32 KiB.

    queued.py --agent build/agent --bin build/bench [--quick] [--runs N]

Part of make bench-scale. Needs root, and room below /var/tmp for all payloads. README.md has the
method.
"""
import argparse
import contextlib
import subprocess

import batches
import bench
import scale
import workers

PAYLOADS = {"64 bytes": 64, "32 KiB": 32 << 10}


def memory(node: bench.Node, when: str) -> dict[str, float]:
    status = f"/proc/{bench.agent_pid(node)}/status"
    return {f"{when}: {what}, MiB": workers.number(status, line) / 1024
            for what, line in (("resident", "VmRSS"), ("its peak", "VmHWM"))}


def measure(args: argparse.Namespace, runs: int, payload: int) -> dict[str, float]:
    settings = {"store.max_queued": 2 * runs}
    with contextlib.closing(batches.node_with_jobs(args.agent, settings)) as node:
        node.cli("pause", "true", stdout=subprocess.DEVNULL)
        figures = memory(node, "empty")
        bench.submit(args, node, "POST", "/v1/jobs/true/runs", runs, 64, payload=payload)
        figures.update(memory(node, "all accepted"))
        scale.kill(node)
        node.start()
        assert bench.count_runs(node, "queued") == runs
        figures.update(memory(node, "after kill -9"))
        figures["after kill -9: ready, ms"] = node.ready_ms
        return figures


def main() -> None:
    p = argparse.ArgumentParser()
    p.add_argument("--agent", required=True)
    p.add_argument("--bin", required=True)
    p.add_argument("--quick", action="store_true")
    p.add_argument("--runs", type=int)
    args = p.parse_args()
    runs = args.runs or (2000 if args.quick else 100_000)
    tiny, large = (measure(args, runs, payload) for payload in PAYLOADS.values())
    print(f"\n{f'the agent process, {runs} queued runs':<42}"
          + "".join(f"{name:>12}" for name in (*PAYLOADS, "difference")))
    for what, a, b in zip(tiny, tiny.values(), large.values()):
        print(f"{what:<42}{a:>12.1f}{b:>12.1f}{b - a:>+12.1f}")


if __name__ == "__main__":
    main()
