"""What signals do: SIGTERM drains, SIGQUIT leaves, SIGHUP reloads."""
import contextlib
import os
import signal
import socket
import subprocess
import time

import pytest

import faults
import patience
from conftest import AGENT, wait_for, wait_until
from faults import PAUSE, STREAM, STREAM_LOG, STREAM_OUTPUT, shell, trigger
from iron_api import Iron

AGAIN = "test $AGENT_ATTEMPT = 1 || { echo again; exit 0; }; "
POLITE = AGAIN + "trap 'echo told; exit 5' TERM; echo here; while :; do sleep 0.05; done"
DEAF = AGAIN + "trap '' TERM; echo here; while :; do sleep 0.05; done"
HELD_STREAM = f"({STREAM}); code=$?; {{ {PAUSE}; }} 2>/dev/null; exit $code"


@pytest.fixture
def draining(node_with_image):
    def make(**settings):
        node = node_with_image(node__slots=2, **settings)
        for name, script, fields in (("polite", POLITE, {}), ("deaf", DEAF, {"grace": "500ms"}),
                                     ("short", f"{PAUSE}; sleep 1; echo done", {}),
                                     ("quick", "echo q", {}), ("stream", HELD_STREAM, {})):
            faults.put_job(node, name, shell(script, **fields))
        return node
    return make


def started(node, *runs):
    wait_until("the jobs have begun", lambda: all(node.run(r)["state"] == "running" for r in runs))
    for run in runs:
        if node.run(run)["job"] in ("polite", "deaf"):
            faults.await_output(node, run, b"here\n")  # its trap is set


def test_sigterm_lets_short_runs_finish(draining):
    node = draining(sandbox__grace="20s")
    runs = [trigger(node, "short") for _ in range(2)]
    started(node, *runs)
    waiting = trigger(node, "quick")  # both slots are taken
    begin = patience.clock()
    early = []  # accepted before the signal had come
    node.process.send_signal(signal.SIGTERM)

    def refuses():
        """new runs are refused"""
        r = node.http("POST", "/v1/jobs/quick/runs")
        early.extend([r.json()["id"]] if r.status == 202 else [])
        return r.status == 503 and r
    r = wait_for(refuses)
    assert r.json()["code"] == "draining" and int(r.headers["Retry-After"]) > 0
    r = node.http("GET", "/readyz")
    assert r.status == 503
    assert node.http("GET", "/healthz").status == 200
    assert node.run(waiting)["state"] == "queued"
    assert {node.run(run)["state"] for run in runs} == {"running"}
    faults.go_on([node], 2)
    assert node.process.wait(60) == 0
    assert patience.clock() - begin < 10
    faults.assert_nothing_left(node)
    node.start()
    for run in runs:
        assert node.run(run)["state"] == "succeeded" and faults.output(node, run) == b"done\n"
    for run in waiting, *early:
        assert node.wait_run(run)["state"] == "succeeded"
    assert faults.attempts_kept(node) == {run: [1] for run in (*runs, waiting, *early)}


def test_sigterm_waits_also_after_an_earlier_drain(draining):
    """The node was empty once, and takes runs again."""
    node = draining(sandbox__grace="20s")
    name = node.http("GET", "/v1/nodes").json()["nodes"][0]["name"]
    for drain in (True, False):
        r = node.http("POST", f"/v1/nodes/{name}/drain", {"draining": drain})
        assert r.status == 200, r.body
        time.sleep(0.2)
    run = trigger(node, "short")
    started(node, run)
    node.process.send_signal(signal.SIGTERM)
    wait_until("the node drains", lambda: node.http("GET", "/readyz").status == 503)
    faults.go_on([node])
    assert node.process.wait(30) == 0
    faults.assert_nothing_left(node)
    node.start()
    assert node.run(run)["state"] == "succeeded"


