"""Another program removes our rules while jobs run ("nft flush ruleset", with which Debian's
/etc/nftables.conf begins): their network stays, and the node's own ports stay closed."""
import contextlib
import os
import shutil
import signal
import subprocess
import sys
import time

import pytest

import patience
import sandbox_client as sc
from netlab import NODE4
from test_nat import NAT, OPEN4, OPEN6, OTHER4, ask, fresh, lab  # noqa: F401

pytestmark = [
    pytest.mark.skipif(os.geteuid() != 0, reason="the launcher needs root"),
    pytest.mark.skipif(shutil.which("nft") is None, reason="nft (nftables) removes the rules"),
]


def table_of(box):
    return "agent_" + box.group_name().removeprefix("agent-")


def unprotected(lab, box):  # noqa: F811
    """The table as an earlier release or an older kernel has it: anybody can remove it."""
    lab.node.run("nft", "add", "table", "inet", table_of(box))


def wait_output(box, run, text):
    deadline = patience.clock() + 20
    while text not in box.output(run).decode():
        assert patience.clock() < deadline, box.output(run)
        time.sleep(0.02)


# Says what changes: whether the world answers, and whether the node's own port does.
WATCHING = f"""
while :; do
    if [ "$({ask(OPEN4)})" != no ]; then w=yes; else w=no; fi
    if [ "$({ask(NODE4)})" != no ]; then n=yes; else n=no; fi
    [ "$w $n" = "$last" ] || echo "world $w node $n"
    last="$w $n"
done"""


def flushed_often(lab, box):  # noqa: F811
    run = box.run(box.image, ["sh", "-c", WATCHING], network=NAT)
    box.wait_started(run)
    wait_output(box, run, "world yes node no")
    for _ in range(20):
        lab.node.run("nft", "flush", "ruleset")
        time.sleep(0.1)
    box.send(sc.encode(sc.STOP, run, 1))
    box.wait_ended(run)
    return box.output(run).decode().splitlines()


def test_a_flush_leaves_the_rules_of_live_runs(lab, fresh):  # noqa: F811
    """The table is its launcher's own (Linux 6.9), or made again."""
    assert flushed_often(lab, fresh()) == ["world yes node no"]


def test_removed_rules_are_made_again_at_once(lab, fresh):  # noqa: F811
    box = fresh()
    unprotected(lab, box)
    assert flushed_often(lab, box) == ["world yes node no"]
    assert box.log_text().count("it has been restored") >= 10


def test_each_run_has_its_own_list_again(lab, fresh):  # noqa: F811
    """Also one that an earlier launcher started."""
    box = fresh()
    unprotected(lab, box)
    script = f"sleep 4; {ask(OPEN4)}; {ask(OTHER4)}; {ask(NODE4)}"
    first = box.run(box.image, ["sh", "-c", script], network=NAT,
                    egress=[(f"{OPEN4}/32", "tcp", 80, 80)])
    box.wait_started(first)
    box.kill()
    box.start()
    box.adopt()
    box.wait("adopted")
    second = box.run(box.image, ["sh", "-c", script], network=NAT,
                     egress=[(f"{OTHER4}/32", "any", 0, 0), (f"{OPEN4}/32", "tcp", 80, 80)])
    box.wait_started(second)
    lab.node.run("nft", "flush", "ruleset")
    box.wait_ended(first)
    box.wait_ended(second)
    assert box.output(first).decode().splitlines() == [f"{OPEN4} 80 from {NODE4}", "no", "no"]
    assert box.output(second).decode().splitlines() == [
        f"{OPEN4} 80 from {NODE4}", f"{OTHER4} 80 from {NODE4}", "no"]


@contextlib.contextmanager
def without_rules(lab, box):  # noqa: F811
    """Nobody is there to make them again: the launcher stands still."""
    box.process.send_signal(signal.SIGSTOP)
    try:
        lab.node.run("nft", "flush", "ruleset")
        yield
        assert lab.tables() == []
    finally:
        box.process.send_signal(signal.SIGCONT)


