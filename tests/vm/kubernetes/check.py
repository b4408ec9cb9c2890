#!/usr/bin/env python3
"""make check-kubernetes: runs each list of steps on a new Kubernetes, for each address family.

After fetching the programs, it runs itself again (--inside) in new network, mount and process
namespaces. So no packet leaves the lab, and no process outlives the check."""
import argparse
import collections
import json
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import time
import traceback

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
import lab  # noqa: E402
import runner_steps  # noqa: E402
import steps  # noqa: E402
from cluster import NETWORKS, Cluster  # noqa: E402
from programs import Programs  # noqa: E402

STEPS = {"members": steps.STEPS, "runners": runner_steps.STEPS}


def save_state(fleet, logs):
    (logs / "pods.log").write_text(
        fleet.kubectl("describe", "pods", check=False)
        + fleet.kubectl("logs", "-l", "app.kubernetes.io/name", "--prefix", "--tail=-1",
                        "--ignore-errors", check=False))
    status = fleet.call("status", check=False)
    (logs / "status.log").write_text(status.stdout + status.stderr)


def run_steps(args, programs):
    """Stops at the first failure. Returns the exit code."""
    family = args.inside
    logs = args.build / f"kubernetes-{args.steps}-{family}"
    shutil.rmtree(logs, ignore_errors=True)
    logs.mkdir()
    fleet = steps.Fleet(Cluster(programs, args.agent, NETWORKS[family], pathlib.Path.home(), logs))
    for step in STEPS[args.steps]:
        name, began = f"kubernetes {family}: {step.__name__}", time.monotonic()
        try:
            step(fleet)
        except Exception:
            print(f"{traceback.format_exc()}FAIL {name} (logs: {logs})")
            save_state(fleet, logs)
            return 1
        finally:
            for error, count in collections.Counter(fleet.repeated).items():
                print(f"     repeated {count} times: {error}")
            fleet.repeated.clear()
        print(f"ok   {name} ({time.monotonic() - began:.0f} s)")
    print(f"kubernetes {family}: all {len(fleet.accepted)} runs of the load succeeded")
    return 0


def run_in_namespaces(name, family):
    """With an empty home and environment: the user's logins and proxies do not apply."""
    with tempfile.TemporaryDirectory() as home:
        p = subprocess.run(["unshare", "--net", "--pid", "--mount-proc", "--kill-child",
                            sys.executable, "-u", *sys.argv, "--steps", name, "--inside", family],
                           env={"PATH": os.environ["PATH"], "HOME": home})
    return "failed" if p.returncode else "passed"


def resolve_path(text):
    return pathlib.Path(text).resolve()


def main():
    ap = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    ap.add_argument("--agent", required=True, type=resolve_path)
    ap.add_argument("--build", required=True, type=resolve_path, help="for programs and logs")
    ap.add_argument("--results", required=True, type=resolve_path)
    ap.add_argument("--kubernetes-bin", type=resolve_path, help="instead of micromamba")
    ap.add_argument("--family", choices=NETWORKS, help="only this one")
    ap.add_argument("--steps", choices=STEPS, help="only these")
    ap.add_argument("--inside", choices=NETWORKS, help=argparse.SUPPRESS)
    args = ap.parse_args()
    counts = {"passed": 0, "failed": 0, "skipped": 0}
    try:
        if os.geteuid() != 0 or not os.path.exists("/dev/net/tun"):
            raise lab.Unavailable("the guests' network needs root and /dev/net/tun")
        programs = Programs(args.build, args.kubernetes_bin)
        if args.inside:
            return run_steps(args, programs)
        for name in [args.steps] if args.steps else STEPS:
            for family in [args.family] if args.family else NETWORKS:
                counts[run_in_namespaces(name, family)] += 1
    except lab.Unavailable as e:
        if args.inside:
            raise
        print(f"SKIP kubernetes: {e}")
        counts["skipped"] += 1
    print("kubernetes: " + ", ".join(f"{count} {outcome}" for outcome, count in counts.items()))
    args.results.parent.mkdir(parents=True, exist_ok=True)
    args.results.write_text(json.dumps(counts))
    return 1 if counts["failed"] else 0


if __name__ == "__main__":
    sys.exit(main())
