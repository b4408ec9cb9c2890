"""Network nat: a launcher in a network namespace of the test's own, with one link to a world where
servers are. What is allowed reaches, what is not does not, and nothing is left behind."""
import os
import re
import shutil
import signal
import subprocess
import sys
import time

import pytest

import patience
import sandbox_client as sc
from conftest import BUILD, wait_until
from faults import PAUSE, go_on
from netlab import Lab, Namespace, NODE4, NODE6, WORLD4
from sandbox_client import Launcher, busybox_layer

DRIVER, PROBES = BUILD / "sandbox_driver", BUILD / "probes"
NAT = 2

pytestmark = [
    pytest.mark.skipif(os.geteuid() != 0, reason="the launcher needs root"),
    pytest.mark.skipif(shutil.which("nft") is None, reason="nft (nftables) shows what is left"),
]

OPEN4, OTHER4, OPEN6, OTHER6 = "203.0.113.7", "203.0.113.8", "2001:db8:7::7", "2001:db8:7::8"
METADATA = ["169.254.169.254", "100.100.100.200", "fd00:ec2::254"]
LINK_LOCAL = "169.254.10.10"


@pytest.fixture(scope="module")
def lab():
    lab = Lab()
    try:
        v4 = [OPEN4, OTHER4, LINK_LOCAL, *[a for a in METADATA if ":" not in a]]
        v6 = [OPEN6, OTHER6, *[a for a in METADATA if ":" in a]]
        lab.address(*[a + "/32" for a in v4], *[a + "/128" for a in v6])
        lab.node.run("ip", "-6", "route", "add", "fd00:ec2::254/128", "via", "2001:db8:1::1")
        lab.world.serve(*[x for a in v4 + v6 for p in ("80", "81")
                          for x in ("tcp", a, p, "udp", a, p)])
        lab.node.serve("tcp", "0.0.0.0", "80", "tcp", "::", "81", "udp", "0.0.0.0", "80",
                       "tcp", "127.0.0.1", "82")
        yield lab
    finally:
        lab.close()


def fill(root):
    busybox_layer(root)
    shutil.copy(PROBES / "probe_net", root / "bin")


def start(lab, **settings):
    box = Launcher(DRIVER, enter=lab.node.enter(), **settings)
    box.image = [box.layer(fill)]
    return box


@pytest.fixture(scope="module")
def box(lab):
    b = start(lab)
    yield b
    b.close()


@pytest.fixture
def fresh(lab):
    made = []

    def make(**settings):
        made.append(start(lab, **settings))
        return made[-1]
    yield make
    for b in made:
        b.close()


def ends(box, script, **spec):
    spec.setdefault("network", NAT)
    run = box.run(box.image, ["sh", "-c", script], **spec)
    end = box.wait_ended(run, seconds=30)
    return end, box.output(run).decode(), box.log_of(run).decode()


def ask(addr, port=80, proto="tcp"):
    """A line of shell that prints what the server at addr says, or "no"."""
    return f"probe_net {proto} {addr} {port} 2>/dev/null"


def answers(box, *questions, **spec):
    """What each of ask()'s lines prints."""
    end, out, log = ends(box, "\n".join(questions), **spec)
    assert end["reason"] == "exit", (end, log)
    return out.splitlines()


# ---- what is reached

def test_both_families_reach_the_world_as_the_node(box):
    got = answers(box, ask(OPEN4), ask(OPEN6), ask(OPEN4, 80, "udp"))
    assert got == [f"{OPEN4} 80 from {NODE4}", f"{OPEN6} 80 from {NODE6}",
                   f"{OPEN4} 80 from {NODE4}"]


def test_none_has_no_interface_after_nat_used_the_slot(lab, fresh):
    box = fresh(node__slots=1)
    for network, names in ((NAT, ["lo", "eth0"]), (0, ["lo"]), (NAT, ["lo", "eth0"])):
        _, out, _ = ends(box, "ip -o link", network=network)
        assert re.findall(r"^\d+: (\w+)", out, re.M) == names
        assert len(lab.links()) >= 1


