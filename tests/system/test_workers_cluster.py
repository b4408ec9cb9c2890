"""Workers in a cluster of three: one node accepts, another has the worker, all can tell; and
parts of nodes are killed. WORKER_KILLS=100 is the long form, WORKER_SEED repeats one."""
import base64
import os
import random
import re
import shutil
import threading
import time

import pytest

import faults
from cluster import NAMES, Cluster
from conftest import ENDED, let_in, wait_until
from worker_jobs import Job, Run, as_uuid, await_pause, finish, image_on, numbered, restart, spec

pytestmark = pytest.mark.timeout(180)

AGAIN = {"max": 100, "delay": "0s", "budget": 1}


@pytest.fixture(scope="module")
def three(tmp_path_factory):
    key = let_in(tmp_path_factory.mktemp("key")) / "key"
    key.write_bytes(base64.b64encode(os.urandom(32)))
    key.chmod(0o400)
    shutil.chown(key, "nobody")
    c = Cluster(secrets__key_file=key)
    try:
        yield c
    finally:
        c.close()


def start_stopped_nodes(nodes):
    """All at once, because the others wait for the node that stopped last."""
    stopped = [node.start(wait=False) for node in nodes if node.process.poll() is not None]
    for node in stopped:
        node.wait_ready()
    nodes.whole()


@pytest.fixture
def cluster(three):
    """It is whole again, whatever the last test did to it."""
    start_stopped_nodes(three)
    return three


@pytest.fixture
def job(cluster):
    """job(kind, on, ...): gamma accepts the runs, and they may go to the nodes that `on` says."""
    made = []

    def make(kind="python", on=None, **fields):
        for name in NAMES:
            if on != "=beta" or name != "alpha":
                image_on(cluster[name], kind)
        j = Job(cluster["gamma"], kind, require=[f"node.name{on}"] if on else [], **fields)
        made.append(j)
        cluster.knows(j.name)
        wait_until("all nodes are candidates", lambda: len(j.node.http(
            "GET", f"/v1/jobs/{j.name}/placement").json().get("candidates", [])) == len(NAMES))
        return j
    yield make
    start_stopped_nodes(cluster)
    for j in made:
        j.remove()


def busy(cluster, j, **orders):
    """It returns a run whose handler pauses, and the node where it does."""
    before = set(faults.pausing(cluster))
    run = j.start(pause=True, **orders)
    (pid,) = wait_until("the handler pauses", lambda: set(faults.pausing(cluster)) - before)
    return run, next(node for node in cluster if faults.in_groups_of(node, pid))


@pytest.mark.parametrize("kind", ("python", "cpp", "node", "http"))
def test_a_worker_takes_the_runs_of_another_node(cluster, job, kind):
    j = job(kind, "=beta")
    first, failed, third = j.call(lines=1000), j.call(throw="no"), j.call(exit=3)
    assert (first["node"], first["entry_node"], first["start_kind"]) == ("beta", "gamma", "worker")
    assert [r["worker"] for r in (first, failed, third)] == \
        [{"id": first.worker, "run": n} for n in (1, 2, 3)]
    assert failed["detail"].startswith("HTTP 500" if kind == "http" else "Error: no")
    assert (failed.end, third.end) == (("failed", "exit", 1), ("failed", "exit", 3))
    for node in cluster:
        run = Run(node, node.wait_run(first["id"]))
        assert (run.answer["count"], run.log) == (1, numbered("line", 1000))
        assert kind == "http" or run.answer["id"] == as_uuid(run["id"])


def test_large_payloads_and_answers_go_through(job):
    data = os.urandom(6_000_000)
    assert job(on="=alpha", env={"ECHO": "1"}).call(data).output == data


def test_every_node_knows_every_worker(cluster, job):
    j = job(on="=beta")
    worker = j.call().worker
    assert j.worker_log(worker) == "init\n"
    for node in cluster:
        for query, found in (("", [worker]), ("&node=beta", [worker]), ("&node=alpha", [])):
            listed = node.http("GET", f"/v1/workers?job={j.name}{query}").json()["workers"]
            assert [w["id"] for w in listed] == found
        assert node.http("GET", f"/v1/workers/{worker}").json()["node"] == "beta"
        assert node.http("GET", f"/v1/workers/{worker}/logs").body == b"init\n"
    j.stop(worker)
    assert j.why_ended(worker) == "asked"


