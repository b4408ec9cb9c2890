"""Settings with which nodes refuse each other: `agent config check` and `agent status` name them,
and the nodes start all the same."""
import pytest

from conftest import wait_for
from test_auth import bearer, new_token
from test_tls import Authority, run, tls_ready

JOIN = "--gossip.join=127.0.0.1:7946"
OPEN = ("--auth.insecure=yes", "--gossip.listen=0.0.0.0:7946")


def key_file(path):
    path.write_bytes(run("keygen").stdout)
    path.chmod(0o644)
    return path


def tokens_file(path):
    token, line = new_token("root", "admin")
    path.write_text(line + "\n")
    return token, path


def checked(*settings):
    """The warnings of `agent config check`."""
    p = run("config", "check", "--node.user=nobody", *settings)
    assert p.stdout == b"settings: ok\n"
    return p.stderr.decode().splitlines()


def names(lines, *settings):
    return any(all(s in line for s in settings) for line in lines)


def warnings(node, **request):
    return node.http("GET", "/v1/status", **request).json()["warnings"]


def start_pair(make_node, first, second):
    a = make_node(start=False, gossip__profile="local", **{"node__name": "a", **first})
    b = make_node(start=False, gossip__profile="local", **{"node__name": "b", **second},
                  gossip__join=a.settings["gossip.listen"])
    return a.start(wait=False), b.start(wait=False)


def test_config_check_names_tokens_without_certificates(tmp_path):
    tokens = f"--auth.tokens_file={tokens_file(tmp_path / 'tokens')[1]}"
    assert checked(tokens) == [] and checked(JOIN) == []
    for cluster in (JOIN,), (*OPEN, "--http.listen=0.0.0.0:7575"):
        assert names(checked(tokens, *cluster), "warning", "auth.tokens_file", "http.tls_cert")


def test_config_check_names_a_certificate_without_an_authority(tmp_path):
    whole = [f"--{k.replace('__', '.')}={v}" for k, v in Authority(tmp_path).settings("a").items()]
    half = [s for s in whole if "tls_client_ca" not in s and "tls_crl" not in s]
    assert checked(*half) == [] and checked(*whole, JOIN) == []
    assert names(checked(*half, JOIN), "http.tls_client_ca")


def test_config_check_names_what_other_machines_cannot_use(tmp_path):
    secrets = f"--secrets.key_file={key_file(tmp_path / 'key')}"
    listen = "--http.listen=0.0.0.0:7575"
    assert checked(*OPEN, secrets, listen) == []
    assert checked(*OPEN, secrets, "--http.advertise=192.0.2.1:7575") == []  # behind a proxy
    assert names(checked(*OPEN, secrets), "http.listen")
    assert names(checked(*OPEN, listen), "secrets.key_file")
    assert names(checked("--gossip.join=127.0.0.1, 192.0.2.1:7946"), "gossip.listen")
    assert checked("--gossip.join=127.0.0.1, localhost, [::1]:7946, may-be-this-machine") == []


def test_every_status_names_the_node_with_tokens_and_no_certificate(make_node, tmp_path):
    token, tokens = tokens_file(tmp_path / "tokens")
    a = make_node(node__name="a", auth__tokens_file=tokens, auth__insecure="yes")
    assert not names(warnings(a, headers=bearer(token)), "auth.tokens_file")  # it is alone
    b = make_node(node__name="b", gossip__join=a.settings["gossip.listen"])
    wait_for(lambda: names(warnings(a, headers=bearer(token)), "a: auth.tokens_file"))
    wait_for(lambda: b"a: auth.tokens_file" in b.cli("status").stdout)


def test_status_names_tls_on_one_node_only(make_node, tmp_path):
    authority = Authority(tmp_path)
    a, b = start_pair(make_node, authority.settings("a"), {})
    tls_ready(a, authority.context())
    b.wait_ready()
    wait_for(lambda: names(warnings(a, tls=authority.context()), "node 'b'", "http.tls_cert"))
    wait_for(lambda: names(warnings(b), "node 'a'", "http.tls_cert"))


def test_status_names_another_authority(make_node, tmp_path):
    (tmp_path / "other").mkdir()
    ours, theirs = Authority(tmp_path), Authority(tmp_path / "other")
    a, b = start_pair(make_node, ours.settings("a"), theirs.settings("b"))
    for node, authority, other in (a, ours, "b"), (b, theirs, "a"):
        tls_ready(node, authority.context())

        def is_named():
            """the refused certificate is named"""
            # The search for an unknown run calls every member.
            node.http("GET", "/v1/runs/01JDCB0000000000000000000A", tls=authority.context())
            return names(warnings(node, tls=authority.context()), f"node '{other}'",
                         "http.tls_client_ca")
        wait_for(is_named)


def test_status_names_another_cluster_id_at_the_node_that_was_joined(make_node):
    a, _ = start_pair(make_node, {"cluster__id": "one"}, {"cluster__id": "two"})
    a.wait_ready()
    wait_for(lambda: names(warnings(a), "node 'b'", "cluster.id"))


@pytest.mark.parametrize("setting, first, second", [
    ("gossip.key_file", "one", "two"), ("gossip.key_file", None, "two"),
    ("gossip.label", "one", "two"), ("gossip.vsn", "1,5,2,0,0,0", "1,5,2,3,3,3")])
def test_status_names_gossip_that_is_refused(make_node, tmp_path, setting, first, second):
    def given(value):
        if value is None:
            return {}
        return {setting: key_file(tmp_path / value) if setting == "gossip.key_file" else value}
    a, _ = start_pair(make_node, given(first), given(second))
    a.wait_ready()
    found = wait_for(lambda: [w for w in warnings(a) if "gossip." in w])
    assert len(found) == 1 and setting in found[0]


def test_status_names_another_secrets_key_while_a_secret_has_it(make_node):
    a, b = start_pair(make_node, {}, {})
    a.wait_ready()
    b.wait_ready()
    assert a.http("PUT", "/v1/secrets/db", b"x").status == 200
    for node in a, b:
        wait_for(lambda: names(warnings(node), "b: ", "secrets.key_file"))
        assert not names(warnings(node), "a: ", "secrets.key_file")
    a.cli("secret", "rm", "db")
    wait_for(lambda: not names(warnings(a), "secrets.key_file"))
