"""`agent output`, `agent files`, `submit --wait` and the API succeed only for a whole result."""
import http.client
import os
import subprocess

import pytest

import faults
from conftest import AGENT, IMAGE, wait_until
from faults import PAUSE, put_job

PART = "echo part $AGENT_ATTEMPT | tee /out/part"
JOBS = {"half": f"{PART}; {PAUSE}; exit 3",
        "again": f"{PART}; [ $AGENT_ATTEMPT = 2 ] || {{ {PAUSE}; exit 75; }}",
        "quiet": f"[ $AGENT_ATTEMPT = 2 ] || {{ {PAUSE}; exit 75; }}; {PART}",
        "copy": "cat > /out/copy; echo done; grep -q good /out/copy"}


@pytest.fixture(scope="module")
def node(shared_node, image):
    for name, script in JOBS.items():
        put_job(shared_node, name, {"image": IMAGE, "command": ["sh", "-c", script],
                                    "files": "/out", "retries": {"delay": "0s"}})
    return shared_node


def start(node, job):
    run = node.submit(job)
    wait_until("the run pauses", lambda: faults.pausing([node]))
    return run


def follow(node, *args, stdout):
    return subprocess.Popen([AGENT, *args], stdin=subprocess.DEVNULL, stdout=stdout,
                            stderr=subprocess.PIPE, env={**os.environ, "AGENT_ADDR": node.addr})


def result(node, *args):
    p = node.cli(*args, check=False)
    return p.returncode, p.stdout


def test_a_run_that_has_not_succeeded(node, tmp_path):
    queued = node.submit("half", "--delay", "1h")
    assert result(node, "output", queued) == (1, b"")
    node.cli("cancel", queued)
    assert result(node, "output", queued) == (1, b"")
    run = start(node, "half")
    assert result(node, "output", run) == (1, b"part 1\n")
    assert result(node, "logs", "--stdout", run) == (0, b"part 1\n")
    faults.go_on([node], 1)
    assert result(node, "output", "-f", run) == (1, b"part 1\n")
    assert result(node, "output", run) == result(node, "files", run, "part") == (1, b"part 1\n")
    assert result(node, "files", run, "--tar")[0] == 1
    assert result(node, "files", run, "--to", tmp_path)[0] == 1
    assert (tmp_path / "part").read_text() == "part 1\n"


@pytest.mark.parametrize("command, code", [(["output", "-f"], 1), (["wait"], 125)])
def test_a_pipe_gets_one_attempt(node, command, code):
    run = start(node, "again")
    with follow(node, *command, run, stdout=subprocess.PIPE) as p:
        assert p.stdout.readline() == b"part 1\n"
        faults.go_on([node], 1)
        assert (p.stdout.read(), p.wait()) == (b"", code) and run.encode() in p.stderr.read()
    assert result(node, "output", "-f", run) == (0, b"part 2\n")
    assert result(node, "output", "--attempt", "1", run) == (1, b"part 1\n")


@pytest.mark.parametrize("mode, code, text", [("w", 0, "part 2\n"), ("a", 1, "part 1\n")])
def test_a_file_gets_one_attempt(node, tmp_path, mode, code, text):
    run, path = start(node, "again"), tmp_path / "out"
    with open(path, mode) as file, follow(node, "output", "-f", run, stdout=file) as p:
        wait_until("the first attempt's output has come", path.read_text)
        faults.go_on([node], 1)
        assert (p.wait(), path.read_text()) == (code, text)


def test_a_file_keeps_what_others_wrote(node, tmp_path):
    run, path = start(node, "again"), tmp_path / "out"
    with open(path, "w") as file, follow(node, "wait", run, stdout=file) as p:
        wait_until("the first attempt's output has come", path.read_text)
        print("other", file=file, flush=True)
        faults.go_on([node], 1)
        assert (p.wait(), path.read_text()) == (125, "part 1\nother\n")


