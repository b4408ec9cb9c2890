"""A pipeline succeeds only with every step that was due, and on inputs that still count."""
import pytest
from conftest import wait_until
from faults import PAUSE, go_on, output, pausing, trigger
from test_pipelines import ask, await_end, follow, get_runs, list_states
from test_triggers import ended_runs, put, runs_of

NIGHT = {"name": "night", "cron": "0 3 1 7 *"}


@pytest.fixture
def node(node_with_image):
    return node_with_image(node__slots=8)


def find_detail(pipeline, job):
    return next(s["detail"] for s in pipeline["steps"] if s["job"] == job)


def repeat_step(node, pipeline, job):
    node.cli("retry", "--new", "--current", get_runs(pipeline)[job]["id"])


def test_a_paused_step_is_held_until_a_retry(node):
    put(node, "build", "true")
    follow(node, "ship", job="build")
    follow(node, "tell", pipeline="build", on="ended")
    node.cli("trigger", "pause", "ship")
    root = trigger(node, "build")
    waited = node.cli("wait", "--pipeline", root, check=False)
    assert waited.returncode != 0 and b"ship is held: its trigger was paused" in waited.stderr
    assert list_states(ask(node, root)) == ("failed", "build:succ ship:held")
    node.cli("trigger", "resume", "ship")
    ask(node, root, "/retry")
    assert list_states(await_end(node, root)) == ("succeeded", "build:succ ship:succ")
    told = sorted(r["cause"]["state"] for r in ended_runs(node, "tell", 2))
    assert told == ["failed", "succeeded"]


@pytest.mark.parametrize("deleted,is_running", [
    ("test", False), ("prepare", False), ("test", True)])
def test_a_join_that_lacks_a_job_fails_its_pipeline(node, deleted, is_running):
    def put_branch():
        follow(node, "prepare", "sh", job="push", payload="output")
        follow(node, "test", job="prepare")

    put(node, "push")
    follow(node, "build", job="push")
    put_branch()
    follow(node, "deploy", job=["build", "test"])
    if is_running:
        root = trigger(node, "push", f"{PAUSE}; true".encode())
        ended_runs(node, "build", 1)
        wait_until("prepare runs", lambda: pausing([node]))
    assert node.http("DELETE", f"/v1/jobs/{deleted}").status < 300
    if is_running:
        go_on([node])
    else:
        root = trigger(node, "push", b"true")
    pipeline = await_end(node, root)
    assert (pipeline["state"], pipeline["detail"]) == ("failed", "a join lacks a job")
    assert find_detail(pipeline, "deploy") == f"the job {deleted} does not exist"
    put_branch()
    ask(node, root, "/retry")
    assert list_states(await_end(node, root)) == (
        "succeeded", "build:succ deploy:succ prepare:succ push:succ test:succ")


@pytest.mark.parametrize("first,last", [("build", "test"), ("test", "build")])
def test_a_join_is_due_again_after_a_repetition_although_a_job_is_deleted(node, first, last):
    put(node, "push")
    follow(node, "build", job="push")
    follow(node, "prepare", job="push")
    follow(node, "test", job="prepare")
    follow(node, "deploy", job=["build", "test"])
    node.cli("pause", last)
    root = trigger(node, "push")
    ended_runs(node, first, 1)
    node.cli("resume", last)
    pipeline = await_end(node, root)
    node.http("DELETE", "/v1/jobs/test")
    repeat_step(node, pipeline, "prepare")
    pipeline = await_end(node, root)
    assert (pipeline["state"], pipeline["detail"]) == ("failed", "a join lacks a job")
    follow(node, "test", job="prepare")
    ask(node, root, "/retry")
    assert await_end(node, root)["state"] == "succeeded"
    assert [r["state"] for r in runs_of(node, "deploy")] == ["succeeded"] * 2


def test_a_round_with_a_job_that_is_not_applied_yet_fails_nothing(node):
    put(node, "sales")
    follow(node, "close", job=["sales", "costs"])
    assert await_end(node, trigger(node, "sales"))["state"] == "succeeded"
    put(node, "costs")
    trigger(node, "costs")
    ended_runs(node, "close", 1)


@pytest.mark.parametrize("rounds", [True, False])
def test_ends_inside_a_pipeline_pair_only_with_each_other(node, rounds):
    put(node, "merge")
    follow(node, "pack", job="merge")
    put(node, "check", "! grep bad", triggers={
        "after": [{"job": "merge", "payload": "output"}], "schedules": [NIGHT]})
    follow(node, "ship", job=["pack", "check"], rounds=rounds)
    night = node.cli("trigger", "fire", "check/night").stdout.decode().strip()
    assert await_end(node, night)["state"] == "succeeded"
    assert list_states(await_end(node, trigger(node, "merge", b"bad"))) == (
        "failed", "check:fail merge:succ pack:succ ship:skip")
    assert runs_of(node, "ship") == []
    await_end(node, trigger(node, "pack"))
    if rounds:
        ended_runs(node, "ship", 1)
    root = trigger(node, "merge", b"good")
    runs = get_runs(await_end(node, root))
    assert runs["ship"]["cause"]["inputs"] == [runs["pack"]["id"], runs["check"]["id"]]
    assert len(runs_of(node, "ship")) == (2 if rounds else 1)


def test_rounds_false_needs_a_join(node):
    put(node, "a")
    put(node, "b")
    put(node, "c", status=(422,), triggers={"after": [{"job": "a", "rounds": False}]})
    follow(node, "c", job=["a", "b"], rounds=False)
    assert "never starts" in str(node.http("GET", "/v1/jobs/c/lacks").json())


