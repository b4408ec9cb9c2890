"""Real nodes as one cluster: any node accepts, another executes, everybody can tell.

Where a run goes is the tests' choice: a requirement of node.name."""
import concurrent.futures
import contextlib
import functools
import http.client
import http.server
import json
import os
import re
import signal
import sqlite3
import subprocess
import threading
import time
import urllib.parse

import pytest

import faults
import lab_image
import patience
from cluster import NAMES, QUICK, Cluster
from conftest import AGENT, ENDED, TOP, wait_for, wait_until
from faults import PAUSE, log_of, output, shell
from members import wait_states


@pytest.fixture(scope="module")
def cluster(image_tar):
    c = Cluster()
    try:
        yield c.ready(image_tar, ["alpha"])
    finally:
        c.close()


@pytest.fixture
def own_cluster(make_cluster):
    """One that a test may break."""
    return functools.partial(make_cluster, base=QUICK)


def start(node, script, where, **fields):
    r = node.http("POST", "/v1/runs", shell(script, require=[f"node.name={where}"], **fields))
    assert r.status == 202, r.body
    return r.json()["id"]


def await_state(node, run, states, seconds=20):
    def there():
        record = node.run(run)
        assert record["state"] not in ENDED or record["state"] in states, record
        return record if record["state"] in states else None
    there.__doc__ = f"the run is {states}"
    try:
        return wait_for(there, seconds)
    except AssertionError as e:
        placement = node.http("GET", f"/v1/runs/{run}/placement").body
        raise AssertionError(f"{e}\n{node.run(run)}\n{placement}\n{node.log()[-2000:]}") from None


def running(node, script, where, **fields):
    """Starts a run there; its id, once it runs."""
    run = start(node, script, where, **fields)
    await_state(node, run, ("running",))
    return run


# ---- the story: pushed to one, applied on another, triggered on a third ----

def test_push_apply_and_trigger_on_three_nodes(cluster):
    a, b, g = cluster
    faults.put_job(b, "hello", shell("echo from $AGENT_NODE; cat; echo log >&2",
                                     require=["node.name=beta"]))
    wait_until("the job is known on gamma",
               lambda: g.http("GET", "/v1/jobs/hello").status == 200, 10)
    assert g.http("GET", "/v1/jobs/hello").json()["revision"] == 1
    run = faults.trigger(g, "hello", b"payload\n")
    record = g.wait_run(run)
    assert (record["state"], record["node"], record["entry_node"]) == ("succeeded", "beta", "gamma")
    for node in (a, b, g):  # any node answers for it; by its copy while the owner is slow
        wait_until("it tells what the owner tells", lambda: node.run(run) == record, 10)
        assert output(node, run) == b"from beta\npayload\n"
        assert log_of(node, run) == b"log\n"
        placement = node.http("GET", f"/v1/runs/{run}/placement").json()
        assert placement["node"] == "beta"
        assert {c["node"] for c in placement["candidates"]} == set(NAMES)
        assert run in [r["id"] for r in node.http("GET", "/v1/runs").json()["runs"]]
        assert node.http("GET", f"/v1/runs/{run}/samples").status == 200
    assert run in a.cli("runs", "-q").stdout.decode()
    assert b"from beta" in a.cli("output", run).stdout


def test_a_new_revision_is_everywhere(cluster):
    a, b, _ = cluster
    for i, node in enumerate((a, b, a)):
        faults.put_job(node, "revised", shell(f"echo {i}"))

        def same():
            """every node has this revision"""
            docs = [n.http("GET", "/v1/jobs/revised") for n in cluster]
            return all(d.status == 200 and d.json()["revision"] == i + 1 for d in docs)
        wait_for(same, 10)
    run = faults.trigger(cluster["gamma"], "revised")
    assert cluster["gamma"].wait_run(run)["state"] == "succeeded"
    assert output(a, run) == b"2\n"
    assert a.http("DELETE", "/v1/jobs/revised").status == 204
    wait_until("the job is gone everywhere",
               lambda: all(n.http("GET", "/v1/jobs/revised").status == 404 for n in cluster), 10)


