"""Jobs that repeat their payload, and what has to be read back of their runs, wherever a node keeps
the bytes (test_small_runs.py, upgrade.py)."""
import random
import re

import faults
from conftest import wait_until
from worker_jobs import image_on

KIB = 1024
LIMIT = 32 * KIB  # of a payload in the store; and of output and log together
# Output and log share the limit with a few bytes of the node's own, so some sizes lie just below.
SIZES = (0, 1, LIMIT // 2 - 256, LIMIT // 2, LIMIT - 512, LIMIT - 1, LIMIT, LIMIT + 1, 100 * KIB)
KINDS = ("plain", "worker")
LINE = b"a line\n"
STAMP = re.compile(rb"^\d{4}-\d\d-\d\dT[\d:.]+Z ", re.MULTILINE)

# Both programs log LINE, or with LOG_PAYLOAD the payload; wait for SLEEP seconds; and answer with
# the payload. With FAIL_FIRST a run's first attempt puts "first" before both, and fails.
PLAIN = """
cat > /tmp/payload
[ "$FAIL_FIRST.$AGENT_ATTEMPT" = 1.1 ] && first=first
printf "$first" >&2
if [ "$LOG_PAYLOAD" ]; then cat /tmp/payload; else echo a line; fi >&2
[ -z "$SLEEP" ] || sleep $SLEEP
printf "$first"
cat /tmp/payload
[ -z "$first" ]
"""
WORKER = """
import http.client, json, os, sys, time
api = http.client.HTTPConnection(os.environ["AWS_LAMBDA_RUNTIME_API"])
path = "/2018-06-01/runtime/invocation/"
seen = set()
while True:
    api.request("GET", path + "next")
    r = api.getresponse()
    payload, run = r.read(), r.headers["Lambda-Runtime-Aws-Request-Id"]
    payload = b"" if payload == b"{}" else payload  # what a worker gets for an empty payload
    first = b"first" if "FAIL_FIRST" in os.environ and payload not in seen else b""
    seen.add(payload)
    sys.stderr.buffer.write(first + (payload if "LOG_PAYLOAD" in os.environ else b"a line\\n"))
    sys.stderr.flush()
    time.sleep(float(os.environ.get("SLEEP", 0)))
    if first:
        api.request("POST", path + run + "/error", json.dumps({"errorType": "First"}))
    else:
        api.request("POST", path + run + "/response", payload)
    api.getresponse().read()
"""


def put(nodes, name, kind, env=None, **fields):
    """Applies a job of that kind at the first node, and returns its name when all nodes have it. A
    single worker takes all runs of the job at a node, so it knows a payload that comes again."""
    if kind == "worker":
        image, *_ = [image_on(node, "loop") for node in nodes]
        document = {"image": image, "command": ["python3", "-c", WORKER], "worker": "lambda",
                    "memory": "64MiB"}
    else:
        document = faults.shell(PLAIN)
    faults.put_job(nodes[0], name, {**document, "env": env or {}, **fields})
    wait_until(f"every node knows '{name}'",
               lambda: all(n.http("GET", f"/v1/jobs/{name}").status == 200 for n in nodes))
    return name


def payload_of(size, seed=""):
    """Bytes of all values, line ends among them."""
    return random.Random(f"{size} {seed}").randbytes(size)


def read(node, run, what, status=200, **headers):
    r = node.http("GET", f"/v1/runs/{run}/{what}", headers=headers)
    assert r.status == status, (run, what, r.status, r.body[:300])
    return r.body


def same(got, expected, *what):
    """Says where they differ; pytest takes minutes to compare 100 KiB."""
    if got != expected:
        at = next((i for i, (a, b) in enumerate(zip(got, expected)) if a != b),
                  min(len(got), len(expected)))
        raise AssertionError(f"{what}: {len(got)} bytes instead of {len(expected)}; from byte {at} "
                             f"on {got[at:at + 40]!r} instead of {expected[at:at + 40]!r}")


def assert_bytes(node, run, what, expected):
    """The whole of a payload or an output, and ranges of it."""
    same(read(node, run, what), expected, run, what)
    size = len(expected)
    if size > 0:
        for text, part in (("0-0", expected[:1]), (f"{size // 2}-", expected[size // 2:]),
                           ("-1", expected[-1:])):
            same(read(node, run, what, 206, Range=f"bytes={text}"), part, run, what, text)
        read(node, run, what, 416, Range=f"bytes={size}-")


def assert_log(node, run, log, output, attempt=""):
    """The log in each of its forms. The log was written before the output."""
    def form(query):
        return read(node, run, f"logs?{query}" + (attempt and f"&attempt={attempt}"))
    same(form("stream=stderr"), log, run, "log")
    same(form("follow=1"), log, run, "followed log")
    same(form("stream=stdout"), output, run, "stdout as a log")
    same(form("tail=2"), b"".join(re.findall(rb"[^\n]*\n|[^\n]+", log)[-2:]), run, "tail")
    timed, stamps = STAMP.subn(b"", form("times=1"))
    same(timed, log, run, "log with times")
    assert stamps == len(re.findall(rb"[^\n]*\n|[^\n]+", log))
    # Streams that were written within the same moment come in either order.
    same(bytes(sorted(form("stream=both"))), bytes(sorted(log + output)), run, "both streams")


class Runs:
    """Runs of both kinds at all sizes, with a line or with the payload as their log."""

    def __init__(self, nodes, name, sizes=SIZES, kinds=KINDS, **fields):
        self.owner, self.sizes = nodes[0], sizes
        self.jobs = {put(nodes, f"{name}-{kind}-{len(env)}", kind, env, **fields): bool(env)
                     for kind in kinds for env in ({}, {"LOG_PAYLOAD": "1"})}
        self.expected = {}  # {run: (payload, log)}

    def submit(self):
        for job, logs_payload in self.jobs.items():
            for size in self.sizes:
                payload = payload_of(size, job)
                run = faults.trigger(self.owner, job, payload)
                self.expected[run] = payload, payload if logs_payload else LINE
        return self

    def tell(self, node, verb):
        """verb: pause or resume."""
        for job in self.jobs:
            assert node.http("POST", f"/v1/jobs/{job}/{verb}").status == 200
        return self

    def wait(self, node):
        for run in self.expected:
            record = node.wait_run(run)
            assert record["state"] == "succeeded", record
        return self

    def assert_whole(self, node, payloads=True):
        """payloads: the node that accepted the runs is there; no other one has to keep these."""
        for run, (payload, log) in self.expected.items():
            if payloads:
                assert_bytes(node, run, "payload", payload)
            assert_bytes(node, run, "output", payload)
            assert_log(node, run, log, payload)
