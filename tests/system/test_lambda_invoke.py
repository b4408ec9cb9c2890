"""AWS Lambda's Invoke API: by plain HTTP, in a cluster, with tokens, and with AWS's own clients."""
import base64
import concurrent.futures
import hashlib
import json
import os
import pathlib
import urllib.parse
import uuid

import pytest

from conftest import IMAGE, Node, wait_until
from netlab import Namespace
from test_auth import Keys, bearer
from test_closed_cluster import Closed
from test_tokens import create
from test_triggers import put, runs_of

AWS = "/usr/bin/aws"
ARN = "arn:aws:lambda:eu-west-1:123456789012:function:"
SIGNED = {"Authorization": "AWS4-HMAC-SHA256 Credential=any/20260101/us-east-1/lambda/"
                           "aws4_request, SignedHeaders=host, Signature=00"}
EVENT = {"X-Amz-Invocation-Type": "Event"}
DRY = {"X-Amz-Invocation-Type": "DryRun"}
TAIL = {"X-Amz-Log-Type": "Tail"}
UPPER = "echo said >&2; tr a-z A-Z"
ONCE = {"retries": {"max": 0}}


def invoke(node, name, body=b"", headers=None, query=""):
    path = f"/2015-03-31/functions/{urllib.parse.quote(name, safe='')}/invocations{query}"
    return node.http("POST", path, body, headers)


def refused(answer, status, kind):
    """Checks that an error has AWS's form; its message."""
    assert (answer.status, answer.headers["X-Amzn-ErrorType"]) == (status, kind), answer.body
    assert answer.headers["Content-Type"] == "application/json"
    assert answer.headers["x-amzn-RequestId"]
    assert answer.json()["Type"] == ("User" if status < 500 else "Service")
    return answer.json()["message"]


def failure(answer):
    assert (answer.status, answer.headers["X-Amz-Function-Error"]) == (200, "Unhandled")
    assert set(answer.json()) == {"errorType", "errorMessage"}
    return answer.json()["errorType"], answer.json()["errorMessage"]


def repeated():
    return {"amz-sdk-invocation-id": str(uuid.uuid4())}


def first_run(node, job):
    return wait_until("the run is there", lambda: runs_of(node, job))[0]["id"]


@pytest.fixture
def aside():
    """aside(function, ...) begins a call that waits for its answer; a future."""
    pool = concurrent.futures.ThreadPoolExecutor()
    yield pool.submit
    pool.shutdown(wait=False)


@pytest.fixture(scope="module")
def node(nothing_left, image_tar):
    made = Node(http__max_body_bytes="1MiB", http__wait_max="1s").start()
    try:
        made.cli("push", image_tar)
        put(made, "upper", UPPER)
        yield made
    finally:
        made.close()


# ---- calls ----

@pytest.mark.parametrize("headers", [
    {}, {"X-Amz-Invocation-Type": "RequestResponse", "X-Amz-Log-Type": "None"},
    {**SIGNED, "X-Amz-Security-Token": "of-somewhere-else", "X-Amz-Client-Context": "e30=",
     "Content-Type": "application/octet-stream"}])
def test_the_answer_is_the_output(node, headers):
    r = invoke(node, "upper", b"hello\0", headers)
    assert (r.status, r.body, r.headers["X-Amz-Executed-Version"]) == (200, b"HELLO\0", "1")
    assert "X-Amz-Function-Error" not in r.headers and "X-Amz-Log-Result" not in r.headers
    run = node.run(r.headers["x-amzn-RequestId"])
    assert run["state"] == "succeeded" and r.headers["Location"] == f"/v1/runs/{run['id']}"
    assert "invocations" not in node.log()  # without tokens a submit has no line in the audit


@pytest.mark.parametrize("size", [0, 1000000])
def test_sizes(node, size):
    r = invoke(node, "upper", b"a" * size)
    assert (r.status, r.body, r.headers["Content-Length"]) == (200, b"A" * size, str(size))


def test_it_waits_longer_than_wait_max(node):
    put(node, "slow", "sleep 1.3; echo late")
    assert invoke(node, "slow").body == b"late\n"


