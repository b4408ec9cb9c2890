"""What a job gets from the jobs before it: payloads of batches and joins, `each` and `when`."""
import contextlib
import io
import json
import re
import sqlite3
import tarfile

import pytest

import faults
from conftest import wait_until
from test_batches import batch, ended, output
from test_files import kept
from test_triggers import IMAGE, ended_runs, put, runs_of
from test_whole_input import EVAL, start_map


@pytest.fixture
def node(node_with_image):
    return node_with_image(http__max_body_bytes="4MB")


def follow(node, name, script="cat", more=None, **after):
    put(node, name, script, triggers={"after": [after]}, **(more or {}))


def run_step(node, source, script, step):
    """Runs the script in the job `source`, and returns the ended run of `step` that follows."""
    count = len(runs_of(node, step))
    faults.trigger(node, source, script.encode())
    return newest(node, step, count + 1)


def newest(node, job, count=1):
    return max(ended_runs(node, job, count), key=lambda run: run["id"])


def read(node, run):
    assert run["state"] == "succeeded", run
    return faults.output(node, run["id"])


def unpack(data):
    with tarfile.open(fileobj=io.BytesIO(data)) as tar:
        return {m.name: tar.extractfile(m).read() if m.isfile() else m.linkname for m in tar}


def assert_no_input(run, *words):
    assert (run["state"], run["reason"]) == ("failed", "input")
    assert all(word in run["detail"] for word in words), run["detail"]


def test_a_batch_becomes_a_list_and_a_tar_file(node):
    put(node, "map", EVAL, files="/out")
    follow(node, "list", job="map", payload="json")
    follow(node, "tar", job="map", payload="files")
    name = "ü " + "n" * 200
    start_map(node, f"printf 1; echo a > '/out/{name}'; ln -s '{name}' /out/l", "printf 4",
              "echo '{\"a\": 9}'; mkdir /out/d; head -c 200001 /dev/zero > /out/d/b")
    assert json.loads(read(node, newest(node, "list"))) == [1, 4, {"a": 9}]
    assert unpack(read(node, newest(node, "tar"))) == {
        "00000": "", f"00000/{name}": b"a\n", "00000/l": name, "00001": "", "00002": "",
        "00002/d": "", "00002/d/b": bytes(200001)}
    bad = start_map(node, "echo 1,2", "echo 3")
    assert_no_input(newest(node, "list", 2), bad["first_run"], "not one JSON value", "byte 2")


def test_the_advice_after_a_stray_print_works(node):
    put(node, "noisy", "echo working; echo 1")
    follow(node, "reader", job="noisy", payload="json")
    said = node.cli("submit", "--wait", "--pipeline", "noisy", check=False).stderr.decode()
    assert "print anything else to stderr" in said and "retry --pipeline" not in said
    put(node, "noisy", "echo working >&2; echo 1")
    node.cli(*re.search(r"'agent (retry [^']*)'", said)[1].split())
    assert read(node, newest(node, "reader", 2)).strip() == b"1"


def test_a_join_gets_each_job_by_name(node):
    put(node, "split", "echo 1; echo 2")
    keep = "tee /out/x", {"files": "/out"}
    follow(node, "map", *keep, job="split", each="line")
    follow(node, "count", "wc -l | tee /out/x", keep[1], job="split", payload="output")
    follow(node, "object", job=["map", "count"], payload="json",
           when="payload.map[1] == payload.count and run.map.batch.count == 2")
    follow(node, "tar", job=["split", "map", "count"], payload="files")
    assert json.loads(read(node, run_step(node, "split", "", "object"))) == {
        "map": [1, 2], "count": 2}
    assert unpack(read(node, newest(node, "tar"))) == {
        "split": "", "map": "", "map/00000": "", "map/00000/x": b"1", "map/00001": "",
        "map/00001/x": b"2", "count": "", "count/x": b"2\n"}
    runs = node.http("GET", f"/v1/runs?batch={newest(node, 'map')['id']}").json()["runs"]
    runs += [newest(node, job) for job in ("map", "count", "object", "tar")]
    assert len({run["cause"]["traceparent"].split("-")[1] for run in runs}) == 1


