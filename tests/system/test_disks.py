"""A run's own disk: its limits, what the record says of it, and that it goes with the run."""
import contextlib
import os
import re
import shutil
import subprocess

import pytest

import faults
from conftest import wait_until
from data_jobs import (MIB, await_log, await_metric, await_placement, finish, needs_loop, ran, said,
                       start)
from faults import PAUSE
from test_cluster import own_cluster  # noqa: F401


def disk(mib, **more):
    return {"size": f"{mib}MiB", "on": "disk", **more}


@pytest.fixture
def shared(shared_node, image):
    return shared_node


def test_every_record_says_how_much_the_run_wrote(shared):
    r = ran(shared, "head -c 5242880 /dev/zero > /a; for i in $(seq 300); do : > /tmp/$i; done")
    assert 5 * MIB <= r["resources"]["disk_peak_bytes"] < 6 * MIB
    assert 301 <= r["resources"]["disk_peak_files"] < 340


def test_a_run_that_is_killed_for_its_files_is_told_what_helps(shared):
    r = ran(shared, "dd if=/dev/zero of=/a bs=1M count=200", memory="32MiB")
    assert r["reason"] == "oom"
    assert 'of it files that it wrote: "disk": "2GiB" puts them on disk' in r["detail"]
    r = ran(shared, "dd if=/dev/zero of=/dev/null bs=200M count=1", memory="32MiB")
    assert r["reason"] == "oom" and "files" not in r["detail"]


@needs_loop
def test_the_advice_helps(shared):
    out = said(shared, "dd if=/dev/zero of=/a bs=1M count=200; sync /a; df -k / | tail -1",
               memory="32MiB", disk="2GiB")
    size_kib, used_kib = map(int, out.split()[1:3])
    assert 2048 * 1024 <= size_kib < 2100 * 1024 and 200 * 1024 <= used_kib < 201 * 1024


@needs_loop
def test_what_a_run_writes_to_its_disk_and_reads_back_is_measured(shared):
    used = ran(shared, "dd if=/dev/zero of=/a bs=1M count=100; cat /a > /dev/null", memory="32MiB",
               disk=disk(128))["resources"]
    assert 95 * MIB < used["io_write_bytes"] < 130 * MIB and 60 * MIB < used["io_read_bytes"]


@needs_loop
def test_bytes_are_a_hard_limit(shared):
    r = ran(shared, "dd if=/dev/zero of=/a bs=1M count=80", disk=disk(40))
    assert r["state"] == "failed" and "No space left on device" in r["log"]
    assert r["detail"] == "its disk was full (40 MiB)"
    assert 38 * MIB <= r["resources"]["disk_peak_bytes"] < 42 * MIB


@needs_loop
def test_files_are_a_hard_limit(shared):
    out = said(shared, "i=0; while touch /tmp/$i 2>/dev/null; do i=$((i+1)); done; echo $i",
               disk=disk(16, files=200))
    assert 170 <= int(out) <= 240


@needs_loop
def test_a_disk_gives_back_what_was_written_and_nothing_of_an_earlier_run(shared):
    script = "test ! -e /a; seq 1 3000000 > /a; sync; seq 1 3000000 | cmp - /a && echo same"
    for user in ("0", "1000:1000"):
        assert said(shared, script.replace("/a", "/tmp/a"), disk=disk(64), memory="16MiB",
                    user=user) == "same\n"


@pytest.mark.parametrize("value, words", [
    ({"size": "1GiB", "on": "memory"}, "in memory are more than the job's"),
    ({"size": "1GiB", "on": "tape"}, "disk.on"), ({"size": "1GiB", "inodes": 5}, "disk.inodes"),
    ({"size": "1GiB", "files": 1}, "disk.files"), ("-1", "disk")])
def test_a_wrong_disk_is_refused(shared, value, words):
    r = shared.http("PUT", "/v1/jobs/wrong", faults.shell("true", disk=value, memory="64MiB"))
    assert r.status == 422 and words in r.body.decode().replace("\\", ""), r.body


@needs_loop
def test_runs_wait_for_the_disk_that_others_hold(node_with_image):
    node = node_with_image(node__disk="100MiB", node__slots=4)
    first = start(node, PAUSE, disk=disk(64, files=100))
    wait_until("the first run is there", lambda: faults.pausing([node]))
    await_metric(node, "agent_disk_reserved_bytes", 64 * MIB)
    second = start(node, "echo second", "other", disk=disk(64, files=100))
    await_placement(node, second, "has no 64 MiB of disk free")
    assert said(node, "echo in memory", "plain") == "in memory\n"
    faults.go_on([node])
    node.wait_run(first)
    assert finish(node, second)["said"] == "second\n"
    await_metric(node, "agent_disk_reserved_bytes", 0)


