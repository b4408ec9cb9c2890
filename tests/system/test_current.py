"""A fix reaches the runs that failed before it: `--current`."""
import json
import urllib.parse

import pytest

import faults
import guards
import lab_image
from conftest import wait_until
from data_jobs import finish
from lab_image import entry
from test_cluster import own_cluster  # noqa: F401 (a fixture)
from test_triggers import ended_runs, put

ONCE = {"retries": {"max": 0}}
SHOW = 'echo "$AGENT_REVISION $JOB $CALL $*"; cat'


@pytest.fixture(scope="module")
def node(shared_node, image):
    return shared_node


def shell(script):
    return {"command": ["sh", "-c", script, "sh"], **ONCE}


def failed(node, job, payload=b"", **options):
    query = "?spec=" + urllib.parse.quote(json.dumps(options)) if options else ""
    run = node.wait_run(node.http("POST", f"/v1/jobs/{job}/runs{query}", payload).json()["id"])
    assert run["state"] == "failed", run
    return run["id"]


def push_script(node, name, script):
    layers = [lab_image.base_layer(), lab_image.layer(entry("file", "s", script))]
    lab_image.push(node, name, layers)


@pytest.mark.parametrize("way", [("retry",), ("retry", "--new"), ("failed", "retry")])
def test_a_retry_says_that_it_is_outdated_and_current_takes_the_fix(node, way):
    job = "fix-" + "-".join(w.strip("-") for w in way)
    put(node, job, **shell("exit 1"), env={"JOB": "old", "CALL": "job's"}, memory="32MiB")
    run = failed(node, job, b"payload", env={"CALL": "call's"}, args=["a b"], timeout="77s",
                 labels={"k": "v"})
    put(node, job, **shell(SHOW), env={"JOB": "new", "CALL": "job's"}, memory="48MiB")
    p = node.cli(*way, "-q", run)
    assert b"keeps revision 1" in p.stderr and b"--current" in p.stderr
    assert node.wait_run(p.stdout.decode().strip())["state"] == "failed"
    p = node.cli(*way, "--current", "-q", run)
    end = finish(node, p.stdout.decode().strip())
    assert (end["said"], p.stderr) == ("2 new call's a b\npayload", b"")
    assert (end["id"] == run) == ("--new" not in way)
    assert end["labels"] == {"k": "v"} and end["revision"] == 2
    assert (end["limits"]["memory_bytes"], end["limits"]["timeout_seconds"]) == (48 << 20, 77)


def test_a_tag_that_was_pushed_again(node):
    push_script(node, "lab/fixed:1", "exit 1")
    put(node, "tagged", image="lab/fixed:1", command=["sh", "/s"], **ONCE)
    run = failed(node, "tagged")
    one_off = node.submit("--retries", "0", "lab/fixed:1", "--", "sh", "/s")
    node.wait_run(one_off)
    push_script(node, "lab/fixed:1", "echo fixed")
    for each in run, one_off:
        assert b"'lab/fixed:1' has changed" in node.cli("retry", each).stderr
        assert node.wait_run(each)["state"] == "failed"
        node.cli("retry", "--current", each)
        assert finish(node, each)["said"] == "fixed\n"


def test_a_hooks_run_keeps_its_headers_and_gets_the_triggers_new_options(node):
    def apply(script, value):
        put(node, "hooked", **shell(script), callers=[],
            trigger_options={"hook/h": {"env": {"CALL": value}}},
            triggers={"hooks": [{"name": "h", "verify": "none", "headers": ["X-Event"]}]})
    apply("exit 1", "old")
    for event in "push", "tag":
        node.http("POST", "/v1/hooks/hooked/h", event.encode(), {"X-Event": event})
    runs = ended_runs(node, "hooked", 2)
    apply("echo $HOOK_X_EVENT $CALL $AGENT_TRIGGER; cat", "new")
    node.cli("failed", "retry", "--all", "--current", "-j", "hooked")
    assert sorted(finish(node, r["id"])["said"] for r in runs) == [
        "push new hook\npush", "tag new hook\ntag"]


def test_a_batch_moves_only_the_runs_that_failed(node):
    put(node, "lines", **shell('[ "$1" != b ] && echo "old $1"'))
    batch = node.cli("submit", "lines", "--each", "--", "{}", stdin=b"a\nb\nc\n")
    batch = batch.stdout.decode().split()[0]
    assert node.wait_run(batch)["state"] == "failed"
    put(node, "lines", **shell('echo "new $1"'))
    node.cli("retry", "--current", batch)
    assert node.wait_run(batch)["state"] == "succeeded"
    assert node.cli("output", batch).stdout == b"old a\nnew b\nold c\n"


