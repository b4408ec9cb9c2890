"""Runs that hold all places of a limit, and wait for runs that need a place, are named."""
import faults
from conftest import wait_until
from faults import PAUSE, put_job, shell
from test_cluster import own_cluster  # noqa: F401

CODE = "parents_fill_limit"
CAUSE = "held by runs that wait for"
# A run with the payload "leaf" just ends.
PRELUDE = r"""payload=$(cat); case $payload in *leaf*) exit 0;; esac
api() { wget -qO- --header "Authorization: Bearer $AGENT_TOKEN" "$@"; }
submit() { job=$1; shift
  api --header "Idempotency-Key: $AGENT_RUN_ID" "$@" $AGENT_ADDR/v1/jobs/$job; }
call() { until submit $1/runs --header 'Prefer: wait=300' --post-data "$2" | grep -q '"succeeded"'
  do sleep 1; done; }
poll() { id=$(submit $1/$2 --header 'Content-Type: text/plain' --post-data "$3" | cut -d '"' -f 4)
  until api $AGENT_ADDR/v1/runs/$id | grep -q '"state": *"succeeded"'; do sleep 1; done; }
pipeline() { id=$(submit $1/runs --post-data x | cut -d '"' -f 4)
  until api --header 'Prefer: wait=5' $AGENT_ADDR/v1/runs/$id/pipeline | cut -d '[' -f 1 |
    grep -q '"succeeded"'; do sleep 1; done; }
"""
KEYED_LEAF = """'{"k": "a", "leaf": 1}'"""


def put_parent(node, name, script, **fields):
    put_job(node, name, shell(PRELUDE + script, submits=["*"], grace="1s",
                              **{"memory": "32MiB", **fields}))


def list_named(node):
    return {p["subject"]: p for p in node.http("GET", "/v1/problems").json()["problems"]
            if p["code"] == CODE}


def find_queued(node, job):
    return node.http("GET", f"/v1/runs?job={job}&state=queued").json()["runs"]


def put_quota(node, prefix, **limits):
    assert node.http("PUT", f"/v1/quotas/{prefix}", limits).status < 300


def test_each_limit_that_waiting_parents_fill_is_named(node_with_image):
    node = node_with_image(node__slots=64)
    put_quota(node, "q-", runs=1)
    put_quota(node, "m-", memory="100MiB")
    # These three raise no problem. They start first, so that they are as old as the others.
    put_parent(node, "detached", f"submit detached/runs --post-data leaf; {PAUSE}", concurrency=1)
    put_parent(node, "busy", f"test $payload = work && {PAUSE}; call busy leaf", concurrency=2)
    put_parent(node, "patient", "call slow x", concurrency=1)
    put_job(node, "slow", shell(PAUSE, concurrency=1, grace="1s", memory="32MiB"))
    faults.trigger(node, "busy", b"work")
    for job in "detached", "busy", "patient":
        faults.trigger(node, job, b"x")
    wait_until("their children wait", lambda: find_queued(node, "detached") and
               find_queued(node, "busy"))

    put_parent(node, "own", "call own leaf", concurrency=1)
    put_parent(node, "polls", "poll polls runs leaf", concurrency=1)
    put_parent(node, "batch", "poll batch batches leaf", concurrency=1)
    put_parent(node, "keyed", f"call keyed {KEYED_LEAF}", concurrency_per_key=1, profile_key="/k")
    put_parent(node, "top", "call middle x", concurrency=1)
    put_parent(node, "middle", "call top leaf")
    put_parent(node, "q-parent", "call q-child leaf")
    put_parent(node, "q-child", "")
    # The child would fit, but the second parent is ahead of it.
    put_parent(node, "m-parent", "sleep 2; call m-child leaf", memory="64MiB")
    put_parent(node, "m-child", "")
    parents = {job: faults.trigger(node, job, b'{"k": "a"}') for job in
               ("own", "polls", "batch", "keyed", "top", "q-parent", "m-parent", "m-parent")}
    stuck = {"own", "polls", "batch", "keyed", "top", "q-child", "m-child"}
    wait_until("the jobs are named", lambda: set(list_named(node)) >= stuck, 60)
    named = list_named(node)
    assert set(named) == stuck
    assert "raise its concurrency_per_key" in named["keyed"]["detail"]
    assert "raise the quota of 'q-'" in named["q-child"]["detail"]
    assert b"raise its concurrency" in node.cli("status", check=False).stdout
    for job in stuck - {"batch"}:
        (child,) = find_queued(node, job)
        for command in "inspect", "explain":
            assert CAUSE.encode() in b" ".join(node.cli(command, child["id"]).stdout.split())
    assert CAUSE not in find_queued(node, "busy")[0]["detail"]

    node.cli("cancel", parents["own"])
    put_quota(node, "q-", runs=2)
    assert node.wait_run(parents["q-parent"])["state"] == "succeeded"
    wait_until("two are cured", lambda: set(list_named(node)) == stuck - {"own", "q-child"})


def test_a_later_step_that_needs_the_waiting_parents_place_is_named(node_with_image):
    node = node_with_image(node__slots=16)
    put_quota(node, "q-", runs=1)
    for first in "a", "b", "c":
        put_job(node, first, shell("echo leaf", memory="32MiB"))
    # This parent asks only about the first run, so the step is not what it waits for.
    put_parent(node, "polls", f"poll a runs x; {PAUSE}", concurrency=1,
               triggers={"after": [{"job": "a"}]})
    put_parent(node, "q-step", "", triggers={"after": [{"job": "b"}]})
    put_parent(node, "q-parent", "pipeline b")
    put_parent(node, "own", "pipeline c", concurrency=1,
               triggers={"after": [{"job": "c", "payload": "output"}]})
    parents = {job: faults.trigger(node, job, b"x") for job in ("polls", "q-parent", "own")}
    wait_until("the steps are named", lambda: set(list_named(node)) >= {"q-step", "own"}, 60)
    assert set(list_named(node)) == {"q-step", "own"} and find_queued(node, "polls")
    assert "raise the quota of 'q-'" in list_named(node)["q-step"]["detail"]
    assert CAUSE in find_queued(node, "own")[0]["detail"]

    put_quota(node, "q-", runs=2)
    assert node.wait_run(parents["q-parent"])["state"] == "succeeded"
    wait_until("one is cured", lambda: set(list_named(node)) == {"own"})


def test_parents_on_several_nodes_are_named(own_cluster):  # noqa: F811
    alpha, beta, gamma = own_cluster(node__slots=8).nodes.values()
    # Each job has the one place that the other's child needs, and each node sees one of the waits.
    for job, other, where in ("ping", "pong", "beta"), ("pong", "ping", "gamma"):
        put_parent(alpha, job, f"sleep 3; call {other} leaf", concurrency=1,
                   require=[f"node.name={where}"])
    parents = [faults.trigger(alpha, job, b"x") for job in ("ping", "pong")]
    wait_until("both are named", lambda: set(list_named(alpha)) == {"ping", "pong"}, 60)
    assert CAUSE in find_queued(gamma, "ping")[0]["detail"]
    alpha.cli("cancel", parents[0])
    assert alpha.wait_run(parents[1])["state"] == "succeeded"
    wait_until("the problems are gone", lambda: not list_named(beta))