@pytest.mark.parametrize("addr", [*METADATA, LINK_LOCAL])
def test_metadata_and_link_local_are_closed(box, lab, addr):
    out = lab.node.run(PROBES / "probe_net", "tcp", addr, "80").stdout  # the node may
    assert out == f"{addr} 80 from {NODE6 if ':' in addr else NODE4}\n"
    assert answers(box, ask(addr)) == ["no"]
    assert answers(box, ask(addr), egress=[("*", "any", 0, 0)]) == ["no"]  # whatever the job says


def test_the_node_itself_is_closed(box):
    own = answers(box, "ip route")[0].split()[2]
    for addr, port in ((NODE4, 80), (NODE6, 81), (own, 80), (own, 7575), ("127.0.0.1", 82)):
        assert answers(box, ask(addr, port)) == ["no"], (addr, port)
    assert answers(box, ask(NODE4, 80, "udp")) == ["no"]


def test_refusals_come_at_once(box):
    _, _, log = ends(box, "\n".join(f"probe_net tcp {a} 80" for a in
                                    (METADATA[0], NODE4, METADATA[2])))
    assert log.splitlines() == ["connect: No route to host"] * 2 + ["connect: Permission denied"]


def test_another_slot_is_closed(box):
    """Not even where the other one listens."""
    server = box.run(box.image, ["sh", "-c", "ip -o addr; exec nc -l -p 80 -e echo hello"],
                     network=NAT)
    box.wait_started(server)
    deadline = patience.clock() + 10
    while b"eth0" not in box.output(server):
        assert patience.clock() < deadline
        time.sleep(0.02)
    addrs = re.findall(r"eth0 +inet6? ([0-9a-f.:]+)/(?:31|126)", box.output(server).decode())
    assert len(addrs) == 2
    for a in addrs:
        assert answers(box, ask(a)) == ["no"]
    box.send(sc.encode(sc.STOP, server, 1))
    box.wait_ended(server)


def test_nobody_comes_in(box, lab):
    server = box.run(box.image, ["sh", "-c", "ip -o -4 addr; exec nc -l -p 80 -e echo hello"],
                     network=NAT)
    box.wait_started(server)
    wait_until("it has said its address", lambda: b"eth0" in box.output(server))
    addr = re.search(r"eth0 +inet ([0-9.]+)", box.output(server).decode()).group(1)
    lab.world.run("ip", "route", "replace", addr, "via", NODE4)
    for ns in (lab.world, lab.node):
        assert ns.run(PROBES / "probe_net", "tcp", addr, "80").stdout == "no\n"
    box.send(sc.encode(sc.STOP, server, 1))
    box.wait_ended(server)


# ---- the job's own list

ONLY = [(f"{OPEN4}/32", "tcp", 80, 80), ("2001:db8:7::/127", "any", 80, 80)]


def test_an_egress_list_is_all_there_is(box):
    got = answers(box, ask(OPEN4), ask(OPEN4, 81), ask(OTHER4), ask(OPEN4, 80, "udp"), ask(OPEN6),
                  egress=[*ONLY, ("2001:db8:7::7/128", "any", 80, 80)])
    assert got == [f"{OPEN4} 80 from {NODE4}", "no", "no", "no", f"{OPEN6} 80 from {NODE6}"]
    assert answers(box, ask(OPEN4), ask(OPEN6), egress=[]) == ["no", "no"]


def test_ports_and_protocols(box):
    got = answers(box, ask(OPEN4), ask(OPEN4, 81), ask(OTHER4, 81), ask(OPEN4, 81, "udp"),
                  egress=[("*", "tcp", 81, 90)])
    assert got == ["no", f"{OPEN4} 81 from {NODE4}", f"{OTHER4} 81 from {NODE4}", "no"]
    got = answers(box, ask(OPEN4, 81, "udp"), ask(OPEN4, 81), egress=[(f"{OPEN4}/32", "any", 0, 0)])
    assert got == [f"{OPEN4} 81 from {NODE4}"] * 2


def test_the_next_run_has_nothing_of_the_last(fresh):
    """The same slot, the same source port, a connection that the last run left in the tables."""
    box = fresh(node__slots=1)
    script = f"probe_net udp {OPEN4} 80 5555"
    assert answers(box, script) == [f"{OPEN4} 80 from {NODE4}"]
    assert answers(box, script, egress=[(f"{OTHER4}/32", "any", 0, 0)]) == ["no"]
    assert answers(box, script) == [f"{OPEN4} 80 from {NODE4}"]


