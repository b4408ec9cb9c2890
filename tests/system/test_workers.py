"""Workers that speak Lambda's Runtime API, on one node: with AWS's own clients, and with one of
ours that also speaks it wrongly. workers/orders.py says what a payload tells them."""
import base64
import concurrent.futures
import http.client
import json
import os
import re
import signal
import time

import pytest

import faults
import lab_image
import lambda_images
from conftest import wait_until
from data_jobs import needs_loop
from test_devices import KIND, Vendor
from worker_jobs import (BUILD, SLOTS, Job, Run, as_uuid, await_pause, finish, image_on, metric,
                         numbered, restart, seconds, spec)
from worker_jobs import host, job  # noqa: F401 (fixtures)

pytestmark = pytest.mark.timeout(180)

MIB = 1 << 20
AWS = ("cpp", "node")
each_client = pytest.mark.parametrize("kind", ("python", *AWS))
FENCE = "Lambda-Runtime-Invocation-Id"
FAILED = ("failed", "exit", 1)
TRACE = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"


def custom(answer):
    return json.loads(answer["headers"]["lambda-runtime-client-context"])["custom"]


# ---- one invocation is one run ----

@each_client
def test_one_process_takes_one_payload_after_another(job, kind):
    j = job(kind)
    runs = [j.call(n=n) for n in range(3)]
    for n, run in enumerate(runs):
        answer = run.answer
        assert (answer["n"], answer["count"], answer["id"]) == (n, n + 1, as_uuid(run["id"]))
        assert (run["start_kind"], run["exit_code"], run["attempt"]) == ("worker", 0, 1)
        assert run["worker"] == {"id": runs[0].worker, "run": n + 1}
        assert run["output_bytes"] == len(run.output)
    (worker,) = j.workers()
    expected = {"id": runs[0].worker, "job": j.name, "revision": 1, "node": runs[0]["node"],
                "speaks": "lambda", "state": "idle", "runs": 3, "run": None,
                "memory_limit_bytes": 128 * MIB}
    assert {k: worker[k] for k in expected} == expected
    assert worker["init_seconds"] > 0 and 0 < worker["memory_bytes"] <= 128 * MIB
    assert seconds(worker["started_at"]) <= seconds(worker["idle_since"])
    assert j.node.http("GET", f"/v1/workers/{worker['id']}").json()["runs"] == 3


def test_ten_lines_of_python_are_a_worker(job):
    j = job("loop")
    first, second = j.call(v=[1, 2, 3]), j.call(v=[40, 2])
    assert (first.answer, second.answer) == ({"sum": 6}, {"sum": 42})
    assert first.worker == second.worker
    assert j.node.cli("submit", j.name, "--wait", "-d", '{"v": [7]}').stdout == b'{"sum": 7}'


def test_a_shell_loop_around_curl_is_a_worker(job):
    j = job("shell")
    payloads = [b"not JSON \0\xff", os.urandom(2_700_000), b"{}"]
    runs = [j.call(p) for p in payloads]
    assert [r.output for r in runs] == payloads
    assert len({r.worker for r in runs}) == 1 and [r.log for r in runs] == [""] * 3


@pytest.mark.parametrize("kind", AWS)
def test_eight_megabytes_go_both_ways(job, kind):
    orders = {"echo": True, "data": os.urandom(4_000_000).hex()}
    assert job(kind, memory="512MiB").call(**orders).answer == orders


def test_an_empty_payload_is_an_empty_object(job):
    assert job(env={"ECHO": "1"}).call(b"").output == b"{}"


def test_node_fails_a_payload_that_is_no_json_and_is_replaced(job):
    """AWS's client exits when it cannot parse the payload."""
    j = job("node")
    bad = j.call(b"no JSON")
    assert bad.end == FAILED and "SyntaxError: " in bad.log, (bad, bad.log)
    assert j.call(b"").answer["count"] == 1 and len(j.workers(ended=True)) == 2


def test_the_environment(job):
    j = job(command=["python3", "handler.py", "app.handler"], env={"OWN": "1"})
    run = j.call()
    env = run.answer["env"]
    expected = {"AWS_LAMBDA_RUNTIME_API": "127.0.0.1:9001", "AWS_LAMBDA_FUNCTION_NAME": j.name,
                "AWS_LAMBDA_FUNCTION_VERSION": "1", "AWS_LAMBDA_FUNCTION_MEMORY_SIZE": "128",
                "AWS_LAMBDA_INITIALIZATION_TYPE": "on-demand", "AWS_REGION": "us-east-1",
                "AWS_EC2_METADATA_DISABLED": "true", "_HANDLER": "app.handler", "OWN": "1",
                "AGENT_JOB": j.name, "AGENT_NODE": run["node"]}
    assert {k: env.get(k) for k in expected} == expected
    assert env["AWS_LAMBDA_LOG_GROUP_NAME"] and run.worker in env["AWS_LAMBDA_LOG_STREAM_NAME"]
    assert not {"AGENT_RUN_ID", "TASK_ID", "AGENT_ATTEMPT", "AGENT_DEADLINE",
                "PAYLOAD_FILE"} & set(env)
    j.apply(env={"AWS_REGION": "eu-north-1", "_HANDLER": "mine"})
    env = j.call().answer["env"]
    assert (env["AWS_REGION"], env["_HANDLER"], env["AWS_LAMBDA_FUNCTION_VERSION"]) == \
        ("eu-north-1", "mine", "2")


