"""An end that was told stands, and a cancel holds when the run's owner is away."""
import hashlib
import json
import sqlite3
from urllib.parse import quote

import faults
from conftest import wait_for
from faults import PAUSE, shell
from members import wait_states
from test_cluster import own_cluster
from test_replicas import copies, rows

cluster = own_cluster  # a fixture
TWO = ("alpha", "gamma")


def own(node):
    """{run id: record} of the runs that a node owns."""
    records = [json.loads(r[0]) for r in rows(node, "SELECT record FROM run")]
    return {r["id"]: r for r in records}


def delayed(node, job):
    r = node.http("POST", f"/v1/jobs/{job}/runs?spec=" + quote(json.dumps({"delay": "1h"})))
    assert r.status == 202, r.body
    return r.json()["id"]


def test_an_end_that_only_the_second_replica_had_keeps_its_output(cluster):
    """The first replica takes the run over, and learns of the end from the second."""
    c = cluster(store__replicas=3)
    a, b, g = c
    faults.put_job(g, "say", shell(f"{PAUSE}; echo done", retries={"max": 3, "delay": "1h"},
                                   require=["node.name=gamma"]))
    run = faults.trigger(g, "say")
    wait_for(lambda: all(copies(n)[run]["state"] == "running" for n in (a, b)))
    alpha = int.from_bytes(hashlib.sha256(b"alpha").digest()[:4], "big")
    first = a if copies(a)[run]["holders"][0] == alpha else b
    (record, key), = rows(first, "SELECT record, id FROM copy WHERE record ->> 'job' = 'say'")
    faults.go_on([g])
    wait_for(lambda: all(copies(n)[run]["state"] == "succeeded" for n in (a, b)))
    with sqlite3.connect(first.data / "db" / "agent.db", timeout=10) as db:  # it missed the end
        db.execute("UPDATE copy SET ended = 0, record = ? WHERE id = ?", (record, key))
        db.execute("DELETE FROM body WHERE id = ?", (key,))
    c.kill("gamma")
    wait_for(lambda: first.run(run)["state"] == "succeeded", 40)
    wait_for(lambda: first.http("GET", f"/v1/runs/{run}/output").body == b"done\n", 10)


def test_ends_that_no_replica_had_stand_when_their_owner_returns(cluster):
    c = cluster(TWO)
    a, g = c
    faults.put_job(g, "once", shell(f"{PAUSE}; true", retries={"max": 0},
                                    require=["node.name=gamma"]))
    once, late = faults.trigger(g, "once"), delayed(g, "once")
    wait_for(lambda: copies(a)[once]["state"] == "running")
    before = rows(a, "SELECT record, id FROM copy WHERE ended = 0")
    faults.go_on([g])
    assert g.wait_run(once)["state"] == "succeeded"
    assert g.http("POST", f"/v1/runs/{late}/cancel").json()["state"] == "cancelled"
    wait_for(lambda: not rows(a, "SELECT 1 FROM copy WHERE ended = 0"))
    faults.kill_launcher(g)
    with sqlite3.connect(a.data / "db" / "agent.db", timeout=10) as db:  # as after a split
        db.executemany("UPDATE copy SET ended = 0, record = ? WHERE id = ?", before)
    wait_for(lambda: [own(a).get(run, {}).get("state") for run in (once, late)] ==
             ["lost", "queued"], 40)
    g.start()
    wait_for(lambda: [n.run(run)["state"] for n in c for run in (once, late)] ==
             ["succeeded", "cancelled"] * 2 and late not in own(a), 40)


def test_runs_are_cancelled_just_after_their_owner_has_stopped(cluster):
    c = cluster(TWO)
    a, g = c
    for job in ("late", "other"):
        faults.put_job(g, job, shell("true"))
    c.knows("late")
    runs, other = [delayed(g, "late") for _ in range(10)], delayed(g, "other")

    def list_absent():
        """The nodes whose runs alpha covers, as it tells the coordinator of a cancel."""
        return a.http("POST", "/v1/jobs/idle/cancel", headers={"Agent-Hop": "1"}).json()["absent"]
    assert list_absent() == []
    assert g.stop() == 0
    wait_states(a, {"gamma": "left"})
    assert list_absent() == ["gamma"]
    assert a.http("POST", f"/v1/runs/{runs[0]}/cancel").json()["state"] == "cancelled"
    p = a.cli("cancel", "--all", "-j", "late", check=False)  # gamma may have further runs
    assert (p.returncode, p.stdout) == (1, b"job/late: 9 runs cancelled\n")
    g.start()
    wait_for(lambda: not own(g).keys() & set(runs))
    wait_for(lambda: {n.run(run)["state"] for n in c for run in runs} == {"cancelled"})
    assert a.run(other)["state"] == "queued"


def test_the_cancel_of_a_deleted_job_says_whether_to_repeat_it(cluster):
    c = cluster(TWO)
    a, g = c
    faults.put_job(g, "old", shell("true"))
    c.knows("old")
    run = delayed(g, "old")
    a.cli("jobs", "rm", "old")
    faults.kill_launcher(g)

    def cancel():
        p = a.cli("cancel", "--all", "-j", "old", check=False)
        is_done = b"were cancelled on the nodes that hold replicas" in p.stderr
        assert is_done or b"repeat the command" in p.stderr, p.stderr
        return is_done
    wait_for(cancel, 40)
    assert a.wait_run(run)["state"] == "cancelled"
    assert a.cli("cancel", "--all", "-j", "old", check=False).stdout == \
        b"job/old: 0 runs cancelled\n"
