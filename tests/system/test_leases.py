"""Limits hold in the whole cluster, judged by what the jobs themselves write into a shared volume.

Each execution appends a line when it starts, ten a second while it goes on, and one when it ends.
Two executions overlap if one writes after the other's first line and before its last."""
import collections
import concurrent.futures
import contextlib
import json
import os
import re
import signal
import urllib.parse

import pytest

import faults
from cluster import Cluster
from conftest import let_in, wait_until
from members import states

# The payload is a line of JSON without spaces. An execution ends when its job's gate is open.
WORK = """read -r payload
note() { echo "$1 $AGENT_JOB $AGENT_RUN_ID $AGENT_ATTEMPT $AGENT_NODE ${payload:--}" >> /v/log; }
note start
until sleep 0.1; [ -e "/v/open-$AGENT_JOB" ]; do note beat; done
note end"""
# A kill can cut a write short at a page boundary; the next note then continues that line.
NOTE = re.compile(r"(start|beat|end) (\S+) (\w{26}) (\d+) (\S+) (\S+)$")
Execution = collections.namedtuple("Execution", "job run attempt node payload first last ended")


class Volume:
    def __init__(self, path):
        self.path = let_in(path)
        (path / "log").touch()
        for p in path, path / "log":
            os.chown(p, 5000, 5000)
        self.settings = {"volumes__v": f"{path}, owner=5000:5000", "node__slots": 16,
                         "node__memory": "64GiB", "sandbox__prepared": "none"}

    def open(self, *jobs):
        for job in jobs:
            (self.path / f"open-{job}").touch()

    def executions(self, job):
        """In the order of their starts. first and last are line numbers."""
        seen = {}
        for number, line in enumerate((self.path / "log").read_text().split("\n")[:-1]):
            what, name, run, attempt, node, payload = NOTE.search(line).groups()
            if name == job:
                key = (run, attempt, node)
                first = seen[key].first if key in seen else number
                seen[key] = Execution(name, run, int(attempt), node, payload, first, number,
                                      what == "end")
        return list(seen.values())

    def started(self, job, count=1):
        wait_until(f"{count} executions of '{job}' have started",
                   lambda: len(self.executions(job)) >= count, 60)
        return self.executions(job)

    def ended(self, job, count):
        wait_until(f"{count} executions of '{job}' have ended",
                   lambda: sum(e.ended for e in self.executions(job)) >= count, 60)
        return self.executions(job)


def most_at_once(executions):
    return max(sum(other.first <= e.first <= other.last for other in executions)
               for e in executions)


def apply(node, name, work=WORK, **fields):
    faults.put_job(node, name, faults.shell(work, memory="16MiB",
                                            mounts=[{"volume": "v", "at": "/v"}], **fields))


def submit(node, job, payload=None, **spec):
    query = "?spec=" + urllib.parse.quote(json.dumps(spec)) if spec else ""
    body = json.dumps(payload, separators=(",", ":")) + "\n"
    r = node.http("POST", f"/v1/jobs/{job}/runs{query}", body, {"Accept": "application/json"})
    assert r.status == 202, r.body
    return r.json()["id"]


def let_others_pass(nodes):
    """A run without limits passes through each node: a run that could start has had its turn."""
    for node in nodes:
        run = node.http("POST", "/v1/runs", faults.shell("sleep 0.1")).json()["id"]
        assert node.wait_run(run)["state"] == "succeeded"


def schedule(overlap):
    return {"schedules": [{"run_every": "1s", "overlap": overlap}]}


def let_schedules_fire(node, volume, times=2):
    """Waits for further firings of the job `clock`."""
    volume.started("clock", len(volume.executions("clock")) + times)
    let_others_pass([node])


@contextlib.contextmanager
def cluster_with(volume, image_tar, **settings):
    c = Cluster(**volume.settings, **settings)
    try:
        yield c.ready(image_tar, c.nodes)
    finally:
        c.close()


@pytest.fixture(scope="module")
def volume(tmp_path_factory):
    return Volume(tmp_path_factory.mktemp("volume"))


