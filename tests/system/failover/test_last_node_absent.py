"""The node that stopped last may have gone on alone, so the others wait for it, and say so."""
import pytest

import faults
from conftest import wait_until
from faults import put_job, shell
from test_cluster import own_cluster  # noqa: F401


def list_problems(node):
    return {(p["code"], p["subject"]): p
            for p in node.http("GET", "/v1/problems").json()["problems"]}


@pytest.mark.parametrize("cure", [("rm", "gamma"), ("activate", "alpha")], ids=lambda c: c[0])
def test_the_wait_names_only_the_absent_node_and_a_command_ends_it(own_cluster, cure):  # noqa: F811
    c = own_cluster(cluster__minority_wait="never")
    alpha, beta, _ = c
    put_job(alpha, "job", shell("true"))
    for node in c:
        node.stop()
    beta.start()
    alpha.start(wait=False)  # it is never ready if it learns of the wait before it serves
    wait_until("alpha serves", lambda: alpha.log().count(" serves on ") == 2)
    wait_until("the absent node is named", lambda: "it does not reach 'gamma', and " in
               list_problems(alpha).get(("node_catching_up", "alpha"), {}).get("detail", ""))
    wait_until("it is missing", lambda: ("node_missing", "gamma") in list_problems(alpha))
    status = alpha.cli("status", check=False).stdout
    assert b"agent nodes rm gamma" in status and b"agent nodes activate alpha" in status
    assert b"reach 'beta'" not in status and b"'gamma', 'beta'" not in status, status
    run = faults.trigger(alpha, "job")
    assert alpha.run(run)["state"] == "queued"
    # Beta takes no rows from alpha while it waits, so it would not hear of a removal there.
    (beta if cure[0] == "rm" else alpha).cli("nodes", *cure)
    assert alpha.wait_run(run)["state"] == "succeeded"
