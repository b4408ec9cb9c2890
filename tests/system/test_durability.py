"""Kill -9 of every part, at every stage of a run: what was accepted is there and ends once, whole.

The random test prints its seed and takes one: FAULTS_SEED=n, FAULTS_KILLS=n.
"""
import contextlib
import http.client
import json
import os
import random
import signal
import sqlite3
import threading
import time

import pytest

import faults
from conftest import ENDED, children, wait_for, wait_until
from faults import PAUSE, STREAM, STREAM_LOG, STREAM_OUTPUT, shell, trigger

IMAGE = "lab/busybox:1"


@pytest.fixture
def busy(node_with_image):
    """A node with four slots and the image."""
    return node_with_image(node__slots=4)


def restart(node, kill):
    """Kills, and has the node back: by its own launcher or by a new start."""
    kill(node)
    if node.process.poll() is None:
        node.wait_ready()
    else:
        node.start()


def wait_state(node, run, *states):
    wait_until("the run is in the state", lambda: node.run(run)["state"] in states, 20)


def attempts_begun(record):
    return record["attempt"] - sum(a["detail"] == "the node went down before the job began"
                                   for a in record.get("attempts") or [])


def assert_whole(node, run, record):
    assert (record["state"], record["reason"], record["exit_code"]) == ("failed", "exit", 7), record
    assert record["attempt"] == 1, record
    out = faults.output(node, run)
    assert len(out) == len(STREAM_OUTPUT) and out == STREAM_OUTPUT
    assert record["output_bytes"] == len(STREAM_OUTPUT)
    assert faults.log_of(node, run) == STREAM_LOG


KILLS = [faults.kill_agent, faults.kill_launcher, faults.kill_both, faults.kill_all_but_sandboxes]


@pytest.mark.parametrize("kill", KILLS, ids=lambda k: k.__name__)
def test_what_runs_and_what_waits_outlives_a_kill(busy, kill):
    faults.put_job(busy, "stream", shell(STREAM))
    faults.put_job(busy, "echo", shell("cat"))
    running = [trigger(busy, "stream") for _ in range(4)]
    for run in running:
        # On a slow machine the first may be over before the last is seen to run.
        wait_state(busy, run, "running", "failed")
    waiting = [trigger(busy, "echo", f"payload {i}".encode()) for i in range(20)]
    restart(busy, kill)
    for run in running:
        assert_whole(busy, run, busy.wait_run(run))
    for i, run in enumerate(waiting):
        record = busy.wait_run(run)
        assert record["state"] == "succeeded" and attempts_begun(record) == 1, record
        assert faults.output(busy, run) == f"payload {i}".encode()
    assert faults.attempts_kept(busy) == {run: list(range(1, busy.run(run)["attempt"] + 1))
                                          for run in running + waiting}
    assert busy.stop() == 0
    faults.assert_nothing_left(busy)


@pytest.mark.parametrize("prepared", ["none", 64])
def test_a_kill_among_starts_loses_no_run(node_with_image, prepared):
    """Some set-up is under way at most of these kills. Each job runs once, without retries."""
    node = node_with_image(node__slots=4, sandbox__prepared=prepared)
    faults.put_job(node, "short", shell("echo begun; sleep 0.02", retries={"max": 0}))
    for kill in range(15):
        runs = [trigger(node, "short") for _ in range(12)]
        time.sleep(kill * 0.003)
        restart(node, faults.kill_launcher)
        for run in runs:
            record = node.wait_run(run)
            assert record["state"] == "succeeded", json.dumps(record)  # text is shown whole
            outputs = [faults.attempt_output(node, run, i + 1) for i in range(record["attempt"])]
            assert b"".join(outputs) == b"begun\n"


def test_a_start_between_the_launchers_death_and_the_agents_is_no_failure(busy):
    """The kernel closes a dying launcher's socket a moment before it kills the agent."""
    faults.put_job(busy, "short", shell("echo begun", retries={"max": 0}))
    assert busy.wait_run(trigger(busy, "short"))["state"] == "succeeded"
    os.kill(busy.process.pid, signal.SIGSTOP)
    pid = busy.agent_pid()
    try:
        faults.break_launcher_socket(pid)
        with contextlib.suppress(OSError, http.client.HTTPException):  # the agent may end first
            busy.http("POST", "/v1/jobs/short/runs", b"", headers={"Idempotency-Key": "k"})
        faults.await_death(pid)
    finally:
        busy.kill()
    busy.start()
    record = busy.wait_run(trigger(busy, "short", key="k"))
    assert record["state"] == "succeeded", json.dumps(record)


