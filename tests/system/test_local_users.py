"""A node without tokens serves only its own users of the machine, by the API and by gossip."""
import contextlib
import os
import signal
import socket
import subprocess

import pytest

import faults
import members
from conftest import AGENT, TOP, free_port, wait_until

STRANGER, FRIEND = 4321, 4322
PING = b"\x00\x81\xa5SeqNo\x01"
HOSTS = ["127.0.0.1", "::1"]


def join(host, port):
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def open_socket(uid, host, kind=socket.SOCK_STREAM):
    """A socket belongs to the user who creates it."""
    os.seteuid(uid)
    try:
        s = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, kind)
    finally:
        os.seteuid(0)
    s.settimeout(20)
    return s


def ask(node, uid, request, *headers, host=None):
    """Returns the status."""
    with open_socket(uid, host or node.ip) as s:
        s.connect((host or node.ip, node.port))
        s.sendall("\r\n".join([f"{request} HTTP/1.1", "Host: localhost", "Content-Length: 0",
                               *headers, "", ""]).encode())
        return int(s.recv(4096).split()[1])


def list_refusals(node):
    return [p["detail"] for p in node.http("GET", "/v1/problems").json()["problems"]
            if p["code"] == "user_refused"]


def start_on(make_node, host, **settings):
    try:
        socket.create_server((host, 0), family=socket.getaddrinfo(host, 0)[0][0]).close()
    except OSError:
        pytest.skip(f"this machine has no {host}")
    node = make_node(start=False, node__name="a", **settings)
    node.ip, node.gossip = host, (host, free_port())
    node.addr = join(host, node.port)
    node.settings.update({"http.listen": node.addr, "gossip.listen": join(*node.gossip)})
    return node.start()


@pytest.mark.parametrize("host", HOSTS)
def test_the_api_and_the_registry_refuse_other_users(make_node, host):
    node = start_on(make_node, host, auth__local_users=f"7, {FRIEND}")
    closed = ["GET /v1/secrets", "PUT /v1/jobs/a", "GET /v2/", "POST /v2/a/blobs/uploads/",
              "GET /2/projects/a/tasks", "POST /2015-03-31/functions/a/invocations"]
    for uid in 0, 65534, FRIEND:
        assert 403 not in [ask(node, uid, request) for request in closed]
    for path in "/healthz", "/readyz", "/metrics":
        assert ask(node, STRANGER, f"GET {path}") == 200
    assert list_refusals(node) == []
    assert {ask(node, STRANGER, request) for request in closed} == {403}
    for request in "POST /v1/peer/offer", "GET /metrics":
        assert ask(node, STRANGER, request, "Agent-Node: a") == 403
    assert list_refusals(node) == [f"a has refused the local user {STRANGER}"]


def test_hooks_are_open_and_a_mapped_address_is_no_way_in(node_with_image):
    node = node_with_image()
    faults.put_job(node, "j", faults.shell(
        "true", triggers={"hooks": [{"name": "h", "verify": "none"}]}))
    assert ask(node, STRANGER, "POST /v1/hooks/j/h") == 202
    assert ask(node, STRANGER, "OPTIONS /v1/hooks/j/h", "WebHook-Request-Origin: a.test") == 200
    assert [ask(node, uid, "GET /v1/jobs", host="::ffff:127.0.0.1")
            for uid in (STRANGER, 0)] == [403, 200]


def test_the_refusal_names_a_cure_that_works(make_node, tmp_path):
    node = make_node(start=False)
    conf = node.dir / "agent.conf"
    conf.write_text("[auth]\ninsecure = no\n")
    node.settings["config"] = conf
    node.start(env={"SUDO_UID": str(FRIEND)})
    assert ask(node, FRIEND, "GET /v1/jobs") == 200
    with open(AGENT, "rb") as binary:  # the checkout may be closed to this user
        p = subprocess.run([f"/proc/self/fd/{binary.fileno()}", "secret", "ls"], user=STRANGER,
                           pass_fds=[binary.fileno()], cwd="/", env={"AGENT_ADDR": node.addr},
                           capture_output=True, text=True, check=False)
    assert p.returncode != 0 and f"add {STRANGER} to local_users" in p.stderr, p
    for uid in STRANGER, 4323:  # an installation through sudo; a later one changes nothing
        subprocess.run([TOP / "packaging/admit-user", conf], check=True,
                       env={**os.environ, "SUDO_UID": str(uid)})
    node.reload()
    wait_until("the user is served", lambda: ask(node, STRANGER, "GET /v1/jobs") == 200)
    assert list_refusals(node) == [] and ask(node, 4323, "GET /v1/jobs") == 403


