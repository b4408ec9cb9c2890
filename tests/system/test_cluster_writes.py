"""What one node has confirmed is in force at every other node, without a pause in between."""
import itertools
import json
import os
import signal

import pytest

import faults
import tenants
from conftest import wait_until
from faults import shell
from members import metric, states
from test_cluster import Cluster, cluster, start  # noqa: F401


def pairs(nodes, rounds=3):
    """The writer and the reader, in every order."""
    return enumerate(list(itertools.permutations(nodes, 2)) * rounds)


def ok(node, method, path, body=None):
    r = node.http(method, path, body)
    assert r.status < 300, (method, path, r.status, r.body)
    return r


@pytest.mark.parametrize("size", [0, 1100, 30000])
def test_a_job_runs_changes_and_goes_at_another_node(cluster, size):  # noqa: F811
    for i, (writer, reader) in pairs(cluster):
        name = f"fresh-{size}-{i}"
        for revision in 1, 2:
            faults.put_job(writer, name, shell(f"true {revision}", env={"PAD": "x" * size}))
            run = ok(reader, "POST", f"/v1/jobs/{name}/runs", b"").json()
            assert run["revision"] == revision
        ok(writer, "DELETE", f"/v1/jobs/{name}")
        assert reader.http("POST", f"/v1/jobs/{name}/runs", b"").status == 404


def test_a_quota_is_at_another_node(cluster):  # noqa: F811
    for i, (writer, reader) in pairs(cluster):
        ok(writer, "PUT", f"/v1/quotas/team{i}-", {"runs": 4})
        assert f'"team{i}-"'.encode() in ok(reader, "GET", "/v1/quotas").body
        ok(writer, "DELETE", f"/v1/quotas/team{i}-")
        assert f'"team{i}-"'.encode() not in ok(reader, "GET", "/v1/quotas").body


def test_a_token_and_a_secret_come_and_go_at_another_node(tmp_path):
    with tenants.Cluster(tmp_path, 3) as c:
        for i, (writer, reader) in pairs(range(3)):
            name = f"made-{i}"
            made = c.admin.ok("POST", "/v1/tokens", json.dumps({"name": name, "scopes": ["read"]}),
                              {"Content-Type": "application/json"}, at=writer)
            caller = tenants.Caller(made["token"], c.nodes)
            assert caller.http("GET", "/v1/me", at=reader).status == 200
            c.admin.ok("DELETE", f"/v1/tokens/{name}", at=writer)
            assert caller.http("GET", "/v1/me", at=reader).status == 401
            c.admin.ok("PUT", f"/v1/secrets/{name}", "value", at=writer)
            assert f'"{name}"'.encode() in c.admin.http("GET", "/v1/secrets", at=reader).body
            c.admin.ok("DELETE", f"/v1/secrets/{name}", at=writer)
            assert f'"{name}"'.encode() not in c.admin.http("GET", "/v1/secrets", at=reader).body


def test_a_paused_job_does_not_start_at_another_node(cluster):  # noqa: F811
    faults.put_job(cluster["alpha"], "held", shell("true"))
    for _, (writer, reader) in pairs(cluster, 1):
        ok(writer, "POST", "/v1/jobs/held/pause")
        run = faults.trigger(reader, "held")
        assert reader.wait_run(start(reader, "true", "alpha"))["state"] == "succeeded"
        assert reader.run(run)["state"] == "queued"
        ok(writer, "POST", "/v1/jobs/held/resume")
        assert reader.wait_run(run)["state"] == "succeeded"


def test_a_stalled_node_delays_one_write_only():
    """Also when gossip begins to suspect the node, which the profile lets take long."""
    c = Cluster(gossip__profile="wan")
    try:
        c.whole()
        agent = c["gamma"].agent_pid()
        names = (f"job-{i}" for i in itertools.count())

        def write():
            name = next(names)
            faults.put_job(c["alpha"], name, shell("true"))
            ok(c["beta"], "GET", f"/v1/jobs/{name}")
            return name
        os.kill(agent, signal.SIGSTOP)
        try:
            wait_until("gamma is suspected",
                       lambda: write() and states(c["alpha"])["gamma"] != "alive", 60, 0.2)
            last = write()
        finally:
            os.kill(agent, signal.SIGCONT)
        assert metric(c["alpha"], "agent_table_unconfirmed_total") == 1
        assert c["alpha"].log().count("'gamma' has not acknowledged") == 1
        c.knows(last)
    finally:
        c.close()


def test_a_new_cluster_keeps_and_shares_its_writes_when_all_nodes_restart():
    """In its first minute, no node has yet compared its table with an established member."""
    c = Cluster(("alpha", "beta"))
    try:
        c.whole()
        faults.put_job(c["alpha"], "deleted", shell("true"))
        faults.kill_both(c["beta"])
        faults.put_job(c["alpha"], "added", shell("true"))
        ok(c["alpha"], "DELETE", "/v1/jobs/deleted")
        faults.kill_both(c["alpha"])
        for node in c:
            node.start()
        wait_until("beta has alpha's last writes", lambda: [
            job["name"] for job in ok(c["beta"], "GET", "/v1/jobs").json()["jobs"]] == ["added"])
    finally:
        c.close()