def test_a_run_whose_document_cannot_be_read_holds_up_no_other(busy):
    """As after the return to an older version."""
    for _ in range(4):
        first = busy.http("POST", "/v1/runs", shell(f"{PAUSE}; true")).json()["id"]
        wait_state(busy, first, "running")
    run = busy.http("POST", "/v1/runs", shell(": newer")).json()["id"]
    faults.kill_all_but_sandboxes(busy)
    with contextlib.closing(sqlite3.connect(busy.data / "db/agent.db")) as db, db:
        change = db.execute("UPDATE run SET spec = '{\"a\":1}' WHERE spec LIKE '%: newer%'")
        assert change.rowcount == 1
    busy.start()
    faults.go_on([busy], 4)
    other = busy.http("POST", "/v1/runs", shell("true")).json()["id"]
    assert busy.wait_run(other, 20)["state"] == "succeeded"
    r = busy.http("GET", f"/v1/runs/{run}")
    assert (r.status, r.json()["state"]) == (200, "queued"), r.body
    r = busy.http("POST", f"/v1/runs/{run}/cancel")
    assert (r.status, r.json()["state"]) == (200, "cancelled"), r.body


def test_an_end_during_the_outage_is_read_from_its_record(busy):
    faults.put_job(busy, "stream", shell(f"{{ {PAUSE}; }} 2>/dev/null; {STREAM}"))
    runs = [trigger(busy, "stream") for _ in range(3)]
    for run in runs:
        wait_state(busy, run, "running")
    faults.kill_both(busy)
    faults.go_on([busy], 3)
    wait_until("the sandboxes ended by themselves", lambda: not faults.sandbox_pids(busy), 30)
    busy.start()
    for run in runs:
        record = busy.wait_run(run)
        assert_whole(busy, run, record)
        # Its own times and totals, not those of the restart.
        assert 1 < record["run_seconds"] < 20, record
        assert record["resources"]["cpu_seconds"] > 0, record


def test_a_sandbox_that_died_during_the_outage_is_lost_or_tried_again(busy):
    faults.put_job(busy, "once", shell("sleep 30", retries={"max": 0}))
    faults.put_job(busy, "again", shell("test $AGENT_ATTEMPT = 2 || sleep 30; echo two"))
    once, again = trigger(busy, "once"), trigger(busy, "again")
    wait_state(busy, once, "running")
    wait_state(busy, again, "running")
    boxes = faults.sandbox_pids(busy)
    assert len(boxes) == 2
    faults.kill_both(busy)
    for pid in boxes:
        os.kill(pid, signal.SIGKILL)
        faults.await_death(pid)
    busy.start()
    record = busy.wait_run(once)
    assert (record["state"], record["reason"]) == ("lost", "node_lost"), record
    record = busy.wait_run(again)
    assert (record["state"], record["attempt"]) == ("succeeded", 2), record
    assert faults.output(busy, again) == b"two\n"
    assert busy.stop() == 0
    faults.assert_nothing_left(busy)


def test_a_cancel_survives_the_kill(busy):
    faults.put_job(busy, "deaf", shell("trap '' TERM; echo here; sleep 60 & wait; wait",
                                       grace="2s"))
    run = trigger(busy, "deaf")
    wait_state(busy, run, "running")
    faults.await_output(busy, run, b"here\n")
    assert busy.http("POST", f"/v1/runs/{run}/cancel").status in (200, 202)
    restart(busy, faults.kill_both)
    record = busy.wait_run(run, 30)
    assert record["state"] == "cancelled", record


def test_a_timeout_holds_while_nobody_is_there(busy):
    faults.put_job(busy, "slow", shell("echo here; sleep 60", timeout="2s", grace="1s"))
    run = trigger(busy, "slow")
    wait_state(busy, run, "running")
    faults.kill_both(busy)
    wait_until("the deadline ended the sandbox", lambda: not faults.sandbox_pids(busy), 15)
    busy.start()
    record = busy.wait_run(run)
    assert record["state"] == "timed_out" and record["run_seconds"] < 10, record
    assert faults.output(busy, run) == b"here\n"


