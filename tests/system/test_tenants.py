"""Two tenants on one cluster: red tries every route on what is blue's, at the node that has it and
at another one. All that is blue's has "blue" in its name or its text."""
import json
import pathlib
import re
import socket
import urllib.parse

import pytest

import faults
from conftest import wait_until
from releases import PREVIOUS, require_binary
from routes import ROWS
from tenants import EVERYTHING, Cluster
from test_auth import basic
from test_tags import fill_with_tags
from test_tls import tls_ready

DESCRIBED = json.loads((pathlib.Path(__file__).parents[2] / "agent/api/openapi.json").read_text())
ROUTES = [f"{method.upper()} {path}" for path, methods in DESCRIBED["paths"].items()
          for method in methods]
WORKER = """api=http://$AWS_LAMBDA_RUNTIME_API/2018-06-01/runtime/invocation
while wget -qS -O /tmp/in $api/next 2> /tmp/head; do
  id=$(awk '/Aws-Request-Id/ { print $2 }' /tmp/head)
  wget -q -O /dev/null --post-file /tmp/in $api/$id/response
done"""

# What a tenant gets, by the rule in each route's row. At a web hook the token counts for nothing:
# without the signature the answer is 401.
DECIDED = {f"{row.method} {row.path}": {"/v1/hooks/{hook}": "signed",
                                        "/v1/events": "tested by itself"}.get(row.path, row.tenant)
           for row in ROWS}


def routes(*decisions):
    return [route for route, decision in DECIDED.items() if decision in decisions]


def furnish(world, name, receiver):
    """A tenant with one of everything, all of it at the first node."""
    t = world.tenant(f"{name}-")
    t.name, t.image = name, f"{name}-image:1"
    t.push(world.directory, t.image)
    t.ok("PUT", f"/v1/secrets/{name}-secret", f"{name}-value")
    world.admin.ok("PUT", f"/v1/quotas/{name}-", {"queued": 100})
    here = {"image": t.image, "require": ["node.name=n0"], "memory": "64MiB"}
    t.document = {
        **here, "files": "/out", "secrets": [f"{name}-secret"], "retries": {"max": 0},
        "command": ["sh", "-c", "cat $AGENT_SECRETS_DIR/* | tee /out/file; echo $AGENT_JOB >&2"],
        "mounts": [{"cache": "cache", "at": "/cache", "size": "8MiB"},
                   {"volume": f"{name}-volume", "at": "/volume"}],
        "callbacks": [{"url": f"http://{receiver}/{name}", "secret": f"{name}-secret"}],
        "triggers": {"hooks": [{"name": "hook", "verify": "bearer", "secret": f"{name}-secret"}],
                     "schedules": [{"name": "past", "cron": "@at 2025-01-01T12:00:00Z"}],
                     "events": [{"name": "event", "source": f"/{name}-*"}]}}
    t.apply(f"{name}-job", **t.document)
    t.apply(f"{name}-worker", **here, worker="lambda", command=["sh", "-c", WORKER])
    t.apply(f"{name}-fails", **here, command=["false"], retries={"max": 0})
    t.run = t.ok("POST", f"/v1/hooks/{name}-job/hook", f"{name}-payload",
                 {"Authorization": f"Bearer {name}-value"})["id"]
    t.batch = t.ok("POST", f"/v1/jobs/{name}-fails/batches", {"count": 1})["id"]
    t.failed = t.submit(f"{name}-fails")
    ends = [t.ended(run)["state"] for run in (t.run, t.submit(f"{name}-worker"), t.batch, t.failed)]
    assert ends == ["succeeded", "succeeded", "failed", "failed"]
    for kind in "workers", "deliveries", "callbacks":
        setattr(t, kind, wait_until(kind, lambda: t.ok("GET", f"/v1/{kind}")[kind])[0]["id"])
    return t


