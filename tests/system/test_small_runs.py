"""A small run is rows in the store: it waits for the disk twice and leaves no file. Its bytes are
read back as those of a large run are."""
import base64
import collections
import contextlib
import itertools
import math
import os
import pathlib
import re
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from cluster import Cluster
from hashlib import sha256

import pytest

import faults
import growth
from conftest import Node, proc_status, wait_until
from members import metric
from small_runs import (KIB, KINDS, LIMIT, LINE, SIZES, Runs, assert_bytes, assert_log, payload_of,
                        put, read, same)
from test_cluster import own_cluster  # noqa: F401 (a fixture)
from test_replicas import copies, rows

PAYLOAD = b'{"a": "small payload"}'
WAIT = {"Prefer": "wait=60", "Accept": "text/plain"}
NUMBER = itertools.count()
OWNER_WRITES_AFTER, REPLICA_HEARS_AFTER = 0.05, 0.02  # STORE_LAZY_MS; LATE_MS of uv_send.c


@pytest.fixture(scope="module")
def alone(image_tar):
    with contextlib.closing(Node()) as node:
        node.start().cli("push", image_tar)
        yield node


@pytest.fixture(scope="module")
def pair(image_tar):
    """The node "owner" accepts runs, and "peer" is their replica. Each has unpacked both images."""
    with contextlib.closing(Cluster(("owner", "peer"), node__slots="auto")) as c:
        nodes = list(c.ready(image_tar, c.nodes))
        for job in everywhere(nodes):
            call(nodes[0], job)
        yield nodes


def job_at(nodes, kind, where=None, env=None, **fields):
    if where:
        fields["require"] = [f"node.name={where}"]
    return put(nodes, f"{kind}-{next(NUMBER)}", kind, env, **fields)


def everywhere(nodes, env=None, **fields):
    """Jobs of both kinds, for each node of the pair."""
    return [job_at(nodes, kind, where, env, **fields)
            for kind in KINDS for where in ("owner", "peer")]


def call(node, job, payload=PAYLOAD):
    """Waits for a run's output, and returns its id."""
    r = node.http("POST", f"/v1/jobs/{job}/runs", payload, WAIT)
    assert (r.status, r.body) == (200, payload)
    return r.headers["Agent-Run"]


def accepted(r):
    assert r.status == 202, r.body
    return r.json()["id"]


# ---- syncs ----

@contextlib.contextmanager
def traced(nodes, folder):
    """Afterwards the list has (time, file) for each sync of the agent processes and launchers."""
    if not shutil.which("strace") or subprocess.run(["strace", "-o/dev/null", "true"]).returncode:
        pytest.skip("strace does not work here")
    syncs, tracers = [], {}
    try:
        for node in nodes:
            agent = node.agent_pid()
            # The launcher has a single thread, and -f would follow it into sandboxes.
            for pid, threads in ((agent, ["-f"]), (node.process.pid, [])):
                tracers[pid] = subprocess.Popen(
                    ["strace", *threads, "-qq", "-ttt", "-y", "-o", folder / str(pid),
                     "-p", str(pid), "-e", "trace=fsync,fdatasync,syncfs,sync"])
                wait_until("strace has attached to every thread", lambda pid=pid: all(
                    proc_status(thread).get("TracerPid") != "0"
                    for thread in os.listdir(f"/proc/{pid}/task")))
        yield syncs
    finally:
        for tracer in tracers.values():
            tracer.terminate()
            tracer.wait()
    for pid in tracers:
        for at, path in re.findall(r"(\d+\.\d+) \w*sync\w*\((?:\d+<([^>]*))?",
                                   (folder / str(pid)).read_text()):
            syncs.append((float(at), path))


