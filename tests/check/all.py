#!/usr/bin/env python3
"""Runs the steps of a plan (plans.py), or those that a change reaches, and sums up.

Each step is a make target, so that any of them can be run by hand. A step that fails does not stop
the others; its output is shown at once, and what failed is named again at the end. The closing line
is `N passed, N failed, N skipped`, counted in test cases where a runner reports them
(build/results), else one per step.

System tests that are marked `speed` get a second try, alone (second_try.py); the table counts those
that needed it ("again"), and the first failure is shown above it.
"""
import argparse
import concurrent.futures
import json
import os
import re
import shlex
import subprocess
import sys
import time
import xml.etree.ElementTree

import changes
import plans
import second_try
from plans import Step

QUICK_SECONDS = 80  # make quick begins no system test later than this after its build
# Compilers and analyzers take an eighth less time with huge pages and a larger cache in malloc().
# Steps that run the product keep the defaults.
TUNED_MALLOC = "glibc.malloc.hugetlb=1:glibc.malloc.top_pad=16777216:glibc.malloc.tcache_count=1000"
TUNED_TARGETS = ("build-", "check-tidy", "check-cppcheck")


def counts_from(path):
    """[passed, failed, skipped] of a results file, or None."""
    if not os.path.exists(path):
        return None
    if path.endswith(".json"):
        with open(path, encoding="utf-8") as f:
            r = json.load(f)
        return [r["passed"], r["failed"], r["skipped"]]
    total = [0, 0, 0]
    for suite in xml.etree.ElementTree.parse(path).getroot().iter("testsuite"):
        tests, skipped = int(suite.get("tests")), int(suite.get("skipped"))
        failed = int(suite.get("failures")) + int(suite.get("errors"))
        total = [total[0] + tests - failed - skipped, total[1] + failed, total[2] + skipped]
    return total


def failures_in(text: str) -> list[str]:
    """The first lines that name a failure; where none does, the last lines."""
    lines, failure = text.splitlines(), r"\bFAIL(ED)?\b|^ERROR |:\d+: (error|warning): "
    return [x for x in lines if re.search(failure, x)][:10] or lines[-10:]


class Runner:
    def __init__(self, args):
        self.args = args
        self.rows = []
        self.failures = []

    def run(self, make_args, results):
        """Exit code, what it printed, [passed, failed, skipped], and processor seconds."""
        path = os.path.join(self.args.build, "results", results) if results else None
        if path and os.path.exists(path):
            os.remove(path)
        # Other flags would make the build of whoever runs make quick begin anew.
        is_quick = self.args.plan == "quick"
        flags = [] if is_quick else ["WERROR=1", "SYMBOLS=-g1"]
        tuning = {"GLIBC_TUNABLES": TUNED_MALLOC} if make_args.startswith(TUNED_TARGETS) else {}
        with subprocess.Popen([*self.args.make.split(), "--no-print-directory", *flags, "-k",
                               f"-j{self.args.jobs}", "-Otarget", f"B={self.args.build}",
                               *shlex.split(make_args)], stdin=subprocess.DEVNULL,
                              env={**os.environ, **tuning},
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as p:
            text = p.stdout.read().decode(errors="replace").rstrip()
            _, status, used = os.wait4(p.pid, 0)
            p.returncode = os.waitstatus_to_exitcode(status)
        code = p.returncode or int(is_quick and bool(re.search(r": warning: .*\[-W", text)))
        counts = (counts_from(path) if path else None) or ([1, 0, 0] if code == 0 else [0, 1, 0])
        if code != 0 and counts[1] == 0:
            counts[1] = 1
        return code, text, counts, used.ru_utime + used.ru_stime

    def step(self, step):
        name, results, start = step.name, step.results, time.monotonic()
        code, text, counts, cpu = self.run(step.make, results)
        again = 0
        if code != 0 and step.make.startswith("system") and \
                second_try.allowed(os.path.join(self.args.build, "results", results)):
            os.environ.pop("BEGIN_UNTIL", None)
            code, more, second, _ = self.run(step.make + " FAILED=1", results)
            again = second[0]
            counts = [counts[0] + second[0], second[1], counts[2] + second[2]]
            text += "\n--- the second try\n" + more
        secs = time.monotonic() - start
        self.rows.append((name, secs, counts, again, cpu, code))
        if code != 0:
            self.failures += [f"{name}: {x.strip()[:300]}" for x in failures_in(text)]
        verdict = "ok  " if code == 0 else "FAIL"
        shown = text if code != 0 or results else text.splitlines()[-1] if text else ""
        print(f"--- {verdict} {name} ({secs:.1f} s)\n{shown}", flush=True)
        return code == 0

    def sum_up(self, started):
        total = [sum(counts[i] for _, _, counts, *_ in self.rows) for i in range(3)]
        if self.failures:
            print("\n--- what failed", *self.failures, sep="\n")
        print("\nstep        seconds  processor  passed  failed  skipped  again")
        for name, secs, counts, again, cpu, _ in self.rows:
            print(f"{name:<12} {secs:6.1f} {cpu:10.0f} {counts[0]:7} {counts[1]:7} {counts[2]:8} "
                  f"{again:6}")
        line = f"{total[0]} passed, {total[1]} failed, {total[2]} skipped"
        with open(os.path.join(self.args.build, "results", "total"), "w", encoding="utf-8") as f:
            print(line, *self.failures, sep="\n", file=f)
        print(f"all {time.monotonic() - started:15.1f}\n{line}", flush=True)
        return 1 if total[1] or any(code for *_, code in self.rows) else 0


def give_way():
    """This thread, and what it starts, runs only when nobody else wants the processor."""
    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))


