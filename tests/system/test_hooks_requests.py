"""What a request says beside its body reaches the run: the payload's type and name from every
trigger, a hook's query and method, and the format of Lambda's function URLs."""
import base64
import hashlib
import json
import urllib.parse

import pytest

import faults
from conftest import wait_until
from test_triggers import put, runs_of

FORM = "application/x-www-form-urlencoded"
NAMED = {"Content-Type": "text/csv", "Content-Disposition": 'attachment; filename="../a.csv"'}
SAID = ("text/csv", "a.csv")
OPEN = {"hooks": [{"name": "in", "verify": "none"}]}
SECRET = "s3cr3t-of-the-hook"


@pytest.fixture
def node(shared_node, image):
    return shared_node


def said(node, run):
    cause = node.run(run).get("cause", {})
    return cause.get("content_type"), cause.get("file_name")


def output(node, run):
    assert node.wait_run(run)["state"] == "succeeded"
    return faults.output(node, run).decode()


def first_run(node, job):
    return wait_until(f"{job} has a run", lambda: runs_of(node, job))[0]


def redeliver(node, run):
    r = node.http("POST", f"/v1/deliveries/{run}/redeliver")
    assert r.status == 202, r.body
    return r.json()["id"]


# ---- the payload's type and name ----

def test_a_call_and_its_repetition_know_type_and_name(node):
    put(node, "typed", "true")
    trace = {"traceparent": f"00-{'1' * 32}-{'2' * 16}-01", "tracestate": 'a=' + '"' * 510}
    run = node.http("POST", "/v1/jobs/typed/runs", b"1,2", NAMED | trace).json()["id"]
    node.wait_run(run)
    again = node.cli("retry", "--new", run).stdout.decode().split()[0]
    assert said(node, run) == said(node, again) == SAID
    for kind, recorded in ((FORM, FORM), ("application/octet-stream", None)):
        r = node.http("POST", "/v1/jobs/typed/runs", b"{}", {"Content-Type": kind})
        assert said(node, r.json()["id"]) == (recorded, None)
    r = node.http("POST", "/2015-03-31/functions/typed/invocations", b"{}",
                  {"Content-Type": "application/octet-stream", "X-Amz-Invocation-Type": "Event"})
    assert said(node, r.headers["Location"].rpartition("/")[2]) == ("application/json", None)


def test_a_document_and_a_list_of_runs_are_no_payloads(node, image):
    put(node, "listed", "true")
    one_off = node.http("POST", "/v1/runs", {"image": image, "command": ["true"]}).json()
    batch = node.http("POST", "/v1/jobs/listed/batches", b"a\n", {"Content-Type": "text/plain"})
    assert "cause" not in one_off and batch.json()["cause"] == {}
    spec = json.dumps({"image": image, "command": ["true"]}, separators=(",", ":"))
    r = node.http("POST", f"/v1/runs?spec={urllib.parse.quote(spec)}", b"1", NAMED)
    assert said(node, r.json()["id"]) == SAID


def test_hooks_and_events_know_the_type(node):
    put(node, "told", "true", triggers={**OPEN, "events": [{"type": "org.example.typed"}]})
    run = node.http("POST", "/v1/hooks/told/in", b"1,2", NAMED).json()["id"]
    assert said(node, run) == said(node, redeliver(node, run)) == SAID
    event = {"specversion": "1.0", "source": "/", "type": "org.example.typed", "data": "a"}
    for more, kind in (({"id": "1", "datacontenttype": "text/plain"}, "text/plain"),
                       ({"id": "2"}, "application/json")):
        r = node.http("POST", "/v1/events", json.dumps(event | more),
                      {"Content-Type": "application/cloudevents+json"})
        assert said(node, r.json()["runs"][0]["id"]) == (kind, None)


def test_the_jobs_after_a_run_know_the_type_and_share_its_trace(node):
    put(node, "makes", "echo png; echo a > /out/a", output_type="image/png", files="/out")
    for name in "output", "files":
        put(node, f"takes-{name}", "true", triggers={"after": [{"job": "makes", "payload": name}]})
    put(node, "third", "echo $TRACEPARENT", triggers={"after": [{"job": "takes-output"}]})
    root = faults.trigger(node, "makes")
    assert said(node, first_run(node, "takes-output")["id"]) == ("image/png", None)
    assert said(node, first_run(node, "takes-files")["id"]) == ("application/x-tar", "files.tar")
    trace = hashlib.sha256(root.encode()).hexdigest()[:32]  # as the root's spans have it
    assert output(node, first_run(node, "third")["id"]).startswith(f"00-{trace}-")


# ---- queries and GET ----