def test_a_reload_ends_the_open_requests_of_a_removed_user(make_node, image_tar):
    node = make_node(start=False)
    conf = node.settings["config"] = node.dir / "agent.conf"
    conf.write_text(f"[auth]\nlocal_users = {STRANGER}, {FRIEND}\n")
    node.start().cli("push", image_tar)
    faults.put_job(node, "j", faults.shell("echo begun >&2; sleep 600"))
    run = faults.trigger(node, "j")
    wait_until("it runs", lambda: node.run(run)["state"] == "running")

    def read_until(s, words):
        received = b""
        while words not in received and (more := s.recv(4096)):
            received += more
        return words in received

    with contextlib.ExitStack() as stack:
        def get(uid, path, header=""):
            s = stack.enter_context(open_socket(uid, node.ip))
            s.connect((node.ip, node.port))
            s.sendall(f"GET {path} HTTP/1.1\r\nHost: localhost\r\n{header}\r\n".encode())
            return s
        waiting = get(STRANGER, f"/v1/runs/{run}", "Prefer: wait=60\r\n")
        *removed, kept = streams = [get(STRANGER, f"/v1/runs/{run}/logs?follow=true"),
                                    get(STRANGER, "/v1/events"), get(FRIEND, "/v1/events")]
        assert all(read_until(s, b"200 OK") for s in streams)
        conf.write_text(f"[auth]\nlocal_users = {FRIEND}\n")
        node.reload()
        assert read_until(waiting, b"401 Unauthorized")
        for s in removed:  # it is broken off, without the last chunk of a complete response
            with contextlib.suppress(ConnectionResetError):
                assert not read_until(s, b"\r\n0\r\n\r\n")
        node.cli("cancel", run)
        assert read_until(kept, b"agent.run.cancelled")
    assert ask(node, FRIEND, "GET /v1/me") == 200


def test_a_request_whose_client_has_hung_up_is_listed(make_node):
    node = make_node()

    def send_and_hang_up(method):
        pid = node.agent_pid()
        before = members.metric(node, "agent_http_auth_refused_total")
        os.kill(pid, signal.SIGSTOP)
        try:
            with socket.create_connection((node.ip, node.port)) as s:
                s.sendall(f"{method} /v1/jobs/a/runs HTTP/1.1\r\nHost: localhost\r\n"
                          "Content-Length: 1\r\n\r\nx".encode())
        finally:
            os.kill(pid, signal.SIGCONT)
        wait_until("it is refused",
                   lambda: members.metric(node, "agent_http_auth_refused_total") > before)

    send_and_hang_up("GET")
    assert list_refusals(node) == []
    send_and_hang_up("POST")
    [detail] = list_refusals(node)
    assert detail.endswith("must keep it open until the response begins")


def test_a_name_is_no_id(node):
    p = node.cli("config", "check", "--auth.local_users=alice", check=False)
    assert p.returncode != 0 and b"id -u NAME" in p.stdout + p.stderr


def is_stream_answered(node, uid):
    with open_socket(uid, node.ip) as s, contextlib.suppress(ConnectionError):
        s.connect(node.gossip)
        s.sendall(PING)
        return s.recv(100) != b""
    return False


@pytest.mark.parametrize("host", HOSTS)
def test_gossip_refuses_other_users(make_node, host):
    node = start_on(make_node, host)
    with open_socket(0, host, socket.SOCK_DGRAM) as early:
        early.sendto(PING, node.gossip)
        assert is_stream_answered(node, 0) and not is_stream_answered(node, STRANGER)
        assert members.metric(node, "agent_gossip_packets_received_total") == 0  # it is alone
    assert list_refusals(node) == [f"a has refused the local user {STRANGER}"]
    make_node(node__name="b", gossip__listen=join(host, free_port()),
              gossip__join=join(*node.gossip), http__advertise="127.0.0.1:1")
    members.wait_states(node, {"b": "alive"})
    with open_socket(STRANGER, host, socket.SOCK_DGRAM) as other, \
            open_socket(0, host, socket.SOCK_DGRAM) as own:
        other.sendto(PING, node.gossip)
        own.sendto(PING, node.gossip)
        assert own.recv(2000)
        other.setblocking(False)
        with pytest.raises(BlockingIOError):
            other.recv(2000)


def test_gossip_tells_nothing_to_another_users_listener(make_node):
    with open_socket(STRANGER, "127.0.0.1") as listener:
        listener.bind(("127.0.0.1", free_port()))
        listener.listen()
        make_node(gossip__join=join(*listener.getsockname()))
        with listener.accept()[0] as s:
            assert s.recv(100) == b""
