"""A runner's port takes every request, and passes it to a full member with the caller's rights."""
import contextlib
import hashlib
import http.client
import json
import os
import re
import ssl
import subprocess

import pytest

import faults
import iron_api
from conftest import Node, wait_until
from faults import PAUSE, put_job, shell
from login.mock_issuer import Issuer
from routes import ROWS
from runners.fleet import Fleet
from test_auth import RUN, bearer
from test_hooks import SECRET, by_github, hook
from test_loopback import CALL

ON_RUNNER = {"require": ["node.name=runner"]}
OWN_PATHS = """/ /ui/{file} /healthz /readyz /metrics /openapi.json /v1/status /v1/problems
    /v1/nodes /v1/members /v1/table /v1/images/prune""".split()


@pytest.fixture(scope="module")
def fleet(nothing_left, tmp_path_factory, image_tar):
    """One full member and one runner, through which the image is pushed."""
    with contextlib.closing(Issuer(tmp_path_factory.mktemp("login"))) as issuer, \
            contextlib.closing(Fleet(iron__network="none", **issuer.list_settings())) as made:
        made.issuer, made.runner = issuer, made.add("runner")
        made.await_formed()
        made.runner.cli("push", image_tar)
        yield made


def create_token(fleet, name, *options):
    made = fleet.runner.cli("token", "create", "--name", name, "-o", "json", *options)
    return json.loads(made.stdout)["token"]


def connect(fleet, source="127.0.0.1"):
    return contextlib.closing(http.client.HTTPSConnection(
        fleet.runner.ip, fleet.runner.port, timeout=60, context=fleet.tls,
        source_address=(source, 0)))


def test_every_route_answers_as_on_a_full_member(fleet):
    tokens = ["", create_token(fleet, "reader", "--scope", "read"),
              create_token(fleet, "tenant", "--scope", "read,submit", "--prefix", "shop-")]
    for row in ROWS:
        path = re.sub(r"\{\w+\}", "none", row.path.replace("{id}", RUN))
        for token in tokens if (row.method, path) != ("GET", "/v1/events") else [""]:
            here, there = (n.http(row.method, path, token=token)
                           for n in (fleet.runner, fleet.first))
            assert here.status == there.status, (row, here.body, there.body)
            assert here.headers["Content-Type"] == there.headers["Content-Type"], row
            assert here.headers["Agent-Answered-By"] == (None if row.path in OWN_PATHS
                                                         else "full1"), row


def test_the_runners_certificate_gives_a_client_no_rights(fleet):
    manifest = "/v2/lab/busybox/manifests/1"
    assert int(fleet.runner.http("HEAD", manifest).headers["Content-Length"]) == len(
        fleet.runner.http("GET", manifest).body) > 100
    for node in fleet.runner, fleet.first:
        for path, headers in (
                (manifest, {}), (manifest, {"Agent-Node": "full1"}),
                (f"/v1/runs/{RUN}/logs", {"Agent-Hop": "guest"}),
                ("/v1/jobs", {"Authorization": "Inner read,submit me"}),
                ("/v1/jobs", {"Authorization": "Inner read me", "Agent-Client": "1.2.3.4:5 hi- h"}),
                (f"/v1/runs/{RUN}", {"Agent-Client": "- --- h",
                                     "Agent-Client-Run": f"{RUN} run job *"})):
            assert node.http("GET", path, headers=headers, token="").status == 401, headers
        assert node.http("GET", "/v1/peer/keyring").status == 403


def test_roots_login_counts_only_at_its_own_machine(fleet):
    def read_login(node):
        return re.search(r"agt_\w+", (node.data / "root-login").read_text())[0]
    assert fleet.runner.http("GET", "/v1/me",
                             token=read_login(fleet.runner)).json()["name"] == "root@runner"
    assert fleet.runner.http("GET", "/v1/me", token=read_login(fleet.first)).status == 401
    assert fleet.first.http("GET", "/v1/me", token=read_login(fleet.runner)).status == 401


