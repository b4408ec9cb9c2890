"""The daemon as systemd sees it: READY, STOPPING, signals, exit codes."""
import json
import os
import signal
import socket

import pytest

from conftest import IMAGE, wait_for
from faults import PAUSE, go_on


def notify_socket(path):
    s = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    s.bind(str(path))
    os.chmod(path, 0o777)
    s.settimeout(20)
    return s


def messages(s, until):
    """Lines sent to the socket, up to the one that begins with `until`."""
    out = []
    while True:
        out += s.recv(65536).decode().splitlines()
        if any(line.startswith(until) for line in out):
            return out


def test_ready_and_stopping_are_said(make_node):
    node = make_node(start=False)
    with notify_socket(node.dir / "notify") as s:
        node.start(wait=False, env={"NOTIFY_SOCKET": str(node.dir / "notify")})
        assert "READY=1" in messages(s, "READY=1")
        # READY means it: the very next request is answered.
        assert node.http("GET", "/readyz").status == 200
        assert node.stop() == 0
        assert "STOPPING=1" in messages(s, "STOPPING=1")


def test_the_watchdog_is_fed(make_node):
    node = make_node(start=False)
    with notify_socket(node.dir / "notify") as s:
        node.start(wait=False, env={"NOTIFY_SOCKET": str(node.dir / "notify"),
                                    "WATCHDOG_USEC": "1000000"})
        messages(s, "READY=1")
        for _ in range(3):
            messages(s, "WATCHDOG=1")


def test_a_hung_agent_process_does_not_feed_the_watchdog(make_node):
    node = make_node(start=False)
    with notify_socket(node.dir / "notify") as s:
        node.start(wait=False, env={"NOTIFY_SOCKET": str(node.dir / "notify"),
                                    "WATCHDOG_USEC": "1000000"})
        messages(s, "WATCHDOG=1")
        pid = node.agent_pid()
        os.kill(pid, signal.SIGSTOP)  # the loop turns no more
        try:
            s.settimeout(3)
            fed = 0
            try:
                while fed < 5:
                    messages(s, "WATCHDOG=1")
                    fed += 1
            except TimeoutError:
                pass
            # What was under way may still arrive; then there must be silence.
            assert fed < 5, "the watchdog is fed although the agent process hangs"
        finally:
            os.kill(pid, signal.SIGCONT)


def test_a_drain_asks_for_more_time(make_node, image_tar):
    """systemd's patience may be shorter than the grace that runs get."""
    node = make_node(start=False, sandbox__grace="60s")
    with notify_socket(node.dir / "notify") as s:
        node.start(env={"NOTIFY_SOCKET": str(node.dir / "notify")})
        node.cli("push", image_tar)
        run = node.submit(IMAGE, "--", "sh", "-c", f"{PAUSE}; true")
        wait_for(lambda: node.run(run)["state"] == "running")
        node.process.terminate()
        assert "STOPPING=1" in messages(s, "STOPPING=1")
        messages(s, "EXTEND_TIMEOUT_USEC=")
        go_on([node])
        assert node.process.wait(20) == 0


@pytest.mark.not_sanitized("sandbox_agent_confine(), which forbids cores, is left out")
def test_the_agent_process_leaves_no_core(node):
    """Nothing reads its memory: not even its own user, and no handler of core dumps."""
    pid = wait_for(node.agent_pid)
    wait_for(lambda: os.stat(f"/proc/{pid}/environ").st_uid == 0)


def test_sighup_reloads_and_says_so(node):
    before = node.log()
    node.reload()
    wait_for(lambda: node.log() != before)
    assert node.http("GET", "/readyz").status == 200


def test_sigterm_ends_with_zero(node):
    assert node.stop() == 0


def test_bad_configuration_names_file_line_and_key(make_node):
    """With the exit status after which systemd does not start it again."""
    node = make_node(start=False)
    conf = node.dir / "agent.conf"
    conf.write_text("[node]\nslots = many\n")
    p = node.cli("serve", "--config", conf, check=False)
    assert p.returncode == 2
    text = p.stderr.decode()
    assert "agent.conf" in text and "2" in text and "slots" in text


def test_doctor_knows_the_agent_that_runs(node):
    """Its port is taken, and that is well."""
    settings = [f"--{k}={v}" for k, v in node.settings.items()]
    checks = json.loads(node.cli("doctor", "-o", "json", *settings, check=False).stdout)["checks"]
    port = next(c for c in checks if c["name"] == "port")
    assert port["verdict"] == "ok" and f"(process {node.process.pid})" in port["found"]


def test_one_agent_per_directory(make_node):
    node = make_node()
    other = make_node(start=False, node__data_dir=node.data)
    other.start(wait=False)
    assert other.process.wait(20) != 0
    assert f"'{node.data}' (node.data_dir) is in use" in other.log()
    assert f"process {node.process.pid}" in other.log()
    assert node.http("GET", "/readyz").status == 200
    node.kill()  # the lock goes with it, though its sandboxes and what it forked may live on
    node.start()


def test_named_files_are_looked_at(make_node):
    """What a setting names has to be there for whoever reads it: `agent config check` says what
    `agent serve` says."""
    node = make_node(start=False)
    key, none = node.dir / "key", node.dir / "none"
    key.write_bytes(node.cli("keygen").stdout)
    node.dir.chmod(0o755)

    def ask(what, *settings):
        return node.cli(*what, "--node.user=12345", *settings, check=False)

    def refused(name, path, *more):
        for what in ("config", "check"), ("serve",):
            p = ask(what, f"--{name}={path}", *more)
            assert p.returncode != 0, (what, name)
            assert name.encode() in p.stderr and str(path).encode() in p.stderr, p.stderr
    refused("http.tls_cert", none, f"--http.tls_key={key}")
    for name in ("gossip.key_file", "auth.tokens_file", "secrets.key_file",
                 "registry.credentials_file", "registry.ca_file", "callbacks.ca_file",
                 "mqtt.password_file", "mqtt.ca_file", "otlp.headers_file", "otlp.ca_file"):
        refused(name, none)
    key.chmod(0o600)
    refused("secrets.key_file", key)
    assert ask(("config", "check"), f"--gossip.key_file={key}").returncode == 0
    key.chmod(0o644)
    assert ask(("config", "check"), f"--secrets.key_file={key}").returncode == 0
