"""Images from other registries: Debian's docker-registry as an upstream (plain, with Basic, with
TLS), another agent as one, and upstreams that lie, stall or never stop."""
import base64
import email.utils
import hashlib
import http.server
import json
import os
import pathlib
import shutil
import socket
import subprocess
import threading
import time

import pytest

import patience
import lab_image
from conftest import SAN, free_port, let_in, wait_for, wait_until
from lab_image import entry, layer
from mock_registry import Registry, Store

REGISTRY = shutil.which("docker-registry")
OPENSSL = shutil.which("openssl")


class Upstream:
    """docker-registry with data of its own."""

    def __init__(self, path, tls=None, htpasswd=None):
        self.port = free_port()
        self.addr = f"127.0.0.1:{self.port}"
        self.path = path
        lines = ["version: 0.1", "log: {level: error}", "storage:",
                 f"  filesystem: {{rootdirectory: {path}/data}}", "  delete: {enabled: true}",
                 "http:", f"  addr: {self.addr}"]
        if tls:
            lines += ["  tls:", f"    certificate: {tls}/cert.pem", f"    key: {tls}/key.pem"]
        if htpasswd:
            (path / "htpasswd").write_text(htpasswd)
            lines += ["auth:", f"  htpasswd: {{realm: lab, path: {path}/htpasswd}}"]
        (path / "config.yml").write_text("\n".join(lines) + "\n")
        self.start()

    def start(self):
        self.process = subprocess.Popen([REGISTRY, "serve", str(self.path / "config.yml")],
                                        stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL,
                                        stderr=open(self.path / "log", "ab"))

        def up():
            """docker-registry listens"""
            with socket.socket() as s:
                return s.connect_ex(("127.0.0.1", self.port)) == 0
        wait_for(up)

    def stop(self):
        self.process.terminate()
        self.process.wait(10)


@pytest.fixture
def upstream(tmp_path):
    if REGISTRY is None:
        pytest.skip("docker-registry is not installed")
    made = []

    def make(**more):
        path = tmp_path / f"upstream{len(made)}"
        path.mkdir()
        made.append(Upstream(path, **more))
        return made[-1]
    yield make
    for u in made:
        u.stop()


@pytest.fixture(scope="module")
def certificate(tmp_path_factory):
    """An authority and a certificate for 127.0.0.1."""
    d = let_in(tmp_path_factory.mktemp("tls"))

    def run(*args):
        subprocess.run([OPENSSL, *args], check=True, capture_output=True, cwd=d)
    run("req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days",
        "2", "-subj", "/CN=lab ca", "-keyout", "ca.key", "-out", "ca.pem")
    run("req", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj",
        "/CN=registry", "-keyout", "key.pem", "-out", "csr.pem")
    (d / "ext").write_text("subjectAltName=IP:127.0.0.1,DNS:localhost\n")
    run("x509", "-req", "-in", "csr.pem", "-CA", "ca.pem", "-CAkey", "ca.key", "-CAcreateserial",
        "-days", "2", "-extfile", "ext", "-out", "cert.pem")
    for f in d.iterdir():
        f.chmod(0o644)
    return d


def copy(image_tar, addr, name, *args):
    subprocess.run(["skopeo", "copy", "--insecure-policy", "--dest-tls-verify=false", *args,
                    f"docker-archive:{image_tar}", f"docker://{addr}/{name}"], check=True,
                   capture_output=True, timeout=60)


def hello(node, name):
    p = node.cli("submit", name, "--wait", "--", "echo", "hello")
    assert p.stdout == b"hello\n"


def count(node, name):
    body = node.http("GET", "/metrics").body.decode()
    return sum(float(x.rsplit(" ", 1)[1]) for x in body.splitlines() if x.startswith(name))