@needs_loop
@pytest.mark.parametrize("kill", [faults.kill_agent, faults.kill_all_but_sandboxes])
def test_a_run_keeps_its_disk_when_the_node_is_killed(node_with_image, kill):
    node = node_with_image()
    run = start(node, f"seq 1 100000 > /a; {PAUSE}; tail -1 /a", disk=disk(32))
    wait_until("the run is there", lambda: faults.pausing([node]))
    kill(node)
    if node.process.poll() is not None:
        node.start()
    node.wait_ready()
    await_metric(node, "agent_disk_reserved_bytes", 32 * MIB)
    faults.go_on([node])
    r = finish(node, run)
    assert (r["said"], r["attempt"]) == ("100000\n", 1)
    wait_until("its loop device is free", lambda: not faults.loop_devices(node))
    node.stop()
    faults.assert_nothing_left(node)


@needs_loop
def test_nothing_is_left_when_everything_is_killed(node_with_image):
    node = node_with_image()
    start(node, f"dd if=/dev/zero of=/a bs=1M count=20; {PAUSE}", disk=disk(32))
    wait_until("the run is there", lambda: faults.pausing([node]))
    assert [name.endswith(" (deleted)") for name in faults.loop_devices(node)] == [True]
    boxes = faults.sandbox_pids(node)
    faults.kill_all_but_sandboxes(node)
    for pid in boxes:
        os.kill(pid, 9)
    wait_until("its loop device is free", lambda: not faults.loop_devices(node))
    assert os.listdir(node.data / "disks") == []
    node.start()  # it removes the control groups


@contextlib.contextmanager
def small_disks(node, size):
    """Restarts the node with so little room for disks, whatever node.disk says."""
    place = node.data / "disks"
    node.stop()
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size},mode=700", "small", place],
                   check=True)
    try:
        yield node.start()
    finally:
        node.stop()
        subprocess.run(["umount", "-l", place], check=True)


@needs_loop
def test_a_full_data_disk_sends_the_run_to_another_node(own_cluster):  # noqa: F811
    c = own_cluster(["alpha", "beta"], node__disk="1GiB")
    with small_disks(c["beta"], "20m") as beta:
        c.whole()
        c.settled(beta, "node.name=alpha")
        r = ran(beta, "echo $AGENT_NODE", disk=disk(64), prefer=["node.name=beta"])
        assert (r["state"], r["said"]) == ("succeeded", "alpha\n"), r
        await_metric(beta, "agent_disk_refused_total", 1)
        r = ran(beta, "true", "only", disk=disk(64), require=["node.name=beta"], retries={"max": 0})
        assert r["reason"] == "quota" and "allocate" in r["detail"], r


@needs_loop
def test_a_disk_is_placed_on_the_node_that_has_the_room(own_cluster):  # noqa: F811
    c = own_cluster(["alpha"], node__disk="0")
    await_log(c["alpha"], "cannot provide disks or caches to runs: node.disk is 0")
    c.add("beta", node__disk="3GiB")
    c.whole()
    c.settled(c["alpha"], "node.name=beta")
    assert said(c["alpha"], "echo $AGENT_NODE", disk="2GiB") == "beta\n"


@needs_loop
def test_a_disk_that_no_node_has_is_refused(node_with_image):
    node = node_with_image(node__disk="3GiB")
    r = node.http("POST", "/v1/runs", faults.shell("true", disk="4GiB"))
    assert r.status == 422 and "no node has 4 GiB of disk" in r.json()["detail"], r.body


@needs_loop
@pytest.mark.not_sanitized("LeakSanitizer does not work under strace")
def test_no_loop_device_is_open_for_writing_when_it_is_mounted(make_node, image_tar, tmp_path):
    """Kernels without CONFIG_BLK_DEV_WRITE_MOUNTED refuse that. This one may not: strace looks."""
    if not shutil.which("strace") or subprocess.run(["strace", "-o/dev/null", "true"]).returncode:
        pytest.skip("strace does not work here")
    node = make_node(start=False)
    node.inside = lambda *command: ("strace", "-D", "-ff", "-qq", "-o", tmp_path / "trace", "-e",
                                    "trace=openat,close,fsconfig", *command)
    node.start()
    del node.inside
    node.cli("push", image_tar)
    fields = {"disk": {"on": "disk"}, "mounts": [{"cache": "c", "at": "/c", "size": "16MiB"}]}
    runs = [start(node, f"{PAUSE}; true", **fields) for _ in range(2)]  # one mounts the cache again
    wait_until("both runs are there", lambda: len(faults.pausing([node])) == 2)
    faults.go_on([node], 2)
    assert [finish(node, run)["state"] for run in runs] == ["succeeded"] * 2
    writers_at_mounts = []
    for trace in tmp_path.glob("trace.*"):
        writers = set()
        for line in trace.read_text().splitlines():
            writers |= set(re.findall(r'^openat\(\d+, "disk", O_RDWR.* = (\d+)$', line))
            writers -= set(re.findall(r"^close\((\d+)", line))
            writers_at_mounts += [len(writers)] * ('"source", "disk"' in line)
    assert writers_at_mounts == [0] * 4
