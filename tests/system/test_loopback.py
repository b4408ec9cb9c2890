"""What a run finds on its own loopback: the jobs of `submits`, and the node's services."""
import contextlib
import hashlib
import json
import os
import socketserver
import threading

import pytest

import faults
import guards
import lab_image
from conftest import AGENT, Node, free_port, wait_until
from data_jobs import finish, ran, said, start
from faults import PAUSE
from lab_image import entry
from test_cluster import own_cluster  # noqa: F401 (a fixture)
from test_triggers import put, runs_of

# call METHOD PATH [HEADER]: the whole answer. status: its code.
CALL = r"""call() { printf '%s %s HTTP/1.0\r\nAuthorization: Bearer %s\r\n%s\r\n\r\n' "$1" "$2" \
    "$AGENT_TOKEN" "${3:-Accept: application/json}" | nc 127.0.0.1 ${AGENT_ADDR##*:}; }
status() { call "$@" | awk 'NR == 1 { print $2 }'; }
"""


class Digest(socketserver.StreamRequestHandler):
    """Reads to the end, then answers with the SHA-256 and 3 MB."""

    def handle(self):
        digest = hashlib.sha256(self.rfile.read()).hexdigest()
        self.server.seen.append(digest)
        with contextlib.suppress(OSError):
            self.wfile.write(digest.encode() + b"\n" + bytes(3_000_000))


@pytest.fixture(scope="module")
def server():
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Digest) as s:
        s.daemon_threads, s.seen = True, []
        s.socket.listen(256)
        threading.Thread(target=s.serve_forever, daemon=True).start()
        s.address = f"127.0.0.1:{s.server_address[1]}"
        yield s
        s.shutdown()


@pytest.fixture(scope="module")
def node(server, image_tar):
    n = Node(node__slots=4, **{"services__read-db": f"{server.address}, port=5432",
                               "services__down": f"127.0.0.1:{free_port()}, port=1",
                               "services__private": f"{server.address}, port=80, jobs=own-*"})
    try:
        n.start().cli("push", image_tar)
        yield n
    finally:
        n.close()


# ---- submits ----

def push_client(node):
    with open(AGENT, "rb") as binary:
        layers = [lab_image.base_layer(),
                  lab_image.layer(entry("file", "bin/agent", binary.read(), mode=0o755))]
    lab_image.push(node, "lab/client:1", layers, blobs=layers)


@pytest.mark.not_sanitized("the image holds the static binary")
def test_a_job_fans_out_with_the_client(node):
    push_client(node)
    put(node, "part-upper", "tr a-z A-Z; echo")
    end = ran(node, "printf one | agent submit part-upper --wait && printf 'a\\nb\\nc\\n' | "
              "agent submit part-upper --each --wait", "fan", image="lab/client:1",
              submits=["part-*"])
    assert end["said"] == "ONE\nA\nB\nC\n", end
    assert {(r["cause"]["run"], r["cause"]["token"]) for r in runs_of(node, "part-upper")} == {
        (end["id"], f"run:{end['id']}")}


@pytest.mark.not_sanitized("the image holds the static binary")
def test_a_job_gets_the_output_of_its_pipelines_listed_step(node):
    push_client(node)
    put(node, "head", "echo one")
    put(node, "tail", "tr a-z A-Z", triggers={"after": [{"job": "head", "payload": "output"}]})
    script = "agent submit head --wait --pipeline -d x"
    end = ran(node, script, "lists", image="lab/client:1", submits=["head", "tail"])
    assert (end["state"], end["said"]) == ("succeeded", "ONE\n"), end["log"]
    (step,) = (r["id"] for r in runs_of(node, "tail"))

    end = ran(node, script, "omits", image="lab/client:1", submits=["head"])
    assert (end["exit_code"], end["said"]) == (125, "")
    assert """job 'omits' does not list 'tail' in "submits" (403)""" in end["log"]

    # The payload is the output of an earlier step, which need not be listed.
    script = CALL + (f"status GET /v1/runs/{step}; status GET /v1/runs/{step}/payload; "
                     f"status POST /v1/runs/{step}/cancel")
    assert said(node, script, "lists", submits=["tail"]).split() == ["200", "404", "404"]
    assert said(node, script, "stranger", submits=["*"]).split() == ["404"] * 3


