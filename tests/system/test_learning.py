"""Placement learns from untidy jobs: sizes, edits, quotas, crowds, timeouts and failures.

Node n0 has this machine's processor. The others hide its AES instructions, so they are of another
class. A job plays a slow processor by its node's name."""
import json
import os
import re
import subprocess
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

import pytest

import faults
import tiny_image
from cluster import await_formed
from conftest import IMAGE, free_port, wait_until
from faults import shell, trigger
from members import wait_states

MIB = 1024 * 1024
ON_N0 = '[ "$AGENT_NODE" = n0 ]'
SPIN = "awk \"BEGIN { for (i = 0; i < $n; i++) s += i }\""


class Cluster:
    def __init__(self, nodes):
        self.nodes = nodes

    def __getitem__(self, i):
        return self.nodes[i]

    def get(self, at, path):
        return self[at].http("GET", path).json()

    def job(self, name, script, **fields):
        r = self[0].http("PUT", f"/v1/jobs/{name}", dict(shell(script), **fields))
        assert r.status in (200, 201), r.body
        revision = r.json()["revision"]
        wait_until("every node has the document", lambda: all(
            n.http("GET", f"/v1/jobs/{name}").json().get("revision") == revision
            for n in self.nodes))

    def run(self, at, job, payload=b""):
        return self[at].wait_run(trigger(self[at], job, payload))

    def burst(self, at, job, count):
        return [self[at].wait_run(r) for r in [trigger(self[at], job) for _ in range(count)]]


@pytest.fixture
def masked_cluster(make_node, image_tar):
    def make(count, prices=None):
        seed = f"127.0.0.1:{free_port()}"
        first, others = {"gossip__listen": seed}, {"node__capabilities_mask": "cpu-cpuid.AESNI"}
        c = Cluster([make_node(node__name=f"n{i}", gossip__join=seed, **(others if i else first),
                               **({"node__price": prices[i]} if prices else {}))
                     for i in range(count)])
        await_formed(c.nodes)
        for node in c.nodes:
            node.cli("push", image_tar)
        if count > 1 and len({n["class"] for n in c.get(0, "/v1/nodes")["nodes"]}) == 1:
            pytest.skip("this machine's processor has no AES instructions to hide")
        for i in range(count):
            c.job(f"warm{i}", "true", require=[f"node.name=n{i}"])
            assert c.run(i, f"warm{i}")["state"] == "succeeded"

        def warm_everywhere(node):
            seen = node.http("GET", "/v1/jobs/warm0/placement").json()["candidates"]
            return len(seen) == count and all(x["image_warm"] for x in seen)
        wait_until("no node has a cold start left", lambda: all(map(warm_everywhere, c.nodes)))
        return c
    return make


def where(runs):
    """The digit of each run's node, or x for a run that did not succeed."""
    return "".join(r["node"][1] if r["state"] == "succeeded" else "x" for r in runs)


@pytest.mark.speed
def test_a_job_that_uses_up_its_cpus_learns_where_it_is_fast(masked_cluster):
    c = masked_cluster(2)
    c.job("bound", f"n=160000; {ON_N0} || n=20000; {SPIN}", cpus=0.1)
    on = where([c.run(0, "bound") for _ in range(24)])
    assert on[12:].count("1") >= 10, on


@pytest.mark.speed
def test_edits_keep_what_was_learned(masked_cluster):
    """A label keeps the variant. A variable makes a new one, which leans on the earlier ones."""
    c = masked_cluster(2)

    def edited(field):
        runs = []
        for i in range(24):
            c.job(field, f"{ON_N0} && sleep 0.5; sleep 0.1", **{field: {"build": str(i)}})
            runs.append(c.run(1, field))
        return where(runs)
    with ThreadPoolExecutor() as pool:
        for on in pool.map(edited, ("labels", "env")):
            assert on[12:].count("1") >= 11, on
    rows = c.get(1, "/v1/table?type=profile")["rows"]
    assert 0 < sum(r["key"].endswith("/n1/env") and not r.get("deleted") for r in rows) <= 12


