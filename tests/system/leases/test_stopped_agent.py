"""With cluster.minority_wait, limits hold while a node's agent is stopped and its jobs go on."""
import os
import signal

import pytest

import faults
from conftest import wait_until
from test_leases import WORK, Volume, apply, cluster_with, most_at_once, restart, schedule, submit
from worker_jobs import Job, finish

pytestmark = pytest.mark.timeout(180)

# The shortest lease that sandboxes keep: they are stopped after 20 s, and killed after 25 s.
SETTINGS = {"cluster__minority_wait": "1h", "cluster__lease": "30s"}
STUBBORN = "trap '' TERM\n" + WORK
ON_ALPHA = ["node.name=alpha"]


def test_limits_hold_after_a_stop_and_a_restart_ends_nothing(tmp_path, image_tar):
    volume = Volume(tmp_path)
    with cluster_with(volume, image_tar, **SETTINGS) as c:
        alpha, beta, gamma = c
        limited = {"own": {"concurrency": 1}, "remote": {"concurrency": 1},
                   "forbid": {"triggers": schedule("forbid")}}
        for job, fields in limited.items():
            apply(beta, job, STUBBORN, grace="1h", prefer=ON_ALPHA, **fields)
        apply(beta, "unlimited", require=ON_ALPHA)
        apply(beta, "restarted", concurrency=1, require=["node.name=gamma"])
        c.knows("restarted")
        submit(alpha, "own")
        submit(beta, "remote")
        submit(beta, "unlimited")
        restarted = submit(gamma, "restarted")
        assert [volume.started(job)[0].node for job in (*limited, "unlimited", "restarted")] == \
            ["alpha"] * 4 + ["gamma"]
        restart(gamma)
        c.whole()

        alpha.process.send_signal(signal.SIGQUIT)
        alpha.process.wait(30)
        for job in limited:
            volume.started(job, 2)
        volume.open("unlimited", "restarted")
        volume.ended("unlimited", 1)
        assert gamma.wait_run(restarted)["state"] == "succeeded"
        assert [(e.attempt, e.ended) for e in volume.executions("restarted")] == [(1, True)]
        volume.open(*limited)
        for job in limited:
            executions = volume.ended(job, 1)
            assert most_at_once(executions) == 1 and not executions[0].ended, job
        alpha.start()


def test_a_stalled_agent_loses_its_busy_worker_and_keeps_its_idle_one(make_cluster):
    """Both nodes stall, so that the runs stay with their owner."""
    c = make_cluster(("alpha", "beta"), node__slots=4, **SETTINGS)
    alpha = c["alpha"]
    fields = {"concurrency": 1, "require": ON_ALPHA}
    idle, busy = (Job(alpha, worker={"idle_timeout": "10m"}, **fields) for _ in range(2))
    before, = finish([], alpha, idle.start())
    in_worker, _ = busy.paused()
    faults.put_job(alpha, "plain", faults.shell(faults.PAUSE + "; true", **fields))
    in_sandbox = faults.trigger(alpha, "plain")
    wait_until("both runs pause", lambda: len(faults.pausing([alpha])) == 2)
    # The idle worker's lease is lifted at the agent's next tick.
    alpha.wait_run(alpha.http("POST", "/v1/runs", faults.shell("sleep 1")).json()["id"])

    agents = [node.agent_pid() for node in c]
    try:
        for pid in agents:
            os.kill(pid, signal.SIGSTOP)
        wait_until("both runs are stopped", lambda: not faults.pausing([alpha]), 40, 0.2)
    finally:
        for pid in agents:
            os.kill(pid, signal.SIGCONT)
    for run in finish([alpha], alpha, in_worker, in_sandbox):
        first = run["attempts"][0]
        assert (run["state"], run["attempt"], first["state"]) == ("succeeded", 2, "lost")
        assert "cluster.lease" in first["detail"]
    after, = finish([], alpha, idle.start())
    assert after.worker == before.worker
