"""A node that has missed a deploy gets a submit before it has caught up."""
import http.client
import json
import os
import signal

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