def syncs_of_a_call(nodes, job, folder, calls=16):
    """{file: count}; all but the databases count as one file of their node. Gossip, retention and
    checkpoints add syncs to some calls, so each count is the lower quartile over the calls.
    Also returns how long the calls took, by the same measure."""
    took = []

    def once():
        began = time.monotonic()
        call(nodes[0], job)
        took.append(time.monotonic() - began)
        faults.await_copied_ends(*nodes[1:])
        time.sleep(0.02)  # what follows the answer counts for this call
        return time.time()
    once()
    with traced(nodes, folder) as syncs:
        times = [once() for _ in range(calls + 1)]
    counts = collections.defaultdict(lambda: [0] * calls)
    for at, path in syncs:
        node = next((i for i, n in enumerate(nodes) if path.startswith(str(n.data))), "?")
        name = pathlib.Path(path).name if re.search(r"/db/\w+\.db(-wal)?$", path) else "other files"
        for i, (began, ended) in enumerate(itertools.pairwise(times)):
            counts[f"node {node}: {name}"][i] += began <= at < ended
    print(dict(counts))
    return ({name: n for name, each in counts.items() if (n := sorted(each)[calls // 4])},
            sorted(took)[calls // 4])


def states_written(took, after):
    """A run that goes on for `after` seconds has the state written that it has reached by then:
    placed, preparing or running. On a quiet machine no run of these tests lasts that long."""
    return min(3, int(took / after))


@pytest.mark.parametrize("kind", KINDS)
def test_a_small_run_waits_for_the_disk_twice(alone, tmp_path, kind):
    syncs, took = syncs_of_a_call([alone], job_at([alone], kind), tmp_path)
    assert list(syncs) == ["node 0: agent.db-wal"]
    assert 2 <= syncs["node 0: agent.db-wal"] <= 2 + states_written(took, OWNER_WRITES_AFTER)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("where, most", [("owner", 4), ("peer", 5)])
def test_syncs_with_a_replica(pair, tmp_path, kind, where, most):
    syncs, took = syncs_of_a_call(pair, job_at(pair, kind, where), tmp_path)
    assert syncs["node 0: agent.db-wal"] >= 2 and syncs["node 1: agent.db-wal"] >= 1, syncs
    assert sorted(syncs) == ["node 0: agent.db-wal", "node 1: agent.db-wal"]
    states = states_written(took, OWNER_WRITES_AFTER) + states_written(took, REPLICA_HEARS_AFTER)
    assert sum(syncs.values()) <= most + states, syncs


# ---- files ----

def files(node):
    """What lies in the data directory, but for the launcher's slots and spare folders, unpacked
    layers, and the list of members, which a node first writes some seconds after its start."""
    found = set()
    for top, folders, names in os.walk(node.data):
        folders[:] = [f for f in folders if not f.startswith(".spare-")
                      and f"{top}/{f}" not in (f"{node.data}/slots", f"{node.data}/layers")]
        found.update(f"{top}/{name}" for name in folders + names)
    return found - {f"{node.data}/db/members"}


@contextlib.contextmanager
def no_file_left(nodes):
    """A worker has files of its own, which are named after it; a run has none."""
    def left():
        workers = [w["id"] for w in nodes[0].http("GET", "/v1/workers?all=1").json()["workers"]]
        return sorted(f for node in nodes for f in files(node) - before
                      if not any(worker in f for worker in workers))
    before = set().union(*map(files, nodes))
    yield
    faults.await_copied_ends(*nodes[1:])
    try:
        wait_until("no file is left", lambda: not left(), 10, 0.05)
    except AssertionError:
        paths = left()
        topmost = [p for p in paths if os.path.dirname(p) not in paths]
        raise AssertionError("\n".join(["these are left:", *topmost])) from None


def runs_of(node, job):
    return [r["id"] for r in node.http("GET", f"/v1/runs?job={job}").json()["runs"]]


def assert_echoed(nodes, runs, payload=PAYLOAD, attempt=1):
    for run in runs:
        record = nodes[0].wait_run(run)
        assert (record["state"], record["attempt"]) == ("succeeded", attempt), record
        for node in nodes:
            assert [read(node, run, x) for x in ("payload", "output", "logs")] == \
                [payload, payload, LINE]


def by_api(node, job):
    return faults.trigger(node, job, PAYLOAD)


def by_invoke(node, job):
    r = node.http("POST", f"/2015-03-31/functions/{job}/invocations", PAYLOAD)
    assert (r.status, r.body) == (200, PAYLOAD)
    return runs_of(node, job)[0]


def by_hook(node, job):
    def delivered():
        r = node.http("POST", f"/v1/hooks/{job}/in", PAYLOAD, {"Content-Type": "application/json"})
        assert r.status in (200, 202, 404), r.body
        return r.status != 404
    wait_until("the hook is there", delivered)
    return wait_until("the hook has started a run", lambda: runs_of(node, job))[0]


def by_again(node, job):
    return accepted(node.http("POST", f"/v1/runs/{call(node, job)}/again"))


@pytest.mark.parametrize("way", [by_api, call, by_invoke, by_hook, by_again])
def test_no_file_is_left_by_any_way_in(pair, way):
    jobs = everywhere(pair, triggers={"hooks": [{"name": "in", "verify": "none"}]})
    with no_file_left(pair):
        assert_echoed(pair, [way(pair[0], job) for job in jobs])


@pytest.mark.parametrize("kind", KINDS)
def test_no_file_is_left_on_a_single_node(alone, kind):
    job = job_at([alone], kind)
    call(alone, job)
    with no_file_left([alone]):
        assert_echoed([alone], [call(alone, job), by_api(alone, job)])
        full = payload_of(30 * KIB)
        assert_echoed([alone], [call(alone, job, full)], full)


def test_no_file_is_left_by_a_batch(pair):
    owner, jobs, lines = pair[0], everywhere(pair), b"one\ntwo\nthree\n"
    with no_file_left(pair):
        for batch in [accepted(owner.http("POST", f"/v1/jobs/{job}/batches", lines,
                                          {"Content-Type": "text/plain"})) for job in jobs]:
            path = f"/v1/batches/{batch}"
            wait_until("the batch has ended", lambda: owner.http("GET", path).json()["ended_at"])
            assert owner.http("GET", path).json()["state"] == "succeeded"
            assert owner.http("GET", f"{path}/output").body.replace(b"\n", b"") == b"onetwothree"


def test_no_file_is_left_by_a_run_after_another(pair):
    first = job_at(pair, "plain", "peer")
    jobs = everywhere(pair, triggers={"after": [{"job": first, "payload": "output"}]})
    for node in pair:
        wait_until("the node has read the triggers", lambda: node.http(
            "GET", f"/v1/triggers?job={jobs[-1]}").json()["triggers"])
    with no_file_left(pair):
        call(pair[0], first)
        assert_echoed(pair, [wait_until("the next job has a run", lambda: runs_of(pair[0], job))[0]
                             for job in jobs])


def test_no_file_is_left_by_a_one_off_with_its_payload_inline(pair):
    inline = {"payload": PAYLOAD.decode()}, {"payload_base64": base64.b64encode(PAYLOAD).decode()}
    documents = [faults.shell("echo a line >&2; cat", require=[f"node.name={where}"], **payload)
                 for where in ("owner", "peer") for payload in inline]
    with no_file_left(pair):
        assert_echoed(pair, [accepted(pair[0].http("POST", "/v1/runs", d)) for d in documents])


@pytest.mark.parametrize("seconds", ["0.1", "2"])
def test_no_file_is_left_by_a_run_that_takes_a_while(pair, seconds):
    """Its log is written before the wait. In two seconds it is also sampled."""
    jobs = everywhere(pair, {"SLEEP": seconds})
    with no_file_left(pair):
        runs = [by_api(pair[0], job) for job in jobs]
        assert_echoed(pair, runs)
        for run in runs if seconds == "2" else ():
            assert pair[0].http("GET", f"/v1/runs/{run}/samples").json()["samples"]


RETRIED = {"retries": {"max": 1, "delay": "0s"}, "concurrency": 1}


def test_no_file_is_left_by_a_retried_run(pair):
    jobs = everywhere(pair, {"FAIL_FIRST": "1"}, **RETRIED)
    with no_file_left(pair):
        runs = [by_api(pair[0], job) for job in jobs]
        assert_echoed(pair, runs, attempt=2)
        for run in runs:
            assert read(pair[0], run, "logs?attempt=1").startswith(b"first" + LINE)


# ---- reading back ----

def test_all_sizes_are_read_back_at_both_nodes(pair):
    for where in "owner", "peer":
        runs = Runs(pair, f"sizes-{where}", require=[f"node.name={where}"]).submit().wait(pair[0])
        for node in pair:
            runs.assert_whole(node)


@pytest.mark.parametrize("kind", KINDS)
def test_a_caller_that_waits_gets_all_sizes(alone, kind):
    job = job_at([alone], kind)
    for size in SIZES:
        call(alone, job, payload_of(size))


def test_all_sizes_outlast_a_kill_and_a_restore(node_with_image):
    """Runs that have ended, with their earlier attempts, and runs that wait."""
    node = node_with_image()
    ended = Runs([node], "ended").submit().wait(node)
    job = put([node], "retried", "plain", {"FAIL_FIRST": "1", "LOG_PAYLOAD": "1"}, **RETRIED)
    retried = {faults.trigger(node, job, payload): payload for payload in map(payload_of, SIZES)}
    assert {node.wait_run(run)["attempt"] for run in retried} == {2}
    queued = Runs([node], "queued", (1, LIMIT, LIMIT + 1)).tell(node, "pause").submit()

    def assert_whole():
        ended.assert_whole(node)
        for run, payload in retried.items():
            for attempt, text in ("1", b"first" + payload), ("2", payload):
                assert_bytes(node, run, f"output?attempt={attempt}", text)
                assert_log(node, run, text, text, attempt)
    assert_whole()
    faults.kill_both(node)
    node.start()
    assert_whole()
    places = f"--node.data_dir={node.data}", "--node.user=nobody"
    node.cli("backup", node.dir / "backup", "--images", *places)
    node.stop()
    shutil.rmtree(node.data)
    node.cli("restore", node.dir / "backup", *places)
    node.start()
    assert_whole()
    queued.tell(node, "resume").wait(node).assert_whole(node)


def test_the_replica_has_all_sizes_when_the_owner_is_dead(own_cluster):  # noqa: F811
    c = own_cluster(node__slots="auto")
    nodes = owner, *others = list(c)
    ended = Runs(nodes, "ended", require=["node.name=alpha"]).submit().wait(owner)
    faults.await_copied_ends(*others)
    queued = Runs(nodes, "queued", (1, LIMIT, LIMIT + 1)).tell(owner, "pause").submit()
    assert set(queued.expected) <= {run for node in others for run in copies(node)}
    c.kill("alpha")
    ended.assert_whole(others[0], payloads=False)
    for run in queued.expected:
        wait_until("the run is taken over", lambda: others[0].http(
            "GET", f"/v1/runs/{run}").json().get("epoch") == 2, 40)
    queued.tell(others[0], "resume").wait(others[0]).assert_whole(others[0])


def test_followers_get_all_bytes_of_their_run_and_no_others(alone):
    """The folder of a run that has ended serves the next run, while followers come at all moments
    around that end. Every fifth run outgrows the store."""
    script = 'read tag n; for part in 1 2; do seq $n | sed "s/^/$tag out /"; ' \
             'echo $tag log $part >&2; sleep 0.01; done'
    faults.put_job(alone, "followed", faults.shell(script))

    def follow(run, what, delay):
        time.sleep(delay)
        return read(alone, run, f"{what}?follow=1")

    def one(i):
        lines = 2000 if i % 5 == 0 else i
        run = faults.trigger(alone, "followed", b"run%d %d\n" % (i, lines))
        expected = {"output": b"".join(b"run%d out %d\n" % (i, n + 1) for n in range(lines)) * 2,
                    "logs": b"run%d log 1\nrun%d log 2\n" % (i, i)}
        asked = [(what, followers.submit(follow, run, what, ms / 1000))
                 for what in expected for ms in (0, 10 + i % 30, 40 + i % 40)]
        for what, answer in asked:
            same(answer.result(), expected[what], run, what)
    with ThreadPoolExecutor(36) as followers, ThreadPoolExecutor(6) as submitters:
        list(submitters.map(one, range(1, 101)))


# ---- room and traffic ----

def test_retention_gives_the_pages_of_small_runs_back(node):
    def store_bytes():
        """The file's size after the next checkpoint."""
        return math.prod(rows(node, "SELECT * FROM pragma_page_count, pragma_page_size")[0])
    count, payload = 300, payload_of(30 * KIB)
    job = job_at([node], "worker")
    growth.flood(node, [("POST", f"/v1/jobs/{job}/runs", payload, WAIT)] * count, 4)
    bodies = count * 2 * len(payload)
    assert bodies <= growth.store(node)["kept_bytes"] < 1.5 * bodies
    full = store_bytes()
    node.stop()
    node.settings["store.retention"] = "1s"
    node.start()
    wait_until("all runs are forgotten", lambda: growth.store(node)["runs"] == 0, 30, 0.1)
    wait_until("the pages are given back", lambda: store_bytes() < bodies / 10, 30, 0.1)
    node.stop()
    assert sum(f.stat().st_size for f in node.data.glob("db/agent.db*")) < bodies / 10
    assert full >= bodies, "payloads and outputs were not in the store"


def test_a_large_payload_goes_once_to_a_peer_that_is_replica_and_executor(pair):
    def moved():
        """Whether the peer fetches bytes or the owner sends them."""
        return float(metric(pair[0], "agent_http_sent_bytes_total")) + \
            float(metric(pair[1], "agent_http_received_bytes_total"))
    payload = payload_of(8 << 20)
    faults.put_job(pair[0], "digest", faults.shell("sha256sum", require=["node.name=peer"]))
    before = moved()
    run = faults.trigger(pair[0], "digest", payload)
    assert run in copies(pair[1])
    assert pair[0].wait_run(run)["node"] == "peer"
    assert read(pair[0], run, "output").split()[0].decode() == sha256(payload).hexdigest()
    faults.await_copied_ends(pair[1])
    assert round((moved() - before) / len(payload)) == 1