def test_large_payloads_and_outputs_go_through(cluster):
    _, b, g = cluster
    data = os.urandom(6 * 1024 * 1024)
    faults.put_job(g, "mirror", shell("cat; echo done >&2", require=["node.name=beta"],
                                      memory="64MiB"))
    run = faults.trigger(g, "mirror", data)
    record = g.wait_run(run)
    assert record["node"] == "beta" and record["state"] == "succeeded", record
    assert record["output_bytes"] == len(data)
    assert output(cluster["alpha"], run) == data
    part = b.http("GET", f"/v1/runs/{run}/output", headers={"Range": "bytes=1000-1999"})
    assert (part.status, part.body) == (206, data[1000:2000])

    def cleared():
        """the executor has forgotten its guest"""
        return not os.listdir(b.data / "db/guests") and not os.listdir(b.data / "spool") and \
            run not in faults.run_dirs(b)
    wait_for(cleared, 10)


def test_an_output_is_followed_while_it_is_written(cluster):
    a, _, g = cluster
    run = start(g, "for i in 1 2 3 4; do echo line $i >&2; sleep 0.1; done; sleep 600", "beta")
    p = subprocess.Popen([AGENT, "logs", "-f", run], stdout=subprocess.PIPE,
                         env={**os.environ, "AGENT_ADDR": a.addr})
    assert [p.stdout.readline() for _ in range(4)] == [b"line %d\n" % i for i in (1, 2, 3, 4)]
    assert g.run(run)["state"] == "running"  # as they came, not all at the end
    g.http("POST", f"/v1/runs/{run}/cancel")
    assert p.stdout.read() == b"" and p.wait() == 0


def test_the_client_waits_and_gets_the_exit_code(cluster):
    p = cluster["gamma"].cli("submit", "--wait", "lab/busybox:1", "--", "sh", "-c",
                             "cat; echo $AGENT_NODE >&2; exit 7", stdin=b"in", check=False)
    assert (p.returncode, p.stdout) == (7, b"in")


def test_a_cancel_reaches_the_executor(cluster):
    a, b, g = cluster
    run = running(g, "trap 'echo stopped; exit 3' TERM; echo here; sleep 60 & wait", "beta")
    faults.await_output(b, run, b"here\n")
    r = a.http("POST", f"/v1/runs/{run}/cancel")
    assert r.status == 200, r.body
    record = g.wait_run(run, 10)
    assert (record["state"], record["reason"]) == ("cancelled", "cancelled")
    assert output(b, run) == b"here\nstopped\n"


def test_failures_come_home(cluster):
    g = cluster["gamma"]
    run = start(g, "echo x; kill -9 $$", "beta")
    record = g.wait_run(run)
    assert (record["state"], record["reason"], record["signal"]) == ("failed", "signal", 9)
    run = start(g, "sleep 30", "beta", timeout="1s")
    record = g.wait_run(run)
    assert (record["state"], record["reason"]) == ("timed_out", "timeout")
    run = g.http("POST", "/v1/runs", {"image": "lab/busybox:1", "command": ["/not/there"],
                                      "require": ["node.name=beta"]}).json()["id"]
    record = g.wait_run(run)
    assert record["state"] == "failed" and record["node"] == "beta", record


def test_a_submit_waits_for_gossip_to_bring_the_only_node_that_can_run_it(own_cluster):
    c = own_cluster(("alpha", "beta"))
    assert c["beta"].stop() == 0
    alpha = c["alpha"].agent_pid()
    os.kill(alpha, signal.SIGSTOP)
    try:
        beta = http.client.HTTPConnection(c["beta"].start().addr, timeout=60)
        beta.request("POST", "/v1/runs", json.dumps(shell("true", require=["node.name=alpha"])),
                     {"Content-Type": "application/json"})
        assert c["beta"].http("GET", "/v1/runs").status == 200  # beta has read the submit
    finally:
        os.kill(alpha, signal.SIGCONT)
    answer = beta.getresponse()
    assert answer.status == 202, answer.read()
    beta.close()


def test_what_no_node_can_take_is_refused(cluster):
    def refused():
        """it is refused for good: the node was up long enough to know everybody"""
        r = cluster["gamma"].http("POST", "/v1/runs", shell("true", require=["node.name=delta"]))
        assert (r.status, r.json()["code"]) in ((422, "no_match"), (503, "starting"))
        return r.status == 422
    wait_for(refused, 30, 0.2)


def test_a_full_node_sends_runs_elsewhere(cluster):
    g = cluster["gamma"]
    ids = [g.http("POST", "/v1/runs", shell(f"{PAUSE}; echo $AGENT_NODE")).json()["id"]
           for _ in range(6)]
    faults.go_on(cluster, 6)
    records = [g.wait_run(i, 60) for i in ids]
    assert {r["state"] for r in records} == {"succeeded"}
    assert {r["node"] for r in records} == set(NAMES)  # two slots each
    for r in records:
        assert output(g, r["id"]).decode().strip() == r["node"]