def test_by_tag_and_digest(upstream, make_node, image_tar):
    u = upstream()
    copy(image_tar, u.addr, "lib/busybox:1")
    node = make_node(registry__upstreams=f"hub=http://{u.addr}")
    hello(node, "hub/lib/busybox:1")
    digest = node.http("HEAD", "/v2/hub/lib/busybox/manifests/1").headers["Docker-Content-Digest"]
    # The name is here now; the upstream is not asked again.
    u.stop()
    hello(node, "hub/lib/busybox:1")
    hello(node, f"hub/lib/busybox@{digest}")
    u.start()
    fresh = make_node(registry__upstreams=f"*=http://{u.addr}")
    hello(fresh, f"lib/busybox@{digest}")
    p = fresh.cli("submit", "lib/none:1", "--wait", check=False)
    assert p.returncode == 125 and b"lib/none" in p.stderr, p.stderr
    p = fresh.cli("submit", f"lib/busybox@sha256:{'0' * 64}", "--wait", check=False)
    assert p.returncode == 125
    p = node.cli("submit", "elsewhere/x:1", "--wait", check=False)
    assert p.returncode == 125 and b"elsewhere/x" in p.stderr


def test_credentials_and_tls(upstream, certificate, make_node, image_tar, tmp_path):
    # htpasswd of "joe", "hunter2" (bcrypt)
    secret = "joe:" + bcrypt_of_secret(tmp_path) + "\n"
    u = upstream(tls=certificate, htpasswd=secret)
    copy(image_tar, u.addr, "p/busybox:1", "--dest-creds", "joe:hunter2")
    auth = base64.b64encode(b"joe:hunter2").decode()
    good = tmp_path / "good.json"
    good.write_text(json.dumps({"auths": {u.addr: {"auth": auth}}}))
    wrong = tmp_path / "wrong.json"
    wrong.write_text(json.dumps({"auths": {u.addr: {"username": "joe", "password": "x"}}}))
    for f in (good, wrong):
        f.chmod(0o644)
    settings = {"registry__upstreams": f"p=https://{u.addr}/p"}
    node = make_node(**settings, registry__credentials_file=good,
                     registry__ca_file=certificate / "ca.pem")
    hello(node, "p/busybox:1")
    for more in ({"registry__credentials_file": wrong,
                  "registry__ca_file": certificate / "ca.pem"},
                 {"registry__ca_file": certificate / "ca.pem"},
                 {"registry__credentials_file": good}):
        refused = make_node(**settings, **more)
        p = refused.cli("submit", "p/busybox:1", "--wait", check=False)
        assert p.returncode == 125, p.stdout
        assert b"hunter2" not in p.stderr and b"hunter2" not in refused.log().encode()


def bcrypt_of_secret(tmp_path):
    """docker-registry takes bcrypt only."""
    import crypt
    return crypt.crypt("hunter2", "$2b$05$" + "abcdefghijklmnopqrstuu")


@pytest.fixture
def registry():
    """With lab/busybox:1 to :3, each with a blob of its own."""
    r = Registry()
    for tag in "123":
        lab_image.push(r, f"lab/busybox:{tag}", [lab_image.base_layer()], config={"Env": [tag]})
    yield r
    r.close()


def test_redirects(registry, certificate, make_node):
    """Whatever reference a Location is (RFC 9110, 10.2.2); from plain HTTP to TLS, never back."""
    store = Store(registry, certificate=certificate)
    settings = {"registry__upstreams": f"hub=http://{registry.addr}"}
    node = make_node(**settings, registry__ca_file=certificate / "ca.pem")
    registry.redirect = lambda digest: store.plain(digest) + "#fragment"
    hello(node, "hub/lab/busybox:1")
    assert store.asked
    registry.redirect = lambda digest: f"../layers/{digest}"
    hello(node, "hub/lab/busybox:2")
    registry.redirect = lambda digest: f"//{registry.addr}/x/layers/{digest}"
    hello(node, "hub/lab/busybox:3")
    store.close()
    secure = Registry(certificate=certificate)
    secure.blobs, secure.manifests = registry.blobs, registry.manifests
    secure.redirect = lambda digest: f"http://{registry.addr}/x/layers/{digest}"
    node = make_node(registry__upstreams=f"hub=https://{secure.addr}",
                     registry__ca_file=certificate / "ca.pem")
    before = len(registry.asked)
    p = node.cli("submit", "hub/lab/busybox:1", "--wait", check=False)
    assert p.returncode == 125 and b"from https" in p.stderr and len(registry.asked) == before
    secure.close()


