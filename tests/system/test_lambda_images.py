"""Images that were made for AWS Lambda: its variables and headers, and extensions."""
import json
import os

import pytest

import faults
import worker_jobs
from conftest import wait_until
from worker_jobs import as_uuid, finish, restart

pytestmark = pytest.mark.timeout(180)
host, job = worker_jobs.host, worker_jobs.job  # fixtures

ARN = "lambda-runtime-invoked-function-arn"
TRACE = "0af7651916cd43dd8448eb211c80319c"
FAILED = ("failed", "exit", 1)


def told(run):
    """What the extension had been told when the run read its file."""
    return [json.loads(line) for line in run.answer["read"].splitlines()]


def extended(job, worker=None, **orders):
    return job("extended", worker=worker, env={"EXTENSION": json.dumps(orders)})


def test_a_handler_with_a_boto3_client_starts_in_the_jobs_region(job):
    j = job("boto3", memory="256MiB")
    for env, region in (({}, "us-east-1"), ({"AWS_REGION": "eu-west-1"}, "eu-west-1")):
        j.apply(env=env)
        answer = j.call().answer
        assert (answer["region"], answer["arn"].split(":")[3]) == (region, region)


def test_all_that_names_a_region_follows_one_variable(job):
    j = job(env={"AWS_DEFAULT_REGION": "eu-west-1"})
    answer = j.call().answer
    assert (answer["env"]["AWS_REGION"], answer["headers"][ARN].split(":")[3]) == ("eu-west-1",) * 2
    assert answer["env"]["LAMBDA_TASK_ROOT"] == "/var/task"


def test_a_worker_is_told_the_limit_of_its_cgroup(job):
    """Also without `memory`: AWS's base images size the heap by the variable."""
    is_v1 = os.path.isdir("/sys/fs/cgroup/memory")
    file = "memory/memory.limit_in_bytes" if is_v1 else "memory.max"
    answer = job(memory=None).call(read=f"/sys/fs/cgroup/{file}").answer
    assert int(answer["env"]["AWS_LAMBDA_FUNCTION_MEMORY_SIZE"]) == int(answer["read"]) >> 20


def test_the_trace_header_carries_the_callers_trace(job):
    j = job()
    root = f"Root=1-{TRACE[:8]}-{TRACE[8:]}"
    answer = j.call(head={"traceparent": f"00-{TRACE}-b7ad6b7169203331-01"}).answer
    span = json.loads(answer["headers"]["lambda-runtime-client-context"])["custom"]["TRACEPARENT"]
    assert answer["headers"]["lambda-runtime-trace-id"] == f"{root};Parent={span[36:52]};Sampled=1"
    r = j.node.http("POST", f"/2015-03-31/functions/{j.name}/invocations", b"{}",
                    {"X-Amzn-Trace-Id": f"{root};Parent=b7ad6b7169203331;Sampled=0;Lineage=a:0"})
    said = r.json()["headers"]["lambda-runtime-trace-id"]
    assert said.startswith(root) and said.endswith("Sampled=0")


def test_the_client_context_is_ascii_and_says_when_it_is_not_whole(job):
    j = job(triggers={"events": [{"type": "org.example.ascii"}]})
    event = {"specversion": "1.0", "id": "1", "source": "/", "type": "org.example.ascii",
             "subject": "Müller \U0001f4c4.pdf", "long": "x" * 20_000, "longer": "ü" * 10_000}
    r = j.node.http("POST", "/v1/events", json.dumps(event),
                    {"Content-Type": "application/cloudevents+json"})
    header = j.result(r.json()["runs"][0]["id"]).answer["headers"]["lambda-runtime-client-context"]
    custom = json.loads(header)["custom"]
    assert header.isascii() and custom["CE_SUBJECT"] == event["subject"]
    assert "CE_LONG" not in custom and custom["AGENT_CONTEXT_TRUNCATED"] == "1"


def test_other_operations_of_lambda_are_refused_in_its_form(host):
    for method, path in (("POST", "/2021-11-15/functions/a/response-streaming-invocations"),
                         ("GET", "/2015-03-31/functions/"), ("GET", "/2016-08-19/account-settings"),
                         ("GET", "/2015-03-31/functions/a/invocations")):
        r = host.http(method, path)
        assert r.status in (404, 405)
        assert r.headers["X-Amzn-ErrorType"] == "UnknownOperationException"
        assert r.json()["Type"] == "User" and "only Invoke exists" in r.json()["message"]


