"""`agent scale` on real nodes: wanted numbers, waiting for a pool, and the operator's program."""
import concurrent.futures
import contextlib
import json
import os
import signal
import subprocess
import time

import pytest

import faults
from conftest import AGENT, IMAGE, wait_until
from runners.fleet import Fleet
from test_dashboard import needs_browser, visit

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

    def __init__(self, node, directory, script, *more, **env):
        directory.mkdir(exist_ok=True)
        self.calls, self.log, program = (directory / name for name in ("calls", "log", "program"))
        self.calls.touch()
        program.write_text(f'#!/bin/sh\necho "$1 $2" >>{self.calls}\n{script}\n')
        program.chmod(0o755)
        with self.log.open("w") as log:
            self.process = subprocess.Popen(
                [AGENT, "scale", "--exec", program, *more], stdout=log, stderr=log,
                env={"PATH": os.environ["PATH"], "AGENT_ADDR": node.settings["http.listen"], **env})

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

    def start(node, script, *more, **env):
        started.append(Scaler(node, tmp_path / str(len(started)), script, *more, **env))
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


def test_the_wanted_number_follows_learned_times_memory_and_fit(head, add_runner):
    small = {"memory": "16MiB", "grace": "0s"}
    in_pool = {"require": ["pool=spot"], **small}
    add_runner("spot-1", "spot", node__slots=2)
    head.cli("scale", "spot", "--max", "100")

    def start_batch(job, count):
        r = head.http("POST", f"/v1/jobs/{job}/batches", {"count": count})
        assert r.status == 202, r.body
        return r.json()["id"]

    def cancel(job):
        assert head.http("POST", f"/v1/jobs/{job}/cancel").status == 200
        await_pool(head, "spot", machines=1, wanted=0, surplus=1, reason="idle")

    # Runs of some milliseconds: the machine starts all of them within the horizon.
    apply(head, "quick", "true", **in_pool)
    assert head.wait_run(start_batch("quick", 10))["state"] == "succeeded"
    start_batch("quick", 3000)
    await_pool(head, "spot", wanted=1, reason="running")
    cancel("quick")

    # A job that never ran, and names no pool, at most doubles the pool.
    apply(head, "new", "sleep 600", **small)
    start_batch("new", 488)
    assert "'new'" in await_pool(head, "spot", wanted=2, reason="new_job")["why"]
    wait_until("the runner has a run", lambda: head.http(
        "GET", "/v1/runs?job=new&batch=any&state=running&node=spot-1").json()["runs"])
    head.cli("pause", "new")
    await_pool(head, "spot", wanted=1, reason="running")
    cancel("new")

    # A run that fits no machine of the pool asks for nothing.
    apply(head, "huge", "true", memory="4GiB", wait_for_node=True)
    submit(head, "huge")
    assert b"1 waiting run of huge fits no node and no pool" in head.cli("scale").stdout
    await_pool(head, "spot", wanted=0)

    # Idle machines are all surplus.
    for i in 2, 3, 4:
        add_runner(f"spot-{i}", "spot")
    await_pool(head, "spot", machines=4, wanted=0, surplus=4)


def test_learned_runs_want_machines_by_their_time_and_memory(node_with_image, make_node):
    head = node_with_image(node__name="head", cluster__scale_horizon="1s", **LOCAL)
    runner = make_node(node__name="spot-1", node__role="runner", node__labels="pool=spot",
                       node__slots=2, node__memory="256MiB",
                       gossip__join=head.settings["gossip.listen"], **LOCAL)
    await_pool(head, "spot", machines=1)
    head.cli("scale", "spot", "--max", "1000")
    counts = {"narrow": ("16MiB", 8, 4), "wide": ("200MiB", 20, 20), "many": ("16MiB", 488, 244)}
    for job, (memory, _, _) in counts.items():
        apply(head, job, "sleep 1.2", memory=memory, require=["pool=spot"])
    for run in [submit(head, job) for job in counts]:
        assert head.wait_run(run)["state"] == "succeeded"
    runner.stop()
    await_pool(head, "spot", machines=0, wanted=0)
    for job, (_, runs, machines) in counts.items():
        assert head.http("POST", f"/v1/jobs/{job}/batches", {"count": runs}).status == 202
        await_pool(head, "spot", wanted=machines, reason="waiting")
        assert head.http("POST", f"/v1/jobs/{job}/cancel").status == 200
        await_pool(head, "spot", wanted=0)

    # A limit bounds the number, however many runs wait.
    apply(head, "many", "sleep 1.2", memory="16MiB", require=["pool=spot"], concurrency=6)
    assert head.http("POST", "/v1/jobs/many/batches", {"count": 488}).status == 202
    await_pool(head, "spot", wanted=3)
    assert head.http("POST", "/v1/jobs/many/cancel").status == 200
    head.cli("quota", "set", "narrow", "--runs", "10")
    assert head.http("POST", "/v1/jobs/narrow/batches", {"count": 488}).status == 202
    await_pool(head, "spot", wanted=5)