def test_the_trail_has_the_callers_subject_and_address(fleet):
    jwt = fleet.issuer.sign(groups=["developers"], sub="user-7")
    with connect(fleet, "127.0.9.1") as link:
        link.request("PUT", "/v1/jobs/by-jwt", json.dumps(shell("true")), bearer(jwt))
        assert link.getresponse().status == 201
    record, = fleet.runner.get("/v1/audit?path=/v1/jobs/by-jwt")["records"]
    assert (record["node"], record["via"], record["subject"]) == ("full1", "runner", "user-7")
    assert record["from"].startswith("127.0.9.1:")


def test_submits_stream_and_belong_to_the_full_member(fleet):
    runner, payload = fleet.runner, os.urandom(6 << 20)
    put_job(runner, "echo", shell("cat", triggers={"events": [{"type": "ping"}]}, **ON_RUNNER))
    pieces = (payload[at:at + 65536] for at in range(0, len(payload), 65536))
    for body in payload, pieces:
        r = runner.http("POST", "/v1/jobs/echo/runs", body,
                        {"Accept": "application/octet-stream", "Prefer": "wait=60"})
        assert hashlib.sha256(r.body).digest() == hashlib.sha256(payload).digest(), r.body[:300]
    assert runner.cli("submit", "echo", "--each", "--wait", stdin=b"a\nb\n").stdout == b"ab"
    assert runner.http("POST", "/2015-03-31/functions/echo/invocations", b'{"a":1}', token="",
                       headers={"X-Amz-Security-Token": fleet.admin}).body == b'{"a":1}'
    event = {"ce-specversion": "1.0", "ce-id": "1", "ce-source": "test", "ce-type": "ping"}
    assert runner.http("POST", "/v1/events", {"a": 1}, event).status == 202
    ended = [runner.wait_run(r["id"]) for r in runner.get("/v1/runs?job=echo")["runs"]
             if "batch" not in r]
    assert [(r["state"], r["node"]) for r in ended] == [("succeeded", "runner")] * 4
    assert [n["queued"] for n in runner.get("/v1/nodes")["nodes"]] == [0, 0]


def test_an_upload_is_refused_early_or_broken_off(fleet):
    def begin_upload(link, token):
        link.request("POST", "/v1/jobs/sink/runs", bytes(100_000),
                     {**bearer(token), "Content-Length": str(50 << 20)})
    put_job(fleet.runner, "sink", shell("true"))
    spool = fleet.first.data / "spool"
    before = set(spool.iterdir())
    with connect(fleet) as link:
        begin_upload(link, "wrong")
        assert link.getresponse().status == 401
    with connect(fleet) as link:
        begin_upload(link, fleet.admin)
        link.send(bytes(4 << 20))
        wait_until("the member has a part", lambda: set(spool.iterdir()) - before)
    wait_until("the member has dropped it", lambda: not set(spool.iterdir()) - before)
    assert fleet.runner.get("/v1/runs?job=sink")["runs"] == []


def test_logs_and_events_arrive_while_the_run_goes_on(fleet):
    with connect(fleet) as events, connect(fleet) as logs:
        events.request("GET", "/v1/events", headers=bearer(fleet.admin))
        feed = events.getresponse()
        run = fleet.runner.http("POST", "/v1/runs",
                                shell(f"echo early; {PAUSE}; echo late", **ON_RUNNER)).json()["id"]
        assert any(run.encode() in line for line in feed)
        logs.request("GET", f"/v1/runs/{run}/output?follow=1", headers=bearer(fleet.admin))
        output = logs.getresponse()
        assert output.readline() == b"early\n"
        assert fleet.runner.http("GET", f"/v1/runs/{run}/samples").status == 200
        faults.go_on([fleet.runner])
        assert output.read() == b"late\n"