def test_no_items_is_a_success(node):
    put(node, "split", EVAL)
    put(node, "last", "true")
    follow(node, "map", job="split", each="line")
    follow(node, "list", job="map", payload="json")
    follow(node, "tar", job="map", payload="files")
    assert read(node, run_step(node, "split", "echo", "list")) == b"[]"
    assert read(node, newest(node, "tar")) == bytes(1024)
    empty = ended(node, start_map(node, then="last"))
    assert (empty["state"], empty["count"], output(node, empty)) == ("succeeded", 0, b"")
    assert newest(node, "last")["state"] == "succeeded"
    for command in "inspect", "output", "logs":
        node.cli(command, empty["id"])
    assert len(node.http("GET", "/v1/batches").json()["batches"]) == 2


def test_each_line(node):
    put(node, "split", EVAL)
    follow(node, "map", 'x=$(cat); printf "<%s>" "$x"; [ "$x" != bad ]', job="split", each="line",
           batch={"concurrency": 1, "stop_after": {"failed": 1}})
    step = run_step(node, "split", r"printf '\357\273\277a\r\n\r\n b\351\nc'", "map")
    assert output(node, step) == b"<a>< b\xe9><c>"
    counts = run_step(node, "split", "echo bad; seq 3", "map")["batch"]["counts"]
    assert (counts["failed"], counts["cancelled"]) == (1, 3)


def test_an_input_past_a_limit_fails_its_step(node):
    put(node, "split", EVAL)
    follow(node, "map", job="split", each="line")
    follow(node, "whole", "true", job="split", payload="output")
    follow(node, "maybe", job="split", when="payload == 'yes'")
    follow(node, "always", job="split", when="run.exit_code == 0")
    step = run_step(node, "split", "head -c 5000000 /dev/zero", "map")
    assert_no_input(step, "line 1", "5000000", "131072")
    assert_no_input(newest(node, "whole"), "5000000", "4000000", "http.max_body_bytes")
    assert_no_input(newest(node, "maybe"), "5000000", "1048576")
    assert read(node, newest(node, "always")) == b""
    assert_no_input(run_step(node, "split", "seq 100001", "map"), "100001", "100000")
    assert len(node.http("GET", "/v1/runs?reason=input").json()["runs"]) == 4


def test_a_step_that_cannot_start_is_a_failed_run(node):
    put(node, "first", "echo text")
    follow(node, "image", more={"image": IMAGE + "-gone"}, job="first")
    follow(node, "no_match", more={"require": ["zone=none"]}, job="first", each="line")
    follow(node, "input", job="first", payload="json")
    reasons = ["image", "no_match", "input"]
    follow(node, "alarm", job=reasons, on="failed", payload="json")
    assert json.loads(read(node, run_step(node, "first", "", "alarm"))) == {
        "image": None, "no_match": [], "input": None}
    assert [newest(node, job)["reason"] for job in reasons] == reasons


def test_when(node):
    put(node, "test", EVAL)
    follow(node, "deploy", job="test", payload="output", when="payload.n > 1 or payload == 'yes'")
    for script in "echo no", "echo '{\"n\": 1}'", "true":
        node.wait_run(faults.trigger(node, "test", script.encode()))
    assert read(node, run_step(node, "test", "echo yes", "deploy")) == b"yes\n"
    assert read(node, run_step(node, "test", "echo '{\"n\":2}'", "deploy")) == b'{"n":2}\n'
    assert len(runs_of(node, "deploy")) == 2


SPLIT = "cd /out; mkdir d; seq 100000 > a; : > b; seq 3 > 'd/c c'; seq 9000 > e; ln -s a link"
SHOW = 'echo "$AGENT_PAYLOAD_NAME" $(tail -n 1) $(wc -c < "$PAYLOAD_FILE")'
SHOWN = b"a 100000 588895\nb 0\nc c 3 6\ne 9000 43893\n"


