"""A tenant exhausts each pool in turn. Another tenant and the operator go on, and lose nothing."""
import concurrent.futures
import contextlib
import hashlib
import itertools
import json
import re
import socket

import pytest

from conftest import wait_until
from guards import begin, job, poster, site, status_of
from test_auth import basic

WAIT = {"Prefer": "wait=60", "Accept": "text/plain"}
EVENT = {"ce-specversion": "1.0", "ce-source": "/red-x", "ce-type": "blue-red"}


def until_refused(attempt, most):
    """The refusal, and how many attempts were taken before it."""
    for i in range(most):
        if (answer := attempt(i)).status >= 300:
            return answer, i
    raise AssertionError(f"{most} attempts were taken")


@contextlib.contextmanager
def streams(caller, path, count):
    """Yields how many of them were admitted."""
    sockets = []
    try:
        statuses = []
        for _ in range(count):
            sockets.append(begin(caller, "GET", path))
            statuses.append(status_of(sockets[-1]))
        assert statuses[-1] in (429, 503)
        yield statuses.count(200)
    finally:
        for s in sockets:
            s.close()


class Others:
    """The other tenant and the operator."""

    def __init__(self, world):
        self.world, self.runs, self.round = world, [], itertools.count()
        self.callers = {"blue-": world.blue, "own-": world.admin}

    def go_on(self):
        i = next(self.round)
        for prefix, caller in self.callers.items():
            name = f"{prefix}{i}"
            caller.ok("PUT", f"/v1/secrets/{name}", "x" * 60000)
            caller.apply(name, **job("echo out; false", env={"A": "x" * 60000}))
            answer = caller.http("POST", f"/v1/jobs/{name}/runs", None, WAIT)
            assert answer.body == b"out\n", answer.body
            self.runs.append((caller, answer.headers["Agent-Run"]))
            with begin(caller, "GET", "/v1/events") as events:
                assert status_of(events) == 200
            caller.push(self.world.directory, f"{name}:1")
            caller.ok("POST", f"/v1/jobs/{name}/pause")
        self.have_all()

    def have_all(self):
        for caller, run in self.runs:
            assert caller.http("GET", f"/v1/runs/{run}/output").body == b"out\n"


def readers(world, others):
    red = world.red
    red.apply("red-long", **job("echo begun; sleep 600"))
    red.apply("red-quick", **job("echo quick"))
    run = red.submit("red-long")
    with streams(red, f"/v1/runs/{run}/output?follow=true", 500) as admitted:
        assert admitted == 480
        accepted = red.http("POST", "/v1/jobs/red-quick/runs", None, WAIT)
        assert accepted.status == 202 and red.ended(accepted.json()["id"])["state"] == "succeeded"
        others.go_on()
    with streams(red, "/v1/events", 130) as admitted:
        assert admitted in (119, 120)  # a reader of the others may still count
        others.go_on()
    # On a busy machine the handshakes take over a minute, and the first request must still wait.
    waits = [begin(red, "POST", "/v1/jobs/red-long/runs", "Prefer: wait=300\r\n")
             for _ in range(600)]
    wait_until("it has its share of requests", lambda: red.http("GET", "/v1/me").status == 429)
    others.go_on()
    for s in waits:
        s.close()
    world.admin.ok("POST", "/v1/jobs/red-long/cancel")
    wait_until("its requests have ended", lambda: red.http("GET", "/v1/me").status == 200, 60)


def uploads(world, others):
    answer, taken = until_refused(lambda i: world.red.http(
        "POST", "/v2/red-x/blobs/uploads/", b"", basic(world.red.token)), 256)
    assert (answer.status, taken) == (429, 120)
    others.go_on()


def images(world, others):
    def push(i):
        blob = bytes([i]) * 5000000
        digest = hashlib.sha256(blob).hexdigest()
        return world.red.http("POST", f"/v2/red-x/blobs/uploads/?digest=sha256:{digest}", blob,
                              basic(world.red.token))
    answer, taken = until_refused(push, 14)
    assert b"has used up its share of the image store" in answer.body and taken == 6
    others.go_on()


def queue(world, others):
    for i in range(8):
        world.red.apply(f"red-q{i}", **job("true"))
        world.red.ok("POST", f"/v1/jobs/red-q{i}/pause")
    with poster(world.red) as post:
        answer, taken = until_refused(lambda i: post(f"/v1/jobs/red-q{i % 8}/runs"), 1500)
    assert b"its share" in answer.body and 600 < taken < 750
    others.go_on()


