"""Many runs with one request."""
import json
import sqlite3
import subprocess

import pytest

import faults
from conftest import AGENT, wait_until
from test_triggers import put


def batch(node, job, body, type_="application/x-ndjson", status=202, **headers):
    if isinstance(body, list):
        body = b"".join(json.dumps(x).encode() + b"\n" for x in body)
    r = node.http("POST", f"/v1/jobs/{job}/batches", body,
                  headers={"Content-Type": type_, **headers})
    assert r.status == status, r.body
    return r.json()


def ended(node, b):
    def over():
        now = node.http("GET", f"/v1/batches/{b['id']}").json()
        return now if now["ended_at"] is not None else None
    return wait_until("the batch has ended", over)


def output(node, b, **headers):
    return node.http("GET", f"/v1/batches/{b['id']}/output", headers=headers).body


@pytest.fixture
def node(node_with_image):
    node = node_with_image()
    put(node, "upper", 'echo "$AGENT_INDEX/$AGENT_COUNT $(tr a-z A-Z) $Q"')
    return node


def test_long_lines_are_not_used_while_they_are_read(node):
    """The node looks at its batches while a thread reads 16 MB of lines for each."""
    put(node, "count", "wc -c")
    lines = [{"payload": "\t" * 120_000}] * 64
    batches = [batch(node, "count", lines) for _ in range(6)]
    for b in batches:
        assert ended(node, b)["state"] == "succeeded"
        assert output(node, b) == b"120000\n" * 64


def test_lines(node):
    """Each line is a run: outputs come in order, lists show one line."""
    b = batch(node, "upper", [{"payload": "a"}, {"payload": "b", "env": {"Q": "9"}}, {}])
    assert b["count"] == 3 and b["counts"]["queued"] == 3 and b["state"] == "queued"
    done = ended(node, b)
    assert done["state"] == "succeeded" and done["counts"]["succeeded"] == 3, done
    assert output(node, b) == b"0/3 A \n1/3 B 9\n2/3  \n"
    lines = [json.loads(x) for x in
             output(node, b, Accept="application/x-ndjson").decode().splitlines()]
    assert [x["output"] for x in lines] == ["0/3 A \n", "1/3 B 9\n", "2/3  \n"]
    assert [r["id"] for r in node.http("GET", "/v1/runs").json()["runs"]] == [b["id"]]
    runs = node.http("GET", f"/v1/runs?batch={b['id']}").json()["runs"]
    assert [r["id"] for r in runs] == [x["run"] for x in reversed(lines)]
    assert runs[0]["batch"] == {"count": 3, "id": b["id"], "index": 2}
    assert [x["id"] for x in node.http("GET", "/v1/batches").json()["batches"]] == [b["id"]]


def test_each_line_of_text_is_a_payload(node):
    put(node, "cat", "cat")
    lines = [str(i) for i in range(1000)] + ["", "ümlaut \\ \"x\""]
    b = batch(node, "cat", "\n".join(lines).encode() + b"\r\nlast\0\xff", "text/plain")
    assert b["count"] == 1003
    assert ended(node, b)["state"] == "succeeded"
    assert output(node, b) == "".join(lines).encode() + b"last\0\xff"


def test_one_payload_for_all(node):
    b = batch(node, "upper", json.dumps({"count": 20, "payload": "x", "env": {"Q": "q"}}).encode(),
              "application/json")
    assert ended(node, b)["counts"]["succeeded"] == 20
    assert output(node, b).decode() == "".join(f"{i}/20 X q\n" for i in range(20))