@pytest.fixture(scope="module")
def world(nothing_left, tmp_path_factory):
    directory = tmp_path_factory.mktemp("tenants")
    cluster = Cluster(directory, 2, callbacks__allow_private="yes", node__slots=4,
                      sandbox__allow_host_network="yes")
    for name in "red", "blue":
        (directory / name).mkdir(mode=0o755)
        cluster.nodes[0].settings[f"volumes.{name}-volume"] = f"{directory / name}, read-only"
    with socket.socket() as deaf, cluster:
        deaf.bind(("127.0.0.1", 0))  # call-backs go to a port of ours on which nobody listens
        receiver = "127.0.0.1:%d" % deaf.getsockname()[1]
        cluster.red, cluster.blue = (furnish(cluster, n, receiver) for n in ("red", "blue"))
        yield cluster


def request(route, t):
    """(method, path, body) for the route, about the things of this tenant."""
    method, path = route.split()
    job = f"{t.name}-job"
    name = {"images": f"{t.name}-image", "tokens": f"{t.name}-token"}.get(path[4:10], "cache")
    path = path.format(job=job, function=job, id=t.batch if "batches" in path else t.run,
                       path="file", name=name, worker=t.workers, node="n0", hook=f"{job}/hook",
                       trigger=f"{job}/hook", delivery=t.deliveries, callback=t.callbacks,
                       secret=f"{t.name}-secret", prefix=f"{t.name}-", file="app.js", kind="jobs",
                       pool="spot", order=1)
    if route in ("PUT /v1/jobs/{job}", "POST /v1/jobs/{job}/check", "POST /v1/jobs/{job}/refresh"):
        return method, path, t.document
    if route == "POST /v1/jobs/{job}/preview":
        return method, path, {"document": t.document}
    if route == "POST /v1/jobs/{job}/rollback":
        path += "?to=1"
    if route == "POST /v1/jobs/{job}/installs":
        return method, path, {"image": f"{t.name}-image:1", "command": ["true"]}
    if route == "GET /v1/hooks/{hook}":
        path += "?hub.challenge=x&hub.verify_token=x"
    if route == "GET /v1/run-summaries":
        path += f"?jobs=red-job,blue-job&ids={t.run}"
    if route.endswith("/acknowledge"):
        path += "?code=job_failed"
    if "/backfill/" in route:
        query = "from=2025-01-01&to=2025-01-01" if method == "GET" else "at=2025-01-01T12:00"
        path = path.replace("/hook", f"/past?{query}")
    if route == "DELETE /v1/images/{name}":
        path += "?tag=1"
    if route == "POST /v1/images/base/{name}":
        path += f"?from={t.name}-image:1"
    body = {"count": 1} if path.endswith("/batches") else "{}"
    return method, path, body if method in ("POST", "PUT") else None


def state_of(t):
    """What somebody else must not be able to change."""
    runs = t.ok("GET", "/v1/runs")["runs"]
    return ([(r["id"], r["state"], r["attempt"]) for r in runs], t.ok("GET", "/v1/jobs"),
            t.ok("GET", "/v1/secrets"), [i["digest"] for i in t.ok("GET", "/v1/images")["images"]],
            [(w["id"], w["state"]) for w in t.ok("GET", "/v1/workers")["workers"]],
            [(x["name"], x["paused"]) for x in t.ok("GET", "/v1/triggers")["triggers"]],
            [d["id"] for d in t.ok("GET", "/v1/deliveries")["deliveries"]])


def test_every_route_has_a_decision():
    assert sorted(DECIDED) == sorted(ROUTES)


def test_no_route_reaches_what_is_somebody_elses(world):
    before = state_of(world.blue)
    statuses = {"common": 200, "signed": 401, "refused": 403, "named": 403, "looked_up": 404,
                "filtered": 200}
    for route in routes(*statuses):
        method, path, body = request(route, world.blue)
        for at, headers in (0, {}), (1, {}), (0, {"Agent-Hop": "guest"}):
            answer = world.red.http(method, path, body, headers, at)
            assert answer.status == statuses[DECIDED[route]], (route, at, answer.body)
            # A refusal repeats the path; the dashboard has colours.
            told = answer.body.replace(path.split("?")[0].encode(), b"")
            assert b"blue" not in told or not path.startswith("/v1"), (route, at, answer.body)
    assert state_of(world.blue)[:-1] == before[:-1]
    taken = [d for d in world.blue.ok("GET", "/v1/deliveries")["deliveries"] if d["run"]]
    assert [d["id"] for d in taken] == before[-1]  # but for the hooks that were refused


