"""Machines that go for good: `agent leave` hands everything over, lost replicas are replaced."""
import json
import os
import signal

import pytest

import faults
from conftest import wait_until
from faults import PAUSE, output, shell
from test_cluster import own_cluster as cluster  # noqa: F401 (a fixture)
from test_cluster import running, start
from test_replicas import copies, ended, rows

pytestmark = pytest.mark.fast_clock

LARGE = 3_000_000  # above 1 MiB


def submit(node, script, **fields):
    r = node.http("POST", "/v1/runs", shell(script, **fields))
    assert r.status == 202, r.body
    return r.json()["id"]


def owned(node):
    return {json.loads(r[0])["id"] for r in rows(node, "SELECT record FROM run")}


def gone(c, name):
    assert c[name].process.wait(30) == 0
    c.nodes.pop(name).close()


def test_two_of_three_leave_and_nothing_is_lost(cluster):  # noqa: F811
    c = cluster()
    alpha, beta, gamma = c
    small = [submit(node, "echo small") for node in (beta, gamma) for _ in range(5)]
    large = submit(gamma, f"head -c {LARGE} /dev/zero", require=["node.name=gamma"])
    failed = submit(beta, "exit 3")
    delayed = submit(gamma, "true", delay="1h")
    ended(c, [*small, large, failed])
    elsewhere = running(gamma, f"{PAUSE}; echo once", "alpha")

    assert alpha.http("POST", "/v1/nodes/beta/leave?grace=soon").status == 400
    assert alpha.http("GET", "/v1/nodes/beta/leave").json()["state"] == "none"
    assert alpha.http("POST", "/v1/nodes/beta/leave").status == 202
    assert b"gamma has left: nothing depends on it" in alpha.cli("leave", "gamma", "--wait").stdout
    states = {m["name"]: m["state"] for m in alpha.http("GET", "/v1/members").json()["members"]}
    assert states["gamma"] == "left", "its machine may be switched off now"
    gone(c, "beta")
    gone(c, "gamma")

    assert owned(alpha) >= {*small, large, failed, delayed, elsewhere}
    assert [output(alpha, run) for run in small] == [b"small\n"] * len(small)
    assert len(output(alpha, large)) == LARGE
    assert alpha.run(delayed)["state"] == "queued"
    assert (alpha.run(elsewhere)["state"], alpha.run(elsewhere)["attempt"]) == ("running", 1)
    assert alpha.http("POST", f"/v1/runs/{failed}/retry").status == 202


def test_the_last_node_says_what_depends_on_it(node_with_image):
    node = node_with_image()
    node.wait_run(submit(node, "true"))
    left = node.cli("leave", "--deadline", "60s", check=False)
    assert left.returncode == 1 and b"1 ended runs" in left.stderr, left.stderr
    assert node.process.wait(30) == 0


def test_a_last_node_without_runs_still_has_the_jobs(make_node):
    node = make_node()
    faults.put_job(node, "kept", shell("true"))
    left = node.cli("leave", "--wait", check=False)
    assert left.returncode == 1 and b"keep the disk" in left.stderr, left.stdout
    assert node.process.wait(30) == 0


def test_a_leave_with_a_deadline_lets_a_run_end(cluster):  # noqa: F811
    c = cluster(names=("alpha", "gamma"))
    alpha = c["alpha"]
    run = start(c["gamma"], "sleep 3; echo once", "gamma")  # longer than sandbox.grace
    wait_until("the run has started", lambda: c["gamma"].run(run)["started_at"])
    alpha.cli("leave", "gamma", "--deadline", "110s")
    gone(c, "gamma")
    assert (alpha.run(run)["state"], alpha.run(run)["attempt"]) == ("succeeded", 1)
    assert output(alpha, run) == b"once\n"


def test_a_stop_can_be_a_leave(cluster):  # noqa: F811
    c = cluster(names=("alpha", "beta"), cluster__leave_on_stop="yes")
    run = submit(c["beta"], "true", delay="1h")
    os.kill(c["beta"].process.pid, signal.SIGQUIT)  # as the unit stops it
    gone(c, "beta")
    assert run in owned(c["alpha"])
    assert (c["alpha"].run(run)["state"], c["alpha"].run(run)["attempt"]) == ("queued", 1)


def test_ended_runs_of_a_dead_node_get_an_owner_and_a_replica(cluster):  # noqa: F811
    c = cluster(cluster__repair_after="1s", store__replicate_output_bytes="1MiB")
    runs = [submit(c["gamma"], f"echo {i}") for i in range(8)]
    large = submit(c["gamma"], f"head -c {LARGE} /dev/zero", require=["node.name=gamma"])
    ended(c, [*runs, large])
    wait_until("the replicas have the ends", lambda: sum(
        r["state"] == "succeeded" and r["id"] in (*runs, large)
        for name in ("alpha", "beta") for r in copies(c[name]).values()) > len(runs))
    c.kill("gamma")
    alpha, beta = c["alpha"], c["beta"]
    wait_until("each run is on both nodes, and one of them owns it", lambda: all(
        any(run in owned(a) and run in copies(b) for a, b in ((alpha, beta), (beta, alpha)))
        for run in runs), 60, 0.2)
    assert [output(alpha, run) for run in runs] == [b"%d\n" % i for i in range(8)]
    lost = alpha.http("GET", f"/v1/runs/{large}/output")  # no empty output that looks true
    assert lost.status == 410 and b"store.replicate_output_bytes" in lost.body


def test_a_batch_that_fails_over_takes_its_ended_runs_along(cluster):  # noqa: F811
    """Long before cluster.repair_after: after the next failure they would be executed again."""
    c = cluster(names=("alpha", "gamma"))
    alpha, gamma = c
    faults.put_job(gamma, "lines", shell("read t; sleep $t"))
    gamma.cli("submit", "lines", "--each", "-j", "1", stdin=b"0\n0\n600\n")

    def succeeded():
        return {run for run, r in copies(alpha).items() if r["state"] == "succeeded" and
                r["job"] == "lines"}
    wait_until("two runs have ended", lambda: len(succeeded()) == 2)
    lines = succeeded()
    c.kill("gamma")
    wait_until("alpha owns them", lambda: owned(alpha) >= lines, 60, 0.2)


def test_a_draining_node_is_the_replica_when_no_other_can_be(cluster):  # noqa: F811
    c = cluster(names=("alpha", "gamma"))
    alpha, gamma = c
    alpha.cli("drain", "alpha")
    wait_until("gamma knows of the drain", lambda: any(
        n["state"] == "draining" for n in gamma.http("GET", "/v1/status").json()["nodes"]))
    run = submit(gamma, "true", delay="1h")
    assert run in copies(alpha)
    c.kill("gamma")
    wait_until("the run fails over, although alpha still drains", lambda: run in owned(alpha), 40)
