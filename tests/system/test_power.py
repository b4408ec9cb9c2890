"""Power cuts: what a node has confirmed is there on the disk that a cut leaves, at any moment.

A node works on a disk that writes down every write and every flush (tests/lib/volatile_disk.py).
Each thing that it confirmed is noted with the log's length at that time. Afterwards cuts are made
at random places of the log: what was not flushed is lost, wholly or in part, and a node starts on
the rest. Prints its seed and takes one: POWER_SEED=n, POWER_CUTS=n, POWER_SECONDS=n.
"""
import json
import os
import random
import signal
import threading
import time
import traceback

import pytest

import faults
import volatile_disk
from conftest import ENDED
from faults import put_job, shell, trigger

SEED = int(os.environ.get("POWER_SEED", random.randrange(2**31)))
CUTS = int(os.environ.get("POWER_CUTS", 6))
SECONDS = float(os.environ.get("POWER_SECONDS", 4))
SIZES = (0, 20, 5000, 60_000, 300_000)  # in the record, in the spool, longer than a message
RETRIES = {"max": 20, "delay": "0s"}


class Notes:
    """What was confirmed, each with the disk's position at that time or before it."""

    def __init__(self, disk):
        self.disk, self.all, self.lock = disk, [], threading.Lock()

    def add(self, kind, *what):
        position = self.disk.position()
        with self.lock:
            self.all.append((position, kind, *what))

    def until(self, position, kind):
        return [n[2:] for n in self.all if n[0] <= position and n[1] == kind]


class Worker(threading.Thread):
    def __init__(self, work, *args):
        super().__init__(daemon=True)
        self.work, self.args, self.over, self.error = work, args, threading.Event(), None

    def run(self):
        try:
            for i in range(10**9):
                if self.over.is_set():
                    return
                self.work(i, *self.args)
        except BaseException:
            self.error = traceback.format_exc()

    def close(self, node):
        self.over.set()
        self.join(300)
        assert self.error is None, f"{self.error}\n{node.log()[-4000:]}"


def submits(i, node, notes, name, chance):
    payload = chance.randbytes(chance.choice(SIZES))
    key = f"{name}-{i}"
    run = trigger(node, "echo", payload, key=key)
    notes.add("accepted", run, payload, key)
    if i % 3 == 0:
        record = node.wait_run(run)
        assert faults.output(node, run) == payload
        notes.add("ended", run, record)


def administers(i, node, notes, image_tar):
    name = f"job-{i}"
    put_job(node, name, shell(f"echo {i}"))
    notes.add("job", name, 1)
    if i % 3 == 0:
        put_job(node, name, shell(f"echo again {i}"))
        notes.add("job", name, 2)
    if i % 3 == 1:
        assert node.http("DELETE", f"/v1/jobs/{name}").status in (200, 204)
        notes.add("deleted", name)
    node.cli("secret", "set", f"word-{i}", stdin=b"open sesame")
    notes.add("secret", f"word-{i}")
    run = trigger(node, "slow")
    assert node.http("POST", f"/v1/runs/{run}/cancel").status in (200, 202)
    notes.add("cancelled", run)
    if i % 5 == 0:
        node.cli("push", image_tar, f"lab/other:{i}")
        notes.add("pushed", f"lab/other:{i}")
    time.sleep(0.02)


def works(node, notes, image_tar):
    """A while of everything; the log's length at its start."""
    node.cli("push", image_tar)
    put_job(node, "echo", shell("cat", retries=RETRIES))
    put_job(node, "slow", shell("sleep 60", retries=RETRIES))
    begin = notes.disk.position()
    workers = [Worker(submits, node, notes, f"w{n}", random.Random(SEED + n)) for n in range(4)]
    workers.append(Worker(administers, node, notes, image_tar))
    for w in workers:
        w.start()
    time.sleep(SECONDS)
    for w in workers:
        w.close(node)
    return begin


def ends(node):
    """Everything of the node dies, sandboxes too."""
    boxes = faults.sandbox_pids(node)
    faults.kill_all_but_sandboxes(node)
    for pid in boxes:
        try:
            os.kill(pid, signal.SIGKILL)
        except ProcessLookupError:
            pass
        faults.await_death(pid)


def judges(node, notes, position, image_tar):
    """Starts on what is left. How many runs there were, and how many had been told as ended."""
    accepted = notes.until(position, "accepted")
    told = dict(notes.until(position, "ended"))
    # A run's end, once told, never changes; and whoever asks with the same key gets that run.
    for run, record in told.items():
        assert node.run(run) == record
    for run, payload, key in accepted[-5:]:
        assert trigger(node, "echo", payload, key=key) == run
    gone = {n for n, in notes.until(position, "deleted")}
    maybe = {n for n, in notes.until(2**63, "deleted")} - gone
    for name, revision in notes.until(position, "job"):
        r = node.http("GET", f"/v1/jobs/{name}")
        assert r.status == (404 if name in gone else 200) or name in maybe, name
        assert r.status != 200 or r.json()["revision"] >= revision, r.body
    secrets = node.cli("secret", "ls").stdout.decode()
    for name, in notes.until(position, "secret"):
        assert name in secrets
    images = node.cli("images").stdout.decode()
    for name, in notes.until(position, "pushed"):
        assert name.split(":")[1] in images
        run = node.submit(name, "--", "/bin/busybox", "echo", "here")
        assert node.wait_run(run)["state"] == "succeeded", node.run(run)
    cancelled = [run for run, in notes.until(position, "cancelled")]
    for run in cancelled:
        assert node.wait_run(run)["state"] == "cancelled"
    for run, payload, _ in accepted:
        record = node.wait_run(run)
        assert (record["state"], record["reason"]) == ("succeeded", "exit"), record
        got = faults.output(node, run)
        assert got == payload, (record, len(got), len(payload))
    return len(accepted), len(told)


@pytest.mark.skipif(not volatile_disk.possible(), reason="no FUSE, loop device or mkfs.ext4 here")
@pytest.mark.timeout(600)
@pytest.mark.parametrize("options", ["noauto_da_alloc", "noauto_da_alloc,data=writeback"])
def test_cuts(make_node, image_tar, tmp_path, options):
    chance = random.Random(SEED)
    print(f"POWER_SEED={SEED}")
    node = make_node(start=False, node__slots=4)
    disk = volatile_disk.Disk(tmp_path, node.dir / "disk", options=options)
    node.data = node.dir / "disk" / "data"
    node.settings["node.data_dir"] = node.data
    try:
        disk.start()
        node.start()
        notes = Notes(disk)
        begin = works(node, notes, image_tar)
        end = disk.position()
        ends(node)
        disk.stop()
        for i in range(CUTS):
            position = chance.randrange(begin, end)
            keep = chance.choice((0, 0.5, 0.9))
            loose = disk.cut(position, chance, keep)
            node.start()
            runs, told = judges(node, notes, position, image_tar)
            print(f"cut at {position - begin} of {end - begin}, {loose} writes in the air, "
                  f"keep {keep}: {runs} runs, {told} told as ended")
            ends(node)
            disk.remove_cut()
    finally:
        if node.process is not None and node.process.poll() is None:
            ends(node)
        disk.close()