def test_the_operators_routes_are_refused_for_its_own_things_too(world):
    for route in routes("refused"):
        assert world.red.http(*request(route, world.red)).status == 403, route


def test_lists_have_its_own(world):
    caches = world.admin.ok("GET", "/v1/caches")["caches"]  # none without loop devices
    for route in routes("filtered"):
        path = request(route, world.red)[1]
        for at in (0,) if route == "GET /v1/images" else (0, 1):  # a node lists what it holds
            if caches or route != "GET /v1/caches":
                wait_until(f"{route} at node {at} has red's and blue's", lambda: (
                    b"red-" in world.red.http("GET", path, at=at).body
                    and b"blue-" in world.admin.http("GET", path, at=at).body))
            assert "blue" not in json.dumps(world.red.ok("GET", path, at=at))


@pytest.mark.parametrize("path", ["runs", "batches", "caches", "workers", "deliveries", "triggers",
                                  "callbacks", "events"])
def test_a_query_cannot_widen_a_list(world, path):
    for query in "job=blue-job", "job=*", "job=r*", "job=%62lue-job", "job=blue-job&job=red-job":
        assert world.red.http("GET", f"/v1/{path}?{query}", at=1).status == 403, query
    for query in ("job=", "job=red-job&job=blue-job", "job=&job=blue-job", "job=red-job%20blue-*",
                  "job=red-*") if path != "events" else ():
        assert b"blue-" not in world.red.http("GET", f"/v1/{path}?{query}", at=1).body, query


def test_pages_and_counts_are_of_its_own(world):
    red, blue = world.red, world.blue
    for t in red, blue:  # one's jobs stand before the other's, and the other's runs are newer
        names, after = [], ""
        while after is not None:
            page = t.ok("GET", f"/v1/jobs?limit=2&after={after}")
            names, after = names + [j["name"] for j in page["jobs"]], page["next"]
        assert names == [f"{t.name}-{kind}" for kind in ("fails", "job", "worker")]
    assert red.ok("GET", "/v1/runs?limit=1", at=1)["runs"][0]["job"].startswith("red-")
    counts = red.ok("GET", "/v1/runs?counts=1", at=1)["counts"]
    assert (counts["succeeded"], counts["failed"]) == (2, 2)
    for query in f"id={blue.run}", f"batch={blue.batch}":
        assert red.ok("GET", f"/v1/runs?{query}", at=1)["runs"] == []
    status = red.ok("GET", "/v1/status", at=1)
    assert status["cluster"]["tenant"] == "red-" and len(status["nodes"]) == 2
    assert status["runs"]["succeeded"] == 2 and not {"store", "images"} & set(status)
    assert red.failed in [r["id"] for r in status["failures"]]
    problems = red.ok("GET", "/v1/problems", at=1)["problems"]
    assert ("job_failed", "red-fails") in [(p["code"], p["subject"]) for p in problems]
    assert all(p["kind"] == "job" and p["subject"].startswith("red-") for p in problems)
    shown = red.cli("status").stdout
    assert b"of the tenant red-" in shown and b"red-job" in shown and b"blue" not in shown
    me = red.ok("GET", "/v1/me")
    assert (me["prefix"], me["tenant"]) == ("red-", True)


def listen(t):
    node = t.nodes[0]
    s = node.tls.wrap_socket(socket.create_connection((node.ip, node.port), timeout=60),
                             server_hostname=node.ip)
    s.sendall(f"GET /v1/events HTTP/1.1\r\nHost: localhost\r\n"
              f"Authorization: Bearer {t.token}\r\n\r\n".encode())
    return s, s.recv(65536)


