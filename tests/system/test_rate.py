"""Jobs that start so often at most: `rate`, `rate_per_key`."""
import json
import os
import signal
import sqlite3
import threading
import time
from datetime import datetime

import pytest

import patience
from conftest import wait_until
from test_cluster import own_cluster  # noqa: F401 (a fixture)
from test_triggers import put
from test_triggers_cluster import known_everywhere

pytestmark = pytest.mark.timeout(180)


def submit(node, job, payload=b""):
    r = node.http("POST", f"/v1/jobs/{job}/runs", payload)
    assert r.status == 202, r.body
    return r.json()["id"]


def starts(runs):
    """When each attempt of these records started, in seconds."""
    return sorted(datetime.fromisoformat(r["started_at"].replace("Z", "+00:00")).timestamp()
                  for r in runs if r.get("started_at"))


def runs_of(node, job):
    return node.http("GET", f"/v1/runs?job={job}&limit=1000").json()["runs"]


def most_within(times, seconds):
    """The most starts in any window of this length."""
    return max(sum(t <= u < t + seconds for u in times) for t in times)


def test_so_many_starts_in_any_window(node_with_image):
    node = node_with_image(node__slots=8)
    put(node, "sync", "true", rate="5/3s")
    put(node, "other", "true")
    ids = [submit(node, "sync") for _ in range(17)]
    assert node.wait_run(submit(node, "other"))["state"] == "succeeded"
    waits = node.http("GET", f"/v1/runs/{ids[-1]}").json()
    assert waits["state"] == "queued" and waits["detail"].startswith("waits for its rate, ")
    text = node.cli("explain", ids[-1]).stdout.decode()
    assert "the run waits for its rate, " in text, text
    for i in ids:
        assert node.wait_run(i)["state"] == "succeeded"
    times = starts(runs_of(node, "sync"))
    assert len(times) == 17 and most_within(times, 3) == 5
    assert 9 <= times[-1] - times[0] < 11  # nothing is wasted


def test_what_started_counts_after_a_restart(node_with_image):
    node = node_with_image()
    put(node, "sync", "echo again; exit 75", rate="4/10s", retries={"max": 1, "delay": "0s"})
    first = submit(node, "sync")  # two attempts, two starts
    assert node.wait_run(first)["state"] == "failed"
    ids = [submit(node, "sync") for _ in range(2)]
    wait_until("the rate is used up", lambda: "waits for its rate" in (
        node.http("GET", f"/v1/runs/{ids[1]}").json()["detail"] or "") or None)
    node.kill()
    node.start()
    time.sleep(1.5)
    waits = node.http("GET", f"/v1/runs/{ids[1]}").json()
    assert waits["state"] == "queued" and "until the next start" in waits["detail"], waits
    for i in ids:
        assert node.wait_run(i)["state"] == "failed"
    with sqlite3.connect(f"file:{node.data}/db/agent.db?mode=ro", uri=True, timeout=10) as db:
        records = db.execute("SELECT record FROM run UNION ALL SELECT record FROM run_attempt")
        times = starts(json.loads(r) for r, in records)
    assert len(times) == 6 and most_within(times, 10) <= 4


def test_each_key_has_its_own(node_with_image):
    node = node_with_image(node__slots=8)
    put(node, "sync", "true", rate_per_key="2/4s", profile_key="/who")
    keys = [f"k{i}" for i in range(20)]  # more than are learned apart
    ids = {k: [submit(node, "sync", json.dumps({"who": k}).encode()) for _ in range(3)]
           for k in keys}
    began = patience.clock()
    for k in keys:
        for i in ids[k][:2]:
            assert node.wait_run(i)["state"] == "succeeded"
    assert patience.clock() - began < 10  # nobody waits for another
    assert node.wait_run(ids["k19"][2])["state"] == "succeeded"
    for k in keys:
        runs = [node.wait_run(i) for i in ids[k]]
        assert most_within(starts(runs), 4) == 2, k


def test_what_has_no_room_uses_nothing_up(node_with_image):
    node = node_with_image(node__slots=1)
    put(node, "long", "sleep 3")
    put(node, "sync", "true", rate="2/h")
    blocker = submit(node, "long")
    wait_until("it runs", lambda: node.http("GET", f"/v1/runs/{blocker}").json()["started_at"])
    ids = [submit(node, "sync") for _ in range(3)]
    for i in ids[:2]:
        assert node.wait_run(i)["state"] == "succeeded"
    wait_until("the third waits for its rate", lambda: "59m" in (node.run(ids[2])["detail"] or ""))
    waits = node.run(ids[2])
    assert waits["state"] == "queued" and waits["detail"].startswith("waits for its rate, 59m")
    # Another revision has another rate; what started before counts.
    put(node, "sync", "true", rate="3/h")
    assert node.wait_run(ids[2])["state"] == "succeeded"
    last = submit(node, "sync")
    time.sleep(1)
    assert node.http("GET", f"/v1/runs/{last}").json()["state"] == "queued"
    put(node, "sync", "true")
    assert node.wait_run(last)["state"] == "succeeded"


def all_of_batch(node, batch):
    return node.http("GET", f"/v1/runs?batch={batch['id']}&limit=1000").json()["runs"]