@pytest.fixture(scope="module")
def cluster(volume, image_tar):
    with cluster_with(volume, image_tar) as c:
        yield c


@pytest.fixture
def nodes(cluster):
    """The shared cluster's nodes. A test's jobs go with the test, and so do their runs."""
    cluster.whole()
    yield list(cluster)
    node = cluster["alpha"]
    for job in node.http("GET", "/v1/jobs?limit=1000").json()["jobs"]:
        node.http("DELETE", f"/v1/jobs/{job['name']}")
        node.http("POST", f"/v1/jobs/{job['name']}/cancel")


def restart(node):
    """As an upgrade does it: the jobs go on."""
    node.process.send_signal(signal.SIGQUIT)
    node.process.wait(30)
    node.start()


def test_runs_start_in_the_order_of_their_acceptance_at_any_node(nodes, volume):
    jobs = [f"order-{k}" for k in range(3)]
    for k, job in enumerate(jobs):
        apply(nodes[0], job, concurrency=1)
        submit(nodes[k], job, 0)
        volume.started(job)
    for i in range(1, 5):
        for k, job in enumerate(jobs):
            submit(nodes[(k - i) % 3], job, i)
        let_others_pass(nodes[:1])
    let_others_pass(nodes)
    volume.open(*jobs)
    for job in jobs:
        executions = volume.ended(job, 5)
        assert [e.payload for e in executions] == list("01234")
        assert most_at_once(executions) == 1


def test_a_limit_for_each_key_is_the_clusters(nodes, volume):
    apply(nodes[0], "keyed", concurrency_per_key=1, profile_key="/customer")
    for node in nodes:
        for customer in "ab":
            submit(node, "keyed", {"customer": customer})
    volume.started("keyed", 2)
    let_others_pass(nodes)
    volume.open("keyed")
    executions = volume.ended("keyed", 6)
    assert most_at_once(executions) == 2
    for payload in {e.payload for e in executions}:
        assert most_at_once([e for e in executions if e.payload == payload]) == 1


def test_a_limit_counts_for_runs_that_waited_before_it_was_applied(nodes, volume):
    apply(nodes[0], "later")
    assert nodes[0].http("POST", "/v1/jobs/later/pause").status == 200
    for node in nodes * 2:
        submit(node, "later")
    apply(nodes[1], "later", concurrency=1)
    assert nodes[2].http("POST", "/v1/jobs/later/resume").status == 200
    volume.started("later")
    let_others_pass(nodes)
    volume.open("later")
    assert most_at_once(volume.ended("later", 6)) == 1


def test_a_limit_holds_beside_many_limited_jobs_with_waiting_runs(nodes, volume):
    for k in range(34):
        apply(nodes[0], f"waits-{k}", concurrency=1)
        for node in nodes:
            submit(node, f"waits-{k}", delay="1h")
    apply(nodes[0], "beside", concurrency=1)
    for node in nodes:
        submit(node, "beside")
    volume.started("beside")
    let_others_pass(nodes)
    volume.open("beside")
    assert most_at_once(volume.ended("beside", 3)) == 1


def test_2000_limited_jobs_on_one_node_keep_their_limits(make_node, image_tar, volume):
    """All have a run that waits; every 250th job executes runs."""
    node = make_node(**volume.settings, log__level="warn")
    node.cli("push", image_tar)
    jobs = [f"many-{k}" for k in range(2000)]

    def add(job):
        apply(node, job, concurrency=1)
        submit(node, job, delay="1h")
    with concurrent.futures.ThreadPoolExecutor(32) as pool:
        list(pool.map(add, jobs))
    busy = jobs[249::250]
    for job in busy * 2:
        submit(node, job)
    for job in busy:
        volume.started(job)
    let_others_pass([node])
    volume.open(*busy)
    assert [most_at_once(volume.ended(job, 2)) for job in busy] == [1] * len(busy)


