#!/usr/bin/env python3
"""One batch beside as many single submits, and beside GNU parallel with bwrap, in one run.

    batches.py --agent build/agent --bin build/bench [--quick]

Part of make bench. Each run is /bin/busybox true, or cat of its line; all programs may use as many
processes at a time as there are slots.
"""
import argparse
import json
import os
import shutil
import statistics
import subprocess
import sys
import time
import urllib.request

import bench

SLOTS = 8
BUSYBOX = "/bin/busybox"


def node_with_jobs(agent: str, settings: dict | None = None) -> bench.Node:
    node = bench.Node(agent, **{"node.slots": SLOTS, **(settings or {})})
    image = node.dir / "busybox.tar"
    bench.tiny_image.write_docker_save(str(image), "bench/busybox:1")
    node.cli("push", image, "bench/busybox:1", stdout=subprocess.DEVNULL)
    for name in "true", "cat":
        document = {"name": name, "image": "bench/busybox:1", "memory": "16MiB",
                    "command": [BUSYBOX, name]}
        node.cli("apply", "-f", "-", stdout=subprocess.DEVNULL, input=json.dumps(document).encode())
    return node


def one_batch(node, n):
    """Seconds until it was accepted, and until all its runs had ended."""
    url = f"http://{node.addr}/v1/jobs/true/batches"
    head = {"Content-Type": "application/json", "Prefer": "wait=0"}
    began = time.monotonic()
    with urllib.request.urlopen(urllib.request.Request(
            url, json.dumps({"count": n}).encode(), head), timeout=60) as r:
        batch = json.load(r)["id"]
    accepted = time.monotonic() - began
    while True:
        with urllib.request.urlopen(f"http://{node.addr}/v1/batches/{batch}", timeout=60) as r:
            now = json.load(r)
        if now["ended_at"]:
            break
        time.sleep(0.02)
    if now["state"] != "succeeded":
        sys.exit(f"the batch has {now['state']}: {now['counts']}")
    return accepted, time.monotonic() - began


def single_submits(args, node, n):
    """Seconds until the last of n runs had ended, 64 waiting at a time."""
    began = time.monotonic()
    bench.submit(args, node, "POST", "/v1/jobs/true/runs", n, 64, 30)
    return time.monotonic() - began


def lines(command, n, env=None):
    """Seconds of a filter that gets n lines; what it prints has to be them."""
    text = "".join(f"{i}\n" for i in range(n)).encode()
    began = time.monotonic()
    p = subprocess.run(command, input=text, stdout=subprocess.PIPE, check=True,
                       env={**os.environ, **(env or {})})
    took = time.monotonic() - began
    if p.stdout.split() != text.split() and p.stdout != text.replace(b"\n", b""):
        sys.exit(f"{command[0]} lost lines")
    return took


def bench_batches(args, result):
    runs, each = (1000, 500) if args.quick else (10000, 2000)
    node = node_with_jobs(args.agent)
    one_batch(node, 200)  # what is made once
    got = {"batch": [], "single": []}
    for _ in range(3):
        accepted, took = one_batch(node, runs)
        got["batch"].append(took)
        got["single"].append(single_submits(args, node, runs))
    median = {k: statistics.median(v) for k, v in got.items()}
    print(f"\n{f'{runs} runs':<34} {'seconds':>9} {'per second':>11}")
    print(f"{'one batch':<34} {median['batch']:>9.2f} {runs / median['batch']:>11.0f}"
          f"   (accepted in {accepted * 1000:.0f} ms)")
    print(f"{'single submits, 64 at a time':<34} {median['single']:>9.2f} "
          f"{runs / median['single']:>11.0f}")
    result["batches"] = {"runs": runs, "seconds": median, "accepted_ms": accepted * 1000}

    peers = {"agent submit --each --wait": ([args.agent, "submit", "--each", "cat", "--wait"],
                                            {"AGENT_ADDR": node.addr})}
    if shutil.which("parallel") and shutil.which("bwrap"):
        sandbox = (f"bwrap --unshare-all --die-with-parent --ro-bind {BUSYBOX} {BUSYBOX} "
                   f"--proc /proc --dev /dev --tmpfs /tmp {BUSYBOX} echo {{}}")
        peers["GNU parallel, bwrap"] = (["parallel", "--will-cite", "-k", f"-j{SLOTS}", sandbox],
                                        None)
    took = {name: [] for name in peers}
    for _ in range(3):
        for name, (command, env) in peers.items():
            took[name].append(lines(command, each, env))
    print(f"\n{f'{each} lines, results in order':<34} {'seconds':>9} {'per second':>11}")
    for name, seconds in took.items():
        s = statistics.median(seconds)
        print(f"{name:<34} {s:>9.2f} {each / s:>11.0f}")
    result["lines"] = {name: statistics.median(s) for name, s in took.items()}
    node.close()


def main():
    p = argparse.ArgumentParser()
    p.add_argument("--agent", required=True)
    p.add_argument("--bin", required=True)
    p.add_argument("--quick", action="store_true")
    bench_batches(p.parse_args(), {})


if __name__ == "__main__":
    main()