def test_sigterm_stops_what_outlasts_the_grace(draining):
    node = draining(sandbox__grace="1s")
    polite, deaf = trigger(node, "polite"), trigger(node, "deaf")
    started(node, polite, deaf)
    waiting = trigger(node, "quick")  # both slots are taken
    begin, calm = time.monotonic(), patience.clock()
    node.process.send_signal(signal.SIGTERM)
    assert node.process.wait(20) == 0
    # Grace, then the deaf one's own grace.
    assert time.monotonic() - begin > 1.4 and patience.clock() - calm < 8
    faults.assert_nothing_left(node)
    assert faults.attempts_kept(node) == {polite: [1], deaf: [1]}
    # Nothing accepted is lost: what waited runs, what was stopped runs again, at no charge.
    node.start()
    assert faults.attempt_output(node, polite, 1) == b"here\ntold\n"
    record = node.wait_run(waiting)
    assert record["state"] == "succeeded" and record["attempt"] == 1, record
    for run in (polite, deaf):
        record = node.wait_run(run)
        assert (record["state"], record["attempt"]) == ("succeeded", 2), record
        assert faults.output(node, run) == b"again\n"
    assert faults.attempts_kept(node) == {polite: [1, 2], deaf: [1, 2], waiting: [1]}


def test_only_a_job_that_starts_once_is_lost_in_a_shutdown(node_with_image):
    node = node_with_image(node__slots=4, sandbox__grace="1s", iron__network="none")
    faults.put_job(node, "once", shell(POLITE, retries={"max": 0}))
    Iron(node).register("code", POLITE)
    runs = trigger(node, "once"), trigger(node, "code")
    for run in runs:
        faults.await_output(node, run, b"here\n")
    assert node.stop() == 0
    node.start()
    assert [(r["state"], r["attempt"]) for r in map(node.wait_run, runs)] == [
        ("lost", 1), ("succeeded", 2)]


def test_a_second_sigterm_does_not_wait(draining):
    node = draining(sandbox__grace="60s")
    run = trigger(node, "deaf")
    started(node, run)
    node.process.send_signal(signal.SIGTERM)
    wait_for(lambda: node.http("POST", "/v1/jobs/quick/runs").status == 503)
    node.process.send_signal(signal.SIGTERM)
    assert node.process.wait(10) == 0
    # What ran goes on; the next start takes it up.
    assert len(faults.sandbox_pids(node)) == 1
    node.start()
    assert node.run(run)["state"] == "running"
    node.http("POST", f"/v1/runs/{run}/cancel")
    assert node.wait_run(run)["state"] == "cancelled"


def test_sigquit_leaves_what_runs_to_the_next_start(draining):
    node = draining()
    runs = [trigger(node, "stream") for _ in range(2)]
    started(node, *runs)
    waiting = [trigger(node, "quick") for _ in range(3)]
    begin = patience.clock()
    node.process.send_signal(signal.SIGQUIT)
    assert node.process.wait(60) == 0
    assert patience.clock() - begin < 2
    assert len(faults.sandbox_pids(node)) == 2
    assert faults.groups_left(node) != []
    node.start()
    faults.go_on([node], 2)
    for run in runs:
        record = node.wait_run(run)
        assert (record["exit_code"], record["attempt"]) == (7, 1), record
        assert faults.output(node, run) == STREAM_OUTPUT
        assert faults.log_of(node, run) == STREAM_LOG
    assert {node.wait_run(r)["state"] for r in waiting} == {"succeeded"}
    assert node.stop() == 0
    faults.assert_nothing_left(node)


def test_signals_to_a_node_that_is_not_ready_yet(make_node):
    for sig in (signal.SIGTERM, signal.SIGQUIT, signal.SIGHUP):
        for delay in (0, 0.005, 0.02):
            node = make_node(start=False)
            node.start(wait=False)
            time.sleep(delay)
            node.process.send_signal(sig)
            if sig == signal.SIGHUP:
                # It may have been taken as what it is: read the configuration again.
                node.process.send_signal(signal.SIGTERM)
            status = node.process.wait(20)
            # Before the launcher took signals over, they do what they do to any process.
            assert status in (0, -sig, -signal.SIGTERM), (sig, delay, status, node.log())


def reload(node, conf, text, last="SIGHUP"):
    before = len(node.log())
    conf.write_text(text)
    node.reload()

    def said():
        """the reload is in the log"""
        return last in node.log()[before:]
    wait_for(said)
    return node.log()[before:]