def test_a_jobs_concurrency_is_the_clusters(cluster):
    alpha, others = cluster["alpha"], [cluster["beta"], cluster["gamma"]]
    faults.put_job(alpha, "single", {**shell(f'[ "$(cat)" != first ] || {PAUSE}; true'),
                                     "concurrency": 1})
    first = faults.trigger(alpha, "single", b"first")
    await_state(alpha, first, ("running",))
    later = [(node, faults.trigger(node, "single", b"later")) for node in others * 2]
    for node, run in later:
        wait_until("it says why it waits",
                   lambda n=node, r=run: n.run(r).get("waits_for") == "concurrency")
    run = later[0][1]
    assert b"the run waits for its job's concurrency of 1" in alpha.cli("explain", run).stdout
    assert b"waits for       concurrency" in alpha.cli("inspect", run).stdout
    assert alpha.cli("runs", "-j", "single").stdout.count(b"for concurrency") == 4
    faults.go_on(cluster)
    ended = alpha.wait_run(first)["ended_at"]
    for node, run in later:
        record = node.wait_run(run)
        assert record["state"] == "succeeded" and record["started_at"] >= ended, (ended, record)

def test_concurrency_holds_from_the_first_moment(cluster):
    """Runs of a job that nobody has runs of, submitted at all nodes at once."""
    names = [f"alone-{i}" for i in range(8)]
    for name in names:
        faults.put_job(cluster["alpha"], name, {**shell("sleep 0.2"), "concurrency": 1})
    for name in names:
        wait_for(lambda j=name: all(n.http("GET", f"/v1/jobs/{j}").status == 200 for n in cluster))
        with concurrent.futures.ThreadPoolExecutor(3) as pool:
            runs = list(pool.map(lambda n, j=name: (n, faults.trigger(n, j)), cluster))
        records = sorted((n.wait_run(r) for n, r in runs), key=lambda r: r["started_at"])
        for one, after in zip(records, records[1:]):
            assert one["ended_at"] <= after["started_at"], (one, after)


def test_concurrency_holds_beside_many_other_limited_jobs(cluster):
    c = cluster
    for i in range(40):
        faults.put_job(c["alpha"], f"waits-{i}", shell("true", concurrency=1))
    faults.put_job(c["alpha"], "beside",
                   shell(f'[ "$(cat)" != first ] || {PAUSE}; sleep 0.2', concurrency=1))
    later = urllib.parse.quote('{"delay":"1h"}')
    delayed = [(node, node.http("POST", f"/v1/jobs/waits-{i}/runs?spec={later}", b"").json()["id"])
               for node in c for i in range(40)]
    runs = [(c["alpha"], faults.trigger(c["alpha"], "beside", b"first"))]
    await_state(*runs[0], ("running",))
    runs += [(node, faults.trigger(node, "beside")) for node in list(c) * 2]
    faults.go_on(c)
    records = sorted((n.wait_run(r) for n, r in runs), key=lambda r: r["started_at"])
    assert [r["state"] for r in records] == ["succeeded"] * 7
    for one, after in zip(records, records[1:]):
        assert one["ended_at"] <= after["started_at"], (one, after)
    for node, run in delayed:
        assert node.run(run)["waits_for"] == "delay"
        assert node.http("POST", f"/v1/runs/{run}/cancel").status in (200, 202)


def test_concurrency_holds_when_rows_are_seconds_late(image_tar):
    """The table may send so little that a node's rows take seconds to arrive."""
    slow = Cluster(table__bytes_per_s=2000)
    try:
        slow.ready(image_tar, NAMES)
        faults.put_job(slow["alpha"], "alone", {**shell("sleep 1.2"), "concurrency": 1})
        slow.knows("alone")
        runs = [(node, faults.trigger(node, "alone")) for node in slow]
        records = sorted((n.wait_run(r) for n, r in runs), key=lambda r: r["started_at"])
        for one, after in zip(records, records[1:]):
            assert one["ended_at"] <= after["started_at"], (one, after)
    finally:
        slow.close()


def test_the_response_to_an_offer_tells_the_peers_load(cluster):
    """The next decision goes by that response; explain shows it."""
    def chosen_has_just_answered():
        """the second run was placed within half a second of the first run's offer"""
        runs = []
        for _ in range(2):
            runs.append(start(cluster["alpha"], "sleep 0.2", "gamma"))
            await_state(cluster["alpha"], runs[-1], ["running", "succeeded"])
        await_state(cluster["alpha"], runs[1], ["succeeded"])
        placement = cluster["alpha"].http("GET", f"/v1/runs/{runs[1]}/placement").json()
        gamma, = [c for c in placement["candidates"] if c["node"] == "gamma"]
        assert placement["node"] == "gamma"
        return gamma["probed"] and gamma["age_seconds"] < 1
    wait_for(chosen_has_just_answered, 30, 0.6)


