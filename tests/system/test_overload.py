"""Ten times as much as a node can do, and jobs that behave badly: what is accepted is served as
ever, the rest is told when to come again, and neighbours notice little.

Latencies are compared with the same node's own while it is calm; the machine may be busy."""
import bisect
import collections
import contextlib
import http.client
import http.server
import json
import statistics
import threading
import time
import types

import pytest

import faults
import patience
from conftest import ENDED, SAN, Node, wait_for
from faults import shell, trigger
from test_limits import MIB, rss


class Client(threading.Thread):
    """Submits over one kept-alive connection at a rate, whatever the answers are."""

    def __init__(self, node, job, per_second, over):
        super().__init__(daemon=True)
        self.node, self.job, self.every, self.over = node, job, 1 / per_second, over
        self.answers, self.took, self.runs, self.bad = collections.Counter(), [], [], []

    def run(self):
        c = http.client.HTTPConnection("127.0.0.1", self.node.port, timeout=20)
        due = time.monotonic()
        while not self.over.is_set():
            due += self.every
            time.sleep(max(0, due - time.monotonic()))
            start = time.monotonic()
            c.request("POST", f"/v1/jobs/{self.job}/runs", b"payload")
            r = c.getresponse()
            body = r.read()
            self.answers[r.status] += 1
            if r.status == 202:
                self.took.append((start, time.monotonic() - start))
                self.runs.append(http_id(body))
            elif r.status not in (429, 503) or int(r.headers["Retry-After"]) < 1:
                self.bad.append((r.status, body[:200]))
        c.close()


def http_id(body):
    return body.split(b'"id":"', 1)[1][:26].decode()


def load(node, job, clients, per_second, seconds):
    over = threading.Event()
    made = [Client(node, job, per_second / clients, over) for _ in range(clients)]
    for c in made:
        c.start()
    time.sleep(seconds)
    over.set()
    for c in made:
        c.join(30)
    bad = [b for c in made for b in c.bad]
    assert not bad, bad[:3]
    return made


def seconds_of(client):
    return [t for _, t in client.took]


def turns(node, runs, others=()):
    """How many began while each of the runs waited for its turn, whatever time that took."""
    records = [node.wait_run(r) for r in runs]
    assert {r["state"] for r in records} == {"succeeded"}, records[0]
    begun = sorted(r["started_at"] for r in [*records, *map(node.run, others)] if r["started_at"])
    return [bisect.bisect_left(begun, r["started_at"]) - bisect.bisect(begun, r["created_at"])
            for r in records]


@pytest.fixture(scope="module")
def overloaded(nothing_left, image_tar):
    """What was measured while a node got ten times as many runs as it can do."""
    with contextlib.closing(Node(node__slots=2, store__max_queued=40)) as node:
        node.start().cli("push", image_tar)
        return overload(node)