def test_events_go_to_its_own_jobs_and_it_hears_of_its_own(world):
    def post(t, source):
        head = {"ce-specversion": "1.0", "ce-id": t.name, "ce-type": "t", "ce-source": source}
        return t.ok("POST", "/v1/events", "{}", {**head, "Content-Type": "application/json"})

    stream, heard = listen(world.red)
    with stream:
        assert post(world.red, "/blue-x") == {"runs": [], "matched": 0}
        for t in world.blue, world.red:
            (run,) = post(t, f"/{t.name}-x")["runs"]
            assert t.ended(run["id"])["job"] == f"{t.name}-job"
        while b"agent.run.succeeded" not in heard:
            heard += stream.recv(65536) or pytest.fail("the stream has ended")
    assert run["id"].encode() in heard and b"blue" not in heard


@pytest.mark.parametrize("field, members", [
    ("image", {"image": "blue-image:1"}),
    ("image", {"image": "NODE/blue-image:1"}),
    ("image", {"image": "operators/image:1"}),
    ("image", {"image": "red-image@sha256:" + "0" * 64}),
    ("secrets", {"secrets": ["red-secret", "blue-secret"]}),
    ("secrets", {"secrets": {"blue-secret": {"env": "X"}}}),
    ("mounts[0].volume", {"mounts": [{"volume": "blue-volume", "at": "/v", "optional": True}]}),
    ("network", {"network": "host"}),
    ("devices", {"devices": {"vendor.example/gpu": 1}}),
    ("callbacks[0].secret", {"callbacks": [{"url": "http://127.0.0.1/", "secret": "blue-secret"}]}),
    ("callbacks[0].url_secret", {"callbacks": [{"url_secret": "blue-secret"}]}),
    ("triggers.hooks[0].secret", {"triggers": {"hooks": [{"verify": "bearer", "secret": "s"}]}}),
    ("triggers.after[0].job", {"triggers": {"after": [{"job": "blue-job", "payload": "output"}]}}),
    ("triggers.after[0].job", {"triggers": {"after": [{"jobs": ["red-job", "blue-job"]}]}}),
    ("triggers.after[0].pipeline", {"triggers": {"after": [{"pipeline": "blue-job"}]}}),
    ("triggers.events[0].type", {"triggers": {"events": [{"type": "*"}]}}),
    ("triggers.events[0].type", {"triggers": {"events": [{"source": "/red*"}]}}),
    ("triggers.sensors[0].mqtt", {"triggers": {"sensors": [{"mqtt": "#"}]}}),
])
def test_a_document_names_only_its_own(world, field, members):
    document = {"image": "red-image:1", **members}
    document["image"] = document["image"].replace("NODE", world.nodes[0].addr)
    for method, path in ("PUT", "/v1/jobs/red-new"), ("POST", "/v1/jobs/red-new/check"):
        answer = world.red.http(method, path, document)
        assert answer.status == 403, answer.body
        assert [e["field"] for e in answer.json()["errors"]] == [field]
    assert world.admin.http("GET", "/v1/jobs/red-new").status == 404
    world.admin.ok("POST", "/v1/jobs/red-new/check", document)  # nothing else is wrong with it


def test_a_tenants_tags_leave_room_for_the_others(tmp_path_factory):
    """Has its own cluster: sanitized nodes stall for seconds over so many tags, also afterwards."""
    with Cluster(tmp_path_factory.mktemp("tags"), 2) as world:
        lime = world.tenant("lime-")
        lime.push(world.directory, "lime-image:1")

        def http(method, path, body=None, headers=None):
            return lime.http(method, path, body, {**basic(lime.token), **(headers or {})})
        r, count = fill_with_tags(http, "lime-image", http("GET", "/v2/lime-image/manifests/1"))
        assert r.status == 507 and b"used up its share" in r.body and 10_000 < count < 13_000
        world.admin.push(world.directory, "public/more:1")
        lime.ok("DELETE", "/v1/images/lime-image")
        lime.push(world.directory, "lime-image:2")
        world.admin.ok("DELETE", "/v1/images/public/more")


