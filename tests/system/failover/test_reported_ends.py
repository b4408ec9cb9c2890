"""A client that has seen a run's success gets that success's output, although the owner dies."""
import time

import pytest

from faults import shell
from python_jobs import deploy
from test_replicas import copies

import agentjobs
from agentjobs import _runs
import tasks

LARGE = "x" * 2_000_000  # too large for a line of a batch's output


def test_a_record_shows_a_success_when_a_replica_has_it(make_cluster):
    cluster = make_cluster()
    owner, others = cluster["alpha"], [cluster["beta"], cluster["gamma"]]
    document = shell("head -c 200000 /dev/zero", require=["node.name=alpha"])
    wait = {"Prefer": "wait=30"}
    for turn in range(10):
        began = time.monotonic()
        run = owner.http("POST", "/v1/runs", document, wait if turn % 2 else {}).json()
        if run["state"] != "succeeded":
            run = owner.http("GET", f"/v1/runs/{run['id']}", None, wait).json()
        has_given_up = time.monotonic() - began > 1  # the owner's limit for a slow replica node
        replicas = [copies(node).get(run["id"], {}).get("state") for node in others]
        assert run["state"] == "succeeded"
        assert "succeeded" in replicas or has_given_up


@pytest.fixture(scope="module")
def client(shared_node, tmp_path_factory):
    deploy(shared_node, tmp_path_factory.mktemp("code"))
    with agentjobs.Client(shared_node.addr) as client:
        yield client


def empty_outputs(monkeypatch, count):
    """The next outputs are those of a successor that has no end, and has queued the run again."""
    output, left = _runs.fetch_written_output, [b""] * count
    monkeypatch.setattr(_runs, "fetch_written_output",
                        lambda run: left.pop() if left else output(run))
    return left


def test_result_waits_again(client, monkeypatch):
    left = empty_outputs(monkeypatch, 1)
    assert client.job("py").submit(7).result() == 7 and not left


def test_result_reports_an_output_that_stays_incomplete(client, monkeypatch):
    empty_outputs(monkeypatch, 100)
    with pytest.raises(agentjobs.Error, match="0 bytes of output instead of 1"):
        client.job("py").submit(7).result()


def test_an_executor_submits_again(client, monkeypatch):
    with agentjobs.Executor("py", client=client) as executor:
        left = empty_outputs(monkeypatch, 1)
        assert executor.submit(tasks.square, 3).result() == 9 and not left
        left = empty_outputs(monkeypatch, 1)
        assert list(executor.map(str.__mul__, "xx", [len(LARGE)] * 2)) == [LARGE] * 2 and not left