def status(node):
    return node.http("GET", "/v1/status").json()


@pytest.mark.speed
def test_status_is_the_same_everywhere(cluster):
    faults.put_job(cluster["beta"], "counted", shell("exit 3", require=["node.name=gamma"]))
    failed = faults.trigger(cluster["beta"], "counted")
    assert cluster["beta"].wait_run(failed)["state"] == "failed"
    began = patience.clock()

    def same():
        """all nodes say the same of the cluster's runs"""
        pages = [status(node) for node in cluster]
        said = [(p["cluster"]["answered"], p["partial"], p["runs"],
                 {j["name"]: (j["revision"], j["failed"], j["succeeded"]) for j in p["jobs"]},
                 [(r["id"], r["state"], r["exit_code"], r["node"]) for r in p["failures"][:1]])
                for p in pages]
        return pages if said[0] == said[1] == said[2] and \
            said[0][4] == [(failed, "failed", 3, "gamma")] else None
    pages = wait_for(same, 10, 0.05)
    # A second by the issue; half of one more for a machine that does other things, too.
    assert patience.clock() - began < 1.5
    for page in pages:
        assert page["failures"][0]["resources"]["memory_peak_bytes"] > 0
        assert page["failures"][0]["output_bytes"] == 0
        assert page["cluster"]["nodes"] == page["cluster"]["answered"] == 3
        assert sorted(n["name"] for n in page["nodes"]) == sorted(NAMES)
        assert page["runs"]["succeeded"] > 0 and page["runs"]["failed"] >= 1
        assert [j["failed"] for j in page["jobs"] if j["name"] == "counted"] == [1]
        for n in page["nodes"]:
            assert n["age_seconds"] <= 10 and len(n["load"]) == 3 and n["slots"] == 2, n
    full = {n["name"]: n for p in pages for n in p["nodes"][:1]}  # each of itself
    for n in pages[0]["nodes"]:
        for member in ("id", "address", "version", "class", "cpus", "memory_bytes",
                       "capabilities", "labels"):
            assert n[member] == full[n["name"]][member], (n["name"], member)
    for node in cluster:
        text = node.cli("status").stdout.decode()
        assert "3 nodes" in text and all(name in text for name in NAMES)
        row = next(line for line in text.splitlines() if line.startswith(failed))
        assert re.search(r" gamma +[1-9][\d.]* (us|ms|s) ", row), row  # how long it took
    # Another node's facts, and its draining, from here.
    assert cluster["alpha"].http("GET", "/v1/nodes/gamma").json()["name"] == "gamma"
    assert cluster["alpha"].cli("drain", "gamma").stdout == b"gamma draining\n"
    assert {n["name"]: n["state"] for n in status(cluster["alpha"])["nodes"]}["gamma"] == "draining"
    assert cluster["gamma"].http("GET", "/readyz").status == 503
    assert cluster["alpha"].cli("drain", "gamma", "--resume").stdout == b"gamma alive\n"
    assert cluster["gamma"].http("GET", "/readyz").status == 200


@pytest.mark.speed
def test_status_waits_for_nobody(own_cluster):
    """A member that hangs, or has just died, is shown as it was; nobody waits for it."""
    c = own_cluster()
    a, g = c["alpha"], c["gamma"]
    wait_until("alpha knows all that the others tell", lambda: status(a)["partial"] == [], 10, 0.1)
    agent = g.agent_pid()
    os.kill(agent, signal.SIGSTOP)
    try:
        began = patience.clock()
        page = status(a)
        assert patience.clock() - began < 0.5  # a call to it would take 0.9 s
        gamma, = [n for n in page["nodes"] if n["name"] == "gamma"]
        assert gamma["slots"] == 2 and gamma["version"] and page["partial"] == []

        def gone():
            """gossip calls it dead, and what is known of it grows old"""
            n, = [n for n in status(a)["nodes"] if n["name"] == "gamma"]
            return n["state"] == "dead" and n["age_seconds"] >= 1 and "running" not in n
        wait_for(gone, 30, 0.1)
        page = status(a)
        assert (page["cluster"]["nodes"], page["cluster"]["answered"]) == (3, 2)
        assert page["partial"] == []  # known to be gone
        text = a.cli("status").stdout.decode()
        assert any("gamma" in line and "dead" in line for line in text.splitlines())
    finally:
        os.kill(agent, signal.SIGCONT)


