"""No condition and no limit by key goes on with a body that it could not read."""
import json
import urllib.parse

import pytest
from conftest import wait_until
from faults import PAUSE, trigger
from test_triggers import ended_runs, put, runs_of

JSON = {"Content-Type": "application/json"}
FORM = {"Content-Type": "application/x-www-form-urlencoded"}
HOOK = {"name": "h", "verify": "none"}


@pytest.fixture
def node(shared_node, image):
    return shared_node


def post_event(node, kind, body, event_id, headers=JSON):
    return node.http("POST", "/v1/events", body, {
        "ce-specversion": "1.0", "ce-source": "s", "ce-type": kind, "ce-id": event_id, **headers})


def put_condition(node, job, when):
    put(node, job, "true", triggers={"hooks": [{**HOOK, "when": when}],
                                     "events": [{"name": "e", "type": job, "when": when}]})


def test_a_condition_reads_many_values(node):
    put_condition(node, "scan", "payload.kind == 'scan'")
    data = {"kind": "scan", "v": [i % 1000 / 10 for i in range(300_000)]}
    assert node.http("POST", "/v1/hooks/scan/h", data).status == 202
    assert post_event(node, "scan", data, "1").json()["matched"] == 1
    event = {"specversion": "1.0", "source": "s", "type": "scan", "id": "2", "data": data}
    r = node.http("POST", "/v1/events", event, {"Content-Type": "application/cloudevents+json"})
    assert r.json()["matched"] == 1
    assert len(runs_of(node, "scan")) == 3


UNREADABLE = {
    "cut": (b'{"kind": "test"', JSON),
    "deep": (b'{"kind": "test", "a": %s%s}' % (b"[" * 200, b"]" * 200), JSON),
    "many": (b'{"kind": "test", "a": [%s0]}' % (b"0," * 2_000_000), JSON),
    "utf16": ('{"kind": "test"}'.encode("utf-16"), JSON),
    "xml": (b'<?xml version="1.0"?><kind>test</kind>', FORM),
    "text": (b"kind:test", FORM),
    "file": (b'--x\r\nContent-Disposition: form-data; name=payload; filename=p.json\r\n\r\n'
             b'{"kind": "test"}\r\n--x--', {"Content-Type": "multipart/form-data; boundary=x"}),
    "names": ("".join(f"a{i}=1&" for i in range(300)) + "kind=test", FORM),
}


@pytest.mark.parametrize("name", UNREADABLE)
def test_a_condition_does_not_judge_what_it_cannot_read(node, name):
    job, (body, headers) = f"not-{name}", UNREADABLE[name]
    put_condition(node, job, "not (payload.kind == 'test')")
    for r in (node.http("POST", f"/v1/hooks/{job}/h", body, headers),
              post_event(node, job, body, "1", headers)):
        assert (r.status, r.json().get("code")) == (422, "unreadable_payload"), r.body
    assert runs_of(node, job) == []


def test_a_condition_that_does_not_need_the_body(node):
    put(node, "either", "true",
        triggers={"hooks": [{**HOOK, "when": "payload.a and query.go or query.force"}]})
    assert [node.http("POST", f"/v1/hooks/either/h?{query}", b"{").status
            for query in ("force=1", "x=1", "go=1")] == [202, 200, 422]


def test_a_step_does_not_judge_members_of_a_text(node):
    put(node, "prints", "echo '{\"skip\": true'")
    put(node, "unless", "true", triggers={"after": [{"job": "prints", "when": "not payload.skip"}]})
    trigger(node, "prints")
    assert ended_runs(node, "unless", 1)[0]["reason"] == "input"


def test_the_lines_of_a_test_agree_with_its_verdict(node):
    put_condition(node, "tested", "not payload.draft")
    said = node.cli("trigger", "test", "tested/h", "-d", '{"draft": true}', check=False).stdout
    assert said.decode().splitlines() == [
        "no: its condition does not hold", "  no   not (payload.draft): payload.draft is true"]
    said = node.cli("trigger", "test", "tested/h", "-d", '{"draft"', check=False).stdout
    assert said.startswith(b"no: the request is refused") and b"yes" not in said


def test_too_many_matches(make_node, image_tar):
    node = make_node()
    node.cli("push", image_tar)
    put(node, "fan", "true",
        triggers={"events": [{"name": f"e{i}", "type": "t"} for i in range(11)]})
    node.cli("pause", "fan")
    events = [{"specversion": "1.0", "source": "s", "type": "t", "id": str(i)} for i in range(100)]
    batch = {"Content-Type": "application/cloudevents-batch+json"}
    assert [node.http("POST", "/v1/events", part, batch).status
            for part in (events, events[:50], events[50:])] == [413, 202, 202]
    assert node.cli("runs", "-j", "fan", "--count").stdout.split()[-1] == b"1100"


