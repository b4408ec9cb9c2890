"""The way out: a real proxy (tinyproxy), the system's authorities, a broker's client certificate.

Only the proxy knows the name far.test, so a node that connected directly would not get there.
"""
import base64
import contextlib
import json
import os
import pathlib
import shutil
import socket
import ssl
import subprocess

import pytest

import lab_image
from conftest import AGENT, free_port, wait_until
from managed import NET, Site
from mock_registry import Registry
from test_callbacks import Receiver
from test_sensors import Broker, subscribed
from test_triggers import ended_runs, put

PASSWORD = "pass-of-the-proxy"


class Proxy:
    def __init__(self, directory):
        self.port, self.log_path = free_port(), directory / "proxy.log"
        (directory / "hosts").write_text("127.0.0.1 localhost far.test\n")
        (directory / "proxy.conf").write_text(
            f"Port {self.port}\nListen 127.0.0.1\nLogLevel Connect\nBasicAuth joe {PASSWORD}\n"
            f'LogFile "{self.log_path}"\n')
        self.process = subprocess.Popen(
            ["unshare", "--mount", "sh", "-c",
             "mount --bind hosts /etc/hosts && exec tinyproxy -d -c proxy.conf"], cwd=directory)
        wait_until("the proxy listens", self.listens)

    def listens(self):
        with socket.socket() as s:
            return s.connect_ex(("127.0.0.1", self.port)) == 0

    def env(self, password=PASSWORD):
        url = f"http://joe:{password}@127.0.0.1:{self.port}"
        return {"http_proxy": url, "https_proxy": "", "HTTPS_PROXY": url, "no_proxy": "near.test"}

    def log(self):
        return self.log_path.read_text()


@pytest.fixture
def proxy(tmp_path):
    if shutil.which("tinyproxy") is None:
        pytest.skip("tinyproxy is not installed")
    p = Proxy(tmp_path)
    yield p
    p.process.terminate()
    p.process.wait(10)


@pytest.fixture
def pki(tmp_path):
    """ca/ca.pem; cert.pem and key.pem of far.test; client.pem and client.key."""
    for args in (["init"], ["issue", "far.test", "127.0.0.1"], ["issue", "client"]):
        subprocess.run([AGENT, "ca", *args], cwd=tmp_path, check=True, capture_output=True)
    (tmp_path / "far.test.pem").rename(tmp_path / "cert.pem")
    (tmp_path / "far.test.key").rename(tmp_path / "key.pem")
    for path in (tmp_path / "ca", *tmp_path.rglob("*.pem"), tmp_path / "client.key"):
        path.chmod(0o755)
    return tmp_path


def start(make_node, env, **settings):
    return make_node(start=False, **settings).start(env=env)


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_a_pull_and_a_call_back_pass_through_the_proxy(make_node, proxy, pki, scheme):
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(pki / "cert.pem", pki / "key.pem")
    registry = Registry(certificate=pki if scheme == "https" else None)
    receiver = Receiver(tls=tls if scheme == "https" else None)
    lab_image.push(registry, "lab/busybox:1", [lab_image.base_layer()])
    node = start(make_node, {**proxy.env(), "SSL_CERT_FILE": str(pki / "ca/ca.pem")},
                 registry__upstreams=f"hub={scheme}://far.test:{registry.server_port}")
    try:
        put(node, "env", "env", image="hub/lab/busybox:1",
            callbacks=[{"url": receiver.url("/cb?a=b", "far.test", scheme)}])
        assert b"proxy" not in node.cli("submit", "env", "--wait").stdout.lower()
        path, headers, _ = receiver.wait(1)[0]
    finally:
        registry.close()
        receiver.close()
    assert (path, headers["Host"]) == ("/cb?a=b", f"far.test:{receiver.port}")
    assert "Proxy-Authorization" not in headers
    for port in (registry.server_port, receiver.port):
        assert (f"CONNECT far.test:{port} " if scheme == "https" else
                f" http://far.test:{port}/") in proxy.log()
    secret = base64.b64encode(f"joe:{PASSWORD}".encode()).decode()
    assert PASSWORD not in node.log() and secret not in node.log()
    for pid in (node.process.pid, node.agent_pid()):
        assert PASSWORD.encode() not in pathlib.Path(f"/proc/{pid}/environ").read_bytes()