def overload(node):
    faults.put_job(node, "work", shell("sleep 0.1"))
    node.wait_run(trigger(node, "work"))
    calm = load(node, "work", 1, 8, 4)[0]
    turns(node, calm.runs)
    before = most = rss(node)
    clients = []
    loading = threading.Thread(target=lambda: clients.extend(load(node, "work", 8, 200, 10)))
    loading.start()
    while loading.is_alive():
        most = max(most, rss(node))
        time.sleep(0.1)
    answers = sum((c.answers for c in clients), collections.Counter())
    accepted = [r for c in clients for r in c.runs]
    took = sorted(t for c in clients for t in seconds_of(c))
    waited = max(turns(node, accepted))
    # Noise of the machine is in some of them; what the node adds is in all.
    quiet, loud = statistics.median(seconds_of(calm)), took[len(took) // 4]
    print(f"answers {dict(answers)}; accepted in {quiet * 1e3:.1f} ms when calm, "
          f"{loud * 1e3:.1f} ms at ten times the capacity; waited for {waited} others at most; "
          f"the agent process grew by {(most - before) / MIB:.1f} MiB")
    return types.SimpleNamespace(answers=answers, quiet=quiet, loud=loud, waited=waited,
                                 grown=most - before)


def test_ten_times_the_capacity(overloaded):
    answers = overloaded.answers
    assert set(answers) <= {202, 429, 503} and answers[202] >= 60
    assert answers[503] + answers[429] > 40, answers
    assert overloaded.waited <= 50  # no longer than what the queue holds
    assert SAN or overloaded.grown <= 16 * MIB


@pytest.mark.speed
def test_an_overloaded_node_accepts_as_fast_as_ever(overloaded):
    assert overloaded.loud <= max(5 * overloaded.quiet, 0.02)


def one_by_one(node, job, n):
    """Their ids, and how long each took from its submit to its end."""
    runs, took = [], []
    for _ in range(n):
        start = patience.clock()
        r = node.http("POST", f"/v1/jobs/{job}/runs")
        assert r.status == 202, r.body
        run = r.json()["id"]
        r = node.http("GET", f"/v1/runs/{run}")
        while r.json()["state"] not in ENDED:
            time.sleep(0.01)
            r = node.http("GET", f"/v1/runs/{run}")
        assert r.json()["state"] == "succeeded", r.body
        runs.append(run)
        took.append(patience.clock() - start)
    return runs, took


def test_a_noisy_job_starves_nobody(node_with_image):
    """It may fill its share of the queue, not the queue; and turns go round."""
    node = node_with_image(node__slots=2, store__max_queued=80, sandbox__grace="100ms")
    faults.put_job(node, "noisy", shell("sleep 0.2"))
    faults.put_job(node, "other", shell("sleep 0.02"))
    over = threading.Event()
    noisy = [Client(node, "noisy", 50, over) for _ in range(3)]
    for c in noisy:
        c.start()
    wait_for(lambda: sum(c.answers[429] for c in noisy) > 20)
    beside, _ = one_by_one(node, "other", 12)
    over.set()
    for c in noisy:
        c.join(30)
    waited = turns(node, beside, [r for c in noisy for r in c.runs])
    print(f"beside a job that fills its share of the queue each waited for so many: {waited}")
    # A turn or two of the noisy one's, not its queue of seventy.
    assert statistics.median(waited) <= 4 and max(waited) <= 12, waited


ABUSES = {
    "cpu": "while :; do :; done",
    "memory": "while :; do tail /dev/zero; done",
    "pids": "f() { f | f & f; }; f; while :; do sleep 1 & done",
    "log": "while :; do seq 1 100000 >&2; done",
    "disk": "while :; do dd if=/dev/zero of=/tmp/x bs=1M count=4000; rm -f /tmp/x; done",
    "inodes": "i=0; while :; do mkdir -p /tmp/$((i += 1)); done",
}


@pytest.mark.parametrize("abuse", ABUSES)
def test_neighbours_of_an_abuser(node_with_image, abuse):
    node = node_with_image(node__slots=3, sandbox__grace="100ms")
    faults.put_job(node, "other", shell("true"))
    faults.put_job(node, "abuse", shell(ABUSES[abuse] + " 2>/dev/null" * (abuse != "log"),
                                        memory="64MiB", timeout="60s"))
    one_by_one(node, "other", 2)

    def asked(n):
        out = []
        for _ in range(n):
            start = patience.clock()
            assert node.http("GET", "/healthz").status == 200
            out.append(patience.clock() - start)
        return statistics.median(out)
    calm, calm_run = asked(60), statistics.median(one_by_one(node, "other", 8)[1])
    agent, before = node.agent_pid(), rss(node)
    bad = [trigger(node, "abuse") for _ in range(2)]
    wait_for(lambda: all(node.run(r)["state"] != "queued" for r in bad))
    time.sleep(0.5)
    loud, loud_run = asked(60), statistics.median(one_by_one(node, "other", 8)[1])
    for run in bad:
        node.http("POST", f"/v1/runs/{run}/cancel")
    assert {node.wait_run(r)["state"] for r in bad} <= {"cancelled", "failed"}
    print(f"{abuse}: an answer {calm * 1e3:.2f}, then {loud * 1e3:.2f} ms; a run to its end "
          f"{calm_run * 1e3:.0f}, then {loud_run * 1e3:.0f} ms")
    assert node.agent_pid() == agent and (SAN or rss(node) - before <= 16 * MIB)
    assert loud <= max(5 * calm, 0.05), (calm, loud)
    assert loud_run <= max(5 * calm_run, 0.6), (calm_run, loud_run)


class Trickle(http.server.BaseHTTPRequestHandler):
    """A registry whose manifest never ends."""

    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Length", "1000")
        self.end_headers()
        try:
            while not self.server.over.wait(0.5):
                self.wfile.write(b" ")
        except OSError:
            pass

    do_HEAD = do_GET

    def log_message(self, *args):
        pass


def test_more_submits_at_a_time_than_are_kept(make_node):
    """Events set off runs whose image is always about to come: each waits for its answer. Whoever
    comes when 65,536 do is told to come again."""
    jobs, batch = 10, 100
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Trickle) as far:
        far.daemon_threads, far.over = True, threading.Event()
        threading.Thread(target=far.serve_forever, daemon=True).start()
        node = make_node(registry__upstreams=f"far=http://127.0.0.1:{far.server_port}")
        for i in range(jobs):
            faults.put_job(node, f"on-{i}", {
                "image": "far/away:1", "triggers": {"events": [{"name": "any", "type": "t"}]}})
        agent = node.agent_pid()

        def post(k):
            events = [{"specversion": "1.0", "id": f"{k}-{i}", "source": "s", "type": "t"}
                      for i in range(batch)]
            try:
                node.http("POST", "/v1/events", json.dumps(events).encode(),
                          {"Content-Type": "application/cloudevents-batch+json"}, timeout=60)
            except (OSError, http.client.HTTPException):
                pass  # the node has stopped
        posts = [threading.Thread(target=post, args=(k,), daemon=True)
                 for k in range(65536 // (jobs * batch) + 5)]
        for p in posts:
            p.start()

        def refused():
            """one more is refused"""
            assert node.agent_pid() == agent, node.log()[-1000:]
            try:
                return node.http("POST", "/v1/jobs/on-0/runs", b"", timeout=1)
            except TimeoutError:
                return None  # it waits, too
        r = wait_for(refused, 60, 0.2)
        assert (r.status, r.json()["code"]) == (503, "queue_full"), r.body
        assert int(r.headers["Retry-After"]) >= 1
        assert node.agent_pid() == agent
        node.kill()
        far.over.set()
        far.shutdown()
