"""Deleting a paused job and cancelling all runs of a job start none of its waiting runs."""
from conftest import ENDED, wait_until
from faults import PAUSE, put_job, shell, trigger

DELETED = "its job was deleted while it was paused"


def await_ends(node, job, count):
    def ended():
        runs = node.http("GET", f"/v1/runs?job={job}&limit=1000").json()["runs"]
        return len(runs) == count and all(r["state"] in ENDED for r in runs) and runs
    return wait_until("all runs have ended", ended, 40)


def test_a_paused_job_is_deleted_while_a_node_is_away(make_cluster):
    cluster = make_cluster(store__replicas=1)
    a, b, g = cluster
    put_job(a, "held", shell("true"))
    a.cli("pause", "held")
    old = [trigger(node, "held") for node in (a, b, g)]
    g.stop()
    b.cli("jobs", "rm", "held")
    put_job(b, "held", shell("true"))
    assert b.wait_run(trigger(b, "held"))["state"] == "succeeded"
    g.start()
    assert [(r["state"], r["detail"], r["started_at"]) for r in await_ends(g, "held", 4)
            if r["id"] in old] == [("cancelled", DELETED, None)] * 3

    a.cli("retry", old[0])
    again = a.cli("retry", "--new", "-q", old[1]).stdout.decode().strip()
    assert [a.wait_run(run)["state"] for run in (old[0], again)] == ["succeeded"] * 2


def test_a_cancel_of_all_runs_frees_no_permit_for_another_node(make_cluster):
    a, b, g = make_cluster()
    for turn in range(5):
        job = f"one-{turn}"
        put_job(a, job, shell(f"exec {PAUSE}", concurrency=1))
        first = trigger(a, job)
        wait_until("the first runs", lambda: a.run(first)["state"] == "running")
        for node in [a] * 30 + [b, g]:
            trigger(node, job, key=None)
        for node in b, g:
            node.http("POST", f"/v1/jobs/{job}/batches", {"count": 20})
        a.cli("cancel", "--all", "-j", job)
        wait_until("all have ended", lambda: not a.http(
            "GET", f"/v1/runs?job={job}&state=queued,placed,preparing,running").json()["runs"])
        runs = a.http("GET", f"/v1/runs?job={job}&limit=1000").json()["runs"]
        assert [r["id"] for r in runs if r["placed_at"] and "batch" not in r] == [first]