def test_the_headers_of_an_invocation(job):
    j = job(timeout="100s")
    first, second = j.call(), j.call(query=spec(timeout="50s"))
    headers = first.answer["headers"]
    assert headers["content-type"] == "application/json"
    arn = headers["lambda-runtime-invoked-function-arn"].split(":")
    assert arn[:4] == ["arn", "aws", "lambda", "us-east-1"] and arn[5:] == ["function", j.name]
    assert len(arn[4]) == 12 and arn[4].isdigit()
    assert headers[FENCE.lower()] and "lambda-runtime-trace-id" not in headers
    for run, timeout in ((first, 100), (second, 50)):
        deadline = int(run.answer["headers"]["lambda-runtime-deadline-ms"]) / 1000 - timeout
        assert seconds(run["created_at"]) - 0.1 <= deadline <= seconds(run["ended_at"]) + 0.1
    assert j.node.run(headers["lambda-runtime-aws-request-id"])["id"] == first["id"]
    assert first["id"].encode() in j.node.cli("inspect", as_uuid(first["id"])).stdout


def test_the_context_of_a_node_handler(job):
    j = job("node", timeout="100s")
    answer = j.call(head={"traceparent": TRACE}).answer
    context = answer["context"]
    assert (context["functionName"], context["functionVersion"], context["memoryLimitInMB"]) == \
        (j.name, "1", "128")
    assert context["invokedFunctionArn"].endswith(f":function:{j.name}")
    assert 0 < answer["left"] <= 100_000
    assert TRACE.split("-")[1] in context["clientContext"]["custom"]["TRACEPARENT"]


def test_what_set_a_run_off_is_in_the_client_context(job):
    j = job(triggers={"events": [{"type": "org.example.worker"}],
                      "hooks": [{"name": "in", "verify": "none", "headers": ["X-Kind"]}]})
    event = {"specversion": "1.0", "id": "e1", "source": "/plant", "type": "org.example.worker",
             "subject": 'a "b"\\ ü', "data": {"n": 1}}
    r = j.node.http("POST", "/v1/events", json.dumps(event),
                    {"Content-Type": "application/cloudevents+json"})
    answer = j.result(r.json()["runs"][0]["id"]).answer
    told = json.loads(answer["headers"]["lambda-runtime-client-context"].encode("latin-1"))
    assert answer["n"] == 1 and "CE_ID" not in answer["env"]
    assert [told["custom"][k] for k in ("CE_ID", "CE_SUBJECT", "AGENT_TRIGGER")] == \
        ["e1", event["subject"], "event"]
    assert j.node.http("POST", f"/v1/hooks/{j.name}/in?a=b", {"n": 2},
                       {"X-Kind": "push"}).status == 202
    answer = j.result(j.runs()[0]["id"]).answer
    assert (answer["n"], answer["count"], custom(answer)["HOOK_X_KIND"]) == (2, 2, "push")
    assert "CE_ID" not in custom(answer) and custom(answer)["HOOK_QUERY_A"] == "b"


def test_who_waits_gets_the_answer(job):
    r = job().post('{"bytes": 5}', {"Prefer": "wait=60", "Accept": "text/plain"})
    assert (r.status, r.body, r.headers["Agent-State"]) == (200, b"xxxxx", "succeeded")


def test_each_run_is_measured_by_itself(job):
    j = job(init={"spin": 0.2})
    first, heavy, light = j.call(), j.call(spin=0.2, borrow=64), j.call()
    assert first.worker == light.worker
    assert heavy["resources"]["cpu_seconds"] >= 0.19, heavy
    assert max(r["resources"]["cpu_seconds"] for r in (first, light)) < 0.15, (first, light)
    if heavy["resources"]["memory_peak_source"] == "kernel":
        assert heavy["resources"]["memory_peak_bytes"] >= 64 * MIB
    assert 0 < light["resources"]["memory_peak_bytes"] < 64 * MIB, light


def test_processor_time_between_runs_is_the_workers(job):
    j = job()
    first = j.call(later={"spin": 0.2})
    faults.go_on([j.node])
    wait_until("the idle time is counted", lambda: j.workers()[0]["idle_cpu_seconds"] >= 0.19)
    second = j.call()
    assert second.worker == first.worker and second["resources"]["cpu_seconds"] < 0.15
    assert metric(j.node, "agent_worker_idle_cpu_seconds_total", job=j.name) >= 0.19


def test_metrics(job):
    j = job()
    before = [metric(j.node, "agent_run_start_seconds_count", kind="worker"),
              metric(j.node, "agent_worker_ends_total", reason="asked")]
    worker = [j.call(), j.call()][0].worker
    assert metric(j.node, "agent_workers", job=j.name, state="idle") == 1
    assert metric(j.node, "agent_worker_starts_total", job=j.name) == 1
    assert f'job="{j.name}"' in "".join(
        line for line in j.node.http("GET", "/metrics").body.decode().splitlines()
        if line.startswith("agent_worker_init_seconds"))
    j.stop(worker)
    j.await_worker("ended", worker)
    assert metric(j.node, "agent_workers", job=j.name, state="idle") == 0
    assert [metric(j.node, "agent_run_start_seconds_count", kind="worker"),
            metric(j.node, "agent_worker_ends_total", reason="asked")] == \
        [before[0] + 2, before[1] + 1]


# ---- logs ----

@each_client
def test_each_run_has_its_own_thousand_lines(job, kind):
    """The runs follow each other at once: an answer must not overtake its log."""
    j = job(kind, concurrency=1)
    runs = [j.start(lines=1000, tag=f"run{n}", to=("stdout", "stderr")[n % 2]) for n in range(6)]
    for n, run in enumerate(map(j.result, runs)):
        assert run.log == numbered(f"run{n}", 1000)
        assert run["log_bytes"] == len(run.log) and run.answer["id"] == as_uuid(run["id"])
    own = j.worker_log(run.worker)
    assert "init\n" in own and "run0" not in own and "run5" not in own


def test_what_comes_between_runs_is_in_the_workers_log(job):
    j = job()
    first = j.call(later={"lines": 2, "tag": "between"})
    faults.go_on([j.node])
    wait_until("the worker's log has the lines",
               lambda: j.worker_log(first.worker) == "init\n" + numbered("between", 2))
    assert (j.call(lines=1).log, first.log) == ("line 0\n", "")