@pytest.mark.parametrize("script, log", [
    ("true", b""), ("echo out; echo why >&2; exit 1", b"why\n"),
    ("seq 3000 >&2", "".join(f"{i}\n" for i in range(1, 3001)).encode()[-4096:]),
], ids=["none", "failed", "long"])
def test_the_tail_of_the_log(node, script, log):
    put(node, "logs", script, **ONCE)
    assert base64.b64decode(invoke(node, "logs", headers=TAIL).headers["X-Amz-Log-Result"]) == log


@pytest.mark.parametrize("script, fields, kind, words", [
    ("head -c 300000 /dev/zero; exit 3", {}, "Runtime.ExitError", "code 3"),
    ("echo '{\"errorType\": \"Mine\"}'; exit 1", {}, "Runtime.ExitError", "code 1"),
    ("kill -9 $$", {}, "Runtime.ExitError", "signal 9"),
    ("sleep 30", {"timeout": "0.2s", "grace": "0.1s"}, "Sandbox.Timedout", "timeout"),
    ("", {"command": ["/no/such"]}, None, "/no/such"),
])
def test_a_failed_run_is_200(node, script, fields, kind, words):
    put(node, "fail", script, **fields, **ONCE)
    got, message = failure(invoke(node, "fail"))
    assert got == (kind or got) and words in message


def test_the_last_attempt_answers(node):
    put(node, "again", "echo $AGENT_ATTEMPT; test $AGENT_ATTEMPT = 2",
        retries={"max": 1, "delay": "0.1s"})
    r = invoke(node, "again")
    assert r.body == b"2\n" and "X-Amz-Function-Error" not in r.headers


def test_a_run_that_never_started(node, aside):
    put(node, "held")
    node.cli("pause", "held")
    call = aside(invoke, node, "held", headers=TAIL)
    node.cli("cancel", first_run(node, "held"))
    assert failure(call.result())[0] == "Agent.Cancelled"


def test_event_and_dry_run(node):
    put(node, "event")
    r = invoke(node, "event", b"x", DRY)
    assert (r.status, r.body, runs_of(node, "event")) == (204, b"", [])
    r = invoke(node, "event", b"later", EVENT)
    assert (r.status, r.body) == (202, b"")
    node.wait_run(r.headers["x-amzn-RequestId"])
    assert node.http("GET", r.headers["Location"] + "/output").body == b"later"
    for headers in {}, EVENT, DRY:
        refused(invoke(node, "nix", b"x", headers), 404, "ResourceNotFoundException")


def test_names_and_qualifiers(node):
    put(node, "twice", "echo 1")
    put(node, "twice", "echo 2")
    for name, query in [("twice:2", ""), ("twice:$LATEST", ""), (ARN + "twice", "?Qualifier=2"),
                        (ARN + "twice:2", "?Qualifier=2"), ("twice", "?Qualifier=%24LATEST"),
                        ("123456789012:function:twice", "")]:
        r = invoke(node, name, query=query)
        assert (r.status, r.body, r.headers["X-Amz-Executed-Version"]) == (200, b"2\n", "2"), name
    for name, query in [("twice:1", ""), ("twice", "?Qualifier=3"), (ARN + "twice:prod", ""),
                        ("twice:", ""), ("a:b:twice", ""), ("x" * 200, "")]:
        refused(invoke(node, name, query=query), 404, "ResourceNotFoundException")
    for name, query in [("twice:2", "?Qualifier=1"), ("twice", "?spec=%7B%7D"), ("a/b", "")]:
        refused(invoke(node, name, query=query), 400, "InvalidParameterValueException")
    assert len(runs_of(node, "twice")) == 6


def test_a_repeated_call_is_the_same_run(node, aside):
    put(node, "once", "sleep 0.3; cat")
    key = repeated()
    call = aside(invoke, node, "once", b"x", key)
    first_run(node, "once")
    answers = [invoke(node, "once", b"x", key), call.result(), invoke(node, "once", b"x", key)]
    assert len({(r.status, r.body, r.headers["x-amzn-RequestId"]) for r in answers}) == 1
    assert answers[0].body == b"x" and len(runs_of(node, "once")) == 1
    refused(invoke(node, "once", b"other", key), 400, "InvalidParameterValueException")


