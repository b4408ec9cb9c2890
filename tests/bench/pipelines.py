#!/usr/bin/env python3
"""A step beside a single run, and pipelines at a size beside ten times that size.

    pipelines.py --agent build/agent --bin build/bench [--quick] [--beside PROGRAM] [--out FILE]

Part of make bench. Needs root. README.md has the method.
"""
import argparse
import contextlib
import json
import pathlib
import statistics
import sys
import time
from collections.abc import Callable, Iterator

import floor
import lab_image
import workers

CHAIN_LEN = 10
TRUE = ["/bin/true"]
MIB = 1 << 20


def apply_job(agent: workers.Agent, job: str, command: list[str], *after: dict) -> None:
    agent.apply(job, "busybox", command, memory="16MiB", triggers={"after": after})


@contextlib.contextmanager
def start_node(args: argparse.Namespace) -> Iterator[workers.Agent]:
    with floor.echo_node(args) as agent:
        agent.push("busybox", [lab_image.base_layer()])
        apply_job(agent, "single", TRUE)
        agent.call("single")
        yield agent


def run_pipelines(agent: workers.Agent, job: str, steps: int, count: int = 1,
                  on_wait: Callable[[], None] = lambda: None) -> None:
    """Submits `count` roots, and returns when each pipeline has succeeded with all its steps."""
    roots = [json.loads(agent.client.ask("POST", f"/v1/jobs/{job}/runs")[1])["id"]
             for _ in range(count)]
    for root in roots:
        pipeline: dict = {"state": "running"}
        while pipeline["state"] == "running":
            pipeline = json.loads(agent.client.ask("GET", f"/v1/runs/{root}/pipeline",
                                                   more="Prefer: wait=1\r\n")[1])
            on_wait()
        if [step["state"] for step in pipeline["steps"]] != ["succeeded"] * steps:
            sys.exit(f"a pipeline did not succeed: {pipeline}")


def time_in_turns(rounds: int, *calls: Callable[[], object]) -> list[float]:
    """The median of each call, in seconds."""
    took: list[list[float]] = [[] for _ in calls]
    for _ in range(rounds):
        for call, seconds in zip(calls, took):
            began = time.perf_counter()
            call()
            seconds.append(time.perf_counter() - began)
    return [statistics.median(seconds) for seconds in took]


def report_row(title: str, first: float, second: float, goal: str) -> dict:
    print(f"{title:<46}{first:>9.2f}{second:>9.2f}{second / first:>7.2f} x  {goal}", flush=True)
    return {"name": title, "first": first, "second": second, "ratio": second / first}


def measure_chain(args: argparse.Namespace) -> dict:
    with start_node(args) as agent:
        apply_job(agent, "step0", TRUE)
        for i in range(1, CHAIN_LEN):
            apply_job(agent, f"step{i}", TRUE, {"job": f"step{i - 1}"})
        took = time_in_turns(11 if args.quick else 101,
                             lambda: [agent.call("single") for _ in range(CHAIN_LEN)],
                             lambda: run_pipelines(agent, "step0", CHAIN_LEN))
    single, step = (seconds * 1000 / CHAIN_LEN for seconds in took)
    return report_row("a single run, a step of a chain: ms", single, step, "at most 2")


def measure_beside(args: argparse.Namespace, job: str) -> dict:
    with start_node(argparse.Namespace(agent=args.beside, bin=args.bin)) as other, \
            start_node(args) as agent:
        before, now = time_in_turns(101 if args.quick else 1001,
                                    lambda: other.call(job), lambda: agent.call(job))
    return report_row(f"'{job}' on the other binary, on this: ms", before * 1000, now * 1000, "1")


def measure_each(args: argparse.Namespace, items: int) -> tuple[float, float]:
    """Seconds, and the agent process's largest sampled RSS in MiB."""
    with start_node(args) as agent:
        apply_job(agent, "split", ["/bin/seq", str(items)])
        agent.apply("map", "echo", ["/echo"], worker="lambda", memory="64MiB",
                    triggers={"after": [{"job": "split", "each": "line"}]})
        apply_job(agent, "reduce", ["/bin/sh", "-c", f"[ $(tr -cd , | wc -c) = {items - 1} ]"],
                  {"job": "map", "payload": "json"})
        rss: list[int] = []
        (seconds,) = time_in_turns(1, lambda: run_pipelines(
            agent, "split", 3, on_wait=lambda: rss.append(agent.node.agent_rss())))
    return seconds, max(rss) / MIB


def measure_diamonds(args: argparse.Namespace, count: int) -> float:
    with start_node(args) as agent:
        apply_job(agent, "top", TRUE)
        for branch in "left", "right":
            apply_job(agent, branch, TRUE, {"job": "top"})
        apply_job(agent, "join", TRUE, {"job": ["left", "right"]})
        return time_in_turns(1, lambda: run_pipelines(agent, "top", 4, count))[0]


def bench_pipelines(args: argparse.Namespace) -> list[dict]:
    items, count = (500, 10) if args.quick else (10000, 100)
    print(f"\n{'pipelines':<46}{'first':>9}{'second':>9}{'ratio':>9}  goal")
    rows = [measure_chain(args)]
    few, many = measure_each(args, items), measure_each(args, 10 * items)
    rows.append(report_row(f"{items}, {10 * items} items of each: s", few[0], many[0], "about 10"))
    rows.append(report_row("the agent's memory meanwhile: MiB", few[1], many[1], "about 1"))
    rows.append(report_row(f"{count}, {10 * count} diamonds at once: s",
                           measure_diamonds(args, count), measure_diamonds(args, 10 * count),
                           "about 10"))
    return rows


def main() -> None:
    p = argparse.ArgumentParser()
    p.add_argument("--agent", required=True)
    p.add_argument("--bin", required=True)
    p.add_argument("--beside", help="another binary, to compare jobs without followers")
    p.add_argument("--quick", action="store_true")
    p.add_argument("--out", type=pathlib.Path)
    args = p.parse_args()
    rows = bench_pipelines(args)
    if args.beside:
        rows += [measure_beside(args, job) for job in ("single", "echo")]
    if args.out:
        args.out.write_text(json.dumps(rows, indent=1) + "\n")


if __name__ == "__main__":
    main()
