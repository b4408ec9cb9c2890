"""Jobs whose queue is held: `agent pause`, `agent resume`."""
import time

from conftest import wait_until
from test_triggers import paused_of, put
from test_triggers_cluster import known_everywhere, own_cluster  # noqa: F401 (a fixture)


def submit(node, job):
    r = node.http("POST", f"/v1/jobs/{job}/runs", b"")
    assert r.status == 202, r.body
    return r.json()


def state(node, run):
    return node.http("GET", f"/v1/runs/{run['id']}").json()["state"]


def test_what_comes_waits_over_a_restart(node_with_image):
    node = node_with_image()
    put(node, "resize", "true")
    put(node, "other", "true")
    assert node.cli("pause", "resize").stdout == b"job/resize paused\n"
    runs = [submit(node, "resize") for _ in range(3)]
    assert {r["detail"] for r in runs} == {"the job's queue is paused"}
    assert node.wait_run(submit(node, "other")["id"])["state"] == "succeeded"
    node.kill()
    node.start()
    put(node, "resize", "echo again")  # another revision
    runs.append(submit(node, "resize"))
    time.sleep(1)
    assert {state(node, r) for r in runs} == {"queued"}
    assert node.http("GET", "/v1/jobs/resize").json()["queue_paused"] is True
    assert b"paused" in node.cli("explain", runs[0]["id"]).stdout
    document = node.cli("inspect", "resize", "-o", "json").stdout
    node.cli("apply", "-f", "-", stdin=document)  # what was read can be put back
    r = node.http("POST", "/v1/jobs/resize/resume", b"")
    assert r.json()["paused"] is False
    assert {node.wait_run(r["id"])["state"] for r in runs} == {"succeeded"}
    assert "queue_paused" not in node.http("GET", "/v1/jobs/resize").json()


def test_triggers_are_held_by_themselves(node_with_image):
    node = node_with_image()
    put(node, "tick", "true", triggers={"schedules": [{"name": "s", "cron": "0 0 1 1 *"}]})
    node.cli("pause", "tick")
    assert paused_of(node, "tick") == set()
    node.cli("resume", "tick")
    node.cli("pause", "--triggers", "tick")
    assert paused_of(node, "tick") == {"schedule/s"}
    put(node, "tick", "true")  # no triggers any more
    run = submit(node, "tick")
    assert run["detail"] == "the job's queue is paused"
    # A new job of that name knows nothing of it.
    assert node.http("DELETE", "/v1/jobs/tick").status == 204
    put(node, "tick", "true")
    assert node.wait_run(submit(node, "tick")["id"])["state"] == "succeeded"
    p = node.cli("pause", "nosuch", check=False)
    assert p.returncode == 1 and b"there is no job 'nosuch'" in p.stderr


def test_held_on_every_node(own_cluster):  # noqa: F811
    c = own_cluster()
    put(c["alpha"], "tick", "true")
    known_everywhere(c, "tick")
    c["beta"].cli("pause", "tick")
    wait_until("all nodes know it", lambda: all(
        n.http("GET", "/v1/jobs/tick").json().get("queue_paused") for n in c))
    runs = [(n, submit(n, "tick")) for n in c]
    time.sleep(1)
    assert {state(n, r) for n, r in runs} == {"queued"}
    wait_until("others' runs are counted", lambda: b", 3 runs wait" in
               c["alpha"].cli("pause", "tick").stdout)
    c.kill("beta")  # who paused it; its run waits at its heir
    wait_until("all wait still", lambda: [
        r["state"] for r in c["alpha"].http("GET", "/v1/runs?job=tick").json()["runs"]
    ] == ["queued"] * 3)
    c["alpha"].cli("resume", "tick")
    for _, r in runs:
        assert c["alpha"].wait_run(r["id"])["state"] == "succeeded"