def test_an_id_as_a_uuid(node):
    as_uuid = invoke(node, "upper", b"a").headers["x-amzn-RequestId"]
    assert str(uuid.UUID(as_uuid)) == as_uuid
    run = node.run(as_uuid.upper())["id"]
    assert json.loads(node.cli("inspect", as_uuid, "-o", "json").stdout)["id"] == run
    assert b"said" in node.cli("logs", as_uuid).stdout
    child = invoke(node, "upper", headers={"Agent-Parent": as_uuid}).headers["x-amzn-RequestId"]
    for query, wanted in (f"id={as_uuid}", run), (f"parent={as_uuid}", node.run(child)["id"]):
        assert [r["id"] for r in node.http("GET", f"/v1/runs?{query}").json()["runs"]] == [wanted]


# ---- refusals ----

@pytest.mark.parametrize("headers, status, kind", [
    ({"X-Amz-Invocation-Type": "event"}, 400, "InvalidParameterValueException"),
    ({"X-Amz-Log-Type": "All"}, 400, "InvalidParameterValueException"),
    ({"amz-sdk-invocation-id": "x" * 256}, 400, "InvalidParameterValueException"),
    ({"Content-Length": "2000000"}, 413, "RequestTooLargeException"),
    ({"Origin": "https://page.example", "Content-Type": "text/plain"}, 403,
     "AccessDeniedException"),
    ({"Origin": "null"}, 403, "AccessDeniedException"),
    ({"Host": "page.example"}, 403, "AccessDeniedException"),
])
def test_refusals(node, headers, status, kind):
    before = len(runs_of(node, "upper"))
    refused(invoke(node, "upper", None, headers), status, kind)
    assert len(runs_of(node, "upper")) == before


def test_the_rest_of_lambdas_api(node):
    refused(node.http("GET", "/2015-03-31/functions/"), 404, "UnknownOperationException")
    path = "/2015-03-31/functions/upper/invocations"
    refused(node.http("GET", path), 405, "UnknownOperationException")
    asked = node.http("OPTIONS", path, headers={"Origin": "https://page.example"})
    assert asked.status == 403 and "Access-Control-Allow-Origin" not in asked.headers


def test_full_draining_and_stopping(node_with_image, aside):
    node = node_with_image(store__max_queued=1, node__name="only")
    put(node, "held")
    node.cli("pause", "held")
    call = aside(invoke, node, "held")
    run = first_run(node, "held")
    r = invoke(node, "held")
    refused(r, 429, "TooManyRequestsException")
    assert r.headers["Retry-After"]
    assert node.http("POST", "/v1/nodes/only/drain", {}).status < 300
    assert "draining" in refused(invoke(node, "held"), 503, "ServiceException")
    assert node.stop() == 0
    assert run in refused(call.result(), 503, "ServiceException")


# ---- tokens ----

def with_tokens(node):
    node.keys = Keys(node.dir / "tokens")
    node.keys.add("admin", "admin")
    node.keys.add("read", "read")
    node.keys.add("submit", "submit")
    node.keys.add("team", "read,submit", "--prefix", "team-")
    node.settings["auth.tokens_file"] = node.keys.path
    return node


def session(node, name):
    return {**SIGNED, "X-Amz-Security-Token": node.keys.text[name]}


def apply(node, name, script, **fields):
    document = {"name": name, "image": IMAGE, "command": ["sh", "-c", script], **fields}
    node.cli("apply", "-f", "-", stdin=json.dumps(document).encode())


def test_tokens(make_node, image_tar, monkeypatch):
    node = with_tokens(make_node(start=False)).start()
    monkeypatch.setenv("AGENT_TOKEN", node.keys.text["admin"])
    node.cli("push", image_tar)
    apply(node, "upper", UPPER)
    apply(node, "team-a", UPPER)
    for headers in session(node, "submit"), bearer(node.keys.text["submit"]):
        assert invoke(node, "upper", b"a", {**headers, "Host": "any.example"}).body == b"A"
    assert invoke(node, ARN + "team-a:1", b"a", {**session(node, "team"), **TAIL}).body == b"A"
    for headers in {}, SIGNED, {**SIGNED, **DRY}:
        assert "AWS_SESSION_TOKEN" in refused(invoke(node, "upper", b"", headers), 401,
                                              "UnrecognizedClientException")
    for token in "", "x" * 2000, node.keys.text["submit"][:-1]:
        refused(invoke(node, "upper", b"", {**SIGNED, "X-Amz-Security-Token": token}), 401,
                "UnrecognizedClientException")
    for name, headers, words in [
            ("upper", session(node, "read"), "scope submit"),
            ("upper", {**session(node, "submit"), **TAIL}, "scope read"),
            ("upper", {**session(node, "submit"), "Origin": "https://page.example"}, "web pages"),
            ("upper", session(node, "team"), "team-"), ("nix", session(node, "team"), "team-"),
            ("team-:function:upper", session(node, "team"), "team-")]:
        assert words in refused(invoke(node, name, b"", headers), 403, "AccessDeniedException")
    own = {"X-Amz-Security-Token": node.keys.text["admin"]}
    assert node.http("GET", "/v1/jobs", headers=own).status == 401  # only on Lambda's paths
    lines = [x for x in node.log().splitlines() if "functions/upper/invocations" in x]
    assert any("audit: 'submit' from" in x and x.endswith(": 200") for x in lines)
    assert any("audit: refused 'read'" in x for x in lines) and "agt_" not in node.log()


