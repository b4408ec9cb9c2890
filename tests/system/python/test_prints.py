"""What Python prints into a log can be read at once, and its lines in a result do not mix."""
import contextlib

import pytest

from conftest import Node, wait_until
from faults import put_job
from python_image import PYTHON
from python_jobs import deploy

SCRIPT = """import agentjobs, json, os, sys, time
def handle(end):
    print("step", end, file=sys.stdout if "AGENT_WORKER_ID" in os.environ else sys.stderr)
    os.kill(os.getpid(), 9) if end == "kill" else time.sleep(3600)
agentjobs.serve(handle) if "AGENT_WORKER_ID" in os.environ else handle(json.load(sys.stdin))"""


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with contextlib.closing(Node()) as node:
        deploy(node.start(), tmp_path_factory.mktemp("code"))
        yield node


@pytest.mark.parametrize("fields", [{}, {"worker": "lambda"}], ids=["plain", "worker"])
def test_prints_are_live_and_survive(node, fields):
    def read_prints(run):
        return node.http("GET", f"/v1/runs/{run}/logs").body

    def print_before_timeout():
        """On a busy machine Python may need longer than the timeout to start."""
        run = node.submit("j", "-d", '"timeout"', "-t", f"{next(timeouts)}s")
        assert node.wait_run(run)["state"] == "timed_out"
        return read_prints(run)
    put_job(node, "j", {"image": node.http("GET", "/v1/jobs/py").json()["image"],
                        "command": [PYTHON, "-c", SCRIPT], **fields})
    assert read_prints(node.wait_run(node.submit("j", "-d", '"kill"'))["id"]) == b"step kill\n"
    run = node.submit("j", "-d", '"live"')
    wait_until("the print is visible", lambda: read_prints(run) == b"step live\n")
    node.cli("cancel", run)
    timeouts = iter((1, 15))
    assert (print_before_timeout() or print_before_timeout()) == b"step timeout\n"


ROWS = """import os
for child in range(4):
    if os.fork() == 0:
        for row in range(2000):
            print(child, row, flush=True)
        os._exit(0)
for child in range(4):
    os.wait()"""


def test_the_lines_of_parallel_processes_do_not_mix(node):
    put_job(node, "rows", {"image": node.http("GET", "/v1/jobs/py").json()["image"],
                           "command": [PYTHON, "-c", ROWS]})
    lines = node.cli("submit", "--wait", "rows").stdout.decode().splitlines()
    assert set(lines) == {f"{child} {row}" for child in range(4) for row in range(2000)}
