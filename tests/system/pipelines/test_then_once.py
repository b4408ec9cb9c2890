"""A batch starts its `then` job once, whatever becomes of the batch afterwards."""
import concurrent.futures
import os
import signal

from conftest import wait_until
from faults import PAUSE, go_on, pausing
from test_triggers import put, runs_of


def test_a_batch_that_is_cancelled_while_then_is_submitted_and_retried(make_cluster):
    owner, other = make_cluster(("owner", "other"))
    put(owner, "map", f"{PAUSE}; true", require=["node.name=owner"])
    put(owner, "report", "true")
    batch = owner.cli("submit", "map", "--count", "1", "--then", "report").stdout.decode().strip()
    wait_until("the item runs", lambda: pausing([owner]))
    peer = other.agent_pid()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        os.kill(peer, signal.SIGSTOP)  # the submit of `then` waits for this node
        try:
            go_on([owner])
            wait_until("the item has succeeded", lambda: owner.http(
                "GET", f"/v1/runs?batch={batch}&state=succeeded").json()["runs"])
            pool.submit(owner.cli, "cancel", batch, check=False)
            wait_until("the batch has the cancel", lambda: (
                record := owner.run(batch))["ended_at"] or record["cancel_requested"])
        finally:
            os.kill(peer, signal.SIGCONT)
    if owner.wait_run(batch)["state"] != "succeeded":
        owner.cli("retry", batch)
    assert owner.wait_run(batch)["state"] == "succeeded"
    assert len(runs_of(owner, "report")) == 1
