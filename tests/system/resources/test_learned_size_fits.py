"""The memory that a job has learned strands no run that would start without it."""
import contextlib

import pytest

from cluster import Cluster
from conftest import wait_until
from faults import PAUSE, pausing, put_job, shell, trigger

TAKES = "dd if=/dev/zero of=/dev/null bs=$(cat)M count=1 iflag=fullblock"


@pytest.fixture
def cluster(image_tar):
    with contextlib.closing(Cluster(names=(), sandbox__memory="32MiB")) as c:
        for name, memory in ("small", "100MiB"), ("other", "100MiB"), ("large", "600MiB"):
            c.add(name, node__memory=memory, sandbox__memory="32MiB")
        small = c.ready(image_tar, ["small"])["small"]
        put_job(small, "j", shell(TAKES))
        wait_until("the job has learned the large node's size", lambda: small.wait_run(
            trigger(small, "j", b"200"))["attempt"] == 1, 60)
        yield c


def test_a_run_for_a_small_node_is_not_refused(cluster):
    cluster["small"].cli("submit", "--wait", "--require", "node.name=small", "-d", "1", "j")


@pytest.mark.fast_clock
def test_only_a_run_that_needs_the_missing_node_waits_for_it(cluster):
    small = cluster["small"]
    cluster.kill("large")
    tiny, large = trigger(small, "j", b"1"), trigger(small, "j", b"200")
    ended = small.wait_run(tiny, 120)
    assert (ended["state"], ended["attempt"]) == ("succeeded", 1)
    wait_until("the large run has outgrown the small nodes", lambda: small.run(large)["attempt"] > 1
               and small.run(large).get("waits_for") == "node", 60)
    cluster["large"].start()
    ended = small.wait_run(large, 60)
    assert (ended["state"], ended["node"]) == ("succeeded", "large")


def teach(node, job, sizes, **fields):
    put_job(node, job, shell(TAKES, **fields))
    for mib in sizes:
        assert node.wait_run(trigger(node, job, b"%d" % mib))["state"] == "succeeded"


def occupy(node, script):
    """Starts a run beside which a first run fits, and no run that has learned 200 MiB."""
    put_job(node, "neighbour", shell(script, memory="250MiB"))
    run = trigger(node, "neighbour")
    wait_until("the neighbour runs", lambda: node.run(run)["state"] == "running")


@pytest.fixture
def node(node_with_image):
    return node_with_image(node__memory="400MiB", sandbox__memory="32MiB")


HOLDS = f"dd if=/dev/zero bs=240M count=1 | {{ head -c 1 >/dev/null; {PAUSE}; }}"


@pytest.mark.fast_clock
@pytest.mark.parametrize("fields", [{}, {"retries": {"max": 0}}])
def test_a_job_that_is_usually_small_passes_a_long_neighbour(node, fields):
    teach(node, "large", [200])
    teach(node, "mixed", [200, 1, 1, 1], **fields)
    occupy(node, HOLDS)
    large = trigger(node, "large", b"200")
    assert node.wait_run(trigger(node, "mixed", b"1"), 80)["state"] == "succeeded"
    assert (node.run(large)["state"], node.run(large)["attempt"]) == ("queued", 1)


@pytest.mark.fast_clock
def test_a_step_does_not_wait_for_its_margin_beside_a_busy_step(node):
    def start(name, script):
        document = shell(script, step=name, retries={"max": 0})
        return node.http("POST", "/v1/runs", document).json()["id"]
    large = f"echo 200 | {{ {TAKES}; }}"
    assert node.wait_run(start("large", large))["state"] == "succeeded"
    busy = start("busy", "while :; do :; done")
    wait_until("the neighbour runs", lambda: node.run(busy)["state"] == "running")
    assert node.wait_run(start("large", large), 80)["state"] == "succeeded"


@pytest.mark.fast_clock
def test_a_run_starts_beside_an_idle_run_of_its_job_that_holds_much(node):
    """As the reader of a FIFO must, if the writer has loaded its data first."""
    put_job(node, "j", shell(f"n=$(cat); [ $n = 0 ] && {{ {HOLDS}; }}; echo $n | {{ {TAKES}; }}",
                             retries={"max": 0}))
    for mib in b"1", b"240", b"240":
        assert node.wait_run(trigger(node, "j", mib))["state"] == "succeeded"
    trigger(node, "j", b"0")
    wait_until("the writer waits", lambda: pausing([node]))
    assert node.wait_run(trigger(node, "j", b"1"), 80)["state"] == "succeeded"


@pytest.mark.fast_clock
def test_no_run_waits_for_learned_memory_on_an_idle_node(node):
    """The neighbour may wait for that run, as the writer of a FIFO does."""
    teach(node, "once", [200], retries={"max": 0})
    occupy(node, PAUSE)
    assert node.wait_run(trigger(node, "once", b"1"), 80)["state"] == "succeeded"


def test_no_run_misses_its_queue_timeout_for_learned_memory(node):
    teach(node, "large", [200], queue_timeout="30s")
    occupy(node, HOLDS)
    assert node.wait_run(trigger(node, "large", b"1"), 60)["state"] == "succeeded"


@pytest.mark.fast_clock
def test_an_idle_run_keeps_no_other_from_its_learned_memory(node):
    put_job(node, "reader", shell(f"n=$(cat); [ $n = 0 ] && {PAUSE}; echo $n | {{ {TAKES}; }}"))
    assert node.wait_run(trigger(node, "reader", b"300"))["state"] == "succeeded"
    reader = trigger(node, "reader", b"0")
    wait_until("the reader waits", lambda: node.run(reader)["state"] == "running")
    assert node.run(reader)["limits"]["memory_bytes"] == 400 << 20
    put_job(node, "writer", shell("true"))
    assert node.wait_run(trigger(node, "writer"), 80)["state"] == "succeeded"
