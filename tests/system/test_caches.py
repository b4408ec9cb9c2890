"""What a node keeps for a job from run to run: when a cache is found, when it goes, and that runs
prefer the node that has it."""
import fcntl
import os
import subprocess
import time

import pytest

import faults
from conftest import wait_until
from data_jobs import await_metric, finish, needs_loop, ran, start
from faults import PAUSE
from test_cluster import own_cluster  # noqa: F401

pytestmark = needs_loop
COUNT = "echo x >> /c/runs; wc -l < /c/runs"


def cache(mib=16):
    return [{"cache": "kept", "at": "/c", "size": f"{mib}MiB"}]


def count(node, job="j", mib=16, **fields):
    """What became of the cache, and how many runs it has seen."""
    r = ran(node, COUNT, job, mounts=cache(mib), **fields)
    assert r["state"] == "succeeded", (r, node.log()[-2000:])
    return r["caches"], int(r["said"])


def kept(node):
    return sorted(n for n in os.listdir(node.data / "disks") if not n.startswith("."))


def restart(node, meanwhile=lambda: None):
    node.stop()
    faults.assert_nothing_left(node)
    meanwhile()
    node.start()


def test_a_cache_is_its_jobs_own_and_outlives_the_node(node_with_image):
    node = node_with_image()
    assert [count(node), count(node), count(node, "other")] == \
        [("made", 1), ("found", 2), ("made", 1)]
    await_metric(node, 'agent_cache_starts_total{found="yes"}', 1)
    restart(node)
    assert count(node) == ("found", 3)
    assert count(node, mib=32) == ("made", 1)  # another size is another cache
    assert node.http("DELETE", "/v1/jobs/j").status in (200, 204)
    wait_until("the deleted job's cache is gone", lambda: kept(node) == ["other+kept"])


def test_a_cache_is_a_hard_limit_and_its_users_own(shared_node, image):
    r = ran(shared_node, "stat -c %u /c; dd if=/dev/zero of=/c/a bs=1M count=40; wc -c < /c/a",
            "fills", mounts=cache(), user="1000:1000")
    owner, size = map(int, r["said"].split())
    assert owner == 1000 and 14 << 20 <= size < 18 << 20 and "No space left" in r["log"]


def test_no_run_succeeds_on_a_full_cache_that_nobody_sized(shared_node, image):
    def keep(name, mib, first="true"):
        script = (f"{first}; [ -e /c/{name} ] || {{ fallocate -l {mib - 20}M /c/{name}; "
                  f"head -c 20971520 /dev/zero >> /c/{name}; }}; stat -c %s /c/{name}")
        r = ran(shared_node, script, "unsized", mounts=[{"cache": "kept", "at": "/c"}])
        assert r["state"] == "failed" or int(r["said"]) == mib << 20, r
        return r["state"], r["attempt"], r["caches"]
    assert keep("large", 1040) == ("failed", 1, "made")
    assert keep("first", 1000) == ("succeeded", 1, "made")
    assert keep("second", 40) == ("succeeded", 2, "made")
    assert keep("third", 960) == ("succeeded", 1, "found")
    assert keep("checked", 40, "set -e") == ("succeeded", 2, "made")


@pytest.mark.parametrize("kill", [None, faults.kill_all_but_sandboxes])
def test_runs_at_the_same_time_share_it(node_with_image, kill):
    node = node_with_image(node__slots=4)
    first = start(node, f"echo x >> /c/runs; {PAUSE}; wc -l < /c/runs", mounts=cache())
    wait_until("the first run has written", lambda: faults.pausing([node]))
    if kill:
        kill(node)
        node.start()
    assert count(node) == ("found", 2)
    assert len(faults.loop_devices(node)) == 1
    faults.go_on([node])
    assert finish(node, first)["said"] == "2\n"


def test_a_cache_that_was_mounted_when_the_machine_died_is_not_trusted(node_with_image):
    node = node_with_image()
    count(node)

    def as_if_mounted():
        with open(node.data / "disks/j+kept", "r+b") as f:
            f.seek(1082)
            assert f.read(1) == b"\1"
            f.seek(1082)
            f.write(b"\0")
    restart(node, as_if_mounted)
    assert count(node) == ("made", 1)
    await_metric(node, 'agent_cache_dropped_total{why="damaged"}', 1)


def test_old_caches_go(node_with_image):
    node = node_with_image()
    count(node, "old")
    count(node, "young")
    then = time.time() - 15 * 86400
    restart(node, lambda: os.utime(node.data / "disks/old+kept", (then, then)))
    wait_until("the old cache is gone", lambda: kept(node) == ["young+kept"])


def test_the_longest_unused_cache_makes_room(node_with_image):
    node = node_with_image(caches__max_bytes="50MiB")
    for job in ("a", "b"):
        count(node, job)
    restart(node)  # the kernel's write-back of a mounted cache would count as a use
    for job in ("a", "c"):
        count(node, job)
    assert kept(node) == ["a+kept", "c+kept"]
    await_metric(node, 'agent_cache_dropped_total{why="room"}', 1)
    r = node.http("PUT", "/v1/jobs/large", faults.shell("true", mounts=cache(64)))
    assert r.status == 422 and "caches.max_bytes" in r.json()["detail"]


def test_a_cache_gives_way_to_a_runs_disk(node_with_image):
    node = node_with_image(node__disk="100MiB")
    count(node)
    r = ran(node, "true", "large", disk={"size": "96MiB", "on": "disk", "files": 100})
    assert r["state"] == "succeeded" and kept(node) == []


def test_a_run_does_without_a_cache_that_cannot_be_had(node_with_image):
    node = node_with_image(node__disk="0")
    assert [count(node), count(node)] == [("missing", 1)] * 2


def test_runs_prefer_the_node_whose_cache_saves_time(own_cluster):  # noqa: F811
    c = own_cluster(["alpha", "beta"])
    script = "test -e /c/made || { sleep 1; touch /c/made; }; echo $AGENT_NODE"
    assert ran(c["alpha"], script, mounts=cache(), require=["node.name=beta"])["said"] == "beta\n"
    faults.put_job(c["alpha"], "j", faults.shell(script, mounts=cache()))
    c.settled(c["alpha"], "cache.j")
    runs = [finish(c["alpha"], faults.trigger(c["alpha"], "j")) for _ in range(4)]
    assert [(r["said"], r["caches"]) for r in runs] == [("beta\n", "found")] * 4


def test_a_run_does_not_wait_for_a_cache_that_is_deleted_meanwhile(node_with_image):
    node = node_with_image()
    count(node, "other")
    path = node.data / "disks" / "j+kept"
    with open(path, "wb") as held:
        held.truncate((node.data / "disks" / "other+kept").stat().st_size)
        fcntl.flock(held, fcntl.LOCK_EX)  # as its loop device does
        run = start(node, COUNT, "j", mounts=cache())
        wait_until("the run waits for the cache", lambda: subprocess.run(
            ["flock", "--nonblock", path.parent, "true"], check=False).returncode)
        time.sleep(0.1)
        path.rename(path.with_name(".gone-1"))  # as the launcher deletes a cache
        assert finish(node, run)["caches"] == "made"
