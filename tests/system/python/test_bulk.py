"""The copies of a map's data, which each call has, displace no other job's runs."""
import functools

from conftest import wait_until
from faults import put_job, shell
from python_jobs import deploy

import agentjobs
import tasks


def test_a_map_evicts_only_its_own_runs(node_with_image, tmp_path):
    node = node_with_image(store__retention_bytes="4MiB")
    put_job(node, "nightly", shell("echo why >&2; exit 3"))
    failed = node.wait_run(node.submit("nightly"))["id"]
    deploy(node, tmp_path)
    with agentjobs.Executor("py", agentjobs.Client(node.addr)) as executor:
        fit = functools.partial(tasks.recall, bytes(1 << 20))
        assert len(list(executor.map(fit, range(12)))) == 12
    wait_until("the store is within its limit",
               lambda: len(node.http("GET", "/v1/runs?job=py").json()["runs"]) <= 3)
    assert node.http("GET", f"/v1/runs/{failed}/logs").body == b"why\n"
