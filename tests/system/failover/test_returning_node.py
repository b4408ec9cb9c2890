"""A node gets a request before it knows what has happened while it was away."""
import http.client
import json
import os
import signal

from conftest import wait_until
from faults import kill_both, put_job, shell


def test_a_submit_waits_for_the_deploy_that_the_node_has_missed(make_cluster):
    alpha, beta = make_cluster(("alpha", "beta"))
    put_job(alpha, "price", shell("echo old"))
    kill_both(beta)
    put_job(alpha, "price", shell("echo new"))

    stopped = alpha.agent_pid()
    os.kill(stopped, signal.SIGSTOP)  # so beta cannot catch up before the submit
    try:
        beta.start()
        submit = http.client.HTTPConnection(beta.addr, timeout=60)
        submit.request("POST", "/v1/jobs/price/runs")
        assert beta.http("GET", "/v1/jobs/price").json()["revision"] == 1
    finally:
        os.kill(stopped, signal.SIGCONT)
    run = json.load(submit.getresponse())["id"]
    submit.close()
    assert beta.cli("wait", run).stdout == b"new\n"


def test_a_retry_repeats_no_run_that_has_succeeded_elsewhere(make_cluster):
    alpha, beta, gamma = make_cluster(("alpha", "beta", "gamma"), cluster__repair_after="1s")
    put_job(alpha, "price", shell("exit 3"))
    run = beta.submit("price")
    beta.wait_run(run)
    put_job(alpha, "price", shell("echo $AGENT_NODE"))
    wait_until("the run has its replica",
               lambda: not beta.http("GET", "/v1/status").json()["cluster"]["warnings"])
    kill_both(beta)
    wait_until("another node retries the run", lambda: alpha.cli(
        "retry", "--current", run, check=False).returncode == 0, 90, 0.5)
    output = alpha.cli("wait", run).stdout
    beta.start()
    assert gamma.cli("wait", run).stdout == output  # gamma asks beta, the run's entry node
    assert beta.http("POST", f"/v1/runs/{run}/retry/current").status == 409
    assert gamma.cli("wait", run).stdout == output