@pytest.mark.parametrize("body, type_, status, said", [
    ([{"payload": "a"}, {"timeout": "soon"}], None, 400, "line 2: "),
    ([{"payload": "a"}, [1]], None, 400, "line 2: expected a JSON object"),
    (b'{"payload": "a"}\n{"payload": ', None, 400, "line 2, column 12: "),
    ([{"batch": {"concurency": 1}}, {}], None, 400, "line 1: batch: unknown field 'concurency'"),
    ([{"batch": {"stop_after": {"failed": 0}}}, {}], None, 400, "batch.stop_after.failed"),
    (b"\n", None, 400, "a batch needs at least one run"),
    (b"", None, 400, "a batch needs at least one run"),
    (b"x", "image/png", 415, "text/plain"),
    (b'{"count": 0}', "application/json", 400, "count"),
    (b'{"count": 100001}', "application/json", 400, "1 to 100,000"),
    ("100001 lines", "text/plain", 413, "the batch has more than 100,000 runs"),
    ([{"delay": "1s", "at": "2027-01-01T08:00:00Z"}], None, 400, "only one of them"),
])
def test_nothing_is_taken_of_a_bad_one(node, body, type_, status, said):
    body = b"\n" * 100001 if body == "100001 lines" else body
    answer = batch(node, "upper", body, type_ or "application/x-ndjson", status)
    assert said in answer["detail"], answer
    assert node.http("GET", "/v1/runs?batch=any").json()["runs"] == []
    assert batch(node, "nosuch", b"x", "text/plain", 404)["code"] == "unknown_job"


def test_so_many_at_a_time(node):
    put(node, "slow", f'[ "$(cat)" != hold ] || {faults.PAUSE}; sleep 0.2')
    b = batch(node, "slow", [{"batch": {"concurrency": 2, "labels": {"import": "7"}}}]
              + [{"payload": "hold"}] * 2 + [{}] * 4)

    def running():
        return node.http("GET", f"/v1/batches/{b['id']}").json()["counts"]["running"]
    wait_until("two run", lambda: running() >= 2)
    most = running()
    faults.go_on([node], 2)
    while node.http("GET", f"/v1/batches/{b['id']}").json()["ended_at"] is None:
        most = max(most, running())
    assert most == 2 and b["concurrency"] == 2 and b["labels"] == {"import": "7"}
    run = node.http("GET", f"/v1/runs?batch={b['id']}").json()["runs"][0]
    assert run["labels"] == {"import": "7"}


def test_what_failed_runs_again(node):
    put(node, "flaky", 'test -e /tmp/no -o "$AGENT_ATTEMPT" = 2 -o $(cat) != bad')
    b = batch(node, "flaky", b"a\nbad\nb\nbad\n", "text/plain")
    done = ended(node, b)
    assert done["state"] == "failed" and done["detail"] == "2 of 4 runs did not succeed"
    assert done["counts"]["failed"] == 2
    answer = node.http("POST", f"/v1/batches/{b['id']}/retry", b"")
    assert answer.status == 202 and sum(answer.json()["counts"].values()) == b["count"]
    wait_until("it has succeeded", lambda: ended(node, b)["state"] == "succeeded")
    attempts = [r["attempt"] for r in node.http("GET", f"/v1/runs?batch={b['id']}").json()["runs"]]
    assert attempts == [2, 1, 2, 1]


def test_cancelled_and_stopped(node):
    put(node, "slow", "sleep 30")
    b = batch(node, "slow", b"\n" * 500, "text/plain")
    wait_until("some run", lambda: node.http("GET", f"/v1/batches/{b['id']}").json()
               ["counts"]["running"] > 0)
    answer = node.http("POST", f"/v1/batches/{b['id']}/cancel", b"")
    assert answer.status == 202 and sum(answer.json()["counts"].values()) == 500
    done = ended(node, b)
    assert done["state"] == "cancelled" and done["counts"]["cancelled"] == 500
    put(node, "fail", "exit $(cat)")
    b = batch(node, "fail", [{"batch": {"concurrency": 1, "stop_after": {"failed": 2}}}] +
              [{"payload": x} for x in "010111"])
    done = ended(node, b)
    assert done["state"] == "failed"
    assert {k: v for k, v in done["counts"].items() if v} == {"succeeded": 2, "failed": 2,
                                                              "cancelled": 2}