def test_the_log_can_be_read_while_the_run_goes_on(job):
    j = job()
    run, _ = j.paused(lines=3)
    wait_until("the lines are there",
               lambda: faults.log_of(j.node, run).decode() == numbered("line", 3))
    assert j.node.run(run)["state"] == "running"
    faults.go_on([j.node])
    assert j.result(run).log == numbered("line", 3)


def test_limits_of_output_and_log_are_each_runs(make_node):
    j = Job(make_node(sandbox__output_bytes="64KiB", sandbox__log_bytes="64KiB"))
    runs = [j.call(lines=3000, tag=f"run{n}", bytes=65536) for n in range(5)]
    for n, run in enumerate(runs):
        assert (run["state"], run.worker) == ("succeeded", runs[0].worker), run
        assert run.log == numbered(f"run{n}", 3000) and run.output == b"x" * 65536
    long = j.call(lines=20000)
    assert long["state"] == "succeeded" and long["log_truncated"], long
    assert long.log.startswith("line 0\n") and long.log.endswith("line 19999\n")
    for orders in ({"bytes": 65537}, {"stream": ["x" * 40000] * 2}):
        assert j.call(**orders).end[:2] == ("failed", "output")
        after = j.call()
        assert (after.answer["posted"], after.worker) == (413, long.worker)
    j.apply(output_overflow="truncate")
    cut = j.call(bytes=100_000)
    assert (cut["state"], cut["output_truncated"], len(cut.output)) == ("succeeded", True, 65536)


# ---- handlers that fail ----

@each_client
def test_an_error_fails_the_run_and_the_worker_goes_on(job, kind):
    j = job(kind)
    run = j.call(throw="bad input", type="TypeError")
    assert (run.end, run["detail"], run["attempt"]) == (FAILED, "TypeError: bad input", 1)
    error = json.loads(run.output)
    assert (error["errorType"], error["errorMessage"]) == ("TypeError", "bad input")
    assert j.call().answer["count"] == 2


@pytest.mark.parametrize("kind, orders", [
    ("cpp", {"throw": "m" * 40_000}), ("node", {"throw": "m" * 40_000}),
    ("python", {"throw": "mmm", "cause": 1_000_000})], ids=["cpp", "node", "python"])
def test_an_error_may_be_too_long_for_a_header(job, kind, orders):
    j = job(kind)
    run = j.call(**orders)
    assert run.end == FAILED and run["detail"].startswith("Error: mmm"), run
    assert json.loads(run.output)["errorMessage"] == orders["throw"]
    assert j.call().answer["count"] == 2


def test_an_error_that_is_no_json_fails_the_run_too(job):
    run = job().call(silent=True, before=[["POST", "invocation/ID/error", {}, "\0 no JSON"]])
    assert (run.end, run.output) == (FAILED, b"\0 no JSON")


@each_client
def test_a_process_that_ends_fails_its_run(job, kind):
    j = job(kind)
    workers = set()
    for orders, end in (({"exit": 3}, ("failed", "exit", 3)), ({"exit": 0}, FAILED),
                        ({"crash": True}, ("failed", "signal", 128 + signal.SIGSEGV)),
                        ({"allocate": 256}, ("failed", "oom", 128 + signal.SIGKILL))):
        assert j.call().answer["count"] == 1
        run = j.call(lines=2, **orders)
        assert run.end == end and run.log.startswith(numbered("line", 2)), (run, run.log)
        if orders == {"exit": 0}:
            assert "without an answer" in run["detail"]
        j.await_worker("ended", run.worker)
        workers.add(run.worker)
    assert len(workers) == 4


def test_asking_for_the_next_payload_ends_an_unanswered_run(job):
    j = job()
    run = j.call(silent=True)
    assert run["state"] == "failed" and "no answer" in run["detail"], run
    assert j.call()["state"] == "succeeded"


def test_a_timeout_ends_the_worker_and_no_other_run(job):
    j = job()
    other, beside = j.paused()
    run = j.call(query=spec(timeout="300ms"), pause=True)
    assert run.end == ("timed_out", "timeout", 124) and run["run_seconds"] >= 0.29, run
    assert run.worker != beside and j.why_ended(run.worker) == "timeout"
    assert finish([j.node], j.node, other)[0].answer["count"] == 1


def test_a_cancel_ends_the_worker_and_no_other_run(job):
    j = job(grace="200ms")
    (run, worker), (other, _) = j.paused(lines=1, deaf=True), j.paused()
    assert j.node.http("POST", f"/v1/runs/{run}/cancel").status in (200, 202)
    ended = j.result(run)
    assert (ended["state"], ended.log) == ("cancelled", "line 0\n")
    assert j.why_ended(worker) == "cancelled"
    assert finish([j.node], j.node, other)[0].answer["count"] == 1


def test_a_handler_asks_for_another_try(job):
    """As exit code 75 does: three more, where the document names no number."""
    j = job(retries={"delay": "10ms"})
    assert j.call(throw="no")["attempt"] == 1
    run = j.call(throw="not yet", type="Agent.Retry")
    assert (run["state"], run["attempt"]) == ("failed", 4), run


def test_each_attempt_has_its_own_log(job):
    j = job(retries={"max": 1, "delay": "10ms"})
    run = j.call(lines=1, exit=9)
    assert (run.end, run["attempt"]) == (("failed", "exit", 9), 2)
    for attempt in (1, 2):
        path = f"/v1/runs/{run['id']}/logs?attempt={attempt}"
        assert j.node.http("GET", path).body == b"line 0\n"
    assert len(j.workers(ended=True)) >= 2


# ---- streams ----

def test_output_can_be_followed_as_it_is_posted(job):
    j = job()
    run = j.start(stream=["first", None, "second"])
    await_pause([j.node])
    c = http.client.HTTPConnection(j.node.addr, timeout=60)
    c.request("GET", f"/v1/runs/{run}/output?follow=true")
    r = c.getresponse()
    assert r.read(5) == b"first"
    faults.go_on([j.node])
    assert r.read() == b"second" and j.result(run)["state"] == "succeeded"
    c.close()