def test_each_file_with_retries(node):
    put(node, "split", EVAL, files="/out")
    script = f"{SHOW}; [ $AGENT_ATTEMPT = 2 ]"
    follow(node, "map", script, {"image": IMAGE + "-gone"}, job="split", each="file")
    step = run_step(node, "split", SPLIT, "map")
    assert step["reason"] == "image"
    follow(node, "map", script, job="split", each="file")
    node.cli("retry", "--current", step["id"])
    assert ended(node, step)["counts"]["failed"] == 4
    node.cli("retry", step["id"])
    assert ended(node, step)["state"] == "succeeded"
    assert output(node, step) == SHOWN


def test_each_file_survives_its_owner(make_cluster):
    a, b = c = make_cluster(("alpha", "beta"), gossip__profile="local")
    put(b, "split", SPLIT, files="/out")
    follow(b, "map", f"[ $AGENT_INDEX != 1 ] || {faults.PAUSE}; {SHOW}",
           {"require": ["node.name=alpha"]}, job="split", each="file", batch={"concurrency": 1})
    follow(b, "reduce", job="map", payload="output")
    c.knows("reduce")
    b.submit("split")
    wait_until("the second run has begun", lambda: faults.pausing([a]))
    c.kill("beta")

    def is_reduced():
        faults.go_on([a], 0)
        return runs_of(a, "reduce")
    wait_until("the reducer starts", is_reduced, 60, 0.2)
    assert read(a, newest(a, "reduce")) == SHOWN


@pytest.mark.parametrize("executor", ["alpha", "beta"])
def test_records_and_files_come_from_other_members(make_cluster, executor):
    a, b = c = make_cluster(("alpha", "beta"))
    put(a, "map", EVAL, files="/out", require=[f"node.name={executor}"])
    follow(a, "tar", job="map", payload="files")
    c.knows("tar")
    first = start_map(a, "echo 1 > /out/x", f"{faults.PAUSE}; true")["first_run"]
    wait_until("the last run has begun", lambda: faults.pausing([a, b]))

    def has_replica():
        with contextlib.closing(sqlite3.connect(b.data / "db/agent.db")) as db:
            return db.execute("SELECT 1 FROM copy WHERE json_extract(record, '$.state') = "
                              "'succeeded' AND instr(record, ?)", (first,)).fetchone()
    wait_until("beta has the first run's end", has_replica)
    with contextlib.closing(sqlite3.connect(a.data / "db/agent.db")) as db, db:
        assert db.execute("DELETE FROM run WHERE job = 'map' AND ended != 0").rowcount == 1
    (tar,) = (path for path in kept(a) if first in str(path))
    tar.unlink()
    faults.go_on([a, b])
    assert unpack(read(a, newest(a, "tar"))) == {"00000": "", "00000/x": b"1\n", "00001": ""}


def test_retrying_a_run_reopens_its_batch(node):
    put(node, "map", "echo $AGENT_ATTEMPT; [ $AGENT_INDEX = 0 -o $AGENT_ATTEMPT = 2 ]")
    follow(node, "list", job="map", payload="json")
    b = ended(node, batch(node, "map", [{}, {}, {}]))
    failed = node.http("GET", f"/v1/runs?batch={b['id']}&state=failed").json()["runs"]
    for run, expected in zip(failed, [("failed", 2), ("succeeded", 3)], strict=True):
        node.cli("retry", run["id"])
        b = ended(node, b)
        assert (b["state"], b["counts"]["succeeded"]) == expected
    assert json.loads(read(node, newest(node, "list"))) == [1, 2, 2]


def test_an_unknown_then_warns(node):
    put(node, "map", "true")
    for then, warns in ("jion", True), ("map", False):
        said = node.cli("submit", "map", "--count", "1", "--then", then).stderr
        assert (b"there is no job" in said) == warns
        waited = node.cli("submit", "map", "--count", "1", "--then", then, "--wait", check=False)
        assert waited.returncode == int(warns)