def test_a_plain_registry_whose_token_service_has_tls(registry, certificate, make_node):
    service = Registry(certificate=certificate)
    registry.may, registry.realm = lambda who, name: True, f"https://{service.addr}/token"
    node = make_node(registry__upstreams=f"hub=http://{registry.addr}",
                     registry__ca_file=certificate / "ca.pem")
    hello(node, "hub/lab/busybox:1")
    assert service.asked
    service.close()


@pytest.mark.parametrize("ciphers, good", [
    ("ECDHE+AESGCM", True), ("ECDHE+CHACHA20", True), ("ECDHE+AES+SHA256:ECDHE+AES+SHA384", False)])
def test_upstreams_with_older_tls(registry, certificate, make_node, ciphers, good):
    """TLS 1.2 with what 1.3 has kept of it; no agent's client speaks it with a node."""
    old = Registry(certificate=certificate, tls12=ciphers)
    old.blobs, old.manifests = registry.blobs, registry.manifests
    node = make_node(registry__upstreams=f"hub=https://{old.addr}",
                     registry__ca_file=certificate / "ca.pem")
    p = node.cli("submit", "hub/lab/busybox:1", "--wait", "--", "echo", "hello", check=False)
    assert (p.stdout == b"hello\n") == good, p.stderr
    assert good or b"TLS with" in p.stderr
    p = node.cli("status", check=False,
                 env={"AGENT_ADDR": f"https://{old.addr}", "AGENT_CA": certificate / "ca.pem"})
    assert p.returncode != 0 and b"version" in p.stderr, p.stderr
    old.close()


def pull(node, tag, name="hub/lab/busybox"):
    """What the CLI says when it does not come; "" when it does."""
    p = node.cli("submit", f"{name}:{tag}", "--wait", "--", "echo", "hello", check=False)
    assert p.stdout == (b"hello\n" if p.returncode == 0 else b""), p
    return p.stderr.decode() if p.returncode != 0 else ""


@pytest.mark.parametrize("text, why", [
    ('{"auths": {"%s": {}}, "credsStore": "desktop"}', "docker-credential-desktop"),
    ('{"credHelpers": {"%s": "cloud"}}', "docker-credential-cloud"),
    ('{"auths": {}, "x": "%s"}', "it has no login for")])
def test_logins_that_are_not_in_the_file(registry, make_node, tmp_path, text, why):
    """A node starts, says why, and pulls what everybody may; what is refused says it, too."""
    config = tmp_path / "config.json"
    config.write_text(text % registry.addr)
    config.chmod(0o644)
    registry.may = lambda who, name: who == "" and name == "lab/busybox"
    lab_image.push(registry, "lab/private:1", [lab_image.base_layer()])
    node = make_node(registry__upstreams=f"hub=http://{registry.addr}",
                     registry__credentials_file=config)
    assert why in node.log(), node.log()
    assert pull(node, 1) == ""
    said = pull(node, 1, "hub/lab/private")
    assert "answered 401: authentication required" in said and why in said, said


def test_logins_as_the_file_has_them_now(registry, make_node, tmp_path):
    """By path, by identity token, and without a signal when something renews them."""
    config = tmp_path / "auth.json"

    def write(**auths):
        new = tmp_path / "new"
        new.write_text(json.dumps({"auths": {registry.addr + k.replace("_", "/"): v
                                             for k, v in auths.items()}}))
        new.chmod(0o644)
        new.rename(config)

    def user(text):
        return {"auth": base64.b64encode(text.encode()).decode()}
    write(_team=user("joe:secret"), _lab_other=user("joe:other"))
    node = make_node(registry__upstreams=f"hub=http://{registry.addr}",
                     registry__credentials_file=config)
    registry.may = lambda who, name: who == "joe:secret"
    assert "it has no login for" in pull(node, 1)
    write(_=user("joe:wrong"), _lab=user("joe:secret"), _lab_other=user("joe:other"))
    assert pull(node, 1) == ""
    registry.may = lambda who, name: who == "identity renewed"
    assert "without a login" not in pull(node, 2)
    write(_lab={**user("0:"), "identitytoken": "renewed"})
    assert pull(node, 2) == ""
    config.write_text("{")  # somebody is writing it
    assert pull(node, 3) == ""
    assert "the previously loaded registry logins stay in use" in node.log()
    assert "secret" not in node.log() and "renewed" not in node.log()


