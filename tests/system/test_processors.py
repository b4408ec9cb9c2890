"""Processors as room: what a run is measured to need of them, and how many runs a node takes."""
import pytest

from faults import put_job, shell, trigger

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
