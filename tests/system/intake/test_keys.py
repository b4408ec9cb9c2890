"""Each kind of profile_key against each way in: the same input gives the same value."""
import json
from typing import Any

import pytest
from conftest import Node, wait_until
from faults import PAUSE, trigger
from iron_api import PROJECT, Iron
from test_sensors import broker, subscribed  # noqa: F401
from test_triggers import put, runs_of

JSON = {"Content-Type": "application/json"}
FORM = {"Content-Type": "application/x-www-form-urlencoded"}
BODY = '{"c": "acme"}'
HEADERS = {**JSON, "X-Customer": "acme"}
NONE = "~none"
HOOKS = {"triggers": {"hooks": [{"name": "plain", "verify": "none"},
                                {"name": "url", "verify": "none"}]},
         "trigger_options": {"hook/url": {"format": "function_url", "reply": "id"}}}


@pytest.fixture
def node(shared_node: Node, image: str) -> Node:
    return shared_node


def post(node: Node, path: str, body: Any = BODY, headers: dict[str, str] = HEADERS) -> Any:
    r = node.http("POST", path, body, headers)
    assert r.status < 300, (path, r.body)
    return r.json() if r.body else None


def key_of(node: Node, answer: dict[str, Any]) -> str | None:
    return node.run(answer["id"]).get("profile_key")


def runs_of_batch(node: Node, batch: str, count: int) -> list[dict[str, Any]]:
    def list_all() -> list[dict[str, Any]]:
        runs = json.loads(node.cli("runs", "--batch", batch, "-o", "json").stdout)["runs"]
        return runs if len(runs) == count else []
    return wait_until("the batch has made its runs", list_all)


@pytest.mark.parametrize("key, with_request, without", [
    ("/c", "acme", "acme"), ("header:X-Customer", "acme", NONE), ("/missing", NONE, NONE)])
def test_each_way_in(node_with_image: Any, broker: Any, key: str,  # noqa: F811
                     with_request: str, without: str) -> None:
    node = node_with_image(mqtt__url=f"mqtt://127.0.0.1:{broker.port}", iron__network="none")
    keyed = {"profile_key": key, "concurrency_per_key": 1}
    put(node, "j", "true", **keyed, trigger_options=HOOKS["trigger_options"],
        triggers={**HOOKS["triggers"], "events": [{"type": "t"}]})
    put(node, "invoke", "true", **keyed)
    put(node, "first", f"echo '{BODY}'")
    put(node, "step", "true", **keyed, triggers={"after": [{"job": "first", "payload": "output"}]})
    put(node, "sensor", "true", **keyed, triggers={"sensors": [{"mqtt": "in"}]})
    put(node, "schedule", "true", **keyed,
        triggers={"schedules": [{"name": "s", "cron": "* * * * * *"}]},
        trigger_options={"schedule/s": {"payload": BODY}})
    for code in "task", "webhook":
        Iron(node).register(code, "true")
        document = node.http("GET", f"/v1/jobs/{code}").json()
        assert node.http("PUT", f"/v1/jobs/{code}", {**document, **keyed}).status == 200

    event = {"specversion": "1.0", "source": "s", "type": "t", "id": "1"}
    made = {
        "submit": post(node, "/v1/jobs/j/runs"),
        "hook": post(node, "/v1/hooks/j/plain"),
        "url": post(node, "/v1/hooks/j/url"),
        "url, form": post(node, "/v1/hooks/j/url", "c=acme&payload=%7B%7D", {**HEADERS, **FORM}),
        "url, large": post(node, "/v1/hooks/j/url", {"pad": "x" * 2_000_000, "c": "acme"}),
        "fire": post(node, "/v1/triggers/fire/j/plain"),
        "event": post(node, "/v1/events", BODY,
                      {**HEADERS, **{f"ce-{k}": v for k, v in event.items()}})["runs"][0],
        "event, structured": post(
            node, "/v1/events", {**event, "id": "2", "data": {"c": "acme"}},
            {**HEADERS, "Content-Type": "application/cloudevents+json"})["runs"][0],
    }
    for way in "hook", "url":
        made[f"{way}, redelivered"] = post(node, f"/v1/deliveries/{made[way]['id']}/redeliver",
                                           None, {})
    for way in "submit", "url", "url, form", "url, large", "url, again":
        made[f"{way}, again"] = post(node, f"/v1/runs/{made[way]['id']}/again/current",
                                     None, {})
    batch = post(node, "/v1/jobs/j/batches", BODY, {**HEADERS, "Content-Type": "text/plain"})
    again = post(node, f"/v1/runs/{batch['id']}/again", None, {})
    made["batch"], = runs_of_batch(node, batch["id"], 1)
    made["batch, again"], = runs_of_batch(node, again["id"], 1)

    post(node, "/2015-03-31/functions/invoke/invocations", BODY,
         {**HEADERS, "X-Amz-Invocation-Type": "Event"})
    iron, tasks = {**HEADERS, "Authorization": "OAuth any"}, f"/2/projects/{PROJECT}/tasks"
    post(node, tasks, {"tasks": [{"code_name": "task", "payload": BODY}]}, iron)
    post(node, f"{tasks}/webhook?code_name=webhook", BODY, iron)
    trigger(node, "first")
    subscribed(node, "in")
    broker.publish("in", BODY)
    unasked = "step", "sensor", "schedule"
    for job in "invoke", "task", "webhook", *unasked:
        made[job] = wait_until(f"{job} has a run", lambda: runs_of(node, job))[0]

    assert {way: key_of(node, run) for way, run in made.items()} == {
        way: without if way in unasked else with_request for way in made}