def test_a_limit_holds_while_every_node_restarts(cluster, nodes, volume):
    jobs = [f"upgrade-{k}" for k in range(4)]
    for k, job in enumerate(jobs):
        apply(nodes[0], job, concurrency=1)
        for i in range(3):
            submit(nodes[(k + i) % 3], job)
    for job in jobs:
        volume.started(job)
    for node in nodes:
        restart(node)
        cluster.whole()
        let_others_pass([node])
    volume.open(*jobs)
    assert [most_at_once(volume.ended(job, 3)) for job in jobs] == [1] * len(jobs)


def test_overlap_holds_through_a_drain_and_a_restart(cluster, nodes, volume):
    alpha, beta, gamma = nodes
    forbidding = [f"forbid-{k}" for k in range(12)]
    replacing = [f"replace-{k}" for k in range(3)]
    volume.open("clock")
    apply(alpha, "clock", triggers=schedule("allow"))
    for job in forbidding:
        apply(alpha, job, triggers=schedule("forbid"))
    for job in replacing:
        apply(alpha, job, triggers=schedule("replace"))
    for job in forbidding + replacing:
        volume.started(job)
    assert alpha.http("POST", "/v1/nodes/alpha/drain", {"draining": True}).status == 200
    let_schedules_fire(gamma, volume)
    assert alpha.http("POST", "/v1/nodes/alpha/drain", {"draining": False}).status == 200
    restart(beta)
    cluster.whole()
    let_schedules_fire(gamma, volume)
    for job in replacing:  # they are still being replaced
        volume.started(job, len(volume.executions(job)) + 1)
    assert [len(volume.executions(job)) for job in forbidding] == [1] * len(forbidding)
    assert [most_at_once(volume.executions(job)) for job in replacing] == [1] * len(replacing)


def test_a_replacing_run_waits_for_the_end_of_the_run_that_it_replaces(nodes, volume):
    alpha = nodes[0]
    apply(alpha, "stubborn", "trap '' TERM\n" + WORK, triggers=schedule("replace"))
    volume.started("stubborn")

    def waiting():
        runs = alpha.http("GET", "/v1/runs?job=stubborn").json()["runs"]
        return [r for r in runs if r.get("waits_for") == "overlap"]
    wait_until("a later run waits", lambda: waiting() or len(volume.executions("stubborn")) > 1)
    volume.open("stubborn")
    assert most_at_once(volume.started("stubborn", 2)) == 1


@contextlib.contextmanager
def stalled(node, observers):
    """The agent stands still, and is taken for dead, while its jobs go on."""
    agent, name = node.agent_pid(), node.settings["node.name"]
    os.kill(agent, signal.SIGSTOP)
    try:
        wait_until(f"{name} is taken for dead",
                   lambda: all(states(other)[name] == "dead" for other in observers), 60)
        yield
    finally:
        os.kill(agent, signal.SIGCONT)


def test_a_stalled_node_keeps_its_permit_within_the_lease(nodes, volume):
    alpha, beta, gamma = nodes
    apply(beta, "stall", concurrency=1)
    submit(beta, "stall", require=["node.name=alpha"])
    volume.started("stall")
    submit(gamma, "stall")
    with stalled(alpha, [beta, gamma]):
        let_others_pass([beta, gamma] * 2)
        assert len(volume.executions("stall")) == 1
    volume.open("stall")
    assert most_at_once(volume.ended("stall", 2)) == 1


def test_an_attempt_that_was_replaced_is_stopped_when_its_node_is_back(tmp_path, image_tar):
    volume = Volume(tmp_path)
    with cluster_with(volume, image_tar, cluster__lease="2s") as c:
        alpha, beta, gamma = c
        apply(beta, "replaced", concurrency=1, prefer=["node.name=alpha"])
        run = submit(beta, "replaced")
        assert volume.started("replaced")[0].node == "alpha"
        with stalled(alpha, [beta, gamma]):
            volume.started("replaced", 2)
        wait_until("the first attempt is stopped", lambda: not faults.sandbox_pids(alpha), 30)
        volume.open("replaced")
        assert beta.wait_run(run)["state"] == "succeeded"
        assert [(e.attempt, e.ended) for e in volume.executions("replaced")] == \
            [(1, False), (2, True)]