def test_without_rules_the_node_gives_no_answer(lab, fresh):  # noqa: F811
    box = fresh()
    unprotected(lab, box)
    run = box.run(box.image, ["sh", "-c", WATCHING], network=NAT)
    box.wait_started(run)
    wait_output(box, run, "world yes node no")
    with without_rules(lab, box):
        wait_output(box, run, "world no node no")
        time.sleep(2)
    wait_output(box, run, "world no node no\nworld yes node no")
    box.send(sc.encode(sc.STOP, run, 1))
    box.wait_ended(run)
    assert "node yes" not in box.output(run).decode()


def test_without_rules_and_anchor_the_node_gives_no_answer(lab, fresh):  # noqa: F811
    """The anchor goes with its launcher. Then only the job's interface keeps the node closed."""
    box = fresh()
    unprotected(lab, box)
    run = box.run(box.image, ["sh", "-c", WATCHING], network=NAT)
    box.wait_started(run)
    wait_output(box, run, "world yes node no")
    box.kill()
    lab.node.run("nft", "flush", "ruleset")
    assert lab.node.run("nft", "list", "tables").stdout == ""
    wait_output(box, run, "world no node no")
    time.sleep(2)
    assert "node yes" not in box.output(run).decode()
    box.start()
    box.adopt()
    box.wait("adopted")
    box.send(sc.encode(sc.STOP, run, 1))
    box.wait_ended(run)


# Takes one connection and sends a line for each SIGUSR1. After the second it waits for the end.
SLOW_SERVER = """
import signal, socket, sys
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
family = socket.AF_INET6 if ":" in sys.argv[1] else socket.AF_INET
s = socket.create_server((sys.argv[1], 90), family=family)
print("ready", flush=True)
c, _ = s.accept()
c.sendall(b"before\\n")
for line in (b"meanwhile\\n", b"after\\n"):
    signal.sigwait([signal.SIGUSR1])
    c.sendall(line)
    print("sent", flush=True)
while c.recv(65536):
    pass
"""


@pytest.mark.parametrize("addr", [OPEN4, OPEN6])
def test_an_open_connection_outlasts_the_rules(lab, fresh, addr):  # noqa: F811
    """Both ends send while the table is away, and neither is answered with a reset."""
    def say():
        server.send_signal(signal.SIGUSR1)
        assert server.stdout.readline() == b"sent\n"
    box = fresh()
    unprotected(lab, box)
    server = lab.world.popen(sys.executable, "-c", SLOW_SERVER, addr, stdout=subprocess.PIPE)
    assert server.stdout.readline() == b"ready\n"
    script = f"while sleep 0.05; do echo more; done | nc {addr} 90"
    run = box.run(box.image, ["sh", "-c", script], network=NAT)
    box.wait_started(run)
    wait_output(box, run, "before")
    with without_rules(lab, box):
        say()
        time.sleep(0.5)
    say()
    wait_output(box, run, "before\nmeanwhile\nafter\n")


# Prints each datagram that comes to port 91.
LISTENER = """
import socket
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
s.bind(("0.0.0.0", 91))
print("ready", flush=True)
while True:
    print(s.recv(100), flush=True)
"""


def test_without_rules_no_datagram_gets_out(lab, fresh):  # noqa: F811
    """Neither to the node nor to a place in the world that is not on the run's list."""
    box = fresh()
    unprotected(lab, box)
    listeners = [ns.popen(sys.executable, "-c", LISTENER, stdout=subprocess.PIPE)
                 for ns in (lab.node, lab.world)]
    assert [p.stdout.readline() for p in listeners] == [b"ready\n"] * 2
    script = f"""while sleep 0.05; do
        for to in {NODE4} {OTHER4}; do timeout 1 {ask("$to", 91, "udp")} >/dev/null & done
        echo sent
    done"""
    run = box.run(box.image, ["sh", "-c", script], network=NAT,
                  egress=[(f"{OPEN4}/32", "tcp", 80, 80)])
    box.wait_started(run)
    with without_rules(lab, box):
        wait_output(box, run, box.output(run).decode() + "sent\n" * 10)
    for p in listeners:
        p.kill()
    assert [p.stdout.read() for p in listeners] == [b""] * 2
