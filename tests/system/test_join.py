"""`agent init` and `agent join`: a closed cluster from an address and a token."""
import json
import pathlib
import re
import shutil
import time

import pytest

import test_roster as roster
from conftest import IMAGE, wait_until
from managed import NET, Site


@pytest.fixture
def site():
    s = Site()
    yield s
    s.close()


def refused(machine, *args):
    """The command fails with one line, and has written nothing."""
    p = machine.setup(*args, check=False)
    assert p.returncode != 0 and p.stdout == b"" and p.stderr.count(b"\n") == 1, p
    assert not machine.data.exists() and not machine.config.parent.exists()
    return p.stderr.decode()


def test_the_printed_lines_make_a_cluster_that_keeps_what_its_first_node_had(site, image_tar):
    a, b = site.machine(), site.machine()
    for m in (a, b):  # each has been a node by itself, as after the package's installation
        m.start(wait=False)
        alone = m.inside(m.binary, "secret", "set", f"of-{m.name}")
        wait_until("it takes a secret", lambda alone=alone, m=m: m.namespace.run(
            *alone[4:], input=m.name, env=site.env, check=False).returncode == 0)
        m.stop()
    printed = a.setup("init").stdout.decode()
    a.start()
    line = re.search(r"sudo agent (join \S+ --token \S+)", printed)[1].split()
    assert b"agent join --fresh" in b.setup(*line, check=False).stderr
    assert not (b.data / "db/keyring").exists() and not b.config.exists()
    b.start(wait=False, env={"AGENT_JOIN": line[1], "AGENT_JOIN_TOKEN": line[3]})
    assert b.process.wait(30) != 0 and "agent join --fresh" in b.log()
    aside = re.search(r"'(.*)'", b.setup(*line, "--fresh").stderr.decode().split("now in")[1])[1]
    assert pathlib.Path(aside, "db/table.db").exists()
    b.start()
    site.await_members([a, b])
    a.cli("push", image_tar, IMAGE)
    assert b"of-n2" not in b.cli("secret", "ls").stdout
    assert [m.opens("of-n1") for m in (a, b)] == [b"n1"] * 2
    assert {n["address"] for n in b.json("status")["nodes"]} == {a.addr, b.addr}
    login, token = re.search(r"agent (login \S+ --tls-pin \S+)\n +(\S+)", printed).groups()
    b.cli(*login.split(), "--name", "cluster", stdin=token.encode())
    wait_until("all is well", lambda: b"All is well" in b.cli("status").stdout)
    stranger = b.namespace.run("curl", "-s", "--noproxy", "*", "--cacert", site.ca_file(),
                               f"https://{a.addr}/v1/status")
    assert json.loads(stranger.stdout)["status"] == 401
    assert "in a cluster already" in a.setup("init", check=False).stderr.decode()
    settings = b.config.parent.joinpath("conf.d/cluster.conf").read_text()
    assert token not in a.log() + b.log() + settings


def test_root_is_logged_in_after_a_fresh_join_of_a_machine_that_had_its_own_cluster(site):
    a, b = site.found(), site.machine()
    own = {"HOME": str(b.dir)}
    b.cli("init", "--config", b.config, *b.words, env=own)
    joined = b.cli("join", a.ip, "--token", site.made["join_token"], "--fresh",
                   "--config", b.config, *b.words, env=own)
    site.await_members([a, b.start()])
    wait_until("root's command works", lambda: b.namespace.run(
        b.binary, "jobs", env={**site.env, **own}, check=False).returncode == 0)
    assert b"agent context rm cluster" in joined.stderr


def test_a_cluster_without_data_takes_the_secrets_of_a_machine(site, image_tar):
    a, b = site.found(), site.machine()
    b.start(wait=False)
    alone = b.inside(b.binary, "secret", "set", "mine")
    wait_until("it takes a secret", lambda: b.namespace.run(
        *alone[4:], input="kept", env=site.env, check=False).returncode == 0)
    join = ("join", a.ip, "--token", site.made["join_token"])
    assert b"stop it" in b.setup(*join, "--fresh", check=False).stderr
    b.setup(*join)
    b.stop()
    site.await_members([a, b.start()])
    a.cli("push", image_tar, IMAGE)
    wait_until("the first node has the secret and its key",
               lambda: b"mine" in a.cli("secret", "ls").stdout
               and a.keys()["secrets"] == b.keys()["secrets"])
    assert a.opens("mine") == b"kept"