def test_a_run_reads_no_step_outside_its_tenant(tmp_path):
    with guards.site(tmp_path) as world:
        def apply(name, script="true", **fields):
            world.admin.apply(name, **guards.job(script, **fields))

        def run_parent(script, node):
            apply("red-a", CALL + script, submits=["*"], require=[f"node.name={node}"])
            run = world.admin.ended(world.admin.submit("red-a"))["id"]
            return world.admin.http("GET", f"/v1/runs/{run}/output").body.decode().split()

        def find_step(job):
            (run,) = wait_until("the step exists", lambda: runs_of(world.admin, job))
            return world.admin.ended(run["id"])["id"]

        apply("red-first")
        apply("common")
        after = {"red-next": "red-first", "blue-hidden": "red-first", "blue-shown": "common"}
        for job, prior in after.items():
            apply(job, triggers={"after": [{"job": prior}]})
        assert run_parent("status POST /v1/jobs/red-first/runs; status POST /v1/jobs/common/runs",
                          "n0") == ["202", "202"]
        script = "".join(f"status GET /v1/runs/{find_step(job)}/output\n" for job in after)
        common = find_step("common")
        script += (f"status GET /v1/runs/{common}; status GET /v1/runs/{common}/pipeline;"
                   f"status POST /v1/runs/{common}/pipeline/cancel")
        for node in "n0", "n1":
            assert run_parent(script, node) == ["200", "404", "404", "200", "403", "403"]


def test_a_run_may_do_nothing_else(node):
    put(node, "child", "true")
    put(node, "other", "true")
    foreign = node.submit("child")
    calls = {"POST /v1/jobs/child/runs": 202, "POST /v1/jobs/other/runs": 403,
             "POST /2015-03-31/functions/other/invocations": 403, "POST /v1/runs": 403,
             "POST /v1/jobs/child/runs 'X-Callback-Url: http://127.0.0.1:9/'": 403,
             "POST '/v1/jobs/child/runs?spec=%7B%22command%22:%5B%22id%22%5D%7D'": 403,
             "PUT /v1/jobs/child": 403, "GET /v1/secrets": 403, "GET /v1/runs": 403,
             "POST /v1/events": 403, "POST /v1/hooks/child/h": 403, "GET /v2/": 404,
             "POST /v1/peer/offer": 404, "GET /2/projects/p/tasks": 404,
             f"GET /v1/runs/{foreign}/output": 404, f"POST /v1/runs/{foreign}/cancel": 404,
             "POST /v1/runs/$AGENT_RUN_ID/debug": 403}
    out = said(node, CALL + "".join(f"status {c}\n" for c in calls)
               + "AGENT_TOKEN=x status POST /v1/jobs/child/runs", "parent", submits=["child"])
    assert out.split() == [*map(str, calls.values()), "401"]
    assert "can't connect" in ran(node, "echo $AGENT_TOKEN | nc 127.0.0.1 61002")["log"]


def test_a_batch_starts_only_a_listed_job_after_it(node):
    put(node, "child", "true")
    post = ('wget -qO- --header "Authorization: Bearer $AGENT_TOKEN" --header '
            "'Content-Type: text/plain' --post-data line "
            "$AGENT_ADDR/v1/jobs/child/batches?batch=%%7B%%22then%%22:%%22%s%%22%%7D")
    assert ran(node, post % "child", "parent", submits=["child"])["state"] == "succeeded"
    assert "403" in ran(node, post % "other", "parent", submits=["child"])["log"]


