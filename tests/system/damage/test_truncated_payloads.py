"""No program starts on a payload that lost its second half on disk while its run waited."""
import json
import os

import pytest
from conftest import wait_until
from faults import kill_both, put_job, shell, trigger
from test_triggers import runs_of
from worker_jobs import Job

PAYLOAD = b"{}".ljust(400_000)  # its first half is JSON too


def truncate_and_resume(node, job, run):
    path = node.data / "spool" / run
    os.truncate(path, path.stat().st_size // 2)
    node.cli("resume", job)
    return node.wait_run(run, 30)


def assert_refused(record):
    assert (record["state"], record.get("reason")) == ("failed", "sandbox"), record
    assert "the payload is damaged" in record["detail"]


def put_paused_job(node, name, **fields):
    put_job(node, name, shell("wc -c", **fields))
    node.cli("pause", name)


def test_a_plain_run_and_its_repetition(shared_node, image):
    put_paused_job(shared_node, "plain")
    run = trigger(shared_node, "plain", PAYLOAD)
    assert_refused(truncate_and_resume(shared_node, "plain", run))
    assert b"damaged" in shared_node.cli("payload", run, check=False).stderr
    shared_node.cli("retry", "--new", run)
    (again,) = {r["id"] for r in runs_of(shared_node, "plain")} - {run}
    assert_refused(shared_node.wait_run(again))


@pytest.mark.parametrize("kind", ["python", "http"])
def test_a_worker(shared_node, kind):
    job = Job(shared_node, kind)
    shared_node.cli("pause", job.name)
    assert_refused(truncate_and_resume(shared_node, job.name, job.start(PAYLOAD)))


def test_a_step(shared_node, image):
    put_job(shared_node, "first", shell("cat"))
    put_paused_job(shared_node, "step", triggers={"after": [{"job": "first", "payload": "output"}]})
    trigger(shared_node, "first", PAYLOAD)
    (step,) = wait_until("the step waits", lambda: runs_of(shared_node, "step"))
    assert_refused(truncate_and_resume(shared_node, "step", step["id"]))


def test_the_lines_of_a_batch(shared_node, image):
    put_paused_job(shared_node, "map")
    lines = [{"batch": {"concurrency": 1}}, *[{"payload": "x" * 9000}] * 7]
    r = shared_node.http("POST", "/v1/jobs/map/batches", "\n".join(map(json.dumps, lines)),
                         {"Content-Type": "application/x-ndjson"})
    assert r.status == 202, r.body
    shared_node.stop()  # the node forgets the lines that it has read
    os.truncate(shared_node.data / "spool" / r.json()["id"], 30_000)
    shared_node.start()
    shared_node.cli("resume", "map")
    record = shared_node.wait_run(r.json()["id"])
    assert record["state"] == "failed" and "input file is damaged" in record["detail"], record


def test_a_run_on_a_node_without_a_replica(make_cluster):
    owner, _ = make_cluster(("owner", "other"), store__replicas=1)
    put_paused_job(owner, "far", require=["node.name=other"])
    assert_refused(truncate_and_resume(owner, "far", trigger(owner, "far", PAYLOAD)))


def test_a_replica_takes_over_a_run_whose_owner_lost_the_file(make_cluster):
    owner, other = make_cluster(("owner", "other"))
    put_paused_job(owner, "lost")
    run = trigger(owner, "lost", PAYLOAD)
    kill_both(owner)
    (owner.data / "spool" / run).unlink()
    owner.start().cli("resume", "lost")
    wait_until("the run succeeds", lambda: other.http(
        "GET", f"/v1/runs/{run}").json().get("state") == "succeeded", 90)
    assert int(other.cli("output", run).stdout) == len(PAYLOAD)