def test_deleting_a_failed_step_does_not_change_the_end(node):
    put(node, "wide", "true")
    for i in range(1, 10):
        follow(node, f"part{i}", f"[ {i} != 9 ]", job="wide")
    follow(node, "publish", pipeline="wide")
    root = trigger(node, "wide")
    failed = get_runs(await_end(node, root))["part9"]["id"]
    wait_until("it is deleted", lambda: node.cli("runs", "rm", failed, check=False).returncode == 0)
    assert await_end(node, root)["state"] == "failed"
    ask(node, root, "/retry", 409)
    assert runs_of(node, "publish") == []


def test_a_waiting_step_does_not_start_on_a_replaced_input(node):
    put(node, "push")
    follow(node, "build", "echo old", job="push")
    follow(node, "deploy", job="build", payload="output")
    node.cli("pause", "deploy")
    root = trigger(node, "push")
    (waiting,) = wait_until("deploy waits", lambda: runs_of(node, "deploy"))
    follow(node, "build", "echo new", job="push")
    repeat_step(node, ask(node, root), "build")
    assert node.wait_run(waiting["id"])["state"] == "cancelled"
    node.cli("resume", "deploy")
    pipeline = await_end(node, root)
    assert pipeline["state"] == "succeeded"
    assert output(node, get_runs(pipeline)["deploy"]["id"]) == b"new\n"


def test_nothing_follows_a_step_that_was_replaced_while_it_ran(node):
    put(node, "push")
    follow(node, "checkout", f"echo '{PAUSE}; echo old'", job="push")
    follow(node, "build", "sh", job="checkout", payload="output")
    follow(node, "deploy", job="build", payload="output")
    root = trigger(node, "push")
    wait_until("build runs", lambda: pausing([node]))
    follow(node, "checkout", "echo echo new", job="push")
    repeat_step(node, ask(node, root), "checkout")
    ended_runs(node, "deploy", 1)
    go_on([node])
    assert await_end(node, root)["state"] == "succeeded"
    assert [output(node, r["id"]) for r in runs_of(node, "deploy")] == [b"new\n"]


def test_a_retry_outdates_the_step_that_followed_the_failure(node):
    put(node, "push")
    follow(node, "build", "[ $AGENT_ATTEMPT != 1 ]", job="push")
    follow(node, "undo", "false", job="build", on="failed")
    root = trigger(node, "push")
    node.cli("retry", get_runs(await_end(node, root))["build"]["id"])
    assert list_states(await_end(node, root)) == ("succeeded", "build:succ push:succ undo:skip")


def test_retention_keeps_the_runs_of_a_failed_pipeline(node_with_image):
    node = node_with_image(store__retention="1s")
    put(node, "month")
    follow(node, "sales", "echo 7", job="month")
    follow(node, "costs", "[ $AGENT_ATTEMPT != 1 ] && echo 5", job="month")
    follow(node, "close", job=["sales", "costs"], payload="json")
    put(node, "other")
    root = trigger(node, "month")
    assert await_end(node, root)["state"] == "failed"
    later = trigger(node, "other")
    wait_until("a later run is gone", lambda: node.http("GET", f"/v1/runs/{later}").status == 404)
    node.cli("pause", "close")
    ask(node, root, "/retry")
    (close,) = wait_until("the join has a run", lambda: runs_of(node, "close"))
    assert close["payload_bytes"] == len('{"sales":7\n,"costs":5\n}')


def test_retention_keeps_a_root_as_long_as_its_last_step(node_with_image):
    node = node_with_image(store__retention="4s", store__retention_failed="4s")
    put(node, "month")
    follow(node, "close", f"{PAUSE}; false", job="month")
    put(node, "other")
    root = trigger(node, "month")
    ended_runs(node, "month", 1)
    first = trigger(node, "other")
    wait_until("a later run is gone", lambda: node.http("GET", f"/v1/runs/{first}").status == 404)
    go_on([node])
    close = get_runs(await_end(node, root))["close"]["id"]
    wait_until("the root is deleted", lambda: node.http("GET", f"/v1/runs/{root}").status == 404)
    assert node.http("GET", f"/v1/runs/{close}").status == 404


def test_a_join_gets_a_held_branch_that_was_deleted_and_applied_again(node):
    put(node, "push")
    follow(node, "build", job="push")
    follow(node, "test", job="push")
    follow(node, "deploy", job=["build", "test"])
    node.cli("trigger", "pause", "test")
    root = trigger(node, "push")
    await_end(node, root)
    node.http("DELETE", "/v1/jobs/test")
    ask(node, root, "/retry")
    assert await_end(node, root)["detail"] == "a join lacks a job"
    follow(node, "test", job="push")
    ask(node, root, "/retry")
    assert list_states(await_end(node, root)) == (
        "succeeded", "build:succ deploy:succ push:succ test:succ")


@pytest.mark.parametrize("before_load,steps", [
    ("tidy", "clean:succ load:succ root:succ tidy:succ"),
    ("root", "clean:succ load:succ root:succ tidy:skip")])
def test_a_step_that_is_moved_during_a_run_still_runs(node, before_load, steps):
    put(node, "root")
    follow(node, "clean", f"{PAUSE}; true", job="root")
    follow(node, "load", job="clean")
    root = trigger(node, "root")
    wait_until("clean runs", lambda: pausing([node]))
    follow(node, "tidy", job="root")
    follow(node, "load", job=before_load)
    node.http("DELETE", "/v1/jobs/clean")
    go_on([node])
    assert list_states(await_end(node, root)) == ("succeeded", steps)