# ---- keys ----

def as_multipart(ref):
    part = "--x\r\nContent-Disposition: form-data; name="
    return (f"{part}f; filename=f\r\n\r\n{'f' * 100_000}\r\n{part}ref\r\n\r\n{ref}\r\n--x--",
            {"Content-Type": "multipart/form-data; boundary=x"})


BODIES = {
    "large": lambda ref: (json.dumps({"files": ["a/path.c"] * 20_000, "ref": ref}), JSON),
    "github": lambda ref: (urllib.parse.urlencode({"payload": json.dumps({"ref": ref})}), FORM),
    "multipart": as_multipart,
    "digits": lambda ref: (json.dumps({"ref": ref}), JSON),
}


@pytest.mark.parametrize("way", ["hooks/{}/h", "jobs/{}/runs"], ids=["hook", "submit"])
@pytest.mark.parametrize("kind", BODIES)
def test_concurrency_per_key(node, kind, way):
    job, ref = f"{way[:3]}-{kind}", 1234567890123456788
    put(node, job, PAUSE, memory="16MiB", profile_key="/ref", concurrency_per_key=1,
        triggers={"hooks": [HOOK]})
    runs = [node.http("POST", "/v1/" + way.format(job), *BODIES[kind](r)).json()["id"]
            for r in (ref, ref, ref + 1)]
    try:
        assert [node.run(r).get("profile_key") for r in runs] == [str(ref), str(ref), str(ref + 1)]
        wait_until("the second run waits",
                   lambda: node.run(runs[1]).get("waits_for") == "concurrency_per_key")
    finally:
        node.cli("cancel", "--all", "-j", job)


@pytest.mark.parametrize("limit", [{"concurrency_per_key": 1}, {"rate_per_key": "1/h"}], ids=min)
def test_a_payload_without_a_readable_key_is_refused(node, limit):
    job = min(limit).replace("_", "-")
    put(node, job, "true", profile_key="/ref", triggers={"hooks": [HOOK]}, **limit)
    for body in b'{"ref": "a"', b'{"ref": "a", "ref": "b"}', b"x" * 100_000:
        for path in f"/v1/jobs/{job}/runs", f"/v1/hooks/{job}/h":
            r = node.http("POST", path, body, JSON)
            assert (r.status, r.json().get("code")) == (422, "unreadable_payload"), r.body
    for name in "xml", "text", "file":
        assert node.http("POST", f"/v1/jobs/{job}/runs", *UNREADABLE[name]).status == 422, name
    r = node.http("POST", f"/v1/jobs/{job}/batches", b"{}\nx\n", {"Content-Type": "text/plain"})
    assert r.status == 400 and "line 2" in r.json()["detail"], r.body
    assert runs_of(node, job) == []


def test_steps_with_an_unreadable_key_fail(node):
    keyed = {"profile_key": "/ref", "concurrency_per_key": 1}
    put(node, "lists", "echo text")
    put(node, "whole", "true", triggers={"after": [{"job": "lists", "payload": "output"}]}, **keyed)
    put(node, "each", "true", triggers={"after": [{"job": "lists", "each": "line"}]}, **keyed)
    root = trigger(node, "lists")
    pipeline = node.http("GET", f"/v1/runs/{root}/pipeline", None, {"Prefer": "wait=60"}).json()
    for step in pipeline["steps"]:
        if step["job"] != "lists":
            assert step["state"] == "failed" and "profile_key" in step["run"]["detail"], step
    assert len(pipeline["steps"]) == 3


def test_a_retry_does_not_pass_a_new_limit_by_key(node):
    put(node, "late", "false")
    run = node.wait_run(trigger(node, "late", b'{"who": "ann"}'))["id"]
    put(node, "late", "true", profile_key="/who", concurrency_per_key=1)
    p = node.cli("retry", "--current", run, check=False)
    assert p.returncode == 1 and b"--new --current" in p.stderr
    new = node.wait_run(node.cli("retry", "-q", "--new", "--current", run).stdout.decode().strip())
    assert (new["state"], new["profile_key"]) == ("succeeded", "ann")


def test_a_shared_payload_that_is_too_large_is_named(node):
    put(node, "counted", "true")
    p = node.cli("submit", "--count", "2", "counted", stdin=b"x" * 300_000, check=False)
    assert p.returncode == 1 and b"all its runs may have 128 KiB" in p.stderr, p.stderr