def test_node_streams_and_fails_in_mid_stream(job):
    j = job("node", command=["handler.streaming"])
    whole = j.call(stream=["a", "b"])
    assert (whole["state"], whole.output) == ("succeeded", b"ab")
    for message in ("broke", "broke" + "!" * 15_000):  # the second needs 40 KB of trailers
        run = j.call(stream=["a"], throw=message, type="RangeError")
        assert run.end == FAILED and run["detail"].startswith("RangeError: broke"), run
        assert run.output.startswith(b"a") and run.worker == whole.worker


def test_a_stream_that_fails_or_breaks_off_is_no_success(job):
    j = job()
    error = base64.b64encode(b'{"errorType": "Late", "errorMessage": "it broke"}').decode()
    kind, body = "Lambda-Runtime-Function-Error-Type", "Lambda-Runtime-Function-Error-Body"
    run = j.call(stream=["a"], trailers={kind: "Late", body: error})
    assert (run.end, run["detail"]) == (FAILED, "Late: it broke")
    assert j.call().answer["posted"] == 202
    assert j.call(stream=["a"], trailers={kind: "Late", body: "no base64!"}).end == FAILED
    assert j.call(stream=["a"], trailers={"X-Other": "1"})["state"] == "succeeded"
    assert j.call(stream=["a"], break_off=0)["state"] == "failed"


# ---- clients that speak wrongly ----

def test_a_second_answer_changes_nothing(job):
    j = job()
    run = j.call(bytes=3, after=[["POST", "invocation/ID/response", {}, "again"],
                                 ["POST", "invocation/ID/error", {FENCE: "FENCE"}, "{}"]])
    told = j.call().answer
    assert told["posted"] == 202
    assert told["calls"][0][0] in (400, 403) and told["calls"][1][0] in (403, 410), told["calls"]
    assert (j.node.run(run["id"])["state"], run.output) == ("succeeded", b"xxx")


def test_answers_that_are_late_or_for_another_run_are_refused(job):
    j, neighbour = job(), job()
    other, _ = neighbour.paused(bytes=2)
    first = j.call(bytes=1)
    run = j.call(before=[["POST", f"invocation/{name}/response", headers, "wrong"]
                         for name, headers in (("OLD_ID", {}), ("OLD_ID", {FENCE: "OLD_FENCE"}),
                                               (as_uuid(other), {}), ("nonsense", {}),
                                               ("ID", {FENCE: "0.0"}))])
    calls = run.answer["calls"]
    assert [status for status, _ in calls] == [400, 410, 400, 400, 410]
    assert calls[0][1] == "InvalidRequestID"
    assert (first.output, finish([j.node], j.node, other)[0].output) == (b"x", b"xx")


def test_the_workers_socket_has_no_other_routes(job):
    j = job()
    answer = j.call(before=[
        ["GET", "/v1/jobs", {}, None], ["GET", "/metrics", {}, None],
        ["GET", "restore/next", {}, None], ["POST", "init/error", {}, "{}"],
        ["POST", "invocation/ID/response", {"X-Long": "x" * 100_000}, "wrong"]]).answer
    assert [status for status, _ in answer["calls"][:3]] == [404] * 3
    assert answer["calls"][3] == [403, "InvalidStateTransition"]
    assert answer["calls"][4][0] in (0, 400, 431)  # 0: the connection was closed
    assert j.call().answer["count"] == 2


def test_a_workers_connections_are_bounded(job):
    j = job()
    answer = j.call(crowd=20, before=[["GET", "restore/next", {}, None]]).answer
    assert answer["calls"][0][0] in (0, 503)  # 0: the connection was closed
    assert j.call().answer["count"] == 2


# ---- starts that fail ----

@pytest.mark.parametrize("kind", ("python", "node"))
def test_an_init_that_throws_fails_the_run_that_waits(job, kind):
    j = job(kind, init={"throw": "no database"})
    run = j.call()
    assert run["state"] == "failed" and "no database" in run["detail"], run
    worker = j.await_worker("ended")
    assert worker["reason"] == "failed" and "init\n" in j.worker_log(worker["id"])


def test_a_handler_that_is_not_there_is_named(job):
    run = job("node", command=["handler.missing"]).call()
    assert run["state"] == "failed" and "handler.missing is undefined" in run["detail"], run


@pytest.mark.parametrize("init, end", [({"exit": 7}, ("failed", "exit", 7)), ({"exit": 0}, FAILED),
                                       ({"allocate": 256}, ("failed", "oom", 137))],
                         ids=["exit 7", "exit 0", "oom"])
def test_an_init_that_ends_fails_the_run_that_waits(job, init, end):
    assert job(init=init).call().end == end


def test_a_program_that_is_not_there_fails_as_a_plain_run_does(job):
    j = job(command=["/nowhere"])
    plain = j.node.http("POST", "/v1/runs", {"image": j.document["image"], "command": ["/nowhere"]})
    assert j.call().end == j.result(plain.json()["id"]).end


def test_an_init_that_hangs_is_ended(job):
    j = job(init={"pause": True}, worker={"init_timeout": "300ms"})
    run = j.call()
    assert run["state"] in ("failed", "timed_out") and run["detail"], run
    assert j.await_worker("ended")["reason"] in ("failed", "timeout")
    assert not faults.pausing([j.node])


def test_the_next_start_after_a_failed_one_waits(job):
    j = job(init={"exit": 7}, retries={"max": 1, "delay": "10ms"})
    run = j.call()
    assert (run.end, run["attempt"]) == (("failed", "exit", 7), 2)
    starts = sorted(seconds(w["started_at"]) for w in j.workers(ended=True))
    assert len(starts) == 2 and starts[1] - starts[0] >= 0.95, starts
    j.apply(env={})  # another key, which has not failed
    assert j.call().answer["count"] == 1


