"""`agent debug`: a shell in a new sandbox of an earlier run."""
import contextlib
import fcntl
import json
import os
import pty
import signal
import struct
import subprocess
import termios

import pytest

import guards
import patience
from conftest import AGENT, ENDED, free_port, wait_until
from test_cluster import own_cluster  # noqa: F401 (a fixture)
from test_triggers import ended_runs, put, runs_of

ONCE = {"retries": {"max": 0}}


@pytest.fixture(scope="module")
def node(shared_node, image):
    shared_node.cli("secret", "set", "debug-key", stdin=b"word")
    return shared_node


def a_failure(node, job, *options, **fields):
    put(node, job, "exit 1", **ONCE, **fields)
    return node.wait_run(node.submit(job, "-d", "payload", *options))["id"]


def debug_runs(node, job):
    return [r for r in runs_of(node, job) if "debug" in r]


class Terminal:
    """`agent debug` on a pseudo-terminal."""

    def __init__(self, node, *args):
        self.master, self.slave = pty.openpty()
        self.seen = b""
        self.resize(31, 101)
        self.before = termios.tcgetattr(self.slave)
        self.process = subprocess.Popen(
            ["setsid", "-c", AGENT, "debug", *args], stdin=self.slave, stdout=self.slave,
            stderr=self.slave, env={**os.environ, "AGENT_ADDR": node.addr, "TERM": "vt100"})

    def resize(self, rows, columns):
        fcntl.ioctl(self.master, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))

    def expect(self, text):
        def shown():
            while patience.is_readable(self.master):
                self.seen += os.read(self.master, 65536)
            return text in self.seen
        try:
            wait_until(f"the terminal shows {text}", shown)
        except AssertionError as e:
            raise AssertionError(f"{e}: {self.seen}") from None
        self.seen = self.seen.partition(text)[2]

    def type(self, keys, answer):
        os.write(self.master, keys)
        self.expect(answer)

    def close(self):
        self.process.kill()
        self.process.wait()
        os.close(self.master)
        os.close(self.slave)


def test_a_command_finds_what_the_run_had(node):
    run = a_failure(node, "had", "-e", "CALL=call", "--payload-name", "a.txt", env={"JOB": "old"},
                    secrets=["debug-key"], workdir="/tmp", user="1000")
    put(node, "had", env={"JOB": "new"})
    script = ('echo $JOB $CALL $(id -u) $PWD $PAYLOAD_FILE $AGENT_DEBUG_OF; cat $PAYLOAD_FILE - '
              '$AGENT_SECRETS_DIR/debug-key; echo said >&2; exit 7')
    p = node.cli("debug", run, "--", "sh", "-c", script, stdin=b" stdin ", check=False)
    assert p.stdout.decode() == f"old call 1000 /tmp /run/agent/in/a.txt {run}\npayload stdin word"
    assert p.returncode == 7 and p.stderr.endswith(b"current revision\nsaid\n")
    assert node.cli("debug", "--current", run, stdin=b"echo $JOB $CALL").stdout == b"new call\n"
    for each in ended_runs(node, "had", 3):
        assert b"word" not in node.http("GET", f"/v1/runs/{each['id']}/output").body


def test_large_streams_pass_unchanged_in_both_directions(node):
    run = a_failure(node, "streams")
    data = os.urandom(5_000_003)
    assert node.cli("debug", run, "--", "sh", "-c", "sleep 0.3; cat", stdin=data).stdout == data
    assert node.cli("debug", run, "--", "head", "-c", "3", stdin=data).stdout == data[:3]
    p = node.cli("debug", run, "--", "/missing", check=False)
    assert p.returncode != 0 and b"/missing" in p.stderr, p


def test_it_teaches_and_triggers_nothing(node_with_image):
    def profile():
        return node.http("GET", "/v1/profiles/quiet").json()
    node = node_with_image(callbacks__allow_private="yes")
    callback = {"url": f"http://127.0.0.1:{free_port()}/", "on": "succeeded"}
    run = a_failure(node, "quiet", callbacks=[callback])
    put(node, "follower", triggers={"after": [{"job": "quiet", "on": "ended"}]})
    before = wait_until("the failure is in the profile", lambda: profile().get("runs"))
    for code in 0, 3:
        assert node.cli("debug", run, stdin=b"exit %d" % code, check=False).returncode == code
    ended_runs(node, "quiet", 3)
    real = node.wait_run(node.submit("quiet"))["id"]
    assert [r["cause"]["run"] for r in ended_runs(node, "follower", 1)] == [real]
    wait_until("the profile has the second real run", lambda: profile()["runs"] > before)
    assert profile()["runs"] == before + 1
    assert node.http("GET", "/v1/callbacks?job=quiet").json()["callbacks"] == []
    assert sorted(node.cli("failed", "-q", "-j", "quiet").stdout.decode().split()) == [run, real]
    session = debug_runs(node, "quiet")[0]["id"]
    for way in "retry", "again", "debug":
        assert node.http("POST", f"/v1/runs/{session}/{way}").status == 409


