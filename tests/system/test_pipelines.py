"""Pipelines: joins by root, and the wait, cancel, retry and clean-up of the whole."""
import json

import pytest
from conftest import wait_until
from faults import PAUSE, go_on, open_outboxes, output, pausing, trigger
from tenants import Cluster
from test_triggers import ended_runs, put, runs_of


@pytest.fixture
def node(node_with_image):
    return node_with_image(node__slots=8)


def follow(node, name, script="cat", **after):
    put(node, name, script, memory="32MiB", triggers={"after": [after]})


def put_diamond(node):
    """The payload of `a` is a script, which b and c run with $1 = b1, b2 (the attempt), c1, …"""
    put(node, "a")
    for name in "bc":
        follow(node, name, f"sh -s {name}$AGENT_ATTEMPT", job="a", payload="output")
    follow(node, "d", job=["b", "c"])
    follow(node, "tidy", "cat; echo; echo $AGENT_CAUSE_STATE", pipeline="a", on="ended")


def ask(node, run, verb="", status=200, headers=None):
    r = node.http("POST" if verb else "GET", f"/v1/runs/{run}/pipeline{verb}", None, headers)
    assert r.status == status, r.body
    return r.json()


def await_end(node, run):
    return ask(node, run, headers={"Prefer": "wait=60"})


def list_states(pipeline):
    steps = sorted((s["job"], s["state"]) for s in pipeline["steps"] if not s.get("replaced"))
    return pipeline["state"], " ".join(f"{job}:{state[:4]}" for job, state in steps)


def get_runs(pipeline):
    return {s["job"]: s["run"] for s in pipeline["steps"] if "run" in s}


GOOD = ("succeeded", "a:succ b:succ c:succ d:succ")


def test_twenty_diamonds_at_once_and_a_drain(make_cluster):
    nodes = list(make_cluster(node__slots=16))
    put_diamond(nodes[0])
    scripts = [f"[ $1 = b1 ] && sleep 0.{i % 7} || sleep 0.{9 - i % 9}" for i in range(20)]
    roots = [trigger(nodes[i % 3], "a", s.encode()) for i, s in enumerate(scripts)]
    for root in roots:
        pipeline = await_end(nodes[0], root)
        assert list_states(pipeline) == GOOD
        runs = get_runs(pipeline)
        assert runs["d"]["cause"]["root"] == root
        assert runs["d"]["created_at"] >= max(runs[j]["ended_at"] for j in "bc")
    assert len(runs_of(nodes[0], "d")) == len(ended_runs(nodes[0], "tidy", 20)) == 20

    root = trigger(nodes[1], "a", f"{PAUSE}; true".encode())
    wait_until("both branches run", lambda: len(pausing(nodes)) == 2)
    owner = nodes[1].run(root)["entry_node"]
    nodes[1].cli("drain", owner)
    go_on(nodes, 2)
    pipeline = await_end(nodes[2], root)
    assert list_states(pipeline) == GOOD and get_runs(pipeline)["d"]["node"] != owner


def test_a_failed_branch_shifts_no_later_join_and_its_retry_completes_its_own(node):
    put_diamond(node)
    ends = [await_end(node, trigger(node, "a", script))
            for script in (b"[ $1 != b1 ]", b"true", b"true", b"[ $1 != c1 ]")]
    assert [list_states(p) for p in ends] == [
        ("failed", "a:succ b:fail c:succ d:skip"), GOOD, GOOD,
        ("failed", "a:succ b:succ c:fail d:skip")]
    assert ends[0]["detail"] == "b failed"
    assert ends[0]["steps"][-1] == {
        "job": "d", "after": ["b", "c"], "state": "skipped", "detail": "b did not succeed"}
    node.cli("retry", get_runs(ends[0])["b"]["id"])
    ask(node, get_runs(ends[3])["b"]["id"], "/retry")
    assert [list_states(await_end(node, p["id"])) for p in ends] == [GOOD] * 4
    assert (len(ended_runs(node, "tidy", 6)), len(runs_of(node, "d"))) == (6, 4)
    for verb in ("/retry", "/cancel"):
        ask(node, ends[0]["id"], verb, 409)
    wait_until("no outbox is open", lambda: not open_outboxes(node))