def test_a_hook_keeps_its_signature_address_and_host(fleet):
    runner = fleet.runner
    runner.cli("secret", "set", "text", stdin=SECRET.encode())
    put_job(runner, "hooked", shell(
        "cat", triggers={"hooks": [hook("signed", "github"), hook("open", "none")]},
        trigger_options={"hook/open": {"format": "function_url"}}))
    for secret, status in (SECRET, 202), ("wrong", 401):
        assert runner.http("POST", "/v1/hooks/hooked/signed", b"{}",
                           by_github(b"{}", secret, secret), token="").status == status
    with connect(fleet, "127.0.9.2") as link:
        link.request("POST", "/v1/hooks/hooked/open", b"", {"Agent-Client": "1.2.3.4:5 h-- x"})
        event = json.load(link.getresponse())
    assert event["requestContext"]["http"]["sourceIp"] == "127.0.9.2"
    assert event["headers"]["host"] == runner.addr
    assert not [name for name in event["headers"] if name.startswith("agent-")]
    assert runner.http("POST", "/v1/hooks/hooked/open", b"", {"Host": "rebound.example.test"},
                       token="").status == 403


def test_a_run_starts_only_the_jobs_that_it_may(fleet):
    runner = fleet.runner
    put_job(runner, "child", shell("echo from the child"))
    put_job(runner, "stranger", shell("true"))
    other = runner.submit("stranger")
    put_job(runner, "parent", shell(
        CALL + "call POST /v1/jobs/child/runs 'Accept: text/plain\r\nPrefer: wait=60' | tail -n 1\n"
        f"status POST /v1/jobs/stranger/runs; status GET /v1/runs/{other}; status GET /v1/tokens\n"
        "AGENT_TOKEN=wrong status POST /v1/jobs/child/runs", submits=["child"], **ON_RUNNER))
    parent = runner.wait_run(runner.submit("parent"))["id"]
    assert runner.http("GET", f"/v1/runs/{parent}/output").body == (
        b"from the child\n403\n404\n403\n401\n")
    child, = runner.get("/v1/runs?job=child")["runs"]
    assert (child["cause"]["run"], child["cause"]["token"]) == (parent, f"run:{parent}")


def test_iron_workers_api_from_a_client_and_from_a_task(fleet):
    iron = iron_api.Iron(fleet.runner, fleet.admin)
    iron_api.Iron(fleet.runner, "wrong").refused(401, "token", "GET", "codes")
    iron.register("leaf")
    queue = json.dumps({"tasks": [{"code_name": "leaf", "payload": "from a task"}]})
    iron.register("root", iron_api.CALL + f"api tasks '{queue}'")
    document = fleet.runner.get("/v1/jobs/root")
    put_job(fleet.runner, "root", {**document, **ON_RUNNER})
    leaf = json.loads(iron.run("root"))["tasks"][0]["id"]
    assert iron.wait(leaf)["status"] == "complete" and iron.log(leaf) == "from a task"


def test_a_runner_stores_nothing_for_a_member(fleet, tmp_path):
    """The test acts as a member, with a certificate from the authority in the keyring."""
    def run_openssl(*words):
        subprocess.run(["openssl", *words], cwd=tmp_path, check=True, capture_output=True)
    authority = json.loads((fleet.first.data / "db/keyring").read_text())["authorities"][0]
    (tmp_path / "ca.pem").write_text(authority["cert"] + authority["key"])
    run_openssl("req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=full1",
                "-CA", "ca.pem", "-keyout", "key", "-out", "cert",
                "-addext", "subjectAltName=DNS:full1", "-addext", "basicConstraints=CA:FALSE",
                "-addext", "extendedKeyUsage=serverAuth,clientAuth")
    tls = ssl.create_default_context(cafile=fleet.ca)
    tls.load_cert_chain(tmp_path / "cert", tmp_path / "key")
    for method, name in *(("POST", name) for name in ("replicate", "claim", "adopt", "link")), (
            "PUT", f"copy/{RUN}?attempt=1&file=payload"):
        r = Node.http(fleet.runner, method, f"/v1/peer/{name}", b"{}", tls=tls)
        assert r.status == 409 and b"is a runner" in r.body, (name, r.body)


def test_lists_show_the_role(fleet):
    for node in fleet.first, fleet.runner:
        for path in "/v1/nodes", "/v1/status":
            assert {n["name"]: n["role"] for n in node.get(path)["nodes"]} == {
                "full1": "full", "runner": "runner"}
    for command in "nodes", "status":
        assert re.search(rb"ROLE.*\nfull1 .* full .*\nrunner .* runner ",
                         fleet.first.cli(command).stdout)