def test_apply_counts_the_waiting_runs_and_they_can_be_moved(node, tmp_path):
    def apply(word):
        document = {"name": "waits", "image": "lab/busybox:1", "command": ["echo", word]}
        return node.cli("apply", "-f", "-", stdin=json.dumps(document).encode()).stderr
    apply("old")
    node.cli("pause", "waits")
    runs = [node.submit("waits") for _ in range(3)]
    assert b"3 waiting runs keep an older revision" in apply("new")
    node.cli("cancel", runs[0])
    node.cli("retry", "--current", runs[0])
    node.cli("resume", "waits")
    assert [finish(node, run)["said"] for run in runs] == ["new\n", "old\n", "old\n"]


def test_what_cannot_be_moved_stays_as_it_was(node):
    put(node, "gone", **shell("exit 1"))
    run = failed(node, "gone")
    put(node, "gone", **shell("true"), image="lab/missing:1")
    assert b"lab/missing:1" in node.cli("retry", "--current", run, check=False).stderr
    node.http("DELETE", "/v1/jobs/gone")
    assert b"is deleted" in node.cli("retry", "--current", run, check=False).stderr
    assert [node.run(run)[k] for k in ("revision", "attempt", "state")] == [1, 1, "failed"]


def test_the_new_revision_outlives_a_restart_and_a_failover(own_cluster):  # noqa: F811
    c = own_cluster()
    put(c["alpha"], "moved", **shell("exit 1"))
    c.knows("moved")
    run = failed(c["alpha"], "moved", b"payload", env={"CALL": "call's"})
    c["alpha"].cli("pause", "moved")
    put(c["beta"], "moved", **shell(SHOW), env={"JOB": "new"})
    c["gamma"].cli("retry", "--current", run)
    c["alpha"].kill()
    c["alpha"].start()
    assert c["alpha"].run(run)["revision"] == 2
    wait_until("a replica has the new revision", lambda: 2 in faults.replica_revisions(run, *c))
    c.kill("alpha")
    c["beta"].cli("resume", "moved")
    assert finish(c["beta"], run)["said"] == "2 new call's \npayload"


def test_a_node_that_never_had_the_runs_revision(make_cluster):
    def apply(script, age):
        put(old, "moved", **shell(script), env={"JOB": age, "CALL": age}, labels={"job": age},
            trigger_options={"hook/h": {"args": [age]}},
            triggers={"hooks": [{"name": "h", "verify": "none", "headers": ["X-Event"]}]})
    c = make_cluster(["alpha"])
    old = c["alpha"]
    apply("exit 1", "old")
    hooked = old.http("POST", "/v1/hooks/moved/h", b"", {"X-Event": "push"}).json()["id"]
    old.wait_run(hooked)
    called = failed(old, "moved", env={"CALL": "call's"}, args=["a"], labels={"k": "v"})
    said = {failed(old, "moved"): "new new", called: "new call's a", hooked: "new new new push",
            failed(old, "moved", command=["sh", "-c", "echo own; [ $JOB = new ]"]): "own"}
    apply("echo $JOB $CALL $* $HOOK_X_EVENT", "new")
    c.add("beta")
    c.whole()
    new = c["beta"]
    new.cli("leave", "alpha", "--wait")
    assert new.http("GET", "/v1/jobs/moved?revision=1").status == 404
    for run, words in said.items():
        new.cli("retry", "--current", run)
        assert finish(new, run)["said"] == words + "\n"
    assert new.run(called)["labels"] == {"job": "new", "k": "v"}


def test_a_caller_keeps_no_option_that_the_job_has_withdrawn(tmp_path):
    with guards.site(tmp_path) as world:
        world.admin.apply("strict", **guards.job("exit 1", callers=["env"]))
        caller = guards.token(world, "caller", "submit", "read")
        spec = urllib.parse.quote(json.dumps({"env": {"LD_PRELOAD": "x"}}))
        run = caller.ok("POST", f"/v1/jobs/strict/runs?spec={spec}")["id"]
        caller.ended(run)
        world.admin.apply("strict", **guards.job("true", callers=[]))
        for way in "retry", "again":
            r = caller.http("POST", f"/v1/runs/{run}/{way}/current", at=1)
            assert r.status == 403 and b"env.LD_PRELOAD" in r.body, r.body
        assert world.red.http("POST", f"/v1/runs/{run}/retry/current").status == 404
        world.admin.ok("POST", f"/v1/runs/{run}/retry/current")
        assert caller.ended(run)["state"] == "succeeded"
