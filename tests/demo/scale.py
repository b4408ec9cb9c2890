#!/usr/bin/env python3
"""Waiting runs make the pool grow on which they cost least, and idle machines leave again.

    sudo make demo-scale      or   tests/demo/scale.py --agent build/agent
"""
import argparse
import collections
import contextlib
import ctypes
import json
import math
import os
import pathlib
import resource
import signal
import statistics
import subprocess
import sys
import time

import local_cluster
from demo import NO_AES, handle_signals, interrupt_once, print_heading
from local_cluster import ENDED, OPENSSL, call

START_MACHINES = pathlib.Path(__file__).resolve().with_name("start_machines.py")
PR_SET_CHILD_SUBREAPER = 36
IDLE_STATUS = 10
Pool = collections.namedtuple("Pool", "price mask")
POOLS = {"cheap": Pool(1.0, NO_AES), "fast": Pool(1.5, "")}
MAXIMUM = 6
# {} is the size. The fixed key protects nothing.
JOBS = {
    "encrypt": "truncate -s {}K $TMPDIR/data && openssl enc -aes-256-ctr -K $(printf %064d 1) "
               "-iv $(printf %032d 1) -bufsize 65536 -in $TMPDIR/data | /usr/bin/cksum",
    "compress": "/usr/bin/seq {} | /usr/bin/gzip -9 -n | /usr/bin/cksum",
}
RUN_SECONDS = 0.3  # of processor time, without the mask
FIRST_RUNS, BURST_RUNS = 50, 120  # of a job
HORIZON, IDLE = "10s", "5s"
CLEAR_RATIO = 1.2  # a smaller difference in cost may be noise
PHASE_SECONDS = 300


def fail(text):
    raise SystemExit(f"demo: {text}")


def list_children():
    return [int(pid) for path in pathlib.Path("/proc/self/task").glob("*/children")
            for pid in path.read_text().split()]


