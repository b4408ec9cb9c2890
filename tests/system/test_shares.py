"""Pools of triggers, workers, caches and uploads: what one tenant takes leaves another its part."""
import contextlib
import hashlib
import json
import socket

import pytest

from conftest import wait_until
from data_jobs import needs_loop
from guards import begin, job, poster, site
from test_auth import basic
from test_pools import until_refused
from test_sensors import Broker, pytestmark as needs_broker, subscribed
from test_tenants import WORKER

HERE = {"require": ["node.name=n0"]}


@pytest.fixture(scope="module")
def world(nothing_left, tmp_path_factory):
    with site(tmp_path_factory.mktemp("shares"), callbacks__allow_private="yes",
              callbacks__timeout="5m", sandbox__idle_workers=3, caches__max_bytes="70MiB",
              image__max_bytes="64MiB") as w:
        yield w


def test_web_hooks_remove_only_their_own_tenants_deliveries(world):
    for name in "blue-hook", "red-hook":
        world.admin.apply(name, **job("true", triggers={"hooks": [
            {"name": "h", "verify": "none", "when": "false"}]}))
    world.blue.http("POST", "/v1/hooks/blue-hook/h", "x")

    def count(caller):
        return len(caller.ok("GET", "/v1/deliveries?limit=1000")["deliveries"])
    with poster(world.red) as post:
        for _ in range(1001):
            post("/v1/hooks/red-hook/h")
    assert (count(world.red), count(world.blue)) == (999, 1)


def test_open_zip_uploads_leave_room(world):
    form = "multipart/form-data; boundary=b"
    part = b'--b\r\nContent-Disposition: form-data; name="file"\r\n\r\nPK'

    def is_admitted(caller):
        answer = caller.http("POST", "/2/projects/p/codes", part + b"\r\n--b--\r\n",
                             {"Content-Type": form})
        return b"has no part 'data'" in answer.body
    with contextlib.ExitStack() as uploads:
        for _ in range(16):
            uploads.enter_context(begin(world.red, "POST", "/2/projects/p/codes",
                                        f"Content-Type: {form}\r\n", 9999)).sendall(part)
        wait_until("the tenant has its share", lambda: not is_admitted(world.red))
        assert is_admitted(world.blue) and is_admitted(world.admin)
    wait_until("its uploads have ended", lambda: is_admitted(world.red))


