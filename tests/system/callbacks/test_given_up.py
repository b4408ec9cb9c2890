"""No call-back is lost in silence: it reaches its receiver, or shows as given up."""
import json
import sqlite3

import faults
import pytest
from conftest import wait_until
from members import metric
from test_callbacks import (Receiver, change_entry, first_try, listed, multiply, put, run,
                            wait_state)
from test_replicas import copies, rows

LATER = (503, {"Retry-After": "80000"}, b"")
DROPPED = 'agent_callbacks_total{state="dropped"}'


@pytest.fixture
def receiver():
    made = Receiver()
    yield made
    made.close()


@pytest.fixture
def node(node_with_image):
    return node_with_image(callbacks__allow_private="yes")


def list_problems(node):
    problems = node.http("GET", "/v1/problems").json()["problems"]
    return [(p["code"], p.get("id")) for p in problems if p["code"].startswith("callback")]


def make_due(node):
    """The time of the stopped node's waiting call-backs has come."""
    with sqlite3.connect(node.data / "db" / "agent.db") as db:
        db.execute("UPDATE run SET record = json_set(record, '$.outbox.entries[0].at_us', 1)"
                   " WHERE outbox = 2")


def test_the_real_end_after_lost_is_no_repeat(make_cluster, receiver):
    a, g = make_cluster(("alpha", "gamma"), callbacks__allow_private="yes")
    receiver.answers = [LATER]
    faults.put_job(g, "once", faults.shell(
        f"{faults.PAUSE}; true", retries={"max": 0}, require=["node.name=gamma"],
        callbacks=[{"url": receiver.url()}]))
    run_id = faults.trigger(g, "once")
    wait_until("the replica runs", lambda: copies(a)[run_id]["state"] == "running")
    before = rows(a, "SELECT record, id FROM copy WHERE ended = 0")
    faults.go_on([g])
    first_try(g, {"id": run_id})
    wait_until("the replica has the try", lambda: copies(a)[run_id].get("outbox", {}).get(
        "entries", [{}])[0].get("tries"))
    faults.kill_launcher(g)
    with sqlite3.connect(a.data / "db" / "agent.db", timeout=10) as db:  # as after a split
        db.executemany("UPDATE copy SET ended = 0, outbox = 0, record = ? WHERE id = ?", before)
    receiver.wait(2, 60)
    make_due(g)
    g.start()
    events = [(h["webhook-id"], json.loads(body)) for _, h, body in receiver.wait(3, 60)]
    assert [(i, e["id"], e["type"]) for i, e in events[1:]] == [
        (f"{run_id}.1.0.lost", f"{run_id}.1.0.lost", "agent.run.lost"),
        (f"{run_id}.1.0", f"{run_id}.1.0", "agent.run.succeeded")]


def test_a_call_back_that_is_given_up_shows_until_it_is_sent_again(node, receiver):
    receiver.answers = [500, 500]
    put(node, "work", {"url": receiver.url()}, script="exit 1")
    record = run(node, "work", want="failed")
    first_try(node, record)
    node.stop()
    change_entry(node, tries=9, at_us=0)
    node.start()
    callback = wait_state(node, record["id"], "failed")
    assert metric(node, 'agent_callbacks_total{state="failed"}') == 1
    wait_state(node, run(node, "work", want="failed")["id"], "delivered")
    for _ in "now", "after a restart":
        wait_until("it is listed",
                   lambda: list_problems(node) == [("callback_given_up", record["id"])])
        assert node.run(record["id"])["callbacks_given_up"] == 1
        node.stop()
        node.start()
    assert b"1 given up" in node.cli("inspect", record["id"]).stdout
    wait_state(node, record["id"], "failed")
    assert b"work has call-backs that were given up" in node.cli("status", check=False).stdout
    assert callback["webhook_id"] == receiver.came[0][1]["webhook-id"] != callback["id"]
    node.cli("callback", "retry", callback["webhook_id"])
    wait_state(node, record["id"], "delivered")
    assert list_problems(node) == []
    wait_until("the record is clean", lambda: "callbacks_given_up" not in node.run(record["id"]))


def test_a_call_back_without_its_document_shows(node, receiver):
    receiver.answers = [LATER]
    put(node, "work", {"url": receiver.url()})
    record = run(node, "work")
    first_try(node, record)
    node.stop()
    change_entry(node, place=1)  # the document has no such receiver
    node.start()
    wait_until("the record says it", lambda: node.run(record["id"]).get("callbacks_given_up") == 1)
    assert metric(node, DROPPED) == 1
    assert list_problems(node) == [("callback_given_up", record["id"])]
    put(node, "work")
    assert list_problems(node) == []


def test_call_backs_that_a_full_outbox_drops_show(node, receiver):
    receiver.answers = [LATER] * 24
    put(node, "work", *[{"url": receiver.url(f"/{i}")} for i in range(8)], script="exit 1")
    run_id = run(node, "work", want="failed")["id"]
    for ends in 2, 3:
        node.cli("retry", run_id)
        receiver.wait(8 * ends)
    (text,), = rows(node, "SELECT record FROM run")
    kept = [e for e in json.loads(text)["outbox"]["entries"] if e["kind"] == "callback"]
    assert node.run(run_id)["callbacks_given_up"] == metric(node, DROPPED) == 24 - len(kept) > 0
    assert ("callback_given_up", run_id) in list_problems(node)


def test_call_backs_beyond_the_memory_wait_on_disk(node, receiver):
    receiver.answers = [LATER]
    put(node, "work", {"url": receiver.url()})
    first_try(node, run(node, "work"))
    node.stop()
    multiply(node, 10499)
    node.start()
    wait_until("all are counted", lambda: (metric(node, "agent_callbacks_waiting"),
                                           metric(node, "agent_callbacks_backlog")) == (10500, 500))
    assert ("callback_backlog", None) in list_problems(node)
    wait_state(node, run(node, "work")["id"], "delivered")

    node.stop()
    make_due(node)
    node.start()
    wait_until("all are sent", lambda: not faults.open_outboxes(node), 120, 0.5)
    assert len({h["webhook-id"] for _, h, _ in receiver.came}) == 10501
    assert len(receiver.came) == 10502 and metric(node, DROPPED) == 0
    assert listed(node, state="waiting") == [] == list_problems(node)
