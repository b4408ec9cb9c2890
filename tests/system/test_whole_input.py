"""A job after a run or a batch, and a reader of a batch's output, get every part or an error."""
import json
import os

import pytest

import faults
from conftest import wait_until
from test_batches import batch, ended, output
from test_triggers import ended_runs, put, runs_of

AFTER_MAP = {"after": [{"job": "map", "payload": "output"}]}
EVAL = 'eval "$(cat)"'
LARGE = "head -c 2000000 /dev/zero"


def start_map(node, *scripts, **rules):
    return batch(node, "map", [{"batch": {"concurrency": 1, **rules}},
                               *({"payload": script} for script in scripts)])


def wait_deleted(node, run):
    wait_until("retention deletes the run",
               lambda: node.http("GET", f"/v1/runs/{run}").status == 404)


@pytest.mark.parametrize("limit", [{"store__retention": "2s"}, {"store__retention_bytes": "3MB"}])
def test_retention_spares_a_live_batch(node_with_image, limit):
    node = node_with_image(**limit)
    put(node, "map", EVAL)
    put(node, "other", f"{LARGE}; {LARGE}")
    put(node, "reduce", "wc -c; exit 1", triggers=AFTER_MAP)  # a failed run is kept for longer
    start_map(node, LARGE, f"{faults.PAUSE}; true")
    wait_until("the last run has begun", lambda: faults.pausing([node]))
    other = node.wait_run(node.submit("other"))["id"]
    node.http("GET", f"/v1/runs/{other}/output")
    wait_deleted(node, other)
    faults.go_on([node], 1)
    (run,) = ended_runs(node, "reduce", 1)
    assert faults.output(node, run["id"]) == b"2000000\n"


def test_data_beyond_the_retention_limit_is_a_problem(node_with_image):
    node = node_with_image(store__retention_bytes="1MiB")

    def is_listed():
        return b"retention_exceeded" in node.http("GET", "/v1/problems").body
    put(node, "map", EVAL)
    start_map(node, LARGE, f"{faults.PAUSE}; true")
    wait_until("the problem is listed", is_listed)
    faults.go_on([node], 1)
    wait_until("the problem is gone", lambda: not is_listed())


def assert_lacks_input(node, why):
    (run,) = ended_runs(node, "reduce", 1)
    assert (run["state"], run["reason"], run["attempt"]) == ("failed", "input", 1)
    assert why in run["detail"] and run["started_at"] is None
    return run["id"]


@pytest.mark.parametrize("damage", [os.unlink, lambda path: os.truncate(path, 1000)])
def test_a_damaged_output_is_an_error(node_with_image, damage):
    node = node_with_image()
    put(node, "map", EVAL)
    put(node, "reduce", triggers=AFTER_MAP, retries={"max": 3})
    put(node, "alarm", triggers={"after": [{"job": "reduce", "on": "failed", "payload": "output"}]})
    b = start_map(node, "echo 1", LARGE, f"{faults.PAUSE}; true")
    wait_until("the last run has begun", lambda: faults.pausing([node]))
    part = node.http("GET", f"/v1/runs?batch={b['id']}&state=succeeded").json()["runs"][0]["id"]
    damage(node.data / "runs" / f"{part}.1" / "stdout")
    faults.go_on([node])
    run = assert_lacks_input(node, f"run {part}: its output is lost")
    assert ended_runs(node, "alarm", 1)[0]["state"] == "succeeded"
    for flags in [], ["--new"], ["--current"]:
        assert b"output is lost" in node.cli("retry", *flags, run, check=False).stderr
    for flags in [], ["-f"]:
        assert node.cli("output", *flags, b["id"], check=False).returncode != 0


def test_a_deleted_record_is_an_error(node_with_image):
    node = node_with_image(store__retention="1s")
    put(node, "map", EVAL)
    b = ended(node, start_map(node, "echo 1", "echo 2; false", "echo 3", stop_after={"failed": 1}))
    wait_until("only the failed run is left",
               lambda: len(node.http("GET", f"/v1/runs?batch={b['id']}").json()["runs"]) == 1)
    assert node.cli("output", b["id"], check=False).returncode != 0
    lines = map(json.loads, output(node, b, Accept="application/x-ndjson").splitlines())
    assert {x["index"]: "output_gone" in x for x in lines} == {0: True, 1: False}


def test_a_retry_does_not_repeat_the_runs_that_retention_has_deleted(node_with_image):
    node = node_with_image(store__retention="1s")
    put(node, "map", EVAL)
    b = ended(node, start_map(node, "true", "test $AGENT_ATTEMPT = 2", "true"))
    path = f"/v1/runs?batch={b['id']}"
    wait_until("only the failed run is left",
               lambda: len(node.http("GET", path).json()["runs"]) == 1)
    for flags in [], ["--current"]:
        assert b"no longer has 2 of" in node.cli("retry", *flags, b["id"], check=False).stderr
    (failed,) = node.http("GET", path).json()["runs"]
    node.cli("retry", failed["id"])


def test_a_batch_that_succeeded_hands_on_no_output_of_a_failed_run(node_with_image):
    node = node_with_image()
    put(node, "map", EVAL)
    put(node, "reduce", triggers=AFTER_MAP)
    b = start_map(node, "echo 1; false", "echo 2", "echo 3", stop_after={"succeeded": 1})
    (run,) = ended_runs(node, "reduce", 1)
    assert faults.output(node, run["id"]) == output(node, b) == b"2\n"


def test_the_parts_that_a_reducer_reads_outlive_their_owner(make_cluster):
    a, b, owner = c = make_cluster()
    put(owner, "map", EVAL, require=["node.name=alpha"])
    put(owner, "reduce", "wc -c", triggers=AFTER_MAP)
    c.knows("reduce")
    start_map(owner, LARGE, "echo 1", LARGE, f"{faults.PAUSE}; echo 2")
    wait_until("the last run has begun", lambda: faults.pausing([a]))
    c.kill("gamma")

    def has_reducer():
        faults.go_on([a], 0)
        return runs_of(a, "reduce")
    wait_until("the reducer has a run", has_reducer, 60, 0.2)
    (run,) = ended_runs(b, "reduce", 1)
    assert faults.output(b, run["id"]) == b"4000004\n"


@pytest.mark.parametrize("returns", [True, False])
def test_a_reducer_waits_for_the_missing_node_that_has_a_part(make_cluster, returns):
    a, b = c = make_cluster(("alpha", "beta"), gossip__profile="local",
                            store__replicate_output_bytes="1MiB")
    put(b, "map", EVAL, require=["node.name=alpha"])
    c.knows("map")
    start_map(b, LARGE, "echo 1", LARGE, f"{faults.PAUSE}; echo 2")
    wait_until("the last run has begun", lambda: faults.pausing([a]))
    put(b, "reduce", "wc -c", triggers=AFTER_MAP)  # too late for the parts to be replicated
    c.knows("reduce")
    c.kill("beta")

    def is_due():
        faults.go_on([a], 0)
        return runs_of(a, "reduce") or "on a node that is missing" in a.log()
    wait_until("the reducer is due", is_due, 60, 0.2)
    assert not runs_of(a, "reduce")
    if returns:
        b.start()
        (run,) = ended_runs(a, "reduce", 1)
        assert faults.output(a, run["id"]) == b"4000004\n"
    else:
        a.cli("nodes", "rm", "beta")
        assert_lacks_input(a, "its output is lost")
