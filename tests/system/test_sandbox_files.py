"""Short of descriptors: a launcher with more slots than keep all their files open opens what it
reads when it reads it, and measures the same."""
import os
import pathlib
import shutil
import time

import pytest

import sandbox_client as sc
from conftest import BUILD
from faults import PAUSE, go_on
from sandbox_client import Launcher, busybox_layer

DRIVER = BUILD / "sandbox_driver"

pytestmark = pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("prlimit"),
                                reason="the launcher needs root, the test prlimit")
WORKER_SLOTS = 6  # of the numbers of HELLO
PEAK, FILES = 11, ("memory.", "cpuacct.", "cpu.stat", "pids.current", "io.stat", "blkio.")


def group_files(box):
    held = []
    for fd in pathlib.Path(f"/proc/{box.process.pid}/fd").iterdir():
        try:
            name = os.readlink(fd).rsplit("/", 1)[-1]
        except OSError:
            continue
        if name.startswith(FILES) and name != "memory.peak":
            held.append(name)
    return held


def keeps_files(box):
    """Whether they are open at every look: one may fall into a reading, which opens them."""
    for _ in range(20):
        if not group_files(box):
            return False
        time.sleep(0.01)
    return True


@pytest.mark.parametrize("few", [True, False])
def test_files_of_groups(few):
    box = Launcher(DRIVER, enter=["prlimit", "--nofile=900:900"] if few else [],
                   sandbox__prepared="none")
    try:
        limits = pathlib.Path(f"/proc/{box.process.pid}/limits").read_text()
        most = int(limits.split("Max open files", 1)[1].split()[0])
        if few and most > 900:
            pytest.skip("this root may raise its limit of open files")
        image = [box.layer(busybox_layer)]
        for _ in range(2):
            run = box.run(image, ["sh", "-c", f"head -c 20000000 /dev/zero >/tmp/x; {PAUSE}; true"])
            box.wait_started(run)
            assert keeps_files(box) == (not few)
            go_on([box])
            end = box.wait_ended(run)
            assert end["reason"] == "exit" and end["exit_code"] == 0
            assert end["end"][PEAK] > 10 << 20, "its memory was measured"
        # A later launcher takes it up, short of descriptors as before.
        run = box.run(image, ["sh", "-c", f"{PAUSE}; true"])
        box.wait_started(run)
        box.process.kill()
        box.process.wait()
        box.close_sock()
        box.start()
        box.adopt()
        box.wait("adopted")
        go_on([box])
        end = box.wait_ended(run)
        assert end["reason"] == "exit" and end["exit_code"] == 0
    finally:
        box.close()


@pytest.mark.parametrize("files, workers", [(1100, 22), (816, 8), (760, 5)])
def test_workers_that_the_limit_leaves_room_for(files, workers):
    """1,100 files would let eight runs and a single worker keep their groups' files open."""
    box = Launcher(DRIVER, node__slots=8, enter=[
        "prlimit", f"--nofile={files}:{files}", "setpriv", "--bounding-set=-sys_resource"])
    try:
        assert box.hello["numbers"][WORKER_SLOTS] == workers
        warnings = [line for line in box.log_text().splitlines() if "workers" in line]
        assert len(warnings) == (workers < 8), warnings
        for line in warnings:
            assert "760 open files" in line and "5 workers" in line
            assert "LimitNOFILE" in line and "816" in line
    finally:
        box.close()