def test_an_idempotency_key_holds_across_restarts(busy):
    faults.put_job(busy, "echo", shell("cat"))
    first = trigger(busy, "echo", b"x", key="k1")
    for kill in KILLS:
        restart(busy, kill)
        r = busy.http("POST", "/v1/jobs/echo/runs", b"x",
                      {"Idempotency-Key": "k1", "Content-Type": "application/octet-stream"})
        assert r.status == 202 and r.json()["id"] == first, r.body
        assert r.headers["Idempotency-Replayed"] == "true"
        r = busy.http("POST", "/v1/jobs/echo/runs", b"other",
                      {"Idempotency-Key": "k1", "Content-Type": "application/octet-stream"})
        assert r.status == 422 and r.json()["code"] == "idempotency_key_reused"
    record = busy.wait_run(first)  # a kill may hit an attempt that has not yet begun
    assert record["state"] == "succeeded" and attempts_begun(record) == 1, record
    assert faults.attempts_kept(busy) == {first: list(range(1, record["attempt"] + 1))}


def test_a_run_whose_payload_is_lost_fails_visibly(node_with_image):
    node = node_with_image(node__slots=1)
    faults.put_job(node, "slow", shell(f"{PAUSE}; true"))
    faults.put_job(node, "echo", shell("cat", retries={"max": 5, "delay": "0s"}))
    slow = trigger(node, "slow")
    wait_state(node, slow, "running")
    waiting = [trigger(node, "echo", b"payload", key=f"k{i}") for i in range(2)]
    faults.kill_both(node)
    with contextlib.closing(sqlite3.connect(node.data / "db/agent.db")) as db, db:
        assert db.execute("DELETE FROM body WHERE kind = 0 AND id = (SELECT min(id) FROM body "
                          "WHERE kind = 0)").rowcount == 1
    node.start()
    faults.go_on([node])
    record = node.wait_run(waiting[0])
    assert record["state"] == "failed" and "payload" in record["detail"], record
    assert trigger(node, "echo", b"payload", key="k1") == waiting[1]
    assert node.wait_run(waiting[1])["state"] == "succeeded"
    assert faults.output(node, waiting[1]) == b"payload"


# ---- at random ----

JOBS = {
    "quick": (shell("echo hello"), b"hello\n", 0),
    "three": (shell("echo three; exit 3"), b"three\n", 3),
    "echo": (shell("cat; sleep 0.3"), None, 0),
    "stream": (shell(STREAM), STREAM_OUTPUT, 7),
    "again": (shell("sleep 0.5; echo done", retries={"max": 20, "delay": "0s"}), b"done\n", 0),
}


class Client(threading.Thread):
    """Submits all the time, each run with a key, and keeps what was accepted."""

    def __init__(self, node, seed):
        super().__init__(daemon=True)
        self.node, self.random, self.seed = node, random.Random(seed), seed
        self.accepted = {}  # id: (job, payload)
        self.enough = threading.Event()
        self.error = None

    def run(self):
        n = 0
        try:
            while not self.enough.is_set():
                n += 1
                job = self.random.choice(list(JOBS))
                payload = self.random.randbytes(self.random.randrange(200_000)) \
                    if job == "echo" else b""
                run = trigger(self.node, job, payload, key=f"{self.seed}-{n}", tries=1000)
                assert run not in self.accepted, f"{run} answers two keys"
                self.accepted[run] = (job, payload)
                time.sleep(self.random.random() * 0.2)
        except BaseException as e:
            self.error = e


def kill_a_sandbox(node, chance):
    boxes = faults.sandbox_pids(node)
    if boxes:
        try:
            os.kill(chance.choice(boxes), signal.SIGKILL)
        except ProcessLookupError:
            pass


class Checker:
    """What must hold of all records, seen again and again: an end never changes."""

    def __init__(self, node):
        self.node, self.ended = node, {}

    def look(self, ids):
        for run in ids:
            record = self.node.run(run)  # 200: it is there
            if run in self.ended:
                assert record == self.ended[run], f"an end changed: {self.ended[run]} -> {record}"
            elif record["state"] in ENDED:
                self.ended[run] = record

    def judge(self, accepted):
        """Counts the outcomes and the lost attempts, after all runs have ended."""
        counts = {}
        dirs = faults.attempts_kept(self.node)
        assert set(dirs) <= set(accepted), f"nobody's: {set(dirs) - set(accepted)}"
        for run, (job, payload) in accepted.items():
            record = self.ended[run]
            document, expected, code = JOBS[job]
            assert record["job"] == job
            counts[record["reason"]] = counts.get(record["reason"], 0) + 1
            assert max(dirs[run]) <= record["attempt"], (dirs[run], record)
            assert all(a["reason"] == "node_lost" for a in record.get("attempts", [])[:-1]), record
            assert record["reason"] == "exit" and record["exit_code"] == code, record
            assert record["state"] == ("failed" if code else "succeeded"), record
            if "retries" not in document:
                counts["node_lost"] = counts.get("node_lost", 0) + attempts_begun(record) - 1
            out = faults.output(self.node, run)
            assert out == (payload if expected is None else expected), (record, len(out))
            assert record["output_bytes"] == len(out)
            if job == "stream":
                assert faults.log_of(self.node, run) == STREAM_LOG
        return counts