def test_receivers_that_do_not_answer_hold_up_only_their_tenant(world):
    with contextlib.ExitStack() as sockets:
        servers = [sockets.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(9)]
        urls = [{"url": f"http://127.0.0.1:{s.getsockname()[1]}/"} for s in servers]
        calls = []

        def count_calls():
            for server in servers:
                server.setblocking(False)
                with contextlib.suppress(BlockingIOError):
                    calls.append(sockets.enter_context(server.accept()[0]))
            return len(calls)
        world.red.apply("red-told", **job("true", callbacks=urls[:8]))
        world.blue.apply("blue-told", **job("true", callbacks=urls[8:]))
        for _ in range(4):
            world.red.ended(world.red.submit("red-told"))
        world.blue.ended(world.blue.submit("blue-told"))
        wait_until("15 call-backs of one tenant and 1 of the other are sent", lambda: (
            count_calls() == 16 and servers[8].getsockname() in [c.getsockname() for c in calls]))
        for i in range(33):
            wait_until("a waiting call-back follows", lambda: count_calls() > i)
            calls[i].recv(1)
            calls[i].sendall(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")


def test_idle_workers_of_the_tenant_that_has_most_end_first(world):
    for name in "blue-w", "red-w0", "red-w1", "red-w2":
        world.admin.apply(name, **job(WORKER, worker="lambda", **HERE))
        assert world.admin.ended(world.admin.submit(name))["state"] == "succeeded"

    def list_jobs():
        return sorted(w["job"] for w in world.admin.ok("GET", "/v1/workers")["workers"])
    wait_until("one worker has ended", lambda: len(list_jobs()) == 3)
    assert list_jobs() == ["blue-w", "red-w1", "red-w2"]


@needs_loop
def test_a_cache_displaces_none_of_a_tenant_that_has_less(world):
    def use_cache(name, size="16MiB"):
        world.admin.apply(name, **job("true", **HERE,
                                      mounts=[{"cache": "c", "at": "/c", "size": size}]))
        return world.admin.ended(world.admin.submit(name))["caches"]
    assert {use_cache(name) for name in ("blue-c", "red-c0", "red-c1", "red-c2")} == {"made"}
    assert [use_cache("blue-c"), use_cache("red-c0")] == ["found", "made"]
    assert [use_cache("red-large", "64MiB"), use_cache("blue-c")] == ["missing", "found"]


def test_three_tenants_leave_room_in_the_image_store(world):
    def push(caller, name, i):
        blob = f"{name}{i}".encode().ljust(4000000)
        digest = hashlib.sha256(blob).hexdigest()
        return caller.http("POST", f"/v2/{name}-x/blobs/uploads/?digest=sha256:{digest}", blob,
                           basic(caller.token))
    tenants = {"red": world.red, "blue": world.blue, "green": world.tenant("green-")}
    assert [until_refused(lambda i: push(caller, name, i), 17)[1]
            for name, caller in tenants.items()] == [7, 4, 2]
    assert push(world.admin, "own", 0).status == 201


@pytest.fixture(scope="module")
def sensing(nothing_left, tmp_path_factory):
    broker = Broker(tmp_path_factory.mktemp("broker"), more="max_queued_messages 0\n")
    broker.start()
    try:
        with site(tmp_path_factory.mktemp("sensing"),
                  mqtt__url=f"mqtt://127.0.0.1:{broker.port}") as w:
            w.broker = broker
            w.admin.cli("leave", "n1", "--wait")  # so that one node has all sensors
            w.nodes[1].process.wait(30)
            yield w
    finally:
        broker.stop()


def await_problem(caller, code, name):
    wait_until(f"{name} has the problem {code}", lambda: any(
        p["code"] == code and name in p["detail"]
        for p in caller.ok("GET", "/v1/problems")["problems"]))


@needs_broker
def test_the_state_of_sensors_leaves_room(sensing):
    for name, sensors, topics in ("red-s", 60, 42), ("blue-s", 1, 1):
        sensing.admin.apply(name, **job("true", triggers={"sensors": [
            {"name": f"s{i}", "mqtt": f"{name}/+", "when": "payload.v > 0", "for": "1h"}
            for i in range(sensors)]}))
        subscribed(sensing.nodes[0], f"{name}/+")
        for i in range(topics):
            sensing.broker.publish(f"{name}/{i}", json.dumps({"v": 1, "pad": "x" * 1000}))
        await_problem(sensing.red, "trigger_state_full", "red-s")
    wait_until("the other tenant's state is stored", lambda: b"blue-s/" in sensing.admin.http(
        "GET", "/v1/table?type=sensor&limit=1").body)


@needs_broker
def test_waiting_firings_of_sensors_leave_room(sensing):
    for name, messages in ("red-f", 18), ("blue-f", 1):
        sensing.admin.ok("PUT", f"/v1/quotas/{name}", {"queued": 1})
        sensing.admin.apply(name, **job("true", triggers={"sensors": [
            {"mqtt": name, "when": "true"}]}))
        sensing.admin.ok("POST", f"/v1/jobs/{name}/pause")
        sensing.admin.submit(name)
        subscribed(sensing.nodes[0], name)
        for _ in range(messages):
            sensing.broker.publish(name, "x" * 1000000)
        await_problem(sensing.admin, "firing_waits", name)
    sensing.blue.ok("POST", "/v1/jobs/blue-f/resume")
    run, = wait_until("the firing has its run", lambda: [
        r for r in sensing.blue.ok("GET", "/v1/runs?job=blue-f")["runs"]
        if r["trigger"] == "sensor"])
    assert sensing.blue.ended(run["id"])["state"] == "succeeded"
