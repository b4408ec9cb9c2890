"""Only an Executor's calls are unpickled."""
import contextlib
import json
import pathlib

import pytest

import lab_image
import python_image
from conftest import AGENT, ENDED, Node, wait_until
from faults import put_job, shell
from python_jobs import deploy

import agentjobs
import tasks
from agentjobs import _mark, _pickles

CODE = _pickles.PickledFunction(tasks.square).build_payload([(7,)], {})
CLIENT = "import cloudpickle, encodings.idna; agentjobs.Executor"
CALLS = """import agentjobs, sys, tasks
with agentjobs.Executor(sys.argv[1]) as executor:
    print(executor.submit(tasks.square, 3).result(), *executor.map(tasks.square, range(3)))"""
ONLY_PICKLES = "import agentjobs; agentjobs.serve(pickles=True)"
TRIGGERS = {"hooks": [{"name": "in", "verify": "none"}], "events": [{"type": "order"}],
            "schedules": [{"name": "yearly", "cron": "0 0 1 1 *"}],
            "sensors": [{"name": "never", "node": "load1", "when": "value < 0"}],
            "after": [{"job": "whole", "payload": "output"}, {"job": "lines", "each": "line"}]}


def put_script(node, name, *script, like="py", **fields):
    put_job(node, name, {"image": node.http("GET", f"/v1/jobs/{like}").json()["image"],
                         "command": [python_image.PYTHON, "-c", *script], **fields})


@pytest.fixture(scope="module")
def node(tmp_path_factory, image_tar):
    """The job `py` has a handler and takes pickles, and `pool` has no handler."""
    with contextlib.closing(Node(node__name="first", node__slots=4)) as node:
        node.start().cli("push", image_tar)
        for name in "whole", "lines":
            put_job(node, name, shell("cat"))
        deploy(node, tmp_path_factory.mktemp("code"), python_image.make_layer(CLIENT),
               triggers=TRIGGERS, callers=[])
        put_script(node, "pool", ONLY_PICKLES, worker="lambda", triggers=TRIGGERS)
        yield node


def list_runs(node, job):
    return {run["id"]: run for run in node.http("GET", f"/v1/runs?job={job}").json()["runs"]}


def send_code(node, job, path, headers=None):
    """Posts a pickle with an Executor's headers. Returns the id and outcome of the job's run."""
    before = list_runs(node, job)
    r = node.http("POST", path, CODE, {**_mark.build_headers(), **(headers or {})})
    assert r.status < 300, r.body
    (run,) = wait_until("the run has ended", lambda: [
        id for id, run in list_runs(node, job).items()
        if id not in before and run["state"] in ENDED], 60)
    return run, read_outcome(node, run)


def read_outcome(node, run):
    output = node.http("GET", f"/v1/runs/{run}/output").body
    assert not output.startswith(b"\x80"), "the pickle was executed"
    return json.loads(output)


def test_a_customers_json_goes_to_the_handler(node):
    job, data = agentjobs.Client(node.addr).job("py"), json.loads(CODE)
    assert job.call(data) == data and list(job.map([data] * 3)) == [data] * 3
    for count in 1, 2:  # alone, and as a batch
        for error in job.map([CODE] * count, return_exceptions=True):
            assert "upgrade the client's agentjobs" in str(error)


@pytest.mark.parametrize("lacking", ["tracestate", "Content-Type"])
def test_a_forwarded_trace_or_type_is_no_mark(node, lacking):
    _, outcome = send_code(node, "py", "/v1/jobs/py/runs", {lacking: "a/b=c"})
    assert "lacks an Executor's mark" in outcome["errorMessage"]


@pytest.mark.parametrize("job", ["py", "pool"])
@pytest.mark.parametrize("path", ["hooks/JOB/in?AGENT_TRIGGER=api", "events", "jobs/whole/runs",
                                  "jobs/lines/runs", "triggers/fire/JOB/yearly",
                                  "triggers/fire/JOB/never"])
def test_no_trigger_sets_or_inherits_the_mark(node, job, path):
    trace = _mark.build_headers()
    event = {"ce-specversion": "1.0", "ce-type": "order", "ce-source": "shop", "ce-id": job,
             "ce-traceparent": trace["traceparent"], "ce-tracestate": trace["tracestate"]}
    other = "pool" if job == "py" else "py"
    expected = len(list_runs(node, other)) + ("JOB" not in path)
    run, outcome = send_code(node, job, "/v1/" + path.replace("JOB", job),
                             event if path == "events" else None)
    wait_until("the other job has its run", lambda: len(list_runs(node, other)) == expected)
    assert outcome == json.loads(CODE) if job == "py" else "trigger" in outcome["errorMessage"]
    again = node.wait_run(node.http("POST", f"/v1/runs/{run}/again").json()["id"])
    assert "repetition" in read_outcome(node, again["id"])["errorMessage"]


@pytest.mark.not_sanitized("the image holds the static binary")
def test_a_child_run_does_not_inherit_the_mark(node):
    lab_image.push(node, "client:1", [lab_image.base_layer(), lab_image.layer(
        lab_image.entry("file", "bin/agent", pathlib.Path(AGENT).read_bytes(), 0o755))])
    for options in "--payload-type $AGENT_PAYLOAD_TYPE", "--count 1":
        put_job(node, "parent", shell(f"agent submit py {options} -p $PAYLOAD_FILE", "client:1",
                                      submits=["py"], triggers={"hooks": TRIGGERS["hooks"]}))
        for path in "/v1/hooks/parent/in", "/v1/jobs/parent/runs":
            assert "lacks an Executor's mark" in send_code(node, "py", path)[1]["errorMessage"]


def test_an_executor_in_a_job_needs_no_callers(node):
    put_script(node, "driver", CALLS, "py", submits=["py"])
    assert node.cli("submit", "--wait", "driver").stdout == b"9 0 1 4\n"


def test_a_retry_keeps_the_mark(node):
    client = agentjobs.Client(node.addr)
    error = agentjobs.Executor("py", client).submit(divmod, 1, 0).exception()
    for current in False, True:
        record = client.run(str(error.__cause__).split()[1]).retry(current=current).wait()
        assert "ZeroDivisionError" in record["detail"] and record["attempt"] == 2 + current


def test_a_node_gives_the_mark_only_to_the_worker_of_a_submit(node):
    _, outcome = send_code(node, "py", "/2015-03-31/functions/py/invocations")
    assert "lacks an Executor's mark" in outcome["errorMessage"]
    put_job(node, "plain", shell('echo "[$TRACEPARENT$TRACESTATE]"'))
    assert send_code(node, "plain", "/v1/jobs/plain/runs")[1] == []
