"""How often a command waits for the network, with the handshakes of TCP and TLS."""
import json
import os
import pathlib
import sys

import pytest

from conftest import AGENT, IMAGE, Node, wait_until
from distance import Relay
from test_tls import Authority, tls_ready

PACKAGE = pathlib.Path(__file__).parents[3] / "packaging/python"
pytestmark = pytest.mark.speed


class Client:
    def __init__(self, node, authority):
        self.node, self.relay = node, Relay(node)
        self.env = {"AGENT_CA": str(authority.dir / "ca.pem")}

    def near(self, *args, stdin=b"", check=True):
        return self.node.cli(*args, stdin=stdin, check=check, env=self.env).stdout.decode()

    def far(self, *args, stdin=b"", code=0):
        """Returns the round trips. The result is in `last`."""
        self.last = self.relay.run([AGENT, *map(str, args)], {**os.environ, **self.env}, stdin)
        assert self.last.returncode == code, self.last.stderr
        print(args[:2], self.relay.trips, "round trips,", self.relay.connections, "connections")
        return self.relay.trips

    def apply(self, name, script):
        job = {"name": name, "image": IMAGE, "command": ["sh", "-c", script]}
        self.near("apply", "-f", "-", stdin=json.dumps(job).encode())

    def count(self, job, state):
        return len(self.near("runs", "-q", "-n", "0", "-j", job, "-s", state).split())


@pytest.fixture(scope="module")
def client(tmp_path_factory, image_tar):
    authority = Authority(tmp_path_factory.mktemp("authority"))
    node = Node(**authority.settings("n1", "127.0.0.1"))
    try:
        node.start(wait=False)
        tls_ready(node, authority.context())
        c = Client(node, authority)
        c.near("push", image_tar)
        yield c
    finally:
        node.close()


def test_a_short_run(client, tmp_path):
    client.apply("cat", "cat; echo said >&2")
    (tmp_path / "payload").write_bytes(b"x" * 1000)
    for args, payload in (["-d", "x"], b"x"), (["-p", tmp_path / "payload"], b"x" * 1000):
        assert client.far("submit", "--wait", "cat", *args) <= 5
        assert (client.last.stdout, client.last.stderr) == (payload, b"said\n")
        assert client.relay.connections == 2
    assert client.far("submit", "cat") <= 3
    assert client.far("wait", client.last.stdout.decode().strip()) <= 5


def test_a_name_that_is_no_job_gets_the_whole_payload(client, image_tar, tmp_path):
    client.near("push", image_tar, "bare:latest")
    (tmp_path / "payload").write_bytes(b"x" * 300000)
    assert client.far("submit", "--wait", "-p", tmp_path / "payload", "bare", "wc", "-c") <= 8
    assert client.last.stdout == b"300000\n"


@pytest.mark.parametrize("n, most", [(10, 10), (100, 20)])
def test_an_unchanged_apply(client, n, most):
    jobs = json.dumps([{"name": f"j{n}-{i}", "image": IMAGE} for i in range(n)]).encode()
    client.near("apply", "-f", "-", stdin=jobs)
    assert client.far("apply", "-f", "-", stdin=jobs) <= most
    assert client.last.stdout.decode().splitlines() == [f"job/j{n}-{i} unchanged" for i in range(n)]


def test_an_edit(client, tmp_path):
    job = {"name": "code", "code": {"from": IMAGE}, "command": ["cat", "d3/x"]}
    (tmp_path / "job.json").write_text(json.dumps(job))
    for i in range(8):
        (tmp_path / f"d{i}").mkdir()
        (tmp_path / f"d{i}/x").write_bytes(os.urandom(300000))
    client.near("apply", "-f", tmp_path / "job.json")
    (tmp_path / "d3/x").write_bytes(b"edited" * 50000)
    assert client.far("apply", "-f", tmp_path / "job.json") <= 12
    assert client.near("submit", "--wait", "code") == "edited" * 50000


@pytest.mark.parametrize("n", [10, 100])
def test_commands_on_many_runs(client, n):
    job, most = f"fails{n}", 5 + n / 8
    client.apply(job, "echo $AGENT_RUN_ID >&2; exit 1")
    runs = [client.near("submit", job).strip() for _ in range(n)]
    wait_until("all have failed", lambda: client.count(job, "failed") == n)
    client.near("pause", job)

    assert client.far("logs", "--all", job) <= most
    assert client.last.stdout.decode().splitlines() == [f"{run} {run}" for run in runs]
    assert client.far("failed", "retry", "--all", "-j", job) <= most
    assert client.count(job, "queued") == n
    for command, said in [("cancel", "cancelled"), ("retry", "queued"), ("cancel", "cancelled"),
                          ("runs rm", "removed")]:
        assert client.far(*command.split(), *runs) <= most
        assert client.last.stdout.decode().splitlines() == [f"{run} {said}" for run in runs]
    assert client.far("cancel", *runs, code=1) <= most
    assert [line.split()[1] for line in client.last.stderr.decode().splitlines()] == [
        f"{run}:" for run in runs]


def test_a_map_of_large_items(client):
    client.apply("count", "wc -c")
    program = ("import agentjobs; job = agentjobs.Client().job('count', raw=True); "
               "print([int(said) for said in job.map(bytes(200000 + i) for i in range(30))])")
    env = {**os.environ, **client.env, "PYTHONPATH": str(PACKAGE)}
    p = client.relay.run([sys.executable, "-Bc", program], env)
    assert json.loads(p.stdout) == list(range(200000, 200030)), p.stderr
    print("map", client.relay.trips, "round trips")
    assert client.relay.trips <= 20
