"""The logs of all runs of a job, and deleting runs. tests/unit/test_delete_sim.c has failovers."""
import contextlib

import pytest

import faults
import tenants
from cluster import QUICK
from conftest import free_port, wait_until
from faults import shell

# Writes its payload and a variable to its log, its output and a file. The first attempt fails.
LEAKS = shell('(cat; echo $WORD) | tee /out/f; cat /out/f >&2; [ $AGENT_ATTEMPT = 2 ]',
              files="/out", retries={"max": 1, "delay": "10ms"})


@pytest.fixture
def one(shared_node, image):
    return shared_node


def complete(node, *args, stdin=b""):
    return node.wait_run(node.submit(*args, stdin=stdin))["id"]


def read_lines(node, *args):
    return node.cli("logs", "--all", *args).stdout.decode().splitlines()


def find_files(node, word):
    found = []
    for top in node.data.iterdir():
        with contextlib.suppress(FileNotFoundError):
            found += [p for p in top.rglob("*") if p.is_file() and word in p.read_bytes()]
    return found


def test_the_logs_of_all_runs(one):
    faults.put_job(one, "orders", shell("cat >&2; echo out"))
    runs = [complete(one, "orders", "-l", f"n={n}", "-d", f"order {n}\nopen") for n in range(3)]
    lines = [f"{run} {text}" for n, run in enumerate(runs) for text in (f"order {n}", "open")]
    assert read_lines(one, "orders", "--since", "7d") == lines
    assert read_lines(one, "orders", "-l", "n=1") == lines[2:4]
    assert read_lines(one, "job/orders", "--limit", "2", "-n", "1") == lines[3::2]
    assert read_lines(one, "orders", "--stdout") == [f"{run} out" for run in runs]
    assert read_lines(one, "orders", "--until", "1h") == []
    assert read_lines(one, "orders", "-s", "failed") == []
    assert one.cli("runs", "rm", "", "job/", "run/", "*", check=False).stdout == b""
    newest = one.cli("logs", "orders", "--since", "7d")
    assert newest.stdout == b"order 2\nopen" and b"--all" in newest.stderr
    assert one.cli("logs", runs[0], "--since", "7d").stderr == b""


@pytest.mark.parametrize("command, code, text", [
    ("logs nobody --all", 1, "no job 'nobody'"), ("logs j --all -f", 2, "for one run"),
    ("logs j -s failed", 2, "add '--all'"), ("runs rm", 2, "RUN"),
    ("runs rm last -s failed", 2, "no filters")])
def test_wrong_commands(one, command, code, text):
    p = one.cli(*command.split(), check=False)
    assert p.returncode == code and text in p.stderr.decode(), p.stderr


def test_the_logs_and_deletion_of_a_batch(one):
    faults.put_job(one, "lines", shell("echo $AGENT_INDEX >&2"))
    batch = one.http("POST", "/v1/jobs/lines/batches", {"count": 3}).json()["id"]
    one.wait_run(batch)
    runs, texts = zip(*(line.split() for line in read_lines(one, "lines")))
    assert texts == ("0", "1", "2")
    refusal = one.http("DELETE", f"/v1/runs/{runs[0]}")
    assert refusal.status == 409 and batch in refusal.json()["detail"]
    assert one.cli("runs", "rm", batch).stdout.decode() == f"{batch} removed\n"
    assert one.cli("runs", "-q", "-j", "lines", "--batch", "any").stdout == b""
    assert one.http("GET", f"/v1/runs/{runs[2]}").json()["detail"] == "the run was deleted"


def test_a_pipeline_keeps_its_runs_until_it_ends(one):
    faults.put_job(one, "first", shell("true"))
    faults.put_job(one, "second", shell("true", triggers={"after": [{"job": "first"}]}))
    faults.put_job(one, "third", shell("true", triggers={"after": [{"job": "second"}]}))
    one.cli("pause", "third")
    root = complete(one, "first")
    wait_until("the last step waits", lambda: one.cli("runs", "-q", "-j", "third").stdout)
    for job, why in ("first", b"pipeline"), ("second", b"pipeline"), ("third", b"not ended"):
        assert why in one.cli("runs", "rm", job, check=False).stderr
    one.cli("resume", "third")
    one.cli("wait", "--pipeline", root)
    one.cli("runs", "rm", "second")
    assert one.http("GET", f"/v1/runs/{root}/pipeline").json()["state"] == "succeeded"
    one.cli("runs", "rm", "first", "third")


def test_a_web_hook_goes_with_its_run_and_starts_no_other(one):
    faults.put_job(one, "hooked",
                   shell("cat", triggers={"hooks": [{"name": "h", "verify": "none"}]}))
    request = "POST", "/v1/hooks/hooked/h", b"hooked-word", {"Idempotency-Key": "h"}
    run = one.wait_run(one.http(*request).json()["id"])["id"]
    wait_until("it is listed", lambda: one.http("GET", f"/v1/deliveries/{run}").status == 200)
    one.cli("runs", "rm", run)
    assert one.http("GET", f"/v1/deliveries/{run}").status == 404
    wait_until("no file has the payload", lambda: not find_files(one, b"hooked-word"))
    assert one.http(*request).json()["id"] == run