def test_one_clean_up_follows_all_branches_through_a_restart(node):
    put_diamond(node)
    root = trigger(node, "a", f"[ $1 = c1 ] && {PAUSE}; false".encode())
    ended_runs(node, "b", 1)
    wait_until("c runs", lambda: pausing([node]))
    node.kill()
    node.start()
    assert ask(node, root)["state"] == "running" and not runs_of(node, "tidy")
    go_on([node])
    (tidy,) = ended_runs(node, "tidy", 1)
    summary, state = output(node, tidy["id"]).splitlines()
    assert state == b"failed" and "root" not in tidy["cause"]
    assert list_states(json.loads(summary)) == ("failed", "a:succ b:fail c:fail d:skip")


@pytest.mark.parametrize("stopped", ["first", "second"])
def test_a_cancel_reaches_steps_and_what_they_submitted_and_a_retry_goes_on(node, stopped):
    script = ('[ $AGENT_ATTEMPT = 2 ] && exit; wget -qO- --post-data x --header "Authorization: '
              f'Bearer $AGENT_TOKEN" $AGENT_ADDR/v1/jobs/child/runs; {PAUSE}')
    put(node, "child", PAUSE)
    for name, after in (("first", []), ("second", [{"job": "first"}])):
        put(node, name, script if name == stopped else "true", submits=["child"],
            triggers={"after": after})
    follow(node, "alarm", job=stopped, on="failed")
    follow(node, "third", job="second")
    follow(node, "tidy", pipeline="first", on="ended")
    root = trigger(node, "first")
    wait_until("the step and its child run", lambda: len(pausing([node])) == 2)
    assert "third:awai" in list_states(ask(node, root))[1]
    ask(node, root, "/cancel")
    assert await_end(node, root)["state"] == "cancelled"
    assert [r["state"] for r in runs_of(node, "child")] == ["cancelled"]
    ended_runs(node, "tidy", 1)
    ask(node, root, "/retry")
    assert list_states(await_end(node, root)) == (
        "succeeded", "alarm:skip first:succ second:succ third:succ")
    assert len(ended_runs(node, "tidy", 2)) == 2


def test_a_repeated_step_keeps_its_root_and_lacking_input_is_built_again(node_with_image):
    node = node_with_image(http__max_body_bytes="4MB")
    put(node, "dump", "head -c 5000000 /dev/zero")
    follow(node, "load", "wc -c", job="dump", payload="output")
    follow(node, "last", "false", job="load")
    root = trigger(node, "dump")
    assert list_states(await_end(node, root)) == ("failed", "dump:succ last:skip load:fail")
    assert "http.max_body_bytes" in ask(node, root, "/retry", 409)["detail"]
    node.stop()
    node.settings["http.max_body_bytes"] = "8MB"
    node.start()
    ask(node, root, "/retry")
    runs = get_runs(await_end(node, root))
    assert output(node, runs["load"]["id"]).strip() == b"5000000"
    follow(node, "last", "true", job="load")
    node.cli("retry", "--new", "--current", runs["last"]["id"])
    assert list_states(await_end(node, root)) == ("succeeded", "dump:succ last:succ load:succ")


def test_then_continues_the_pipeline_of_its_batch(node):
    put_diamond(node)
    put(node, "map", "true")
    rules = {"count": 2, "batch": {"then": "a"}}
    batch = node.http("POST", "/v1/jobs/map/batches", rules).json()["id"]
    assert list_states(await_end(node, batch)) == ("succeeded", GOOD[1] + " map:succ")
    assert list_states(await_end(node, trigger(node, "map"))) == ("succeeded", "map:succ")