def test_a_timeout_and_a_cancel_reach_the_worker(cluster, job):
    j = job(on="=alpha")
    run, _ = busy(cluster, j)
    worker = j.worker_of(run)
    cluster["beta"].http("POST", f"/v1/runs/{run}/cancel")
    assert (j.result(run)["state"], j.why_ended(worker)) == ("cancelled", "cancelled")
    j.apply(timeout="300ms")
    assert j.call(pause=True).end == ("timed_out", "timeout", 124)


def test_another_attempt_goes_to_another_node(cluster, job):
    j = job(on="!=gamma", retries={"max": 1, "delay": "0s"})
    run = j.call(throw="everywhere")
    assert sorted(a["node"] for a in run["attempts"]) == ["alpha", "beta"], run
    run = j.call(throw="here", fail_on="alpha")
    assert (run["state"], run["node"]) == ("succeeded", "beta")


def test_an_init_that_fails_is_tried_elsewhere(job):
    j = job(on="!=gamma", init={"throw": "not here", "fail_on": "alpha"},
            prefer=["node.name=alpha"], retries={"max": 1, "delay": "0s"})
    run = j.call()
    assert (run["state"], run["node"], run["attempt"]) == ("succeeded", "beta", 2), run
    assert "not here" in run["attempts"][0]["detail"]


def test_runs_go_where_a_worker_is_idle(job):
    """Its start takes long, and the node that accepts has none."""
    j = job(init={"sleep": 1})
    first = j.call(query=spec(require=["node.name=beta"]))
    wait_until("gamma would choose beta", lambda: j.node.http(
        "GET", f"/v1/jobs/{j.name}/placement").json()["node"] == "beta", 20, 0.1)
    workers = [j.call().worker for _ in range(20)]
    assert workers.count(first.worker) > 10, workers  # placement may try other nodes, too


def test_a_new_revision_and_a_new_secret_reach_every_worker(cluster, job):
    cluster["alpha"].cli("secret", "set", "db", stdin=b"old")
    j = job(secrets={"db": {"env": "DB"}})

    def everywhere():
        return [j.call(query=spec(require=[f"node.name={name}"])) for name in NAMES]
    wait_until("all have the secret", lambda: all(
        b'"db"' in node.http("GET", "/v1/secrets").body for node in cluster))
    first = everywhere()
    faults.put_job(cluster["alpha"], j.name, {**j.document, "env": {"V": "2"}})
    assert [j.why_ended(r.worker) for r in first] == ["revision"] * 3
    second = everywhere()
    assert [(r.answer["env"]["V"], r.answer["env"]["DB"]) for r in second] == [("2", "old")] * 3
    cluster["alpha"].cli("secret", "set", "db", stdin=b"new")
    wait_until("every node uses the new secret",
               lambda: [r.answer["env"]["DB"] for r in everywhere()] == ["new"] * 3, 20, 0.1)
    assert [j.why_ended(r.worker) for r in second] == ["revision"] * 3


def test_a_node_that_drains_ends_its_workers(cluster, job):
    j = job(on="!=gamma")
    run, node = busy(cluster, j, n=1)
    name, worker = node.settings["node.name"], j.worker_of(run)
    idle = j.call(query=spec(require=[f"node.name={name}"])).worker
    try:
        assert node.http("POST", f"/v1/nodes/{name}/drain", {"draining": True}).status == 200
        assert j.why_ended(idle) == "drain"
        assert j.call()["node"] != name
        assert finish(cluster, j.node, run)[0].worker == worker
        assert j.why_ended(worker) == "drain"
    finally:
        node.http("POST", f"/v1/nodes/{name}/drain", {"draining": False})


def test_a_batch_flows_through_the_workers_of_all_nodes(cluster, job):
    j = job("cpp")
    answers = j.batch_answers(j.batch({"n": n, "sleep": 0.01} for n in range(150)))
    assert [a["n"] for a in answers] == list(range(150))
    workers = j.workers(ended=True)
    assert sum(w["runs"] for w in workers) == 150 and len(workers) <= 12, workers


@pytest.mark.parametrize("victim, kill", [
    ("beta", faults.kill_agent), ("beta", faults.kill_launcher), ("gamma", faults.kill_both)],
    ids=["executor's agent", "executor's launcher", "owner"])
def test_busy_workers_outlive_a_kill(cluster, job, victim, kill):
    jobs = [job(kind, "=beta") for kind in ("cpp", "node")]
    runs = [j.start(pause=True, n=n) for n, j in enumerate(jobs)]
    await_pause(cluster, 2)
    restart(cluster[victim], kill)
    assert [r.answer["n"] for r in finish(cluster, cluster["gamma"], *runs)] == [0, 1]
    assert [j.call(n=7).answer["n"] for j in jobs] == [7, 7]