def test_a_repeated_request_for_a_deleted_output_gets_410(one):
    faults.put_job(one, "called", shell("echo 1"))
    for path, headers in (
            ("/v1/jobs/called/runs", {"Idempotency-Key": "c", "Prefer": "wait=60",
                                      "Accept": "application/octet-stream"}),
            ("/2015-03-31/functions/called/invocations", {"amz-sdk-invocation-id": "d"})):
        assert one.http("POST", path, b"{}", headers).body == b"1\n"
        one.cli("runs", "rm", "called")
        assert one.http("POST", path, b"{}", headers).status == 410


def test_a_schedule_does_not_repeat_a_deleted_run(one):
    def list_runs():
        return one.http("GET", "/v1/runs?job=twice").json()["runs"]
    faults.put_job(one, "twice", shell("true", triggers={
        "schedules": [{"run_every": "2s", "run_times": 2, "catch_up": "all"}]}))
    first = one.wait_run(wait_until("it fires", list_runs)[-1]["id"])
    one.cli("runs", "rm", first["id"])
    faults.kill_launcher(one)
    one.start()
    [second] = wait_until("it fires again", list_runs)
    assert second["scheduled_at"] > first["scheduled_at"]


def test_rights_audit_and_waiting_call_backs(tmp_path):
    with tenants.Cluster(tmp_path, 1, callbacks__allow_private="yes") as c:
        red, blue = c.tenant("red-"), c.tenant("blue-")
        caller = c.tenant("red-", ["read", "submit"], "caller")
        red.push(tmp_path, "red-box:1")
        document = {**shell("true"), "image": "red-box:1"}
        red.apply("red-job", **document)
        run = red.ended(red.submit("red-job"))["id"]
        assert [t.http("DELETE", f"/v1/runs/{run}").status for t in (caller, blue, red, red)] == \
            [403, 404, 204, 404]
        assert b"deleted" not in blue.http("GET", f"/v1/runs/{run}").body
        assert ("red-token", 204) in [(r["token"], r["status"]) for r in c.admin.ok(
            "GET", "/v1/audit")["records"] if r["path"] == f"/v1/runs/{run}"]
        c.admin.apply("tells", **document, callbacks=[{"url": f"http://127.0.0.1:{free_port()}/"}])
        refusal = c.admin.http("DELETE", f"/v1/runs/{c.admin.ended(c.admin.submit('tells'))['id']}")
        assert refusal.status == 409 and b"call-back" in refusal.body


def test_a_cluster_with_a_node_that_is_down_and_returns(make_cluster):
    alpha, beta, gamma = c = make_cluster(base=QUICK, store__replicas=3,
                                          store__replicate_output_bytes="256KiB")
    faults.put_job(alpha, "leaks", {**LEAKS, "require": ["node.name=beta"]})
    submits = [(node, ("leaks", f"--idempotency-key={i}", "-e", "WORD=leaked-variable", "-p", "-"),
                b"leaked-payload\n" * count)
               for i, (node, count) in enumerate([(alpha, 1), (beta, 4000), (gamma, 10000)])]
    runs = [complete(node, *args, stdin=payload) for node, args, payload in submits]
    lines = [f"{run} leaked-variable" for run in runs for _ in range(2)]
    assert read_lines(alpha, "leaks", "-n", "1") == lines
    assert all(find_files(node, b"leaked-") for node in c)

    c.kill("gamma")
    p = alpha.cli("logs", "leaks", "--all", "-n", "1", check=False)
    assert p.returncode == 1 and p.stdout.decode().splitlines() == lines[:4]
    assert all(f"{runs[2]}, attempt {n}" in p.stderr.decode() for n in (1, 2)), p.stderr
    assert b"gamma" in alpha.cli("runs", "rm", *runs).stderr
    gamma.start()
    c.whole()
    for node in c:
        wait_until("no file has the runs' data", lambda: not find_files(node, b"leaked-"))
        for run, (_, args, payload) in zip(runs, submits):
            assert node.submit(*args, stdin=payload) == run
            for part in "", "/logs", "/output", "/payload", "/files/f":
                assert node.http("GET", f"/v1/runs/{run}{part}").status == 404
            assert node.http("POST", f"/v1/runs/{run}/again").status == 404
    p = beta.cli("submit", "-w", *submits[0][1], stdin=submits[0][2], check=False, timeout=60)
    assert p.returncode != 0 and b"was deleted" in p.stderr, p
    assert alpha.cli("runs", "-q", "-j", "leaks").stdout == b""