# ---- a cluster ----

@pytest.fixture(scope="module")
def pair(nothing_left, image_tar, tmp_path_factory):
    """A closed cluster of two. A request has an admin's Bearer token unless it brings its own."""
    closed = Closed(tmp_path_factory.mktemp("closed"), ("alpha", "beta"))
    nodes = list(closed.nodes.values())
    context = closed.authority.context()
    for one in nodes:
        one.http = lambda method, path, body=None, headers=None, plain=one.http: plain(
            method, path, body, {**bearer(closed.admin), **(headers or {})}, tls=context)
    try:
        for name in closed.nodes:
            closed.cli(name, "push", image_tar)
        submit = create(nodes[0], "submit", "submit", token=closed.admin).json()["token"]
        for one in nodes:
            one.submitter = {**SIGNED, "X-Amz-Security-Token": submit}
            wait_until("it knows the token",
                       lambda: invoke(one, "nix", b"", one.submitter).status == 404)
        yield nodes
    finally:
        closed.close()


def put_everywhere(nodes, name, script, where, **fields):
    """A job for one of the nodes; returns when each of them knows that it can run there."""
    put(nodes[0], name, script, require=[f"node.name={where}"], **fields)
    for one in nodes:
        wait_until("the node knows the job, and a place for it",
                   lambda: one.http("GET", f"/v1/jobs/{name}/lacks").json().get("lacks") == [])


def test_a_run_on_the_other_node(pair):
    a, b = pair
    put_everywhere(pair, "far", "echo $AGENT_NODE >&2; cat", "beta")
    put_everywhere(pair, "far-fail", "echo why >&2; exit 4", "beta", **ONCE)
    for node in a, b:
        r = invoke(node, "far:1", b"x" * 300000, TAIL)
        assert r.body == b"x" * 300000
        assert base64.b64decode(r.headers["X-Amz-Log-Result"]) == b"beta\n"
        assert {n.run(r.headers["x-amzn-RequestId"])["node"] for n in pair} == {"beta"}
        r = invoke(node, "far-fail", b"", TAIL)
        assert "code 4" in failure(r)[1]
        assert base64.b64decode(r.headers["X-Amz-Log-Result"]) == b"why\n"


def test_a_call_that_is_repeated_at_the_other_node(pair):
    a, b = pair
    put_everywhere(pair, "once", "seq 2000 >&2; sleep 0.5; cat", "alpha")
    key = repeated()
    first = invoke(a, "once", b"x", {**key, **a.submitter, **EVENT})
    for _ in "while it runs", "after its end":
        r = invoke(b, "once", b"x", {**key, **b.submitter})
        assert (r.status, r.body, r.headers["Agent-Answered-By"]) == (200, b"x", "alpha")
        assert r.headers["x-amzn-RequestId"] == first.headers["x-amzn-RequestId"]
    r = invoke(b, "once", b"x", {**key, **TAIL})
    assert len(base64.b64decode(r.headers["X-Amz-Log-Result"])) == 4096
    assert len(runs_of(a, "once")) == 1


