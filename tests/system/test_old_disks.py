"""A node returns with a disk that is older than the cluster: after weeks, or from a backup."""
import contextlib
import json
import shutil
import sqlite3
import subprocess
import time

import pytest

import faults
from cluster import Cluster
from conftest import AGENT, let_in, wait_until
from faults import shell
from members import key, key_file

DAY_MS = 86_400_000


@contextlib.contextmanager
def table_of(node):
    """Stops the node, and opens its table.db."""
    if node.process.poll() is None:
        assert node.stop() == 0
    with contextlib.closing(sqlite3.connect(node.data / "db/table.db")) as db, db:
        yield db


def set_life(node, created_days_ago, alive_days_ago):
    """Dates the beginning of the node's table, and when it was last in step with its cluster."""
    with table_of(node) as db:
        db.executemany("REPLACE INTO life VALUES (?, unixepoch() * 1000 - ?)", [
            ("created_ms", created_days_ago * DAY_MS), ("alive_ms", alive_days_ago * DAY_MS)])
        db.execute("REPLACE INTO life VALUES ('alone', 0)")


def names(node, kind):
    return sorted(item["name"] for item in node.http("GET", f"/v1/{kind}").json()[kind])


def wait_settled(node):
    wait_until("the node knows what the cluster has deleted",
               lambda: node.http("GET", "/v1/table?limit=1").json()["sizes"]["settled"])


def ended_copies(node, job):
    uri = f"file:{node.data}/db/agent.db?mode=ro"
    with contextlib.closing(sqlite3.connect(uri, uri=True)) as db:
        records = db.execute("SELECT record FROM copy WHERE ended").fetchall()
    return sum(json.loads(record).get("job") == job for (record,) in records)


@pytest.fixture
def secret_cluster(tmp_path):
    secrets = key_file(let_in(tmp_path), "secrets.key", key())
    with contextlib.ExitStack() as made:
        def make(*members):
            c = made.enter_context(contextlib.closing(Cluster(members, secrets__key_file=secrets)))
            c.whole()
            return c
        yield make


def as_of_0_3(node):
    """That release did not note that its table has all documents."""
    with table_of(node) as db:
        assert db.execute("DELETE FROM life WHERE name = 'has_documents'").rowcount == 1


def lose_rows(node, *jobs):
    with table_of(node) as db:
        for job in jobs:
            assert db.execute("DELETE FROM row WHERE key = ?", [job.encode()]).rowcount == 1


def command_of(node, job, revision=""):
    r = node.http("GET", f"/v1/jobs/{job}" + (revision and f"?revision={revision}"))
    return r.json()["command"][-1] if r.status == 200 else r.status


@contextlib.contextmanager
def set_back(node, name):
    """The database is afterwards as it was before: a crash came before its writes were durable."""
    assert node.stop() == 0
    before = {path: path.read_bytes() for path in (node.data / "db").glob(name + "*")}
    yield node.start()
    assert node.stop() == 0
    for path in (node.data / "db").glob(name + "*"):
        if path in before:
            path.write_bytes(before[path])
        else:
            path.unlink()


@pytest.mark.parametrize("behind", ["agent.db", "table.db"])
def test_after_a_crash_the_table_says_which_documents_exist(node, behind):
    for name in "deleted", "changed", "given-up":
        faults.put_job(node, name, shell("first"))
    with set_back(node, behind):
        node.cli("jobs", "rm", "deleted")
        for name in "changed", "added":
            faults.put_job(node, name, shell("second"))
    lose_rows(node, "given-up")  # as a node does that was away for weeks: no tombstone
    node.start()
    expected = {"agent.db": [404, "second", "second", 404],
                "table.db": ["first", "first", 404, 404]}[behind]
    wait_until("the store has followed the table", lambda: expected == [
        command_of(node, name) for name in ("deleted", "changed", "added", "given-up")])
    assert command_of(node, "changed", "1") == "first"
    assert b"given-up" not in node.cli("table", "-t", "job", "-q").stdout


def test_documents_that_0_3_had_only_in_its_store_move_to_the_table(node):
    faults.put_job(node, "changed", shell("first"))
    with set_back(node, "table.db"):
        for name in "changed", "added":
            faults.put_job(node, name, shell("second"))
    as_of_0_3(node)
    node.start()
    wait_until("the table has them", lambda: {"changed": 2, "added": 1} == {
        row["key"]: row["value"]["revision"]
        for row in node.http("GET", "/v1/table?type=job").json()["rows"]})
    lose_rows(node, "added")  # it is moved only once
    node.start()
    wait_until("the job is gone", lambda: names(node, "jobs") == ["changed"])
    assert [command_of(node, "changed", r) for r in ("1", "2")] == ["first", "second"]