def test_a_run_is_preparing_until_it_is_handed_out(job):
    j = job(init={"pause": True}, timeout="100s")
    cancelled, run = j.start(n=1), j.start(n=2)
    await_pause([j.node])
    assert j.await_worker("starting")["runs"] == 0
    wait_until("the run is preparing", lambda: j.node.run(run)["state"] == "preparing")
    j.node.http("POST", f"/v1/runs/{cancelled}/cancel")
    assert j.result(cancelled)["state"] == "cancelled"
    released = time.time()
    answer = finish([j.node], j.node, run)[0].answer
    assert (answer["n"], answer["count"]) == (2, 1)
    assert int(answer["headers"]["lambda-runtime-deadline-ms"]) / 1000 >= released + 99.99


# ---- a worker's life ----

def test_an_idle_worker_outlives_a_runs_timeout_and_ends_at_its_own(job):
    j = job(worker={"idle_timeout": "1500ms"}, timeout="1s")
    run = j.call()
    worker = j.await_worker("ended", run.worker)
    assert worker["reason"] == "idle" and j.workers() == []
    assert seconds(worker["ended_at"]) - seconds(run["started_at"]) >= 1.45
    assert j.call().answer["count"] == 1


def test_no_limit_of_the_http_server_applies_to_a_worker(make_node):
    """It waits for a payload, works, and pauses in its answer, each for longer than these."""
    node = make_node(http__idle_timeout="1s", http__header_timeout="1s", http__body_timeout="1s")
    idle, busy = Job(node, "loop"), Job(node)
    first = idle.call(v=[])
    runs = [busy.paused()[0], busy.start(stream=["a", None, "b"])]
    await_pause([node], 2)
    time.sleep(2.2)  # nothing may happen meanwhile
    assert [r["state"] for r in finish([node], node, *runs)] == ["succeeded"] * 2
    assert idle.call(v=[]).worker == first.worker


@pytest.mark.parametrize("kind", AWS)
def test_a_worker_that_is_asked_to_end_says_nothing_of_it(job, kind):
    """It gets the stop signal before its socket is closed."""
    j = job(kind)
    worker = j.call().worker
    j.stop(worker)
    assert j.why_ended(worker) == "asked" and j.worker_log(worker).endswith("init\n")
    assert j.call().answer["count"] == 1


def test_a_busy_worker_that_is_asked_to_end_loses_no_run(job):
    j = job()
    run, worker = j.paused(n=1)
    j.stop(worker)
    assert finish([j.node], j.node, run)[0].answer["n"] == 1
    assert j.why_ended(worker) == "asked"


def test_unknown_workers(host):
    path = "/v1/workers/01ARZ3NDEKTSV4RRFFQ69G5FAV"
    for method, tail in (("GET", ""), ("DELETE", ""), ("GET", "/logs")):
        assert host.http(method, path + tail).status == 404
    assert host.http("GET", "/v1/workers?job=nobody").json()["workers"] == []


def test_a_worker_that_ends_while_idle_fails_no_run(job):
    j = job()
    first = j.call(later={"exit": 5})
    faults.go_on([j.node])
    assert j.why_ended(first.worker) == "exited"
    second = j.call()
    assert (second.answer["count"], second["attempt"]) == (1, 1)
    assert j.node.run(first["id"])["state"] == "succeeded"


def test_a_full_worker_ends_after_its_run(job):
    j = job()
    assert j.call(allocate=32).worker == j.call().worker
    full = j.call(allocate=76)
    assert full.answer["count"] == 3 and j.why_ended(full.worker) == "full"
    assert j.call().answer["count"] == 1


def test_a_payload_finds_the_one_before_it(job):
    j = job()
    j.call(leave="mark")
    answer = j.call().answer
    assert (answer["last"], answer["files"]) == ('{"leave": "mark"}', ["mark"])
    answer = job().call().answer  # the same image and words, but another job
    assert (answer["last"], answer["files"]) == (None, [])


def test_with_one_run_each_a_payload_finds_nothing(job):
    j = job(worker={"max_runs": 1})
    for run in map(j.result, [j.start(leave="mark") for _ in range(5)]):
        assert (run.answer["count"], run.answer["last"], run.answer["files"]) == (1, None, [])
        assert j.why_ended(run.worker) == "max_runs"


def test_with_one_run_each_the_next_worker_is_started_ahead(job):
    j = job(worker={"max_runs": 1})
    run, _ = j.paused()
    ahead = j.await_worker("idle")
    finish([j.node], j.node, run)
    assert ahead["runs"] == 0 and j.call().worker == ahead["id"]


def test_max_runs(job):
    j = job(worker={"max_runs": 3})
    runs = [j.call() for _ in range(4)]
    assert [r.answer["count"] for r in runs] == [1, 2, 3, 1]
    assert j.why_ended(runs[0].worker) == "max_runs"


def test_per_key_keeps_customers_apart(job):
    """Also beyond the sixteen values that are learned one by one, and for runs without a value."""
    j = job("cpp", worker={"per_key": True}, profile_key="/customer", memory="16MiB")
    a, b, again, nobody = j.call(customer="a"), j.call(customer="b"), j.call(customer="a"), j.call()
    assert again.worker == a.worker and len({a.worker, b.worker, nobody.worker}) == 3
    assert [j.call(customer=f"c{n}").answer["count"] for n in range(18)] == [1] * 18
    assert [j.call(customer="long" * 100 + end).answer["count"] for end in "ab"] == [1, 1]
    assert [j.call(customer=10**18 + n).answer["count"] for n in (1, 2)] == [1, 1]
    assert [j.call(customer=c, unused="x" * 90_000).answer["count"] for c in "xy"] == [1, 1]


def test_without_per_key_customers_share_a_worker(job):
    j = job(profile_key="/customer")
    assert j.call(customer="a").worker == j.call(customer="b").worker


def test_the_worker_that_was_used_last_gets_the_payload(job):
    j = job()
    run, last = j.paused()
    beside = j.call().worker
    faults.go_on([j.node])
    j.result(run)
    assert beside != last and [j.call().worker for _ in range(3)] == [last] * 3


