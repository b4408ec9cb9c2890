"""What the tests of disks, volumes, caches and devices share."""
import os
import pathlib
import subprocess

import pytest

import faults
from conftest import wait_until

MIB = 1 << 20
needs_loop = pytest.mark.skipif(not os.path.exists("/dev/loop-control"),
                                reason="this machine has no /dev/loop-control")


def start(node, script, job="j", **fields):
    """Applies the job and starts a run of it; the run's id."""
    faults.put_job(node, job, faults.shell(script, **fields))
    return faults.trigger(node, job)


def finish(node, run):
    """The record of its end; "said" is its output and "log" its stderr."""
    record = node.wait_run(run)
    for name, route in (("said", "output?follow=false"), ("log", "logs")):
        r = node.http("GET", f"/v1/runs/{run}/{route}")
        record[name] = r.body.decode() if r.status == 200 else ""
    return record


def ran(node, script, job="j", **fields):
    return finish(node, start(node, script, job, **fields))


def said(node, script, job="j", **fields):
    """The output of a run that must succeed."""
    record = ran(node, script, job, **fields)
    assert record["state"] == "succeeded", (record, node.log()[-2000:])
    return record["said"]


def await_placement(node, run, words):
    """Until `agent explain` has these words for the run."""
    def explained():
        return node.cli("explain", run).stdout.decode()
    try:
        wait_until(f"explain says {words!r}", lambda: words in explained(), every=0.1)
    except AssertionError as e:
        raise AssertionError(f"{e}\n{explained()}") from None


def await_log(node, words):
    try:
        wait_until(f"the log says {words!r}", lambda: words in node.log())
    except AssertionError as e:
        raise AssertionError(f"{e}\n{node.log()[-2000:]}") from None


def await_metric(node, name, value):
    def line():
        return [m for m in node.http("GET", "/metrics").body.decode().splitlines()
                if m.rsplit(" ", 1)[0] == name]
    try:
        wait_until(f"{name} is {value}", lambda: line() == [f"{name} {value}"])
    except AssertionError as e:
        raise AssertionError(f"{e}: {line()}") from None


def directory(path, owner=0, mode=0o755):
    path.mkdir(parents=True)
    path.chmod(mode)
    os.chown(path, owner, owner)
    return path


def ids_are_mapped(path):
    """Whether jobs can write to a volume in this directory: its file system must map ids."""
    kind = subprocess.run(["stat", "-f", "-c", "%T", path], capture_output=True, text=True,
                          check=True).stdout.strip()
    release = pathlib.Path("/proc/sys/kernel/osrelease").read_text(encoding="ascii")
    version = tuple(int(n) for n in release.split("-")[0].split(".")[:2])
    return version >= {"ext2/ext3": (5, 19), "xfs": (5, 19), "btrfs": (5, 19),
                       "tmpfs": (6, 3)}.get(kind, (1000,))
