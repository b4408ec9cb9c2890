"""Workers as users see them in the API and the client, and runs that find a warm one."""
import json
import re

import pytest

import faults
from conftest import IMAGE, Node, wait_for
from members import as_json, cluster
from test_api import mismatches, problem
from test_auth import Keys, bearer

# It answers with its payload, after two seconds when that is "slow". Its start takes so long that
# no other node is worth one.
SCRIPT = """
seq "${LINES:-0}"; [ -n "$QUIET" ] || echo "getting ready"; sleep 0.3
api=http://$AWS_LAMBDA_RUNTIME_API/2018-06-01/runtime/invocation
while wget -q -S -O /tmp/in "$api/next" 2>/tmp/head; do
    id=$(sed -n 's/.*[Rr]equest-[Ii]d: *//p' /tmp/head)
    ! grep -q slow /tmp/in || sleep 2
    wget -q -O /dev/null --post-file /tmp/in "$api/$id/response"
done
"""
ECHO = {"image": IMAGE, "command": ["sh", "-c", SCRIPT], "worker": "lambda"}
NOBODY = "01JDCB0000000000000000000A"


@pytest.fixture(scope="module")
def nodes(nothing_left, image_tar):
    made = []

    def make(**settings):
        made.append(Node(**settings))
        return made[-1].start()
    try:
        for node in cluster(make, 3, gossip__profile="local"):
            node.cli("push", image_tar)
        yield made
    finally:
        for node in made:
            node.close()


def apply(nodes, job, **fields):
    faults.put_job(nodes[0], job, {**ECHO, **fields})
    for node in nodes:
        wait_for(lambda node=node: node.http("GET", f"/v1/jobs/{job}").status == 200)


def call(node, job, payload=b"[1]"):
    run = node.wait_run(faults.trigger(node, job, payload))
    assert run["state"] == "succeeded", run
    return run


def workers(node, query=""):
    listed = node.http("GET", "/v1/workers" + query).json()
    assert listed["partial"] == []
    return listed["workers"]


def worker_in(node, worker, state):
    def there():
        """the worker is in that state"""
        now = node.http("GET", f"/v1/workers/{worker}").json()
        return now if now["state"] == state else None
    return wait_for(there)


def candidates(node, path):
    return {c["node"]: c for c in node.http("GET", path + "/placement").json()["candidates"]}


def text(node, *args):
    return node.cli(*args).stdout.decode()


def test_an_entry_node_without_a_worker_sends_runs_to_the_warm_one(nodes):
    apply(nodes, "warm")
    first = call(nodes[1], "warm")
    said = candidates(nodes[1], f"/v1/runs/{first['id']}")
    assert {c["worker"]["source"] for c in said.values()} == {"guess"}
    entry, other = (f"n{i}" for i in range(3) if f"n{i}" != first["node"])
    node = nodes[int(entry[1])]

    def known():
        """the entry node knows the idle worker and its start-up time, and would send a run there"""
        now = node.http("GET", "/v1/jobs/warm/placement").json()
        (there,) = (c for c in now["candidates"] if c["node"] == first["node"])
        # An offer's answer shows that a worker is idle. Its start-up time comes later, by gossip.
        return (now["node"] == first["node"] and there["worker"]["idle"] and there["image_warm"] and
                all(c["worker"]["source"] != "guess" for c in now["candidates"]))
    wait_for(known)
    runs = [call(node, "warm") for _ in range(12)]
    assert {r["node"] for r in runs} == {first["node"]}
    assert {w["node"] for w in workers(node, "?job=warm")} == {first["node"]}

    said = candidates(node, f"/v1/runs/{runs[0]['id']}")
    assert said[first["node"]]["worker"]["idle"]
    for cold in said[entry], said[other]:
        assert cold["worker"]["source"] == "class" and not cold["worker"]["idle"]
        assert cold["score"] >= cold["worker"]["wait_seconds"] >= 0.25
    explained = text(node, "explain", runs[0]["id"])
    assert re.search(rf"\* +{first['node']} .* fit, worker idle", explained), explained
    assert re.search(rf"{entry} .* fit, worker starts in ~", explained), explained


