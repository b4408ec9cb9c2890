"""cluster.leave_when_idle: a runner without work leaves, and exits with a status of its own."""
import subprocess

import pytest

from conftest import AGENT, Node, wait_until
from faults import output, put_job, shell, trigger
from test_cluster import own_cluster as cluster  # noqa: F401 (a fixture)
from test_cluster import start
from test_join import site  # noqa: F401 (a fixture)
from worker_jobs import Job

IDLE = 10
RUNNER = {"node__role": "runner", "cluster__leave_when_idle": "1s"}


def test_a_runner_leaves_when_its_work_is_done(cluster):  # noqa: F811
    c = cluster(names=("alpha",))
    run = start(c["alpha"], "sleep 4; echo done", "spot", wait_for_node=True, retries={"max": 0})
    runner = c.add("spot", node__role="runner", cluster__leave_when_idle="3s")
    assert runner.process.wait(60) == IDLE, runner.log()
    assert (c["alpha"].run(run)["state"], output(c["alpha"], run)) == ("succeeded", b"done\n")
    members = c["alpha"].http("GET", "/v1/members").json()["members"]
    assert [m["state"] for m in members if m["name"] == "spot"] in (["left"], [])


def test_an_idle_worker_keeps_no_runner(cluster):  # noqa: F811
    c = cluster(names=("alpha",))
    job = Job(c["alpha"], "python", require=["node.name=spot"], wait_for_node=True)
    run = job.start()
    runner = c.add("spot", node__role="runner", cluster__leave_when_idle="3s")
    assert runner.process.wait(30) == IDLE, runner.log()
    assert (c["alpha"].run(run)["state"], c["alpha"].run(run)["start_kind"]) == (
        "succeeded", "worker")


def test_explain_says_why_a_surplus_runner_gets_no_run(cluster):  # noqa: F811
    c = cluster(names=("alpha",))
    c.add("spot", node__role="runner", node__labels="pool=spot", cluster__leave_when_idle="1h")
    put_job(c["alpha"], "job", shell("true", prefer=["pool=spot"]))
    wait_until("the runner is surplus", lambda: b"surplus: its pool does not need it" in
               c["alpha"].cli("explain", "--job", "job").stdout)
    assert c["alpha"].wait_run(trigger(c["alpha"], "job", b""))["node"] == "alpha"


def test_a_runner_that_cannot_join_exits(site):  # noqa: F811
    a, b = site.found(), site.machine(**RUNNER)
    b.start(wait=False, env={"AGENT_JOIN": f"{a.ip}:1",
                             "AGENT_JOIN_TOKEN": site.made["join_token"]})
    assert b.process.wait(30) == IDLE, b.log()
    assert "has not joined within cluster.leave_when_idle" in b.log()


@pytest.mark.parametrize("is_process_1, status", [(False, IDLE), (True, 0)])
def test_a_runner_that_finds_no_member_exits(is_process_1, status):
    node = Node(gossip__join="127.0.0.1:1", **RUNNER)
    if is_process_1:
        node.inside = lambda *words: ("unshare", "--pid", "--mount-proc", "--kill-child", *words)
    try:
        assert node.start(wait=False).process.wait(30) == status, node.log()
        assert "has had no work for 1 s" in node.log()
    finally:
        node.close()


def test_a_full_member_refuses_the_setting(tmp_path):
    p = subprocess.run([AGENT, "serve", f"--node.data_dir={tmp_path}",
                        "--cluster.leave_when_idle=5m"],
                       capture_output=True, text=True, timeout=30)
    assert p.returncode == 2 and "cluster.leave_when_idle needs node.role = runner" in p.stderr
