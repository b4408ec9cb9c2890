"""What one node has confirmed is in force at every other node, without a pause in between."""
import concurrent.futures
import itertools
import json
import os
import signal
import threading

import pytest

import faults
import tenants
import tiny_image
from conftest import wait_until
from faults import shell
from members import metric, states, wait_states
from test_cluster import Cluster, cluster, own_cluster, start  # noqa: F401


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


def at_once(nodes, request):
    """The answers to request(node), sent to all of these nodes at the same moment."""
    barrier = threading.Barrier(len(nodes))

    def send(node):
        barrier.wait()
        return request(node)
    with concurrent.futures.ThreadPoolExecutor(len(nodes)) as pool:
        return list(pool.map(send, nodes))


def documents(nodes, name):
    return [ok(node, "GET", f"/v1/jobs/{name}").json() for node in nodes]


def test_a_rollback_at_another_node_stands(cluster):  # noqa: F811
    for i, (writer, other) in pairs(cluster, 1):
        path = f"/v1/jobs/rollback-{i}"
        ok(writer, "PUT", path, shell("good"))
        ok(writer, "PUT", path, shell("bad"))
        assert ok(other, "PUT", path, shell("good")).json()["revision"] == 3
        assert ok(writer, "PUT", path, shell("good")).json()["revision"] == 3
        assert {d["command"][-1] for d in documents(cluster, f"rollback-{i}")} == {"good"}


def test_one_if_match_passes_once_when_all_nodes_get_it_at_once(cluster):  # noqa: F811
    for i in range(10):
        name = f"matched-{i}"
        faults.put_job(cluster["alpha"], name, shell("true"))
        answers = at_once(list(cluster), lambda node, name=name: node.http(
            "PUT", f"/v1/jobs/{name}", shell(f"true {node.port}"), {"If-Match": '"1"'}))
        assert sorted(r.status for r in answers) == [200, 412, 412]
        winner, = (r.json() for r in answers if r.status == 200)
        assert documents(cluster, name) == [winner] * 3


def test_applies_at_once_get_revisions_of_their_own_and_the_highest_stands(cluster):  # noqa: F811
    serial = itertools.count()
    for i in range(5):
        name = f"raced-{i}"
        answers = at_once(list(cluster) * 2, lambda node, name=name: ok(
            node, "PUT", f"/v1/jobs/{name}", shell(f"true {next(serial)}")))
        assert sorted(r.status for r in answers) == [200] * 5 + [201]
        told = {r.json()["revision"]: r.json() for r in answers}
        assert sorted(told) == [1, 2, 3, 4, 5, 6]
        assert documents(cluster, name) == [told[6]] * 3
        for node, revision in itertools.product(cluster, told):
            assert ok(node, "GET", f"/v1/jobs/{name}?revision={revision}").json()["command"] == \
                told[revision]["command"]
        gone = at_once(list(cluster), lambda node, name=name: node.http(
            "DELETE", f"/v1/jobs/{name}"))
        assert sorted(r.status for r in gone) == [204, 404, 404]


def test_another_node_knows_who_holds_a_pushed_image(cluster, tmp_path):  # noqa: F811
    for i, (writer, reader) in pairs(cluster, 1):
        faults.put_job(reader, "held", {"image": f"held:{i}"})
        tiny_image.write_docker_save(str(tmp_path / "a"), f"held:{i}", config={"Env": [f"I={i}"]})
        writer.cli("push", tmp_path / "a")
        assert ok(reader, "GET", "/v1/jobs/held/lacks").json()["lacks"] == []


def test_a_tag_comes_moves_and_goes_at_another_node(cluster):  # noqa: F811
    images = {}
    for node in cluster:  # each has an image of its own, which the others lack
        tar = node.dir / "own.tar"
        tiny_image.write_docker_save(str(tar), "own:1", config={"Env": [f"FROM={node.port}"]})
        images[node] = tar
    for i, (writer, reader) in enumerate(itertools.pairwise(cluster)):
        tag = f"moved-{i}:1"
        one_off = {"image": tag, "command": ["/bin/busybox", "sh", "-c", "echo $FROM"]}
        for pusher, submitter in (writer, reader), (reader, writer):
            manifest = push_all_but_the_tag(pusher, images[pusher], f"moved-{i}")
            assert pusher.http("PUT", f"/v2/moved-{i}/manifests/1", manifest.body,
                               {"Content-Type": manifest.headers["Content-Type"]}).status == 201
            run = ok(submitter, "POST", "/v1/runs", one_off).json()["id"]
            assert submitter.wait_run(run)["state"] == "succeeded"
            assert faults.output(submitter, run) == f"{pusher.port}\n".encode()
        if i % 2:
            ok(reader, "DELETE", f"/v2/moved-{i}/manifests/1")
        else:
            reader.cli("images", "rm", tag)
        assert writer.http("POST", "/v1/runs", one_off).status == 422


def push_all_but_the_tag(node, tar, repository):
    """Returns the answer with the manifest."""
    node.cli("push", tar, f"{repository}:{node.port}")
    return ok(node, "GET", f"/v2/{repository}/manifests/{node.port}")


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
            r = ok(c["alpha"], "PUT", f"/v1/jobs/{name}", shell("true"))
            assert r.headers["Agent-Missing"] == "gamma"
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


def test_a_missing_node_is_named_and_revisions_stay_exact(own_cluster, image_tar):  # noqa: F811
    c = own_cluster()
    alpha, beta, _ = c
    names = [f"job-{i}" for i in range(6)]
    for name in names:
        assert "Agent-Missing" not in ok(alpha, "PUT", f"/v1/jobs/{name}", shell("true")).headers
    c["gamma"].stop()
    for node in alpha, beta:
        wait_until("gamma has gone", lambda node=node: states(node)["gamma"] != "alive")
    for name in names:
        answers = at_once([alpha, beta], lambda node, name=name: node.http(
            "PUT", f"/v1/jobs/{name}", shell(f"true {node.port}"), {"If-Match": '"1"'}))
        assert sorted((r.status, r.headers["Agent-Missing"]) for r in answers) == \
            [(200, "gamma"), (412, None)]
    for request in [("POST", "/v1/jobs/job-0/pause"), ("DELETE", "/v1/jobs/job-0"),
                    ("PUT", "/v1/quotas/team-", {"runs": 4}), ("PUT", "/v1/secrets/key", "value"),
                    ("DELETE", "/v2/lab/busybox/manifests/1")]:
        assert ok(alpha, *request).headers["Agent-Missing"] == "gamma", request
    assert alpha.cli("push", image_tar).stderr.count(b"not confirmed the change: gamma") == 1

    # A node that never had the deleted job does not give its old revisions out again.
    delta = c.add("delta")
    wait_states(delta, {"alpha": "alive", "beta": "alive"})
    wait_until("delta has the table", lambda: delta.http("GET", "/v1/quotas").json()["quotas"])
    assert ok(delta, "PUT", "/v1/jobs/job-0", shell("true")).json()["revision"] == 3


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