def test_one_end_for_those_that_come_after(node):
    put(node, "report", "echo $AGENT_CAUSE_RUN")
    put(node, "then", "echo $AGENT_CAUSE_RUN")
    put(node, "other", "cat", triggers={"after": [{"job": "upper", "payload": "output"}]})
    b = batch(node, "upper", [{"batch": {"then": "then"}}, {}, {}, {}])
    ended(node, b)

    def came(job):
        runs = node.http("GET", f"/v1/runs?job={job}").json()["runs"]
        return runs if runs and runs[0]["ended_at"] else None
    for job in ("then", "other"):
        runs = wait_until(f"'{job}' has come", lambda job=job: came(job))
        assert len(runs) == 1 and runs[0]["cause"]["run"] == b["id"]
    assert node.http("GET", f"/v1/runs/{runs[0]['id']}/output").body == output(node, b) != b""


def test_it_goes_on_after_a_crash(node):
    put(node, "cat", "cat; sleep 0.05", retries={"max": 3, "delay": "0s"})
    b = batch(node, "cat", b"".join(b"%d\n" % i for i in range(300)), "text/plain")
    for ended_so_far in (20, 120):
        wait_until("some have ended", lambda so_far=ended_so_far: node.http(
            "GET", f"/v1/batches/{b['id']}").json()["counts"]["succeeded"] > so_far, 60)
        node.kill()
        node.start()
    ended(node, b)
    left = node.http("GET", f"/v1/runs?batch={b['id']}&state=queued,running,failed,lost").json()
    assert left["runs"] == []
    assert output(node, b) == b"".join(b"%d" % i for i in range(300))


def test_the_command_line(node):
    """As with GNU parallel: a run for each line, outputs in order, what failed as exit code."""
    put(node, "cat", "cat")
    lines = b"".join(b"%d\n" % i for i in range(200))
    p = node.cli("submit", "--each", "cat", "--wait", stdin=lines)
    assert p.stdout == lines.replace(b"\n", b"") and p.stderr == b""
    put(node, "echo", "", command=["echo"])
    p = node.cli("submit", "--each", "echo", "--wait", "--", "-{}-", "x{}", stdin=b"a b\nc")
    assert p.stdout == b"-a b- xa b\n-c- xc\n"
    assert node.cli("submit", "--each", "cat", "--wait", stdin=b"").stdout == b""
    put(node, "fail", 'exit $(cat)')
    p = node.cli("submit", "--each", "fail", "-w", "-j", "2", stdin=b"0\n3\n0\n4\n", check=False)
    assert p.returncode == 2
    b = node.cli("submit", "--count", "3", "upper", "-d", "x", "-e", "Q=7").stdout.decode().strip()
    assert node.cli("output", "-f", b).stdout == b"0/3 X 7\n1/3 X 7\n2/3 X 7\n"
    assert b"3 of 3" in node.cli("runs").stdout
    table = node.cli("batches").stdout.decode().splitlines()
    assert table[0].split()[:4] == ["BATCH", "JOB", "STATE", "RUNS"] and table[1].startswith(b)
    assert len(node.cli("runs", "--batch", b, "-q").stdout.split()) == 3
    p = node.cli("submit", "--each", "cat", "-j", "none", stdin=b"x", check=False)
    assert p.returncode == 2 and b"'--concurrency none': expected 1 to 100000" in p.stderr


