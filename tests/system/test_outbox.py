"""The outbox of a run: jobs that come after its end start once, however the node is cut off."""
import json
import os
import random
import signal
import sqlite3
import time

import pytest

from conftest import wait_for
from faults import PAUSE, go_on, open_outboxes, output, pausing, trigger
from test_triggers import ended_runs, put, runs_of


@pytest.fixture
def busy(node_with_image):
    return node_with_image(node__slots=4)


def cut_off(node):
    """Ends the agent without a word; the next one is there."""
    pid = node.agent_pid()
    os.kill(pid, signal.SIGKILL)
    wait_for(lambda: node.agent_pid() not in (None, pid))
    node.wait_ready()


def dice():
    seed = int(os.environ.get("SEED", random.randrange(1 << 32)))
    print("SEED", seed)
    return random.Random(seed)


def write_outbox(node, run, *entries):
    """Replaces the outbox of a run in the store of a stopped node by waiting entries."""
    with sqlite3.connect(node.data / "db" / "agent.db") as db:
        for number, text in db.execute("SELECT rowid, record FROM run").fetchall():
            record = json.loads(text)
            if record["id"] == run:
                record["outbox"] = {"version": 99, "entries": [
                    {"attempt": 1, "end": "succeeded", "state": "waiting", **e} for e in entries]}
                db.execute("UPDATE run SET record = ?, outbox = 2 WHERE rowid = ?",
                           (json.dumps(record), number))


def follower(job, place=0, **members):
    """An entry of an outbox: run_outbox_follower()."""
    value = 2166136261
    for byte in [*job.encode(), place]:
        value = (value ^ byte) * 16777619 % 2**32
    return {"kind": "follower", "place": value, **members}


def run_through(node, job):
    return node.http("POST", f"/v1/jobs/{job}/runs", b"", {"Prefer": "wait=20"}).json()["id"]


def test_a_chain_of_jobs_outlives_every_kill(busy):
    """Each link comes exactly once, wherever the node is cut off between an end and the next
    start."""
    links, chains, d = 12, 6, dice()
    put(busy, "link-0", "cat")
    for i in range(1, links):
        put(busy, f"link-{i}", "cat",
            triggers={"after": [{"job": f"link-{i - 1}", "payload": "output"}]})
    for n in range(chains):
        trigger(busy, "link-0", b"chain %d" % n, key=f"chain-{n}")
    for _ in range(12):
        time.sleep(d.uniform(0, 0.4))
        cut_off(busy)
    ended_runs(busy, f"link-{links - 1}", chains, 60)
    for i in range(links):
        runs = runs_of(busy, f"link-{i}")
        assert [r["state"] for r in runs] == ["succeeded"] * chains, i
        assert sorted(output(busy, r["id"]) for r in runs) == \
            [b"chain %d" % n for n in range(chains)], i
    wait_for(lambda: open_outboxes(busy) == [])


def test_a_fan_in_outlives_every_kill(busy):
    d = dice()
    put(busy, "top", "true")
    for side in ("left", "right"):
        put(busy, side, "true", triggers={"after": [{"job": "top"}]})
    put(busy, "bottom", "true", triggers={"after": [{"jobs": ["left", "right"]}]})
    for n in range(1, 9):
        trigger(busy, "top", key=f"top-{n}")
        time.sleep(d.uniform(0, 0.3))
        cut_off(busy)
        ended_runs(busy, "bottom", n)
    for job in ("top", "left", "right", "bottom"):
        assert len(runs_of(busy, job)) == 8, job
    wait_for(lambda: open_outboxes(busy) == [])


def test_a_fan_in_counts_over_restarts(busy):
    for name in ("left", "right"):
        put(busy, name, "true")
    both = {"after": [{"jobs": ["left", "right"]}]}
    put(busy, "both", "true", triggers=both)
    put(busy, "gone", "true", triggers=both)

    def run(*names):
        for name in names:
            busy.http("POST", f"/v1/jobs/{name}/runs", b"", {"Prefer": "wait=20"})
    run("left", "left")  # counts once
    wait_for(lambda: len(open_outboxes(busy)) == 1)
    assert busy.http("DELETE", "/v1/jobs/gone").status in (200, 204)
    put(busy, "both", "echo another", triggers=both)  # waits for the same
    busy.kill()
    busy.start()
    run("right")
    ended_runs(busy, "both", 1)
    busy.kill()
    busy.start()
    run("right", "right")
    time.sleep(0.5)
    assert len(runs_of(busy, "both")) == 1
    run("left")
    ended_runs(busy, "both", 2)
    wait_for(lambda: open_outboxes(busy) == [])
    assert runs_of(busy, "gone") == []


@pytest.mark.parametrize("order", [("left", "right"), ("right", "left")])
def test_a_fan_in_whose_rows_a_kill_took_counts_no_earlier_end_again(busy, order):
    """The store has the second round, and the table only the first round's rows."""
    for name in ("left", "right"):
        put(busy, name, "true")
    put(busy, "both", "true", triggers={"after": [{"jobs": ["left", "right"]}]})
    for name in order:
        run_through(busy, name)
    ended_runs(busy, "both", 1)
    busy.cli("trigger", "pause", "both")
    second = [run_through(busy, name) for name in order]
    busy.cli("trigger", "resume", "both")
    busy.stop()
    for end in second:
        write_outbox(busy, end, follower("both"))
    busy.start()
    ended_runs(busy, "both", 2)
    first = run_through(busy, order[0])
    wait_for(lambda: open_outboxes(busy) == [first])
    assert len(runs_of(busy, "both")) == 2
    run_through(busy, order[1])
    ended_runs(busy, "both", 3)


