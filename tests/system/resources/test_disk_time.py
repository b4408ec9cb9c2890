"""Runs that wait for a disk take turns on it, with nothing declared. The simulated disks of
tests/unit/sharing/test_disk_turns.c have the other speeds and sizes."""
import contextlib
import os

import pytest
import slow_disk
import volatile_disk

from cluster import Cluster
from conftest import wait_until
from faults import put_job, shell, trigger
from test_sharing import (count_most_at_once, list_runs, only_processors, run_to_success,
                          submit_batch)

pytestmark = pytest.mark.skipif(
    not volatile_disk.possible() or not os.path.exists("/proc/pressure/io"),
    reason="needs FUSE, loop devices and the kernel's pressure figures")


def reader(mib, volume="data", **fields):
    return shell(slow_disk.read_script("/data", mib), mounts=[{"volume": volume, "at": "/data"}],
                 **fields)


@pytest.fixture
def disk():
    with slow_disk.mounted(10) as directory:
        yield directory


@pytest.fixture
def node(disk, node_with_image):
    with only_processors(2):
        return node_with_image(volumes__data=f"{disk}, read-only")


def test_a_known_jobs_readers_take_turns_and_say_so(node):
    put_job(node, "scan", reader(8))
    run_to_success(node, "scan")
    ids = [trigger(node, "scan") for _ in range(8)]
    assert b"waits for its turn on the disk" in node.cli("explain", ids[-1]).stdout
    runs = [node.wait_run(r, 60) for r in ids]
    assert [r["state"] for r in runs] == ["succeeded"] * 8
    # The node tries two pure readers. On a busy machine these runs also spend time on other things.
    assert count_most_at_once(runs) <= 4


def test_a_profile_names_the_slower_disk(disk, image_tar):
    with slow_disk.mounted(1000) as quick, contextlib.closing(Cluster(names=())) as c:
        for name, directory in ("slow", disk), ("quick", quick):
            c.add(name, volumes__data=f"{directory}, read-only").cli("push", image_tar)
        c.whole()
        put_job(c["slow"], "scan", reader(8))
        c.knows("scan")
        for name, other in ("slow", "quick"), ("quick", "slow"):
            c[name].cli("drain", other)
            for _ in range(5):
                run_to_success(c[name], "scan")
            c[name].cli("drain", other, "--resume")
        wait_until("all runs are learned",
                   lambda: c["slow"].http("GET", "/v1/profiles/scan").json()["runs"] == 10)
        text = c["slow"].cli("profile", "scan").stdout.decode()
        assert "It runs best on quick: " in text and "as on slow, with a faster disk." in text, text


def test_a_new_jobs_runs_that_time_out_on_one_disk_run_again_in_turns(node):
    put_job(node, "scan", reader(20, timeout="3500ms"))
    batch = submit_batch(node, "scan", 2)
    node.wait_run(batch, 60)
    runs = list_runs(node, batch)
    assert [(r["state"], r["attempt"]) for r in runs] == [("succeeded", 2)] * 2
    assert count_most_at_once(runs) == 1
    first = runs[0]["attempts"][0]
    assert "for a disk, because of other work on its node" in first["detail"]


def test_runs_that_sleep_first_and_then_time_out_together_run_again_in_turns(node):
    put_job(node, "scan", shell(f"sleep 2; {slow_disk.read_script('/data', 8)}", timeout="5s",
                                mounts=[{"volume": "data", "at": "/data"}]))
    batch = submit_batch(node, "scan", 6)
    node.wait_run(batch, 100)
    assert [r["state"] for r in list_runs(node, batch)] == ["succeeded"] * 6


def test_a_reader_of_an_idle_disk_passes_the_readers_of_another(disk, node_with_image):
    with slow_disk.mounted(40) as other:
        node = node_with_image(volumes__data=f"{disk}, read-only",
                               volumes__other=f"{other}, read-only")
        for job, volume in zip("abcdefo", ["data"] * 6 + ["other"]):
            put_job(node, job, reader(8, volume))
        for job in "ao":
            run_to_success(node, job)
        crowd = [trigger(node, job) for job in "abcdef"]
        wait_until("the crowd reads", lambda: all(node.run(r)["started_at"] for r in crowd))
        passed = run_to_success(node, "o")
        assert passed["started_at"] < min(node.wait_run(r)["ended_at"] for r in crowd)
        assert "disk_delayed_us" not in passed["resources"]


def test_inspect_names_the_wait_for_a_disk(node):
    for job in "xy":
        put_job(node, job, reader(10))
    for run in [trigger(node, job) for job in "xy"]:
        node.wait_run(run)
        assert b"waiting for a disk" in node.cli("inspect", run).stdout


def test_two_jobs_choose_different_disks(image_tar):
    with contextlib.ExitStack() as stack:
        disks = [stack.enter_context(slow_disk.mounted(10)) for _ in "ab"]
        c = stack.enter_context(contextlib.closing(Cluster(names=())))
        for name, disk in zip("ab", disks):
            c.add(name, node__slots="auto",
                  volumes__data=f"{disk}, read-only, per-node").cli("push", image_tar)
        c.whole()
        for job in "xy":
            put_job(c["a"], job, reader(8))
            run_to_success(c["a"], job)
        wait_until("both nodes could take a run", lambda: [
            n["verdict"] for n in c["a"].http("GET", "/v1/jobs/x/placement").json()["candidates"]
        ] == ["fit"] * 2)
        runs = [c["a"].wait_run(r) for r in [trigger(c["a"], job) for job in "xy"]]
        assert {r["node"] for r in runs} == {"a", "b"}
