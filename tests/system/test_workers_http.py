"""Workers that are web servers on $PORT. workers/server.py says what a payload tells them."""
import http.client
import json
import os

import pytest

import faults
from conftest import wait_until
from worker_jobs import Job, await_pause, finish, numbered, restart, seconds
from worker_jobs import host, job  # noqa: F401 (fixtures)

pytestmark = pytest.mark.timeout(180)

FAILED = ("failed", "exit", 1)


def test_one_server_takes_one_payload_after_another(job):
    j = job("http")
    runs = [j.call(n=n) for n in range(3)]
    for n, run in enumerate(runs):
        assert (run.answer["n"], run.answer["count"], run["start_kind"]) == (n, n + 1, "worker")
        assert run["worker"] == {"id": runs[0].worker, "run": n + 1}
    (worker,) = j.workers()
    assert (worker["speaks"], worker["state"], worker["runs"]) == ("http", "idle", 3)
    answer = runs[0].answer
    assert (answer["env"]["PORT"], answer["path"]) == ("8080", "/")
    assert not {"AWS_LAMBDA_RUNTIME_API", "AGENT_RUN_ID", "PAYLOAD_FILE"} & set(answer["env"])


def test_port_path_and_headers(job):
    j = job("http", worker={"port": 3000, "path": "/run?a=1"})
    run = j.call(head={"Content-Type": "text/csv", "Authorization": "Basic YTpi", "Cookie": "a=b"})
    answer, headers = run.answer, run.answer["headers"]
    assert (answer["env"]["PORT"], answer["path"]) == ("3000", "/run?a=1")
    assert (headers["content-type"], headers["x-agent-run-id"], headers["x-agent-attempt"]) == \
        ("text/csv", run["id"], "1")
    assert headers["x-agent-deadline"] and headers["host"]
    assert not {"authorization", "cookie"} & set(headers)


def test_every_call_tells_its_own_type(job):
    """The first call waits for the store, the others find the job's document in memory."""
    j = job("http")
    for kind in ("text/csv", "image/png", "application/xml"):
        assert j.call(head={"Content-Type": kind}).answer["headers"]["content-type"] == kind


def test_an_events_attributes_are_headers(job):
    j = job("http", triggers={"events": [{"type": "org.example.http"}]})
    event = {"ce-specversion": "1.0", "ce-id": "e1", "ce-source": "/plant",
             "ce-type": "org.example.http"}
    r = j.node.http("POST", "/v1/events", {"n": 1}, event)
    headers = j.result(r.json()["runs"][0]["id"]).answer["headers"]
    assert {k: headers.get(k) for k in event} == event
    whole = {k[3:]: v for k, v in event.items()} | {"id": "e2", "subject": "a\r\nX-Forged: 1"}
    r = j.node.http("POST", "/v1/events", json.dumps(whole),
                    {"Content-Type": "application/cloudevents+json"})
    if r.status != 400:  # an attribute never becomes a second header
        assert "x-forged" not in j.result(r.json()["runs"][0]["id"]).answer["headers"]
    assert "ce-id" not in j.call().answer["headers"]


def test_an_event_follows_the_http_binding(job):
    j = job("http", triggers={"events": [{"type": "org.example.binding"}]})
    event = {"specversion": "1.0", "id": "e1", "source": "/", "type": "org.example.binding",
             "subject": 'Euro € "100%"', "datacontenttype": "text/plain; charset=utf-8",
             "data": "{not JSON"}
    r = j.node.http("POST", "/v1/events", json.dumps(event),
                    {"Content-Type": "application/cloudevents+json"})
    headers = j.result(r.json()["runs"][0]["id"]).answer["headers"]
    assert headers["ce-subject"] == "Euro%20%E2%82%AC%20%22100%25%22"
    assert headers["content-type"] == event["datacontenttype"]
    assert "ce-datacontenttype" not in headers


