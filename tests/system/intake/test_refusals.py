"""Each way in against each refusal: a 2xx has a stored run, a passing fault has a status that
senders repeat, and the repeat gives one run."""
import http.server
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster import QUICK, Cluster
from conftest import IMAGE, wait_until
from faults import put_job, shell, trigger
from iron_api import PROJECT, Iron
from test_limits import fill, free, small_disk  # noqa: F401
from test_sensors import broker, subscribed  # noqa: F401
from test_triggers import ended_runs

HOOK = {"hooks": [{"name": "h", "verify": "none"}]}
EVENT = {"ce-specversion": "1.0", "ce-source": "s", "ce-type": "t", "ce-id": "1"}
JOBS = {
    "submit": {},
    "batch": {},
    "hook": {"triggers": HOOK},
    "url": {"triggers": HOOK, "trigger_options": {"hook/h": {"format": "function_url"}}},
    "event": {"triggers": {"events": [{"type": "t"}]}},
    "invoke": {},
    "sensor": {"triggers": {"sensors": [{"mqtt": "in"}]}},
}
# A request has a key wherever its sender can give one.
REQUESTS = {
    "submit": ("/v1/jobs/in-submit/runs", {"Idempotency-Key": "submit"}),
    "batch": ("/v1/jobs/in-batch/batches", {"Idempotency-Key": "batch",
                                            "Content-Type": "text/plain"}),
    "hook": ("/v1/hooks/in-hook/h", {"Idempotency-Key": "hook"}),
    "url": ("/v1/hooks/in-url/h", {"Idempotency-Key": "url"}),
    "event": ("/v1/events", EVENT),
    "invoke": ("/2015-03-31/functions/in-invoke/invocations", {"X-Amz-Invocation-Type": "Event"}),
    "iron": (f"/2/projects/{PROJECT}/tasks/webhook?code_name=in-iron",
             {"Authorization": "OAuth any"}),
}


def put_jobs(node):
    for way, fields in JOBS.items():
        put_job(node, f"in-{way}", shell("true", **fields))
    Iron(node).register("in-iron", "true")


def count_runs(node):
    """A batch counts as one run."""
    runs = node.http("GET", "/v1/runs?limit=1000").json()["runs"]
    runs = [r for r in runs if r["job"] != "in-batch"]
    runs += node.http("GET", "/v1/batches").json()["batches"]
    return {way: sum(r["job"] == f"in-{way}" for r in runs) for way in [*REQUESTS, "sensor"]}


def send(node, way, body=b"1"):
    path, headers = REQUESTS[way]
    return node.http("POST", path, body, headers).status


def for_all(status, **others):
    return {way: others.get(way, status) for way in REQUESTS}


class World:
    def __init__(self, request, mqtt):
        self.request, self.get, self.node = request, request.getfixturevalue, None
        self.settings = {"mqtt__url": f"mqtt://127.0.0.1:{mqtt.port}", "iron__network": "none"}

    def start(self, fixture="node_with_image", **settings):
        self.node = self.get(fixture)(**self.settings, **settings)
        put_jobs(self.node)
        subscribed(self.node, "in")
        return self.node


def drain(world):
    node = world.start()
    name = node.http("GET", "/v1/nodes").json()["nodes"][0]["name"]
    node.cli("drain", name)
    yield for_all(503)
    node.cli("drain", name, "--resume")


def full_disk(world):
    node = world.start("small_disk", store__min_free_bytes="16MiB")
    fill(node, 8 << 20)
    wait_until("the node knows", lambda: node.http("POST", "/v1/jobs/quick/runs").status == 507)
    yield for_all(507)
    free(node)


def full_queue(world):
    node = world.start(store__max_queued=4)
    for i in range(4):
        put_job(node, f"waits{i}", shell("true"))
        node.cli("pause", f"waits{i}")
        trigger(node, f"waits{i}")
    yield for_all(503, invoke=429)
    for i in range(4):
        node.cli("resume", f"waits{i}")


def quota(world):
    node = world.start()
    put_job(node, "in-waits", shell("true"))
    node.cli("pause", "in-waits")
    trigger(node, "in-waits")
    node.cli("quota", "set", "in-", "--queued", "1")
    yield for_all(429, iron=503)
    node.cli("quota", "rm", "in-")