LATER_BOOT = """#!/bin/sh
# The agent after a reboot: with another boot id, in a mount namespace of its own.
echo $(cat /proc/sys/kernel/random/uuid) > {0}.id
exec unshare --mount --propagation private sh -c '
    mount --bind {0}.id /proc/sys/kernel/random/boot_id && exec {1} "$@"' agent "$@"
"""
ENDS = {"by the signal": "echo here; exec sleep 600",
        "with a shell's code": "trap 'exit 143' TERM; echo here; sleep 600 & wait",
        "with 0": "trap 'exit 0' TERM; echo here; sleep 600 & wait",
        "with its own code": "trap 'exit 3' TERM; echo here; sleep 600 & wait"}


@pytest.mark.parametrize("launcher", ["has left", "is there"])
@pytest.mark.parametrize("end", ENDS)
def test_what_a_planned_reboot_ended_runs_again(busy, end, launcher):
    """systemd stops the service, which leaves its jobs alone, and then ends whatever is left."""
    faults.put_job(busy, "long",
                   shell(f"[ $AGENT_ATTEMPT != 1 ] || {{ {ENDS[end]}; }}; echo again"))
    faults.put_job(busy, "crash", shell("kill -SEGV $$"))
    run = trigger(busy, "long")
    wait_state(busy, run, "running")
    faults.await_output(busy, run, b"here\n")  # its shell has set the trap
    crash = busy.wait_run(trigger(busy, "crash"))
    agent, inits = busy.agent_pid(), faults.sandbox_pids(busy)
    jobs = [pid for init in inits for pid in children(init)]
    if launcher == "has left":
        busy.process.send_signal(signal.SIGQUIT)
        assert busy.process.wait(20) == 0
        left = inits + jobs
    else:
        left = [busy.process.pid, agent, *inits, *jobs]
    for pid in left:
        with contextlib.suppress(ProcessLookupError):  # one built ahead goes with its launcher
            os.kill(pid, signal.SIGTERM)
    for pid in inits:
        faults.await_death(pid)
    assert busy.process.wait(20) == 0
    boot = busy.dir / "later-boot"
    boot.write_text(LATER_BOOT.format(boot, busy.binary))
    boot.chmod(0o755)
    busy.binary = str(boot)
    busy.start()
    record = busy.wait_run(run)
    assert (record["state"], record["attempt"]) == ("succeeded", 2), record
    assert faults.output(busy, run) == b"again\n"
    assert busy.run(crash["id"]) == crash


@pytest.mark.timeout(600)
def test_at_random(busy):
    seed = int(os.environ.get("FAULTS_SEED", 0)) or random.SystemRandom().randrange(1, 2**31)
    kills = int(os.environ.get("FAULTS_KILLS", 24))
    print(f"FAULTS_SEED={seed} FAULTS_KILLS={kills}")
    chance = random.Random(seed)
    for name, (document, _, _) in JOBS.items():
        faults.put_job(busy, name, document)
    clients = [Client(busy, seed + i) for i in range(2)]
    checker = Checker(busy)
    lost_may_be = 0
    for c in clients:
        c.start()
    try:
        for _ in range(kills):
            time.sleep(chance.random() * 0.8)
            kill = chance.choice([*KILLS, None])
            if kill is None:
                kill_a_sandbox(busy, chance)
                lost_may_be += 1
                continue
            restart(busy, kill)
            checker.look([i for c in clients for i in list(c.accepted)][-40:])
    finally:
        for c in clients:
            c.enough.set()
    for c in clients:
        c.join(300)
        assert not c.is_alive() and c.error is None, f"{c.error!r}\n{busy.log()[-3000:]}"
    accepted = {k: v for c in clients for k, v in c.accepted.items()}
    for run in accepted:
        busy.wait_run(run, 120)
    restart(busy, faults.kill_both)
    checker.look(accepted)
    checker.look(accepted)
    counts = checker.judge(accepted)
    print(f"kills {kills}, runs {len(accepted)}, ends {counts}")
    assert counts.get("node_lost", 0) <= lost_may_be
    assert counts["exit"] > len(accepted) / 2, counts
    assert busy.stop() == 0
    faults.assert_nothing_left(busy)
