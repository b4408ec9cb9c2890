#!/usr/bin/env python3
"""Three nodes learn that encryption belongs on the node with AES instructions.

    sudo make demo [KEEP=1]      or   tests/demo/demo.py --agent build/agent [--keep]
"""
import argparse
import contextlib
import itertools
import math
import os
import re
import resource
import secrets
import shlex
import signal
import statistics
import subprocess
import sys
import time

import dashboard
import local_cluster
from local_cluster import IMAGE, OPENSSL, call

NO_AES = "-AESNI,-AES"  # the names on x86-64 and on arm64
# Pads the payload, encrypts it and prints the checksum. The fixed key protects nothing.
SCRIPT = """#!/bin/sh
set -e -o pipefail
cd "${TMPDIR:-/tmp}"
cat > data
truncate -s "$1" data
openssl enc -aes-256-ctr -K $(printf %064d 1) -iv $(printf %032d 1) -bufsize 65536 -in data |
    /usr/bin/cksum
"""
DOCUMENT = """name: encrypt
image: {image}
command: [encrypt, {mib}M]
triggers:
  schedules: [{{ run_every: 7s }}]
  hooks: [{{ name: upload, verify: none }}]
"""
HOOK = "/v1/hooks/encrypt/upload"
TRIGGERS = {"api": "call", "hook": "web hook", "schedule": "schedule"}
RUN_SECONDS = 0.4  # of processor time, without the mask
FIRST_CALLS = 4  # are made at once, before any run has been measured
RUNS_MIN, RUNS_MAX = 10, 20
SETTLED = 6  # so many runs in a row on the node with AES end the demo
CLEAR_RATIO = 1.5  # a smaller difference between the nodes may be noise


def print_heading(text):
    is_bold = sys.stdout.isatty() and not os.environ.get("NO_COLOR")
    print(f"\n\033[1m{text}\033[0m" if is_bold else f"\n{text}")


