"""Network nat through a whole node: names, DNS, records. The node runs in a network namespace of
the test's own; its resolvers are programs of the test's own."""
import contextlib
import json
import os
import shutil
import time

import pytest

import patience
from conftest import IMAGE, Node, wait_for
from faults import PAUSE, await_death, go_on, pausing
from iron_api import CALL
from netlab import Lab, NODE4, NODE6

pytestmark = [
    pytest.mark.skipif(os.geteuid() != 0, reason="the launcher needs root"),
    pytest.mark.skipif(shutil.which("nft") is None, reason="nft (nftables) shows what is left"),
]

OPEN4, OTHER4, OPEN6 = "203.0.113.7", "203.0.113.8", "2001:db8:7::7"
RESOLVER = "203.0.113.53"


class LabNode(Node):
    def __init__(self, lab, **settings):
        super().__init__(lab.node, **settings)

    def sh(self, script, *flags, network="nat", check=False):
        """A one-off of busybox's sh: its stdout, as lines."""
        p = self.cli("submit", IMAGE, "--wait", "--network", network, *flags, "--", "sh", "-c",
                     script, check=check)
        return p.stdout.decode().splitlines()


@pytest.fixture(scope="module")
def lab():
    lab = Lab()
    try:
        lab.address(OPEN4 + "/32", OTHER4 + "/32", RESOLVER + "/32", OPEN6 + "/128")
        lab.world.serve(*[x for a in (OPEN4, OTHER4, OPEN6) for x in ("tcp", a, "80")])
        names = dict(both_test=f"{OPEN4},{OPEN6}", four_test=OPEN4, other_test=OTHER4,
                     alias_test="@four.test", silent_test="silent", deep_sub_test=OTHER4,
                     many_test="~198.18.0.8")
        lab.address("198.18.0.1/21")
        lab.world.serve("tcp", "0.0.0.0", "82")
        lab.world.dns(RESOLVER, **names)
        lab.node.dns("127.0.0.53", **names)
        yield lab
    finally:
        lab.close()


@contextlib.contextmanager
def lab_node(lab, image_tar, **settings):
    """A node in the lab that has the image."""
    n = LabNode(lab, **{"sandbox__nat_resolvers": RESOLVER, **settings})
    try:
        n.start()
        n.cli("push", image_tar)
        yield n
    finally:
        n.close()


@pytest.fixture(scope="module")
def node(lab, image_tar):
    with lab_node(lab, image_tar) as n:
        yield n


def dial(name):
    return f"echo x | nc -w 3 {name} 80 2>/dev/null || echo no"


def test_names_are_resolved_and_reached(node):
    assert node.sh(f"cat /etc/resolv.conf; {dial('four.test')}; {dial('nosuch.test')}") == \
        ["nameserver 127.0.0.53", f"{OPEN4} 80 from {NODE4}", "no"]


def test_an_egress_list_of_names(node):
    got = node.sh("; ".join(dial(x) for x in ("four.test", "other.test", OPEN4, OTHER4)),
                  "--egress", "four.test:80")
    assert got == [f"{OPEN4} 80 from {NODE4}", "no", f"{OPEN4} 80 from {NODE4}", "no"]


@pytest.mark.parametrize("address, flags, first, reason", [
    (NODE4, (), f"{NODE4}:80", "node"), (OTHER4, ("--egress", OPEN4), f"{OTHER4}:80", "egress"),
    ("other.test", ("--egress", "four.test"), "other.test", "egress"), (OPEN4, (), None, None)])
def test_a_refused_connection_is_in_the_record(node, address, flags, first, reason):
    node.sh(f"{dial(address)}; exit 1", "--retries", "0", *flags)
    record = json.loads(node.cli("inspect", "last", "-o", "json").stdout)
    refused = record["resources"].get("refused", {})
    assert (refused.get("first"), refused.get("reason")) == (first, reason)
    assert first is None or f"refused a connection to {first}" in record["detail"]


