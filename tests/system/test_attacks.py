"""From outside, with what an attacker may have: a connection, a certificate of the same authority,
the gossip key, an old request. What is promised, and what is not: manual/threats.md. Smuggling,
slow and half-open clients: test_http.py; the registry: test_registry_abuse.py; a taken agent
process: test_privileges.py."""
import contextlib
import json
import os
import re
import shutil
import socket
import ssl
import struct
import subprocess
import time

import pytest

import patience
from conftest import TOP, wait_for
from test_closed_cluster import NAMES, RUN, closed  # noqa: F401
from test_tls import Authority, ask, tls_ready

CA_EXT = "basicConstraints=critical,CA:FALSE\nsubjectAltName=DNS:{name}\n{more}\n"


def s_client(node, *args, send=b""):
    p = subprocess.run(["openssl", "s_client", "-connect", node.addr, *map(str, args)], input=send,
                       capture_output=True, timeout=30)
    return p.returncode, (p.stdout + p.stderr).decode(errors="replace")


def certificate(closed, path, name, more, start=None, end=None):
    """One that the cluster's own authority signs, with whatever purpose."""
    ca = closed.authority.dir
    key, pem = path / f"{name}.key", path / f"{name}.pem"
    subprocess.run(["openssl", "req", "-new", "-newkey", "ec", "-pkeyopt",
                    "ec_paramgen_curve:P-256", "-nodes", "-subj", f"/CN={name}", "-keyout", key,
                    "-out", path / "csr"], check=True, capture_output=True)
    (path / "ext").write_text(CA_EXT.format(name=name, more=more))
    (path / "index").write_text("")
    (path / "serial").write_text(f"{time.time_ns():X}"[-14:] + "\n")
    (path / "cnf").write_text(
        "[ca]\ndefault_ca=d\n[d]\ndatabase=index\nserial=serial\nnew_certs_dir=.\n"
        "default_md=sha256\npolicy=p\nunique_subject=no\n[p]\ncommonName=supplied\n")
    span = ["-startdate", start, "-enddate", end] if start else ["-days", "2"]
    subprocess.run(["openssl", "ca", "-batch", "-config", "cnf", "-cert", ca / "ca.pem", "-keyfile",
                    ca / "ca.key", "-in", "csr", "-out", pem, "-notext", "-extfile", "ext", *span],
                   check=True, capture_output=True, cwd=path)
    context = closed.authority.context()
    context.load_cert_chain(pem, key)
    return context


def peer(closed, context, name="alpha"):
    status, text, _ = ask(closed.nodes[name], context, f"/v1/peer/payload/{RUN}")
    return status, json.loads(text)["code"]


# -- the transport

@pytest.mark.parametrize("version", ["-tls1", "-tls1_1", "-tls1_2"])
def test_no_older_version(closed, version):  # noqa: F811
    rc, text = s_client(closed.nodes["alpha"], version, "-cipher", "ALL:@SECLEVEL=0")
    assert rc != 0 and "Cipher is (NONE)" in text and "protocol version" in text


def test_a_hello_that_offers_less_gets_no_less(closed):  # noqa: F811
    """TLS_FALLBACK_SCSV or not, 1.2 beside 1.3 in the hello, a client that claims an old record."""
    rc, text = s_client(closed.nodes["alpha"], "-fallback_scsv", "-tls1_2")
    assert rc != 0 and "Cipher is (NONE)" in text
    rc, text = s_client(closed.nodes["alpha"], "-min_protocol", "TLSv1.2")
    assert "TLSv1.3" in text


@pytest.mark.parametrize("suite, good", [
    ("TLS_AES_256_GCM_SHA384", True), ("TLS_CHACHA20_POLY1305_SHA256", True),
    ("TLS_AES_128_GCM_SHA256", True), ("TLS_AES_128_CCM_8_SHA256", False),
    ("TLS_AES_128_CCM_SHA256", False)])
def test_cipher_suites(closed, suite, good):  # noqa: F811
    _, text = s_client(closed.nodes["alpha"], "-tls1_3", "-ciphersuites", suite)
    assert (f"Cipher is {suite}" in text) == good and ("Cipher is (NONE)" in text) != good


TLS_1_2, TLS_1_3, ALERT, HANDSHAKE = 0x0303, 0x0304, b"\x15", b"\x16"
X25519, P_256, ECDSA_SHA256 = 29, 23, 0x0403


