"""Clients hang up in the middle of every kind of request, while what they use is deleted and the
nodes reload, drain and die. No agent process may crash, and under `make system SAN=...` no
sanitizer may report anything.

HANGUPS_SEED repeats the choices of a run (not its timing), HANGUPS_ROUNDS makes it longer."""
import collections
import concurrent.futures
import contextlib
import hashlib
import http.client
import http.server
import json
import os
import random
import signal
import socket
import struct
import threading
import time
import urllib.parse

import pytest

from conftest import wait_until
from iron_api import form, zip_of
from tenants import Cluster
from test_tls import tls_ready

CLIENTS = 8
IMAGE = "t-img:1"
IRON = "/2/projects/p"
JSON = {"Content-Type": "application/json"}
GONE = (OSError, http.client.HTTPException)  # a node is down, or has closed the connection

LAMBDA = """api=http://$AWS_LAMBDA_RUNTIME_API/2018-06-01/runtime/invocation
while wget -qS -O /tmp/in $api/next 2> /tmp/head; do
  id=$(awk '/Aws-Request-Id/ { print $2 }' /tmp/head); usleep 50000
  wget -q -O /dev/null --post-file /tmp/in $api/$id/response
done"""
SERVER = r"""mkdir -p /w/cgi-bin; printf '#!/bin/sh\necho; cat' > /w/cgi-bin/a
chmod +x /w/cgi-bin/a; httpd -f -p 8080 -h /w"""
TALKER = """for i in 1 2 3 4; do
  head -c 90000 /dev/zero; echo $i >&2; echo $i > /run/agent/progress; usleep 100000
done"""
TASK = r"""for list in tasks codes schedules; do
  printf "GET /2/projects/p/$list?oauth=$IRON_TOKEN HTTP/1.1\r\nHost: x\r\n\r\n" |
    timeout 0.05 nc 127.0.0.1 $IRON_PORT
done; true"""


def job_documents(callback_url):
    triggered = {
        "triggers": {"hooks": [{"name": "open", "verify": "none"},
                               {"name": "closed", "verify": "bearer", "secret": "t-secret"}],
                     "events": [{"type": "t-event"}]},
        "trigger_options": {"hook/open": {"reply": "output", "wait": "1s"}}}
    jobs = {
        "t-quick": ("cat", {**triggered,
                            "callbacks": [{"url": callback_url, "secret": "t-secret"}]}),
        "t-talk": (TALKER, triggered),
        "t-fail": ("head -c 70000 /dev/zero; exit 75",
                   {"retries": {"max": 2, "delay": 0.1}, "rate": "5/s"}),
        "t-files": ("head -c 900000 /dev/zero > /out/a; cat /run/agent/secrets/*",
                    {"files": "/out", "secrets": ["t-secret"], "concurrency": 2}),
        "t-next": ("cat", {"triggers": {"after": [{"job": "t-files", "payload": "files"}]}}),
        "t-lambda": (LAMBDA, {"worker": "lambda", "secrets": ["t-secret"], "timeout": "5s"}),
        "t-http": (SERVER, {"worker": {"speaks": "http", "path": "/cgi-bin/a", "concurrency": 2},
                            "timeout": "5s"}),
        "t-task": (TASK, {"iron": {"project": "p", "prefix": "t-"}}),
    }
    return {name: {"image": IMAGE, "command": ["sh", "-c", script], "memory": "32MiB",
                   "queue_timeout": "5s", **more} for name, (script, more) in jobs.items()}


class Receiver(http.server.BaseHTTPRequestHandler):
    """Hangs up on every call-back, so that the node has some to try again."""

    def handle(self):
        self.request.recv(100)