@pytest.mark.parametrize("job, whole", [("half", None), ("again", None), ("quiet", b"part 2\n")])
def test_a_stream_breaks_off_when_its_attempt_fails(node, job, whole):
    run = start(node, job)
    connection = http.client.HTTPConnection(node.ip, node.port, timeout=60)
    connection.request("GET", f"/v1/runs/{run}/output?follow=true")
    response = connection.getresponse()
    assert whole or response.read(7) == b"part 1\n"
    faults.go_on([node], 1)
    if whole:
        assert response.read() == whole
    else:
        with pytest.raises((http.client.IncompleteRead, ConnectionError)):
            response.read()
    connection.close()
    node.wait_run(run)
    assert node.http("GET", f"/v1/runs/{run}/output?follow=true&attempt=1").status == 200


def said(node, path, **headers):
    r = node.http("GET", path, headers=headers)
    return r.status, r.headers["Agent-State"], r.body


def test_the_status_says_that_a_result_is_partial(node):
    path = f"/v1/runs/{(run := start(node, 'half'))}"
    assert said(node, path + "/output") == (409, "running", b"part 1\n")
    faults.go_on([node], 1)
    node.wait_run(run)
    for part in "/output", "/files", "/files/part", "/files.tar":
        status, _, body = said(node, f"{path}{part}?attempt=1")
        assert status == 200 and said(node, path + part) == (409, "failed", body)
        assert said(node, path + part, **{"User-Agent": "agent"}) == (200, None, body)
    assert said(node, path + "/output", Range="bytes=5-") == (206, None, b"1\n")
    for part in "/output?follow=false", "/logs?stream=stdout":
        assert said(node, path + part) == (200, None, b"part 1\n")
    assert said(node, path + "/files/none")[:2] == (404, None)


def test_another_node_passes_the_status_on(make_cluster):
    cluster = make_cluster(("alpha", "beta"))
    run = cluster["alpha"].submit(IMAGE, "--files", "/out", "--", "sh", "-c", f"{PART}; exit 3")
    for each in cluster:
        each.wait_run(run)
        assert said(each, f"/v1/runs/{run}/output") == (409, "failed", b"part 1\n")
        assert said(each, f"/v1/runs/{run}/files/part", **{"User-Agent": "agent"})[0] == 200


def start_batch(node, lines):
    return node.http("POST", "/v1/jobs/copy/batches", lines,
                     {"Content-Type": "text/plain"}).json()["id"]


@pytest.mark.parametrize("kind", ["runs", "batches"])
def test_a_batch_says_whether_its_output_is_whole(node, kind):
    good, bad = start_batch(node, b"good\ngood\n"), start_batch(node, b"good\nbad\n")
    both = b"done\ndone\n"
    for query in "?follow=true", "":
        assert said(node, f"/v1/{kind}/{good}/output{query}") == (200, None, both)
    path = f"/v1/{kind}/{bad}/output"
    for _ in "while it runs", "after its end":
        with pytest.raises((http.client.IncompleteRead, ConnectionError)):
            node.http("GET", path + "?follow=true")
    assert said(node, path) == (409, "failed", both)
    for query in "?follow=true", "":
        assert said(node, path + query, Accept="application/x-ndjson")[0] == 200
    assert said(node, f"/v1/runs/{bad}/output?follow=true&attempt=1") == (200, None, both)
    assert said(node, f"/v1/runs/{bad}/logs?follow=true")[0] == 200


def test_submit_fetches_its_own_files(node, tmp_path):
    calls = [follow(node, "submit", "copy", "--wait", "--to", tmp_path / text, "-d", text,
                    stdout=subprocess.PIPE) for text in ("good-1", "good-2", "bad")]
    assert [(p.communicate()[0], p.returncode) for p in calls] == [
        (b"done\n", 0), (b"done\n", 0), (b"done\n", 1)]
    assert {d.name: (d / "copy").read_text() for d in tmp_path.iterdir()} == {
        "good-1": "good-1", "good-2": "good-2"}
    assert result(node, "submit", "copy", "-w", "--to", tmp_path / "good-1", "-d", "good")[0] == 125
    assert result(node, "submit", "copy", "--to", tmp_path)[0] == 2


def test_a_process_that_the_shell_does_not_wait_for_finishes(node):
    """As after `exec > >(filter)`. The sleeper is not waited for."""
    put_job(node, "filter", {"image": IMAGE, "grace": "5m", "command": ["sh", "-c", """
        mkfifo /tmp/p; sleep 9999 &
        { cat; seq 500000 | gzip | gunzip | wc -l; } < /tmp/p &
        exec > /tmp/p; echo first"""]})
    assert result(node, "submit", "--wait", "filter") == (0, b"first\n500000\n")