def conditions(world, others):
    costly = {"source": "/red-*", "when": " or ".join(["payload.a contains 'ab'"] * 37)}
    world.red.apply("red-e", **job("true", triggers={"events": [costly] * 60}))
    world.blue.apply("blue-e", **job("true", triggers={"events": [
        {"type": "blue-*", "when": "payload.a contains 'aa'"}]}))
    answer = world.admin.http("POST", "/v1/events", {"a": "a" * 200000}, {**EVENT, "ce-id": "1"})
    assert (answer.status, answer.json()["code"]) == (422, "condition_too_costly")
    assert "red-e" in answer.json()["detail"]
    assert len(world.blue.ok("GET", "/v1/runs?job=blue-e")["runs"]) == 1
    world.red.apply("red-h", **job("true", triggers={"hooks": [
        {"name": "h", "verify": "none", "when": costly["when"]}]}))
    answer = world.red.http("POST", "/v1/hooks/red-h/h", {"a": "a" * 8000000})
    assert answer.status == 422 and "256 MiB" in answer.json()["detail"]


def outputs(world, others):
    world.red.apply("red-big", **job("head -c 15000000 /dev/zero"))
    runs = []
    for _ in range(3):  # unread results would stay, and the job would be refused
        runs.append(world.red.ended(world.red.submit("red-big"))["id"])
        assert len(world.red.http("GET", f"/v1/runs/{runs[-1]}/output").body) == 15000000
    wait_until("retention has made room", lambda: all(
        world.red.http("GET", f"/v1/runs/{runs[0]}", at=at).status == 404 for at in (0, 1)), 60)
    others.go_on()


def revisions(world, others):
    for i in range(30):
        world.red.ok("PUT", "/v1/jobs/red-often", job(f"echo {i}", env={"A": "x" * 60000}))
    wait_until("old revisions have gone", lambda: world.red.http(
        "GET", "/v1/jobs/red-often?revision=20").status == 404)


def table(world, others):
    red = world.red
    answer, taken = until_refused(
        lambda i: red.http("PUT", f"/v1/secrets/red-{i}", "x" * 65000), 258)
    assert answer.status == 507 and 100 < taken < 122
    red.ok("PUT", "/v1/secrets/red-0", "y" * 65000)  # what it has, it can still change
    with concurrent.futures.ThreadPoolExecutor(32) as pool:
        statuses = list(pool.map(lambda i: red.http("PUT", f"/v1/jobs/red-doc{i}", job(
            "true", env={k: "x" * 60000 for k in "ABCD"})).status, range(160)))
    assert set(statuses) == {201, 507} and 120 < statuses.count(201) < 133
    others.go_on()


@pytest.mark.timeout(900)  # thousands of TLS handshakes, beside seven other workers
def test_a_tenant_exhausts_each_pool_in_turn(nothing_left, tmp_path):
    with site(tmp_path, store__retention_bytes="20MiB", store__max_queued=1500,
              http__max_connections=1200, image__max_bytes="64MiB") as world:
        world.admin.ok("PUT", "/v1/quotas/red-", {"runs": 2})
        others = Others(world)
        others.go_on()
        for exhaust in readers, images, uploads, conditions, outputs, queue, revisions, table:
            exhaust(world, others)
        world.nodes[0].stop()  # the replicas have stayed, too
        for caller, run in others.runs:
            wait_until(f"the other node has {run}", lambda: caller.http(
                "GET", f"/v1/runs/{run}/output", at=1).body == b"out\n")


def test_a_tenants_pauses_leave_room(nothing_left, tmp_path):
    hooks = [{"name": f"{i:060}", "verify": "none"} for i in range(64)]
    with site(tmp_path) as world, poster(world.red) as post:
        others = Others(world)

        def pause(i):
            name = f"red-{i // 64:058}"
            if i % 64 == 0:
                world.red.apply(name, **job("true", triggers={"hooks": hooks}))
            return post(f"/v1/triggers/pause/{name}/{i % 64:060}")
        answer, taken = until_refused(pause, 6000)
        assert b"its share" in answer.body and taken > 2000
        world.red.ok("POST", f"/v1/triggers/resume/red-{0:058}/{0:060}")
        others.go_on()


def test_a_tenants_call_backs_leave_room(nothing_left, tmp_path):
    with site(tmp_path, callbacks__allow_private="yes") as world, socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))  # nobody listens, so each call-back waits
        receivers = [{"url": f"http://127.0.0.1:{deaf.getsockname()[1]}/{i}"} for i in range(8)]
        for name in "red-told", "blue-told":
            world.admin.apply(name, **job("true", callbacks=receivers))

        def gauge(name):
            text = world.admin.http("GET", "/metrics").body.decode()
            return int(re.search(rf"^agent_callbacks_{name} (\d+)", text, re.M)[1])
        with poster(world.red) as post:
            runs = [json.loads(post("/v1/jobs/red-told/runs").body) for _ in range(600)]
        world.red.ended(runs[-1]["id"])
        wait_until("the tenant has its share, and the rest is on disk",
                   lambda: (gauge("waiting"), gauge("backlog")) == (4800, 4800 - 4688), 60)
        world.blue.ended(world.blue.submit("blue-told"))
        wait_until("the other tenant's call-backs wait too",
                   lambda: gauge("waiting") == 4808 and gauge("backlog") <= 4800 - 4684)
