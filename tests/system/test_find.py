"""Runs are found by node, time, trigger, reason, label and id, also when their node is dead."""
import contextlib
import sqlite3

import pytest

import faults
from conftest import wait_until
from test_batches import batch, ended
from test_cluster import own_cluster  # noqa: F401 (a fixture)
from test_triggers import put


def find(node, query):
    r = node.http("GET", f"/v1/runs?{query}")
    assert r.status == 200, r.body
    return r.json()


def ids(node, query):
    return [r["id"] for r in find(node, query)["runs"]]


def counts(node, query):
    return {k: v for k, v in find(node, f"counts=true&limit=1&{query}")["counts"].items() if v}


def test_filters(node_with_image):
    node = node_with_image(node__name="here")
    put(node, "a", 'eval "$(cat)"', retries={"max": 0},
        triggers={"schedules": [{"name": "never", "cron": "0 0 29 2 *"}]})
    good = node.submit("a", "-l", "user=7", "-l", "team=x y", "-d", "true")
    bad = node.submit("a", "-l", "user=77", "-d", "exit 3")
    slow = node.submit("a", "-t", "1s", "-l", 'note="user":"7"', "-d", "exec sleep 9")
    fired = node.http("POST", "/v1/triggers/fire/a/never").json()["id"]
    slow_at = [node.wait_run(run) for run in (good, bad, fired, slow)][-1]["created_at"]
    waits = node.submit("a", "-l", "user=7", "--delay", "1h")
    for query, expected in {
        "label=user%3D7": [waits, good],
        "label=user": [waits, bad, good],
        "label=user%3D7&label=team%3Dx+y": [good],
        "label=user&state=failed,queued": [waits, bad],
        f"label=user&limit=1&after={waits}": [bad],
        "label=ser": [],
        "reason=timeout": [slow],
        "trigger=schedule": [fired],
        "trigger=never&job=a": [fired],
        "trigger=never&job=b": [],
        "node=here": [fired, slow, bad, good],
        "node=there": [],
        f"since={slow_at}": [waits, fired, slow],
        f"until={slow_at}&job=a": [bad, good],
        "until=1h": [],
        "since=2020-01-01&reason=exit": [fired, bad, good],
        f"id={bad[:20].lower()}": [bad],
        f"id={bad}": [bad],
    }.items():
        assert ids(node, query) == expected, query
    assert find(node, "label=user&limit=2")["next"] == bad
    assert find(node, "label=user&limit=3")["next"] is None
    assert counts(node, "label=user") == {"queued": 1, "succeeded": 1, "failed": 1}
    assert node.cli("runs", "--on", "here", "-l", "user", "--count", "-q").stdout == b"2\n"
    assert node.cli("runs", "--reason", "timeout", "--since", "1h", "--count").stdout.split() == \
        b"STATE RUNS timed_out 1 all 1".split()


@pytest.mark.parametrize("query, says", [
    ("reason=tired", "'tired' is not a reason; the reasons are exit, signal, oom"),
    ("since=soon", "'since' is not a time"),
    ("id=!", "'id' is not the beginning"),
    ("parent=7", "'parent' is not a run's id"),
    ("&".join(["label=a"] * 5), "four times at most"),
])
def test_a_bad_filter_is_named(shared_node, query, says):
    r = shared_node.http("GET", f"/v1/runs?{query}")
    assert r.status == 400 and says in r.json()["detail"], r.body


def test_runs_that_were_stored_without_cards(node_with_image):
    """As release 0.2.0 leaves the file."""
    node = node_with_image()
    put(node, "a", "true", labels={"k": "v"})
    b = ended(node, batch(node, "a", {"count": 300}, "application/json"))
    assert counts(node, "label=k") == {"succeeded": 300}
    node.stop()
    with contextlib.closing(sqlite3.connect(node.data / "db/agent.db")) as db:
        db.execute("DROP TABLE card")
    node.start()
    wait_until("all can be searched", lambda: not find(node, "label=k").get("partial"))
    assert counts(node, "label=k&batch=any") == {"succeeded": 300}
    assert counts(node, f"batch={b['id']}") == {"succeeded": 300}


def test_runs_of_a_dead_node_are_listed_and_counted_once(own_cluster):
    a, b, g = c = own_cluster(store__replicas=3)
    put(a, "j", "true", labels={"k": "v"}, require=["node.name=gamma"])
    c.knows("j")
    runs = sorted((faults.trigger(node, "j") for node in (a, g, g, b) * 3), reverse=True)
    for run in runs:
        a.wait_run(run)
    assert counts(b, "node=gamma&job=j") == {"succeeded": 12}
    faults.await_copied_ends(a, b)
    c.kill("gamma")
    assert ids(a, "job=j") == runs
    assert ids(b, "label=k&limit=5") + ids(b, f"label=k&after={runs[4]}") == runs
    assert counts(b, "node=gamma&job=j") == {"succeeded": 12}