def test_the_token_is_one_runs_and_outlives_a_restart(node_with_image, server):
    node = node_with_image(services__db=f"{server.address}, port=5432")
    put(node, "child", "true")
    old = said(node, "echo $AGENT_TOKEN", "parent", submits=["child"]).strip()
    run = start(node, f"{CALL}{PAUSE}; status POST /v1/jobs/child/runs; AGENT_TOKEN={old} status "
                "POST /v1/jobs/child/runs; nc 127.0.0.1 5432 </dev/null | wc -c", "parent",
                submits=["child"], services=["db"])
    wait_until("it waits", lambda: faults.pausing([node]))
    faults.kill_all_but_sandboxes(node)
    node.start()
    faults.go_on([node])
    assert finish(node, run)["said"].split() == ["202", "401", "3000065"]


def test_a_worker_starts_jobs_and_reaches_services(node):
    put(node, "child", "true")
    loop = CALL + """api=http://$AWS_LAMBDA_RUNTIME_API/2018-06-01/runtime/invocation
        while wget -qS -O /dev/null $api/next 2> /tmp/head; do
            (status POST /v1/jobs/child/runs; nc 127.0.0.1 5432 </dev/null | wc -c) > /tmp/out
            wget -q -O /dev/null --post-file /tmp/out \
                $api/$(awk '/Aws-Request-Id/ { print $2 }' /tmp/head)/response
        done"""
    for _ in range(2):
        assert said(node, loop, "worker", worker="lambda", submits=["child"],
                    services=["read-db"]).split() == ["202", "3000065"]


def test_a_tenant_gives_no_more_than_it_has(tmp_path):
    with guards.site(tmp_path) as world:
        for fields in {"submits": ["blue-*"]}, {"submits": ["*"]}, {"services": ["db"]}:
            r = world.red.http("PUT", "/v1/jobs/red-a", guards.job("true", **fields))
            assert r.status == 403
        wide = guards.token(world, "wide", "apply", prefix="green-", tenant=False)
        assert wide.http("PUT", "/v1/jobs/green-a", guards.job("true", submits=["*"])).status == 403
        world.red.apply("red-child", **guards.job("echo done", require=["node.name=n0"]))
        world.red.apply("red-a", **guards.job(
            'echo $AGENT_TOKEN; wget -qO- --header "Authorization: Bearer $AGENT_TOKEN" --header '
            "'Prefer: wait=60' --header 'Accept: text/plain' --post-data x "
            "$AGENT_ADDR/v1/jobs/red-child/runs", submits=["red-*"], require=["node.name=n1"]))
        run = world.red.ended(world.red.submit("red-a"))["id"]
        token, output = world.red.http("GET", f"/v1/runs/{run}/output").body.decode().split()
        assert output == "done"
        assert guards.Caller(token, world.nodes).http("GET", "/v1/me", at=1).status == 401
        records = world.admin.ok("GET", f"/v1/audit?token=run:{run}")["records"]
        assert [r["path"] for r in records] == ["/v1/jobs/red-child/runs"]


def test_runs_of_two_tenants_share_no_idempotency_keys(tmp_path):
    with guards.site(tmp_path) as world:
        world.admin.apply("common", **guards.job("echo $AGENT_RUN_ID"))
        for job in "red-a", "blue-a":
            world.admin.apply(job, **guards.job(
                'wget -qO- --header "Authorization: Bearer $AGENT_TOKEN" --header '
                "'Idempotency-Key: day-1' --header 'Prefer: wait=60' --header 'Accept: text/plain' "
                "--post-data x $AGENT_ADDR/v1/jobs/common/runs", submits=["common"]))
        red, blue, red_again = (world.admin.cli("submit", "--wait", job).stdout
                                for job in ("red-a", "blue-a", "red-a"))
        assert red == red_again != blue


# ---- services ----

def test_a_service_is_on_the_runs_loopback(node):
    data = os.urandom(4_000_001)
    put(node, "uses", "echo $AGENT_SERVICE_READ_DB; nc 127.0.0.1 5432", services=["read-db"])
    for _ in range(3):
        assert node.cli("submit", "uses", "--wait", stdin=data).stdout == (
            f"127.0.0.1:5432\n{hashlib.sha256(data).hexdigest()}\n".encode() + bytes(3_000_000))
    assert "can't connect" in ran(node, "nc 127.0.0.1 5432")["log"]