def test_the_node_of_a_busy_worker_dies(cluster, job):
    j = job(on="!=gamma", retries={"max": 1, "delay": "0s"})
    run, dead = busy(cluster, j, n=1)
    name = dead.settings["node.name"]
    cluster.kill(name)
    others = [node for node in cluster if node is not dead]
    (ended,) = finish(others, j.node, run)
    assert ended.answer["n"] == 1 and ended["node"] != name
    assert name not in [w["node"] for w in j.workers()]
    output = ended.output
    dead.start()  # its worker still has the run, and answers too late
    finish(cluster, j.node, run)
    cluster.whole()
    wait_until("no worker is busy", lambda: all(w["state"] != "busy" for w in j.workers()))
    assert (j.node.run(run), ended.output) == (dict(ended), output)


def test_the_owner_of_a_busy_workers_run_dies(cluster, job):
    j = job(on="=beta", retries={"max": 1, "delay": "0s"})
    run, _ = busy(cluster, j, n=1)
    cluster.kill("gamma")
    (ended,) = finish(cluster, cluster["alpha"], run)
    assert ended.answer["n"] == 1 and ended["epoch"] == 2


class Caller(threading.Thread):
    """It submits to one node all the time, each run with a key, and keeps what was accepted."""

    def __init__(self, node, jobs, first):
        super().__init__(daemon=True)
        self.node, self.jobs, self.n = node, jobs, first
        self.accepted, self.error, self.enough = {}, None, threading.Event()

    def run(self):
        try:
            while not self.enough.wait(0.04):
                self.n += 1
                name = self.jobs[self.n % len(self.jobs)].name
                payload = b'{"n": %d, "sleep": 0.04, "lines": 3, "tag": "t%d"}' % (self.n, self.n)
                run = faults.trigger(self.node, name, payload, key=f"{name}-{self.n}", tries=1200)
                self.accepted[run] = self.n
        except Exception as e:
            self.error = e


def look(callers, ends, newest=0):
    """It notes how the newest runs, or all, have ended: what was told once must stay."""
    for caller in callers:
        for run in list(caller.accepted)[-newest:]:
            record = caller.node.http("GET", f"/v1/runs/{run}").json()
            if record.get("state") in ENDED:
                end = [record.get(k) for k in ("state", "attempt", "node", "worker", "ended_at")]
                assert ends.setdefault(run, end) == end, record


@pytest.mark.timeout(900)
def test_no_run_is_lost_or_ends_twice_under_kills(cluster, job):
    seed = int(os.environ.get("WORKER_SEED", 0)) or random.SystemRandom().randrange(1, 2**31)
    kills = int(os.environ.get("WORKER_KILLS", 6))
    print(f"WORKER_SEED={seed} WORKER_KILLS={kills}")
    chance = random.Random(seed)
    jobs = [job(kind, retries=AGAIN) for kind in ("cpp", "python", "http")]
    jobs.append(job("node", "=beta", retries=AGAIN))  # its image is large
    callers = [Caller(cluster[name], jobs, n * 1_000_000) for n, name in enumerate(NAMES[1:])]
    ends = {}
    for caller in callers:
        caller.start()
    try:
        for _ in range(kills):
            time.sleep(0.1 + chance.random() * 0.5)
            look(callers, ends, 30)
            restart(cluster[chance.choice(NAMES)], chance.choice(
                [faults.kill_agent, faults.kill_launcher, faults.kill_all_but_sandboxes]))
    finally:
        for caller in callers:
            caller.enough.set()
    again, incomplete = 0, []
    for caller in callers:
        caller.join(120)
        assert not caller.is_alive() and caller.error is None, caller.error
        for run, n in caller.accepted.items():
            ended = Run(caller.node, caller.node.wait_run(run, 120))
            assert ended.answer["n"] == n
            # A client may add complaints of its own, but no other run's line is there.
            lines = "".join(re.findall(r"^t\d+ .*\n", ended.log, re.M))
            if lines != numbered(f"t{n}", 3) or not ended["node"] or "worker" not in ended:
                incomplete.append(f"{n}: {ended.log!r} {ended}")
            again += ended["attempt"] > 1
    look(callers, ends)
    print(f"{len(ends)} runs, {again} of them executed again")
    assert len(ends) == sum(len(caller.accepted) for caller in callers) > kills
    assert not incomplete, "\n".join(incomplete)
    for node in cluster:
        assert node.stop() == 0
        faults.assert_nothing_left(node)