def run_plan(runner, plan, args):
    names = [step.name for step in plan.first + plan.beside + plan.second]
    if unknown := set(args.steps) - set(names):
        sys.exit(f"no step '{unknown.pop()}'; there are: {' '.join(names)}")

    def choose_steps(steps):
        return [step for step in steps if step.name in (args.steps or names)]
    if not runner.step(plan.build):
        return
    with concurrent.futures.ThreadPoolExecutor(args.jobs, initializer=give_way) as idle:
        def start_beside():
            if not runner.step(plan.beside_build):
                return None
            return idle.map(runner.step, choose_steps(plan.beside))
        building = idle.submit(start_beside)
        for step in choose_steps(plan.first):
            runner.step(step)
        if (beside := building.result()) is None:
            return
        for step in choose_steps(plan.second):
            runner.step(step)
        list(beside)


def quick(runner, args):
    """The static checks of the changed files, and the tests of their folders."""
    changed = changes.changed_files(args.since)
    files = [f for f in changed if os.path.isfile(f)]
    unit = [os.path.basename(f)[:-2] for f in changes.tests_of(changed, "tests/unit", ".c")]
    system = changes.tests_of(changed, "tests/system", ".py")
    print("changed:", *changed, "\nunit tests:", *unit, "\nsystem tests:", *system, flush=True)
    if not runner.step(plans.CHECK.build):
        return
    os.environ["BEGIN_UNTIL"] = str(time.time() + QUICK_SECONDS)
    steps = [Step("unit", "unit T=" + shlex.quote(" ".join(unit)), "unit.json")] if unit else []
    for name, touched in (
            ("tidy", r"\.c$"), ("format", r"\.[ch]$"), ("headers", r"^(agent|common)/.*\.h$"),
            ("lint", r"\.(py|[cm]?js)$|/[^./]+$"), ("shell", r"\.sh$|/[^./]+$"),
            ("selftest", r"^tests/check/"), ("style", r"."),
            *((n, r"^(agent|common)/.*\.[ch]$") for n in (
                "layers", "borrowed", "symbols", "example"))):
        if any(re.search(touched, f) for f in files):
            steps.append(Step(name, f"check-{name} ONLY=" + shlex.quote(" ".join(files)),
                              "lint.json" if name == "lint" else None))
    with concurrent.futures.ThreadPoolExecutor(args.jobs) as pool:
        done = pool.map(runner.step, steps)
        if system:
            runner.step(Step("system", "system FILES=" + shlex.quote(" ".join(system)),
                             "system.xml"))
        list(done)


def main():
    ap = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    ap.add_argument("--make", default="make")
    ap.add_argument("--build", default="build")
    ap.add_argument("--jobs", type=int, default=2)
    ap.add_argument("--since", help="for quick: the commit to compare with")
    ap.add_argument("plan", choices=["quick", *plans.BY_NAME])
    ap.add_argument("steps", nargs="*", help="only these steps of the plan")
    args = ap.parse_args()
    # Our own make calls are not part of the jobs of the one that started us.
    for name in ("MAKEFLAGS", "MFLAGS", "MAKELEVEL"):
        os.environ.pop(name, None)
    os.makedirs(os.path.join(args.build, "results"), exist_ok=True)
    started = time.monotonic()
    runner = Runner(args)
    if args.plan == "quick":
        quick(runner, args)
    else:
        run_plan(runner, plans.BY_NAME[args.plan], args)
    return runner.sum_up(started)


sys.exit(main())