def test_a_jobs_name_and_last_mean_a_real_run(node_with_image):
    node = node_with_image()
    put(node, "report", "echo no database >&2; exit 3", **ONCE)
    run = node.wait_run(node.submit("report"))["id"]
    for _ in range(2):
        node.cli("debug", "report", "--", "true")
    ended_runs(node, "report", 3)
    assert node.cli("logs", "report").stdout == b"no database\n"
    listed = node.cli("runs").stdout
    assert listed.count(b"debug") == 2 and b"succeeded" not in listed
    assert node.cli("runs", "-q", "-s", "succeeded").stdout == b""
    assert node.cli("retry", "-q", "last").stdout.decode().strip() == run


def test_a_run_of_a_batch_and_of_a_worker(node):
    put(node, "counted", "exit $AGENT_INDEX", **ONCE)
    batch = node.cli("submit", "counted", "--count", "2").stdout.decode().strip()
    node.wait_run(batch)
    [run] = node.cli("runs", "-q", "--batch", batch, "-s", "failed").stdout.decode().split()
    assert b"one of its runs" in node.cli("debug", batch, check=False).stderr
    assert node.cli("debug", run, stdin=b"echo $AGENT_INDEX/$AGENT_COUNT").stdout == b"1/2\n"
    run = a_failure(node, "served", worker="lambda")
    assert node.cli("debug", run, stdin=b"cat $PAYLOAD_FILE").stdout == b"payload"


def test_a_shell_with_a_terminal_through_another_node(own_cluster):  # noqa: F811
    c = own_cluster()
    run = a_failure(c["alpha"], "far", "--require", "node.name=gamma")
    with contextlib.closing(Terminal(c["beta"], run)) as t:
        t.expect(b"# ")
        t.type(b"echo $AGENT_NODE $TERM $(tty) $(stty size)\r", b"gamma vt100 /dev/pts/0 31 101")
        t.resize(40, 90)
        t.type(b'until [ "$(stty size)" = "40 90" ]; do sleep 0.1; done; echo $((6*7))\r', b"42")
        t.type(b"sh -c 'echo $((7*7)); exec sleep 9999'\r", b"49")
        t.type(b"\x03", b"# ")
        os.write(t.master, b"exit 5\r")
        assert t.process.wait(20) == 5
        assert termios.tcgetattr(t.slave) == t.before


@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGTERM])
def test_the_sandbox_ends_when_the_client_goes(node, how):
    job = f"left-{int(how)}"
    with contextlib.closing(Terminal(node, a_failure(node, job))) as t:
        t.expect(b"# ")
        t.process.send_signal(how)
        wait_until("the debug run has ended", lambda: debug_runs(node, job)[0]["state"] in ENDED)


def test_it_needs_apply_and_is_audited(tmp_path):
    with guards.site(tmp_path) as world:
        world.admin.ok("PUT", "/v1/secrets/operators", b"word")
        world.red.apply("red-own", **guards.job("exit 1"))
        world.admin.apply("red-given", **guards.job("exit 1", secrets=["operators"]))
        own, given = (world.red.ended(world.red.submit(j))["id"] for j in ("red-own", "red-given"))
        submitter = guards.token(world, "submitter", "read", "submit")
        assert [caller.http("POST", f"/v1/runs/{run}/debug", at=1).status for caller, run in (
            (submitter, own), (world.blue, own), (world.red, given))] == [403, 404, 403]
        assert world.red.cli("debug", own, stdin=b"echo in", at=1).stdout == b"in\n"
        made = world.red.ok("POST", f"/v1/runs/{own}/debug", {"command": ["cat"]})["id"]
        node = wait_until("it runs", lambda: (r := world.red.ok("GET", f"/v1/runs/{made}"))
                          ["state"] == "running" and r["node"])
        terminal = f"/v1/nodes/{node}/terminals/{made}"
        assert [caller.http("POST", terminal, body).status for caller, body in (
            (world.admin, b"z"), (world.blue, b"z"), (world.red, b"?"), (world.red, b"ihi"),
            (world.red, b"z"))] == [404, 404, 400, 204, 204]
        assert world.red.http("GET", terminal).body.endswith(b"o\0\2hix\0\1\0")
        records = world.admin.ok("GET", "/v1/audit?token=red-token&limit=1000")["records"]
        assert made in json.dumps([r for r in records if r["path"] == f"/v1/runs/{own}/debug"])
        assert {r["method"] for r in records if r["path"] == terminal} == {"GET"}
