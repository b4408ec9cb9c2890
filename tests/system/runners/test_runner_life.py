"""Runners join, are refused, leave and die, and the cluster loses nothing."""
import concurrent.futures
import contextlib
import hashlib
import os
import signal
import socket
import sqlite3

import pytest

import faults
from conftest import wait_until
from faults import PAUSE, put_job, shell
from runners.fleet import Fleet

LARGE = 3_000_000
ON_RUNNERS = {"require": ["pool=spot"]}


@pytest.fixture
def fleet():
    with contextlib.closing(Fleet()) as made:
        yield made


def list_stored(node):
    """The ids of a node's runs and replicas, and its claims of keys."""
    path = f"file:{node.data}/db/agent.db?mode=ro"
    with contextlib.closing(sqlite3.connect(path, uri=True)) as db:
        return [sorted(db.execute(f"SELECT {column} FROM {table}"))
                for table, column in (("run", "id"), ("copy", "id"), ("claim", "key"))]


def assert_all_is_well(node):
    for path in "/v1/status", "/v1/nodes", "/v1/runs", "/v1/workers", "/v1/caches", "/v1/problems":
        listed = node.get(path)
        assert not [key for key in ("partial", "missing", "problems") if listed.get(key)], listed
    assert node.http("GET", "/readyz").status == 200


def kill_and_await_closed_port(node):
    """A request on a connection that the dying process has not closed yet would get 502."""
    def is_closed():
        with socket.socket() as s:
            return s.connect_ex((node.ip, node.port)) != 0
    faults.kill_launcher(node)
    wait_until("the killed node's port is closed", is_closed)


def count_learned_runs(node, job):
    return node.http("GET", f"/v1/profiles/{job}").json().get("runs", 0)


@pytest.mark.parametrize("count", [2, 10])
def test_runners_are_killed_at_once_under_load(fleet, image_tar, count):
    full = [fleet.first, fleet.add("full2", "full")]
    fleet.await_formed()
    put_job(full[0], "keyed", shell("true"))
    full[0].cli("push", image_tar)
    keyed = [faults.trigger(full[i % 2], "keyed", key=f"key-{i}") for i in range(6)]
    assert {full[0].wait_run(run)["state"] for run in keyed} == {"succeeded"}
    stored = [list_stored(n) for n in full]
    assert all(len(runs) == len(replicas) == 3 and claims for runs, replicas, claims in stored)

    runners = [fleet.add(f"runner{i}", wait=False, node__labels="pool=spot") for i in range(count)]
    fleet.await_formed()
    leaver = fleet.add("leaver", at=runners[0])
    fleet.await_formed()
    assert b"leaver has left" in runners[0].cli("leave", "leaver", "--wait").stdout
    leaver.process.wait(30)
    assert [list_stored(n) for n in full] == stored

    runners[0].cli("push", image_tar, "lab/second:1")
    put_job(runners[-1], "large", shell(f"head -c {LARGE} /dev/zero | tee /out/file",
                                        "lab/second:1", files="/out", **ON_RUNNERS))
    put_job(runners[-1], "busy", shell(f'[ "$AGENT_ATTEMPT" != 1 ] || {PAUSE}; cat'))
    large = [faults.trigger(runner, "large") for runner in runners]
    assert {full[0].wait_run(run)["state"] for run in large} == {"succeeded"}
    learned = count if count == 10 else 1  # a runner's later runs take 10 s to be published
    wait_until("the runs are learned", lambda: count_learned_runs(full[0], "large") >= learned, 40)
    busy = {}
    while len(faults.pausing(runners)) < count or len(busy) < 3 * count:
        payload = b"payload %d" % len(busy)
        busy[faults.trigger(runners[len(busy) % count], "busy", payload)] = payload
        assert len(busy) < 100 * count
    assert all(list_stored(runner) == [[], [], []] for runner in runners)

    with concurrent.futures.ThreadPoolExecutor(count) as pool:
        list(pool.map(faults.kill_launcher, runners))

    def have_all_ended():
        for pid in faults.pausing(full):
            os.kill(pid, signal.SIGTERM)
        for node in full:
            assert_all_is_well(node)
        return not {r["state"] for r in full[0].get("/v1/runs?job=busy&limit=1000")["runs"]} - {
            "succeeded"} and all(len(n.get("/v1/status")["nodes"]) == 2 for n in full)
    assert [faults.trigger(full[1], "keyed", key=f"key-{i}", tries=1) for i in range(6)] == keyed
    applied = full[1].http("PUT", "/v1/jobs/after", shell("echo after", "lab/second:1"))
    assert (applied.status, applied.headers["Agent-Missing"]) == (201, None)
    wait_until("all runs have succeeded, and the runners are gone", have_all_ended, 120, 0.3)
    assert sum(full[1].run(run)["attempt"] > 1 for run in busy) >= count
    for run, payload in busy.items():
        assert full[1].http("GET", f"/v1/runs/{run}/output").body == payload
    for run in large:
        for part in "output", "files/file":
            assert full[1].http("GET", f"/v1/runs/{run}/{part}").body == bytes(LARGE)
    for node in full:
        assert count_learned_runs(node, "large") >= learned
        assert node.cli("submit", "after", "--wait").stdout == b"after\n"
        assert b"All is well" in node.cli("status").stdout
    full[0].cli("backup", "--cluster", full[0].dir / "backup", "--no-key")
    if count == 10:
        assert b"Pools of runners" in full[0].cli("key", "rotate", "--authority").stdout