@pytest.mark.speed
def test_other_jobs_do_not_keep_a_job_from_its_best_node(masked_cluster):
    c = masked_cluster(2)

    def play(name, script, count):
        c.job(name, script)
        return where([c.run(1, name) for _ in range(count)])
    with ThreadPoolExecutor(16) as pool:
        usual, odd = (f"{ON_N0} {word} sleep 0.45; sleep 0.15" for word in ("||", "&&"))
        list(pool.map(lambda i: play(f"usual{i}", usual, 26), range(16)))
        wait_until("n1 knows all their runs", lambda: sum(
            p["runs"] == 26 for p in c.get(1, "/v1/profiles")["profiles"]) == 16, 60)
        for on in pool.map(lambda i: play(f"odd{i}", odd, 30), range(3)):
            assert on[15:].count("1") >= 13, on


@pytest.mark.speed
def test_large_payloads_on_one_of_two_equal_nodes_are_no_saving(masked_cluster):
    c = masked_cluster(2)
    c.job("sum", "sha256sum")
    spec = json.dumps({"require": ["node.name=n1"]})
    at_n1 = "/v1/jobs/sum/runs?spec=" + urllib.parse.quote(spec)
    for i in range(100):
        if i % 5 == 0:
            c[1].wait_run(c[1].http("POST", at_n1, bytes(4 * MIB)).json()["id"])
        else:
            c.run(0, "sum", bytes(MIB // 16))
    wait_until("n0 knows all runs", lambda: c.get(0, "/v1/profiles/sum")["runs"] == 100, 60)
    assert c.get(0, "/v1/status")["cluster"]["savings"] is None
    assert b"saved" not in c[0].cli("status").stdout
    advice = c[0].cli("advise").stdout
    assert b"set node.price" in advice and b"COST" not in advice, advice


def test_advice_follows_the_prices(masked_cluster):
    c = masked_cluster(2, prices=("0.25", "25"))
    c.job("spin", f"n=20000; {SPIN}", memory="1GiB")
    for i in range(24):
        spec = urllib.parse.quote(json.dumps({"require": [f"node.name=n{i % 2}"]}))
        c[0].wait_run(c[0].http("POST", f"/v1/jobs/spin/runs?spec={spec}", b"").json()["id"])
    wait_until("n0 has the memory of n1's runs", lambda: c.get(0, "/v1/advice")["oversized"], 60)
    said = c.get(0, "/v1/advice")
    assert [(x["job"], x["field"]) for x in said["oversized"]] == [("spin", "memory")]

    def changes():
        return {x["action"]: x for x in c.get(0, "/v1/advice")["changes"]}
    assert set(changes()) == {"add", "keep"} and changes()["keep"]["needed_by"] == "warm1"
    assert c[0].http("DELETE", "/v1/jobs/warm1").status in (200, 204)
    assert changes()["retire"]["class"] == c.get(0, "/v1/nodes/n1")["class"]
    text = c[0].cli("advise").stdout
    assert b"COST/1000 RUNS" in text and b"Retire or replace nodes like n1" in text, text
    assert b"spin asks for 1024 MiB" in text, text
    assert json.loads(c[0].cli("advise", "-o", "json").stdout)["jobs"] == 1


@pytest.mark.speed
def test_a_slower_image_is_named(masked_cluster, tmp_path):
    c = masked_cluster(1)
    tiny_image.write_docker_save(str(tmp_path / "slow.tar"), "lab/slow:1",
                                 config={"Env": ["PATH=/bin", "PAUSE=1"]})
    c[0].cli("push", tmp_path / "slow.tar")
    for image in (IMAGE, "lab/slow:1"):
        c.job("j", "sleep ${PAUSE:-0.05}", image=image)
        assert where(c.burst(0, "j", 8)) == "0" * 8
        assert ("slower_image" in c.get(0, "/v1/profiles/j")) == (image != IMAGE)
    assert b"times as long" in c[0].cli("profile", "j").stdout


@pytest.mark.speed
def test_a_crowded_node_does_not_make_a_job_look_light(masked_cluster):
    cpus = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(cpus)})
    try:
        c = masked_cluster(1)
    finally:
        os.sched_setaffinity(0, cpus)
    c.job("spin", f"n=150000; {SPIN}")
    assert where(c.burst(0, "spin", 16)) == "0" * 16
    limits = c.run(0, "spin")["limits"]
    assert limits["cpus_reserved"] >= 0.6, limits


