"""Runs know what caused them and what came of them, and hand a trace on."""
import json

import pytest

import faults
from conftest import wait_until
from test_batches import batch, ended, output
from test_callbacks import receiver  # noqa: F401 (a fixture)
from test_cluster import own_cluster  # noqa: F401 (a fixture)
from test_triggers import put, runs_of

TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"
PARENT = f"00-{TRACE}-00f067aa0ba902b7-01"
SAY = 'echo "${TRACEPARENT-none}" $TRACESTATE'


def call(node, job, **headers):
    r = node.http("POST", f"/v1/jobs/{job}/runs", b"", {"Prefer": "wait=30", **headers})
    assert r.status == 200, r.body
    return r.json()


def only_run(node, job):
    return node.wait_run(wait_until(f"{job} has a run", lambda: runs_of(node, job))[0]["id"])


def test_a_trace_goes_to_job_callback_and_next_job(node_with_image, receiver):
    node, told = node_with_image(callbacks__allow_private="yes"), receiver()
    put(node, "first", f"{SAY}; [ $AGENT_ATTEMPT = 2 ]", callbacks=[{"url": told.url()}],
        retries={"max": 1, "delay": "0s"})
    put(node, "second", SAY, triggers={"after": [{"job": "first"}],
                                       "hooks": [{"name": "h", "verify": "none"}]})
    run = call(node, "first", traceparent=PARENT, tracestate="a=1,b=2")
    assert run["cause"] == {"traceparent": PARENT, "tracestate": "a=1,b=2"}
    span, state = faults.output(node, run["id"]).decode().split()
    headers = told.wait(1)[0][1]
    assert (headers["traceparent"], headers["tracestate"], state) == (span, "a=1,b=2", "a=1,b=2")
    second = only_run(node, "second")
    assert second["cause"]["traceparent"] == span
    node.http("POST", "/v1/hooks/second/h", {}, {"traceparent": PARENT})
    assert runs_of(node, "second")[0]["cause"] == {"trigger": "h", "traceparent": PARENT,
                                                   "content_type": "application/json"}
    many = ended(node, batch(node, "second", [{}, {}], traceparent=PARENT))
    spans = {PARENT, span, *output(node, many).decode().split(),
             faults.output(node, second["id"]).decode().split()[0],
             node.cli("logs", "--stdout", "--attempt", 1, run["id"]).stdout.decode().split()[0]}
    assert len(spans) == 6 and {(s[:36], s[52:]) for s in spans} == {(f"00-{TRACE}-", "-01")}


@pytest.mark.parametrize("sent, taken", [
    ("cc" + PARENT[2:] + "-more", True), (PARENT + "-more", False), ("ff" + PARENT[2:], False),
    (PARENT.upper(), False), (PARENT[:-1], False), (PARENT.replace(TRACE, "0" * 32), False),
    (f"00-{TRACE}-{'0' * 16}-01", False), ("", False)])
def test_forms_of_traceparent(shared_node, image, sent, taken):
    put(shared_node, "traced", SAY)
    run = call(shared_node, "traced", traceparent=sent, tracestate="x" * 513)
    assert run.get("cause") == ({"traceparent": PARENT} if taken else None)
    assert (faults.output(shared_node, run["id"]) == b"none\n") != taken


def test_the_tree_outlives_the_node_of_its_root(own_cluster):
    a, b, g = c = own_cluster()
    put(g, "load", "true", triggers={"after": [{"job": "clean"}]})
    put(g, "clean", "true", triggers={"after": [{"job": "extract"}]})
    put(g, "extract", "true")
    put(g, "aside", "true")
    c.knows("aside")
    root = call(g, "extract")["id"]
    leaf = only_run(g, "load")["id"]
    b.cli("submit", "--wait", "aside", env={"AGENT_RUN_ID": root})
    assert "cause" not in call(a, "aside", **{"Agent-Parent": "0" + "1" * 25})
    faults.await_copied_ends(a, b)
    c.kill("gamma")
    tree = json.loads(a.cli("inspect", "--tree", "-o", "json", leaf).stdout)["runs"]
    assert [(r["depth"], r["job"]) for r in tree] == [
        (0, "extract"), (1, "clean"), (2, "load"), (1, "aside")]
    lines = a.cli("inspect", leaf).stdout.decode().splitlines()[-4:]
    assert [line.split("0")[0] for line in lines] == ["", "|- ", "|  `- ", "`- "]