@pytest.mark.parametrize("key, value", [("/queryStringParameters/x", "query"),
                                        ("/requestContext/http/method", "POST"),
                                        ("/headers/X-Customer", "acme")])
def test_a_body_cannot_override_a_pointer_into_the_event(node: Node, key: str, value: str) -> None:
    put(node, "wrapper", "true", profile_key=key, concurrency_per_key=1, **HOOKS)
    forged = {"queryStringParameters": {"x": "body"}, "requestContext": {"http": {"method": "X"}}}
    for body, headers in (forged, {}), (b"\xff", {}), (b"\xff", {"Content-Encoding": "gzip"}):
        run = post(node, "/v1/hooks/wrapper/url?x=query", body, {**headers, "X-Customer": "acme"})
        assert key_of(node, run) == value


def test_a_function_url_refuses_a_body_that_its_key_cannot_read(node: Node) -> None:
    put(node, "strict", "true", profile_key="/c", concurrency_per_key=1, **HOOKS)
    assert node.http("POST", "/v1/hooks/strict/url", '{"c": ', JSON).status == 422
    assert key_of(node, post(node, "/v1/hooks/strict/url", None)) == NONE


def test_a_repeat_does_not_take_the_value_of_another_key(node: Node) -> None:
    put(node, "moved", "true", profile_key="/c")
    run = post(node, "/v1/jobs/moved/runs")["id"]
    put(node, "moved", "true", profile_key="header:X-Other", concurrency_per_key=1)
    assert key_of(node, post(node, f"/v1/runs/{run}/again/current", None, {})) == NONE


@pytest.mark.parametrize("job, headers", [("named", HEADERS), ("nameless", {})])
def test_the_limit_holds_for_a_batch(node: Node, job: str, headers: dict[str, str]) -> None:
    put(node, job, PAUSE, memory="16MiB", profile_key="header:X-Customer", concurrency_per_key=1)
    batch = post(node, f"/v1/jobs/{job}/batches", "1\n2\n",
                 {**headers, "Content-Type": "text/plain"})["id"]
    other = post(node, f"/v1/jobs/{job}/runs", None, {"X-Customer": "globex"})["id"]
    try:
        runs = [r["id"] for r in runs_of_batch(node, batch, 2)]
        wait_until("one run of the batch waits for the other", lambda: {
            r.get("waits_for") or r["state"] for r in map(node.run, runs)
        } == {"running", "concurrency_per_key"})
        wait_until("another customer's run starts", lambda: node.run(other)["state"] == "running")
    finally:
        node.cli("cancel", "--all", "-j", job)