def test_shared_images_are_run_and_not_changed(world):
    world.admin.push(world.directory, "public/tool:1")
    world.red.apply("red-tool", image="public/tool:1", command=["true"],
                    triggers={"after": [{"job": "red-none"}], "sensors": [{"mqtt": "red-plant/#"}]})
    assert world.red.ended(world.red.submit("red-tool"))["state"] == "succeeded"
    assert [i["repository"] for i in world.red.ok("GET", "/v1/images")["images"]] \
        == ["public/tool", "red-image"]
    world.blue.apply("blue-tool", image="public/tool:1", command=["true"])
    listed = world.red.ok("GET", "/v1/images?cluster=true")
    assert listed["images"][0]["jobs"] == ["red-tool"] and "blue" not in json.dumps(listed)
    world.blue.ok("DELETE", "/v1/jobs/blue-tool")
    assert world.red.http("DELETE", "/v1/images/public/tool").status == 403
    for method, path in (("PUT", "public/tool/manifests/1"), ("GET", "blue-image/manifests/1"),
                         ("GET", "blue-image/tags/list"), ("GET", "_catalog"),
                         ("POST", "red-image/blobs/uploads/?mount=sha256:0&from=blue-image")):
        assert world.red.http(method, f"/v2/{path}", headers=basic(world.red.token)).status == 403


def test_the_client_works_for_a_tenant(world):
    red = world.red
    red.cli("secret", "set", "red-word", stdin=b"hello")
    document = {"name": "red-cli", "image": red.image, "secrets": {"red-word": {"env": "WORD"}},
                "command": ["sh", "-c", "echo $WORD"]}
    red.cli("apply", "-f", "-", stdin=json.dumps(document).encode())
    assert red.cli("submit", "red-cli", "--wait").stdout == b"hello\n"
    for command in "jobs", "runs", "images", "secret ls", "trigger ls", "quota", "profile", "nodes":
        shown = red.cli(*command.split()).stdout
        assert b"red-" in shown and b"blue" not in shown, command


def test_a_submit_names_only_its_own(world):
    red, blue = world.red, world.blue
    told = {"X-Callback-Url": "http://127.0.0.1/", "X-Callback-Secret": "blue-secret"}
    for path in "/v1/jobs/red-fails/runs", "/2015-03-31/functions/red-fails/invocations":
        assert red.http("POST", path, "{}", told).status == 403
    batch = {"count": 1, "batch": {"then": "blue-job"}}
    then = red.http("POST", "/v1/jobs/red-fails/batches", batch)
    assert then.status == 403 and b"batch.then" in then.body
    child = red.submit("red-fails", headers={"Agent-Parent": blue.run})
    assert "blue" not in json.dumps(red.ended(child))
    # A key that one has used is free for the other.
    key = {"Idempotency-Key": "the-same"}
    first = [t.submit(f"{t.name}-fails", headers=key) for t in (red, blue)]
    assert [t.submit(f"{t.name}-fails", headers=key, at=1) for t in (red, blue)] == first


def test_what_the_operator_gives_a_job_is_not_the_tenants(world):
    hook = {"name": "h", "verify": "bearer", "secret": "blue-secret"}
    world.admin.apply("red-given", image="red-image:1", command=["true"], secrets=["blue-secret"],
                      triggers={"hooks": [hook]})
    spec = "?" + urllib.parse.urlencode({"spec": json.dumps({"command": ["true"]})})
    assert world.red.ended(world.red.submit("red-given"))["state"] == "succeeded"
    assert world.red.http("POST", f"/v1/jobs/red-given/runs{spec}").status == 403
    assert world.red.http("POST", "/v1/jobs/red-given/batches", '{"command": ["true"]}\n',
                          {"Content-Type": "application/x-ndjson"}).status == 403
    assert world.red.http("POST", "/v1/triggers/sign/red-given/h", "{}").status == 403
    assert world.red.http("POST", f"/v1/jobs/red-fails/runs{spec}").status == 202