class Scene:
    """Two nodes, a tenant with a job of each kind, and the ids that clients have seen."""

    LISTS = {"runs": "/v1/runs?limit=12", "batches": "/v1/batches?limit=4",
             "workers": "/v1/workers", "deliveries": "/v1/deliveries?limit=4",
             "callbacks": "/v1/callbacks?limit=4", "codes": IRON + "/codes"}

    def __init__(self, cluster, callback_url):
        self.cluster, self.nodes, self.admin = cluster, cluster.nodes, cluster.admin
        self.tenant = cluster.tenant("t-")
        self.spare_token = self.tenant.token
        self.jobs = job_documents(callback_url)
        self.tenant.push(cluster.directory, IMAGE)
        self.admin.ok("PUT", "/v1/secrets/t-secret", "s")
        self.admin.ok("PUT", "/v1/quotas/t-", {"runs": 4, "queued": 60})
        for name, document in self.jobs.items():
            self.admin.apply(name, **document)
        self.manifest = self.admin.http("GET", "/v2/t-img/manifests/1")
        self.upload = form({"name": "zip", "image": IMAGE, "command": "true"},
                           zip_of({"a": "zipped " * 30000}))
        self.recent = {kind: ["01MAS3A0CPCJKQKWANAZ3QGJBQ"] for kind in self.LISTS}
        self.seen = {kind: set() for kind in self.LISTS}

    def learn_ids(self):
        for kind, path in self.LISTS.items():
            with contextlib.suppress(*GONE):
                ids = [item["id"] for item in self.tenant.http("GET", path).json().get(kind, [])]
                self.recent[kind] = ids or self.recent[kind]
                self.seen[kind].update(ids)

    def requests(self, rng):
        """{kind: (method, path, headers, body)}, with random details."""
        pick = rng.choice
        name = pick(list(self.jobs))
        job, document = f"/v1/jobs/{name}", {**self.jobs[name], "env": {"R": pick("123")}}
        ids = {kind: pick(recent) for kind, recent in self.recent.items()}
        run, batch, worker = (f"/v1/{kind}/{ids[kind]}" for kind in ("runs", "batches", "workers"))
        task, code = f"{IRON}/tasks/{ids['runs']}", f"{IRON}/codes/{ids['codes']}"
        payload = pick([b"", b"{}", b"x" * 300_000])
        key = pick([{}, {"Idempotency-Key": f"{name}-{len(payload)}-{rng.randrange(9)}"}])
        wait = {**key, "Prefer": "wait=1", **pick([{}, {"Accept": "text/plain"}])}
        options = urllib.parse.urlencode({"spec": '{"labels": {"a": "b"}}'})
        blob = bytes([rng.randrange(256)]) * 400_000
        event = {"ce-specversion": "1.0", "ce-id": str(rng.randrange(99)), "ce-source": "s",
                 "ce-type": "t-event"}

        def bare(method, *paths):
            return method, pick(paths), {}, b""

        def below(path, *ends):
            return [f"{path}/{end}".rstrip("/") for end in ends]

        def with_json(method, path, value):
            return method, path, {**JSON, **key}, json.dumps(value).encode()

        return {
            "submit": ("POST", job + "/runs", wait, payload),
            "submit a child": ("POST", job + "/runs", {"Agent-Parent": ids["runs"]}, payload),
            "submit with options": ("POST", f"{job}/runs?{options}", wait, payload),
            "call a worker": ("POST", f"/v1/jobs/{pick(['t-http', 't-lambda'])}/runs",
                              {**wait, "Content-Type": "text/csv"}, payload),
            "one-off": with_json("POST", "/v1/runs", {"image": IMAGE, "command": ["true"]}),
            "invoke": ("POST", f"/2015-03-31/functions/{name}/invocations",
                       {**key, "X-Amz-Log-Type": pick(["Tail", "None"])}, payload),
            "read a run": bare("GET", *below(run, "", "samples", "placement", "payload", "files",
                                             "files/a", "files.tar")),
            "follow a run": bare("GET", *below(run, "output?follow=true", "logs?tail=2&follow=true",
                                               "logs?follow=true&stream=both&times=true")),
            "change a run": bare("POST", *below(run, "cancel", "retry", "again", "retry/current",
                                                "again/current", "pipeline/cancel",
                                                "pipeline/retry")),
            "await a pipeline": ("GET", f"{run}/pipeline", {"Prefer": "wait=1"}, b""),
            "debug a run": with_json("POST", f"{run}/debug", {"command": ["echo", "a"]}),
            "batch": ("POST", job + "/batches", {**wait, "Content-Type": "text/plain"}, b"a\nb\n"),
            "read a batch": ("GET", pick(below(batch, "", "output", "output?follow=true")),
                             {"Prefer": "wait=1"}, b""),
            "change a batch": bare("POST", *below(batch, "cancel", "retry", "pause", "resume")),
            "hook": ("POST", f"/v1/hooks/{pick(['t-quick', 't-talk'])}/{pick(['open', 'closed'])}",
                     {"Authorization": "Bearer s"}, payload),
            "event": ("POST", "/v1/events", event, payload),
            "watch": bare("GET", "/v1/events"),
            "trigger": ("POST", f"/v1/triggers/{pick(['fire', 'test', 'sign'])}/t-quick/open", {},
                        payload),
            "deliver again": bare("POST", f"/v1/deliveries/{ids['deliveries']}/redeliver",
                                  f"/v1/callbacks/{ids['callbacks']}/retry"),
            "write a job": with_json(*pick([("PUT", job), ("POST", job + "/check")]), document),
            "read a job": bare("GET", *below(job, "", "placement", "lacks", "revisions"),
                               f"/v1/profiles/{name}"),
            "change a job": bare("POST", job + "/cancel", job + "/resume", job + "/rollback",
                                 f"/v1/triggers/resume/{name}"),
            "pool": pick([with_json("PUT", "/v1/pools/t", {"maximum": 2}), bare("GET", "/v1/pools"),
                          bare("POST", "/v1/pools/t/orders", "/v1/pools/t/orders/1/fail"),
                          bare("DELETE", "/v1/pools/t", "/v1/pools/t/orders")]),
            "secret": ("PUT", "/v1/secrets/t-secret", {}, b"s"),
            "worker": pick([bare("GET", worker, worker + "/logs"), bare("DELETE", worker)]),
            "list": bare("GET", "/metrics", *below(
                "/v1", "status", "runs", "runs?counts=true", "nodes", "nodes/n1", "images", "jobs",
                "caches", "workers", "batches", "callbacks", "deliveries", "triggers", "secrets",
                "quotas", "profiles", "history")),
            "iron upload": ("POST", IRON + "/codes", {"Content-Type": self.upload[1]},
                            self.upload[0]),
            "iron queue": with_json("POST", IRON + "/tasks", {"tasks": [
                {"code_name": pick(["task", "zip"]), "payload": "x"}] * 2}),
            "iron read": bare("GET", IRON + "/tasks", *below(task, "", "log", "outlog"),
                              *below(code, "download", "stats", "revisions")),
            "iron change": with_json("POST", pick(below(task, "cancel", "retry", "progress")), {}),
            "pull": bare("GET", *below("/v2/t-img", "manifests/1", "tags/list",
                                       "blobs/" + self.manifest.json()["layers"][0]["digest"])),
            "base image": bare("POST", "/v1/images/base/t-code?from=t-img:1"),
            "push a blob": ("POST", "/v2/t-img/blobs/uploads/?digest=sha256:"
                            + hashlib.sha256(blob).hexdigest(), {}, blob),
            "push a manifest": ("PUT", "/v2/t-img/manifests/" + pick("12"),
                                {"Content-Type": self.manifest.headers["Content-Type"]},
                                self.manifest.body),
        }

    def send(self, rng, request, ending):
        """Sends the request and hangs up. Returns the status if it waited for one, else None."""
        method, path, headers, body = request
        node = rng.choice(self.nodes)
        token = rng.choice([self.admin.token, self.tenant.token, self.spare_token])
        headers = {"Host": node.addr, "Content-Length": len(body), "Authorization":
                   f"Bearer {self.tenant.token if path.startswith(IRON) else token}", **headers}
        lines = [f"{method} {path} HTTP/1.1", *(f"{k}: {v}" for k, v in headers.items())]
        data = "\r\n".join(lines).encode() + b"\r\n\r\n" + body
        with socket.create_connection((node.ip, node.port), timeout=3) as plain, \
                node.tls.wrap_socket(plain, server_hostname=node.ip) as s:
            if ending != "close":
                s.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            s.sendall(data[:len(data) // 2] if ending == "half" else data)
            if ending == "answer":
                return s.recv(2000)[9:12].decode() or None
            time.sleep(rng.choice([0, 0.001, 0.005, 0.02, 0.1, 0.3]) * rng.random())
        return None

    def disturb(self, rng, what):
        """Takes something away that requests are using, and puts it back."""
        at, name = rng.randrange(2), rng.choice(list(self.jobs))
        node = self.nodes[at]

        def call(method, path, body=None):
            def served():
                answer = self.admin.http(method, path, body, at=at)
                return answer if answer.status < 500 else None
            answer = wait_until(f"{method} {path} is served", served, 30, 0.1)
            time.sleep(0.2)  # the clients go on meanwhile
            return answer

        if what == "reload":
            node.reload()
        elif what == "drain":
            call("POST", f"/v1/nodes/n{at}/drain", {})
            call("POST", f"/v1/nodes/n{at}/drain", {"draining": False})
        elif what == "delete a job":
            call("DELETE", f"/v1/jobs/{name}")
            call("PUT", f"/v1/jobs/{name}", self.jobs[name])
        elif what == "pause a job":
            call("POST", f"/v1/jobs/{name}/pause")
            call("POST", f"/v1/jobs/{name}/resume")
        elif what == "delete the image":
            call("DELETE", "/v1/images/t-img")
            call("POST", "/v1/images/prune")
            self.push_again()
        elif what == "delete the secret":
            call("DELETE", "/v1/secrets/t-secret")
            call("PUT", "/v1/secrets/t-secret", "s")
        elif what == "delete the quota":
            call("DELETE", "/v1/quotas/t-")
            call("PUT", "/v1/quotas/t-", {"runs": 4, "queued": 60})
        elif what == "revoke a token":
            call("DELETE", "/v1/tokens/spare")
            made = call("POST", "/v1/tokens", {"name": "spare", "scopes": ["admin"]})
            self.spare_token = made.json().get("token", self.spare_token)
        elif what == "kill an agent process":
            pid = node.agent_pid()
            os.kill(pid, signal.SIGKILL)
            wait_until("the launcher starts another", lambda: node.agent_pid() not in (pid, None))
            tls_ready(node, node.tls)
        else:
            assert what == "restart a node"
            assert node.stop(60) == 0, node.log()[-4000:]
            tls_ready(node.start(wait=False), node.tls)

    def push_again(self):
        wait_until("the image is pushed", lambda: self.tenant.cli(
            "push", self.cluster.directory / "image.tar", check=False).returncode == 0, 30, 0.2)


DISTURBANCES = ["reload", "drain", "delete a job", "delete a job", "pause a job",
                "delete the image", "delete the secret", "delete the quota", "revoke a token",
                "kill an agent process", "restart a node"]


def client(scene, rng, stop, counts):
    """Goes through all kinds of request again and again. counts: {(kind, outcome): how often}."""
    kinds = list(scene.requests(rng))
    while True:
        for kind in rng.sample(kinds, len(kinds)):
            if stop.is_set():
                return
            ending = rng.choice(["reset", "reset", "close", "half", "answer", "answer"])
            try:
                status = scene.send(rng, scene.requests(rng)[kind], ending)
                counts[kind, status[0] + "xx" if status else "hung up"] += 1
            except GONE:
                counts[kind, "no connection"] += 1
                time.sleep(0.05)


@pytest.fixture
def scene(tmp_path):
    with http.server.HTTPServer(("127.0.0.1", 0), Receiver) as receiver, \
            Cluster(tmp_path, 2, iron__network="none", callbacks__allow_private="yes",
                    node__slots=3, sandbox__grace="1s") as cluster:
        threading.Thread(target=receiver.serve_forever, daemon=True).start()
        yield Scene(cluster, f"http://127.0.0.1:{receiver.server_port}/")
        receiver.shutdown()
        for node in cluster.nodes:  # pytest shows it when the test has failed
            print(*[x for x in node.log().splitlines() if " audit: " not in x][-60:], sep="\n")


@pytest.mark.timeout(300 * int(os.environ.get("HANGUPS_ROUNDS", 1)))
def test_no_agent_process_crashes_when_clients_hang_up(scene):
    seed = int(os.environ.get("HANGUPS_SEED", time.time()))
    print(f"HANGUPS_SEED={seed}")
    rng, stop = random.Random(seed), threading.Event()
    kinds = list(scene.requests(rng))
    counts = [collections.Counter() for _ in range(CLIENTS)]

    def total(kind, outcome):
        return sum(c[kind, outcome] for c in counts)

    def missing():
        """What has not been exercised yet."""
        scene.learn_ids()
        return [f"{kind}: {outcome}" for kind in kinds
                for outcome, least in (("hung up", 10), ("2xx", 1))
                if total(kind, outcome) < least] + \
            [f"no {kind}" for kind, ids in scene.seen.items() if not ids]

    with concurrent.futures.ThreadPoolExecutor(CLIENTS) as pool:
        clients = [pool.submit(client, scene, random.Random(rng.random()), stop, c) for c in counts]
        try:
            for _ in range(int(os.environ.get("HANGUPS_ROUNDS", 1))):
                for what in rng.sample(DISTURBANCES, len(DISTURBANCES)):
                    scene.learn_ids()
                    scene.disturb(rng, what)
            wait_until("every kind of request was both cut off and served",
                       lambda: any(c.done() for c in clients) or not missing(), 60, 0.2)
        finally:
            stop.set()
            print(sorted(sum(counts, collections.Counter()).items()))
            print("missing:", missing())
        for c in clients:
            c.result()

    # Both nodes still work. Closing them looks for crashes in their logs.
    for at in range(2):
        scene.admin.apply(f"last-{at}", image=IMAGE, command=["cat"], require=[f"node.name=n{at}"])
        run = scene.admin.submit(f"last-{at}", b"still here", at=at)
        assert scene.admin.ended(run, at)["state"] == "succeeded"
        assert scene.admin.http("GET", f"/v1/runs/{run}/output", at=at).body == b"still here"