@pytest.mark.speed
def test_timeouts_count_against_the_slow_node(masked_cluster):
    c = masked_cluster(2)
    c.job("t", f"read s; {ON_N0} && sleep $s && sleep $s && sleep $s; sleep $s",
          timeout="700ms", grace="100ms")
    on = where([c.run(0, "t", b"0.3" if i % 2 else b"0.025") for i in range(60)])
    assert on.count("x") <= 13, on  # of 30 long runs; 4 in the mean


@pytest.mark.speed
def test_a_node_that_fails_every_run_gets_few_of_a_burst(masked_cluster):
    c = masked_cluster(3)
    for name in ("one", "two", "three"):
        c.job(name, '[ "$AGENT_NODE" = n0 ] && exit 1; sleep 0.5')
        assert b"several jobs fail" not in c[1].cli("status").stdout
        on = where(c.burst(0, name, 40))
        # The node has room for the first runs before any has ended.
        assert 3 <= on.count("x") <= c.get(0, "/v1/nodes/n0")["slots"] + 4, on
    wait_until("every node says so", lambda: b"n0: several jobs fail" in c[1].cli("status").stdout)


def test_one_illegal_instruction_keeps_a_job_from_its_class(masked_cluster):
    c = masked_cluster(3)
    script = f"{ON_N0} || kill -ILL $$"
    c.job("ill", script)
    runs = [c.run((i + 1) % 3, "ill") for i in range(12)]
    assert where(runs) == "0" * 12 and 1 <= sum(r["attempt"] - 1 for r in runs) <= 2, runs
    assert re.search(rb"; [12] illegal instruction", c[1].cli("profile", "ill").stdout)
    assert b"illegal instruction there" in c[1].cli("explain", "--job", "ill").stdout
    # Neither an edit of a label nor a restart makes it forget; another program gets a new try.
    c.job("ill", script, labels={"build": "2"})
    assert c[1].stop() == 0
    c[1].start()
    wait_states(c[1], {"n0": "alive"})
    wait_until("n1 would send the job to n0",
               lambda: c.get(1, "/v1/jobs/ill/placement")["node"] == "n0")
    c.job("ill", "true")
    assert b"illegal instruction there" not in c[1].cli("explain", "--job", "ill").stdout


def test_a_job_that_may_run_only_once_is_not_repeated_for_it(masked_cluster):
    c = masked_cluster(2)
    c.job("once", "kill -ILL $$", retries={"max": 0})
    c.job("everywhere", "kill -ILL $$")
    assert c.run(0, "once")["attempt"] == 1
    assert [c.run(0, "everywhere")["attempt"] for _ in range(2)] == [2, 1]


@pytest.mark.speed
def test_a_node_that_has_recovered_gets_runs_again(masked_cluster):
    c = masked_cluster(2)
    c.job("j", f"{ON_N0} || exec sleep 0.15; read s; sleep $s")
    well = where([c.run(0, "j", b"0.1") for _ in range(20)])
    slow = where([c.run(0, "j", b"0.5") for _ in range(40)])
    assert well[10:].count("0") >= 6 and slow[20:].count("1") >= 13, (well, slow)
    again = ""
    while not again.endswith("0" * 8):
        again += where([c.run(0, "j", b"0.1")])
        assert len(again) < 200, again


def test_a_moved_tag_is_another_variant(node_with_image, tmp_path):
    node = node_with_image()
    faults.put_job(node, "j", shell("true"))
    node.wait_run(trigger(node, "j"))
    (tmp_path / "note").write_text("2")
    tar = subprocess.run(["tar", "-c", "-C", "/", "bin/busybox", "-C", tmp_path, "note"],
                         capture_output=True, check=True).stdout
    node.cli("push", "-", IMAGE, stdin=tar)
    node.wait_run(trigger(node, "j"))
    rows = node.http("GET", "/v1/table?type=profile").json()["rows"]
    assert sum(r["key"].endswith("/j") for r in rows) == 2
