"""A missing record does not mean that a run never ran: retention, snapshots and backups."""
import contextlib
import json
import os
import shutil
import signal
import sqlite3
import time

import faults
import pytest
from conftest import free_port, wait_until
from faults import put_job, shell, trigger
from test_backup import agent, places


def list_stored_ends(node):
    """The ids of the ended runs and replicas in the node's own store."""
    path = f"file:{node.data}/db/agent.db?mode=ro"
    with contextlib.closing(sqlite3.connect(path, uri=True)) as db:
        return {json.loads(record)["id"] for table in ("run", "copy")
                for record, in db.execute(f"SELECT record FROM {table} WHERE ended > 0")}


def await_deletion(nodes, run):
    wait_until("retention has deleted the run",
               lambda: all(n.http("GET", f"/v1/runs/{run}").status == 404 for n in nodes), 60, 0.2)


def push_out(nodes, run):
    """Large runs of the same job make retention by size delete the run."""
    for node in nodes:
        for _ in range(3):
            node.wait_run(trigger(node, "charge", os.urandom(1_000_000)))
    await_deletion(nodes, run)


def take_snapshot(node, path):
    """Of a running node, whose process stands still meanwhile."""
    pid = node.agent_pid()
    os.kill(pid, signal.SIGSTOP)
    try:
        shutil.copytree(node.data / "db", path, ignore=shutil.ignore_patterns("*-shm"))
    finally:
        os.kill(pid, signal.SIGCONT)


def revert(node, path):
    node.stop()
    owner = (node.data / "db").stat()
    shutil.rmtree(node.data / "db")
    shutil.copytree(path, node.data / "db")
    for file in [node.data / "db", *(node.data / "db").rglob("*")]:
        os.chown(file, owner.st_uid, owner.st_gid)
    node.start()


def back_up(node, path):
    assert agent("backup", path, "--images", *places(node)).returncode == 0


def restore(node, path):
    node.stop()
    shutil.rmtree(node.data)
    p = agent("restore", path, *places(node))
    assert p.returncode == 0, p.stderr
    node.start()
    return p.stdout.decode()


def read_stamp_us(node, name):
    """The time by which `name` has last stored a run, as far as the node knows."""
    rows = node.http("GET", "/v1/table?type=roster").json()["rows"]
    return next(row["value"].get("stored_us", 0) for row in rows if row["key"] == f"node:{name}")


def test_a_key_outlasts_its_run(node_with_image):
    node = node_with_image(store__retention_bytes="2MiB")
    put_job(node, "charge", shell("true"))
    run = trigger(node, "charge", key="order-7")
    node.wait_run(run)
    push_out([node], run)
    node.stop()
    node.start()
    headers = {"Content-Type": "application/octet-stream", "Idempotency-Key": "order-7"}
    again = node.http("POST", "/v1/jobs/charge/runs", b"", headers).json()
    assert (again["id"], again["state"], again["deleted"]) == (run, "succeeded", True)
    assert node.http("POST", "/v1/jobs/charge/runs", b"other", headers).status == 422


def test_a_node_that_returns_to_a_snapshot_is_refilled(make_cluster, tmp_path):
    kept, reverted = cluster = make_cluster(("kept", "reverted"), gossip__profile="local")
    put_job(kept, "plain", shell("true"))
    take_snapshot(reverted, tmp_path / "snapshot")
    snapshot_us = time.time_ns() // 1000
    runs = [node.wait_run(trigger(node, "plain"))["id"] for node in (kept, reverted) * 3]
    faults.await_copied_ends(kept, reverted)
    wait_until("the node has published that it stored runs",
               lambda: read_stamp_us(kept, "reverted") > snapshot_us, 30, 0.2)
    revert(reverted, tmp_path / "snapshot")
    wait_until("it has all runs again", lambda: list_stored_ends(reverted) >= set(runs), 60, 0.2)
    cluster.kill("kept")
    assert [reverted.run(run)["state"] for run in runs] == ["succeeded"] * len(runs)


@pytest.mark.parametrize("save, put_back", [(take_snapshot, revert), (back_up, restore)],
                         ids=["snapshot", "backup"])
def test_a_run_that_the_cluster_has_forgotten_is_lost(make_cluster, tmp_path, save, put_back):
    nodes = _, node = list(make_cluster(("kept", "old"), store__retention_bytes="2MiB"))
    put_job(node, "charge", shell("true"))
    node.cli("pause", "charge")
    run = trigger(node, "charge")
    save(node, tmp_path / "saved")
    node.cli("resume", "charge")
    assert node.wait_run(run)["state"] == "succeeded"
    push_out(nodes, run)
    put_back(node, tmp_path / "saved")
    record = node.wait_run(run)
    assert (record["state"], record["started_at"]) == ("lost", None)
    assert "backup or snapshot" in record["detail"]
    node.cli("failed", "retry", "--all")
    wait_until("the retry succeeds", lambda: node.run(run)["state"] == "succeeded")


def test_a_restore_says_what_will_run_again(node_with_image, tmp_path):
    node = node_with_image()
    back_up(node, tmp_path / "idle")
    put_job(node, "charge", shell("true"))
    for name, catch_up in ("report", "all"), ("sweep", "one"), ("ping", "none"):
        put_job(node, name, shell("true", triggers={
            "schedules": [{"cron": "0 3 29 2 *", "catch_up": catch_up}]}))
    node.cli("pause", "charge")
    runs = [trigger(node, "charge") for _ in range(3)]
    node.cli("submit", "--count", 200, "charge")
    back_up(node, tmp_path / "busy")
    said = restore(node, tmp_path / "busy")
    assert "3 unfinished runs will start" in said and "2 schedules will catch up" in said, said
    assert "batches with 200 runs in all" in said, said
    node.cli("resume", "charge")
    assert [node.wait_run(run)["state"] for run in runs] == ["succeeded"] * 3
    assert len(restore(node, tmp_path / "idle").splitlines()) == 1


def test_a_restore_names_the_jobs_that_take_mqtt_messages(node_with_image, tmp_path):
    node = node_with_image(mqtt__url=f"mqtt://127.0.0.1:{free_port()}")
    for name in "door", "removed":
        put_job(node, name, shell("true", triggers={"sensors": [{"mqtt": "a"}, {"mqtt": "b"}]}))
    put_job(node, "plain", shell("true"))
    node.http("DELETE", "/v1/jobs/removed")
    back_up(node, tmp_path / "backup")
    said = restore(node, tmp_path / "backup")
    assert "MQTT sensors: door. " in said and "another mqtt.session" in said, said