class Demo(local_cluster.Cluster):
    programs = [OPENSSL, "/usr/bin/cksum"]
    scripts = {"bin/encrypt": SCRIPT}

    def __init__(self, agent, mask):
        self.mib = 64
        self.payloads = {}  # by the run's id; a scheduled run has none
        self.shown = []  # the records of the runs that have been checked
        super().__init__(agent, [("old-1", mask), ("old-2", mask), ("new", "")], {}, {})

    def show_command(self, *words):
        print(f"$ agent {' '.join(words)}")
        self.command(*words, stdout=None)

    def encrypt_on_host(self, payload):
        return subprocess.check_output(
            ["/bin/bash", "-c", SCRIPT, "encrypt", f"{self.mib}M"], input=payload, text=True,
            env={"PATH": os.defpath, "TMPDIR": self.dir})

    def calibrate_size(self):
        before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
        self.encrypt_on_host("")
        seconds = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before
        self.mib = math.ceil(self.mib * RUN_SECONDS / seconds)

    def show_nodes(self):
        print_heading("1. Three nodes have found each other. Two hide their AES instructions.")
        incomplete = re.compile("node_not_joined|iB +- +- ")  # no RUN and QUEUE after MEMORY
        self.wait("each node's figures", lambda: not incomplete.search(self.command("status")))
        self.show_command("status")

    def show_job(self):
        print_heading("2. A job runs openssl. It is applied at old-1, and names no processor.")
        self.push()
        self.calibrate_size()
        document = DOCUMENT.format(image=IMAGE, mib=self.mib)
        (self.dir / "job.yaml").write_text(document)
        print(f"$ cat job.yaml\n{document}", end="")
        self.show_command("apply", "-f", "job.yaml")

    def call_directly(self, node, *options):
        payload = secrets.token_hex(8)
        run = self.command("submit", *options, "encrypt", node=node, stdin=payload).strip()
        self.payloads[run] = payload

    def call_hook(self, node):
        payload = secrets.token_hex(8)
        status, body = call(self.nodes[node][1], "POST", HOOK, payload)
        if status != 202:
            raise SystemExit(f"demo: the web hook answered {status}: {body}")
        self.payloads[body["id"]] = payload

    def list_scheduled(self):
        return [run["id"] for run in self.runs() if run["trigger"] == "schedule"]

    def show_new_runs(self):
        """Waits for the runs that have begun, and checks their results."""
        ids = {*self.payloads, *self.list_scheduled()} - {run["id"] for run in self.shown}
        for run in self.ended(sorted(ids)):
            if run["state"] != "succeeded":
                raise SystemExit(f"demo: a run failed:\n{self.command('inspect', run['id'])}")
            output = self.command("output", run["id"])
            if output != self.encrypt_on_host(self.payloads.get(run["id"], "")):
                raise SystemExit(f"demo: run {run['id']} has a wrong result: {output}")
            self.shown.append(run)
            seconds = run["resources"]["cpu_seconds"]
            bar = "#" * min(30, math.ceil(8 * seconds / RUN_SECONDS))
            print(f"{len(self.shown):3}  {TRIGGERS[run['trigger']]:12}{run['entry_node']:7}"
                  f"{run['node']:8}right   {seconds:.2f} s  {bar}")

    def count_recent_on_new(self):
        return sum(run["node"] == "new" for run in self.shown[-SETTLED:])

    def show_runs(self):
        print_heading("3. The job is called at the other nodes. They try, measure and learn.")
        print("RUN  STARTED BY  AT     RAN ON  RESULT  PROCESSOR TIME")
        ways = self.call_directly, self.call_hook
        turns = itertools.cycle(itertools.product((1, 1, 1, 2), ways))
        for node, start_run in itertools.islice(turns, FIRST_CALLS):
            start_run(node)
        self.show_new_runs()
        while len(self.shown) < (RUNS_MIN if self.count_recent_on_new() == SETTLED else RUNS_MAX):
            node, start_run = next(turns)
            start_run(node)
            self.show_new_runs()
        if not any(run["trigger"] == "schedule" for run in self.shown):
            self.wait("the schedule", self.list_scheduled)
            self.show_new_runs()

    def measure_seconds(self, *nodes):
        """Returns the median processor time on these nodes. The first runs do not count, because
        runs at the same time slow each other down."""
        if not any(run["node"] in nodes for run in self.shown[FIRST_CALLS:]):
            print(f"For comparison, the demo forces a run onto {nodes[0]}:")
            self.call_directly(0, "--require", f"node.name={nodes[0]}")
            self.show_new_runs()
        return statistics.median(run["resources"]["cpu_seconds"] for run in self.shown[FIRST_CALLS:]
                                 if run["node"] in nodes)

    def show_gain(self):
        last = [run["id"] for run in self.shown if run["entry_node"] == "old-2"][-1]
        on_new = self.count_recent_on_new()
        slow, fast = self.measure_seconds("old-1", "old-2"), self.measure_seconds("new")
        print_heading("4. Where old-2 sent its last run, why, and what that gains.")
        print(f"$ agent explain {last}")
        print(*self.command("explain", last).split("\n\n")[:2], sep="\n\n")
        print(f"\nAll {len(self.shown)} results are right. "
              f"A run takes {slow:.2f} s on an old node and {fast:.2f} s on new.")
        if slow < CLEAR_RATIO * fast:
            print("The mask changes little or nothing on this processor, so no run had to move.")
        elif 2 * on_new <= SETTLED:
            raise SystemExit("demo: the runs did not move to the faster node")
        else:
            print(f"That is {100 * (1 - fast / slow):.0f} % less processor time, "
                  "and nobody declared that the job needs AES.")

    def keep_running(self):
        address = f"127.0.0.1:{self.nodes[1][1]}"
        with contextlib.suppress(KeyboardInterrupt):
            print_heading(f"The nodes run until Ctrl-C. The dashboard is at http://{address}/")
            print(f"    {shlex.quote(self.agent)} profile encrypt --node {address}\n"
                  f"    curl -d hello http://{address}{HOOK}")
            while True:
                time.sleep(60)


def interrupt_once(*_):
    """A second Ctrl-C must not cut the clean-up short."""
    handle_signals(signal.SIG_IGN)
    raise KeyboardInterrupt


def handle_signals(handler):
    for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, handler)


def main():
    p = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    p.add_argument("--agent", default="build/agent")
    p.add_argument("--mask", default=NO_AES, help="node.capabilities_mask of the old nodes")
    p.add_argument("--keep", action="store_true", help="leave the nodes running until Ctrl-C")
    p.add_argument("--more-jobs", action="store_true", help="then add the jobs of dashboard.py")
    a = p.parse_args()
    sys.stdout.reconfigure(line_buffering=True)
    handle_signals(interrupt_once)
    with contextlib.closing(Demo(a.agent, a.mask)) as demo:
        demo.show_nodes()
        demo.show_job()
        demo.show_runs()
        demo.show_gain()
        if a.more_jobs:
            dashboard.start_jobs(demo)
        if a.keep:
            demo.keep_running()
        handle_signals(signal.SIG_IGN)


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)
    except BrokenPipeError:  # as after `| head`; sys.exit() would try to write again
        os._exit(141)