def test_what_a_job_writes_just_before_its_end_arrives(node, server):
    for i in range(5):
        said(node, f"nc 127.0.0.1 5432 -e echo -n last{i}", services=["read-db"])
        wait_until("the server has it",
                   lambda: hashlib.sha256(b"last%d" % i).hexdigest() in server.seen)


def test_a_service_that_is_down_or_not_the_jobs(node):
    end = ran(node, "nc 127.0.0.1 1; exit 1", services=["down"], retries={"max": 0})
    assert end["resources"]["refused"] == {"count": 1, "first": "down", "reason": "service"}
    assert "refused a connection to down" in end["detail"]
    assert b"1 connection, first to down" in node.cli("inspect", end["id"]).stdout
    assert "only to jobs named own-*" in ran(node, "true", services=["private"],
                                             retries={"max": 0})["detail"]
    assert said(node, "nc 127.0.0.1 80 </dev/null | wc -c", "own-1", services=["private"]) == \
        "3000065\n"
    put(node, "nowhere", services=["missing"])
    assert b"service.missing" in node.http("POST", "/v1/jobs/nowhere/runs", b"").body


def test_connections_beyond_the_limit_are_counted(node):
    end = ran(node, "mkfifo /f; exec 3<>/f; for i in $(seq 70); do "
              "(nc 127.0.0.1 5432 <&3; echo >> /ended) & done 2>/dev/null; "
              'until [ "$(wc -l < /ended)" = 6 ]; do sleep 0.1; done 2>/dev/null',
              services=["read-db"], timeout="30s")
    assert (end["state"], end["resources"]["refused"]["count"]) == ("succeeded", 6)


def test_a_run_goes_to_the_node_with_its_service(own_cluster, server, tmp_path):  # noqa: F811
    conf = tmp_path / "agent.conf"
    conf.write_text(f"[services]\ndb = {server.address}, port=5432\n")
    c = own_cluster(("alpha",))
    beta = c.add("beta", config=conf)
    c.whole()
    c.settled(c["alpha"], "service.db")
    run = start(c["alpha"], f"nc 127.0.0.1 5432 </dev/null | wc -c; {PAUSE}; nc 127.0.0.1 5432",
                services=["db"], retries={"max": 0})
    wait_until("it waits", lambda: faults.pausing([beta]))
    conf.write_text("")
    beta.reload()
    wait_until("the service is withdrawn", lambda: "service.db" not in json.dumps(
        c["alpha"].http("GET", "/v1/table?type=capability").json()))
    faults.go_on([beta])
    end = finish(c["alpha"], run)
    assert (end["node"], end["said"]) == ("beta", "3000065\n")
    assert end["resources"]["refused"]["first"] == "db"


@pytest.mark.parametrize("fields, field", [
    ({"submits": "a"}, "submits"), ({"submits": ["a b"]}, "submits[0]"),
    ({"services": ["a", "a"]}, "services[1]"), ({"services": {"web": {}}}, "services"),
    ({"services": ["a"], "network": "host"}, "services")])
def test_a_wrong_document_is_refused(node, fields, field):
    assert field in [e["field"] for e in put(node, "wrong", status=(422,), **fields)["errors"]]


@pytest.mark.parametrize("lines, words", [
    (["a=db.example:5432"], "not an IP address"), (["a=127.0.0.1:7575"], "submits"),
    (["a=127.0.0.1:1", "b=10.0.0.1:1"], "port=NUMBER"), (["a=[::1]:1, udp"], "'udp'")])
def test_a_wrong_service_stops_the_start(node, lines, words):
    p = node.cli("config", "check", os.devnull, *(f"--services.{x}" for x in lines), check=False)
    assert p.returncode == 1 and words in p.stderr.decode(), p


def test_nat_open_says_that_it_cannot_open_the_loopback(node):
    p = node.cli("config", "check", os.devnull, "--sandbox.nat_open=127.0.0.1:5432")
    assert b"[services]" in p.stderr
