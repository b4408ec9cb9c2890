"""Requests that are open when their token is revoked or expires end, in whatever state they are."""
import http.client
import json
import socket
import ssl

import pytest

import faults
from conftest import wait_until
from iron_api import PROJECT
from test_auth import bearer, new_token
from test_closed_cluster import Closed
from test_tokens import create, status, world  # noqa: F401

DOCUMENT = json.dumps({"image": "a/b:1"}).encode()


def begin(connection, token, method, path, body=b"", **headers):
    """Sends a request without its body, and returns when the node has asked for the body: the token
    has been accepted by then."""
    headers = {"Host": "127.0.0.1", "Content-Type": "application/json", **bearer(token),
               "Content-Length": len(body), "Expect": "100-continue", **headers}
    lines = [f"{method} {path} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items())]
    connection.sendall("\r\n".join([*lines, "", ""]).encode())
    assert connection.recv(4096) == b"HTTP/1.1 100 Continue\r\n\r\n"
    connection.sendall(body[:1])


def finish(connection, body):
    """Sends the rest of the body; the answer."""
    connection.sendall(body[1:])
    answer = http.client.HTTPResponse(connection)
    answer.begin()
    return answer


def connect(node):
    return socket.create_connection((node.ip, node.port), timeout=20)


def revoke(node, name):
    assert status(node, node.admin, "DELETE", f"/v1/tokens/{name}") == 204


@pytest.mark.parametrize("method, path, body, made", [
    ("POST", "/v1/tokens", b'{"name": "child", "scopes": ["admin"]}', "/v1/tokens"),
    ("PUT", "/v1/jobs/child", DOCUMENT, "/v1/jobs"),
    ("PUT", "/v2/child/manifests/1", b"{}", "/v2/_catalog"),
    ("POST", f"/2/projects/{PROJECT}/codes", b'{"name": "child", "image": "a/b:1"}', "/v1/jobs"),
], ids=["token", "job", "registry", "iron"])
def test_a_held_request_of_a_revoked_token_does_nothing(
        world, method, path, body, made):  # noqa: F811
    token = create(world, "gone", "admin").json()["token"]
    with connect(world) as held:
        begin(held, token, method, path, body)
        revoke(world, "gone")
        assert held.recv(4096, socket.MSG_PEEK), "the node answers without the rest of the body"
        answer = finish(held, body)
        assert answer.status == 401 and "invalid_token" in answer.headers["WWW-Authenticate"]
        assert "revoked" in json.loads(answer.read())["detail"]
    assert b"child" not in world.http("GET", made, headers=bearer(world.admin)).body
    assert f"{method} {path}: the token was revoked" in world.log()


def test_other_tokens_requests_go_on(world):  # noqa: F811
    tokens = [create(world, name, "apply").json()["token"] for name in ("stays", "goes")]
    with connect(world) as held:
        # The connection has served the other token before.
        begin(held, tokens[1], "PUT", "/v1/jobs/first", DOCUMENT)
        assert json.loads(finish(held, DOCUMENT).read())
        begin(held, tokens[0], "PUT", "/v1/jobs/second", DOCUMENT)
        revoke(world, "goes")
        assert finish(held, DOCUMENT).status == 201


def test_a_token_that_revokes_itself_gets_its_answer(world):  # noqa: F811
    token = create(world, "self", "admin").json()["token"]
    with connect(world) as held:
        begin(held, token, "PUT", "/v1/jobs/late", DOCUMENT)
        assert status(world, token, "DELETE", "/v1/tokens/self") == 204
        assert finish(held, DOCUMENT).status == 401


def test_requests_end_when_their_token_expires(world):  # noqa: F811
    """Two tokens, so that the second expiry is awaited after the first."""
    opened = []
    for name, expires in (("brief", "3s"), ("longer", "4s")):
        token = create(world, name, "read", "apply", expires=expires).json()["token"]
        events = http.client.HTTPConnection(world.ip, world.port, timeout=20)
        events.request("GET", "/v1/events", headers=bearer(token))
        held = connect(world)
        begin(held, token, "PUT", "/v1/jobs/late", DOCUMENT)
        opened.append((events, events.getresponse(), held))
    for events, stream, held in opened:
        assert stream.status == 200
        assert held.recv(4096, socket.MSG_PEEK)
        answer = finish(held, DOCUMENT)
        assert answer.status == 401 and "expired" in json.loads(answer.read())["detail"]
        with pytest.raises((http.client.IncompleteRead, ConnectionResetError)):
            stream.read()
        events.close()
        held.close()


@pytest.mark.parametrize("first", ["alpha", "beta"])
def test_a_forwarded_request_is_ended_by_either_node(nothing_left, tmp_path, image_tar, first):
    """A client of alpha follows a run of beta. The token is in each node's own file, so only one
    of the two learns that it is revoked."""
    token, line = new_token("reader", "read")
    c = Closed(tmp_path, ("alpha", "beta"))
    try:
        tokens = tmp_path / "tokens"
        without = tokens.read_text()
        tokens.write_text(without + line + "\n")
        for name, node in c.nodes.items():
            node.reload()
            wait_until("the token is known", lambda: c.ask(name, "/v1/jobs", token=token)[0] == 200)
        c.cli("beta", "push", image_tar)
        document = json.dumps(faults.shell("sleep 60", require=["node.name=beta"])).encode()
        run = json.loads(c.ask("beta", "/v1/runs", "POST", c.admin, document)[1])["id"]
        wait_until("alpha finds the run",
                   lambda: c.ask("alpha", f"/v1/runs/{run}", token=token)[0] == 200)
        client = http.client.HTTPSConnection(c.nodes["alpha"].ip, c.nodes["alpha"].port,
                                             timeout=20, context=c.authority.context())
        client.request("GET", f"/v1/runs/{run}/output?follow=true", headers=bearer(token))
        stream = client.getresponse()
        assert stream.status == 200 and stream.headers["Agent-Answered-By"] == "beta"
        tokens.write_text(without)
        c.nodes[first].reload()
        with pytest.raises((http.client.IncompleteRead, ConnectionResetError, ssl.SSLEOFError)):
            stream.read()
        c.ask("beta", f"/v1/runs/{run}/cancel", "POST", c.admin)
    finally:
        c.close()