def test_pages_of_runs_cover_the_cluster(cluster):
    every, after = [], ""
    while True:
        page = cluster["alpha"].http("GET", f"/v1/runs?limit=3{after}").json()
        every += [r["id"] for r in page["runs"]]
        if page["next"] is None:
            break
        after = f"&after={page['next']}"
    assert every == sorted(set(every), reverse=True)
    assert {r["entry_node"] for r in
            cluster["beta"].http("GET", "/v1/runs?limit=1000").json()["runs"]} == set(NAMES)


# ---- strangers ----

def test_peers_endpoints_are_for_nodes(cluster):
    a = cluster["alpha"]
    assert a.http("POST", "/v1/peer/probe", b"{}").status == 403
    r = a.http("POST", "/v1/peer/probe", b"{}", {"Agent-Node": "beta"})
    assert r.status == 200 and r.json()["answer"] in ("taken", "busy")
    for body in (b"", b"[]", b"{}", b"{" * 9999, b'{"run":{"id":"x"}}', b"\xff\xfe", b"\0" * 100):
        for what in ("offer", "end", "started", "cancel", "check"):
            r = a.http("POST", f"/v1/peer/{what}", body, {"Agent-Node": "beta"})
            assert r.status == 400, (what, body[:20], r.status, r.body)
    # An end for a run that this peer does not have changes nothing.
    run = running(a, f"{PAUSE}; true", "alpha")
    assert a.http("PUT", f"/v1/peer/output/{run}?attempt=1&file=stdout", b"forged",
                  {"Agent-Node": "beta"}).status == 409
    assert a.http("GET", f"/v1/peer/payload/{run}", headers={"Agent-Node": "beta"}).status == 404
    faults.go_on([a])
    assert a.wait_run(run)["state"] == "succeeded"


# ---- faults ----

def test_the_executor_dies_and_the_run_goes_elsewhere(own_cluster):
    c = own_cluster()
    a, b, g = c
    script = f"echo begin $AGENT_ATTEMPT; [ $AGENT_ATTEMPT != 1 ] || {PAUSE}; echo end"
    faults.put_job(g, "long", shell(script, retries={"max": 3, "delay": "0s"},
                                    require=["node.name!=gamma"]))
    run = faults.trigger(g, "long")
    record = await_state(g, run, ("running",))
    dead = c[record["node"]]
    other = a if dead is b else b
    faults.kill_all_but_sandboxes(dead)
    dead.http = None

    def moved():
        """another attempt runs on the other node"""
        r = g.run(run)
        return r["attempt"] == 2 and r["node"] == other.settings["node.name"]
    wait_for(moved, 40)
    record = g.wait_run(run, 60)
    assert (record["state"], record["attempt"]) == ("succeeded", 2)
    assert output(other, run) == b"begin 2\nend\n"
    name = dead.settings["node.name"]
    page = g.http("GET", "/v1/status").json()
    assert [n["state"] for n in page["nodes"] if n["name"] == name] == ["dead"]
    del dead.http
    dead.start()  # it comes back, and what it still had is let go

    def let_go():
        """the old attempt is gone from the node that came back"""
        return not os.listdir(dead.data / "db/guests") and not faults.pausing([dead])
    try:
        wait_for(let_go, 40)
    except AssertionError as e:
        raise AssertionError(f"{e}\n{os.listdir(dead.data / 'db/guests')}\n{dead.log()[-4000:]}\n"
                             f"its owner:\n{g.log()[-2000:]}") from None
    assert g.run(run)["attempt"] == 2


def test_an_image_that_has_run_here_outlives_its_node(own_cluster, image_tar):
    c = own_cluster(("alpha", "beta"))
    a, b = c
    a.cli("push", image_tar, "guest:1")
    b.cli("submit", "--wait", "--require", "node.name=beta", "guest:1", "true")
    faults.kill_all_but_sandboxes(a)
    wait_states(b, {"alpha": "dead"})
    b.cli("submit", "--wait", "guest:1", "true")


def test_an_image_outlives_the_only_node_that_it_was_pushed_to(own_cluster):
    c = own_cluster()
    a, b, g = c
    digest = lab_image.push(a, "once:1", [
        lab_image.base_layer(), lab_image.layer(lab_image.entry("file", "f", b"x" * 9999))])

    def copied():
        """another node has a copy"""
        # The fixture's image may have been copied, too, before it was pushed to all.
        return [x for x in (b, g) if f"copied image {digest} to this node" in x.log()]
    wait_for(copied, 30)
    faults.kill_all_but_sandboxes(a)
    wait_states(b, {"alpha": "dead"})
    wait_states(g, {"alpha": "dead"})
    for x in (b, g):
        assert x.cli("submit", "--wait", "once:1", "cat", "/f").stdout == b"x" * 9999