# ---- extensions ----

def test_the_web_adapters_image_is_a_worker_and_a_function_url(job):
    j = job("adapter", triggers={"hooks": [{"name": "web", "verify": "none"}]},
            trigger_options={"hook/web": {"format": "function_url", "methods": ["GET", "POST"]}})
    first = j.call(n=7)
    assert (first.answer["n"], first.answer["path"]) == (7, "/events")
    assert first.answer["env"]["AWS_REGION"] == "ap-south-1"  # the image has AWS_DEFAULT_REGION
    url = f"/v1/hooks/{j.name}/web"
    answer = j.node.http("GET", url + "/items/a%20b?q=1", headers={"Cookie": "a=1; b=2"}).json()
    assert (answer["method"], answer["path"], answer["count"]) == ("GET", "/items/a%20b?q=1", 2)
    assert answer["headers"]["cookie"] == "a=1;b=2"
    r = j.node.http("POST", url, {"status": 302,
                                  "headers": {"Location": "/x", "Set-Cookie": "s=1"}})
    assert (r.status, r.headers["Location"]) == (302, url + "/x")
    assert r.headers["Set-Cookie"] == f"s=1; Path={url}"
    j.stop(first.worker)
    assert j.why_ended(first.worker) == "asked"


def test_an_extension_hears_of_each_payload_and_of_the_end(job):
    j = extended(job, slow=0.2)
    runs = [j.call(read="/tmp/told") for _ in range(3)]
    function, *events = told(runs[2])
    assert told(runs[0])[0] == function == {"functionName": j.name, "functionVersion": "1",
                                            "handler": "handler.py", "accountId": "0" * 12}
    assert len({run.worker for run in runs}) == 1
    assert [(e["eventType"], e["requestId"], e["invokedFunctionArn"]) for e in events[:2]] == [
        ("INVOKE", as_uuid(run["id"]), run.answer["headers"][ARN]) for run in runs[:2]]
    j.stop(runs[0].worker)
    ended = j.await_worker("ended", runs[0].worker)
    assert ended["reason"] == "asked" and not ended.get("detail")
    wait_until("it has flushed", lambda: "SHUTDOWN spindown" in j.worker_log(runs[0].worker))


def test_no_payload_waits_for_a_subscriber_to_telemetry(job):
    j = extended(job, telemetry=True)
    runs = [j.call(read="/tmp/told"), j.call(), j.call(read="/etc/hosts")]
    assert told(runs[0])[1] == [200, 200] and len({run.worker for run in runs}) == 1
    assert "127.0.0.1\tsandbox.localdomain" in runs[2].answer["read"]


@pytest.mark.parametrize("orders, detail", [
    ({"exit": 3}, "its extension 'watcher' ended with exit code 3"),
    ({"exit": 0, "on_invoke": True}, "its extension 'watcher' ended with exit code 0"),
    ({"init_error": "Extension.NoKey"}, "Extension.NoKey: no key"),
    ({"name": "other"}, "its extension 'watcher' did not register under that name")])
def test_a_run_says_what_is_wrong_with_an_extension(job, orders, detail):
    j = extended(job, {"init_timeout": "1s"} if "name" in orders else None, **orders)
    run = j.call(sleep=30)
    assert run.end == FAILED and run["detail"].startswith(detail), run
    assert run["attempt"] == 1


def test_extensions_start_beside_a_process_one(job):
    j = extended(job)
    j.apply(init=False)
    assert told(j.call(read="/tmp/told"))[0]["functionName"] == j.name


def test_extensions_can_be_left_out(job):
    assert extended(job, {"extensions": False}, exit=3).call().answer["files"] == []


def test_extensions_and_a_restart_of_the_agent(job):
    """The watcher asks again and misses no event. The adapter exits, and its run starts again."""
    watched, adapted = extended(job), job("adapter")
    watched.apply(env={"AWS_DEFAULT_REGION": "eu-west-1"})
    first = watched.call()
    run, _ = adapted.paused()
    restart(watched.node, faults.kill_agent)
    second, third = watched.call(), watched.call(read="/tmp/told")
    assert first.worker == second.worker == third.worker
    assert [e["requestId"] for e in told(third)[1:3]] == [as_uuid(r["id"]) for r in (first, second)]
    assert ":eu-west-1:" in third.answer["headers"][ARN]
    (again,) = finish([adapted.node], adapted.node, run)
    assert (again["state"], again["attempt"]) == ("succeeded", 2)
