"""`agent scale` on real nodes: wanted numbers, waiting for a pool, and the operator's program."""
import json
import os
import signal
import subprocess

import pytest

from conftest import AGENT, IMAGE, wait_until

MIB = 1 << 20
LOCAL = {"gossip__profile": "local", "sandbox__grace": "1s"}


@pytest.fixture
def head(node_with_image):
    return node_with_image(node__name="head", node__memory="128MiB", **LOCAL)


@pytest.fixture
def add_runner(head, make_node):
    def add(name, pool, **settings):
        before = get_pools(head).get(pool, {}).get("machines", 0)
        node = make_node(node__name=name, node__role="runner", node__labels=f"pool={pool}",
                         gossip__join=head.settings["gossip.listen"],
                         **{"node__memory": "512MiB", **LOCAL, **settings})
        await_pool(head, pool, machines=before + 1)
        return node
    return add


def get_pools(node):
    return {p["name"]: p for p in json.loads(node.cli("scale", "--json").stdout)["pools"]}


def await_pool(node, name, **wanted):
    seen = {}

    def holds():
        seen.update(get_pools(node).get(name, {}))
        return all(seen.get(key) == value for key, value in wanted.items())
    try:
        wait_until(f"pool {name} has {wanted}", holds, 30, 0.1)
    except AssertionError as e:
        raise AssertionError(f"{e}: {seen}") from None
    return seen


def apply(node, name, script, **more):
    r = node.http("PUT", f"/v1/jobs/{name}",
                  {"image": IMAGE, "command": ["sh", "-c", script], **more})
    assert r.status in (200, 201), r.body


def submit(node, job):
    r = node.http("POST", f"/v1/jobs/{job}/runs", b"")
    assert r.status == 202, r.body
    return r.json()["id"]


def list_problems(node):
    return {(p["code"], p["part"]): p for p in node.http("GET", "/v1/problems").json()["problems"]}


class Scaler:
    """`agent scale --exec` with a shell script that first notes its arguments."""

    def __init__(self, node, directory, script, *more):
        directory.mkdir(exist_ok=True)
        self.calls, self.log, program = (directory / name for name in ("calls", "log", "program"))
        self.calls.touch()
        program.write_text(f'#!/bin/sh\necho "$1 $2" >>{self.calls}\n{script}\n')
        program.chmod(0o755)
        with self.log.open("w") as log:
            self.process = subprocess.Popen(
                [AGENT, "scale", "--exec", program, *more], stdout=log, stderr=log,
                env={"PATH": os.environ["PATH"], "AGENT_ADDR": node.settings["http.listen"]})

    def list_calls(self):
        return self.calls.read_text().splitlines()

    def await_line(self, text):
        wait_until(f"the scaler says '{text}'", lambda: text in self.log.read_text(), 30)

    def stop(self):
        self.process.send_signal(signal.SIGTERM)
        return self.process.wait(20)


@pytest.fixture
def start_scaler(tmp_path):
    started = []

    def start(node, script, *more):
        started.append(Scaler(node, tmp_path / str(len(started)), script, *more))
        return started[-1]
    yield start
    for scaler in started:
        scaler.stop()


def test_two_scalers_order_one_machine_and_its_join_settles_the_order(head, add_runner,
                                                                      start_scaler):
    apply(head, "train", "true", require=["pool=gpu"])
    head.cli("scale", "gpu", "--max", "1")
    run = submit(head, "train")
    assert b"pool 'gpu'" in head.cli("explain", run).stdout
    scalers = [start_scaler(head, "true") for _ in range(2)]
    await_pool(head, "gpu", machines=0, wanted=1, ordered=1)
    assert b'agent_pool_wanted_machines{pool="gpu"} 1\n' in head.http("GET", "/metrics").body
    add_runner("gpu-1", "gpu")
    assert head.wait_run(run)["state"] == "succeeded"
    await_pool(head, "gpu", machines=1, wanted=0, ordered=0, surplus=1)
    assert [s.stop() for s in scalers] == [0, 0]
    assert scalers[0].list_calls() + scalers[1].list_calls() == ["gpu 1"]
