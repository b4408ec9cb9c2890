"""The shared table among real agents: a row written on one appears on all, a node's own rows go
with it, what is the cluster's comes from the disk."""
import json
import shutil
import sqlite3
import time

from conftest import wait_for, wait_until
from faults import put_job
from members import cluster


def rows(node, kind=None):
    target = "/v1/table?limit=1000" + (f"&type={kind}" if kind else "")
    answer = node.http("GET", target)
    assert answer.status == 200, answer.body
    return json.loads(answer.body)["rows"]


def owners(node, kind):
    return {r["owner"] for r in rows(node, kind)}


def keys(node, kind):
    return {r["key"] for r in rows(node, kind)}


JOB = {"image": "lab/busybox:1", "command": ["true"]}


def test_three_agents(make_node):
    a, b, c = cluster(make_node, 3, gossip__profile="local")
    everybody = {"n0", "n1", "n2"}
    for node in a, b, c:
        def all_known(node=node):
            """everybody's facts and load are in the table"""
            return owners(node, "capability") == everybody and owners(node, "load") == everybody
        wait_for(all_known)

    # Written on one, seen on all; with its writer.
    put_job(a, "resize", JOB)
    for node in b, c:
        wait_for(lambda node=node: "resize" in keys(node, "job"))
        row = [r for r in rows(node, "job") if r["key"] == "resize"][0]
        assert row["owner"] == "" and row["writer"] == "n0"

    # The command line says the same.
    out = b.cli("table", "-t", "job").stdout.decode()
    assert "resize" in out and "cluster" in out
    assert json.loads(b.cli("table", "-o", "json", "-n", "2").stdout)["rows"]

    # One dies: a document that it misses, a row of its own that goes.
    c.kill()
    put_job(b, "crop", JOB)
    wait_for(lambda: "crop" in keys(a, "job"))

    def gone():
        """the dead node's own rows are gone"""
        return "n2" not in owners(a, "capability") and "n2" not in owners(b, "load")
    wait_for(gone, seconds=120)

    # It comes back, has from its disk what it had, and learns the rest.
    c.start()
    assert "resize" in keys(c, "job")
    wait_for(lambda: "crop" in keys(c, "job"))
    wait_for(lambda: owners(a, "capability") == everybody)


def test_kept_without_others(make_node):
    """A node that starts alone has the cluster's rows from its disk."""
    a, b = cluster(make_node, 2, gossip__profile="local")
    put_job(a, "resize", JOB)
    wait_for(lambda: "resize" in keys(b, "job"))
    a.stop()
    b.stop()
    b.start()
    assert "resize" in keys(b, "job")
    assert json.loads(b.http("GET", "/v1/table").body)["counts"]["job"] == 1


def test_a_new_disk_gets_all_documents(make_node):
    """A node without its disk hears from the others what it applied itself, too."""
    a, b = cluster(make_node, 2, gossip__profile="local")
    put_job(a, "mine", JOB)
    put_job(b, "theirs", JOB)
    wait_for(lambda: {"mine", "theirs"} <= keys(a, "job") & keys(b, "job"))
    a.stop()
    shutil.rmtree(a.data)
    a.settings["gossip.join"] = b.settings["gossip.listen"]
    a.start()
    for name in "theirs", "mine":
        wait_until("the document is there",
                   lambda name=name: a.http("GET", f"/v1/jobs/{name}").status == 200)


def test_a_lost_table_brings_nothing_back(make_node):
    """Without its table.db a node asks what became of its jobs; it does not tell what they were."""
    b = make_node(node__name="n0", gossip__profile="local")
    b.stop()
    b.start()  # a second start alone: it knows that nobody deleted anything before
    a = make_node(node__name="n1", gossip__profile="local",
                  gossip__join=b.settings["gossip.listen"])
    for name in "gone", "changed", "kept":
        put_job(a, name, JOB)
    wait_for(lambda: {"gone", "changed", "kept"} <= keys(b, "job"))
    a.stop()
    assert b.http("DELETE", "/v1/jobs/gone").status in (200, 204)
    put_job(b, "changed", {**JOB, "command": ["false"]})
    for path in (a.data / "db").glob("table.db*"):
        path.unlink()
    a.start()

    def same():
        """both say the same of all jobs"""
        if a.http("GET", "/v1/jobs/gone").status != 404 or "gone" in keys(b, "job"):
            return False
        return all(n.http("GET", "/v1/jobs/changed").json()["command"] == ["false"]
                   for n in (a, b))
    wait_for(same)
    time.sleep(1)
    assert same() and keys(a, "job") == {"changed", "kept"}


def test_jobs_that_cannot_be_read_at_the_start_are_told_later(node):
    """As when the disk fails a read just then, and release 0.3.0 was cut off between its writes of
    the store and the table."""
    put_job(node, "kept", JOB)
    node.stop()
    with sqlite3.connect(node.data / "db/table.db") as db:
        assert db.execute("DELETE FROM row WHERE key = CAST('kept' AS BLOB)").rowcount == 1
        assert db.execute("DELETE FROM life WHERE name = 'has_documents'").rowcount == 1

    def rename(old, new):
        with sqlite3.connect(node.data / "db/agent.db", timeout=10) as db:
            db.execute(f"ALTER TABLE job RENAME COLUMN {old} TO {new}")
    rename("created", "gone")
    node.start()
    wait_for(lambda: "jobs to share them with the cluster" in node.log())
    rename("gone", "created")
    wait_for(lambda: keys(node, "job") == {"kept"})


def test_limits_of_the_view(node):
    assert node.http("GET", "/v1/table?type=nonsense").status == 400
    assert node.http("GET", "/v1/table?after=nonsense").status == 400
    assert node.http("GET", "/v1/table?limit=0").status == 400
    put_job(node, "j1", JOB)
    put_job(node, "j2", JOB)
    page = json.loads(node.http("GET", "/v1/table?type=job&limit=1").body)
    assert [r["key"] for r in page["rows"]] == ["j1"]
    rest = json.loads(node.http("GET", f"/v1/table?type=job&limit=1&after={page['next']}").body)
    assert [r["key"] for r in rest["rows"]] == ["j2"] and "next" not in rest
    text = node.http("GET", "/metrics").body.decode()
    assert 'agent_table_rows{type="job"} 2' in text