def test_a_hook_hands_its_query_on_without_secrets(node):
    node.cli("secret", "set", "of-query", stdin=SECRET.encode())
    put(node, "asks", "env | grep ^HOOK_ | sort", triggers={"hooks": [
        {"name": "in", "verify": "bearer", "secret": "of-query"}]})
    query = f"room=a+b%C3%BC&room=2&api_key=k3y&x={SECRET}&n.1=%00&on"
    r = node.http("POST", f"/v1/hooks/asks/in?{query}", b"", {"Authorization": f"Bearer {SECRET}"})
    run = r.json()["id"]
    assert output(node, run) == output(node, redeliver(node, run)) == (
        "HOOK_QUERY=room=a+b%C3%BC&room=2&n.1=%00&on\nHOOK_QUERY_ON=\nHOOK_QUERY_ROOM=a bü\n")
    kept = node.http("GET", f"/v1/deliveries/{run}").body.decode() + node.log()
    assert "room=2" in kept and SECRET not in kept and "k3y" not in kept


def test_a_hook_takes_get_only_when_it_asks_for_it(node):
    node.cli("secret", "set", "of-get", stdin=SECRET.encode())
    put(node, "gets", "echo $HOOK_QUERY_T", triggers={"hooks": [
        {"name": "plain", "verify": "none"}, {"name": "get", "verify": "none"},
        {"name": "closed", "verify": "bearer", "secret": "of-get"}]},
        trigger_options={"hook/get": {"methods": ["GET"]},
                         "hook/closed": {"methods": ["GET", "POST"], "reply": "output",
                                         "wait": "30s"}})

    def send(method, path, **headers):
        return node.http(method, f"/v1/hooks/gets/{path}", headers=headers)
    assert {send("GET", f"get?{n}=abc").body for n in ("challenge", "hub.challenge")} == {b"abc"}
    refused = [send("GET", name) for name in ("plain", "closed", "nothing")]
    assert {(r.status, r.json()["detail"]) for r in refused} == {(405, refused[0].json()["detail"])}
    others = (("HEAD", "get"), ("POST", "get"), ("GET", "get/more"))
    assert [send(*call).status for call in others] == [405, 401, 404]
    assert runs_of(node, "gets") == []
    assert output(node, send("GET", "get?t=21.5").json()["id"]) == "21.5\n"
    assert send("GET", "closed?t=1", Authorization=f"Bearer {SECRET}").body == b"1\n"


@pytest.mark.parametrize("options", [
    {"methods": []}, {"methods": ["put"]}, {"methods": "GET"}, {"format": "url"},
    *({"origins": [origin]} for origin in (None, "a.org", "https://a.org/", "https://A.org",
                                           "https://*.a.org", "https://a.org:443", "https://")),
    {"origins": ["*"] * 33}, {"id_from": "id"}, {"id_from": ["/a", "/~2"]}, {"size_from": ["/a"]}])
def test_wrong_options_are_named(node, image, options):
    r = node.http("PUT", "/v1/jobs/wrong",
                  {"image": image, "triggers": OPEN, "trigger_options": {"hook/in": options}})
    assert r.status == 422 and f"trigger_options.hook/in.{next(iter(options))}" in r.body.decode()


def test_a_hook_finds_id_and_size_in_the_body(node):
    options = {"id_from": ["/r/0/a~1b", "/n"], "size_from": "/size"}
    put(node, "points", "true", triggers=OPEN, trigger_options={"hook/in": options})

    def send(name, n, **more):
        r = node.http("POST", "/v1/hooks/points/in", {"r": [{"a/b": name}], "n": n, **more})
        return r.headers["Agent-Run"] or r.json()["id"]
    first = send("a", 11, size=3 << 30)
    assert send("a", 11, attempt=2) == first
    again, text = redeliver(node, first), send("a1", 1, size="7")
    assert [node.run(run)["size"] for run in (first, again, text)] == [3 << 30, 3 << 30, 7]
    unnamed = [send(name, 1, size=-1) for name in (None, "", {}, "x" * 20000) * 2]
    runs = [first, again, text, send("a", 2 ** 70), send("a", 2 ** 70 + 1), *unnamed]
    assert len(set(runs)) == len(runs)
    for run in unnamed:
        detail = node.http("GET", f"/v1/deliveries/{run}").json()["detail"]
        assert "id_from" in detail and "size_from" in detail
    put(node, "points", "true", triggers=OPEN,
        trigger_options={"hook/in": {**options, "format": "function_url"}})
    assert send("a", 11, user="ann") == send("a", 11, user="ann") != send("a", 11, user="bob")


# ---- function URLs ----