def test_a_task_of_ironworker_has_its_network_and_its_socket(node):
    job = {"name": "task", "image": IMAGE, "network": "nat", "iron": {"project": "p"},
           "command": ["sh", "-c", f"{CALL}api schedules; echo; {dial('four.test')}"]}
    node.cli("apply", "-f", "-", stdin=json.dumps(job).encode())
    assert node.cli("submit", "task", "--wait").stdout.decode().splitlines() == \
        ['{"schedules":[]}', f"{OPEN4} 80 from {NODE4}"]


def test_a_worker_has_its_jobs_network_and_keeps_it_over_a_restart(lab, image_tar):
    loop = f"""api=http://$AWS_LAMBDA_RUNTIME_API/2018-06-01/runtime/invocation
        while :; do
            wget -qS -O /dev/null $api/next 2> /tmp/head || continue
            id=$(awk '/Aws-Request-Id/ {{ print $2 }}' /tmp/head)
            ({dial('four.test')}; {dial('other.test')}) > /tmp/out
            wget -q -O /dev/null --post-file /tmp/out $api/$id/response
        done"""
    job = {"name": "w", "image": IMAGE, "worker": "lambda", "command": ["sh", "-c", loop],
           "network": "nat", "egress": ["four.test:80"]}
    reached = [f"{OPEN4} 80 from {NODE4}", "no"]
    with lab_node(lab, image_tar, node__slots=1) as n:
        n.cli("apply", "-f", "-", stdin=json.dumps(job).encode())
        for restart in False, True:
            if restart:
                n.kill()
                n.start()
            assert n.cli("submit", "w", "--wait").stdout.decode().splitlines() == reached
            assert n.sh(dial("four.test")) == reached[:1]  # a run beside it
        workers = json.loads(n.cli("workers", "--all", "-o", "json").stdout)["workers"]
        assert [w["runs"] for w in workers] == [2], workers


def test_nothing_is_open_before_it_is_asked_for(node):
    got = node.sh(f"{dial(OPEN4)}; nslookup four.test >/dev/null; {dial(OPEN4)}",
                  "--egress", "four.test:80")
    assert got == ["no", f"{OPEN4} 80 from {NODE4}"]


def test_a_list_of_names_has_no_others(node):
    """Questions reach whoever owns the name: what may go nowhere else may not go out in them."""
    asked = "; ".join(f"nslookup {x} >/dev/null 2>&1 && echo {x}" for x in
                      ("four.test", "other.test", "alias.test"))
    assert node.sh(asked, "--egress", "four.test:80") == ["four.test"]
    assert node.sh(asked, "--egress", "four.test:80", "--egress", f"{OTHER4}:80") == [
        "four.test", "other.test", "alias.test"]


def test_aliases_wildcards_and_ports(node):
    got = node.sh("; ".join(dial(x) for x in ("alias.test", "deep.sub.test", "other.test")),
                  "--egress", "alias.test:80", "--egress", "*.sub.test:80", "--egress",
                  "other.test:81")
    # What is one address for two names is open for both.
    assert got[:2] == [f"{OPEN4} 80 from {NODE4}", f"{OTHER4} 80 from {NODE4}"]
    got = node.sh(dial("other.test"), "--egress", "other.test:81")
    assert got == ["no"]


def test_a_name_with_ever_other_addresses(node):
    """More of them than a run may have open: the name is reached all the same."""
    ask = "for i in $(seq 70); do nslookup many.test >/dev/null; done"
    got = node.sh(f"{ask}; echo x | nc -w 3 many.test 82 || echo no", "--egress", "many.test:82")
    assert got == [f"0.0.0.0 82 from {NODE4}"]


def test_both_families(node):
    got = node.sh(f"nslookup both.test >/dev/null; {dial(OPEN6)}; {dial(OPEN4)}",
                  "--egress", "both.test:80")
    assert got[:2] == [f"{OPEN6} 80 from {NODE6}", f"{OPEN4} 80 from {NODE4}"]