def noted_starts(node):
    """How many entries say which round of a fan-in their end has joined, and still wait."""
    with sqlite3.connect(f"file:{node.data}/db/agent.db?mode=ro", uri=True) as db:
        return sum("round" in entry and entry["state"] == "waiting" for record, in
                   db.execute("SELECT record FROM run WHERE outbox = 2")
                   for entry in json.loads(record)["outbox"]["entries"])


def test_rounds_of_a_fan_in_that_wait_for_their_start_outlive_a_restart(busy):
    """There are more rounds than rows, so the last replace the rows of the first."""
    for name in ("left", "right"):
        put(busy, name, "true")
    put(busy, "both", "true", triggers={"after": [{"jobs": ["left", "right"]}]})
    put(busy, "too", "true", triggers={"after": [{"job": "left"}]})
    busy.cli("pause", "both")
    busy.cli("quota", "set", "both", "--queued", "1")
    for _ in range(20):
        run_through(busy, "left")
        run_through(busy, "right")
    counted = run_through(busy, "left")
    ended_runs(busy, "too", 21)
    wait_for(lambda: noted_starts(busy) == 2 * 19 + 1)
    busy.stop()
    with sqlite3.connect(busy.data / "db" / "agent.db") as db:
        db.execute("DELETE FROM request_key")  # as a day later
        db.execute("DELETE FROM claim")
    busy.start()
    busy.cli("quota", "rm", "both")
    busy.cli("resume", "both")
    wait_for(lambda: open_outboxes(busy) == [counted])
    assert (len(runs_of(busy, "both")), len(runs_of(busy, "too"))) == (20, 21)


def test_each_end_of_a_run_that_a_user_retries_is_followed(busy):
    put(busy, "first", "false")
    put(busy, "alarm", "true", triggers={"after": [{"job": "first", "on": "failed"}]})
    run = run_through(busy, "first")
    ended_runs(busy, "alarm", 1)
    busy.cli("retry", run)
    ended_runs(busy, "alarm", 2)


def test_what_ends_while_a_node_stops_is_followed_later(busy):
    put(busy, "first", f"{PAUSE}; true")
    after = {"after": [{"job": "first"}]}
    put(busy, "then", "true", triggers=after)
    put(busy, "paused", "true", triggers=after)
    busy.cli("trigger", "pause", "paused")
    run = trigger(busy, "first")
    wait_for(lambda: busy.run(run)["state"] == "running")
    busy.process.terminate()
    go_on([busy])
    busy.process.wait(30)
    assert open_outboxes(busy) == [run]
    # As if the documents had changed since the end.
    write_outbox(busy, run, follower("nosuch"), follower("then", 1), follower("then"),
                 follower("paused"))
    busy.start()
    ended_runs(busy, "then", 1)
    assert busy.run(run)["state"] == "succeeded"
    wait_for(lambda: open_outboxes(busy) == [])
    assert len(runs_of(busy, "then")) == 1 and runs_of(busy, "paused") == []


def test_followers_wait_for_room(node_with_image):
    """A queue that is full refuses them for a while, and not for good."""
    node = node_with_image(node__slots=1, store__max_queued=2)
    put(node, "first", "true")
    for n in range(8):
        put(node, f"then-{n}", "sleep 0.3", triggers={"after": [{"job": "first"}]})
    trigger(node, "first")
    for n in range(8):
        ended_runs(node, f"then-{n}", 1)
        assert len(runs_of(node, f"then-{n}")) == 1
    assert "waits to be started" in node.log()
    wait_for(lambda: open_outboxes(node) == [])


def test_followers_that_are_paused_while_they_wait(node_with_image):
    node = node_with_image(node__slots=1, store__max_queued=2)
    for job in ("first", "block"):
        put(node, job, f"{PAUSE}; true")
    for n in range(3):
        put(node, f"then-{n}", "true", triggers={"after": [{"job": "first"}]})
    pipeline = f"/v1/runs/{trigger(node, 'first')}/pipeline"
    wait_for(lambda: pausing([node]))  # it has left the queue
    for _ in range(2):
        trigger(node, "block")
    go_on([node])
    wait_for(lambda: "waits to be started" in node.log())
    wait_for(lambda: any(runs_of(node, f"then-{n}") for n in range(3)))  # at once, or at a retry
    for n in range(3):
        node.cli("trigger", "pause", f"then-{n}")
    wait_for(lambda: node.http("GET", pipeline).body.count(b"its trigger was paused") == 2)
    for _ in range(2):
        go_on([node])
    ended_runs(node, "block", 2)
    wait_for(lambda: open_outboxes(node) == [])
    assert sum(len(runs_of(node, f"then-{n}")) for n in range(3)) == 1  # it had found room


def test_ends_that_nobody_could_name_are_counted_in_order(busy):
    """An end of before the documents were read, and one behind it in the same fan-in."""
    for name in ("left", "right"):
        put(busy, name, "true")
    left, right = run_through(busy, "left"), run_through(busy, "right")
    put(busy, "both", "true", triggers={"after": [{"jobs": ["left", "right"]}]})
    busy.stop()
    write_outbox(busy, left, {"kind": "after"})
    write_outbox(busy, right, follower("both"))
    busy.start()
    ended_runs(busy, "both", 1)
    wait_for(lambda: open_outboxes(busy) == [], 5)
    busy.kill()
    busy.start()
    busy.http("POST", "/v1/jobs/right/runs", b"", {"Prefer": "wait=20"})
    time.sleep(0.5)
    assert len(runs_of(busy, "both")) == 1, "left has not ended again"