@pytest.mark.parametrize("form", ["seconds", "date"])
def test_a_pull_rate_limit(registry, make_node, form):
    """A pull does not wait for an hour, but says what the registry says, and until when."""
    said = "3600" if form == "seconds" else email.utils.formatdate(time.time() + 3600, usegmt=True)
    registry.refusal = (429, {"Retry-After": said}, b'{"errors":[{"code":"TOOMANYREQUESTS",'
                        b'"message":"You have reached your pull rate limit.\\u001b[2J"}]}')
    node = make_node(registry__upstreams=f"hub=http://{registry.addr}")
    begun = patience.clock()
    text = pull(node, 1)
    assert patience.clock() - begun < 10 and len(registry.asked) < 4, registry.asked
    assert "answered 429: You have reached your pull rate limit. [2J; try again after 20" in text
    assert "into the secret 'registry-127.0.0.1_" in text
    registry.refusal = None
    assert pull(node, 1) == ""


@pytest.mark.parametrize("limited", ["registry", "token service"])
def test_a_lasting_rate_limit_gets_growing_pauses(registry, make_node, request, limited):
    service = registry
    if limited == "token service":
        service = Registry()
        request.addfinalizer(service.close)
        registry.may, registry.realm = lambda who, name: True, f"http://{service.addr}/token"
    service.refusal = (429, {"Retry-After": "3600"}, b"")  # so each pull is one request
    node = make_node(registry__upstreams=f"hub=http://{registry.addr}")
    for i in range(30):
        assert "answered 429" in pull(node, 1 + i % 3)
    assert len(service.asked) <= 6, service.asked
    assert b"answered 429" in node.cli("status", check=False).stdout
    service.refusal = None
    wait_until("the pause has ended", lambda: pull(node, 1) == "")
    assert b"answered 429" not in node.cli("status", check=False).stdout


def test_mirrors(upstream, make_node, image_tar):
    """The first one is down, the second does not have it, the third does."""
    empty, full = upstream(), upstream()
    copy(image_tar, full.addr, "m/busybox:1")
    node = make_node(registry__upstreams=f"m=http://127.0.0.1:{free_port()}/m|"
                                         f"http://{empty.addr}/m|http://{full.addr}/m")
    hello(node, "m/busybox:1")


def test_many_at_a_time(upstream, make_node, image_tar):
    """Thirty runs of an image that is not here: one pull."""
    u = upstream()
    copy(image_tar, u.addr, "t/busybox:1")
    node = make_node(registry__upstreams=f"t=http://{u.addr}/t")
    runs = []

    def one():
        runs.append(node.submit("t/busybox:1", "--", "true"))
    threads = [threading.Thread(target=one) for _ in range(30)]
    for t in threads:
        t.start()
    for t in threads:
        t.join()
    assert len(runs) == 30
    for r in runs:
        assert node.wait_run(r)["state"] == "succeeded"


def test_apply_pulls(upstream, make_node, image_tar, tmp_path):
    u = upstream()
    copy(image_tar, u.addr, "a/busybox:1")
    node = make_node(registry__upstreams=f"a=http://{u.addr}/a")
    job = tmp_path / "job.json"
    job.write_text(json.dumps({"name": "warm", "image": "a/busybox:1", "command": ["echo", "hi"]}))
    node.cli("apply", "-f", job)
    wait_until("apply has pulled the image",
               lambda: node.http("HEAD", "/v2/a/busybox/manifests/1").status == 200)
    u.stop()
    assert node.cli("submit", "warm", "--wait").stdout == b"hi\n"
    u.start()


def test_proxy(upstream, make_node, image_tar, tmp_path):
    """A client pulls through the node; then the upstream is not needed any more."""
    u = upstream()
    copy(image_tar, u.addr, "x/busybox:1")
    node = make_node(registry__upstreams=f"x=http://{u.addr}/x", registry__proxy="yes")

    def pull(to):
        subprocess.run(["skopeo", "copy", "--insecure-policy", "--src-tls-verify=false",
                        f"docker://{node.addr}/x/busybox:1", f"dir:{tmp_path}/{to}"], check=True,
                       capture_output=True, timeout=60)
        return sorted((f.name, hashlib.sha256(f.read_bytes()).hexdigest())
                      for f in (tmp_path / to).iterdir())
    first = pull("one")
    u.stop()
    assert pull("two") == first and len(first) >= 3
    assert node.http("GET", "/v2/x/none/manifests/1").status == 502
    assert node.http("GET", "/v2/y/none/manifests/1").status == 404
    u.start()
    assert node.http("GET", "/v2/x/none/manifests/1").status == 404
    # Without the setting nothing is fetched for others.
    other = make_node(registry__upstreams=f"x=http://{u.addr}/x")
    assert other.http("GET", "/v2/x/busybox/manifests/1").status == 404


