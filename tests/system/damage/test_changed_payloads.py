"""No program starts on a payload in which a byte changed on disk while its run waited."""
import contextlib
import json
import sqlite3

from faults import put_job, shell, trigger
from test_triggers import runs_of


def put_paused_job(node, name, **fields):
    put_job(node, name, shell("head -c 11", **fields))
    node.cli("pause", name)


def change_file(node, run):
    path = node.data / "spool" / run
    path.write_bytes(path.read_bytes().replace(b"amount=1000", b"amount=9000"))


def assert_refused(node, job, run):
    node.cli("resume", job)
    record = node.wait_run(run)
    assert record["state"] == "failed" and "checksum is wrong" in record["detail"], record


def test_a_file_and_its_repetition(shared_node, image):
    put_paused_job(shared_node, "large")
    run = trigger(shared_node, "large", b"amount=1000".ljust(400_000))
    change_file(shared_node, run)
    assert_refused(shared_node, "large", run)
    assert shared_node.http("GET", f"/v1/runs/{run}/payload").status == 410
    shared_node.cli("retry", "--new", run)
    (again,) = {r["id"] for r in runs_of(shared_node, "large")} - {run}
    assert_refused(shared_node, "large", again)


def test_a_row_of_the_database(shared_node, image):
    put_paused_job(shared_node, "small")
    run = trigger(shared_node, "small", b"amount=1000")
    shared_node.stop()
    path = shared_node.data / "db/agent.db"
    with contextlib.closing(sqlite3.connect(path)) as db:
        db.execute("PRAGMA wal_checkpoint(TRUNCATE)")
    path.write_bytes(path.read_bytes().replace(b"amount=1000", b"amount=9000"))
    shared_node.start()
    assert_refused(shared_node, "small", run)


def test_the_lines_of_a_batch(shared_node, image):
    put_paused_job(shared_node, "map")
    lines = [{"batch": {"concurrency": 1}}, *[{"payload": "amount=1000".ljust(9000)}] * 7]
    batch = shared_node.http("POST", "/v1/jobs/map/batches", "\n".join(map(json.dumps, lines)),
                             {"Content-Type": "application/x-ndjson"}).json()["id"]
    shared_node.stop()  # the node forgets the lines that it has read
    change_file(shared_node, batch)
    shared_node.start()
    assert_refused(shared_node, "map", batch)


def test_a_run_on_another_node(make_cluster):
    owner, _ = make_cluster(("owner", "other"), store__replicas=1)
    put_paused_job(owner, "far", require=["node.name=other"])
    run = trigger(owner, "far", b"amount=1000".ljust(400_000))
    change_file(owner, run)
    assert_refused(owner, "far", run)