def test_a_refusal_of_the_proxy_is_named(make_node, proxy):
    node = start(make_node, proxy.env("wrong"), registry__upstreams="hub=https://far.test:1")
    p = node.cli("submit", "hub/lab/busybox:1", "--wait", check=False)
    assert f"through the proxy 127.0.0.1:{proxy.port}: the proxy answers 40" in p.stderr.decode()
    assert b"wrong" not in p.stderr


def test_a_proxy_that_wants_an_account_is_named_without_tls_too(make_node, proxy):
    env = {**proxy.env(), "http_proxy": f"http://127.0.0.1:{proxy.port}"}
    node = start(make_node, env, registry__upstreams="hub=http://far.test:1")
    p = node.cli("submit", "hub/lab/busybox:1", "--wait", check=False)
    assert f"through the proxy 127.0.0.1:{proxy.port}: the proxy answers 407" in p.stderr.decode()


@pytest.fixture
def site():
    with contextlib.closing(Site()) as s:
        yield s


@pytest.mark.parametrize("variable, value", [
    ("http_proxy", f"https://joe:{PASSWORD}@127.0.0.1:1"), ("HTTP_PROXY", "socks5://127.0.0.1:1"),
    ("no_proxy", "a.test," * 2000)], ids=["https", "socks", "long"])
def test_an_unusable_proxy_is_a_problem_and_nothing_goes_direct(site, variable, value):
    server = f"{NET}.1:5000"
    m = site.machine(registry__upstreams=f"hub=http://{server}", mqtt__url=f"mqtt://{server}")
    m.namespace.run("nft", "table ip t { chain c { type filter hook output priority 0; "
                    "tcp dport 5000 counter; }; }")
    m.setup("init")
    unset = {name: "" for name in os.environ if name.lower().endswith("_proxy")}
    m.start(env={**unset, "HTTP_PROXY": "127.0.0.1:1", variable: value})
    p = m.cli("submit", "hub/lab/busybox:1", "--wait", check=False)
    assert "packets 0 " in m.namespace.run("nft", "list", "table", "ip", "t").stdout
    assert f"{variable} cannot be used" in p.stderr.decode()
    job = {"name": "x", "image": "hub/lab/busybox:1",
           "triggers": {"sensors": [{"mqtt": "t", "when": "value > 1"}]}}
    m.cli("apply", "-f", "-", stdin=json.dumps(job).encode())
    wait_until("the sensor says why", lambda: "proxy setting" in str(m.json("trigger", "ls")))
    assert "packets 0 " in m.namespace.run("nft", "list", "table", "ip", "t").stdout
    status = str(m.json("status"))
    assert "proxy_unusable" in status and f"n1: {variable} cannot be used" in status
    assert PASSWORD not in status + m.log()


def test_the_command_uses_a_proxy_on_request(make_node, proxy, pki, image_tar):
    node = make_node(start=False, http__names="far.test", http__tls_cert=pki / "cert.pem",
                     http__tls_key=pki / "key.pem")
    node.start(wait=False)
    wait_until("the node serves", lambda: " serves on " in node.log())
    far = node.addr.replace("127.0.0.1", "far.test")

    def run(*args, **env):
        """Without the proxy, far.test is an address where nothing listens."""
        (pki / "own-hosts").write_text("127.0.0.9 far.test\n")
        return subprocess.run(
            ["unshare", "--mount", "sh", "-c", 'mount --bind own-hosts /etc/hosts && exec "$@"',
             "sh", AGENT, *args], cwd=pki, input="", text=True, capture_output=True, timeout=60,
            env={"PATH": os.environ["PATH"], "AGENT_ADDR": far, "AGENT_CA": "ca/ca.pem", **env})
    url = proxy.env()["http_proxy"]
    assert "no node answers" in run("jobs", **proxy.env()).stderr
    assert "no node answers" in run("jobs", AGENT_PROXY=url, no_proxy="far.test").stderr
    assert "Request" not in proxy.log()
    assert run("push", image_tar, "a:1", AGENT_PROXY=url).returncode == 0
    assert run("submit", "--wait", "a:1", "echo", "hi", AGENT_PROXY=url).stdout == "hi\n"
    assert f"CONNECT {far} " in proxy.log()
    for bad, said in ((proxy.env("wrong")["http_proxy"], "the proxy answers 40"),
                      ("socks5://127.0.0.1:1", "AGENT_PROXY: only proxies with http://"),
                      (f"127.0.0.9:{proxy.port}", "no proxy answers at 127.0.0.9")):
        assert said in run("jobs", AGENT_PROXY=bad).stderr


