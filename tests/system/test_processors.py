"""Room on a node: what a run is measured to need of processors, how many runs a node takes, and
large runs among small ones."""
import os
import signal

import pytest

from conftest import wait_until
from faults import PAUSE, go_on, pausing, put_job, shell, trigger
from test_cluster import Cluster

SPIN = "awk 'BEGIN { for (i = 0; i < %d; i++) s += i }'"


def together(node, job, count):
    runs = [trigger(node, job) for _ in range(count)]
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