class Demo(local_cluster.Cluster):
    programs = [OPENSSL, "/usr/bin/cksum", "/usr/bin/seq", "/usr/bin/gzip"]

    def __init__(self, agent, mask):
        self.pools = {**POOLS, "cheap": POOLS["cheap"]._replace(mask=mask)}
        self.scaler = None
        self.outputs = {}  # that each job has to have
        self.started, self.left = set(), set()  # names of machines
        # The machines outlive the program that starts them, and become this process's children.
        ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
        super().__init__(agent, [("fixed", "")], {},
                         {"node.slots": 1, "cluster.scale_horizon": HORIZON})

    def show_command(self, *words):
        print(f"$ agent {' '.join(words)}")
        self.command(*words, stdout=None)

    def run_on_host(self, script):
        """Returns the output and the processor time."""
        before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
        output = subprocess.check_output(["/bin/sh", "-c", script], text=True,
                                         env={"PATH": os.defpath, "TMPDIR": self.dir})
        return output, sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before

    def apply_jobs(self):
        self.push()
        for job, script in JOBS.items():
            size = 200_000
            for _ in range(3):  # a small size mostly measures the start of the programs
                size = math.ceil(size * RUN_SECONDS / self.run_on_host(script.format(size))[1])
            self.outputs[job] = self.run_on_host(script.format(size))[0]
            self.put_job(job, f"TMPDIR=${{TMPDIR:-/tmp}}; {script.format(size)}")

    def start_scaler(self):
        join = next(a for a in self.nodes[0][2].args if a.startswith("--gossip.listen="))
        for name, pool in self.pools.items():
            settings = {"node.role": "runner", "node.labels": f"pool={name}", "node.user": "nobody",
                        "node.price": pool.price, "node.capabilities_mask": pool.mask,
                        "node.slots": 1, "cluster.leave_when_idle": IDLE,
                        "gossip.join": join.partition("=")[2], "sandbox.allow_no_limits": "yes"}
            (self.dir / f"{name}.json").write_text(json.dumps(
                [self.agent, "serve", *(f"--{k}={v}" for k, v in settings.items() if v != "")]))
            self.show_command("scale", name, "--max", str(MAXIMUM))
        print(f"$ agent scale --exec {START_MACHINES.name} &")
        with open(self.dir / "scaler.log", "wb") as log:
            self.scaler = subprocess.Popen(
                [self.agent, "scale", "--exec", START_MACHINES], cwd=self.dir,
                stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                env={**self.env, "AGENT_ADDR": f"127.0.0.1:{self.nodes[0][1]}",
                     "PATH": f"{os.path.dirname(sys.executable)}:{os.defpath}",
                     "PYTHONDONTWRITEBYTECODE": "1"})

    def read_log(self, name):
        return (self.dir / f"{name}.log").read_text(errors="replace")[-2000:]

    def note_machines(self):
        """Returns what has happened to machines since the last call."""
        if self.scaler.poll() is not None:
            fail(f"agent scale has ended:\n{self.read_log('scaler')}")
        new = sorted({path.stem for path in self.dir.glob("*.pid")} - self.started)
        self.started.update(new)
        gone = []
        for name in sorted(self.started - self.left):
            with contextlib.suppress(ChildProcessError):  # start_machines.py has not ended yet
                pid, status = os.waitpid(int((self.dir / f"{name}.pid").read_text()), os.WNOHANG)
                if pid != 0 and os.waitstatus_to_exitcode(status) != IDLE_STATUS:
                    fail(f"{name} has ended, but not for being idle:\n{self.read_log(name)}")
                gone += [name] if pid != 0 else []
        self.left.update(gone)
        return "; ".join(f"{what}: {', '.join(names)}"
                         for what, names in (("started", new), ("left", gone)) if names)

    def count_machines(self, pool):
        return sum(name.startswith(pool) for name in self.started - self.left)

    def follow_runs(self, jobs):
        """Submits a run of each of `jobs`, and prints what happens until both pools are empty.
        Returns the runs, and the most machines that each pool had."""
        began, port = time.monotonic(), self.nodes[0][1]
        ids = {call(port, "POST", f"/v1/jobs/{job}/runs", b"")[1]["id"] for job in jobs}
        most, has_shown_why = collections.Counter(), False
        print("TIME  RUNS LEFT  CHEAP   FAST")
        while time.monotonic() < began + PHASE_SECONDS:
            runs = [run for run in self.runs() if run["id"] in ids]
            unfinished = len(ids) - sum(run["state"] in ENDED for run in runs)
            news = self.note_machines()
            counts = collections.Counter({pool: self.count_machines(pool) for pool in POOLS})
            most |= counts
            if news:
                bars = "".join(f"{'#' * counts[pool]:8}" for pool in POOLS)
                print(f"{time.monotonic() - began:2.0f} s  {unfinished:9}  {bars}{news}")
            pools = call(port, "GET", "/v1/pools")[1]["pools"]
            for pool in pools if news and not has_shown_why else []:
                if pool["wanted"] != 0:
                    print(f"{'':33}{pool['name']} wants {pool['wanted']}: {pool['why']}")
                    has_shown_why = True
            if unfinished + counts.total() + sum(p["machines"] + p["ordered"] for p in pools) == 0:
                self.check_runs(runs, most)
                return runs, most
            time.sleep(0.5)
        return fail(f"the pools did not return to zero:\n{self.command('scale')}")

    def check_runs(self, runs, most):
        if max(most.values(), default=0) > MAXIMUM:
            fail(f"a pool had more machines than its maximum: {dict(most)}")
        for run in runs:
            output = call(self.nodes[0][1], "GET", f"/v1/runs/{run['id']}/output")[1]
            if run["state"] != "succeeded" or output.decode() != self.outputs[run["job"]]:
                fail(f"a run failed, or has a wrong result:\n{self.command('inspect', run['id'])}")

    def show_cluster(self):
        print_heading("1. One full member, and two empty pools. Local nodes stand for machines.")
        print(f"A machine of `fast` costs {POOLS['fast'].price} an hour. One of `cheap` costs "
              f"{POOLS['cheap'].price}, and hides its AES instructions.\n"
              "The jobs `encrypt` (openssl) and `compress` (gzip) name no pool and no processor.")
        self.apply_jobs()
        self.start_scaler()

    def show_learning(self):
        """Returns what a run of each job has cost in each pool."""
        print_heading("2. Runs of both jobs wait. The cluster tries both pools, and measures.")
        runs, _ = self.follow_runs(list(JOBS) * FIRST_RUNS)
        costs = {job: {} for job in JOBS}
        print("\nJOB       POOL   RUNS  PROCESSOR TIME  x PRICE")
        for job in JOBS:
            for name, pool in POOLS.items():
                times = [run["resources"]["cpu_seconds"] for run in runs
                         if run["job"] == job and run["node"].startswith(name)]
                if not times:
                    fail(f"{job} was never tried in the pool {name}")
                costs[job][name] = statistics.median(times) * pool.price
                print(f"{job:10}{name:7}{len(times):4}  {statistics.median(times):12.2f} s"
                      f"  {costs[job][name]:7.2f}")
        return costs

    def show_burst(self, number, job, costs):
        best, other = sorted(costs, key=costs.get)
        print_heading(f"{number}. {BURST_RUNS} runs of {job} wait. They cost least in `{best}`.")
        _, most = self.follow_runs([job] * BURST_RUNS)
        print(f"`{best}` grew to {most[best]} and `{other}` to {most[other]}. Both are empty now.")
        if costs[other] < CLEAR_RATIO * costs[best]:
            print("On this processor both pools cost nearly the same, so either may grow.")
        elif most[best] == 0 or (most[other] != 0 and most[best] < MAXIMUM):
            fail(f"{job} made the wrong pool grow")

    def show_end(self):
        print_heading("5. Nothing is left to pay for.")
        self.show_command("scale")
        problems = json.loads(self.command("status", "-o", "json"))["problems"]
        if problems:
            print(f"The cluster lists: {', '.join(problem['code'] for problem in problems)}")
        print(f"\nAll {len(self.runs())} results are right. {len(self.started)} machines were "
              "ordered, and each has left by itself.")

    def close(self):
        if self.scaler is not None:
            self.scaler.terminate()
            self.scaler.wait()
        own = {process.pid for _, _, process in self.nodes}
        while machines := set(list_children()) - own:
            for pid in machines:
                os.kill(pid, signal.SIGTERM)
            for pid in machines:
                os.waitpid(pid, 0)
        super().close()


def main():
    p = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    p.add_argument("--agent", default="build/agent")
    p.add_argument("--mask", default=NO_AES, help="node.capabilities_mask of the cheap pool")
    a = p.parse_args()
    sys.stdout.reconfigure(line_buffering=True)
    handle_signals(interrupt_once)
    with contextlib.closing(Demo(a.agent, a.mask)) as demo:
        demo.show_cluster()
        for number, (job, costs) in enumerate(demo.show_learning().items(), 3):
            demo.show_burst(number, job, costs)
        demo.show_end()
        handle_signals(signal.SIG_IGN)


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)
    except BrokenPipeError:  # as after `| head`; sys.exit() would try to write again
        os._exit(141)