def test_a_pool_grows_for_cards_and_disks_and_advice_prices_them(node_with_image, tmp_path):
    (tmp_path / "cdi").mkdir()
    (tmp_path / "cdi" / "card.json").write_text(json.dumps({
        "cdiVersion": "0.6.0", "kind": "example.com/gpu",
        "devices": [{"name": "0", "containerEdits": {"env": ["CARD=0"]}}]}))
    head = node_with_image(node__labels="pool=p", node__price="3600", node__disk="3GiB",
                           devices__dirs=tmp_path / "cdi", cluster__scale_horizon="1s", **LOCAL)
    head.cli("scale", "p", "--max", "50")
    card = {"devices": {"example.com/gpu": 1}}

    # A second of the node costs 1, and a run holds the whole node.
    apply(head, "brief", "sleep 0.2", **card)
    runs = [head.wait_run(submit(head, "brief")) for _ in range(20)]
    assert {run["state"] for run in runs} == {"succeeded"}
    assert head.http("GET", "/v1/advice").json()["classes"][0]["cost_per_1000_runs"] >= 180

    for job, needs in {"card": card, "disk": {"disk": "2GiB"}}.items():
        apply(head, job, 'sleep "$(cat)"', grace="0s", **needs)
        first = head.http("POST", f"/v1/jobs/{job}/runs", b"1.2").json()["id"]
        assert head.wait_run(first)["state"] == "succeeded"
        for _ in range(21):
            assert head.http("POST", f"/v1/jobs/{job}/runs", b"900").status == 202
        await_pool(head, "p", wanted=21, reason="waiting")
        assert head.http("POST", f"/v1/jobs/{job}/cancel").status == 200
        await_pool(head, "p", wanted=1, reason="idle")


def test_pools_of_one_class_are_told_apart_by_their_cards(node_with_image, make_node, tmp_path):
    def describe(pool, price, seconds):
        (tmp_path / pool).mkdir()
        (tmp_path / pool / "card.json").write_text(json.dumps({
            "cdiVersion": "0.6.0", "kind": "example.com/gpu",
            "devices": [{"name": "0", "containerEdits": {"env": [f"TAKES={seconds}"]}}]}))
        return dict(node__name=pool, node__labels=f"pool={pool}", node__price=price,
                    devices__dirs=tmp_path / pool, cluster__scale_horizon="2s", **LOCAL)

    # A run costs 0.8 in `cheap` and 0.13 in `dear`, whose price and name both sort last.
    head = node_with_image(**describe("cheap", "1", 0.8))
    make_node(gossip__join=head.settings["gossip.listen"], node__role="runner",
              **describe("dear", "1.3", 0.1))
    await_pool(head, "dear", machines=1)
    for pool in "cheap", "dear":
        head.cli("scale", pool, "--max", "200")
    apply(head, "train", 'read s; sleep "${s:-$TAKES}"', devices={"example.com/gpu": 1}, grace="0s")
    nodes = []
    while min(nodes.count("cheap"), nodes.count("dear")) < 3:
        nodes += [head.wait_run(run)["node"] for run in [submit(head, "train") for _ in range(12)]]
        assert len(nodes) < 200

    for _ in range(60):
        assert head.http("POST", "/v1/jobs/train/runs", b"900").status == 202
    await_pool(head, "dear", reason="waiting")
    pools = get_pools(head)
    assert pools["cheap"]["machine"]["class"] == pools["dear"]["machine"]["class"]
    assert pools["cheap"]["to_order"] == 0 < pools["dear"]["to_order"]
    assert head.http("POST", "/v1/jobs/train/cancel").status == 200


