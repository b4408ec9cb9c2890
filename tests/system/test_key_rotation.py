"""A managed cluster renews its certificates and replaces its keys while runs go on."""
import json
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from conftest import IMAGE, wait_until
from test_join import site  # noqa: F401

LIFETIME_S = 10
REFUSED = "the cluster has replaced its authority without this node"


class Load:
    """Submits at one node after the other, for each node in turn. Every run shows the secret."""

    def __init__(self, machines):
        self.machines, self.done, self.failures, self.over = machines, 0, [], threading.Event()
        self.thread = threading.Thread(target=self.run)
        self.thread.start()

    def run(self):
        while not self.over.wait(0.05):
            at = self.machines[self.done % len(self.machines)]
            on = self.machines[self.done // 3 % len(self.machines)]
            p = at.cli("submit", "--wait", f"on-{on.name}", check=False)
            if (p.returncode, p.stdout) != (0, b"hush"):
                self.failures.append((at.name, on.name, p))
            self.done += 1

    def await_more(self):
        goal = self.done + 3 * len(self.machines)
        wait_until("runs go on", lambda: self.done >= goal, 60)

    def end(self):
        self.over.set()
        self.thread.join()


def prepare(site, machines, image_tar):  # noqa: F811
    site.await_members(machines)
    first = machines[0]
    first.cli("push", image_tar, IMAGE)
    first.cli("secret", "set", "word", stdin=b"hush")
    for m in machines:
        first.cli("apply", "-f", "-", stdin=json.dumps({
            "name": f"on-{m.name}", "image": IMAGE, "secrets": ["word"],
            "command": ["sh", "-c", "cat $AGENT_SECRETS_DIR/word"],
            "require": [f"node.name={m.name}"], "retries": {"max": 0}}).encode())


def certificate_end(machine):
    return int(re.search(r"\nagent_tls_certificate_not_after_seconds (\d+)", machine.namespace.run(
        "curl", "-s", "--noproxy", "*", "--cacert", machine.site.ca_file(), "-H",
        f"Authorization: Bearer {machine.site.made['admin_token']}",
        f"https://{machine.addr}/metrics").stdout)[1])


def test_five_nodes_outlive_their_certificates_and_keys(site, image_tar):  # noqa: F811
    brief = {"cluster__certificate_lifetime": f"{LIFETIME_S}s"}
    machines = [site.found(**brief)]
    for _ in range(4):  # each at the node that has joined last
        machines.append(site.join(machines[-1].ip, **brief))
    prepare(site, machines, image_tar)
    first, away = machines[0], machines[-1]
    before, last_end = first.keys(), max(certificate_end(m) for m in machines)
    away.stop()
    load = Load(machines[:-1])
    try:
        for m in machines[1:3]:
            m.cli("key", "rotate")
            load.await_more()
        first.cli("secret", "set", "word", stdin=b"hush")
        wait_until("the first certificates have ended", lambda: time.time() > last_end + 1, 30)
        away.start()
        site.await_members(machines)
        load.machines = machines
        load.await_more()
    finally:
        load.end()
    assert load.failures == []
    assert all(r["state"] == "succeeded" and r["attempt"] == 1
               for r in first.json("runs", "--limit", "1000")["runs"])
    for m in machines:
        after = m.keys()
        assert (after["version"], after["step"]) == (before["version"] + 6, "steady")
        assert before["gossip"] not in after["gossip"]
        assert not after["secrets"].startswith(before["secrets"])
    assert first.json("key", "show")["secrets_to_seal"] == 0


def test_a_new_authority_shuts_out_a_removed_node(site, image_tar):  # noqa: F811
    a, b, c = machines = [site.found(), site.join(), site.join()]
    prepare(site, machines, image_tar)
    old = c.keys()
    c.stop()
    load = Load([a, b])
    try:
        rotation = threading.Thread(target=a.cli, args=("key", "rotate", "--authority"))
        rotation.start()

        def waits():
            keys = b.json("key", "show")
            assert keys["version"] <= old["version"] + 1, (keys, a.log(), b.log())
            return keys["step"] == "staged" and keys["waits_for"] == ["n3"]
        wait_until("the rotation waits for the missing node", waits, 30, 0.2)
        assert b"under way" in b.cli("key", "rotate", check=False).stderr
        a.cli("nodes", "rm", "n3")
        rotation.join()
        load.await_more()
    finally:
        load.end()
    assert load.failures == []
    assert old["authorities"][0]["cert"] not in site.ca_file().read_text()

    c.start(wait=False)
    wait_until("the node says what to do",
               lambda: "run 'agent join' here with a new token" in c.log())
    assert REFUSED in c.log() and c.keys()["version"] == old["version"]
    c.stop()
    site.switch.run("ip", "link", "set", "n3", "nomaster")
    c.start(wait=False)
    wait_until("the node remembers it", lambda: c.log().count(REFUSED) == 2)
    site.switch.run("ip", "link", "set", "n3", "master", "br0")
    p = c.setup("join", a.ip, "--token", site.made["join_token"], check=False)
    assert b"does not belong to the cluster" in p.stderr
    c.stop()
    token = a.cli("token", "create", "--name", "again", "--scope", "join").stdout
    c.setup("join", a.ip, "--token", token.decode().strip())
    c.start()
    site.await_members(machines)
    assert a.cli("submit", "--wait", "on-n3").stdout == b"hush"
    assert [m.log().count(REFUSED) for m in machines] == [0, 0, 2]


def test_a_node_that_has_left_is_refused_only_by_its_own_cluster(site):  # noqa: F811
    other = site.found()
    other.cli("key", "rotate", "--authority")
    a, b = machines = [site.found(), site.join()]
    site.await_members(machines)
    a.cli("leave", b.name)
    b.process.wait(30)
    a.cli("key", "rotate", "--authority")

    def swap_addresses():
        first, second = a.ip, other.ip
        a.move(second)
        other.move(first)
        b.namespace.sh("ip neigh flush all")
    swap_addresses()
    b.start(wait=False)
    wait_until("a handshake has failed", lambda: "its certificate is refused" in b.log())
    assert REFUSED not in b.log()
    swap_addresses()
    wait_until("the node knows that it is refused", lambda: REFUSED in b.log())


def test_a_new_authority_waits_for_a_node_that_is_long_missing(site, image_tar):  # noqa: F811
    a, b = machines = [site.found(cluster__repair_after="1s"), site.join()]
    prepare(site, machines, image_tar)
    b.stop()
    wait_until("writes no longer count on the node",
               lambda: b"n2" not in a.cli("secret", "set", "word", stdin=b"hush").stderr)
    with ThreadPoolExecutor() as pool:
        rotation = pool.submit(a.cli, "key", "rotate", "--authority")
        wait_until("the rotation has begun", lambda: a.keys()["step"] != "steady")
        awaited = a.json("key", "show")["waits_for"]
        try:
            wait_until("the status names the rotation",
                       lambda: b"rotation waits for n2" in a.cli("status").stdout, 40, 0.5)
        finally:
            b.start(wait=False)
        rotation.result()
    assert awaited == ["n2"]
    site.await_members(machines)
    assert b.opens("word") == b"hush"


def test_a_new_authority_revokes_join_tokens(site, tmp_path):  # noqa: F811
    a, b = machines = [site.found(), site.join()]
    site.await_members(machines)

    def create_token(name, *flags):
        return a.cli("token", "create", "--name", name, "--scope", *flags)

    def list_scopes():
        return {t["name"]: t["scopes"] for t in a.json("token", "ls")["tokens"]}
    assert b"never expires" in create_token("lasting", "join").stderr
    both = create_token("both", "read,join", "--expires", "1h")
    assert both.stderr == b""
    before = list_scopes()
    a.cli("key", "rotate")
    assert list_scopes() == before
    after = {name: scopes for name, scopes in before.items() if "join" not in scopes}
    after["both"] = ["read"]
    b.stop()
    with ThreadPoolExecutor() as pool:
        rotation = pool.submit(a.cli, "key", "rotate", "--authority")
        wait_until("the rotation has begun", lambda: a.keys()["step"] != "steady")
        at_start = list_scopes()
        meanwhile = create_token("meanwhile", "join").stdout.decode()
        wait_until("the node is removed",
                   lambda: a.cli("nodes", "rm", "n2", check=False).returncode == 0)
        rotation.result()
    assert at_start == list_scopes() == after
    (tmp_path / "both").write_bytes(both.stdout)
    a.cli("jobs", "--token-file", tmp_path / "both")
    for token in site.made["join_token"], meanwhile:
        with_new_pin = token.split(".")[0] + "." + a.json("key", "show")["pin"]
        p = b.setup("join", a.ip, "--token", with_new_pin, check=False)
        assert p.returncode == 1 and b"token" in p.stderr, p.stderr


def test_rotations_on_both_sides_of_a_split_lose_no_secret(site, image_tar):  # noqa: F811
    machines = [site.found(gossip__profile="local"), site.join(gossip__profile="local")]
    prepare(site, machines, image_tar)
    site.switch.run("ip", "link", "set", "n2", "nomaster")
    rotations = [threading.Thread(target=m.cli, args=("key", "rotate")) for m in machines]
    for t in rotations:
        t.start()
    for t, m in zip(rotations, machines):
        t.join()
        m.cli("secret", "set", f"of-{m.name}", stdin=m.name.encode())
    assert machines[0].keys()["gossip"] != machines[1].keys()["gossip"]
    site.switch.run("ip", "link", "set", "n2", "master", "br0")
    for m in machines:
        wait_until("both secrets open", lambda m=m: m.opens("of-n1", "of-n2") == b"n1n2", 60, 0.5)