def minority(world, has_image=True):
    settings = {**QUICK, **world.settings, "cluster__minority_wait": "1h"}
    cluster = Cluster(("a", "b", "c"), settings)
    world.request.addfinalizer(cluster.close)
    cluster.whole()
    node = world.node = cluster["a"]
    node.cli("push", world.get("image_tar"))
    put_jobs(node)
    if not has_image:
        node.cli("images", "rm", IMAGE)
    wait_until("a node listens", lambda: any("connected to the broker" in n.log() for n in cluster))
    for name in "bc":
        cluster[name].kill()
    wait_until("the others are dead", lambda: [m["state"] for m in node.http(
        "GET", "/v1/members").json()["members"]].count("alive") == 1, 40, 0.1)
    wait_until("the node is in a minority",
               lambda: b"as a minority" in node.cli("status", check=False).stdout, 60, 0.3)
    yield for_all(503, invoke=202, iron=200) if has_image else for_all(503)
    for name in "bc":
        cluster[name].start(wait=False)
    for name in "bc":
        cluster[name].wait_ready(60)
    cluster.whole()
    cluster["b"].cli("push", world.get("image_tar"))


def minority_without_the_image(world):
    return minority(world, has_image=False)


@pytest.mark.parametrize("refusal", [drain, full_disk, full_queue, quota, minority,
                                     minority_without_the_image])
def test_a_passing_refusal(request, broker, refusal):  # noqa: F811
    world = World(request, broker)
    steps = refusal(world)
    expected, node = next(steps), world.node
    assert {way: send(node, way) for way in REQUESTS} == expected
    broker.publish("in", "1")
    assert count_runs(node) == {**{way: int(expected[way] < 300) for way in REQUESTS}, "sensor": 0}
    next(steps, None)
    for way in REQUESTS:
        if expected[way] >= 300:
            wait_until(f"the repeated {way} is accepted", lambda: send(node, way) < 300, 60, 0.2)
    wait_until("the sensor's firing has a run", lambda: count_runs(node)["sensor"], 60, 0.2)
    assert count_runs(node) == {**for_all(1), "sensor": 1}


def test_a_missing_image(request, broker):  # noqa: F811
    node = World(request, broker).start()
    node.cli("images", "rm", IMAGE)
    assert {way: send(node, way) for way in REQUESTS} == for_all(422, invoke=400, iron=400)
    broker.publish("in", "1")
    assert ended_runs(node, "in-sensor", 1)[0]["reason"] == "image"
    assert count_runs(node) == {**for_all(0), "sensor": 1}


class Refusing(http.server.BaseHTTPRequestHandler):
    """A registry that gives every request the server's `answer`."""

    def do_GET(self) -> None:
        status, headers = self.server.answer
        self.send_response(status)
        for name, value in {**headers, "Content-Length": "0"}.items():
            self.send_header(name, value)
        self.end_headers()

    do_HEAD = do_GET


def test_a_failed_pull(request, broker):  # noqa: F811
    registry = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Refusing)
    registry.answer = 404, {}
    threading.Thread(target=registry.serve_forever, daemon=True).start()
    request.addfinalizer(registry.server_close)
    node = World(request, broker).start(
        registry__upstreams=f"*=http://127.0.0.1:{registry.server_address[1]}")
    node.cli("images", "rm", IMAGE)

    def send_all():
        with ThreadPoolExecutor(len(REQUESTS)) as pool:
            return dict(zip(REQUESTS, pool.map(lambda way: send(node, way), REQUESTS)))
    missing = for_all(422, invoke=400, iron=400)
    for registry.answer, expected in [
        ((404, {}), missing),
        ((403, {}), {**missing, "hook": 503, "url": 503, "event": 503}),
        ((500, {}), for_all(503)),
        ((429, {"Retry-After": "3600"}), for_all(503)),
    ]:
        assert send_all() == expected, registry.answer
    registry.shutdown()
    registry.server_close()
    assert send_all() == for_all(503)
    assert count_runs(node) == {**for_all(0), "sensor": 0}


def test_a_body_past_a_limit(request, broker):  # noqa: F811
    node = World(request, broker).start(http__max_body_bytes="16KiB", http__max_event_bytes="16KiB")
    assert {way: send(node, way, b"1" * 20000) for way in REQUESTS} == for_all(413)
    broker.publish("in", "1" * (2 << 20))
    wait_until("the sensor shows the loss", lambda: node.http(
        "GET", "/v1/triggers?job=in-sensor").json()["triggers"][0].get("problem"))
    assert count_runs(node) == {**for_all(0), "sensor": 0}