def test_another_agent(node_with_image, make_node):
    """Any node is an upstream: its /v2 is a registry."""
    a = node_with_image()
    b = make_node(registry__upstreams=f"*=http://{a.addr}")
    hello(b, "lab/busybox:1")


def test_interrupted(make_node, tmp_path):
    """The source dies in the middle of a large layer and comes back: it goes on from there."""
    a = make_node()
    big = layer(entry("file", "big", os.urandom(48 << 20)))
    lab_image.push(a, "big/x:1", [lab_image.base_layer(), big], blobs=None)
    proxy = Cutting(a.port, cut_after=8 << 20)
    b = make_node(registry__upstreams=f"*=http://127.0.0.1:{proxy.port}")
    p = b.cli("submit", "big/x:1", "--wait", "--", "wc", "-c", "/big")
    assert p.stdout.split()[0] == str(48 << 20).encode()
    assert proxy.cuts >= 3 and proxy.passed < 64 << 20, (proxy.cuts, proxy.passed)
    proxy.close()


class Cutting:
    """A TCP proxy that cuts each connection after so many bytes of answers."""

    def __init__(self, to, cut_after):
        self.to, self.cut_after = to, cut_after
        self.cuts = self.passed = 0
        self.socket = socket.create_server(("127.0.0.1", 0))
        self.port = self.socket.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            try:
                c, _ = self.socket.accept()
            except OSError:
                return
            s = socket.create_connection(("127.0.0.1", self.to))
            threading.Thread(target=self.pump, args=(c, s, None), daemon=True).start()
            threading.Thread(target=self.pump, args=(s, c, self.cut_after), daemon=True).start()

    def pump(self, a, b, limit):
        left = limit
        try:
            while data := a.recv(65536):
                if left is not None:
                    self.passed += len(data)
                    left -= len(data)
                    if left < 0:
                        self.cuts += 1
                        break
                b.sendall(data)
        except OSError:
            pass
        for s in (a, b):
            try:
                s.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass

    def close(self):
        self.socket.close()


# -- upstreams that misbehave

class Bad(http.server.BaseHTTPRequestHandler):
    """What an upstream may do to us, by the repository's name."""
    protocol_version = "HTTP/1.1"
    text = b"{}"

    def log_message(self, *args):
        pass

    def answer(self, status, body, **headers):
        self.send_response(status)
        for k, v in headers.items():
            self.send_header(k.replace("_", "-"), v)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def endless(self):
        self.send_response(200)
        self.send_header("Content-Type", lab_image.MANIFEST)
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        piece = b"10000\r\n" + b" " * 65536 + b"\r\n"
        for _ in range(16384):  # a gigabyte at most
            self.wfile.write(piece)
            self.server.sent += 65536

    def do_GET(self):
        kind = self.path.split("/")[2]
        manifest = "/manifests/" in self.path
        try:
            if kind == "endless" or (kind == "endless-blob" and not manifest):
                self.endless()
            elif kind == "silent":
                time.sleep(self.server.silence)
            elif kind == "loop":
                self.answer(302, b"", Location=self.path)
            elif kind == "away":
                self.answer(302, b"", Location="file:///etc/passwd")
            elif kind == "up":
                self.answer(302, b"", Location=f"https://127.0.0.1:{free_port()}/")
            elif kind == "html":
                self.answer(200, b"<html>", Content_Type="text/html")
            elif kind == "token":
                self.answer(401, b"", WWW_Authenticate='Bearer realm="file:///x",service="y"')
            elif kind == "tokens":
                nobody = f"http://127.0.0.1:{free_port()}/"
                self.answer(401, b"", WWW_Authenticate=f'Bearer realm="{nobody}"')
            elif kind == "rude":
                self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: -1\r\nX: \0\r\n\r\n")
            elif manifest:
                self.answer(200, self.server.manifest, Content_Type=lab_image.MANIFEST,
                            Docker_Content_Digest="sha256:../../../etc/passwd")
            elif kind == "wrong":
                self.answer(200, b"\xff" * self.server.size)
            elif kind == "short":
                self.answer(200, b"\xff")
            else:
                self.answer(404, b"")
        except OSError:
            pass