def test_loopback_and_peers_do_not_use_the_proxy(make_node, proxy, image_tar):
    broker = Broker(proxy.log_path.parent)
    broker.start()
    try:
        a = start(make_node, proxy.env(), node__name="a",
                  mqtt__url=f"mqtt://127.0.0.1:{broker.port}")
        start(make_node, proxy.env(), node__name="b", gossip__join=a.settings["gossip.listen"],
              mqtt__url=f"mqtt://127.0.0.1:{broker.port}")
        a.cli("push", image_tar, "lab/busybox:1")
        wait_until("b takes runs", lambda: a.cli(
            "submit", "--wait", "--require", "node.name=b", "lab/busybox:1", "true",
            check=False).returncode == 0)
        put(a, "x", triggers={"sensors": [{"mqtt": "t", "when": "value > 1"}]})
        wait_until("a node is connected", lambda: any(
            t.get("problem") is None for t in a.http("GET", "/v1/triggers").json()["triggers"]))
    finally:
        broker.stop()
    assert "Request" not in proxy.log()


def test_mqtt_shows_a_client_certificate_through_the_proxy(node_with_image, proxy, pki):
    port = free_port()
    broker = Broker(pki, more=f"listener {port} 127.0.0.1\ncafile {pki}/ca/ca.pem\n"
                    f"certfile {pki}/cert.pem\nkeyfile {pki}/key.pem\nrequire_certificate true\n")
    broker.start()
    try:
        node = node_with_image()
        node.stop()
        node.settings.update({"mqtt.url": f"mqtts://far.test:{port}",
                              "mqtt.cert_file": pki / "client.pem",
                              "mqtt.key_file": pki / "client.key"})
        node.start(env={**proxy.env(), "SSL_CERT_FILE": str(pki / "ca/ca.pem")})
        put(node, "x", triggers={"sensors": [{"mqtt": "t", "when": "value > 1"}]})
        subscribed(node, "t")
        broker.publish("t", 2)
        assert ended_runs(node, "x", 1)[0]["state"] == "succeeded"
    finally:
        broker.stop()
    assert f"CONNECT far.test:{port} " in proxy.log()


def test_the_doctor_shows_proxies_and_authorities(node, pki):
    def rows(**env):
        out = node.cli("doctor", check=False, env=env).stdout.decode()
        return {line.split()[0]: line for line in out.splitlines() if len(line.split()) > 2}

    shown = rows(https_proxy=f"http://joe:{PASSWORD}@proxy.test:3128", http_proxy="",
                 HTTP_PROXY="", no_proxy="near.test", SSL_CERT_FILE=str(pki / "ca/ca.pem"))
    assert "https through proxy.test:3128; not for near.test" in shown["proxy"]
    assert str(pki / "ca/ca.pem") in shown["authorities"] and PASSWORD not in str(shown)
    shown = rows(https_proxy="socks5://proxy.test:1080", SSL_CERT_FILE=str(pki / "none"))
    assert "warn" in shown["proxy"] and "https_proxy cannot be used" in shown["proxy"]
    assert "warn" in shown["authorities"]