def test_a_hooks_form_arrives_with_its_type_and_query(job):
    j = job("http", worker={"path": "/run?a=1"},
            triggers={"hooks": [{"name": "in", "verify": "none", "headers": ["X-Who"]}]})
    r = j.node.http("POST", f"/v1/hooks/{j.name}/in?%61=2&b=x%20y&token=t", b"text=hi", {
        "Content-Type": "application/x-www-form-urlencoded", "X-Who": "Zoë".encode(),
        "Content-Disposition": 'attachment; filename="a b.txt"'})
    answer = j.result(r.json()["id"]).answer
    headers = answer["headers"]
    assert (answer["path"], headers["content-type"]) == \
        ("/run?a=1&b=x%20y", "application/x-www-form-urlencoded")
    assert headers["content-disposition"] == "attachment; filename*=UTF-8''a%20b.txt"
    assert headers["x-who"].encode("latin-1").decode() == "Zoë" and "query" not in headers


def test_payloads_go_as_they_are(job):
    j = job("http", env={"ECHO": "1"})
    for payload in (b"", b"\0\xff no JSON", os.urandom(8_000_000)):
        run = j.call(payload)
        assert run["state"] == "succeeded" and run.output == payload, run


def test_answers_in_every_framing(job):
    j = job("http")
    for orders, output in (({"framing": "chunked"}, b"x" * 100_000), ({"status": 204}, b""),
                           ({"framing": "close"}, b"x" * 100_000),
                           ({"status": 201}, b"x" * 100_000)):
        run = j.call(bytes=100_000, **orders)
        assert (run["state"], run["exit_code"], run.output) == ("succeeded", 0, output), orders
    assert j.call().answer["count"] == 5


def test_output_can_be_followed_as_it_comes(job):
    j = job("http")
    run = j.start(stream=["first", None, "second"])
    await_pause([j.node])
    c = http.client.HTTPConnection(j.node.addr, timeout=60)
    c.request("GET", f"/v1/runs/{run}/output?follow=true")
    r = c.getresponse()
    assert r.read(5) == b"first"
    faults.go_on([j.node])
    assert r.read() == b"second" and j.result(run)["state"] == "succeeded"
    c.close()


def test_another_status_fails_the_run_and_the_server_goes_on(job):
    j = job("http", retries={"delay": "10ms"})
    for status in (500, 404, 302):
        run = j.call(status=status, bytes=3, headers={"Location": "/elsewhere"})
        assert (run.end, run["attempt"], run.output) == (FAILED, 1, b"xxx")
        assert run["detail"].startswith(f"HTTP {status}")
    assert j.call().answer["count"] == 4


def test_429_and_503_ask_for_another_try(job):
    run = job("http", retries={"delay": "10ms"}).call(status=429, once=True)
    assert (run["attempt"], run.answer["headers"]["x-agent-attempt"]) == (2, "2")
    run = job("http", retries={"delay": "1h"}).call(status=503, once=True,
                                                    headers={"Retry-After": "1"})
    assert (run["state"], run["attempt"]) == ("succeeded", 2)
    assert seconds(run["started_at"]) - seconds(run["created_at"]) >= 0.99


@pytest.mark.parametrize("when", ("before", "midway"))
def test_a_payload_whose_answer_broke_is_not_sent_again(job, when):
    j = job("http")
    j.call()
    run = j.call(hang_up=when, lines=1)
    assert (run["state"], run["attempt"], run.log) == ("failed", 1, "line 0\n"), run
    assert j.call().answer["count"] in (1, 3)


def test_a_server_may_close_a_connection_that_it_kept_alive(job):
    j = job("http", concurrency=1)
    runs = [j.result(run) for run in [j.start(hang_up="after") for _ in range(20)]]
    assert [(r["state"], r["attempt"]) for r in runs] == [("succeeded", 1)] * 20
    assert all(r.answer["count"] == r["worker"]["run"] for r in runs)


def test_each_run_has_its_own_thousand_lines(job):
    j = job("http", concurrency=1)
    runs = [j.start(lines=1000, tag=f"run{n}", to=("stdout", "stderr")[n % 2]) for n in range(4)]
    for n, run in enumerate(map(j.result, runs)):
        assert run.log == numbered(f"run{n}", 1000)
    assert j.worker_log(run.worker) == "init\n"


def test_a_server_that_ends_fails_its_run(job):
    j = job("http")
    for orders, end in (({"exit": 3}, ("failed", "exit", 3)), ({"exit": 0}, FAILED),
                        ({"allocate": 256}, ("failed", "oom", 137))):
        assert j.call().answer["count"] == 1
        assert j.call(**orders).end == end


