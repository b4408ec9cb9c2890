"""Memory that a job has learned on a large node keeps none of its runs from a small one."""
import contextlib

import pytest

from cluster import Cluster
from conftest import wait_until
from faults import put_job, shell, trigger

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