def test_a_round_is_no_step_and_apply_names_the_kind(node):
    put_diamond(node)
    put(node, "other")
    follow(node, "both", job=["d", "other"])
    assert list_states(await_end(node, trigger(node, "a"))) == GOOD
    kinds = {t["job"]: (t["waits_for"], t.get("awaited"))
             for t in node.http("GET", "/v1/triggers").json()["triggers"]}
    assert (kinds["both"], kinds["d"][0]) == (("round", ["other"]), "join")
    for job, words in (("d", "is a join"), ("both", "counts rounds")):
        assert words in node.http("GET", f"/v1/jobs/{job}/lacks").json()["notes"][0]
    trigger(node, "other")
    assert "root" not in ended_runs(node, "both", 1)[0]["cause"]


def test_overlap_of_pipeline(node):
    def put_schedule(overlap, status=(200, 201)):
        schedule = {"run_every": "1s", "overlap": overlap, "overlap_of": "pipeline"}
        put(node, "first", "true", status, triggers={"schedules": [schedule]})

    def await_skip():
        def count_skips():
            return node.http("GET", "/v1/triggers?job=first").json()["triggers"][0]["skipped"]
        before = count_skips()
        wait_until("a time is skipped", lambda: count_skips() > before)

    follow(node, "second", PAUSE, job="first")
    put_schedule("allow", (422,))
    put_schedule("forbid")
    wait_until("the step runs", lambda: pausing([node]))
    await_skip()
    node.kill()
    node.start()
    await_skip()
    assert len(runs_of(node, "second")) == 1
    go_on([node])
    wait_until("the next pipeline runs", lambda: len(runs_of(node, "second")) == 2)
    step = runs_of(node, "second")[0]["id"]
    put_schedule("replace")
    assert await_end(node, step)["state"] == "cancelled"


def test_a_tenant_neither_sees_nor_changes_the_steps_of_others(tmp_path):
    with Cluster(tmp_path, 1) as world:
        red = world.tenant("red-")
        red.push(tmp_path, "red-image:1")
        for caller, name, command, after in (
                (red, "red-first", "true", []),
                (world.admin, "audit", "false", [{"job": "red-first"}]),
                (red, "red-tidy", "cat", [{"pipeline": "red-first", "on": "ended"}])):
            caller.apply(name, image="red-image:1", command=[command], triggers={"after": after})
        root = red.submit("red-first")
        pipeline = await_end(red, root)
        assert pipeline["state"] == "failed" and "audit" not in str(pipeline)
        (tidy,) = ended_runs(red, "red-tidy", 1)
        assert red.ok("GET", f"/v1/runs/{tidy['id']}/output") == pipeline
        ask(red, root, "/retry", 403)
        ask(red, root, "/cancel", 409)
        assert ask(world.admin, root)["detail"] == "audit failed"


def put_json_diamond(node, **join):
    put(node, "a", "echo 1")
    for name in "bc":
        follow(node, name, job="a", payload="output")
    follow(node, "d", job=["b", "c"], payload="json", **join)


def read_join(node, root):
    pipeline = await_end(node, root)
    return pipeline["state"], json.loads(output(node, get_runs(pipeline)["d"]["id"]))


def test_a_running_pipeline_gets_the_new_branch_of_its_join(node):
    put_json_diamond(node)
    node.cli("pause", "c")
    root = trigger(node, "a")
    ended_runs(node, "b", 1)
    follow(node, "new", job="b", payload="output")
    put(node, "newer", triggers={"after": [{"job": "new", "payload": "output"}],
                                 "schedules": [{"run_every": "24h"}]})
    follow(node, "d", job=["newer", "c"], payload="json")
    node.cli("resume", "c")
    assert read_join(node, root) == ("succeeded", {"newer": 1, "c": 1})
    node.cli("jobs", "rm", "c")
    assert b"d waits for the job c, which" in node.cli("status", check=False).stdout