def test_a_batch_keeps_to_the_rate(node_with_image):
    node = node_with_image(node__slots=8)
    put(node, "sync", "true", rate="5/4s")
    r = node.http("POST", "/v1/jobs/sync/batches", {"count": 13})
    assert r.status == 202, r.body
    wait_until("some have started", lambda: len(starts(all_of_batch(node, r.json()))) >= 5)
    node.kill()
    node.start()
    alone = node.wait_run(submit(node, "sync"))
    batch = wait_until("it has ended", lambda: (
        b := node.http("GET", f"/v1/batches/{r.json()['id']}").json())["ended_at"] and b, 40, 0.2)
    assert batch["counts"]["succeeded"] == 13
    times = starts([*all_of_batch(node, batch), alone])
    assert len(times) == 14 and most_within(times, 4) <= 5


def test_rates_that_cannot_be(node_with_image):
    node = node_with_image()
    for fields, problem in (({"rate": "0/m"}, "rate: must allow at least 1 start; 'agent pause"),
                            ({"rate": 10}, 'rate: must be a text such as "10/m", not an integer'),
                            ({"rate": "10/fortnight"}, "rate: '10/fortnight' is not a rate"),
                            ({"rate_per_key": "5/s"}, "rate_per_key: needs a profile_key")):
        r = node.http("PUT", "/v1/jobs/sync", {"image": "lab/busybox:1", **fields})
        assert r.status == 422 and problem in r.json()["detail"], r.body
    job = put(node, "sync", rate="60/60s")
    assert job["rate"] == "60/m"


JOBS = ["sync-4", "sync-5", "sync-6"]  # alpha, beta and gamma coordinate them


def all_starts(cluster, job):
    """Of every attempt, also on the disks of nodes that are gone."""
    found = {}
    for node in cluster:
        with sqlite3.connect(f"file:{node.data}/db/agent.db?mode=ro", uri=True, timeout=10) as db:
            for text, in db.execute("SELECT record FROM run UNION ALL SELECT record FROM "
                                    "run_attempt UNION ALL SELECT record FROM copy"):
                r = json.loads(text)
                if r["job"] == job and r.get("started_at"):
                    found[r["id"], r["attempt"], r["started_at"]] = r
    return starts(found.values())


def submit_at_all(nodes, job, each):
    threads = [threading.Thread(target=lambda n=n: [submit(n, job) for _ in range(each)])
               for n in nodes]
    for t in threads:
        t.start()
    for t in threads:
        t.join()


def test_a_rate_is_the_clusters(own_cluster):  # noqa: F811
    c = own_cluster()
    put(c["alpha"], "sync", "true", rate="6/4s")
    known_everywhere(c, "sync")
    submit_at_all(c, "sync", 8)
    wait_until("all have started", lambda: len(all_starts(c, "sync")) == 24, 40, 0.5)
    times = all_starts(c, "sync")
    assert most_within(times, 4) <= 6
    assert times[-1] - times[0] < 20  # 12 s are the least


def test_a_keys_rate_is_the_clusters(own_cluster):  # noqa: F811
    a, b, _ = c = own_cluster()
    put(a, "sync", "true", rate_per_key="1/h", profile_key="/who")
    known_everywhere(c, "sync")
    keys = [f"k{i}" for i in range(6)]

    def call(node, key):
        return submit(node, "sync", json.dumps({"who": key}).encode())

    def wait_for_their_rate(runs):
        wait_until("they wait for their rate", lambda: all(
            "waits for its rate" in (b.run(run)["detail"] or "") for run in runs), 40, 0.1)
    for key in keys:
        assert a.wait_run(call(a, key))["state"] == "succeeded"
    wait_for_their_rate([call(b, key) for key in keys])
    c.kill("gamma")
    wait_for_their_rate([call(b, key) for key in keys])
    assert b.wait_run(call(b, "new"))["state"] == "succeeded"
    assert len(all_starts(c, "sync")) == len(keys) + 1


def test_the_coordinator_dies_within_its_period(own_cluster):  # noqa: F811
    c = own_cluster()
    for job in JOBS:
        put(c["alpha"], job, "true", rate="2/8s")
        submit_at_all(c, job, 2)

    def have_started(count):
        return all(len(all_starts(c, job)) >= count for job in JOBS)
    wait_until("some have started", lambda: have_started(2), 20, 0.1)
    time.sleep(0.5)
    c["gamma"].kill()
    wait_until("others go on", lambda: have_started(4), 60, 0.5)
    c["gamma"].start()
    wait_until("all have started", lambda: have_started(6), 60, 0.5)
    assert [most_within(all_starts(c, job), 8) for job in JOBS] == [2] * len(JOBS)


def test_no_coordinator_no_start(own_cluster):  # noqa: F811
    a, _, silent = own_cluster(gossip__profile="lan")
    for job in JOBS:
        put(a, job, "true", rate="1/s")
    runs = [[submit(a, job) for _ in range(5)][-1] for job in JOBS]
    agent = silent.agent_pid()
    os.kill(agent, signal.SIGSTOP)  # it is a member until the others give it up
    try:
        runs += [submit(a, job) for job in JOBS]
        why = "node 'gamma', its job's coordinator, has not answered"
        run = wait_until("a run says why", lambda: next(
            (r for r in runs if why in (a.run(r)["detail"] or "")), None))
        assert a.run(run)["waits_for"] == "coordinator"
        assert b"has not answered" in a.cli("explain", run).stdout
        assert a.wait_run(run)["state"] == "succeeded"  # a rate waits for no lease
    finally:
        os.kill(agent, signal.SIGCONT)