def test_sockets_of_the_last_run_are_ended(lab, fresh):
    """A connection with bytes that nobody takes outlives its process, but not the next run's
    start."""
    box = fresh(node__slots=1)
    server = lab.world.popen(sys.executable, "-c", f"""import socket, time
s = socket.create_server(("{OPEN4}", 99)); print("ready", flush=True)
c = s.accept()[0]; time.sleep(100)""", stdout=subprocess.PIPE)
    server.stdout.readline()

    def connections():
        out = lab.world.run("ss", "-Htn", "state", "established", f"src {OPEN4}:99").stdout
        return len(out.splitlines())
    ends(box, f"head -c 50000000 /dev/zero | timeout 1 nc {OPEN4} 99")
    assert connections() == 1
    ends(box, "true")
    deadline = patience.clock() + 5
    while connections():
        assert patience.clock() < deadline
        time.sleep(0.05)


def test_one_job_does_not_fill_the_table_of_connections(lab, fresh):
    """It is the machine's: the others, and the next in its slot, still get theirs."""
    box = fresh(node__slots=1)
    table = "/proc/sys/net/netfilter/nf_conntrack_"
    ends(box, "true")
    share = int(lab.node.sh(f"cat {table}max").stdout) // 8
    lab.node.sh(f"echo 600 > {table}udp_timeout")  # a busy machine takes long for so many
    ends(box, f"probe_net many {OTHER4} {share + 2000}")
    assert share // 3 < int(lab.node.sh(f"cat {table}count").stdout) <= share
    assert answers(box, ask(OPEN4)) == [f"{OPEN4} 80 from {NODE4}"]


def test_a_job_has_no_neighbours(box):
    """Asking for many would fill another table of the machine's."""
    _, out, _ = ends(box, "ip -o addr; ip -6 route")
    assert "eth0" in out and "inet6 fd" in out and "fe80" not in out


def test_what_the_operator_closes_and_opens(lab, fresh):
    box = fresh(sandbox__nat_closed=f"{OTHER4}/32",
                sandbox__nat_open=f"{NODE4}:80/tcp,{LINK_LOCAL}:80,{NODE4}:7575",
                http__listen="127.0.0.1:7575")
    lab.node.serve("tcp", "0.0.0.0", "7575")
    got = answers(box, ask(OPEN4), ask(OTHER4), ask(NODE4), ask(LINK_LOCAL), ask(NODE4, 7575),
                  ask(METADATA[0]))
    assert got[:2] == [f"{OPEN4} 80 from {NODE4}", "no"]
    assert got[2].startswith("0.0.0.0 80 from 10.203.")
    assert got[3:] == [f"{LINK_LOCAL} 80 from {NODE4}", "no", "no"]
    assert answers(box, ask(NODE4), ask(OPEN4), egress=ONLY) == ["no", f"{OPEN4} 80 from {NODE4}"]


# ---- addresses

BOTH_ANSWERS = [f"{OPEN4} 80 from {NODE4}", f"{OPEN6} 80 from {NODE6}"]


def test_agents_on_one_machine_share_a_pool(fresh):
    """The pool is so small that all agents prefer the same addresses."""
    first, second, third = (fresh(node__slots=2, sandbox__nat_pool4="10.204.0.0/30",
                                  sandbox__nat_pool6="fd00:204::/112") for _ in range(3))
    live = first.run(first.image, ["sh", "-c", f"{PAUSE}; {ask(OPEN4)}; {ask(OPEN6)}"], network=NAT)
    first.wait_started(live)
    assert answers(second, ask(OPEN4), ask(OPEN6)) == BOTH_ANSWERS
    refused = third.run(third.image, ["true"], network=NAT)
    assert "sandbox.nat_pool4 has no addresses left" in third.wait("failed", refused)["text"]
    go_on([first])
    first.wait_ended(live)
    assert first.output(live).decode().splitlines() == BOTH_ANSWERS
    first.kill(signal.SIGTERM)
    assert answers(third, ask(OPEN4), ask(OPEN6)) == BOTH_ANSWERS