def with_conf(make_node, text):
    node = make_node(start=False)
    conf = node.dir / "agent.conf"
    conf.write_text(text)
    conf.chmod(0o644)
    args = [AGENT, "serve", "--config", conf, *(f"--{k}={v}" for k, v in node.settings.items())]
    with open(node.log_path, "ab") as log:
        node.process = subprocess.Popen(args, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    node.wait_ready()
    return node, conf


def test_sighup_says_what_it_took_and_what_needs_a_restart(make_node, image_tar):
    node, conf = with_conf(make_node, "[http]\nmax_body_bytes = 1MiB\n")
    node.cli("push", image_tar)
    faults.put_job(node, "quick", shell("wc -c"))
    big = b"x" * 2000
    assert node.http("POST", "/v1/jobs/quick/runs", big).status == 202

    said = reload(node, conf, "[http]\nmax_body_bytes = 1KiB\n")
    assert "1 settings changed" in said or "1 setting changed" in said, said
    assert node.http("POST", "/v1/jobs/quick/runs", big).status == 413

    reload(node, conf, "[http]\nmax_body_bytes = 1KiB\nheader_timeout = 300ms\n")
    with socket.create_connection(("127.0.0.1", node.port), timeout=5) as slow:
        slow.sendall(b"GET /healthz")
        assert slow.recv(4096).startswith(b"HTTP/1.1 408 ")

    said = reload(node, conf, "[http]\nmax_body_bytes = 1KiB\n[sandbox]\nuid_base = 1000000\n",
                  last="only after a restart")
    assert "sandbox.uid_base" in said and "restart" in said, said

    said = reload(node, conf, "[http]\nmax_body_bytes = many\n")
    assert "were not reloaded" in said and "max_body_bytes" in said and "agent.conf" in said, said
    assert node.http("POST", "/v1/jobs/quick/runs", big).status == 413

    said = reload(node, conf, "[http]\nmax_body_bytes = 4KiB\n[log]\nlevel = debug\n")
    assert "2 settings changed" in said, said
    assert node.http("POST", "/v1/jobs/quick/runs", big).status == 202
    # What was taken from the file outlives the agent process; a file that is bad then does not
    # keep the next one from starting.
    faults.kill_agent(node)
    node.wait_ready()
    assert node.http("POST", "/v1/jobs/quick/runs", big).status == 202
    assert node.http("POST", "/v1/jobs/quick/runs", big * 3).status == 413
    conf.write_text("[http]\nmax_body_bytes = many\n")
    faults.kill_agent(node)
    node.wait_ready()
    assert node.http("GET", "/readyz").status == 200


def test_sighup_comes_before_the_node_is_ready(make_node):
    """It ends nobody, and is heeded then."""
    node = make_node(start=False).start(wait=False)
    pid = wait_until("there is an agent process", node.agent_pid)
    node.reload()
    node.wait_ready()
    wait_until("the configuration is read again", lambda: "SIGHUP:" in node.log())
    assert node.agent_pid() == pid and "the agent process ended" not in node.log(), node.log()


def test_sighup_to_an_agent_process_that_leaves(make_node):
    node = make_node()
    pid = node.agent_pid()
    os.kill(pid, signal.SIGQUIT)

    def ended():
        """the agent process is gone"""
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGHUP)
        return "the agent process ended" in node.log()
    wait_for(ended)
    assert "the agent process ended (exit 0)" in node.log(), node.log()


def test_sighup_sets_the_image_store_s_limits(make_node):
    node, conf = with_conf(make_node, "[image]\nmax_bytes = 1GiB\n")
    assert node.http("GET", "/v1/images").json()["limit_bytes"] == 1 << 30
    where, body = "/v2/a/manifests/1", b" " * 5000
    assert node.http("PUT", where, body).status == 400
    reload(node, conf, "[image]\nmax_bytes = 2GiB\nmanifest_bytes = 4KiB\n")
    assert node.http("GET", "/v1/images").json()["limit_bytes"] == 2 << 30
    assert node.http("PUT", where, body).status == 413