def test_only_who_has_the_key_gets_the_result_of_a_call(pair):
    """A token that may only submit cannot read others' outputs by the nodes' own question."""
    a = pair[0]
    put(a, "private")
    key = repeated()
    digest = hashlib.sha256(b"POST\n/2015-03-31/functions/private/invocations\nx").hexdigest()

    def ask(first, headers):
        return invoke(a, "private", b"", {
            **a.submitter, **headers, "Agent-Hop": "1", "Agent-Request-Hash": digest,
            "Agent-Run": first.headers["Location"].rsplit("/", 1)[1]})
    keyed, plain = invoke(a, "private", b"x", key), invoke(a, "private", b"x")
    assert ask(keyed, key).body == b"x"
    for first, headers in (keyed, {}), (keyed, repeated()), (plain, {}), (plain, key):
        refused(ask(first, headers), 404, "ResourceNotFoundException")


# ---- AWS's clients ----

@pytest.fixture(scope="module")
def island(nothing_left, image_tar):
    """A node with tokens in a network that has only loopback, so that no client reaches more."""
    namespace = Namespace()
    made = with_tokens(Node(namespace=namespace))
    plain = made.cli
    made.cli = lambda *args, **more: plain(*args, env={"AGENT_TOKEN": made.keys.text["admin"]},
                                           **more)
    made.env = {"PATH": os.environ["PATH"], "HOME": str(made.dir), "AWS_PAGER": "",
                "AWS_EC2_METADATA_DISABLED": "true", "AWS_REGION": "us-east-1",
                "AWS_ACCESS_KEY_ID": "any", "AWS_SECRET_ACCESS_KEY": "any"}
    try:
        made.start().cli("push", image_tar)
        apply(made, "upper", UPPER)
        apply(made, "fail", "exit 3", **ONCE)
        apply(made, "slow", "sleep 1; echo done")
        yield made
    finally:
        made.close()
        namespace.close()


@pytest.mark.skipif(not os.path.exists(AWS), reason="Debian's awscli is not installed")
def test_awscli(island, tmp_path, aside):
    def aws(name, *more, token="admin"):
        out = tmp_path / uuid.uuid4().hex
        p = island.namespace.run(
            AWS, "lambda", "invoke", "--endpoint-url", f"http://{island.addr}",
            "--cli-read-timeout", "0", "--function-name", name, *more, out, check=False,
            env={**island.env, "AWS_SESSION_TOKEN": island.keys.text[token]})
        return (json.loads(p.stdout), out.read_bytes()) if p.returncode == 0 else p.stderr

    plain = aside(aws, ARN + "upper:1", "--cli-binary-format", "raw-in-base64-out",
                  "--payload", '"abc"', "--log-type", "Tail")
    failed = aside(aws, "fail")
    event = aside(aws, "upper", "--invocation-type", "Event")
    denied = aside(aws, "upper", token="read")
    assert plain.result() == ({"StatusCode": 200, "ExecutedVersion": "1",
                               "LogResult": base64.b64encode(b"said\n").decode()}, b'"ABC"')
    said, body = failed.result()
    assert said["FunctionError"] == "Unhandled"
    assert json.loads(body)["errorType"] == "Runtime.ExitError"
    assert event.result() == ({"StatusCode": 202}, b"")
    assert "(AccessDeniedException)" in denied.result() and "scope submit" in denied.result()


def test_javascript_sdk(node_modules, island):
    p = island.namespace.run("node", pathlib.Path(__file__).with_name("lambda_invoke.mjs"),
                             node_modules.parent, f"http://{island.addr}",
                             island.keys.text["admin"], env=island.env, check=False)
    assert p.returncode == 0, p.stderr
    got = json.loads(p.stdout)
    plain = got["plain"]
    assert [plain.get(k) for k in ("status", "body", "log", "version", "failed")] \
        == [200, '"ABC"', "said\n", "1", None]
    assert json.loads(island.cli("inspect", plain["id"], "-o", "json").stdout)["job"] == "upper"
    assert got["failed"]["failed"] == "Unhandled" and "code 3" in got["failed"]["body"]
    assert (got["event"]["status"], got["dry"]["status"]) == (202, 204)
    assert got["unknown"] == {"error": "ResourceNotFoundException",
                              "message": "there is no job 'nix'"}
    assert got["stranger"]["error"] == "UnrecognizedClientException"
    # The SDK gave up reading and called again, and the job ran once.
    assert got["impatient"]["body"] == "done\n" and got["impatient"]["attempts"] > 1
    runs = json.loads(island.cli("runs", "--job", "slow", "-o", "json").stdout)["runs"]
    assert len(runs) == 1
