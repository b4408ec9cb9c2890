"""`agent doctor` looks at the network from where a job is: through the firewall of the machine that
it runs on, here one of a network namespace of the test's own."""
import contextlib
import json
import os
import shutil

import pytest

from conftest import AGENT, IMAGE, Node
from netlab import WORLD4, Lab
from test_nat_firewall import FIREWALLS, load

pytestmark = [
    pytest.mark.skipif(os.geteuid() != 0, reason="interfaces need root"),
    pytest.mark.skipif(shutil.which("iptables-nft-restore") is None,
                       reason="iptables (nf_tables) is not installed"),
]

DROPS = """table inet %s { chain %s {
    type filter hook forward priority 0; policy accept; ct state established accept
    %s; }; }"""


@pytest.fixture
def lab():
    lab = Lab()
    lab.world.run("nft", """table ip t { chain c { type filter hook prerouting priority -300;
        ip daddr 192.0.2.0/24 counter; }; }""")
    yield lab
    lab.close()


def state(lab):
    return (lab.node.run("nft", "list", "ruleset").stdout,
            [x.split(":")[1] for x in lab.node.run("ip", "-o", "link").stdout.splitlines()])


def firewall_row(lab):
    """The row; what it looked at is as it was, and the world has seen nothing."""
    before = state(lab)
    p = lab.node.run(AGENT, "doctor", "-o", "json", check=False)
    rows = {c["name"]: c for c in json.loads(p.stdout)["checks"]}
    assert "packets 0 " in lab.world.run("nft", "list", "ruleset").stdout
    assert [x.split(" packets ")[0] for x in state(lab)[0].splitlines()] == \
        [x.split(" packets ")[0] for x in before[0].splitlines()]
    assert state(lab)[1] == before[1]
    return rows["network (firewall)"]


def test_no_firewall(lab):
    row = firewall_row(lab)
    assert row["verdict"] == "ok", row


@pytest.mark.parametrize("name", FIREWALLS)
def test_one_that_lets_jobs_through(lab, name):
    """The agent has rules of its own there."""
    load(lab, FIREWALLS[name])
    row = firewall_row(lab)
    assert row["verdict"] == "ok", row


def test_one_of_the_operators_own(lab):
    lab.node.run("nft", DROPS % ("filter", "forward", "drop"))
    row = firewall_row(lab)
    assert row["verdict"] == "warn" and "drops" in row["found"], row
    assert "nft insert rule inet filter forward" in row["fix"]
    for word in ("iifname", "oifname"):  # what it says helps
        lab.node.run("nft", f'insert rule inet filter forward {word} "ag*" accept')
    assert firewall_row(lab)["verdict"] == "ok"


def test_firewalld(lab):
    end = "reject with icmpx admin-prohibited"
    lab.node.run("nft", DROPS % ("firewalld", "filter_FORWARD", end))
    row = firewall_row(lab)
    assert row["verdict"] == "warn" and "refuses" in row["found"], row
    assert "firewall-cmd --permanent --zone=trusted --add-interface=ag+" in row["fix"]


def test_a_run_that_firewalld_stops_names_the_doctor(lab, image_tar):
    end = "reject with icmpx admin-prohibited"
    lab.node.run("nft", DROPS % ("firewalld", "filter_FORWARD", end))
    with contextlib.closing(Node(lab.node)) as node:
        node.start().cli("push", image_tar)
        p = node.cli("submit", "--wait", "--network", "nat", IMAGE, "wget", f"http://{WORLD4}/",
                     check=False)
    assert b"No route to host" in p.stderr and b"'agent doctor' on its node" in p.stderr, p


def test_iptables_legacy(lab):
    if lab.node.run("iptables-legacy", "-P", "FORWARD", "DROP", check=False).returncode != 0:
        pytest.skip("this kernel has no tables of the old kind")
    row = firewall_row(lab)
    assert row["verdict"] == "warn" and "iptables-legacy -I FORWARD -i ag+" in row["fix"], row


def test_no_way_out(lab):
    lab.node.run("ip", "route", "del", "default")
    row = firewall_row(lab)
    assert row["verdict"] == "warn" and "route" in row["found"], row


def test_a_pool_that_is_too_small_or_in_use_is_named(lab):
    lab.node.sh("ip link add office type veth peer name ag123abc-0; ip link set office up; "
                "ip link set ag123abc-0 up; ip addr add 10.9.0.1/20 dev office; "
                "ip addr add 10.8.0.0/31 dev ag123abc-0; ip route add 10.0.0.0/8 via 10.9.0.2; "
                "ip route add 10.7.1.0/24 via 10.9.0.2")
    for pool, said in (("10.8.0.0/28", ""), ("10.8.0.0/29", "has addresses for only 4 of 8 slots"),
                       ("10.9.1.0/24", "overlaps the route to 10.9.0.0/20 on office"),
                       ("10.7.0.0/16", "overlaps the route to 10.7.1.0/24 on office")):
        settings = [f"--sandbox.nat_pool4={pool}", "--node.slots=8"]
        warning = lab.node.run(AGENT, "config", "check", *settings).stderr
        assert said in warning and bool(said) == bool(warning)
    assert said in lab.node.run(AGENT, "doctor", "-o", "json", *settings, check=False).stdout