def test_a_join_follows_a_repeated_branch(node):
    put_json_diamond(node, on="ended")
    follow(node, "c", "false", job="a")
    root = trigger(node, "a")
    assert read_join(node, root) == ("failed", {"b": 1, "c": None})
    follow(node, "c", "echo oops", job="a")
    ask(node, root, "/retry?current=true")
    runs = get_runs(await_end(node, root))
    assert runs["d"]["reason"] == "input"
    follow(node, "c", "echo 2", job="a")
    node.cli("retry", "--new", "--current", runs["c"]["id"])
    assert read_join(node, root) == ("succeeded", {"b": 1, "c": 2})


def repeat_step(node, root, job, script):
    """Gives a follower of `a` a new script when the pipeline has ended, and repeats its run."""
    run = get_runs(await_end(node, root))[job]["id"]
    follow(node, job, script, job="a")
    node.cli("retry", "--new", "--current", run)


def await_followers(node, job, count):
    ended = {run["id"] for run in ended_runs(node, job, count)}
    wait_until(f"the ends of {job} are delivered", lambda: ended.isdisjoint(open_outboxes(node)))


@pytest.mark.parametrize("before_test", ["prepare", ["prepare", "late"]], ids=["step", "join"])
def test_a_join_waits_for_the_longer_branch_of_a_repeated_step(node, before_test):
    put(node, "a")
    follow(node, "checkout", "echo 1", job="a")
    follow(node, "late", "echo 0", job="a")
    for name in "build", "prepare":
        follow(node, name, job="checkout", payload="output")
    follow(node, "test", "grep -o 1", job=before_test, payload="json")
    follow(node, "deploy", job=["build", "test"], payload="json")
    node.cli("pause", "late")  # so that the record of the join `test` names only `late`
    root = trigger(node, "a")
    await_followers(node, "prepare", 1)
    node.cli("resume", "late")
    assert await_end(node, root)["state"] == "succeeded"
    node.cli("pause", "prepare")
    repeat_step(node, root, "checkout", "echo 2")
    await_followers(node, "build", 2)
    node.cli("resume", "prepare")
    assert await_end(node, root)["state"] == "failed"
    repeat_step(node, root, "checkout", "echo 13")
    assert await_end(node, root)["state"] == "succeeded"
    deployed = [json.loads(output(node, run["id"])) for run in runs_of(node, "deploy")]
    assert sorted(each["build"] for each in deployed) == [1, 13]


def test_a_join_takes_no_old_run_of_a_branch_whose_condition_is_now_false(node):
    put(node, "a")
    follow(node, "price", "echo 10", job="a")
    follow(node, "invoice", job="price", payload="output")
    follow(node, "approve", job="price", payload="output", when="payload < 100")
    follow(node, "pay", job=["invoice", "approve"], payload="json")
    root = trigger(node, "a")
    repeat_step(node, root, "price", "echo 5000")
    assert list_states(await_end(node, root)) == (
        "succeeded", "a:succ approve:skip invoice:succ pay:skip price:succ")
    assert len(runs_of(node, "pay")) == 1


def test_the_failure_of_a_step_that_is_now_needless_does_not_count(node):
    put(node, "a")
    follow(node, "scan", "echo 7", job="a")
    follow(node, "purge", "false", job="scan", payload="output", when="payload > 0")
    root = trigger(node, "a")
    repeat_step(node, root, "scan", "echo 0")
    assert list_states(await_end(node, root)) == ("succeeded", "a:succ purge:skip scan:succ")
    ask(node, root, "/retry?current=true", 409)
    assert [run["attempt"] for run in runs_of(node, "purge")] == [1]


def test_broken_json_is_no_false_condition(node):
    put(node, "a")
    follow(node, "b", job="a", when="payload.changed > 0")
    ends = [await_end(node, trigger(node, "a", text)) for text in (b"{}", b'hello\n{"changed":1}')]
    assert [list_states(p) for p in ends] == [
        ("succeeded", "a:succ b:skip"), ("failed", "a:succ b:fail")]
