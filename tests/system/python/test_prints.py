"""What Python prints can be read at once, and survives a timeout or a kill."""
import contextlib

import pytest

import lab_image
from conftest import Node, wait_until
from faults import put_job, shell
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


@pytest.mark.parametrize("flag, fields, stream", [
    ("-c", {}, "output"), ("-c", {"worker": "lambda"}, "logs"),
    ("-Ec", {"worker": "lambda"}, "logs")], ids=["plain", "worker", "worker-without-variable"])
def test_prints_are_live_and_survive(node, flag, fields, stream):
    def read_prints(run):
        return node.http("GET", f"/v1/runs/{run}/{stream}").body

    def print_before_timeout():
        """On a busy machine Python may need longer than the timeout to start."""
        run = node.submit("j", "-d", '"timeout"', "-t", f"{next(timeouts)}s")
        assert node.wait_run(run)["state"] == "timed_out"
        return read_prints(run)
    put_job(node, "j", {"image": node.http("GET", "/v1/jobs/py").json()["image"],
                        "command": [PYTHON, flag, SCRIPT], **fields})
    assert read_prints(node.wait_run(node.submit("j", "-d", '"kill"'))["id"]) == b"step kill\n"
    run = node.submit("j", "-d", '"live"')
    wait_until("the print is visible", lambda: read_prints(run) == b"step live\n")
    node.cli("cancel", run)
    timeouts = iter((1, 15))
    assert (print_before_timeout() or print_before_timeout()) == b"step timeout\n"


def test_the_variable_of_an_image_or_a_job_wins(node):
    lab_image.push(node, "own:1", [lab_image.base_layer()], {"Env": ["PYTHONUNBUFFERED=0"]})
    for env, value in ({}, b"0"), ({"PYTHONUNBUFFERED": ""}, b""):
        put_job(node, "own", shell("cat /proc/$$/environ | tr '\\0' '\\n' | grep PYTHON",
                                   "own:1", env=env))
        assert node.cli("submit", "--wait", "own").stdout == b"PYTHONUNBUFFERED=%s\n" % value
