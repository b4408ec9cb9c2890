"""The package agentjobs with the previous release's package and nodes (`make upgrade`)."""
import contextlib
import itertools
import json
import subprocess
import sys

import pytest

import python_image
from cluster import await_formed
from conftest import TOP, Node, wait_until
from python_jobs import ENV, PATHS, SERVE
from releases import PREVIOUS, require_binary
from test_executor_mark import (  # noqa: F401 (a fixture, and tests that run with this `binary`)
    CALLS, ONLY_PICKLES, node, put_script, test_a_child_run_does_not_inherit_the_mark,
    test_a_customers_json_goes_to_the_handler, test_a_forwarded_trace_or_type_is_no_mark,
    test_a_retry_keeps_the_mark, test_an_executor_in_a_job_needs_no_callers,
    test_no_trigger_sets_or_inherits_the_mark)

import agentjobs


@pytest.fixture(scope="module")
def binary():
    return require_binary(PREVIOUS)


def run_client(entry, package, job):
    return subprocess.run([sys.executable, "-c", CALLS, job], capture_output=True, text=True, env={
        **ENV, "PYTHONPATH": f"{package}:{PATHS[1]}", "AGENT_ADDR": entry.addr})


def test_old_and_new_packages_on_both_sides(node, tmp_path):  # noqa: F811
    commit = (PREVIOUS.parent / "commit").read_text().strip()
    subprocess.run(["tar", "-xC", tmp_path], check=True, input=subprocess.check_output(
        ["git", "-C", TOP, "archive", f"{commit}:packaging/python"]))
    (tmp_path / "tasks.py").write_text((TOP / "tests/system/workers/tasks.py").read_text())
    (tmp_path / "job.json").write_text(json.dumps({
        "name": "old", "code": {"from": "python:3"}, "worker": "lambda",
        "command": [python_image.PYTHON, "-c", SERVE % True]}))
    node.cli("apply", "-f", tmp_path / "job.json")
    put_script(node, "old-pool", ONLY_PICKLES, like="old", worker="lambda")
    for package, job in itertools.product((tmp_path, PATHS[0]), ("old", "old-pool", "py", "pool")):
        p = run_client(node, package, job)
        if (package, job) == (tmp_path, "py"):
            assert p.returncode == 1 and "upgrade the client's agentjobs" in p.stderr
        else:
            assert p.stdout == "9 0 1 4\n", (package, job, p.stderr)
            assert p.stderr.count("may run other code") == (package != tmp_path and "old" in job)
    executor = agentjobs.Executor("old-pool", agentjobs.Client(node.addr), initializer=print)
    assert "another version of agentjobs" in str(executor.submit(abs, 1).exception())


def test_the_mark_passes_between_old_and_new_nodes(node):  # noqa: F811
    with contextlib.closing(Node(node__name="new",
                                 gossip__join=node.settings["gossip.listen"])) as new:
        await_formed([node, new.start()])
        for entry, executor in (node, new), (new, node):
            name = executor.settings["node.name"]
            put_script(node, f"on-{name}", SERVE % True, worker="lambda",
                       require=[f"node.name={name}"])
            wait_until("the entry node has the job",
                       lambda: entry.http("GET", f"/v1/jobs/on-{name}").status == 200)
            p = run_client(entry, PATHS[0], f"on-{name}")
            assert p.stdout == "9 0 1 4\n", p.stderr
