"""What the tests of workers share. workers/orders.py says what a payload can tell a worker."""
import contextlib
import itertools
import json
import os
import signal
import urllib.parse
import uuid
from datetime import datetime

import pytest

import faults
import lambda_images
from conftest import BUILD, ENDED, Node, wait_until

SLOTS = 4
JSON = {"Content-Type": "application/json"}
_numbers = itertools.count(1)


def image_on(node, kind):
    """The node gets each image once. The test is skipped where the image cannot be made."""
    pushed = vars(node).setdefault("worker_images", {})
    if kind not in pushed:
        try:
            pushed[kind] = lambda_images.push(node, kind, BUILD)
        except lambda_images.Unavailable as e:
            pushed[kind] = e
    if isinstance(pushed[kind], Exception):
        pytest.skip(f"no image of the kind '{kind}': {pushed[kind]}")
    return pushed[kind]


def seconds(text):
    return datetime.fromisoformat(text.replace("Z", "+00:00")).timestamp()


def as_uuid(ulid):
    value = 0
    for digit in ulid:
        value = value * 32 + "0123456789ABCDEFGHJKMNPQRSTVWXYZ".index(digit)
    return str(uuid.UUID(int=value))


def spec(**options):
    """The query that gives one run these options."""
    return "?" + urllib.parse.urlencode({"spec": json.dumps(options)})


def numbered(tag, count):
    """What the orders `tag` and `lines` print."""
    return "".join(f"{tag} {n}\n" for n in range(count))


def metric(node, name, **labels):
    """The sum of the series that have these labels."""
    lines = node.http("GET", "/metrics").body.decode().splitlines()
    return sum(float(line.rsplit(" ", 1)[1]) for line in lines
               if line.startswith((name + "{", name + " "))
               and all(f'{k}="{v}"' in line for k, v in labels.items()))


def await_pause(nodes, count=1):
    wait_until(f"{count} workers pause", lambda: len(faults.pausing(nodes)) >= count)


def finish(nodes, node, *runs):
    """Ends every pause until the runs have ended, since a run may be executed again."""
    def ended():
        for pid in faults.pausing(nodes):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)
        return all(node.http("GET", f"/v1/runs/{run}").json().get("state") in ENDED
                   for run in runs)
    wait_until("the runs have ended", ended, 40, 0.05)
    return [Run(node, node.run(run)) for run in runs]


def restart(node, kill):
    """The node comes back by its own launcher, or by a new start."""
    agent = node.agent_pid()
    kill(node)
    faults.await_death(agent)
    if node.process.poll() is None:
        node.wait_ready()
    else:
        node.start()


class Run(dict):
    """The record of a run that has ended."""

    def __init__(self, node, record):
        super().__init__(record)
        self.node = node

    @property
    def end(self):
        return self["state"], self["reason"], self["exit_code"]

    @property
    def worker(self):
        return self["worker"]["id"]

    @property
    def output(self):
        return faults.output(self.node, self["id"])

    @property
    def log(self):
        return faults.log_of(self.node, self["id"]).decode()

    @property
    def answer(self):
        assert self["state"] == "succeeded", (self, self.log, self.node.log()[-2000:])
        return json.loads(self.output)