def test_outputs_and_logs_as_gnu_parallel_shows_them(node):
    put(node, "do", 'eval "$(cat)"', retries={"max": 0})
    lines = b"echo a; echo b >&2\nprintf '\\0'\nseq 300000\n"
    p = node.cli("submit", "--each", "do", "-w", stdin=lines)
    assert p.stdout == b"a\n\0" + b"".join(b"%d\n" % i for i in range(1, 300001))
    assert p.stderr == node.cli("logs", "last").stdout == b"b\n"
    p = node.cli("submit", "--each", "do", "-w", "-t", "1s", stdin=b"\nexec sleep 9", check=False)
    assert (p.returncode, p.stderr) == (1, b"agent: line 2: ran longer than 1 s\n")
    with subprocess.Popen([AGENT, "submit", "--node", node.addr, "--each", "do", "-w", "--tag",
                           "--as-ended"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as p:
        p.stdin.write(f"{faults.PAUSE}; echo late\r\nprintf x\n".encode())
        p.stdin.close()
        assert p.stdout.readline() == b"printf x\tx\n"
        faults.go_on([node])
        assert p.stdout.read() == f"{faults.PAUSE}; echo late\tlate\n".encode()
    assert node.cli("submit", "do", "--tag", check=False).returncode == 2


def test_the_same_batch_once_and_anew(node):
    words = "submit", "--count", 2, "upper", "-p", "-", "--idempotency-key", "k"
    first, again = (node.cli(*words, stdin=b"x").stdout.decode().strip() for _ in range(2))
    assert first == again
    new = node.http("POST", f"/v1/runs/{first}/again").json()
    done = node.http("GET", f"/v1/batches/{new['id']}", headers={"Prefer": "wait=60"}).json()
    assert (done["state"], done["cause"]["run"]) == ("succeeded", first)
    assert output(node, new) == b"0/2 X \n1/2 X \n"


def test_only_a_run_with_options_is_stored_with_a_document(node):
    put(node, "nightly", triggers={"schedules": [{"cron": "@yearly"}]})
    node.cli("submit", "-w", "nightly", stdin=b"x")
    ended(node, batch(node, "nightly", [{"payload": "x"}, {"delay": "1ms"}, {"env": {"A": "b"}}]))
    with sqlite3.connect(f"file:{node.data}/db/agent.db?mode=ro", uri=True) as db:
        rows = db.execute("SELECT spec IS NOT NULL FROM run WHERE job = 'nightly' ORDER BY id")
        assert [has_document for has_document, in rows] == [0, 0, 0, 0, 1]


def test_a_paused_batch_holds_up_no_other_run(node):
    node.cli("pause", "upper")
    b = batch(node, "upper", {"count": 200}, "application/json")
    node.cli("pause", b["id"])
    node.cli("resume", "upper")
    for _ in range(2):
        assert node.cli("submit", "-w", "upper", stdin=b"x").stdout == b"/ X \n"
        now, = node.http("GET", "/v1/batches").json()["batches"]
        assert now["paused"] and now["counts"]["queued"] == 200
        node.stop()
        node.start()
    node.cli("resume", b["id"])
    assert ended(node, b)["counts"]["succeeded"] == 200
    assert node.http("POST", f"/v1/batches/{b['id']}/pause").status == 409


def test_an_output_is_resumed_from_an_index(node):
    path = f"/v1/batches/{batch(node, 'upper', [{}] * 4)['id']}/output?follow=true&from="
    lines = node.http("GET", path + "1&order=ended", headers={"Accept": "application/x-ndjson"})
    assert sorted(json.loads(line)["index"] for line in lines.body.splitlines()) == [1, 2, 3]
    assert node.http("GET", path + "2").body.split() == [b"2/4", b"3/4"]
    assert node.http("GET", path + "5").body == b""
    assert node.http("GET", path + "-1").status == 400


def test_a_batch_that_is_ending_is_not_said_to_be_out_of_reach(node):
    """An ended batch leaves the queue before its record is stored."""
    put(node, "fails", "false", retries={"max": 0})
    for _ in range(20):
        resume = f"/v1/batches/{batch(node, 'fails', [{}])['id']}/resume"
        while (answer := node.http("POST", resume)).status == 202:
            pass
        assert answer.status == 409, answer.body
