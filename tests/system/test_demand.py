"""The gauges for autoscalers, and jobs that wait for a node that does not exist yet."""
import json
import re

import pytest

from conftest import IMAGE, wait_until
from test_batches import batch

MIB = 1 << 20
GPU = {"image": IMAGE, "command": ["true"], "require": ["pool=gpu"], "wait_for_node": True,
       "memory": "32MiB", "cpus": 0.5}


@pytest.fixture
def entry(node_with_image):
    return node_with_image(node__name="entry", gossip__profile="local")


def demand(node):
    """{requirement: (runs, processors, MiB)} of those that have any."""
    found = {}
    text = node.http("GET", "/metrics").body.decode()
    for key, value in re.findall(r'^agent_demand_\w+{requirement="(.*)"} (\S+)$', text, re.M):
        found.setdefault(key, []).append(float(value))
    assert "" in found
    return {key: (v[0], v[1], v[2] / MIB) for key, v in found.items() if any(v)}


def shows(node, wanted):
    wait_until(f"the demand is {wanted}", lambda: demand(node) == wanted)


def gpu(runs):
    return {"pool=gpu": (runs, runs * 0.5, runs * 32)}


def apply(node, name, **more):
    r = node.http("PUT", f"/v1/jobs/{name}", {**GPU, **more})
    assert r.status in (200, 201), r.body


def submit(node, job, count=1):
    answers = [node.http("POST", f"/v1/jobs/{job}/runs", b"") for _ in range(count)]
    assert {r.status for r in answers} == {202}, answers[0].body
    return [r.json()["id"] for r in answers]


def test_a_pool_grows_from_zero(entry, make_node):
    assert entry.http("POST", "/v1/runs", {**GPU, "wait_for_node": False}).status == 422
    apply(entry, "train")
    runs = submit(entry, "train", 3)
    shows(entry, gpu(3))
    assert b"wait_for_node" in entry.cli("explain", runs[0]).stdout
    entry.stop()
    entry.start()
    shows(entry, gpu(3))
    make_node(node__name="new", node__labels="pool=gpu", gossip__profile="local",
              gossip__join=entry.settings["gossip.listen"])
    assert [entry.wait_run(r)["state"] for r in runs] == ["succeeded"] * 3
    shows(entry, {})


def test_delayed_paused_and_limited_runs_do_not_count(entry):
    assert entry.http("POST", "/v1/runs", {**GPU, "delay": "1h"}).status == 202
    apply(entry, "train", concurrency=2)
    submit(entry, "train", 5)
    shows(entry, gpu(2))
    entry.cli("pause", "train")
    shows(entry, {})
    entry.cli("resume", "train")
    shows(entry, gpu(2))
    apply(entry, "train")
    shows(entry, gpu(5))
    apply(entry, "train", concurrency=1)
    shows(entry, gpu(1))
    entry.cli("cancel", "--all", "-j", "train")
    shows(entry, {})


def test_lines_of_a_batch_count_up_to_its_concurrency(entry):
    apply(entry, "train")
    whole = batch(entry, "train", json.dumps({"count": 5000}), "application/json")
    shows(entry, gpu(5000))
    batch(entry, "train", json.dumps({"count": 5000, "batch": {"concurrency": 300}}),
          "application/json")
    shows(entry, gpu(5300))
    assert entry.http("POST", f"/v1/batches/{whole['id']}/pause", b"").status == 202
    shows(entry, gpu(300))
    apply(entry, "train", concurrency=3)
    shows(entry, gpu(3))


def test_requirements_are_sorted_and_their_number_is_bounded(entry):
    def one_off(**more):
        assert entry.http("POST", "/v1/runs", {**GPU, **more}).status == 202
    one_off(require=["b=1", "a=1"], devices={"example.com/card": 1})
    one_off(require=["a=1", "b=1"], devices={"example.com/card": 1})
    shows(entry, {"a=1,b=1,device.example.com/card": (2, 1, 64)})
    for i in range(70):
        one_off(require=[f"pool=p{i}"])

    def is_bounded():
        now = demand(entry)
        return len(now) == 65 and "(other)" in now and sum(v[0] for v in now.values()) == 72
    wait_until("64 requirements and (other) have all runs", is_bounded)