class Job:
    """A job with a worker, under a name of its own. init: orders for the worker's start; worker:
    members beside `speaks`; the other words are members of the document."""

    def __init__(self, node, kind="python", init=None, worker=None, **fields):
        self.node, self.name = node, f"{kind}-{next(_numbers)}"
        speaks = "http" if kind == "http" else "lambda"
        self.document = {"image": image_on(node, kind), "memory": "128MiB", "grace": "1s",
                         "worker": {"speaks": speaks, **worker} if worker else speaks}
        if init:
            fields["env"] = {**fields.get("env", {}), "INIT": json.dumps(init)}
        self.apply(**fields)

    def apply(self, **fields):
        self.document.update(fields)
        faults.put_job(self.node, self.name, self.document)

    def post(self, payload, headers=None, query=""):
        return self.node.http("POST", f"/v1/jobs/{self.name}/runs{query}", payload,
                              {**JSON, **(headers or {})})

    def start(self, payload=None, head=None, query="", **orders):
        """It returns the id of a new run. head: headers of the request."""
        r = self.post(json.dumps(orders) if payload is None else payload, head, query)
        assert r.status == 202, r.body
        return r.json()["id"]

    def paused(self, **orders):
        """It returns the ids of a run and of its worker when the handler is in its pause."""
        before = len(faults.pausing([self.node]))
        run = self.start(pause=True, **orders)
        await_pause([self.node], before + 1)
        return run, self.worker_of(run)

    def worker_of(self, run):
        return wait_until("a worker has the run", lambda: [
            w["id"] for w in self.workers() if w["run"] == run and w["state"] == "busy"])[0]

    def result(self, run):
        """It waits until the run has ended and its worker has asked again or is gone, so that the
        next run finds that one idle however slow the machine is."""
        ended = Run(self.node, self.node.wait_run(run, 30))
        if ended.get("worker"):
            wait_until("the worker is done with the run", lambda: not any(
                w["id"] == ended.worker and w["state"] == "busy" and w["run"] in (run, None)
                for w in self.workers()))
        return ended

    def call(self, payload=None, head=None, query="", **orders):
        return self.result(self.start(payload, head, query, **orders))

    def runs(self):
        return self.node.http("GET", f"/v1/runs?job={self.name}&limit=1000").json()["runs"]

    def workers(self, ended=False):
        r = self.node.http("GET", f"/v1/workers?job={self.name}" + "&all=1" * ended)
        assert r.status == 200, r.body
        return r.json()["workers"]

    def await_worker(self, state, worker=None):
        """It returns the record of that worker, or of any, when it is in the state."""
        try:
            return wait_until(f"worker {worker or 'of the job'} is {state}", lambda: [
                w for w in self.workers(ended=True)
                if w["state"] == state and worker in (None, w["id"])])[0]
        except AssertionError as e:
            raise AssertionError(f"{e}\n{self.workers(True)}\n{self.node.log()[-2000:]}") from None

    def why_ended(self, worker):
        return self.await_worker("ended", worker)["reason"]

    def worker_log(self, worker):
        """Waits for the line that every handler begins with: no run's end waits for this log."""
        def log():
            r = self.node.http("GET", f"/v1/workers/{worker}/logs")
            assert r.status == 200, r.body
            return b"init\n" in r.body and r.body.decode()
        return wait_until("the worker's first line is written", log)

    def stop(self, worker):
        r = self.node.http("DELETE", f"/v1/workers/{worker}")
        assert r.status in (200, 202, 204), r.body

    def batch(self, payloads):
        """It returns the id of a batch with these orders."""
        r = self.node.http("POST", f"/v1/jobs/{self.name}/batches",
                           "".join(json.dumps(p) + "\n" for p in payloads),
                           {"Content-Type": "text/plain"})
        assert r.status == 202, r.body
        return r.json()["id"]

    def batch_answers(self, batch):
        path = f"/v1/batches/{batch}"
        wait_until("the batch has ended", lambda: self.node.http("GET", path).json()["ended_at"],
                   60, 0.1)
        record = self.node.http("GET", path).json()
        assert record["state"] == "succeeded", record
        r = self.node.http("GET", path + "/output", headers={"Accept": "application/x-ndjson"})
        return [json.loads(json.loads(line)["output"]) for line in r.body.splitlines()]

    def remove(self):
        """No pause and no worker of this job is left for the next test."""
        self.node.http("DELETE", f"/v1/jobs/{self.name}")
        for run in self.runs():
            if run["state"] not in ENDED:
                self.node.http("POST", f"/v1/runs/{run['id']}/cancel")

        def gone():
            left = self.workers()
            for w in left:
                self.node.http("DELETE", f"/v1/workers/{w['id']}")
            return not left
        wait_until("the job's workers are gone", gone)


@pytest.fixture(scope="module")
def host():
    """One node for the tests of a file that need no settings of their own."""
    node = Node(node__slots=SLOTS).start()
    yield node
    node.close()


@pytest.fixture
def job(host):
    """job(kind, ...) makes a Job on that node."""
    made = []

    def make(*args, **fields):
        made.append(Job(host, *args, **fields))
        return made[-1]
    yield make
    if host.process.poll() is not None:
        host.start()
    for each in made:
        each.remove()
