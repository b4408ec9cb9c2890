"""A run's output as the answer to its submit."""
import contextlib
import http.client

import pytest

import members
from conftest import wait_until
from faults import PAUSE, go_on
from test_cluster import own_cluster  # noqa: F401 (a fixture)
from test_triggers import put


@pytest.fixture
def node(node_with_image):
    return node_with_image()


def call(node, job, body=b"", accept="image/png", wait=20):
    return node.http("POST", f"/v1/jobs/{job}/runs", body,
                     headers={"Prefer": f"wait={wait}", "Accept": accept})


def test_the_answer_is_the_jobs(node):
    put(node, "upper", "tr a-z A-Z")
    r = call(node, "upper", b"hello\0")
    assert (r.status, r.body) == (200, b"HELLO\0")
    assert r.headers["Content-Type"] == "image/png"
    assert r.headers["Agent-State"] == "succeeded" and r.headers["Agent-Exit-Code"] == "0"
    run = node.run(r.headers["Agent-Run"])
    assert run["state"] == "succeeded" and r.headers["Preference-Applied"] == "wait=20"
    put(node, "fail", "echo why; exit 3")
    r = call(node, "fail", accept="text/*")
    assert (r.status, r.body, r.headers["Agent-Exit-Code"]) == (500, b"why\n", "3")
    put(node, "late", "sleep 30", timeout="0.3s", grace="0.1s")
    assert call(node, "late").status == 504


@pytest.mark.parametrize("accept, output", [
    (None, False), ("*/*", False), ("application/json", False),
    ("application/json, text/plain, */*", False),
    ("text/plain;q=0.5, application/json;q=0.9", False),
    ("text/html,application/xml;q=0.9,*/*;q=0.8", True), ("text/plain", True),
    ("image/png, application/json;q=0.2", True),
])
def test_who_gets_the_record(node, accept, output):
    put(node, "echo", "echo x")
    headers = {"Prefer": "wait=20"} | ({"Accept": accept} if accept else {})
    r = node.http("POST", "/v1/jobs/echo/runs", b"", headers=headers)
    assert r.status == 200 and (r.body == b"x\n") == output
    assert output or r.json()["state"] == "succeeded"


def test_time_is_up(node):
    put(node, "first", "true")
    assert call(node, "first").status == 200  # the image is unpacked before the second counts
    put(node, "slow", f"echo begun; {PAUSE}; true")
    r = call(node, "slow", wait=1)
    assert r.status == 202 and r.json()["state"] == "running"
    assert r.headers["Location"] == f"/v1/runs/{r.json()['id']}"
    go_on([node])
    assert node.wait_run(r.json()["id"])["state"] == "succeeded"


def test_a_long_one_comes_as_a_stream(node):
    """It begins before the run has ended; of one that fails nobody takes half for whole."""
    put(node, "long", f"head -c 300000 /dev/zero; {PAUSE}; echo end; exit $(cat)",
        retries={"max": 0})

    def streamed(code):
        with contextlib.closing(http.client.HTTPConnection(node.ip, node.port, timeout=120)) as c:
            c.request("POST", "/v1/jobs/long/runs", code,
                      {"Prefer": "wait=20", "Accept": "image/png"})
            r = c.getresponse()
            assert r.status == 200 and r.headers["Agent-State"] == "running"
            go_on([node])
            return r.read()
    assert streamed(b"0") == b"\0" * 300000 + b"end\n"
    with pytest.raises(http.client.IncompleteRead):
        streamed(b"1")


def test_a_hook_answers_with_it(node):
    """So does a job answer Slack; who takes too long is accepted all the same."""
    put(node, "slack", f'grep -q slow && {PAUSE}; echo "{{\\"text\\": \\"hi\\"}}"',
        triggers={"hooks": [{"name": name, "verify": "none"} for name in ("in", "brief", "id")]},
        trigger_options={"hook/in": {"reply": "output", "wait": "20s"},
                         "hook/brief": {"reply": "output", "wait": "1s"}})
    r = node.http("POST", "/v1/hooks/slack/in", b"quick")
    assert (r.status, r.json()) == (200, {"text": "hi"})
    assert r.headers["Content-Type"] == "application/json"
    r = node.http("POST", "/v1/hooks/slack/brief", b"slow")
    assert (r.status, r.json()) == (200, {"accepted": True})
    go_on([node])
    assert "id" in node.http("POST", "/v1/hooks/slack/id", b"quick").json()
    r = put(node, "slack", "true", triggers={"hooks": [{"name": "in", "verify": "none"}]},
            trigger_options={"hook/in": {"reply": "all"}}, status=(422,))
    assert r["errors"][0]["field"] == "trigger_options.hook/in.reply"


def test_a_hook_answers_at_any_node_when_the_first_is_dead(own_cluster, tmp_path):  # noqa: F811
    """With its options, and a secret as a variable, both of which only the dead node was given."""
    a, b, g = c = own_cluster(secrets__key_file=members.key_file(tmp_path, "key", members.key()))
    g.cli("secret", "set", "db", stdin=b"hunter2\n")
    put(g, "slack", 'echo "$0 $Q ${#DB} $AGENT_NODE $(cat)"', require=["node.name=beta"],
        secrets={"db": {"env": "DB"}}, triggers={"hooks": [{"name": "in", "verify": "none"}]},
        trigger_options={"hook/in": {"reply": "output", "wait": "30s", "args": ["x"],
                                     "env": {"Q": "9"}}})
    for n in a, b:
        wait_until("it has the hook and the secret", lambda n=n: n.http(
            "GET", "/v1/triggers?job=slack").json()["triggers"] and n.http(
            "GET", "/v1/secrets").json()["secrets"])
    c.kill("gamma")
    for n in a, b:
        r = n.http("POST", "/v1/hooks/slack/in", b"hi")
        assert (r.status, r.body) == (200, b"x 9 7 beta hi\n")