@pytest.mark.parametrize("key, value", [("node.slots", 1), ("sandbox.nat_pool4", "10.205.0.0/16"),
                                        ("sandbox.nat_pool6", "fd00:205::/48")])
def test_an_adopted_slot_has_a_network_after_a_change_of_settings(fresh, key, value):
    box = fresh(node__slots=2 if key == "node.slots" else 1)
    live = box.run(box.image, ["sh", "-c", PAUSE], network=NAT)
    box.wait_started(live)
    box.kill()
    box.settings[key] = value
    box.start()
    box.adopt()
    box.wait("adopted")
    go_on([box])
    box.wait_ended(live)
    assert answers(box, ask(OPEN4), ask(OPEN6)) == BOTH_ANSWERS


# ---- counts

def test_bytes_and_packets_are_counted(box):
    end, _, _ = ends(box, f"head -c 500000 /dev/zero | nc -w 1 {OPEN4} 80 >/dev/null; true")
    rx, tx, rx_packets, tx_packets = (b - a for a, b in zip(end["base"][23:27], end["end"][23:27]))
    assert tx > 1000 and rx > 0 and rx_packets > 2 and tx_packets > 2, (rx, tx)
    end, _, _ = ends(box, "true")
    assert sum(end["end"][23:25]) - sum(end["base"][23:25]) < 2000
    end, _, _ = ends(box, "true", network=0)
    assert end["end"][23:27] == (0, 0, 0, 0)


# ---- what is left

def own(lab, box):
    """What one launcher has in the node's namespace: others make and remove theirs meanwhile."""
    tag = box.group_name().removeprefix("agent-")
    return ([n for n in lab.links() if n.startswith(f"ag{tag[2:]}-")],
            [t for t in lab.tables() if t == f"agent_{tag}"])


def test_nothing_is_left_after_the_end(lab, fresh):
    box = fresh()
    ends(box, "true")
    links, tables = own(lab, box)
    assert len(links) == 1 and len(tables) == 1
    box.kill(signal.SIGTERM)
    assert own(lab, box) == ([], [])


def test_killed_and_started_again(lab, fresh):
    box = fresh()
    ends(box, "true")
    live = box.run(box.image, ["sh", "-c", f"{PAUSE}; {ask(OPEN4)}; {ask(OTHER4)}"], network=NAT,
                   egress=ONLY)
    box.wait_started(live)
    box.kill()
    box.start()
    box.adopt()
    assert box.wait("started", live)["numbers"][5] == 1
    box.wait("adopted")
    go_on([box])
    end = box.wait_ended(live)
    assert box.output(live).decode().splitlines() == [f"{OPEN4} 80 from {NODE4}", "no"]
    assert end["end"][24] > end["base"][24]
    assert answers(box, ask(OPEN4)) == [f"{OPEN4} 80 from {NODE4}"]
    box.kill()
    box.start()
    deadline = patience.clock() + 10
    while own(lab, box) != ([], []):
        assert patience.clock() < deadline, own(lab, box)
        time.sleep(0.05)


def test_others_rules_stay(lab, fresh):
    lab.node.run("nft", "add", "table", "inet", "theirs")
    lab.node.run("nft", "add chain inet theirs c { type filter hook forward priority 5; }")
    text = lab.node.run("nft", "list", "table", "inet", "theirs").stdout
    box = fresh()
    ends(box, "true")
    box.kill(signal.SIGTERM)
    assert lab.node.run("nft", "list", "table", "inet", "theirs").stdout == text
    lab.node.run("nft", "delete", "table", "inet", "theirs")