def test_an_executor_tells_no_end_that_the_owner_has_not_taken(own_cluster):
    """An heir may never hear of that end, and execute the run again."""
    c = own_cluster(store__replicas=1)
    a, b = c["alpha"], c["beta"]
    run = running(a, faults.PAUSE, "beta")
    faults.kill_all_but_sandboxes(a)
    faults.go_on([b])
    wait_until("beta cannot hand the end over", lambda: "accepted by node 'alpha'" in b.log())
    wait_states(b, {"alpha": "dead"})
    r = b.http("GET", f"/v1/runs/{run}")
    assert (r.status, r.json().get("state")) == (200, "running"), r.body


def test_the_executors_agent_restarts_and_the_run_goes_on(own_cluster):
    c = own_cluster()
    b, g = c["beta"], c["gamma"]
    run = running(g, f"echo 1; {PAUSE}; for i in 2 3 4 5 6; do echo $i; sleep 0.5; done", "beta")
    assert faults.kill_agent(b)
    faults.go_on([b])
    record = g.wait_run(run, 60)
    assert (record["state"], record["attempt"], record["node"]) == ("succeeded", 1, "beta")
    assert output(g, run) == b"1\n2\n3\n4\n5\n6\n"


@pytest.mark.parametrize("path", ["output?follow=1", "output?follow=1&attempt=1",
                                  "logs?follow=1&stream=stdout"])
@pytest.mark.parametrize("whose", ["executor", "both"])
def test_a_follower_gets_all_over_a_restart(own_cluster, path, whose):
    """Through a node that is neither: the executor's agent dies in the middle. An answer ends well
    only when it is whole."""
    c = own_cluster()
    a, b, g = c
    run = running(g, "for i in 1 2 3 4 5 6 7 8; do echo $i; sleep 0.5; done", "beta")
    p = subprocess.Popen(["curl", "-sN", f"http://{a.addr}/v1/runs/{run}/{path}"],
                         stdout=subprocess.PIPE)
    assert p.stdout.readline() == b"1\n"
    assert faults.kill_agent(b)
    if whose == "both":
        assert faults.kill_agent(g)
    rest = p.stdout.read()
    code = p.wait(30)
    assert (code, rest) == (0, b"2\n3\n4\n5\n6\n7\n8\n") or (whose == "both" and code != 0)
    assert g.wait_run(run, 60)["attempt"] == 1
    assert output(g, run) == b"1\n2\n3\n4\n5\n6\n7\n8\n"


def test_an_executor_does_not_follow_an_attempt_that_it_lacks(node_with_image):
    """A short attempt is gone from its executor before the replica there shows the end. The owner
    then has the files, and must not wait for the executor's response."""
    node = node_with_image()
    run = node.submit("--delay", "1h", "lab/busybox:1", "--", "true")
    answer = node.http("GET", f"/v1/runs/{run}/output?attempt=1&follow=1",
                       headers={"Agent-Hop": "guest"}, timeout=20)
    assert answer.status == 500 and b"ENOENT" in answer.body


