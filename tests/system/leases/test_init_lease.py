"""A sandbox's init ends it at its lease, as the launcher passes that on. No agent takes part."""
import os
import time

import pytest

import sandbox_client as sc
import test_sandbox
from conftest import wait_until

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="the launcher needs root")
box, fresh = test_sandbox.box, test_sandbox.fresh  # fixtures

LOOP = "echo up; while :; do sleep 0.05; done"
HOUR = 3600
NO_LEASE = (0, 0)


def read_clock():
    return int(time.clock_gettime(time.CLOCK_BOOTTIME))


def make_lease(stop_in, kill_in):
    now = read_clock()
    return now + stop_in, now + kill_in


def start(box, script=LOOP, lease=NO_LEASE):
    """The grace is longer than any test."""
    run = box.run(box.image, ["sh", "-c", script], lease=lease, grace_ms=HOUR * 1000, timeout_ms=0)
    box.wait_started(run)
    wait_until("the program is up", lambda: box.output(run))
    return run


def set_lease(box, run, lease):
    box.send(sc.encode(sc.SET_LEASE, run, 1, numbers=lease))


def assert_lost(box, run, exit_code):
    end = box.wait_ended(run, 20)
    assert (end["reason"], end["signal"], end["exit_code"]) == ("lost", 15, exit_code)
    assert "cluster.lease" in end["text"]


def assert_alive(box, run):
    box.send(sc.encode(sc.STOP, run, 1))
    assert box.wait_ended(run)["reason"] == "stopped"


def test_a_sandbox_has_its_lease_from_its_start(box):
    run = box.run(box.image, ["sleep", "1000"], lease=make_lease(0, HOUR))
    assert_lost(box, run, 143)


def test_an_exit_with_0_is_a_success_only_before_the_stop_signal(box):
    early = box.wait_ended(box.run(box.image, ["true"], lease=make_lease(HOUR, HOUR)))
    assert (early["reason"], early["exit_code"]) == ("exit", 0)
    run = start(box, f"trap 'echo saved; exit 0' TERM; {LOOP}")
    set_lease(box, run, make_lease(0, HOUR))
    assert_lost(box, run, 0)
    assert box.output(run) == b"up\nsaved\n"


def test_the_lease_cuts_the_grace_short(box):
    deaf, stopping = (start(box, f"trap '' TERM; {LOOP}") for _ in range(2))
    box.send(sc.encode(sc.STOP, stopping, 1))
    for run in deaf, stopping:
        set_lease(box, run, make_lease(0, 1))
    assert_lost(box, deaf, 137)
    assert box.wait_ended(stopping, 20)["reason"] == "stopped"


def test_a_renewal_reaches_only_sandboxes_with_a_lease(box):
    leased, lifted = (start(box, lease=make_lease(HOUR, HOUR)) for _ in range(2))
    set_lease(box, lifted, NO_LEASE)
    box.send(sc.encode(sc.RENEW_LEASES, numbers=make_lease(0, HOUR)))
    assert_lost(box, leased, 143)
    assert_alive(box, lifted)


def test_init_keeps_the_lease_without_a_launcher(fresh):
    box = fresh(node__slots=4)
    expiring, renewed, lifted = runs = [start(box) for _ in range(3)]
    lease = make_lease(5, HOUR)  # a SIGKILL at the same time could overtake the SIGTERM
    for run in runs:
        set_lease(box, run, lease)
    set_lease(box, renewed, make_lease(HOUR, HOUR))
    set_lease(box, lifted, NO_LEASE)
    box.execute(box.image, ["true"])  # the launcher has read all that
    box.kill()
    record = box.data / "runs" / f"{sc.ulid_text(expiring)}.1" / "exit"
    wait_until("init has written its record", lambda: record.read_bytes().startswith(b"AEX1"))
    box.start()
    box.adopt()
    assert_lost(box, expiring, 143)
    assert_alive(box, lifted)
    set_lease(box, renewed, make_lease(0, HOUR))  # it reaches an adopted sandbox, too
    assert_lost(box, renewed, 143)