def test_any_node_answers_for_a_worker(nodes):
    a, b, c = nodes
    apply(nodes, "far", require=["node.name=n1"], env={"LINES": "30000"})
    apply(nodes, "quiet", require=["node.name=n2"], env={"QUIET": "1"})
    run = call(a, "far")
    far, quiet = run["worker"]["id"], call(a, "quiet")["worker"]["id"]
    one = worker_in(c, far, "idle")
    assert (one["job"], one["node"], one["runs"], one["reason"]) == ("far", "n1", 1, None)
    assert {far, quiet} <= {w["id"] for w in workers(a)}
    assert [w["id"] for w in workers(c, "?job=far")] == [far]
    for node in a, c:
        assert {w["node"] for w in workers(node, "?node=n2")} == {"n2"}

    log = "".join(f"{i}\n" for i in range(1, 30001)) + "getting ready\n"
    for node in a, b:
        wait_for(lambda node=node: node.http("GET", f"/v1/workers/{far}/logs").body == log.encode())
    empty = a.http("GET", f"/v1/workers/{quiet}/logs")
    assert (empty.status, empty.body) == (200, b"")
    assert empty.headers["Content-Type"].startswith("text/plain")

    assert a.http("DELETE", f"/v1/workers/{far}").status == 200
    assert worker_in(c, far, "ended")["reason"] == "asked"
    assert a.http("DELETE", f"/v1/workers/{far}").json()["state"] == "ended"
    assert workers(a, "?job=far") == []
    assert [w["id"] for w in workers(a, "?job=far&all=1")] == [far]
    assert a.http("GET", f"/v1/workers/{far}/logs").body == log.encode()
    for unknown in NOBODY, "x", run["id"], far[:-4] + "ZZZZ":
        for method, rest in ("GET", ""), ("DELETE", ""), ("GET", "/logs"):
            problem(c.http(method, f"/v1/workers/{unknown}{rest}"), 404, "unknown_worker")
    problem(a.http("GET", "/v1/workers?state=idle"), 400, "bad_request")

    root = a.http("GET", "/openapi.json").json()
    for schema, path in (("WorkerList", "/v1/workers?all=1"), ("Run", f"/v1/runs/{run['id']}"),
                         ("Job", "/v1/jobs/far"), ("Placement", "/v1/jobs/quiet/placement")):
        assert not list(mismatches({"$ref": f"#/components/schemas/{schema}"},
                                   a.http("GET", path).json(), root))
    call(a, "far")  # a worker lives there again
    metrics = b.http("GET", "/metrics").body.decode()
    for name in ("agent_workers gauge", "agent_worker_starts_total counter",
                 "agent_worker_init_seconds histogram", "agent_worker_ends_total counter",
                 "agent_worker_idle_cpu_seconds_total counter"):
        assert f"# TYPE {name}\n" in metrics


def test_the_client(nodes):
    a = nodes[0]
    apply(nodes, "shown", require=["node.name=n1"])
    worker = call(a, "shown")["worker"]["id"]
    worker_in(a, worker, "idle")
    second = call(a, "shown")
    worker_in(a, worker, "idle")
    head, line = (x.split() for x in text(a, "workers", "shown").splitlines())
    assert head == ["WORKER", "JOB", "STATE", "NODE", "RUNS", "INIT", "MEMORY", "IDLE"]
    assert line[:5] == [worker, "shown", "idle", "n1", "2"]
    assert text(a, "workers", "-q", "shown", "--on", "n1") == worker + "\n"
    assert text(a, "workers", "-q", "shown", "--on", "n0") == ""
    assert as_json(a.cli("workers", "shown", "-o", "json"))["workers"][0]["id"] == worker
    for word in worker, worker[-8:], "worker/" + worker:
        assert re.search(rf"^worker +{worker}\njob +shown", text(a, "inspect", word))
        assert text(a, "logs", word) == "getting ready\n"
    assert re.search(rf"\nworker +{worker}, its 2nd run\n", text(a, "inspect", second["id"]))
    assert re.search(r"\nworker +lambda, idle_timeout 5m", text(a, "inspect", "shown"))
    for args, code in ((("logs", "-f", worker), 2), (("workers", "stop"), 2),
                       (("workers", "a", "b"), 2), (("workers", "stop", NOBODY), 1),
                       (("logs", NOBODY), 1), (("inspect", NOBODY), 1)):
        assert a.cli(*args, check=False).returncode == code, args

    slow = faults.trigger(a, "shown", b'"slow"')
    assert worker_in(a, worker, "busy")["run"] == slow
    assert text(a, "workers", "stop", worker[-8:]).startswith(worker)
    assert a.wait_run(slow)["state"] == "succeeded"
    worker_in(a, worker, "ended")
    assert "ended (asked)" in text(a, "workers", "shown", "--all")


def test_a_prefix_hides_the_workers_of_other_jobs(make_node, image_tar):
    node = make_node(start=False)
    keys = Keys(node.dir / "tokens")
    admin = keys.add("admin", "admin")
    team = bearer(keys.add("team", "read,submit", "--prefix", "team-", "--no-tenant"))
    node.settings["auth.tokens_file"] = keys.path
    node.start().cli("push", image_tar, env={"AGENT_TOKEN": admin})
    ids = {}
    for job in "team-a", "other":
        assert node.http("PUT", f"/v1/jobs/{job}", ECHO, bearer(admin)).status == 201
        node.cli("submit", job, "--wait", "-d", "1", env={"AGENT_TOKEN": admin})
        (one,) = node.http("GET", f"/v1/workers?job={job}", None, bearer(admin)).json()["workers"]
        ids[job] = one["id"]
    for query in "", "?job=other":
        problem(node.http("GET", "/v1/workers" + query, None, team), 403, "forbidden_scope")
    assert ids["other"] not in json.dumps(
        node.http("GET", "/v1/workers?job=team-a&job=other", None, team).json())
    for method, rest in ("GET", ""), ("GET", "/logs"), ("DELETE", ""):
        problem(node.http(method, f"/v1/workers/{ids['other']}{rest}", None, team), 404,
                "unknown_worker")
        assert node.http(method, f"/v1/workers/{ids['team-a']}{rest}", None, team).status == 200
    assert not node.http("GET", f"/v1/workers/{ids['other']}", None, bearer(admin)).json()["reason"]