def test_a_follower_never_gets_the_executors_error_as_output(own_cluster):
    """An executor answers 404 before it has a run, and after. A stand-in does so when we want."""
    refused = []

    class Refuser(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            if "/output" in self.path:
                self.send_error(404)
                refused.append(self.path)

        def do_POST(self):
            """The owner's other questions stay without an answer."""

    def listen():
        try:
            return http.server.HTTPServer((b.ip, b.port), Refuser)
        except OSError:
            return None

    a, b = own_cluster(NAMES[:2], gossip__profile="wan")  # beta is not found dead meanwhile
    run = running(a, f"echo one; {PAUSE}; echo two", "beta")
    with subprocess.Popen(["curl", "-sN", f"http://{a.addr}/v1/runs/{run}/output?follow=1"],
                          stdout=subprocess.PIPE) as p:
        try:
            assert p.stdout.readline() == b"one\n"
            faults.kill_launcher(b)
            with wait_until("the launcher's children have let go of the port", listen) as stand_in:
                stand_in.timeout = 0.1
                wait_until("the follower was refused", lambda: stand_in.handle_request() or refused)
            faults.go_on([b.start()])
            assert (p.stdout.read(), p.wait(30)) == (b"two\n", 0)
        finally:
            p.kill()


@pytest.mark.parametrize("ends", ["while it is away", "later"])
@pytest.mark.parametrize("returns", ["before a failover", "after a failover"])
def test_the_owner_restarts_and_takes_its_run_up_again(own_cluster, ends, returns):
    c = own_cluster(gossip__profile="wan" if returns == "before a failover" else "local")
    a, b, g = c
    run = running(g, f"echo one; {PAUSE}; sleep {3 if ends == 'later' else 0}; echo two", "beta")
    faults.kill_both(g)
    if ends == "while it is away":
        faults.go_on([b])
        wait_until("beta cannot hand the end over", lambda: "accepted by node 'gamma'" in b.log()
                   or f"has taken over run {run}" in a.log() + b.log())
    if returns == "after a failover":
        wait_until("the run has failed over",
                   lambda: f"has taken over run {run}" in a.log() + b.log())
    g.start()
    if ends == "later":
        faults.go_on([b])
    record = g.wait_run(run, 60)
    assert (record["state"], record["attempt"], record["node"]) == ("succeeded", 1, "beta")
    assert output(a, run) == b"one\ntwo\n"
    wait_for(lambda: not os.listdir(b.data / "db/guests"), 20)


@pytest.mark.parametrize("ends", ["while it is away", "later"])
def test_the_owner_restarts_before_it_has_stored_the_placement(own_cluster, ends):
    c = own_cluster(gossip__profile="wan")
    a, b, g = c
    faults.put_job(g, "once", shell(f"echo one; {PAUSE}; echo two", require=["node.name=beta"]))
    assert g.http("POST", "/v1/jobs/once/pause").status == 200
    wait_until("beta knows the pause",
               lambda: b"queue_paused" in b.http("GET", "/v1/jobs/once").body)
    run = faults.trigger(g, "once")
    with contextlib.closing(sqlite3.connect(g.data / "db/agent.db", timeout=20)) as db:
        db.execute("BEGIN IMMEDIATE")  # gamma cannot write until it is killed
        assert b.http("POST", "/v1/jobs/once/resume").status == 200
        program = wait_until("the job pauses", lambda: faults.pausing([b]))
        faults.kill_both(g)
    # Otherwise a second offer could reach beta first, and restore the placement by chance.
    assert b.http("POST", "/v1/jobs/once/pause").status == 200
    if ends == "while it is away":
        faults.go_on([b])
    g.start()
    if ends == "later":
        await_state(g, run, ("running",))
        assert faults.pausing([b]) == program
        faults.go_on([b])
    record = g.wait_run(run, 60)
    assert (record["state"], record["attempt"], record["node"]) == ("succeeded", 1, "beta")
    assert output(a, run) == b"one\ntwo\n"


def test_both_die_and_nothing_accepted_is_lost(own_cluster):
    c = own_cluster()
    b, g = c["beta"], c["gamma"]
    faults.put_job(g, "both", shell("echo $AGENT_ATTEMPT; sleep 1", retries={
        "max": 5, "delay": "0s"}))
    ids = [faults.trigger(g, "both", key=f"k{i}") for i in range(12)]
    time.sleep(0.7)
    faults.kill_both(b)
    faults.kill_both(g)
    time.sleep(1)
    g.start()
    b.start()
    for run in ids:
        record = g.wait_run(run, 90)
        assert record["state"] == "succeeded", record
        assert output(g, run).decode().strip() == str(record["attempt"])
    assert {faults.trigger(g, "both", key=f"k{i}") for i in range(12)} == set(ids)


def test_kills_at_random_while_runs_are_forwarded(own_cluster):
    """Executors' agents die again and again; every accepted run ends once, whole."""
    c = own_cluster()
    g = c["gamma"]
    faults.put_job(g, "churn", shell("seq 1 2000; sleep 0.3; seq 1 2000", retries={
        "max": 20, "delay": "0s"}))
    want = "".join(f"{i}\n" for i in list(range(1, 2001)) * 2).encode()
    stop = threading.Event()

    def killer():
        names = ["alpha", "beta"]
        while not stop.wait(0.9):
            faults.kill_agent(c[names[0]])
            names.reverse()
    t = threading.Thread(target=killer)
    t.start()
    try:
        ids = [faults.trigger(g, "churn", key=f"c{i}") for i in range(30)]
        records = [g.wait_run(i, 120) for i in ids]
    finally:
        stop.set()
        t.join()
    assert {r["state"] for r in records} == {"succeeded"}, records
    assert {r["node"] for r in records} > {"gamma"}
    for r in records:
        got = output(g, r["id"])
        assert got == want, (len(got), r["output_bytes"], r["node"])


def test_a_draining_nodes_queue_goes_elsewhere(own_cluster):
    c = own_cluster(node__slots=1)
    a, g = c["alpha"], c["gamma"]
    blockers = [start(g, PAUSE, name) for name in NAMES]
    for run in blockers:
        await_state(g, run, ("running",))
    waiting = [g.http("POST", "/v1/runs", shell("echo $AGENT_NODE")).json()["id"] for _ in range(3)]
    assert {g.run(i)["state"] for i in waiting} == {"queued"}
    assert a.http("POST", "/v1/nodes/gamma/drain", {"draining": True}).status == 200
    assert a.http("POST", f"/v1/runs/{blockers[0]}/cancel").status == 200
    for run in waiting:
        assert g.wait_run(run, 30)["node"] != "gamma"


def test_a_stop_sends_back_what_is_being_prepared(own_cluster):
    """Its image was still on its way here: the run is not started any more."""
    c = own_cluster(names=("alpha", "beta"), sandbox__grace="0s")
    a, b = c
    big = lab_image.layer(lab_image.entry("file", "big", os.urandom(150_000_000)))
    lab_image.push(a, "lab/big:1", [lab_image.base_layer(), big])
    run = start(a, "sleep 60", "beta", image="lab/big:1")
    await_state(a, run, ("preparing",))
    b.process.terminate()
    assert b.process.wait(20) == 0
    assert a.run(run)["state"] == "queued"


def test_leaving_is_no_failure(own_cluster):
    c = own_cluster()
    a, b, g = c
    run = running(a, "sleep 600", "gamma", retries={"max": 1, "delay": "0s"})
    left = b.cli("leave", "gamma")  # drains: its guest is stopped, which is not the guest's fault
    assert left.stdout == b"gamma draining\n"
    assert g.process.wait(20) == 0

    def left():
        """the others say that it has left"""
        states = {m["name"]: m["state"] for m in
                  json.loads(b.cli("members", "-o", "json").stdout)["members"]}
        return states["gamma"] == "left"
    wait_for(left, 10)
    record = a.run(run)
    assert record["attempt"] == 2 and record["state"] == "queued", record  # it needs gamma
    g.start()
    c.whole()
    assert await_state(a, run, ("running",), 30)["node"] == "gamma"
    os.kill(g.process.pid, signal.SIGQUIT)  # leaves at once; what runs goes on
    g.process.wait(10)
    g.start()
    assert a.http("POST", f"/v1/runs/{run}/cancel").status == 200
    assert a.wait_run(run, 30)["state"] == "cancelled"


def test_the_demonstration(tmp_path):
    """tests/demo/cluster.sh: a closed cluster of five, with an authority, a key and a token."""
    demo = TOP / "tests" / "demo" / "cluster.sh"
    p = subprocess.run([demo], env={**os.environ, "AGENT": AGENT, "NO_COLOR": "1"}, timeout=300,
                       stdin=subprocess.DEVNULL, capture_output=True)
    assert p.returncode == 0, (p.stdout + p.stderr).decode()[-6000:]
    text = p.stdout.decode()
    assert "from cairo: hello" in text and "attempt 2 runs on" in text
    assert text.endswith("no file of the demo is left\n")


def test_a_node_stops_while_a_payload_comes(own_cluster):
    """What it has begun to fetch for another node's run is let go once."""
    c = own_cluster(("alpha", "gamma"), store__replicas=1)  # a replica would have the payload
    a, g = c
    payload = os.urandom(1 << 20) * 64
    sent = threading.Thread(target=faults.trigger, args=(a, "large", payload), daemon=True)
    faults.put_job(a, "large", shell("wc -c", require=["node.name=gamma"]))
    sent.start()

    def fetching():
        """the payload has begun to come"""
        return any(p.name.startswith("fetch-") for p in (g.data / "spool").iterdir())
    wait_for(fetching, 20, 0.001)
    agent = a.agent_pid()
    os.kill(agent, signal.SIGSTOP)
    try:
        assert fetching()
        os.kill(g.agent_pid(), signal.SIGQUIT)  # not by its launcher, which would not ask how
        ended = wait_for(lambda: re.search(r"the agent process ended \((.*?)\)", g.log()))
        assert ended[1] == "exit 0"
    finally:
        os.kill(agent, signal.SIGCONT)
    g.wait_ready()
    sent.join(20)