def test_beside_a_docker_engine_that_starts_later(lab, fresh):
    """Its policy drops what no rule of iptables' FORWARD names; an operator's rules there hold."""
    box = fresh()
    live = box.run(box.image, ["sh", "-c", f"""{ask(OPEN4)}
        until {ask(OTHER4, 99)} | grep from; do sleep 0.1; done; {ask(OPEN6)}; {ask(OPEN4, 81)}"""],
                   network=NAT)
    box.wait_started(live)
    wait_until("the job has its first answer", lambda: box.output(live))
    assert b"from" in box.output(live), lab.node.sh("ip addr; ip route; ip neigh").stdout
    try:
        for family in ("ip", "ip6"):
            lab.node.run("nft", f"""table {family} filter {{
                chain DOCKER-USER {{ tcp dport 81 drop; }}
                chain FORWARD {{
                    type filter hook forward priority 0; policy drop; jump DOCKER-USER; }}
                }}""")
        lab.world.serve("tcp", OTHER4, "99")
        box.send(sc.encode(sc.PING))  # the agent process does so every second
        box.wait_ended(live)
        assert box.output(live).decode().splitlines() == [
            f"{OPEN4} 80 from {NODE4}", f"{OTHER4} 99 from {NODE4}", f"{OPEN6} 80 from {NODE6}",
            "no"]
        box.kill(signal.SIGTERM)
        tag = box.group_name().removeprefix("agent-")
        assert tag not in lab.node.run("nft", "list", "ruleset").stdout
    finally:
        for family in ("ip", "ip6"):
            lab.node.run("nft", "delete", "table", family, "filter", check=False)


def test_a_table_that_somebody_removed_comes_back(lab, box):
    ends(box, "true")
    tables = lab.tables()
    lab.node.run("nft", "flush", "ruleset")
    assert answers(box, ask(OPEN4), ask(METADATA[0])) == [f"{OPEN4} 80 from {NODE4}", "no"]
    assert lab.tables() == [t for t in tables if t in lab.tables()] != []


# ---- what a node does not do

def test_not_allowed(fresh):
    box = fresh(sandbox__allow_nat="no")
    run = box.run(box.image, ["true"], network=NAT)
    assert "sandbox.allow_nat" in box.wait("failed", run)["text"]


@pytest.fixture
def unrouted():
    """A machine that forwards nothing, and the agents on it."""
    lab = Lab(forward=False)
    boxes = []
    lab.address(OPEN4 + "/32", OPEN6 + "/128")
    lab.world.serve("tcp", OPEN4, "80", "tcp", OPEN6, "80")
    yield lab, boxes
    for b in boxes:
        b.close()
    lab.close()


def forwarding(lab):
    return lab.node.sh("cat /proc/sys/net/ipv4/ip_forward "
                       "/proc/sys/net/ipv6/conf/all/forwarding").stdout.split()


def test_forwarding_is_switched_on_only_where_that_is_allowed(unrouted):
    lab, boxes = unrouted
    boxes.append(start(lab))
    run = boxes[0].run(boxes[0].image, ["true"], network=NAT)
    text = boxes[0].wait("failed", run)["text"]
    assert "net.ipv4.ip_forward" in text and "sandbox.nat_forwarding" in text
    assert forwarding(lab) == ["0", "0"]
    boxes.append(start(lab, sandbox__nat_forwarding="yes"))
    assert answers(boxes[1], ask(OPEN4), ask(OPEN6)) == [f"{OPEN4} 80 from {NODE4}",
                                                         f"{OPEN6} 80 from {NODE6}"]
    assert forwarding(lab) == ["2", "2"]
    # Still a router for nobody else.
    lab.world.run("ip", "route", "add", "192.0.2.99/32", "via", NODE4)
    lab.world.run("ip", "addr", "add", "192.0.2.1/32", "dev", "lo")
    chain = lab.node.run("nft", "list", "chain", "inet", lab.tables()[0], "forward").stdout
    assert "nfproto ipv4 drop" in chain and "nfproto ipv6 drop" in chain
    boxes[1].kill()  # what it switched on is known to the next one
    boxes[1].start()
    assert forwarding(lab) == ["0", "0"]
    assert answers(boxes[1], ask(OPEN4)) == [f"{OPEN4} 80 from {NODE4}"]
    boxes[1].kill(signal.SIGTERM)
    assert forwarding(lab) == ["0", "0"] and lab.links() == [] and lab.tables() == []