def test_the_jobs_concurrency_bounds_its_runs(job):
    j = job(concurrency=2)
    runs = [j.paused()[0], j.paused()[0], j.start(pause=True)]
    assert j.node.run(runs[2])["state"] == "queued"
    assert len({r.worker for r in finish([j.node], j.node, *runs)}) == 2


def test_short_runs_that_come_together_start_no_second_slow_worker(job):
    j = job(init={"sleep": 1})
    worker = [j.call() for _ in range(4)][0].worker
    runs = [j.result(run) for run in [j.start(), j.start()]]
    waited = max(seconds(r["started_at"]) - seconds(r["created_at"]) for r in runs)
    assert [w["id"] for w in j.workers()] == [worker] or waited >= 1


def test_a_thousand_runs_in_bursts_start_few_workers(job):
    j = job("cpp")

    def one(n):
        r = j.post(json.dumps({"n": n}), {"Prefer": "wait=60", "Accept": "text/plain"})
        assert r.status == 200, r.body
        return r.json()
    with concurrent.futures.ThreadPoolExecutor(20) as pool:
        answers = [a for burst in range(0, 1000, 100)
                   for a in pool.map(one, range(burst, burst + 100))]
    assert [a["n"] for a in answers] == list(range(1000))
    workers = j.workers(ended=True)
    print(f"{len(workers)} starts")
    assert len(workers) <= 2 * SLOTS and sum(w["runs"] for w in workers) == 1000, workers
    assert len({(r["worker"]["id"], r["worker"]["run"]) for r in j.runs()}) == 1000


def test_a_batch_flows_through_workers(job):
    j = job()
    batch = j.batch({"n": n} for n in range(300))
    answers = j.batch_answers(batch)
    assert [a["n"] for a in answers] == list(range(300))
    assert [[custom(a)[k] for k in ("AGENT_BATCH_ID", "AGENT_INDEX", "AGENT_COUNT")]
            for a in answers] == [[batch, str(n), "300"] for n in range(300)]
    assert {custom(a)["AGENT_PIPELINE_ID"] for a in answers} == {batch}
    assert len(j.workers(ended=True)) <= 2 * SLOTS


def test_a_schedules_worker_is_started_ahead(job):
    """The first firing shows how long a start takes. A slow machine gets more than one chance."""
    j = job(init={"sleep": 0.3}, triggers={"schedules": [{"cron": "*/2 * * * * *"}]})
    seen = set()
    for _ in range(5):
        run = j.result(wait_until("the schedule fires", lambda: [
            r["id"] for r in j.runs() if r["id"] not in seen], 20, 0.05)[0])
        worker = j.node.http("GET", f"/v1/workers/{run.worker}").json()
        if run.answer["count"] == 1 and seen and \
                seconds(worker["started_at"]) < seconds(run["scheduled_at"]):
            return
        j.stop(run.worker)
        seen |= {r["id"] for r in j.runs()}
    pytest.fail(f"no worker was started ahead: {j.workers(ended=True)}\n{j.runs()}")


# ---- another key is another worker ----

def test_a_new_revision_ends_idle_workers_at_once_and_busy_ones_after_their_run(job):
    j = job(env={"V": "1"})
    run, busy = j.paused()
    idle = j.call().worker
    j.apply(env={"V": "2"})
    assert j.why_ended(idle) == "revision"
    assert j.call().answer["env"]["V"] == "2"
    (old,) = finish([j.node], j.node, run)
    assert (old.answer["env"]["V"], old.worker, old["attempt"]) == ("1", busy, 1)
    assert j.why_ended(busy) == "revision"


def test_a_changed_secret_ends_the_workers_that_hold_the_old_one(job, host):
    host.cli("secret", "set", "db", stdin=b"old")
    j = job(secrets=["db"])
    first = j.call(read="/run/agent/secrets/db")
    host.cli("secret", "set", "db", stdin=b"new")
    second = j.call(read="/run/agent/secrets/db")
    assert (first.answer["read"], second.answer["read"]) == ("old", "new")
    assert j.why_ended(first.worker) == "revision"
    assert host.http("DELETE", "/v1/secrets/db").status in (200, 204)
    assert j.call().end[:2] == ("failed", "secret")