def test_bad_upstreams(make_node):
    """Each run is refused with a reason; memory and disk stay bounded; the node goes on."""
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Bad)
    server.daemon_threads = True
    server.sent, server.silence, server.size = 0, 6, 1 << 20
    config = b'{"architecture":"amd64","os":"linux","rootfs":{"type":"layers","diff_ids":[]}}'
    big = {"mediaType": lab_image.LAYER, "digest": "sha256:" + "1" * 64, "size": server.size}
    server.manifest = json.dumps({
        "schemaVersion": 2, "mediaType": lab_image.MANIFEST,
        "config": lab_image.descriptor(lab_image.CONFIG, config), "layers": [big]}).encode()
    threading.Thread(target=server.serve_forever, daemon=True).start()
    node = make_node(registry__upstreams=f"*=http://127.0.0.1:{server.server_address[1]}",
                     registry__pull_timeout="4s")
    pid = node.agent_pid()
    for kind in ("endless", "endless-blob", "silent", "loop", "away", "up", "html", "token",
                 "tokens", "rude", "wrong", "short", "none"):
        p = node.cli("submit", f"{kind}/x:1", "--wait", check=False)
        assert p.returncode == 125 and p.stderr, kind
        assert node.http("GET", "/readyz").status == 200
    rss = int(pathlib.Path(f"/proc/{pid}/statm").read_text().split()[1]) * 4096
    assert SAN == "address" or rss < 64 << 20, rss  # ASan holds freed memory back
    wait_until("nothing is left of what came",
               lambda: not list((node.data / "blobs" / "uploads").iterdir()))
    assert server.sent < 600 << 20, server.sent
    server.shutdown()


def test_clients_that_come_and_go(make_node):
    """Who has gone does not wait in memory for what is still being pulled."""
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Bad)
    server.daemon_threads = True
    server.silence = 120
    threading.Thread(target=server.serve_forever, daemon=True).start()
    node = make_node(registry__upstreams=f"*=http://127.0.0.1:{server.server_address[1]}",
                     registry__proxy="yes")
    statm = pathlib.Path(f"/proc/{node.agent_pid()}/statm")
    size = []
    for _ in range(5):
        clients = [socket.create_connection(("127.0.0.1", node.port)) for _ in range(600)]
        for c in clients:
            c.sendall(b"GET /v2/silent/x/manifests/1 HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
        assert node.http("GET", "/readyz").status == 200
        for c in clients:
            c.close()
        wait_until("the server has noticed",
                   lambda: count(node, "agent_http_connections ") < 10, seconds=60)
        size.append(int(statm.read_text().split()[1]) * 4096)
    assert SAN == "address" or size[-1] - size[0] < 8 << 20, size  # ASan holds freed memory back
    server.shutdown()


def test_a_stop_ends_pulls_and_uploads(make_node):
    """The node waits for neither, and leaves no part of a blob behind."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(30)
        node = make_node(registry__upstreams=f"*=http://127.0.0.1:{silent.getsockname()[1]}")
        assert node.http("PUT", "/v1/jobs/j", {"image": "silent/x:1"}).status == 201
        where = node.http("POST", "/v2/a/b/blobs/uploads/").headers["Location"]
        assert node.http("PATCH", where, b"x" * 300_000).status == 202
        uploads = node.data / "blobs" / "uploads"
        assert len(list(uploads.iterdir())) == 1
        with silent.accept()[0]:
            node.stop()
    assert node.process.returncode == 0 and not list(uploads.iterdir()), node.log()


@pytest.mark.parametrize("bad", ["x", "x=ftp://y", "X=http://y", "x=http://y/?z"])
def test_settings_are_checked(make_node, bad):
    with pytest.raises(AssertionError, match="upstreams"):
        make_node(registry__upstreams=bad)
