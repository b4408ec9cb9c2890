"""Another program removes our rules while jobs run ("nft flush ruleset", with which Debian's
/etc/nftables.conf begins): their network stays, and the node's own ports stay closed."""
import os
import shutil
import signal
import time

import pytest

import patience
import sandbox_client as sc
from netlab import NODE4
from test_nat import NAT, OPEN4, OTHER4, ask, fresh, lab  # noqa: F401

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
    assert box.log_text().count("it is there again") >= 10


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


def test_without_rules_the_node_gives_no_answer(lab, fresh):  # noqa: F811
    """Nobody is there to make them again: the launcher stands still."""
    box = fresh()
    unprotected(lab, box)
    run = box.run(box.image, ["sh", "-c", WATCHING], network=NAT)
    box.wait_started(run)
    wait_output(box, run, "world yes node no")
    box.process.send_signal(signal.SIGSTOP)
    try:
        lab.node.run("nft", "flush", "ruleset")
        wait_output(box, run, "world no node no")
        time.sleep(2)
        assert lab.tables() == []
    finally:
        box.process.send_signal(signal.SIGCONT)
    wait_output(box, run, "world no node no\nworld yes node no")
    box.send(sc.encode(sc.STOP, run, 1))
    box.wait_ended(run)
    assert "node yes" not in box.output(run).decode()