def test_forwarding_stays_on_while_another_agent_needs_it(unrouted):
    lab, boxes = unrouted
    for _ in range(2):
        boxes.append(start(lab, sandbox__nat_forwarding="yes"))
        assert answers(boxes[-1], ask(OPEN4)) == [f"{OPEN4} 80 from {NODE4}"]
    live = boxes[1].run(boxes[1].image, ["sh", "-c", f"sleep 2; {ask(OPEN4)}; {ask(OPEN6)}"],
                        network=NAT)
    boxes[1].wait_started(live)
    boxes[0].kill(signal.SIGTERM)  # the one that switched it on
    assert forwarding(lab) == ["2", "2"]
    chain = lab.node.run("nft", "list", "chain", "inet", lab.tables()[0], "forward").stdout
    assert "nfproto ipv4 drop" in chain and "nfproto ipv6 drop" in chain
    boxes[1].wait_ended(live)
    assert boxes[1].output(live).decode().splitlines() == [f"{OPEN4} 80 from {NODE4}",
                                                           f"{OPEN6} 80 from {NODE6}"]
    boxes[1].kill(signal.SIGTERM)
    assert forwarding(lab) == ["0", "0"] and lab.links() == [] and lab.tables() == []


ADVERTISE = """
import socket, struct
s = socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6)
s.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
link = socket.if_nametoindex("w0")
s.bind(("fe80::1", 0, 0, link))
s.sendto(struct.pack("!BBHBBHII", 134, 0, 0, 64, 0, 1800, 0, 0), ("ff02::1", 0, 0, link))"""


@pytest.mark.parametrize("at_first_run", ["advertised route", "static address", "no address"])
def test_forwarding_costs_no_advertised_route(unrouted, at_first_run):
    def has_route():
        return "via fe80::1" in lab.node.sh("ip -6 route show default proto ra").stdout

    def advertise():
        wait_until("the machine accepts an advertisement",
                   lambda: lab.world.run(sys.executable, "-c", ADVERTISE) and has_route(), 5)
    lab, boxes = unrouted
    lab.world.sh("ip addr add fe80::1/64 dev w0 nodad")
    lab.node.sh("ip -6 route del default")
    if at_first_run == "advertised route":
        advertise()
    elif at_first_run == "no address":
        lab.node.sh(f"ip addr del {NODE6}/64 dev up0")
    boxes.append(start(lab, sandbox__nat_forwarding="yes"))
    assert answers(boxes[0], ask(OPEN4)) == [f"{OPEN4} 80 from {NODE4}"]
    if at_first_run != "advertised route":
        advertise()
    assert answers(boxes[0], ask(OPEN4)) == [f"{OPEN4} 80 from {NODE4}"]
    assert has_route()
    assert forwarding(lab) == ["2", "2" if at_first_run == "static address" else "0"]
    boxes[0].kill(signal.SIGTERM)
    assert has_route()


def test_a_neighbour_is_routed_only_once_another_program_wants_that(unrouted, request):
    """The name of the machine's second interface begins like that of a job's."""
    def reaches_world():
        return neighbour.run("busybox", "ping", "-c1", "-W1", WORLD4, check=False).returncode == 0
    lab, boxes = unrouted
    neighbour = Namespace()
    request.addfinalizer(neighbour.close)
    lab.node.sh(f"""ip link add agg0 up type bridge; ip addr add 192.0.2.1/24 dev agg0
        ip link add port up master agg0 type veth peer name n0 netns {neighbour.holder.pid}""")
    neighbour.sh("ip link set n0 up; ip addr add 192.0.2.2/24 dev n0\n"
                 "ip route add default via 192.0.2.1")
    lab.world.sh(f"ip route add 192.0.2.0/24 via {NODE4}")
    lab.node.sysctl("net.ipv4.ip_forward", 1)
    wait_until("a router would forward the packet", reaches_world)
    lab.node.sysctl("net.ipv4.ip_forward", 0)
    boxes.append(start(lab, sandbox__nat_forwarding="yes"))
    assert answers(boxes[0], ask(OPEN4)) == [f"{OPEN4} 80 from {NODE4}"]
    assert not reaches_world()
    lab.node.sh("cd /proc/sys/net/ipv4; grep -qx 1 ip_forward || echo 1 >ip_forward")  # as Docker
    wait_until("the other program's packets are forwarded", reaches_world, 5)
    assert answers(boxes[0], ask(OPEN4)) == [f"{OPEN4} 80 from {NODE4}"]
    boxes[0].kill()
    boxes[0].start()
    assert forwarding(lab) == ["1", "0"] and reaches_world()
