"""What Python prints can be read at once, survives a timeout or a kill, and does not mix."""
import contextlib

import pytest

from conftest import Node, wait_until
from faults import put_job
from python_image import PYTHON
from python_jobs import deploy

SCRIPT = """import agentjobs, json, os, sys, time
def handle(end):
    print("step", end)
    os.kill(os.getpid(), 9) if end == "kill" else time.sleep(3600)
agentjobs.serve(handle) if "AGENT_WORKER_ID" in os.environ else handle(json.load(sys.stdin))"""


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with contextlib.closing(Node()) as node:
        deploy(node.start(), tmp_path_factory.mktemp("code"))
        yield node


@pytest.mark.parametrize("fields, stream", [({}, "output"), ({"worker": "lambda"}, "logs")],
                         ids=["plain", "worker"])
def test_prints_are_live_and_survive(node, fields, stream):
    def read_prints(run):
        return node.http("GET", f"/v1/runs/{run}/{stream}").body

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


# As in `with multiprocessing.Pool()`, the children are killed after their last line.
ROWS = """import os
for child in range(4):
    if os.fork() == 0:
        for i in range(child, 8000, 4):
            print(i, "x" * 50)
        os.kill(os.getpid(), 15)
for child in range(4):
    os.wait()"""


def run_python(node, script, **fields):
    put_job(node, "rows", {"image": node.http("GET", "/v1/jobs/py").json()["image"],
                           "command": [PYTHON, "-c", script], **fields})
    return node.cli("submit", "--wait", "rows").stdout.decode()


def test_the_lines_of_a_pool_are_whole_and_complete(node):
    assert sorted(run_python(node, ROWS).splitlines()) == sorted(
        f"{i} {'x' * 50}" for i in range(8000))


def test_a_job_keeps_its_own_path_and_sitecustomize(node):
    script = """import os, subprocess, sys
open("/tmp/sitecustomize.py", "w").write("print('own')")
open("/tmp/mine.py", "w").write("import sys; print(sys.stdout.line_buffering, sys.path[1])")
subprocess.run([sys.executable, "-c", "import mine"],
               env={"PYTHONPATH": ":".join(reversed(os.environ["PYTHONPATH"].split(":")))})"""
    assert run_python(node, script, env={"PYTHONPATH": "/tmp"}) == "own\nTrue /tmp\n"


def test_a_job_can_choose_the_buffering(node):
    script = "import os, sys; print(sys.stdout.line_buffering, 'PYTHONPATH' in os.environ)"
    assert run_python(node, script, env={"PYTHONUNBUFFERED": ""}) == "False False\n"