def test_a_job_that_needs_a_larger_machine_waits_for_its_pool(head, add_runner):
    runner = add_runner("large-1", "large")
    apply(head, "fixed", "true", memory="300MiB")
    for job in "grows", "unlearned":
        apply(head, job, "dd if=/dev/zero of=/dev/null bs=200M count=1")
    assert head.wait_run(submit(head, "grows"))["state"] == "succeeded"
    runner.stop()
    await_pool(head, "large", machines=0)
    head.cli("scale", "large", "--max", "3")
    runs = [submit(head, job) for job in ("grows", "fixed", "unlearned")]
    for run in runs:
        wait_until("it waits for the pool",
                   lambda run=run: b"pool 'large'" in head.cli("explain", run).stdout)
    assert get_pools(head)["large"]["wanted"] >= 1
    add_runner("large-2", "large")
    assert [head.wait_run(run)["state"] for run in runs] == ["succeeded"] * 3


def test_requests_wait_for_a_coordinator_that_catches_up(head, add_runner):
    """A member catches up when it meets its first peer, and in the same way after a stall."""
    add_runner("spot-1", "spot")
    requests = [("GET", "/v1/pools"), ("POST", "/v1/pools/spot/orders"),
                ("DELETE", "/v1/pools/spot/orders")]
    pid = head.agent_pid()
    with concurrent.futures.ThreadPoolExecutor() as threads:
        os.kill(pid, signal.SIGSTOP)
        answers = [threads.submit(head.http, *request) for request in requests]
        time.sleep(2.5)  # FITNESS_STALL_MS is 2 s
        os.kill(pid, signal.SIGCONT)
        assert [answer.result().status for answer in answers] == [200] * 3


def test_a_program_that_fails_hangs_or_delivers_nothing_is_reported(node_with_image, start_scaler,
                                                                    tmp_path):
    head = node_with_image(cluster__order_timeout="2s", **LOCAL)
    for pool in "fails", "hangs", "idles":
        head.cli("scale", pool, "--max", "3")
        apply(head, pool, "true", require=[f"pool={pool}"])
        submit(head, pool)
    child = tmp_path / "child"
    scaler = start_scaler(
        head, f'case $1 in fails) exit 3;; hangs) sleep 600 & echo $! >{child}; wait;; esac',
        "--exec-timeout", "500ms")
    scaler.await_line("has exited with 3")
    scaler.await_line("has not ended within")
    scaler.await_line("idles: an ordered machine has not joined")
    assert "program has failed" in list_problems(head)["pool_late", "fails"]["detail"]
    assert {part for code, part in list_problems(head) if code == "pool_late"} == {
        "fails", "hangs", "idles"}
    faults.await_death(int(child.read_text()))

    head.stop()
    scaler.await_line("will try again")
    head.start()
    wait_until("each pool is tried again", lambda: all(
        scaler.list_calls().count(f"{pool} 1") >= 2 for pool in ("fails", "hangs", "idles")))
    assert all(p["ordered"] <= 1 for p in get_pools(head).values())
    head.cli("scale", "idles", "--clear-orders")
    assert scaler.stop() == 0


def test_a_debug_session_on_a_runner_teaches_nothing(head, add_runner):
    add_runner("spot-1", "spot")
    apply(head, "job", "true", require=["pool=spot"])
    run = head.wait_run(submit(head, "job"))["id"]
    for _ in range(2):
        head.cli("debug", run, stdin=b"exit 0")
    head.wait_run(submit(head, "job"))
    assert head.http("GET", "/v1/profiles/job").json()["runs"] == 2


def test_a_run_that_fits_no_machine_of_its_pool_is_told_what_they_lack(head, add_runner):
    apply(head, "huge", "true", require=["pool=spot"], memory="8GiB")
    head.cli("scale", "spot", "--max", "1")
    run = submit(head, "huge")
    add_runner("spot-1", "spot")
    lack = "in pool 'spot', no node has 8192 MiB"
    ended = head.wait_run(run)
    assert ended["reason"] == "no_match" and lack in ended["detail"], ended
    refused = head.http("POST", "/v1/jobs/huge/runs", b"")
    assert refused.status == 422 and lack in refused.json()["detail"]


def test_a_run_that_is_far_overdue_holds_its_machine(head, add_runner):
    add_runner("one-1", "one", node__slots="1")
    head.cli("scale", "one", "--max", "2")
    apply(head, "job", 'sleep "$(cat)"', require=["pool=one"])

    def sleep(seconds):
        return head.http("POST", "/v1/jobs/job/runs", seconds).json()["id"]
    assert head.wait_run(sleep(b"0"))["state"] == "succeeded"
    sleep(b"900")
    sleep(b"900")
    await_pool(head, "one", machines=1, wanted=2)