def test_a_request_becomes_the_event_of_a_function_url(node):
    node.cli("secret", "set", "of-url", stdin=SECRET.encode())
    put(node, "event", "cat", trigger_options={"hook/in": {"format": "function_url"}}, triggers={
        "hooks": [{"name": "in", "verify": "bearer", "secret": "of-url",
                   "when": "payload.a == 1"}]})
    head = {"Authorization": f"Bearer {SECRET}", "Cookie": "a=b", "X-Kind": "k"}
    assert node.http("POST", "/v1/hooks/event/in/a", b"a=1").status == 404  # as if there were none
    r = node.http("POST", f"/v1/hooks/event/in/a/b?x=1&y=%C3%BC&x=2&token=t&z={SECRET}", b"a=1",
                  {**head, "Content-Type": FORM})
    event, run = r.json(), r.headers["Agent-Run"]
    again = json.loads(output(node, redeliver(node, run)))
    for e, more in (event, {"token": "t"}), (again, {}):
        assert (e["version"], e["rawPath"], e["rawQueryString"], e["queryStringParameters"]) == \
            ("2.0", "/a/b", "x=1&y=%C3%BC&x=2" + "&token=t" * len(more),
             {"x": "1,2", "y": "ü"} | more)
        assert (base64.b64decode(e["body"]), e["isBase64Encoded"]) == (b"a=1", True)
        assert (e["headers"]["x-kind"], e["headers"]["content-type"]) == ("k", FORM)
        request = e["requestContext"]["http"]
        assert (request["method"], request["sourceIp"]) == ("POST", "127.0.0.1")
        assert "cookies" not in e and SECRET not in json.dumps(e)
    assert said(node, run) == ("application/json", None)
    event = node.http("POST", "/v1/hooks/event/in", {"a": 1}, head).json()
    assert (json.loads(event["body"]), event["isBase64Encoded"], event["rawPath"]) == \
        ({"a": 1}, False, "/")


def test_a_result_becomes_the_response_of_a_function_url(node):
    def answer(script, **options):
        put(node, "result", script, triggers=OPEN,
            trigger_options={"hook/in": {"format": "function_url", **options}})
        return node.http("POST", "/v1/hooks/result/in", b"")

    def result(**members):
        return answer(f"printf %s '{json.dumps(members)}'")
    r = result(statusCode=201, body="AP8=", isBase64Encoded=True, cookies=["a=1; Path=/", "b=2"],
               headers={"content-type": "image/png", "X-N": 5, "Content-Length": "9"})
    assert (r.status, r.body, r.headers["Content-Type"], r.headers["X-N"]) == \
        (201, b"\0\xff", "image/png", "5")
    assert "sandbox" in r.headers["Content-Security-Policy"]
    r = answer("""printf '{"statusCode": 200, "body": "'
                  yes | tr -d '\\n' | head -c 300000; echo '"}'""")
    assert r.body == b"y" * 300_000
    r = result(statusCode=200, headers={"X-A": "1\r\nX-B: 2"})
    assert r.status == 502 and "X-A" in r.json()["detail"]
    assert answer("echo private; exit 1").status == 502
    assert answer("sleep 3", wait="1s").status == 504
    assert answer("true", reply="id").status == 202


@pytest.mark.parametrize("options", [{"format": "function_url"}, {"reply": "output"}])
def test_a_key_replays_only_the_same_request_of_the_same_caller(node, options):
    put(node, "pay", "true", triggers=OPEN,
        trigger_options={"hook/in": {"methods": ["GET", "POST"], **options}})
    first = {"Idempotency-Key": str(options), "Authorization": "ann", "Cookie": "s=1"}

    def call(headers, target="", method="POST"):
        return node.http(method, "/v1/hooks/pay/in" + target, b"", headers).headers["Agent-Run"]
    runs = [call(first), call(first, method="GET"), call({"Idempotency-Key": str(options)})]
    runs += [call(first, target) for target in ("?a=1", "?token=1", "?token=2")]
    runs += [call(first, path) for path in ("/1/pay", "/2/pay") if "format" in options]
    runs += [call(first | {name: "bob"}) for name in (
        "Authorization", "Cookie", "X-Api-Key", "X-Session-Id", "X-Forwarded-User", "X-Signature")]
    assert len(set(runs)) == len(runs)
    retry = {name.lower(): value for name, value in reversed(first.items())}
    assert call(retry | {"User-Agent": "other", "X-Retry-Count": "1"}) == runs[0]


def test_control_characters_do_not_multiply_a_large_body(node):
    body = b"\1" * 24_000_000
    put(node, "count", "wc -c", triggers=OPEN,
        trigger_options={"hook/in": {"format": "function_url"}})
    r = node.http("POST", "/v1/hooks/count/in", body, {"Content-Type": "text/plain"})
    assert r.status == 200 and 32_000_000 < int(r.body) < 32_002_000
    put(node, "picky", "true",
        triggers={"hooks": [{"name": "in", "verify": "none", "when": "payload.a == 1"}]})
    r = node.http("POST", "/v1/hooks/picky/in", b"a=" + body[:2_000_000], {"Content-Type": FORM})
    assert b"too many bytes that are not text" in r.body