def test_a_resolver_that_never_answers(node):
    began = patience.clock()
    got = node.sh(f"nslookup silent.test 2>&1 | tail -n 3; {dial('four.test')}",
                  "--egress", "silent.test:80", "--egress", "four.test:80", "-t", "40s")
    assert patience.clock() - began < 40
    assert got[-1] == f"{OPEN4} 80 from {NODE4}", got


def test_many_runs_leave_others_their_questions(lab, image_tar):
    """Each asks all the time for a name that nobody answers."""
    asks = "for i in $(seq 40); do while :; do nslookup silent.test >/dev/null; done & done; wait"
    with lab_node(lab, image_tar, node__slots=24) as n:
        for _ in range(20):
            n.cli("submit", IMAGE, "--network", "nat", "-t", "60s", "--", "sh", "-c", asks)
        time.sleep(4)
        assert n.sh("; ".join([dial("four.test")] * 6)) == [f"{OPEN4} 80 from {NODE4}"] * 6


def test_the_nodes_own_loopback_resolver(lab, image_tar):
    with lab_node(lab, image_tar, sandbox__nat_resolvers="127.0.0.53") as n:
        assert n.sh(dial("four.test"), "--egress", "four.test:80") == [f"{OPEN4} 80 from {NODE4}"]
        assert n.sh("nc -w 1 127.0.0.1 82 || echo no") == ["no"]


def test_counts_are_in_the_record(node):
    p = node.cli("submit", IMAGE, "--network", "nat", "--", "sh", "-c",
                 f"head -c 100000 /dev/zero | nc -w 2 {OPEN4} 80; true")
    run = p.stdout.decode().split()[-1]

    def ended():
        """the run has ended"""
        r = json.loads(node.cli("inspect", run, "-o", "json").stdout)
        return r if r["state"] == "succeeded" else None
    r = wait_for(ended)
    used = r["resources"]
    assert r["limits"]["network"] == "nat"
    assert used["network_tx_bytes"] > 50000 and used["network_rx_bytes"] > 100
    assert used["network_tx_packets"] > 3 and used["network_rx_packets"] > 3
    text = node.cli("inspect", run).stdout.decode()
    assert "received" in text and "packets, sent" in text


def test_problems_are_named(node):
    p = node.cli("submit", IMAGE, "--network", "nat", "--egress", "10.0.0.1/8", "--", "true",
                 check=False)
    assert p.returncode != 0 and b"egress[0]" in p.stderr and b"prefix" in p.stderr
    p = node.cli("submit", IMAGE, "--egress", "*:443", "--", "true", check=False)
    assert p.returncode != 0 and b"egress" in p.stderr


def test_a_restarted_agent_answers_again(node, lab):
    p = node.cli("submit", IMAGE, "--network", "nat", "--egress", "four.test:80", "--", "sh", "-c",
                 f"nslookup four.test >/dev/null; {PAUSE}; nslookup other.test | grep -c {OTHER4};"
                 f" {dial('four.test')}")
    run = p.stdout.decode().split()[-1]
    wait_for(lambda: pausing([node]))
    agent = node.agent_pid()
    os.kill(agent, 9)
    await_death(agent)
    node.wait_ready()
    go_on([node])

    def ended():
        """the run has ended"""
        r = node.cli("inspect", run, "-o", "json", check=False)
        return r.returncode == 0 and json.loads(r.stdout)["state"] == "succeeded"
    wait_for(ended, 40)
    assert node.cli("output", run).stdout.decode().splitlines() == \
        ["1", f"{OPEN4} 80 from {NODE4}"]


def test_nothing_is_left(lab, image_tar):
    before = (lab.links(), lab.tables())
    n = LabNode(lab)
    n.start()
    n.cli("push", image_tar)
    n.sh("true", check=True)
    assert lab.tables() != before[1]
    n.stop()
    assert (lab.links(), lab.tables()) == before
    n.close()
