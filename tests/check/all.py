#!/usr/bin/env python3
"""Runs every check and test, as much side by side as the machine allows, and sums up.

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
import subprocess
import sys
import time
import xml.etree.ElementTree

import changes
import second_try

# (name, make target, results file or None, arguments of make)
# These only need processor time, however slowly it comes: the longest first.
BACKGROUND = [
    ("sim", "check-sim", None),
    ("tidy", "check-tidy", None, ["DEPTH=short", "-j2", "-k", "-Otarget"]),
    ("lint", "check-lint", "lint.json"),
    *((n, "check-" + n, None) for n in (
        "cppcheck", "headers", "symbols", "selftest", "style", "layers", "borrowed", "format",
        "shell", "binary")),
]
# These go side by side in themselves, or use the machine's cgroups: one at a time.
SYSTEM = ("system", "system", "system.xml")
ALONE = [
    ("address", "system-address", "system-address.xml"),
    ("thread", "system-thread", "system-thread.xml"),
    ("upgrade", "upgrade", "upgrade.xml"),
    ("package", "check-package", None),
]
SIDE_BY_SIDE = [
    ("vm", "check-vm", "vm.json", ["PART=quick"]),
    ("unit", "unit", "unit.json"),
    ("fuzz", "fuzz-smoke", "fuzz.json"),
    *((n, "check-" + n, None) for n in ("clang", "example", "traps")),
]
LONG = [
    ("vm-slow", "check-vm", "vm.json", ["PART=slow"]),
    ("clients", "check-clients", "system.xml"),
    ("address-all", "system", "system-address.xml", ["SAN=address"]),
    ("thread-all", "system", "system-thread.xml", ["SAN=thread"]),
    ("tidy-deep", "check-tidy", None, ["-j2", "-k", "-Otarget"]),
    ("arm64", "check-arm64", "arm64.json"),
    ("tsan", "unit-tsan", "tsan.json"),
    ("fuzz-long", "fuzz-long", "fuzz-long.json"),
    ("reproducible", "check-reproducible", None),
    ("fresh", "check-fresh", None),
]
QUICK_SECONDS = 80  # make quick begins no system test later than this after its build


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

    def run(self, target, results, make_args=()):
        """Exit code, what it printed, and [passed, failed, skipped]."""
        path = os.path.join(self.args.build, "results", results) if results else None
        if path and os.path.exists(path):
            os.remove(path)
        # Other flags would make the build of whoever runs make quick begin anew.
        werror = [] if self.args.quick else ["WERROR=1"]
        p = subprocess.run([*self.args.make.split(), "--no-print-directory", *werror,
                            f"B={self.args.build}", *make_args, target],
                           stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                           stderr=subprocess.STDOUT)
        text = p.stdout.decode(errors="replace").rstrip()
        code = p.returncode or int(not werror and bool(re.search(r": warning: .*\[-W", text)))
        counts = (counts_from(path) if path else None) or ([1, 0, 0] if code == 0 else [0, 1, 0])
        if code != 0 and counts[1] == 0:
            counts[1] = 1
        return code, text, counts

    def step(self, name, target, results, make_args=()):
        start = time.monotonic()
        code, text, counts = self.run(target, results, make_args)
        again = 0
        if code != 0 and target.startswith("system") and \
                second_try.allowed(os.path.join(self.args.build, "results", results)):
            os.environ.pop("BEGIN_UNTIL", None)
            code, more, second = self.run(target, results, [*make_args, "FAILED=1"])
            again = second[0]
            counts = [counts[0] + second[0], second[1], counts[2] + second[2]]
            text += "\n--- the second try\n" + more
        secs = time.monotonic() - start
        self.rows.append((name, secs, counts, again, code))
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
        print("\nstep        seconds  passed  failed  skipped  again")
        for name, secs, counts, again, _ in self.rows:
            print(f"{name:<12} {secs:6.1f} {counts[0]:7} {counts[1]:7} {counts[2]:8} {again:6}")
        line = f"{total[0]} passed, {total[1]} failed, {total[2]} skipped"
        with open(os.path.join(self.args.build, "results", "total"), "w", encoding="utf-8") as f:
            f.write(line + "\n")
        print(f"all {time.monotonic() - started:15.1f}\n{line}", flush=True)
        return 1 if total[1] or any(code for *_, code in self.rows) else 0


def give_way():
    """This thread, and what it starts, runs only when nobody else wants the processor."""
    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))


def check(runner, args):
    """System tests mostly wait, so the other builds and the static checks get the processor time
    that they leave."""
    parallel = [f"-j{args.jobs}", "-k", "-Otarget"]
    if not runner.step("build", "build-system", None, [*parallel, "previous-if-known"]):
        return
    with concurrent.futures.ThreadPoolExecutor(args.jobs, initializer=give_way) as idle:
        def flavours():
            built = runner.step("flavours", "build-flavours", None, parallel)
            return built, [idle.submit(runner.step, *step) for step in BACKGROUND]
        building = idle.submit(flavours)
        runner.step(*SYSTEM)
        built, background = building.result()
        for step in ALONE if built else []:
            runner.step(*step)
        built = built and runner.step("programs", "build-tests", None, parallel)
        with concurrent.futures.ThreadPoolExecutor(args.jobs) as pool:
            list(pool.map(lambda s: runner.step(*s), SIDE_BY_SIDE if built else []))
        for step in background:
            step.result()
    for step in LONG if built and args.long else []:
        runner.step(*step)


def quick(runner, args):
    """The static checks of the changed files, and the tests of their folders."""
    changed = changes.changed_files(args.since)
    files = [f for f in changed if os.path.isfile(f)]
    unit = [os.path.basename(f)[:-2] for f in changes.tests_of(changed, "tests/unit", ".c")]
    system = changes.tests_of(changed, "tests/system", ".py")
    print("changed:", *changed, "\nunit tests:", *unit, "\nsystem tests:", *system, flush=True)
    parallel = [f"-j{args.jobs}", "-k", "-Otarget"]
    if not runner.step("build", "build-system", None, parallel):
        return
    os.environ["BEGIN_UNTIL"] = str(time.time() + QUICK_SECONDS)
    steps = [("unit", "unit", "unit.json", [*parallel, "T=" + " ".join(unit)])] if unit else []
    for name, touched in (
            ("tidy", r"\.c$"), ("format", r"\.[ch]$"), ("headers", r"^(agent|common)/.*\.h$"),
            ("lint", r"\.(py|[cm]?js)$|/[^./]+$"), ("shell", r"\.sh$|/[^./]+$"),
            ("selftest", r"^tests/check/"), ("style", r"."),
            *((n, r"^(agent|common)/.*\.[ch]$") for n in (
                "layers", "borrowed", "symbols", "example"))):
        if any(re.search(touched, f) for f in files):
            steps.append((name, "check-" + name, "lint.json" if name == "lint" else None,
                          ["-k", "ONLY=" + " ".join(files)]))
    with concurrent.futures.ThreadPoolExecutor(args.jobs) as pool:
        done = pool.map(lambda s: runner.step(*s), steps)
        if system:
            runner.step(*SYSTEM, ["FILES=" + " ".join(system)])
        list(done)


def main():
    ap = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    ap.add_argument("--make", default="make")
    ap.add_argument("--build", default="build")
    ap.add_argument("--jobs", type=int, default=2)
    ap.add_argument("--long", action="store_true")
    ap.add_argument("--quick", action="store_true", help="only what a change touched")
    ap.add_argument("--since", help="with --quick: the commit to compare with")
    args = ap.parse_args()
    # Our own make calls are not part of the jobs of the one that started us.
    for name in ("MAKEFLAGS", "MFLAGS", "MAKELEVEL"):
        os.environ.pop(name, None)
    os.makedirs(os.path.join(args.build, "results"), exist_ok=True)
    started = time.monotonic()
    runner = Runner(args)
    (quick if args.quick else check)(runner, args)
    return runner.sum_up(started)


sys.exit(main())