@pytest.mark.parametrize("dialer", [0, 1])
def test_nodes_with_data_of_their_own_refuse_each_other_in_gossip(make_node, dialer):
    nodes = real, trial = [make_node(node__name=name) for name in ("real", "trial")]
    for node in nodes:
        for name in "db", "gone":
            node.cli("secret", "set", name, stdin=b"x")
    trial.cli("secret", "rm", "gone")
    before = [node.cli("secret", "ls", "-o", "json").stdout for node in nodes]
    nodes[dialer].stop()
    nodes[dialer].settings["gossip.join"] = nodes[1 - dialer].settings["gossip.listen"]
    nodes[dialer].start(wait=False)
    for node in nodes:
        wait_until("it refuses", lambda node=node: "were never one cluster" in node.log())
    wait_until("the node that dials is not ready",
               lambda: b"--fresh" in nodes[dialer].cli("status", check=False).stdout)
    assert [node.cli("secret", "ls", "-o", "json").stdout for node in nodes] == before
    assert b"node:trial" not in real.cli("table", "-t", "roster").stdout


def test_a_member_goes_on_when_the_node_that_it_joins_is_wiped_and_gets_other_data(make_node):
    first = make_node(node__name="first")
    first.cli("secret", "set", "real", stdin=b"x")
    member = make_node(node__name="member", gossip__join=first.settings["gossip.listen"],
                       cluster__start_alone_after="2s")
    for name in "first", "member":
        roster.wait_rows(member, name)
    wait_until("it has joined", lambda: member.http("GET", "/readyz").status == 200)
    member.stop()
    first.stop()
    shutil.rmtree(first.data / "db")
    first.start().cli("secret", "set", "other", stdin=b"x")
    member.start(wait=False)
    wait_until("it refuses", lambda: "node 'first' is refused" in member.log())
    wait_until("it is ready", lambda: member.http("GET", "/readyz").status == 200)
    assert b"other" not in member.cli("secret", "ls").stdout


def test_a_bad_token_gets_one_sentence_and_leaves_nothing(site):
    a, b = site.found(), site.machine()
    good = site.made["join_token"]
    secret, pin = good.split(".")

    def made(name, *more):
        return a.cli("token", "create", "--name", name, *more).stdout.decode().strip()

    brief = made("brief", "--scope", "join", "--expires", "2s")
    revoked = made("revoked", "--scope", "join")
    a.cli("token", "revoke", "revoked")
    time.sleep(2)
    for token, said in (
            (secret, "not a whole join token"),
            (good[:10] + ("a" if good[10] != "a" else "b") + good[11:], "mistyped"),
            (f"{secret}.{'0' * 32}", "does not belong to the cluster that this join token is for"),
            (brief, "the token has expired"),
            (revoked, "the token is not known here"),
            (f"{made('reader', '--scope', 'read')}.{pin}", "the scope join")):
        assert said in refused(b, "join", a.ip, "--token", token)
    assert "no node that was set up with 'agent init' or 'agent join' answers" in refused(
        b, "join", f"{a.ip}:1", "--token", good)
    b.words.append("--node.name=n1")
    assert "a live node 'n1' already" in refused(b, "join", a.ip, "--token", good)
    assert re.search(rf"audit: refused '' from {b.ip}:\d+: POST /v1/join: 401", a.log())
    assert "gets the cluster's keys" not in a.log()
    p = a.cli("jobs", "--token-file", "/dev/stdin", stdin=secret.encode(), check=False)
    assert b"the scope read" in p.stderr


def test_the_join_token_is_read_from_a_file(site):
    a, b = site.found(), site.machine()
    file = b.dir / "token"
    file.write_bytes(b"x" * 200_000)
    assert "longer than 131072 bytes" in refused(b, "join", a.ip, "--token-file", file)
    file.write_text(f"\ufeff{site.made['join_token']}\r\n\r\n", encoding="utf-8")
    b.setup("join", a.ip, "--token-file", file)
    site.await_members([a, b.start()])


def test_attempts_are_limited_for_each_address(site):
    a, b = site.found(), site.machine()
    statuses = b.namespace.run(
        "curl", "-s", "--noproxy", "*", "--cacert", site.ca_file(), "-X", "POST", "-w",
        "%{stderr}%{http_code} ", f"https://{a.addr}/v1/join?[1-60]").stderr.split()
    assert statuses[:20] == ["401"] * 20 and "429" in statuses
    site.await_members([a, site.join()])


def test_variables_join_a_machine_that_starts_before_its_cluster(site):
    a, b = site.machine(), site.machine()
    site.made = json.loads(a.setup("init", "-o", "json").stdout)
    variables = {"AGENT_JOIN": f"{NET}.1", "AGENT_JOIN_TOKEN": site.made["join_token"]}
    b.start(wait=False, env=variables)
    wait_until("it says why it waits", lambda: "has not joined yet" in b.log())
    a.start()
    wait_until("it has joined", b.answers, 30)
    site.await_members([a, b])
    a.cli("token", "revoke", "join")
    b.reload()
    wait_until("it has read its settings again", lambda: "SIGHUP: 0 settings changed" in b.log())
    assert "only after a restart" not in b.log()
    assert b"not known" in b.cli("jobs", "--token-file", "/dev/stdin", check=False,
                                 stdin=variables["AGENT_JOIN_TOKEN"].split(".")[0].encode()).stderr
    b.stop()
    b.move(f"{NET}.77")  # its certificate has to name the new address
    b.start(env=variables)
    site.await_members([a, b])
    late = site.machine().start(wait=False, env=variables)
    assert late.process.wait(30) == 2 and "the token is not known here" in late.log()