def test_a_runner_turns_to_the_next_member(make_cluster):
    """Without TLS and tokens, and before gossip knows of the first member's death."""
    cluster = make_cluster(("alpha", "beta"))
    runner = cluster.add("runner", node__role="runner")
    cluster.whole()
    chosen = runner.http("GET", "/v1/jobs").headers["Agent-Answered-By"]
    kill_and_await_closed_port(cluster[chosen])
    blob = os.urandom(2 << 20)
    digest = f"sha256:{hashlib.sha256(blob).hexdigest()}"
    r = runner.http("POST", f"/v2/lab/blob/blobs/uploads/?digest={digest}", blob)
    assert (r.status, {chosen, r.headers["Agent-Answered-By"]}) == (201, {"alpha", "beta"}), r.body
    assert runner.http("GET", r.headers["Location"]).body == blob


def test_a_full_member_becomes_a_runner_only_after_its_leave(fleet, image_tar, tmp_path):
    for name in "own", "common", "data":
        (tmp_path / name).mkdir()
    node = fleet.add("second", "full", volumes__own=tmp_path / "own",
                     volumes__common=f"{tmp_path}/common, shared",
                     volumes__data=f"{tmp_path}/data, read-only")
    fleet.await_formed()
    node.cli("push", image_tar)
    put_job(node, "job", shell("echo kept"))
    run = node.wait_run(node.submit("job"))["id"]
    node.stop()

    node.start(wait=False, env={"AGENT_NODE_ROLE": "runner"})
    assert node.process.wait(30) == 2
    assert node.log().count("start with node.role = full and run 'agent leave --wait'") == 1
    node.start()
    fleet.await_formed()
    node.cli("leave", "--wait")
    node.process.wait(30)

    node.start(env={"AGENT_NODE_ROLE": "runner"})
    fleet.await_formed()
    assert list_stored(node) == [[], [], []]
    assert node.http("GET", f"/v1/runs/{run}/output").body == b"kept\n"
    put_job(node, "there", shell("echo ran", require=["node.name=second"]))
    assert node.cli("submit", "there", "--wait").stdout == b"ran\n"
    assert {v["name"]: "out" in v for v in node.get("/v1/nodes/second")["volumes"]} == {
        "own": True, "common": False, "data": False}
    assert b"add 'shared'" in fleet.first.cli("nodes").stdout

    kill_and_await_closed_port(fleet.first)
    r = node.http("POST", "/v1/jobs/job/runs", b"payload")
    assert (r.status, r.headers["Retry-After"]) == (503, "1") and b"no full member" in r.body
    assert node.http("GET", "/v1/status").status == 200


def test_a_runner_needs_a_cluster(fleet):
    node = fleet.make("alone", node__role="runner")
    assert b"first node has to keep its data" in node.run_setup("init", check=False).stderr
    assert not node.data.exists()
    assert node.start(wait=False).process.wait(30) == 2
    assert "the settings name no cluster to join" in node.log()
    del node.settings["node.role"]
    assert node.start(wait=False, env={"AGENT_NODE_ROLE": "spot"}).process.wait(30) == 2
    assert "AGENT_NODE_ROLE takes full or runner" in node.log()
    node.run_setup("join", fleet.first.addr, "--token", fleet.join_token,
                   env={"AGENT_NODE_ROLE": "runner"})
    assert "role = runner" in (node.dir / "agent/conf.d/cluster.conf").read_text()
