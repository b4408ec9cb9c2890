"""What an end sets off, and the delivery that started a run, outlive the run's node."""
import json
import sqlite3

import faults
from conftest import wait_for
from faults import open_outboxes, output, shell
from test_callbacks import Receiver, first_try, listed, run
from test_cluster import own_cluster
from test_replicas import copies
from test_triggers import ended_runs, runs_of

cluster = own_cluster  # a fixture
LATER = (503, {"Retry-After": "3600"}, b"")


def apply(c, name, script="true", **fields):
    faults.put_job(c["gamma"], name, shell(script, **fields))
    c.knows(name)


def entries(node, run_id):
    """Of the node's replica."""
    return [(e["kind"], e["state"], e.get("tries", 0))
            for e in copies(node)[run_id].get("outbox", {}).get("entries", [])]


def test_a_replica_works_off_the_outbox_of_a_dead_owner(cluster):
    c, receiver = cluster(("alpha", "gamma"), callbacks__allow_private="yes"), Receiver([LATER])
    a, g = c
    apply(c, "first", "echo result", callbacks=[{"url": receiver.url()}])
    apply(c, "other")
    apply(c, "both", triggers={"after": [{"jobs": ["first", "other"]}]})
    apply(c, "done", triggers={"after": [{"job": "first"}]})
    apply(c, "held", "cat", triggers={"after": [{"job": "first", "payload": "output"}]})
    g.cli("quota", "set", "held", "--queued", "1")
    g.cli("pause", "held")
    blocker = faults.trigger(g, "held")
    record = run(g, "first")
    first_try(g, record)
    wait_for(lambda: sorted(entries(a, record["id"])) == [
        ("callback", "waiting", 1), ("follower", "delivered", 0), ("follower", "waiting", 0),
        ("follower", "waiting", 0), ("follower", "waiting", 0)])  # the last is the pipeline's
    c.kill("gamma")

    wait_for(lambda: open_outboxes(a) == [record["id"]], 60)
    callback, = wait_for(lambda: listed(a, state="waiting"))
    assert (callback["id"], callback["tries"]) == (receiver.came[0][1]["webhook-id"], 1)
    a.cli("callback", "retry", callback["id"])
    a.cli("quota", "rm", "held")
    a.cli("resume", "held")
    run(a, "other")
    wait_for(lambda: open_outboxes(a) == [])
    first, second = (json.loads(body) for _, _, body in receiver.came)
    assert all(first[k] == second[k] for k in ("id", "source", "type", "time"))
    held, = (r for r in ended_runs(a, "held", 2) if r["id"] != blocker)
    assert output(a, held["id"]) == b"result\n"
    assert [len(runs_of(a, job)) for job in ("both", "done")] == [1, 1]

    # The owner returns two days later, without any mark, when the keys are forgotten.
    for node in c:
        with sqlite3.connect(node.data / "db" / "agent.db", timeout=10) as db:
            db.execute("DELETE FROM request_key")
            db.execute("DELETE FROM claim")
    with sqlite3.connect(g.data / "db" / "agent.db") as db:
        (text,), = db.execute("SELECT record FROM run WHERE outbox = 2")
        old = json.loads(text)
        for entry in old["outbox"]["entries"]:
            entry.update(ended_us=entry["ended_us"] - 2 * 86400 * 10**6, state="waiting")
        db.execute("UPDATE run SET record = ? WHERE outbox = 2", (json.dumps(old),))
    g.start()
    wait_for(lambda: open_outboxes(g) == [] and record["id"] in copies(g))
    run(g, "other")  # is stored after whatever the start has set off
    assert [len(runs_of(a, job)) for job in ("both", "done", "held")] == [1, 1, 2]
    receiver.close()


def test_a_replica_that_missed_a_mark_asks_the_owner(cluster):
    c, receiver = cluster(("alpha", "gamma"), callbacks__allow_private="yes"), Receiver()
    a, g = c
    apply(c, "first", callbacks=[{"url": receiver.url()}])
    run_id = run(g, "first")["id"]
    wait_for(lambda: entries(a, run_id) == [("callback", "delivered", 1)])
    stale = copies(a)[run_id]
    stale["outbox"]["version"] = 1
    stale["outbox"]["entries"][0].update(state="waiting", at_us=1)
    faults.kill_launcher(a)
    with sqlite3.connect(a.data / "db" / "agent.db") as db:
        db.execute("UPDATE copy SET record = ?, outbox = 2 WHERE outbox = 1", (json.dumps(stale),))
    a.start()
    wait_for(lambda: open_outboxes(a, "copy") == [])
    assert len(receiver.came) == 1
    receiver.close()


def test_callbacks_and_deliveries_move_when_their_node_leaves(cluster):
    c, receiver = cluster(callbacks__allow_private="yes"), Receiver([LATER] * 4)
    a, b, g = c
    apply(c, "hooked", "echo $HOOK_X_KIND; cat", callbacks=[{"url": receiver.url()}],
          triggers={"hooks": [{"name": "open", "verify": "none", "headers": ["X-Kind"]}]})
    apply(c, "url", "true", triggers={"hooks": [{"name": "in", "verify": "none"}]},
          trigger_options={"hook/in": {"format": "function_url"}})
    assert g.http("POST", "/v1/hooks/url/in/below", b"in an event").status == 200
    bodies = [b"", b"small", b"x" * 100_000, b"last"]
    for body in bodies:
        r = g.http("POST", "/v1/hooks/hooked/open?a=1&token=xyzzy", body, {"X-Kind": "push"})
        assert r.status == 202, r.body
    wait_for(lambda: [d["tries"] for d in listed(a)] == [1] * 4)

    def deliveries(node):
        found = node.http("GET", "/v1/deliveries").json()["deliveries"]
        return [{**node.http("GET", f"/v1/deliveries/{d['id']}").json(), "at": None} for d in found]
    before, waiting = deliveries(a), listed(a)
    assert [d["body"].encode() for d in before] == [*bodies[::-1], b"in an event"]
    assert (before[0]["query"], before[0]["headers"]["x-kind"]) == ("a=1", "push")
    a.cli("leave", "gamma", "--wait")
    assert g.process.wait(30) == 0
    c.nodes.pop("gamma").close()

    for node in (a, b):
        wait_for(lambda: deliveries(node) == before and listed(node) == waiting)
    for node, callback in zip((a, b, a, b), waiting):
        node.cli("callback", "retry", callback["id"])
    wait_for(lambda: len(listed(a, state="delivered")) == 4)
    for node in (a, b):
        again = node.cli("hook", "redeliver", before[0]["id"]).stdout.decode().strip()
        node.wait_run(again)
        assert output(node, again) == b"push\nlast"
    receiver.close()