def test_a_waiting_node_logs_each_new_reason(site):
    a, b = site.found(), site.machine()
    program = b.dir / "members"
    program.write_text(f"#!/bin/sh\necho {a.ip}:1\n")
    program.chmod(0o755)
    b.start(wait=False, env={"AGENT_JOIN": f"exec:{program}",
                             "AGENT_JOIN_TOKEN": site.made["join_token"]})
    wait_until("it says why it waits", lambda: f"{a.ip}:1 " in b.log())
    changed = b.dir / "changed"
    changed.write_text(f"#!/bin/sh\necho {a.ip}:2\n")
    changed.chmod(0o755)
    changed.rename(program)
    wait_until("it says the new reason", lambda: f"{a.ip}:2 " in b.log())
    assert b.log().count("has not joined yet") == 2


def test_a_program_finds_the_members(site):
    a, b = site.found(), site.machine()
    program = b.dir / "members"
    program.write_text(f"#!/bin/sh\ntest $(id -un) = nobody && echo {a.ip}:1, {a.ip}\n")
    program.chmod(0o755)
    b.setup("join", f"exec:{program}", "--token", site.made["join_token"])
    b.start()
    site.await_members([a, b])
    c = site.machine()
    program.write_text("#!/bin/sh\nexit 3\n")
    assert "has ended with exit code 3" in refused(
        c, "join", f"exec:{program}", "--token", site.made["join_token"])


def test_the_last_of_forty_addresses_of_a_name_is_found(site):
    """The other addresses are the machine's own, and nothing listens on their port."""
    a, b = site.found(), site.machine(http__listen=f"{NET}.2:7575", gossip__listen=f"{NET}.2:7946")
    (b.dir / "hosts").write_text("".join(f"127.0.1.{i} nodes.test\n" for i in range(1, 40))
                                 + f"{a.ip} nodes.test\n")
    b.setup("join", "nodes.test", "--token", site.made["join_token"])
    keys = b.keys()
    (b.data / "db/keyring").write_text(json.dumps({**keys, "peers": []}))  # only the name is left
    b.start()
    site.await_members([a, b])


def test_backups_open_after_a_rotation(site, image_tar, tmp_path):
    a = site.found()
    a.cli("push", image_tar)
    a.cli("secret", "set", "s", stdin=b"hush")
    a.cli("backup", "--cluster", tmp_path / "cluster", "--no-key")
    a.cli("key", "rotate")
    said = a.setup("backup", tmp_path / "node", "--images").stdout
    assert b"has all keys of the cluster" in said
    a.stop()
    key = shutil.copy(a.data / "db/secrets.key", tmp_path)
    a.data.rename(a.dir / "lost")
    a.setup("restore", tmp_path / "node")
    assert a.start().opens("s") == b"hush"
    a.stop()
    b = site.found()
    b.cli("restore", tmp_path / "cluster", "--secrets-key", key)
    assert b.opens("s") == b"hush"


def test_a_node_of_another_cluster_is_not_taken_in(site):
    a, b = site.found(), site.machine()
    b.cli("init", "--config", b.config, *b.words, env={"HOME": str(b.dir)})
    before = b.keys()
    p = b.setup("join", a.ip, "--token", site.made["join_token"], check=False)
    assert b"belongs to another cluster" in p.stderr and b.keys() == before


def test_a_node_that_is_catching_up_admits_only_with_a_new_token(site):
    a, b = site.found(), site.join()
    site.await_members([a, b])
    wait_until("the first node awaits the second", (a.data / "db/awaited").exists)
    before = a.cli("token", "create", "--name", "before", "--scope", "join").stdout.decode()
    for number, machine in enumerate((a, b), 21):
        machine.stop()
        machine.move(f"198.51.100.{number}")
    a.start()
    wait_until("the status names the way out", lambda: b"agent join" in a.cli("status").stdout)
    old = b.namespace.run(
        "curl", "-s", "--noproxy", "*", "--cacert", site.ca_file(), "-X", "POST", "-H",
        f"Authorization: Bearer {before.split('.')[0]}", f"https://{a.addr}/v1/join").stdout
    assert "not synchronized with its cluster" in old
    token = a.cli("token", "create", "--name", "again", "--scope", "join").stdout.decode().strip()
    b.setup("join", a.ip, "--token", token)
    site.await_members([a, b.start()])