def test_draining_the_last_full_member_is_a_problem(head, add_runner):
    add_runner("spot-1", "spot")
    head.cli("drain", "head")
    assert "members_draining" in {code for code, _ in list_problems(head)}
    head.cli("drain", "head", "--resume")
    assert "members_draining" not in {code for code, _ in list_problems(head)}


def test_the_scaler_reads_a_new_authority_and_token(image_tar, start_scaler, tmp_path):
    ca, token = tmp_path / "ca.pem", tmp_path / "token"
    with contextlib.closing(Fleet()) as other:
        ca.write_bytes(other.ca.read_bytes())
        token.write_text(other.admin)
    with contextlib.closing(Fleet()) as fleet:
        head = fleet.first
        head.cli("push", image_tar)
        apply(head, "train", "true", require=["pool=gpu"])
        head.cli("scale", "gpu", "--max", "1")
        submit(head, "train")
        scaler = start_scaler(head, "true", "--token-file", token,
                              AGENT_ADDR=f"https://{head.addr}", AGENT_CA=str(ca))
        scaler.await_line("will try again")
        token.write_text(fleet.admin)
        ca.write_bytes(fleet.ca.read_bytes())
        wait_until("the machine is ordered", lambda: scaler.list_calls() == ["gpu 1"], 30)
        assert scaler.stop() == 0


def test_every_member_serves_the_pools(make_cluster):
    cluster = make_cluster(("alpha", "beta"))
    cluster["alpha"].cli("scale", "gpu", "--max", "1")
    for node in cluster:
        apply(node, "train", "true", require=["pool=gpu"])
        submit(node, "train")
    for node in cluster:
        await_pool(node, "gpu", wanted=1, reason="at_maximum")
    assert [n.http("POST", "/v1/pools/gpu/orders").json()["machines"] for n in cluster] == [1, 0]


def test_bad_input_is_refused_and_a_backup_has_the_maximums(node, make_node, tmp_path):
    for args, code, words in [
            (["spot"], 2, b"--max N"), (["--max", "3"], 2, b"POOL"),
            (["spot", "--max", "x"], 2, b"whole number"), (["a/b", "--max", "1"], 2, b"name"),
            (["spot", "--max", "1001"], 1, b"0 to 1000"), (["spot", "--remove"], 1, b"no pool"),
            (["--exec", str(tmp_path / "none")], 2, b"executable")]:
        r = node.cli("scale", *args, check=False)
        assert r.returncode == code and words in r.stderr, (args, r.stderr)
    for i in range(64):
        assert node.http("PUT", f"/v1/pools/p{i}", {"maximum": i}).status == 200
    assert b"limit of 64 pools" in node.cli("scale", "more", "--max", "1", check=False).stderr
    node.cli("scale", "p0", "--remove")
    node.cli("backup", "--cluster", tmp_path / "backup.tar", "--no-key")
    other = make_node()
    other.cli("restore", tmp_path / "backup.tar")
    assert {name: p["maximum"] for name, p in get_pools(other).items()} == {
        f"p{i}": i for i in range(1, 64)}


@needs_browser
def test_a_pool_names_the_job_that_asks_for_it(node_with_image, node_modules):
    """Any job seems to fit a pool that was never seen."""
    node = node_with_image(node__labels="zone=mars", node__slots=1, **LOCAL)
    node.cli("scale", "gpu", "--max", "3")
    apply(node, "mars", "sleep 600", require=["zone=mars"], grace="0s")
    apply(node, "train", "true", require=["pool=gpu"])
    for job in "mars", "mars", "mars", "train":
        submit(node, job)
    await_pool(node, "gpu",
               why="1 run waits, of job 'train'; one machine first, to measure the pool")
    visit(node_modules, "the_reason_of_a_pool", f"http://{node.addr}", None)


@needs_browser
def test_the_dashboard_shows_the_pools(head, add_runner, node_modules):
    add_runner("spot-1", "spot", node__price="0.04")
    head.cli("scale", "gpu", "--max", "3")
    apply(head, "train", "true", require=["pool=gpu"])
    submit(head, "train")
    visit(node_modules, "pools", f"http://{head.addr}", None)