def send_hello(port, version, groups=(X25519, P_256), signatures=(ECDSA_SHA256,)):
    """Returns the type of the first record that the server answers with. The hello is built here,
    because OpenSSL's client gives up before it offers only weak algorithms."""
    def add_length(data, size=2):
        return len(data).to_bytes(size, "big") + data

    def pack_codes(*codes):
        return struct.pack(f">{len(codes)}H", *codes)
    share = pack_codes(X25519) + add_length(os.urandom(32)) if X25519 in groups else b""
    extensions = {10: add_length(pack_codes(*groups)), 13: add_length(pack_codes(*signatures)),
                  43: add_length(pack_codes(version), 1), 51: add_length(share)}
    suites = pack_codes(0x1301, 0xc02b, 0xc02f)  # AES-128-GCM in TLS 1.3, with ECDSA, with RSA
    hello = (pack_codes(TLS_1_2) + os.urandom(32) + b"\0" + add_length(suites) + b"\1\0" +
             add_length(b"".join(pack_codes(k) + add_length(v) for k, v in extensions.items())))
    with socket.create_connection(("127.0.0.1", port), timeout=30) as s:
        s.sendall(HANDSHAKE + pack_codes(TLS_1_2) + add_length(b"\1" + add_length(hello, 3)))
        return s.recv(1)


SHA_1 = 0x0203, 0x0201  # with ECDSA and with RSA
SMALL_CURVES = 16, 19, 21  # secp160r1, secp192r1, secp224r1


@pytest.mark.parametrize("version, weak", [
    (TLS_1_3, {"signatures": SHA_1}), (TLS_1_2, {"signatures": SHA_1}),
    (TLS_1_3, {"groups": SMALL_CURVES}),
    (TLS_1_2, {"groups": (*SMALL_CURVES, P_256)})])  # 1.2 wants the certificate's curve among them
def test_weak_groups_and_signatures(closed, version, weak):  # noqa: F811
    port = closed.nodes["alpha"].port
    assert send_hello(port, TLS_1_3) == HANDSHAKE
    assert send_hello(port, version, **weak) == ALERT


