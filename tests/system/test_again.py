"""A run once more, what it got on stdin, and what became of its attempts."""
from conftest import IMAGE, wait_until
from test_cluster import own_cluster  # noqa: F401 (a fixture)
from test_triggers import put


def submit(node, job, body):
    r = node.http("POST", f"/v1/jobs/{job}/runs", body)
    assert r.status == 202, r.body
    return node.wait_run(r.json()["id"])


def output(node, run):
    return node.http("GET", f"/v1/runs/{run['id']}/output").body


def test_a_run_that_succeeded_runs_again(node_with_image):
    node = node_with_image()
    put(node, "upper", "tr a-z A-Z; echo $AGENT_CAUSE_RUN")
    old = submit(node, "upper", b"hello ")
    assert node.cli("payload", old["id"]).stdout == b"hello "
    assert node.http("GET", f"/v1/runs/{old['id']}/payload", headers={"Range": "bytes=1-2"}
                     ).body == b"el"
    put(node, "upper", "echo another revision")
    assert b"succeeded" in node.cli("retry", old["id"], check=False).stderr
    new = node.cli("retry", "--new", old["id"]).stdout.decode().split()
    assert new[1] == "queued" and new[0] != old["id"]
    run = node.wait_run(new[0])
    assert run["state"] == "succeeded" and run["revision"] == old["revision"]
    assert run["cause"]["run"] == old["id"] and run["cause"]["state"] == "succeeded"
    assert output(node, run) == f"HELLO {old['id']}\n".encode()
    assert node.cli("payload", new[0]).stdout == b"hello "


def test_without_a_payload_and_of_a_one_off(node_with_image):
    node = node_with_image()
    r = node.http("POST", "/v1/runs", {"image": IMAGE, "command": ["echo", "x"]})
    old = node.wait_run(r.json()["id"])
    r = node.http("POST", f"/v1/runs/{old['id']}/again", b"")
    assert r.status == 202, r.body
    assert output(node, node.wait_run(r.json()["id"])) == b"x\n"
    r = node.http("GET", f"/v1/runs/{old['id']}/payload")
    assert r.status == 200 and r.body == b""
    unknown = old["id"][:-1] + ("Y" if old["id"].endswith("X") else "X")
    assert node.http("POST", f"/v1/runs/{unknown}/again", b"").status == 404


def test_the_payload_outlives_its_first_run(node_with_image):
    node = node_with_image()
    put(node, "cat", "cat")
    old = submit(node, "cat", b"x" * 100000)
    node.cli("pause", "cat")
    new = node.http("POST", f"/v1/runs/{old['id']}/again", b"").json()
    node.stop()
    node.settings["store.retention"] = "1s"  # not before: the old run had to be there until now
    node.start()
    wait_until("the old run is forgotten",
               lambda: node.http("GET", f"/v1/runs/{old['id']}").status == 404)
    node.stop()
    del node.settings["store.retention"]
    node.start().cli("resume", "cat")
    assert node.wait_run(new["id"])["payload_bytes"] == 100000
    assert node.http("GET", f"/v1/runs/{new['id']}/output").body == b"x" * 100000


def test_each_attempt_is_known(node_with_image):
    node = node_with_image()
    put(node, "flaky", "echo $AGENT_ATTEMPT >&2; exit $((3 - AGENT_ATTEMPT))",
        retries={"max": 5, "delay": "0s"})
    run = submit(node, "flaky", b"")
    run = node.http("GET", f"/v1/runs/{run['id']}").json()
    assert [(a["attempt"], a["state"], a["exit_code"]) for a in run["attempts"]] == [
        (1, "failed", 2), (2, "failed", 1), (3, "succeeded", 0)]
    assert run["attempts"][0]["ended_at"] < run["attempts"][1]["started_at"]
    table = node.cli("inspect", run["id"]).stdout.decode().splitlines()[-3:]
    assert [line.split()[:4] for line in table] == [
        ["1", "failed", "exit", "2"], ["2", "failed", "exit", "1"], ["3", "succeeded", "exit", "0"]]
    assert node.cli("logs", "--attempt", "2", run["id"]).stdout == b"2\n"


def test_any_node_tells_the_attempts_when_their_node_is_dead(own_cluster):
    a, b, _ = c = own_cluster()
    put(a, "flaky", "cat; echo $AGENT_ATTEMPT >&2; exit $((2 - AGENT_ATTEMPT))",
        retries={"max": 1, "delay": "0s"})
    c.knows("flaky")
    r = a.http("POST", '/v1/jobs/flaky/runs?spec={"require":["node.name=gamma"]}', b"hello")
    old = a.wait_run(r.json()["id"])
    new = a.wait_run(b.http("POST", f"/v1/runs/{old['id']}/again", b"").json()["id"])
    c.kill("gamma")
    assert [(x["node"], x["exit_code"]) for x in b.run(old["id"])["attempts"]] == [
        ("gamma", 1), ("gamma", 0)]
    assert b.cli("logs", "--attempt", "1", old["id"]).stdout == b"1\n"
    assert b.cli("payload", old["id"]).stdout == b"hello"
    assert new["cause"]["run"] == old["id"] and output(b, new) == b"hello"