def test_revisions_and_secrets_change_under_load(job, host):
    host.cli("secret", "set", "turn", stdin=b"0")
    j = job(secrets={"turn": {"env": "TURN"}}, env={"V": "1"})
    runs = []
    for turn in range(1, 5):
        runs += [(j.start(sleep=0.01), turn - 1) for _ in range(15)]
        host.cli("secret", "set", "turn", stdin=b"%d" % turn)
        if turn % 2:
            j.apply(env={"V": str(turn // 2 + 2)})
    for run, turn in runs:
        ended = Run(host, host.wait_run(run))
        env = ended.answer["env"]
        assert (int(env["V"]), ended["attempt"]) == (ended["revision"], 1)
        assert int(env["TURN"]) >= turn
    last = j.call().answer["env"]
    assert (last["V"], last["TURN"]) == ("3", "4")
    wait_until("only the last revision has workers",
               lambda: {w["revision"] for w in j.workers()} == {3})


def test_another_image_under_the_same_name_is_another_worker(job, host):
    def point(kind):
        layers, config = lambda_images.image(kind, BUILD)
        lab_image.push(host, "workers/moving:1", layers, config, blobs=layers)
    point("python")
    j = job(image="workers/moving:1")
    first = j.call(v=[1, 2])
    point("loop")
    j.apply()
    second = j.call(v=[1, 2])
    assert second.answer == {"sum": 3} and second["image_digest"] != first["image_digest"]


def test_the_workers_of_a_removed_job_end(job):
    j = job()
    worker = j.call().worker
    assert j.node.http("DELETE", f"/v1/jobs/{j.name}").status == 204
    j.await_worker("ended", worker)


# ---- room ----

def test_two_jobs_need_each_others_room(make_node):
    node = make_node(node__memory="256MiB")
    a, b = Job(node, memory="200MiB", grace="1h"), Job(node, memory="200MiB", grace="1h")
    first = a.call(deaf=True)  # it is killed after a second, whatever its grace
    second = b.call()
    assert second.answer and a.why_ended(first.worker) == "room"
    run, _ = b.paused()
    waiting = a.start()
    assert node.run(waiting)["state"] in ("queued", "placed", "preparing")  # a busy one stays
    runs = finish([node], node, run, waiting, *[j.start() for j in (a, b) * 3])
    assert [(r["state"], r["attempt"]) for r in runs] == [("succeeded", 1)] * 8
    plain = node.http("POST", "/v1/runs",
                      faults.shell("true", a.document["image"], memory="200MiB"))
    assert node.wait_run(plain.json()["id"])["state"] == "succeeded"
    assert a.workers() + b.workers() == []


def test_the_worker_that_was_idle_longest_yields(make_node):
    node = make_node(node__memory="256MiB")
    a, b, c = (Job(node, memory="100MiB") for _ in range(3))
    kept, yields = a.call().worker, b.call().worker
    a.call()
    assert c.call().answer and b.why_ended(yields) == "room"
    assert a.call().worker == kept


def test_idle_workers_hold_no_slot_and_their_number_is_bounded(make_node):
    node = make_node(node__slots=1, sandbox__idle_workers=2)
    jobs = [Job(node) for _ in range(4)]
    workers = [j.call().worker for j in jobs[:2]]
    plain = node.http("POST", "/v1/runs", faults.shell("true", jobs[0].document["image"]))
    assert node.wait_run(plain.json()["id"])["state"] == "succeeded"
    assert [j.call().worker for j in jobs[:2]] == workers
    assert all(j.call().answer for j in jobs[2:])
    assert jobs[0].why_ended(workers[0]) == "room"
    assert len(node.http("GET", "/v1/workers").json()["workers"]) <= 3


# ---- what is refused ----

def test_documents_that_are_refused(host):
    image = image_on(host, "python")
    for fields in ({"worker": "fn"}, {"worker": True}, {"worker": {"max_runs": 1}},
                   *({"worker": {"speaks": "lambda", **wrong}} for wrong in (
                       {"max_runs": -1}, {"idle_timeout": "soon"}, {"init_timeout": -1},
                       {"concurrency": 2}, {"per_key": True}, {"idle": "1m"})),
                   {"worker": {"speaks": "http", "port": 65536}},
                   {"worker": {"speaks": "http", "path": "/a b\r\n"}},
                   {"worker": {"speaks": "http", "concurrency": 0}},
                   {"worker": "lambda", "network": "host"}, {"worker": "lambda", "files": "/out"}):
        r = host.http("PUT", "/v1/jobs/refused", {"image": image, **fields})
        assert r.status == 422 and b"worker" in r.body, (fields, r.body)
    r = host.http("POST", "/v1/runs", {"image": image, "worker": "lambda"})
    assert r.status == 422 and b"worker" in r.body, r.body


def test_a_call_cannot_change_a_running_program(job):
    j = job()
    for options in ({"args": ["a"]}, {"command": ["true"]}, {"env": {"A": "1"}},
                    {"memory": "64MiB"}, {"cpus": 1}):
        r = j.post("{}", query=spec(**options))
        assert r.status == 422 and next(iter(options)).encode() in r.body, (options, r.body)
    r = j.node.http("POST", f"/v1/jobs/{j.name}/batches", b'{"env": {"A": "1"}}\n',
                    {"Content-Type": "application/x-ndjson"})
    assert (r.status, r.json()["code"], j.runs()) == (422, "invalid_document", [])
    first = j.call()
    assert j.call(query=spec(labels={"a": "b"}, priority=80, timeout="1m")).worker == first.worker


# ---- signals and kills ----

def test_sigterm_ends_idle_workers_and_lets_busy_ones_finish(make_node):
    node = make_node(sandbox__grace="60s")
    j = Job(node)
    run, _ = j.paused(n=1)
    idle = j.call().worker
    node.process.terminate()
    assert j.why_ended(idle) == "drain"
    faults.go_on([node])
    assert node.process.wait(20) == 0
    faults.assert_nothing_left(node)
    ended = Run(node, node.start().run(run))
    assert (ended.answer["n"], ended["attempt"], j.workers()) == (1, 1, [])


def test_a_run_that_outlasts_the_grace_of_sigterm_is_executed_again(make_node):
    node = make_node(sandbox__grace="200ms")
    j = Job(node)
    run, worker = j.paused(n=1)
    assert node.stop() == 0
    faults.assert_nothing_left(node)
    (ended,) = finish([node.start()], node, run)
    assert ended.answer["n"] == 1 and ended.worker != worker


def leave(node):
    """As an upgrade does."""
    node.process.send_signal(signal.SIGQUIT)
    node.process.wait(20)


@pytest.mark.parametrize("kind, kill", [
    *((kind, kill) for kind in AWS for kill in (faults.kill_agent, faults.kill_launcher)),
    ("python", leave)], ids=lambda word: getattr(word, "__name__", word))
def test_workers_outlive_the_agent(job, host, kind, kill):
    """One is idle, one is busy and one is starting. libcurl repeats a request only on a connection
    that it has used before, and AWS's Node.js client has a connection for each thread."""
    idle = job(kind, env={"UV_THREADPOOL_SIZE": "1"})
    busy, starting = job(kind), job(kind, init={"pause": True})
    worker = idle.call().worker
    runs = [busy.paused(n=1, lines=2)[0], starting.start(n=2)]
    await_pause([host], 2)
    restart(host, kill)
    ended = finish([host], host, *runs)
    assert [r.answer["n"] for r in ended] == [1, 2]
    assert ended[0].log.startswith(numbered("line", 2))
    idle.await_worker("idle", worker)
    after = idle.call(lines=1)
    assert (after.answer["count"], after["worker"], after.log) == \
        (2, {"id": worker, "run": 2}, "line 0\n")


@pytest.mark.parametrize("kill", [faults.kill_agent, faults.kill_launcher])
def test_an_idle_node_worker_that_exits_in_a_restart_costs_no_run(job, host, kill):
    """With its default threads the client mostly waits on a new connection, and then exits."""
    j = job("node")
    j.call()
    restart(host, kill)
    after = j.call(n=2)
    assert (after.answer["n"], after["attempt"]) == (2, 1)


@pytest.mark.parametrize("kind", AWS)
def test_a_busy_workers_answer_reaches_the_next_agent(job, host, kind):
    """The handler ends while no agent is there."""
    j = job(kind)
    j.call()
    run, worker = j.paused(n=1)
    faults.kill_both(host)
    faults.go_on([host])
    (ended,) = finish([host.start()], host, run)
    assert ended.answer["n"] == 1
    assert ended.answer["count"] == 2 or ended.worker != worker or ended["attempt"] > 1, ended


def test_a_worker_that_exits_over_its_broken_connection_does_not_fail_its_run(job, host):
    run, _ = job().paused(exit=1)
    restart(host, faults.kill_agent)
    (ended,) = finish([host], host, run)
    assert (ended["attempt"], ended["exit_code"]) == (2, 1)


def test_a_deadline_holds_over_a_kill(job, host):
    j = job(timeout="1s")
    run, worker = j.paused()
    restart(host, faults.kill_launcher)
    assert j.result(run).end == ("timed_out", "timeout", 124)
    assert worker not in [w["id"] for w in j.workers() if w["state"] != "ending"]


def test_workers_that_died_with_the_node_are_replaced(make_node):
    node = make_node()
    j = Job(node, retries={"max": 1, "delay": "10ms"})
    run, _ = j.paused(n=1)
    j.call()
    faults.kill_all_but_sandboxes(node)
    for pid in faults.sandbox_pids(node):
        os.kill(pid, signal.SIGKILL)
        faults.await_death(pid)
    assert finish([node.start()], node, run)[0].answer["n"] == 1
    assert j.call()["state"] == "succeeded"
    assert node.stop() == 0
    faults.assert_nothing_left(node)


def test_a_backup_has_what_workers_answered(make_node, tmp_path):
    node = make_node()
    run = Job(node).call(n=7, lines=2)
    assert node.stop() == 0
    node.cli("backup", f"--node.data_dir={node.data}", tmp_path / "backup")
    other = make_node(start=False, node__name=run["node"])
    other.cli("restore", f"--node.data_dir={other.data}", "--node.user=nobody", tmp_path / "backup")
    back = Run(other, other.start().run(run["id"]))
    assert (back.answer["n"], back.log, back.worker) == (7, numbered("line", 2), run.worker)


def test_a_handlers_error_reaches_the_caller_of_the_invoke_api(job):
    j = job("node")
    r = j.node.http("POST", f"/2015-03-31/functions/{j.name}/invocations", {"throw": "bad input"})
    assert (r.status, r.headers["X-Amz-Function-Error"]) == (200, "Unhandled"), r.body
    assert r.json()["errorMessage"] == "bad input" and r.json()["trace"]


def test_a_small_worker_does_not_lower_the_limit_of_the_next(job):
    j = job(memory=None)
    first = j.call()
    j.stop(first.worker)
    j.await_worker("ended", first.worker)
    small = j.call()
    assert small["limits"]["memory_bytes"] == 512 << 20
    large = j.call(allocate=100)
    assert (large["state"], large["attempt"]) == ("succeeded", 1), large


def test_the_client_says_why_a_worker_failed_its_run(job):
    j = job()
    p = j.node.cli("submit", j.name, "--wait", "-d", '{"silent": true}', check=False)
    assert p.returncode == 1 and b"failed: no answer" in p.stderr, p


def test_a_start_that_needs_more_memory_than_the_default_gets_it(make_node):
    node = make_node(sandbox__memory="16MiB")
    run = Job(node, init={"allocate": 200}, memory=None).call()
    assert run["state"] == "succeeded" and run["limits"]["memory_bytes"] == 256 << 20, run


@needs_loop
def test_a_worker_keeps_its_disk_and_its_cache(job):
    j = job(disk={"size": "64MiB", "on": "disk"},
            mounts=[{"cache": "c", "at": "/c", "size": "8MiB"}])
    first, second = j.call(leave="a"), j.call(read="/proc/mounts")
    assert second.worker == first.worker and re.search(r" /c ext4 ", second.output.decode())


def test_a_worker_keeps_its_device_until_another_job_needs_it(make_node, tmp_path):
    node = make_node(**Vendor(tmp_path).settings)
    a, b, c = (Job(node, devices={KIND: 1}) for _ in range(3))
    first = [j.call(deaf=True) for j in (a, b)]
    assert first[0]["devices"] != first[1]["devices"]
    restart(node, faults.kill_launcher)
    for j, before in zip((a, b, a, b), first * 2):
        run = j.call()
        assert (run.worker, run["devices"]) == (before.worker, before["devices"])
        assert [run.answer["env"]["AGENT_DEVICES"]] == run["devices"]
    third = c.call()  # of the two workers the one that was used longest ago yields
    (gone,) = a.workers(ended=True)
    assert (third["devices"], gone["reason"]) == (first[0]["devices"], "room")
    assert seconds(gone["ended_at"]) <= seconds(c.workers()[0]["started_at"]) + 0.001
    assert b.call().worker == first[1].worker


def test_a_run_in_a_worker_has_a_delay_of_its_own(job):
    j = job(cpus=0.2)
    j.call()
    held, free = j.call(spin=0.2), j.call(sleep=0.5)
    assert held["resources"]["delayed_us"] / 1e6 > held["run_seconds"] / 2, held
    assert free["run_seconds"] - free["resources"].get("delayed_us", 0) / 1e6 > 0.4, free