def test_a_timeout_and_a_cancel_end_the_server(job):
    j = job("http", timeout="300ms")
    run = j.call(pause=True)
    assert run.end == ("timed_out", "timeout", 124) and j.why_ended(run.worker) == "timeout"
    j.apply(timeout="1m")
    run, worker = j.paused()
    j.node.http("POST", f"/v1/runs/{run}/cancel")
    assert (j.result(run)["state"], j.why_ended(worker)) == ("cancelled", "cancelled")


def test_an_answer_over_the_output_limit(make_node):
    j = Job(make_node(sandbox__output_bytes="64KiB"), "http")
    assert len(j.call(bytes=65536).output) == 65536
    for framing in ("length", "chunked", "close"):
        assert j.call(bytes=65537, framing=framing).end[:2] == ("failed", "output")
    assert j.call()["state"] == "succeeded"


def test_a_run_waits_until_the_port_is_open(job):
    j = job("http", init={"pause": True})
    run = j.start()
    await_pause([j.node])
    j.await_worker("starting")
    wait_until("the run is preparing", lambda: j.node.run(run)["state"] == "preparing")
    assert finish([j.node], j.node, run)[0].answer["count"] == 1


def test_servers_that_never_listen(job):
    assert job("http", init={"exit": 7}).call().end == ("failed", "exit", 7)
    j = job("http", init={"pause": True}, worker={"init_timeout": "300ms"})
    assert j.call()["state"] in ("failed", "timed_out")
    assert j.await_worker("ended")["runs"] == 0


def test_two_jobs_on_one_port_are_apart(job):
    jobs = [job("http", env={"WHO": who}) for who in "ab"]
    assert [j.call().answer["env"]["WHO"] for j in jobs * 2] == ["a", "b", "a", "b"]


def test_a_server_finds_its_port_free_whoever_had_it_before(make_node):
    """This one does not set SO_REUSEADDR, and its connection outlives it in the kernel."""
    node = make_node(node__slots=1)
    for _ in range(4):
        j = Job(node, "http", env={"NO_REUSE": "1"})
        assert j.call().answer["count"] == 1
        j.remove()


def test_several_payloads_at_a_time_in_one_server(job):
    j = job("http", worker={"concurrency": 3})
    worker = j.call().worker
    runs = [j.start(pause=True, n=n) for n in range(3)]
    await_pause([j.node], 3)
    assert j.call().worker != worker
    ended = finish([j.node], j.node, *runs)
    assert [(r.answer["n"], r.worker) for r in ended] == [(n, worker) for n in range(3)]


def test_a_cancel_costs_the_other_runs_of_a_server_nothing(job):
    j = job("http", worker={"concurrency": 2})
    j.call()
    cancelled, other = j.start(pause=True), j.start(pause=True, n=1)
    await_pause([j.node], 2)
    j.node.http("POST", f"/v1/runs/{cancelled}/cancel")
    assert j.node.wait_run(cancelled)["state"] == "cancelled"
    assert finish([j.node], j.node, other)[0].answer["n"] == 1


def test_max_runs_and_idle_timeout(job):
    j = job("http", worker={"max_runs": 1, "idle_timeout": "300ms"})
    assert [j.call().answer["count"] for _ in range(2)] == [1, 1]
    wait_until("no server is left", lambda: not j.workers())


def test_a_batch_flows_through_servers(job):
    j = job("http", worker={"concurrency": 2})
    assert [a["n"] for a in j.batch_answers(j.batch({"n": n} for n in range(100)))] == \
        list(range(100))


@pytest.mark.parametrize("kill", (faults.kill_agent, faults.kill_launcher),
                         ids=lambda kill: kill.__name__)
def test_servers_outlive_the_agent(job, host, kill):
    """The busy one's connection went with the agent, so its run is executed again at no charge."""
    idle, busy, starting = job("http"), job("http"), job("http", init={"pause": True})
    worker = idle.call().worker
    runs = [busy.paused(n=1)[0], starting.start(n=2)]
    await_pause([host], 2)
    restart(host, kill)
    assert [r.answer["n"] for r in finish([host], host, *runs)] == [1, 2]
    idle.await_worker("idle", worker)
    assert idle.call().answer["count"] == 2