LISTEN = "nc -l -p 8000 -e sh -c '{}' & until netstat -ltn | grep -q 8000; do sleep 0.01; done; "


@pytest.mark.parametrize("user", ["0", "1000"])
@pytest.mark.parametrize("script", [
    "exec > >(sleep 2.5; cat); echo first",
    LISTEN.format("read -r line; sleep 0.3; echo $line") +
    "exec > >(nc 127.0.0.1 8000); echo first",
    "exec > >(sort); sleep 9999 & echo first",
    "echo first > >(read -r line; sleep 0.5; echo $line)",
    "echo first > >(xargs sh -c 'sleep 0.5; echo $0')",
], ids=["unread", "client", "held open", "all read", "child"])
def test_a_reader_that_sleeps_finishes(node, user, script):
    put_job(node, "slow", {"image": IMAGE, "grace": "5m", "user": user,
                           "command": ["sh", "-c", script]})
    assert result(node, "submit", "--wait", "slow") == (0, b"first\n")


@pytest.mark.parametrize("script", ["true > >(exec sleep 9999)", "sleep 9999 | cat &",
                                    "true > >(exec httpd -f -p 8000)",
                                    "echo unread > >(httpd -f -p 8000; true)",
                                    "yes | httpd -f -p 8000 &"])
def test_an_idle_process_with_a_pipe_is_left_running_and_killed(node, script):
    put_job(node, "idle", {"image": IMAGE, "grace": "5m", "command": ["sh", "-c", script]})
    run = node.wait_run(node.submit("idle"))
    assert (run["state"], run["detail"]) == ("succeeded", None)


@pytest.mark.parametrize("script, exit_code, said", [
    ("while :; do :; done &", 1, b"'sh' was still at work"),
    ("seq 999 > >(while read -r line; do sleep 0.1; done)", 1, b"was still at work"),
    (LISTEN.format("sleep 9999") + "echo sent > >(exec nc 127.0.0.1 8000)", 1,
     b"was still at work"),
    ("echo unread > >(sleep 9999; cat)", 1, b"was still at work"),
    ("seq 999 > >(for line in $(cat); do sleep 0.1; done)", 1, b"was still at work"),
    ("while :; do :; done & exit 3", 3, b""),
], ids=["computes", "reads", "sends", "sleeps", "has read", "failed"])
def test_work_that_outlasts_the_grace_fails_the_run(node, script, exit_code, said):
    put_job(node, "stays", {"image": IMAGE, "grace": "100ms", "command": ["sh", "-c", script]})
    p = node.cli("submit", "--wait", "stays", check=False)
    assert p.returncode == exit_code and said in p.stderr, p


@pytest.mark.parametrize("command", [("output", "-f"), ("wait",)])
def test_a_batch_that_succeeds_after_a_failed_part_was_printed(node, command):
    """The first run fails, and is retried by hand while the second pauses."""
    put_job(node, "mended", {"image": IMAGE, "command": ["sh", "-c", f"""
        echo attempt $AGENT_ATTEMPT
        if [ $AGENT_INDEX = 0 ]; then [ $AGENT_ATTEMPT = 2 ]; else {PAUSE}; true; fi"""]})
    batch = node.http("POST", "/v1/jobs/mended/batches", {"count": 2}).json()["id"]
    p = follow(node, *command, batch, stdout=subprocess.PIPE)
    assert p.stdout.readline() == b"attempt 1\n"
    (failed,) = node.http("GET", f"/v1/runs?batch={batch}&state=failed").json()["runs"]
    node.cli("retry", failed["id"])
    assert node.wait_run(failed["id"])["state"] == "succeeded"
    wait_until("the second run pauses", lambda: faults.pausing([node]))
    faults.go_on([node], 1)
    p.communicate()
    assert (node.wait_run(batch)["state"], p.returncode) == ("succeeded", 1)
    assert result(node, *command, batch) == (0, b"attempt 2\nattempt 1\n")
