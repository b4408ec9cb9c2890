"""A handler finds its run's variables, and a future names its run."""
import contextlib
import datetime

import pytest

from conftest import Node
from python_jobs import deploy
from test_executor_mark import put_script

import agentjobs
from agentjobs import _context, _mark

SERVE = "import agentjobs, os; agentjobs.serve(lambda event: dict(os.environ), pickles=True)"
READ_ID = "__import__('os').getenv('AGENT_RUN_ID')"
TRIGGERS = {"schedules": [{"name": "yearly", "cron": "0 5 1 3 *"}]}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with contextlib.closing(Node(node__slots=2)) as node:
        deploy(node.start(), tmp_path_factory.mktemp("code"))
        put_script(node, "env", SERVE, worker="lambda", concurrency=1, triggers=TRIGGERS,
                   env={"TRACEPARENT": "own"})
        yield node


@pytest.fixture
def client(node):
    with agentjobs.Client(node.addr) as client:
        yield client


def test_a_backfill_has_its_day_and_the_next_call_has_not(node, client):
    run = node.cli("trigger", "fire", "env/yearly", "--at", "2026-03-01T05:00").stdout.decode()
    fired = client.run(run.strip()).result()
    assert fired["AGENT_SCHEDULED_AT"] == "2026-03-01T05:00:00.000000Z"
    assert (fired["AGENT_RUN_ID"], fired["AGENT_TRIGGER"]) == (run.strip(), "schedule")
    run = client.job("env").submit(timeout="90s")
    plain = run.result()
    assert plain["AGENT_WORKER_ID"] == fired["AGENT_WORKER_ID"]
    assert set(fired) - set(plain) == {"AGENT_SCHEDULED_AT", "AGENT_TRIGGER_NAME"}
    assert [plain[f"AGENT_{name}"] for name in ("RUN_ID", "PIPELINE_ID", "ATTEMPT", "TRIGGER")] == \
        [run.id, run.id, "1", "api"]
    deadline, started = (datetime.datetime.fromisoformat(text.removesuffix("Z"))
                         for text in (plain["AGENT_DEADLINE"], run.record()["started_at"]))
    assert round((deadline - started).total_seconds() / 90) == 1


def test_a_trace_is_passed_on_but_no_mark(node, client):
    trace = {**_mark.build_headers(), "tracestate": "a=b", "Content-Type": "a/b"}
    traced = client.run(node.http("POST", "/v1/jobs/env/runs", b"1", trace).json()["id"]).result()
    assert traced["TRACESTATE"] == "a=b" and traced["TRACEPARENT"] != "own"
    with agentjobs.Executor("env", client) as executor:
        marked = executor.submit(eval, "dict(__import__('os').environ)").result()
    assert "AGENT_RUN_ID" in marked and marked["TRACEPARENT"] == "own"
    assert not {"TRACESTATE", "AGENT_PAYLOAD_TYPE"} & set(marked)


def test_a_lambda_handler_gets_a_context(node, client):
    put_script(node, "two", """import agentjobs
def handle(event, context, optional=7):
    return [context.client_context.custom["AGENT_RUN_ID"], context.function_name, optional,
            0 < context.get_remaining_time_in_millis() <= 90_000]
agentjobs.serve(handle)""", worker="lambda", timeout="90s")
    run = client.job("two").submit()
    assert run.result() == [run.id, "two", 7, True]
    assert list(map(_context.takes_lambda_context, (
        sum, lambda event, optional=1: 0, client.job, client._transport.send))) == [0, 0, 0, 1]


@pytest.mark.parametrize("count", [1, 3], ids=["alone", "batch"])
def test_a_future_names_its_run(client, count):
    with agentjobs.Executor("py", client, max_workers=1) as executor:
        with executor._dispatcher._lock:  # so that these are one batch
            futures = [executor.submit(eval, f"print({n}) or {READ_ID}")
                       for n in range(count)]
            assert futures[0].run is None
    for n, future in enumerate(futures):
        assert future.run.id == future.result() == future.run.result()
        assert future.run.logs() == f"{n}\n" and future.run.id in repr(future)
    refused = agentjobs.Executor("none", client).submit(abs, 1)
    assert refused.exception().code == "unknown_job" and refused.run is None