@pytest.mark.parametrize("upgraded", [False, True])
def test_a_node_that_was_away_for_weeks_revives_nothing(secret_cluster, upgraded):
    c = secret_cluster("alpha", "away")
    alpha, away = c
    for name in "kept", "retired":
        faults.put_job(alpha, name, shell("true"))
        alpha.cli("secret", "set", name, stdin=b"value")
    set_life(away, 60, 30)
    if upgraded:  # with a document that only the store has
        as_of_0_3(away)
        with contextlib.closing(sqlite3.connect(away.data / "db/agent.db")) as store, store:
            store.execute("INSERT INTO job(name, revision, created, updated, deleted)"
                          " VALUES ('unsent', 1, 1, 1, 0)")
            store.execute("INSERT INTO job_revision(name, revision, created, document) SELECT"
                          " 'unsent', 1, 1, replace(document, 'kept', 'unsent')"
                          " FROM job_revision WHERE name = 'kept'")
    alpha.cli("jobs", "rm", "retired")
    alpha.cli("secret", "rm", "retired")
    set_life(alpha, 60, 0)
    with table_of(alpha) as db:
        assert db.execute("DELETE FROM row WHERE deleted").rowcount == 2  # they have expired
    away.start()
    with contextlib.closing(sqlite3.connect(away.data / "db/agent.db", timeout=20)) as store:
        store.execute("BEGIN IMMEDIATE")  # a slow disk: the job's deletion waits
        alpha.start()
        wait_settled(away)
        time.sleep(0.6)  # the node imports its store's documents meanwhile, if it may
    faults.put_job(away, "later", shell("true"))  # what it revived would arrive before this
    for node in c:
        wait_until("only what was not deleted is there", lambda: (
            names(node, "jobs"), names(node, "secrets")) ==
            (["kept", "later"] + ["unsent"] * upgraded, ["kept"]))
    assert "job 'retired' is at revision" not in alpha.log().split("job 'retired' is deleted")[1]


def test_a_new_cluster_does_not_wipe_a_node_that_is_restored_into_it(secret_cluster):
    (old,) = secret_cluster("old")
    faults.put_job(old, "nightly", shell("true"))
    old.cli("pause", "nightly")
    old.cli("secret", "set", "db", stdin=b"value")
    set_life(old, 60, 30)
    (new,) = secret_cluster("new")
    set_life(new, 1, 0)
    new.start()
    old.settings["gossip.join"] = new.settings["gossip.listen"]
    old.start()
    wait_settled(old)
    for node in old, new:
        wait_until("the old node's rows are there", lambda: (
            names(node, "jobs"), names(node, "secrets"),
            node.cli("table", "-t", "pause", "-q").stdout.count(b"nightly")) ==
            (["nightly"], ["db"], 1))


def test_runs_that_ended_after_a_backup_are_not_executed_again(secret_cluster, image_tar, tmp_path):
    c = secret_cluster("alpha", "beta").ready(image_tar, ["alpha", "beta"])
    alpha, beta = c
    places = [f"--node.data_dir={alpha.data}", "--node.user=nobody"]
    faults.put_job(alpha, "pay", shell("cat /proc/sys/kernel/random/uuid -"))
    alpha.cli("pause", "pay")
    runs = [faults.trigger(alpha, "pay", b"x" * size) for size in (0, 10, 5000, 300_000)]
    subprocess.run([AGENT, "backup", tmp_path / "backup", "--images", *places], check=True)
    alpha.cli("resume", "pay")
    ends = [alpha.wait_run(run)["ended_at"] for run in runs]
    outputs = [faults.output(alpha, run) for run in runs]
    alpha.cli("pause", "pay")  # a node waits 3 s at most for the holders' answers
    wait_until("beta has the ends", lambda: ended_copies(beta, "pay") == len(runs))
    assert alpha.stop() == 0
    shutil.rmtree(alpha.data)
    subprocess.run([AGENT, "restore", tmp_path / "backup", *places], check=True)
    alpha.settings["gossip.join"] = beta.settings["gossip.listen"]
    alpha.start()
    c.whole()
    for node in c:
        assert [node.wait_run(run)["ended_at"] for run in runs] == ends
        wait_until("the outputs are back", lambda: outputs == [
            node.http("GET", f"/v1/runs/{run}/output").body for run in runs])
        listed = node.http("GET", "/v1/runs?job=pay&state=succeeded").json()["runs"]
        assert sorted(run["id"] for run in listed) == sorted(runs)