def test_no_renegotiation_no_early_data_no_compression(closed):  # noqa: F811
    """'R' asks for a renegotiation, which TLS 1.3 has not; nothing comes before the handshake."""
    _, text = s_client(closed.nodes["alpha"], "-tls1_3", send=b"R\n")
    assert "Compression: NONE" in text
    assert "RENEGOTIATING" not in text or "wrong ssl version" in text or "extension not" in text
    _, text = s_client(closed.nodes["alpha"], "-tls1_3",
                       send=b"GET /healthz HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
    assert "Max Early Data" not in text or "Max Early Data: 0" in text


def test_plain_http_and_junk_leave_the_node_well(closed):  # noqa: F811
    node = closed.nodes["alpha"]
    for junk in b"GET / HTTP/1.1\r\n\r\n", b"\x16\x03\x01\xff\xff" + b"A" * 70000, b"\x80\x2e", \
            b"\x16\x03\x01\x00\x05\x01\x00\x00\x01\x00", bytes(4096):
        with socket.create_connection(("127.0.0.1", node.port), timeout=10) as s:
            try:
                s.sendall(junk)
                s.shutdown(socket.SHUT_WR)
                while s.recv(65536):
                    pass
            except OSError:
                pass
    assert closed.ask("alpha", "/healthz")[0] == 200


# -- who is a node

def test_a_clients_certificate_is_no_nodes(closed, tmp_path):  # noqa: F811
    """Even with a node's name in it: as `agent ca issue --client` makes it, or another tool."""
    closed.authority.ca("issue", "beta", "--client", "--out", tmp_path)
    own = closed.authority.context()
    own.load_cert_chain(tmp_path / "beta.pem", tmp_path / "beta.key")
    assert peer(closed, own) == (403, "forbidden_peer")
    assert ask(closed.nodes["alpha"], own, "/healthz")[0] == 200
    assert ask(closed.nodes["alpha"], own, "/v2/lab/busybox/manifests/1")[0] == 401
    made = certificate(closed, tmp_path, "gamma", "extendedKeyUsage=clientAuth")
    assert peer(closed, made) == (403, "forbidden_peer")


def test_a_certificate_without_purpose_is_no_nodes(closed, tmp_path):  # noqa: F811
    assert peer(closed, certificate(closed, tmp_path, "beta", "")) == (403, "forbidden_peer")


@pytest.mark.parametrize("purpose", ["serverAuth", "codeSigning", "emailProtection"])
def test_a_certificate_for_something_else_is_refused(closed, tmp_path, purpose):  # noqa: F811
    context = certificate(closed, tmp_path, "beta", f"extendedKeyUsage={purpose}")
    with pytest.raises(OSError):
        peer(closed, context)


@pytest.mark.parametrize("start, end", [("20200101000000Z", "20210101000000Z"),
                                        ("20400101000000Z", "20410101000000Z")])
def test_a_certificate_out_of_its_time(closed, tmp_path, start, end):  # noqa: F811
    context = certificate(closed, tmp_path, "beta", "extendedKeyUsage=serverAuth,clientAuth", start,
                          end)
    with pytest.raises(OSError):
        peer(closed, context)


def test_a_node_that_gossip_does_not_know(closed, tmp_path):  # noqa: F811
    """A good certificate without the gossip key makes no member; the names of members do."""
    closed.authority.ca("issue", "stranger", "--out", tmp_path)
    context = closed.authority.context()
    context.load_cert_chain(tmp_path / "stranger.pem", tmp_path / "stranger.key")
    assert peer(closed, context) == (503, "unknown_peer")
    for path, headers in [("/v2/_catalog", {}), ("/v1/jobs", {"Agent-Hop": "guest"}),
                          ("/v1/jobs", {"Authorization": "Inner read task"})]:
        assert closed.nodes["alpha"].http("GET", path, None, headers, tls=context).status == 503
    assert peer(closed, closed.authority.context("beta")) == (404, "unknown_run")


def test_as_release_0_1_0_issued_it(closed, tmp_path):  # noqa: F811
    """The same extensions as ever: a cluster that upgrades keeps its certificates."""
    both = certificate(closed, tmp_path, "beta", "keyUsage=critical,digitalSignature\n"
                       "extendedKeyUsage=serverAuth,clientAuth")
    assert peer(closed, both) == (404, "unknown_run")


def test_no_start_with_a_clients_certificate(closed, tmp_path, make_node):  # noqa: F811
    closed.authority.ca("issue", "delta", "--client", "--out", tmp_path)
    node = make_node(start=False, node__name="delta", http__tls_cert=tmp_path / "delta.pem",
                     http__tls_key=tmp_path / "delta.key",
                     http__tls_client_ca=closed.authority.dir / "ca.pem")
    node.start(wait=False)
    assert node.process.wait(10) == 2
    assert "needs both extended key usages" in node.log()


def test_the_gossip_key_alone(closed, make_node):  # noqa: F811
    """Somebody with the key is seen as a member, and is asked and told nothing over HTTP: it has no
    certificate of that name, and its questions are nobody's."""
    key = closed.nodes["alpha"].settings["gossip.key_file"]
    intruder = make_node(start=False, node__name="intruder", gossip__profile="local",
                         gossip__key_file=key,
                         gossip__join=closed.nodes["alpha"].settings["gossip.listen"])
    intruder.start()

    def seen():
        """gossip takes it"""
        nodes = json.loads(closed.ask("alpha", "/v1/nodes", token=closed.admin)[1])["nodes"]
        return any(n["name"] == "intruder" for n in nodes)
    wait_for(seen, 30, 0.2)
    lie = {"Agent-Node": "intruder"}
    status, text = closed.ask("alpha", "/v1/peer/claim", "POST", None, b"{}", headers=lie)
    assert status == 403 and json.loads(text)["code"] == "forbidden_peer"
    document = {"image": "lab/busybox:1", "command": ["/bin/busybox", "true"],
                "require": ["node.name=intruder"], "queue_timeout": "4s"}
    status, text = closed.ask("alpha", "/v1/runs", "POST", closed.admin,
                              json.dumps(document).encode(), headers={"Prefer": "wait=10"})
    run = json.loads(text)
    # Refused at once, since nobody can run it, or waiting; given to nobody in any case.
    assert run.get("state") in ("queued", "failed", "timed_out") or status in (422, 503), run
    assert not run.get("node") and not run.get("started_at"), run
    assert run.get("node", "") in (None, ""), run
    listed = intruder.cli("runs", "-n", "0", "-o", "json", check=False)
    assert json.loads(listed.stdout).get("runs") == []
    intruder.stop()


def test_a_member_with_another_authoritys_certificate(closed, tmp_path, make_node):  # noqa: F811
    """A member in gossip, but no node that others believe: nobody waits for it, and no key, though
    for every fourth of them it is the one to ask."""
    key = closed.nodes["alpha"].settings["gossip.key_file"]
    other = Authority(tmp_path)
    false = make_node(start=False, gossip__profile="local", node__slots=64,
                      gossip__key_file=key, **other.settings("false"), auth__tokens_file=closed
                      .nodes["alpha"].settings["auth.tokens_file"],
                      gossip__join=closed.nodes["alpha"].settings["gossip.listen"])
    false.start(wait=False)
    tls_ready(false, other.context())

    def seen():
        """gossip takes it, everywhere"""
        for name in closed.nodes:
            known = json.loads(closed.ask(name, "/v1/members", token=closed.admin)[1])["members"]
            if not any(n["name"] == "false" and n["state"] == "alive" for n in known):
                return False
        return True
    wait_for(seen, 30, 0.2)
    document = {"image": "lab/busybox:1", "command": ["/bin/busybox", "true"]}
    slow = []
    for i in range(24):
        begin = patience.clock()
        status, text = closed.ask("alpha", "/v1/runs", "POST", closed.admin, json.dumps(document)
                                  .encode(), headers={"Prefer": "wait=10", "Idempotency-Key":
                                                      f"false-{i}"})
        assert status == 200 and json.loads(text)["state"] == "succeeded", (i, status, text)
        assert json.loads(text)["node"] != "false"
        slow.append(patience.clock() - begin)
    assert sorted(slow)[12] < 2, slow
    log = closed.nodes["alpha"].log()
    assert 1 <= log.count("member 'false' gets no runs") <= 3, log[-3000:]
    false.stop()


def test_a_request_of_a_peer_again(closed):  # noqa: F811
    """Who repeats a node's request over a connection of its own is no node; within TLS 1.3 a record
    does not count twice."""
    node, path = closed.nodes["alpha"], "/v1/peer/probe"
    request = (f"POST {path} HTTP/1.1\r\nHost: {node.addr}\r\nAgent-Node: beta\r\n"
               "Content-Type: application/json\r\nContent-Length: 2\r\n\r\n{}").encode()
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    tls = closed.authority.context("beta").wrap_bio(incoming, outgoing, server_hostname=node.ip)

    def finish_step(step):
        while True:
            with contextlib.suppress(ssl.SSLWantReadError):
                return step()
            s.sendall(outgoing.read())
            data = s.recv(65536)
            if not data:
                raise ssl.SSLEOFError
            incoming.write(data)

    def send_record(record):
        s.sendall(record)
        answer = b""
        while b"}" not in answer:
            piece = finish_step(tls.read)
            if not piece:
                raise ssl.SSLZeroReturnError
            answer += piece
        return int(answer.split()[1])
    with socket.create_connection((node.ip, node.port), timeout=30) as s:
        finish_step(tls.do_handshake)
        for _ in range(2):  # in a new record, the same request is served again
            tls.write(request)
            record = outgoing.read()
            assert send_record(record) == 200
        with pytest.raises(ssl.SSLError):
            send_record(record)
    assert closed.ask("alpha", path, "POST", None, b"{}", headers={"Agent-Node": "beta"})[0] == 403


# -- comparisons, by their make

def test_secrets_are_compared_without_a_shortcut():
    """Nothing branches on what is compared; tokens, signatures and bearer words go through it."""
    debug = TOP / "build" / "agent.debug"
    if not debug.exists() or not shutil.which("objdump"):
        pytest.skip("no build/agent.debug or objdump here")
    def jumps(name):
        """(conditional jumps, calls) of a function"""
        text = subprocess.check_output(["objdump", "-d", "--no-show-raw-insn",
                                        f"--disassemble={name}", debug]).decode()
        body = re.search(rf"<{name}>:\n(.*?)(\n\n|\Z)", text, re.S).group(1)
        assert "cmps" not in body, body
        return (len(re.findall(r"\sj(?!mp)[a-z]+\s", body)),
                re.findall(r"\scall\s+[0-9a-f]+ <(\w+)>", body))
    # Ours looks at the length, OpenSSL's at the length and at its own counter: at no byte.
    assert jumps("mem_equal_ct") == (1, ["CRYPTO_memcmp"])
    own, calls = jumps("CRYPTO_memcmp")
    assert own <= 3 and calls == []
    for path, calls in ("common/token.c", 1), ("agent/triggers/hooks/hook.c", 1):
        assert (TOP / path).read_text().count("mem_equal_ct(") >= calls, path


def test_wrong_tokens_take_one_way(closed):  # noqa: F811
    """One bit of difference at the front or at the end: the same answer, to the byte."""
    answers = set()
    for at in 8, 20, 30:
        c = closed.admin[at]
        bad = closed.admin[:at] + ("a" if c != "a" else "b") + closed.admin[at + 1:]
        status, text = closed.ask("alpha", "/v1/jobs", token=bad)
        problem = json.loads(text)
        assert status == 401
        answers.add((problem["code"], problem["detail"]))
    assert len(answers) == 1


# -- the registry's door

@pytest.mark.parametrize("method, path", [
    ("GET", "/v2/"), ("GET", "/v2/_catalog"), ("GET", "/v2/lab/busybox/manifests/1"),
    ("POST", "/v2/lab/busybox/blobs/uploads/"), ("PUT", "/v2/lab/busybox/manifests/x"),
    ("DELETE", "/v2/lab/busybox/manifests/1"), ("GET", "/v2/../v1/jobs"),
    ("GET", "/v2/%2e%2e/v1/jobs"), ("GET", "/v2//v1/tokens")])
def test_the_registry_wants_a_token(closed, method, path):  # noqa: F811
    body = b"{}" if method in ("POST", "PUT") else None
    assert closed.ask("alpha", path, method, None, body)[0] in (400, 401, 404)
    for name in NAMES:
        assert closed.ask(name, "/v2/", "GET", None, None)[0] == 401