def test_a_tenant_with_a_quota_starves_nobody(world):
    red, blue = world.red, world.blue
    world.admin.ok("PUT", "/v1/quotas/red-", {"runs": 2, "queued": 12})
    red.everywhere("all know the quota", "/v1/quotas", lambda a: a.json()["quotas"][0]["runs"] == 2)
    for job in "red-a", "red-b":
        red.apply(job, image=red.image, command=faults.PAUSE.split(), priority=100, grace="1s",
                  memory="64MiB", require=["node.name=n0"])
    answers = [red.http("POST", f"/v1/jobs/red-{'ab'[i % 2]}/runs") for i in range(20)]
    assert answers[-1].status == 429 and b"the quota of 'red-'" in answers[-1].body
    wait_until("two of red's run", lambda: len(faults.pausing(world.nodes)) == 2)
    assert blue.ended(blue.submit("blue-job"))["state"] == "succeeded"
    assert len(faults.pausing(world.nodes)) == 2
    taken = [a.json()["id"] for a in answers if a.status == 202]
    for run in reversed(taken):
        red.ok("POST", f"/v1/runs/{run}/cancel")
    for run in taken:
        red.ended(run)


def test_a_refusal_names_each_field(world):
    answer = world.red.http("PUT", "/v1/jobs/red-new", {
        "image": "red-image:1", "secrets": ["db"], "submits": ["e"]})
    assert answer.status == 403, answer.body
    assert [e["field"] for e in answer.json()["errors"]] == ["secrets", "submits[0]"]


def test_tokens(world):
    def create(**document):
        return world.admin.http("POST", "/v1/tokens", {"name": "t", "scopes": ["read"], **document})

    world.tenant("team1")
    assert create(prefix="team10-").status == 409 and create(prefix="tea").status == 409
    assert create(prefix="x" * 63).status == 422 and create(tenant=True).status == 422
    reader = world.tenant("red-", ["read"], "red-reader")
    assert reader.http("GET", "/v1/secrets").status == 403
    assert reader.http("PUT", "/v1/secrets/red-secret", "x").status == 403
    # One that is no tenant's keeps what it had.
    plain = world.tenant("red-", EVERYTHING, "plain", tenant=False)
    assert plain.http("GET", "/v1/jobs").status == 403
    assert plain.http("PUT", "/v1/secrets/red-secret", "x").status == 403
    plain.ok("POST", "/v1/jobs/red-x/check", {"image": "any:1", "secrets": ["blue-secret"]})
    for name, more in ("made", []), ("made-plain", ["--no-tenant"]):
        world.admin.cli("token", "create", "--name", name, "--scope", "read", "--prefix", "m-",
                        *more)
    listed = {t["name"]: t["tenant"] for t in world.admin.ok("GET", "/v1/tokens")["tokens"]}
    assert (listed["made"], listed["made-plain"], listed["root"]) == (True, False, False)


def test_the_same_requests_work_for_the_owner(world):
    """So the refusals above were for the token, not for a wrong path. It deletes, so it is late."""
    for route in sorted(routes("named", "looked_up"), key=lambda r: r.startswith("DELETE")):
        if "/terminals/" in route:  # test_debug.py tries these with an open terminal
            continue
        answer = world.blue.http(*request(route, world.blue), at=0 if "images" in route else 1)
        assert answer.status < 300 or answer.status == 409, (route, answer.body)


def test_a_node_of_the_previous_release_keeps_tenants_apart(world):
    binary = require_binary(PREVIOUS)
    old = world.node("old")
    plain = world.tenant("old-", ["read"], "old-plain", tenant=False)
    try:
        tls_ready(old.start(wait=False), old.tls)
        wait_until("it is in the roster",
                   lambda: b'"node:old"' in world.admin.http("GET", "/v1/table?type=roster").body)
        old.stop()
        old.binary = binary  # as a member: that release makes no first join
        tls_ready(old.start(wait=False), old.tls)
        plain.nodes = [old]
        plain.everywhere("it has the cluster's tokens", "/v1/nodes")
        wait_until("it is a member",
                   lambda: b'"old"' in world.admin.http("GET", "/v1/members").body)
        plain.token = world.red.token
        plain.everywhere("it has the tenant's job", "/v1/jobs/red-job")
        assert plain.http("GET", "/v1/jobs/blue-job").status in (403, 404)
    finally:
        old.close()
