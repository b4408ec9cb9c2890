"""What the runs of one slot share, so that a start need not make it, and what they do not."""
import contextlib
import os
import pathlib
import signal

import pytest

from conftest import children, proc_status, wait_until
from test_sandbox import alive, fresh, run, sh  # noqa: F401 (a fixture)

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="the launcher needs root")


def test_a_slot_keeps_its_ipc_namespace_only_while_runs_leave_it_empty(fresh):
    box = fresh(node__slots=1)
    for kind in range(4):  # shared memory, a semaphore, a queue of System V, a queue of POSIX
        for _ in range(2):
            assert run(box, "probe_abuse", "leave", str(kind))[1] == b"made\n", kind
    first = sh(box, "readlink /proc/self/ns/ipc")[1].decode().strip()
    assert first != os.readlink("/proc/self/ns/ipc")
    assert first == os.readlink(f"/proc/{spawner_of(box)}/ns/ipc")
    assert first == sh(box, "readlink /proc/self/ns/ipc")[1].decode().strip()


def spawner_of(box):
    """The launcher has one slot. Its spawner is the child "init" in the host's pid namespace."""
    def is_spawner(pid):
        try:
            return pathlib.Path(f"/proc/{pid}/cmdline").read_bytes() == b"init\0" and \
                os.readlink(f"/proc/{pid}/ns/pid") == os.readlink("/proc/self/ns/pid")
        except OSError:
            return False
    pid, = filter(is_spawner, children(box.process.pid))
    return pid


def test_a_run_inherits_its_filter_from_the_spawner(fresh):
    """The kernel compiles no filter for a run."""
    def filters(status):
        return int(status.split("Seccomp_filters:")[1].split()[0])
    box = fresh(node__slots=1)
    inside = filters(sh(box, "cat /proc/self/status")[1].decode())
    assert inside == filters(pathlib.Path(f"/proc/{spawner_of(box)}/status").read_text())
    assert inside == filters(pathlib.Path(f"/proc/{box.process.pid}/status").read_text()) + 1


def holds_mounts(pid):
    """Has it a sandbox's mount namespace open?"""
    links = []
    for fd in pathlib.Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(OSError):
            links.append(os.readlink(fd))
    return any(x.startswith("mnt:") and x != os.readlink("/proc/self/ns/mnt") for x in links)


def is_cleaned(box):
    spawner = spawner_of(box)
    return not holds_mounts(box.process.pid) and not holds_mounts(spawner) and \
        proc_status(spawner)["State"].split()[0] == "S"


def test_runs_that_follow_at_once_leave_no_mounts_and_no_files(fresh):
    """Each is ordered when the last one ends, and may get the slot before that is cleaned."""
    box = fresh(node__slots=1, sandbox__prepared="none")
    for _ in range(30):
        assert sh(box, "ls /tmp /dev/shm; touch /tmp/x /dev/shm/x")[1] == b"/dev/shm:\n\n/tmp:\n"
    wait_until("no sandbox's mounts are held", lambda: is_cleaned(box))


@pytest.mark.parametrize("then", [signal.SIGCONT, signal.SIGKILL])
def test_no_job_begins_that_a_killed_launcher_had_not_noted(fresh, then):
    """The spawner builds the run's sandbox after the launcher's death, or never."""
    box = fresh(node__slots=1, sandbox__prepared="none")
    sh(box, "true")
    wait_until("the slot is free", lambda: is_cleaned(box))
    spawner = int(spawner_of(box))
    os.kill(spawner, signal.SIGSTOP)
    try:
        r = box.run(box.image, ["echo", "begun"])
        wait_until("the run has its directory", box.run_dir(r).exists)
        box.kill()
    finally:
        os.kill(spawner, then)
    wait_until("all of the slot is gone", lambda: not alive(spawner) and not box.survivors())
    box.start()
    box.adopt()
    end = box.wait_ended(r)
    assert (end["reason"], end["signal"]) == ("lost", signal.SIGTERM), end["text"]
    assert end["text"] == "the node went down before the job began"
    assert box.output(r) == b""


def test_extra_slots_take_more_runs_than_processors_and_are_adopted(fresh):
    box = fresh()
    slots, workers, extra = (box.hello["numbers"][i] for i in (0, 6, 7))
    assert extra >= 3 and fresh(node__slots=slots).hello["numbers"][7] == 0
    runs, used = [], set()
    for _ in range(slots + 3):
        runs.append(box.run(box.image, ["sleep", "600"]))
        used.add(box.wait_started(runs[-1])["slot"])
    assert used == {*range(slots), *range(slots + workers, slots + workers + 6, 2)}
    box.kill()
    box.start()
    box.adopt()
    assert {box.wait_started(r)["slot"] for r in runs} == used
