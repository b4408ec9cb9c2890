"""The package agentjobs on a cluster from `agent init`: pins, the saved login, killed nodes."""
import concurrent.futures
import contextlib
import ctypes
import re
import socket
import ssl
import subprocess

import pytest

import faults
from conftest import AGENT, wait_until
from managed import NET, Site
from python_jobs import deploy

import agentjobs
import tasks
from agentjobs._transport import Request


@contextlib.contextmanager
def enter_network(namespace):
    """Moves this thread, and the threads that it starts."""
    setns = ctypes.CDLL(None).setns
    with open("/proc/thread-self/ns/net", "rb") as before, \
            open(f"/proc/{namespace.holder.pid}/ns/net", "rb") as inside:
        assert setns(inside.fileno(), 0) == 0
        try:
            yield
        finally:
            assert setns(before.fileno(), 0) == 0


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    settings = {"gossip__profile": "local", "node__slots": 2}
    with contextlib.closing(Site()) as site:
        site.await_members([site.found(**settings), site.join(**settings), site.join(**settings)])
        site.switch.sh(f"ip addr add {NET}.100/24 dev br0")
        deploy(site.machines[0], tmp_path_factory.mktemp("code"))
        for m in site.machines:  # each has the image
            m.cli("submit", "--wait", "py", "--require", f"node.name={m.name}")
        site.pin = site.made["join_token"].partition(".")[2]
        yield site


@pytest.fixture
def site(cluster, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", f"{cluster.home.name}/.config")
    with enter_network(cluster.switch):
        yield cluster
    for m in cluster.machines:
        if m.process.poll() is not None:
            m.start()  # its workers have outlived it, and only their node ends them


def test_the_saved_login_a_pin_and_a_token_that_only_calls(site):
    first = site.machines[0]
    assert agentjobs.Client().job("py").call(1) == 1
    token = first.json("token", "create", "--name", "app", "--scope", "call")["token"]
    job = agentjobs.Client(first.ip, pin=site.pin, token=token).job("py")
    assert job.call(2) == 2
    with pytest.raises(agentjobs.RunError, match="exit code 1"):
        job.call({"divisor": 0})
    with pytest.raises(agentjobs.ApiError, match="401"):
        agentjobs.Client(first.ip, pin=site.pin).job("py").call(3)
    for trust in {"pin": "0" * 32}, {}:
        with pytest.raises(agentjobs.LoginError):
            agentjobs.Client(f"https://{first.ip}", token=token, **trust).job("py").call(4)


def test_a_member_is_accepted_at_an_address_that_its_certificate_lacks(site):
    with enter_network(site.machines[0].namespace):
        for trust in {"pin": site.pin}, {"ca": str(site.ca_file())}:
            client = agentjobs.Client("127.0.0.9", token=site.made["admin_token"], **trust)
            assert client.job("py").call(1) == 1


def test_a_server_that_only_shows_the_pinned_certificate_gets_no_request(site, tmp_path):
    for words in ["init"], ["issue", "other", "--out", tmp_path]:
        subprocess.run([AGENT, "ca", *words, "--dir", tmp_path], check=True)
    chain = [tmp_path / "other.pem", tmp_path / "ca.pem", site.ca_file()]
    (tmp_path / "chain").write_text("".join(path.read_text() for path in chain))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "chain", tmp_path / "other.key")

    def receive(server):
        with contextlib.suppress(ssl.SSLError, ConnectionError), \
                context.wrap_socket(server.accept()[0], server_side=True) as connection:
            return connection.recv(1000)
    with socket.create_server(("127.0.0.1", 0)) as server, \
            concurrent.futures.ThreadPoolExecutor(1) as thread:
        server.settimeout(60)
        received = thread.map(receive, [server] * 2)
        with pytest.raises(agentjobs.LoginError, match="certificate verify failed"):
            agentjobs.Client("%s:%d" % server.getsockname(), pin=site.pin,
                             token=site.made["admin_token"]).job("py").call()
        assert not any(received)


def test_short_runs_on_another_node_keep_the_nodes_connections(site):
    def count_handshakes():
        text = client._transport.send(Request("GET", "/metrics"), lambda response: response.read())
        return sum(map(int, re.findall(rb"^agent_tls_handshakes_total.* (\d+)$", text, re.M)))
    client = agentjobs.Client()
    before = count_handshakes()
    assert list(client.job("py").map(range(300), require=["node.name=n2"])) == list(range(300))
    assert 0 < before <= count_handshakes() < before + 40


@pytest.mark.parametrize("victim", [2, 0], ids=["another node", "the client's node"])
def test_a_map_is_right_although_a_node_is_killed(site, victim):
    """The client is told of the first node only."""
    site.await_members(site.machines)
    wait_until("all nodes are active", lambda: all(
        n.get("fitness") == "active" for n in site.machines[0].json("status")["nodes"]))
    with agentjobs.Executor("py") as executor:
        single = executor.submit(tasks.echo, bytes(200_000), 2)
        results = executor.map(tasks.echo, range(200), [0.05] * 200)
        assert [next(results) for _ in range(30)] == list(range(30))
        faults.kill_launcher(site.machines[victim])
        assert executor._dispatcher._pending
        assert executor.submit(abs, -1).result() == 1
        assert list(results) == list(range(30, 200)) and single.result() == bytes(200_000)
