"""A figure that was not measured is absent, not 0: in a run's record, its samples, `agent inspect`
and its trace."""
import re

import pytest

from conftest import wait_until
from data_jobs import MIB, finish, needs_loop, ran, start
from test_otlp import call, of_run, put, receiver  # noqa: F401

NETWORK = {"network_rx_bytes", "network_tx_bytes", "network_rx_packets", "network_tx_packets"}


def shortest(runs):
    """The run that used the least processor time: less than a timer tick of 10 ms."""
    run = min(runs, key=lambda r: r["resources"]["cpu_seconds"])
    assert 0 < run["resources"]["cpu_seconds"] < 0.01, run
    return run


@pytest.mark.speed
def test_a_short_run(node_with_image):
    node = node_with_image(telemetry__interval="60s")
    run = shortest(ran(node, "true") for _ in range(5))
    used = run["resources"]
    assert not used.keys() & {"cpu_user_seconds", "cpu_system_seconds", *NETWORK}, used
    assert used["samples"] == 0 and "memory_mean_bytes" not in used, used
    assert used["memory_peak_bytes"] > 0 and used["oom_kills"] == 0, used
    shown = node.cli("inspect", run["id"]).stdout.decode()
    assert re.search(r"^cpu +[\d.]+ [mu]s$", shown, re.M), shown
    assert "mean" not in shown and "sample" not in shown.replace("sampled", ""), shown
    node.stop()
    node.start()
    assert node.run(run["id"])["resources"] == used


def test_a_busy_run(node_with_image):
    node = node_with_image()
    run = start(node, "while :; do :; done")

    def samples():
        return node.http("GET", f"/v1/runs/{run}/samples").json().get("samples", [])
    wait_until("it has used many ticks", lambda: any(s["cpu_seconds"] > 0.2 for s in samples()))
    last = samples()[-1]
    assert last["cpu_user_seconds"] > 0 and last["pids"] > 0 and not last.keys() & NETWORK, last
    node.cli("cancel", run)
    used = finish(node, run)["resources"]
    assert used["cpu_user_seconds"] > 0 and used["memory_mean_bytes"] > 0, used
    shown = node.cli("inspect", run).stdout.decode()
    assert "(user " in shown and re.search(r", mean .* of \d+ samples?$", shown, re.M), shown


@needs_loop
def test_bytes_are_never_moved_in_no_operations(node_with_image):
    node = node_with_image()
    run = ran(node, "head -c 60000000 /dev/zero > /f; cat /f > /dev/null", memory="32MiB",
              disk={"size": "128MiB", "on": "disk"})
    used = run["resources"]
    assert used["io_write_bytes"] > 50 * MIB, run
    for way in ("read", "write"):
        assert used.get(f"io_{way}_ops") != 0 or used[f"io_{way}_bytes"] == 0, used
    shown = node.cli("inspect", run["id"]).stdout.decode()
    assert "block I/O" in shown and not re.search(r" in 0\b", shown), shown
    assert not re.search(r" in 0\b", node.cli("profile", "j").stdout.decode())


@pytest.mark.speed
def test_the_trace_of_a_short_run(node_with_image, receiver):  # noqa: F811
    collector = receiver()
    node = node_with_image(otlp__endpoint=collector.url(""))
    put(node, "short", "true")
    run = shortest(call(node, "short") for _ in range(5))
    (attempt,) = [s["has"] for s in of_run(collector, "traces", run, 4) if s["name"] == "attempt"]
    assert attempt["agent.cpu.seconds"] > 0
    assert not attempt.keys() & {"agent.cpu.user_seconds", "agent.cpu.system_seconds"}, attempt
