"""Room on a node: what a run is measured to need of processors, how many runs a node takes, and
large runs among small ones."""
import collections
import os
import signal

import pytest

from cluster import Cluster
from conftest import wait_until
from faults import PAUSE, go_on, pausing, put_job, shell, trigger

SPIN = "awk 'BEGIN { for (i = 0; i < %d; i++) s += i }'"


def together(node, job, count, payload=b""):
    runs = [trigger(node, job, payload) for _ in range(count)]
    ended = [node.wait_run(r) for r in runs]
    assert {r["state"] for r in ended} == {"succeeded"}
    return ended


def alone_seconds(run):
    return run["run_seconds"] - run["resources"].get("delayed_us", 0) / 1e6


@pytest.mark.parametrize("script, fields, sleeps", [
    (SPIN % 200000, {}, 0),
    (f"for i in $(seq 40); do {SPIN % 3000}; done", {}, 0),
    (SPIN % 100000, {"cpus": 0.1}, 0),
    ("sleep 1; " + SPIN % 50000, {}, 1),
], ids=["thread", "children", "quota", "sleeper"])
def test_time_less_delay_is_what_a_run_computed_and_slept(node_with_image, script, fields, sleeps):
    """Eight runs share the machine; each is held against its own processor time."""
    node = node_with_image()
    put_job(node, "j", shell(script, **fields))
    runs = together(node, "j", 8)
    if not any("cpu_pressure_us" in r["resources"] for r in runs):
        pytest.skip("no run waited, or this kernel has no cpu.pressure")
    ratios = [alone_seconds(r) / (r["resources"]["cpu_seconds"] + sleeps) for r in runs]
    assert sum(0.6 < x < 1.5 for x in ratios) >= 6, ratios


# Payloads of one size: the seconds that a job sleeps. The long sleep is faults.PAUSE.
NOT_AT_ALL, BRIEFLY, UNTIL_TOLD = b"0.000", b"0.500", PAUSE.split()[1].encode()


def own_status(node):
    return node.http("GET", "/v1/nodes").json()["nodes"][0]


def test_runs_that_only_wait_go_many_at_a_time(node_with_image):
    node = node_with_image()
    idle = own_status(node)
    count = min(idle["slots"] + 32, idle["slots_max"])
    assert count > idle["slots"]
    for job in "known", "new":
        put_job(node, job, shell("read s; sleep $s; true", memory="16MiB"))
    together(node, "known", 8, BRIEFLY)
    runs = [trigger(node, "known", UNTIL_TOLD) for _ in range(count)]
    go_on([node], count)
    assert {node.wait_run(r)["state"] for r in runs} == {"succeeded"}
    # A job of which nothing is known counts as busy.
    for _ in range(idle["slots"] + 3):
        trigger(node, "new", UNTIL_TOLD)
    wait_until("its slots are in use", lambda: len(pausing([node])) == idle["slots"])
    wait_until("three wait", lambda: own_status(node)["queued"] == 3)
    assert own_status(node)["cpus_reserved"] == idle["slots"]
    go_on([node], idle["slots"])
    go_on([node], 3)


@pytest.fixture
def nodes(image_tar):
    """Makes a cluster with default slots: {name: settings}."""
    c = Cluster(names=())

    def make(**members):
        for name, settings in members.items():
            c.add(name, node__slots="auto", **settings).cli("push", image_tar)
        c.whole()
        return c
    yield make
    c.close()


def test_a_burst_of_busy_runs_spreads_over_idle_nodes(nodes):
    """The entry node alone has slots for all of them."""
    c = nodes(a={}, b={}, c={}, d={})
    put_job(c["a"], "spin", shell(f"read s; {SPIN % 600000}; sleep $s; true", memory="16MiB"))
    c.knows("spin")
    for name in "bcd":
        c.settled(c["a"], f"node.name={name}")
    for _ in range(3):
        together(c["a"], "spin", 1, NOT_AT_ALL)
    count = min(own_status(c["a"])["slots"], 4 * len(os.sched_getaffinity(0)))
    runs = [trigger(c["a"], "spin", UNTIL_TOLD) for _ in range(count)]
    go_on(list(c), count)
    where = collections.Counter(c["a"].wait_run(r)["node"] for r in runs)
    assert len(where) >= 3 and max(where.values()) <= count // 2 + 1, where


@pytest.mark.parametrize("entry", "ab")
def test_a_large_run_does_not_starve_behind_small_ones(nodes, entry):
    """Only b can hold the large run. There a new small run comes before each old one ends."""
    c = nodes(a={"node__memory": "600MiB"}, b={"node__memory": "1GiB"})
    b = c["b"]
    put_job(b, "large", shell("true", memory="900MiB", priority=100))
    # It fills its memory, so that no less is reserved for it than it asks for.
    put_job(b, "small", shell(f"dd if=/dev/zero of=/dev/null bs=120M count=1; {PAUSE}; true",
                              memory="200MiB", require=["node.name=b"]))
    c.knows("large")
    c.settled(c["a"], "node.name=b")
    small = [trigger(b, "small")]
    wait_until("a small run is at work", lambda: pausing([b]))
    large = trigger(c[entry], "large")

    def held_back():
        older, = pausing([b])
        small.append(trigger(b, "small"))
        wait_until("it is placed or waits", lambda: b.run(small[-1])["state"] != "queued"
                   or b.http("GET", f"/v1/runs/{small[-1]}/placement").json().get("candidates"))
        if b.run(small[-1])["state"] == "queued":
            return True
        wait_until("two small runs are at work", lambda: len(pausing([b])) == 2)
        os.kill(older, signal.SIGTERM)
        wait_until("one small run is left", lambda: sum(
            b.run(r)["state"] == "running" for r in small) == 1)
        return False
    wait_until("a small run has to wait although it would fit", held_back, 30, 0.3)
    assert c[entry].run(large)["state"] == "queued"
    go_on([b])
    ended = c[entry].wait_run(large)
    assert (ended["state"], ended["node"]) == ("succeeded", "b")
    wait_until("the small run goes on", lambda: pausing([b]))
    assert b.run(small[-1])["placed_at"] > ended["started_at"]
    go_on([b])
