#!/usr/bin/env python3
"""What things cost at a size and at ten times that size; then starts, lists and status of one node
with a short history, a long one, and a full queue besides.

    scale.py --agent build/agent --bin build/bench [--quick]

The measures of the first table are those of tests/system/growth.py. A history is one real run,
copied in the store.
"""
import argparse
import contextlib
import importlib
import json
import os
import pathlib
import sqlite3
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request

import batches
import bench

WEEK_MS = 6 * 24 * 3600 * 1000
DIGITS = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"
CALLS = ["status", "runs?limit=20", "runs?job=true&state=succeeded&limit=20",
         "runs?node=n&limit=20", "runs?reason=oom", "runs?counts=true&limit=1",
         "runs?counts=true&limit=1&since=1h", "history"]
# The smaller size of each measure: with --quick, and without. A node offers about 4,400 short tags
# to others (manual/cluster.md), and the measure of tags waits until all are offered.
SIZES = {"retention": (1000, 10_000), "start": (100, 2000), "document": (200, 1000),
         "tag": (100, 400), "disk": (20, 1000), "listing": (3000, 10_000),
         "cancel": (300, 8000), "restore": (100, 1000)}


def growth_table(agent: str, quick: bool) -> None:
    os.environ["AGENT"] = agent
    tempfile.tempdir = "/var/tmp"
    # First in the path, because both folders have a cluster.py.
    sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "system"))
    growth, tests = importlib.import_module("growth"), importlib.import_module("conftest")
    print(f"{'':<58}{'n':>10}{'10 n':>10}")
    for name, sizes in SIZES.items():
        what, n, columns = getattr(growth, name), sizes[0 if quick else 1], []
        for size in n, 10 * n:
            with contextlib.closing(tests.Node()) as node:
                bench.tiny_image.write_docker_save(str(node.dir / "image.tar"), tests.IMAGE)
                node.start().cli("push", node.dir / "image.tar")
                columns.append(what(node, size))
        print(f"{what.__doc__:<58}{n:>10}{10 * n:>10}")
        for figure, small in columns[0].items():
            print(f"    {figure:<54}{small:>10.1f}{columns[1][figure]:>10.1f}", flush=True)
    print()


def get(node: bench.Node, call: str) -> dict:
    with urllib.request.urlopen(f"http://{node.addr}/v1/{call}", timeout=60) as r:
        return json.load(r)


def copy_history(node: bench.Node, many: int) -> None:
    data = node.dir / "data"
    first_ms = int(time.time() * 1000) - WEEK_MS
    with contextlib.closing(sqlite3.connect(data / "db/agent.db")) as db, db:
        _, *row, record, spec, _ = db.execute("SELECT * FROM run LIMIT 1").fetchone()
        old = json.loads(record)["id"]
        (output,) = db.execute("SELECT bytes FROM body WHERE kind = 1").fetchone()
        # The copies ended earlier.
        columns = [name for _, name, *_ in db.execute("PRAGMA table_info(run)")]
        row[columns.index("ended") - 1] -= 3600 * 1_000_000
        for i in range(many):
            number = (first_ms + i * WEEK_MS // many) << 80 | many
            text = "".join(DIGITS[number >> shift & 31] for shift in range(125, -1, -5))
            db.execute("INSERT INTO run VALUES(?,?,?,?,?,?,?,?,?,?,?,0)",
                       (number.to_bytes(16, "big"), *row, record.replace(old, text), spec))
            db.execute("INSERT INTO body VALUES(?,1,1,0,?)", (number.to_bytes(16, "big"), output))
        db.execute("UPDATE run_count SET n = n + ? WHERE n > 0", (many,))


def kill(node: bench.Node) -> None:
    node.process.kill()
    node.process.wait()
    time.sleep(0.5)  # the agent process follows


def measure(node: bench.Node) -> dict[str, float]:
    kill(node)
    node.start()
    ms = {"ready after kill -9": node.ready_ms}
    for call in CALLS:
        took = []
        for _ in range(5):
            began = time.monotonic()
            get(node, call)
            took.append((time.monotonic() - began) * 1000)
        ms[call] = statistics.median(took)
    return ms


def main() -> None:
    p = argparse.ArgumentParser()
    p.add_argument("--agent", required=True)
    p.add_argument("--bin", required=True)
    p.add_argument("--quick", action="store_true")
    args = p.parse_args()
    growth_table(args.agent, args.quick)
    ended, queued = (20_000, 2_000) if args.quick else (1_000_000, 100_000)
    node = batches.node_with_jobs(args.agent, {"node.name": "n", "store.max_queued": 2 * queued})
    node.cli("submit", "--wait", "true", stdin=subprocess.DEVNULL)
    columns = {}
    for many in 1000, ended:
        kill(node)
        copy_history(node, many)
        node.start()
        began = time.monotonic()
        while get(node, "runs?node=n&limit=1").get("partial"):
            time.sleep(0.1)
        print(f"{many} runs of an earlier release can be searched after "
              f"{time.monotonic() - began:.0f} s")
        columns[f"{many} ended"] = measure(node)
    node.cli("pause", "true", stdout=subprocess.DEVNULL)
    bench.submit(args, node, "POST", "/v1/jobs/true/runs", queued, 64)
    columns[f"+{queued} queued"] = last = measure(node)
    print(f"\n{'milliseconds':<42}" + "".join(f"{name:>16}" for name in columns))
    for what in last:
        print(f"{what:<42}" + "".join(f"{ms[what]:>16.1f}" for ms in columns.values()))
    node.close()


if __name__ == "__main__":
    main()
