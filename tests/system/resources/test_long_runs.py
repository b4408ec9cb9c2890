"""Long runs: their timeout, their grace at a leave, a restart of their node, and checkpoints."""
import pathlib
import re
import signal
import subprocess

import pytest

import faults
from conftest import wait_until
from data_jobs import directory, ids_are_mapped
from faults import PAUSE, output, shell
from test_docs import blocks, paste, with_the_readmes_image  # noqa: F401 (a fixture)

UNIT = pathlib.Path(__file__).parents[3] / "packaging/agent.service.in"


def test_a_timeout_may_be_thirty_days_and_names_its_setting(node):
    faults.put_job(node, "long", shell("true", timeout="36h"))
    refused = node.http("PUT", "/v1/jobs/long", shell("true", timeout="31d"))
    assert refused.status == 422
    assert refused.json()["detail"].endswith("to 30d 0h (the setting sandbox.timeout_max)")
    refused = node.http("PUT", "/v1/jobs/long", shell("true", timeout="soon"))
    assert refused.status == 422 and b"timeout_max" not in refused.body


@pytest.mark.parametrize("owner", ["alpha", "beta"])
def test_a_leave_stops_each_run_by_its_grace(make_cluster, owner):
    cluster = make_cluster(names=("alpha", "beta"))
    alpha, beta = cluster["alpha"], cluster["beta"]
    script = f"trap 'exit 0' TERM; [ $AGENT_NODE = alpha ] || {{ {PAUSE} & wait; }}; echo whole"
    slow, quick = (cluster[owner].http("POST", "/v1/runs", shell(
        script, grace=grace, prefer=["node.name=beta"])).json()["id"] for grace in ("50m", "1s"))
    wait_until("both runs pause", lambda: len(faults.pausing([beta])) == 2)
    assert alpha.http("POST", "/v1/nodes/beta/leave?deadline=soon").status == 400
    with subprocess.Popen([alpha.binary, "leave", "beta", "--deadline", "1h"],
                          env={"AGENT_ADDR": alpha.addr}) as leave:
        try:
            wait_until("one run is stopped", lambda: len(faults.pausing([beta])) == 1)
            assert (alpha.run(quick)["state"], alpha.run(quick)["attempt"]) == ("running", 1)
            faults.go_on([beta])
            assert leave.wait(30) == 0
        finally:
            leave.kill()
    assert beta.process.wait(30) == 0
    cluster.nodes.pop("beta").close()
    assert [alpha.wait_run(run)["attempt"] for run in (slow, quick)] == [2, 1]
    assert output(alpha, slow) == b"whole\n"


def test_a_restart_is_no_leave(make_cluster):
    beta = make_cluster(names=("alpha", "beta"), cluster__leave_on_stop="yes")["beta"]
    run = beta.http("POST", "/v1/runs", shell(
        f"{PAUSE}; echo whole", require=["node.name=beta"])).json()["id"]
    wait_until("the run pauses", lambda: faults.pausing([beta]))
    # systemd restarts with RestartKillSignal, and without that setting with KillSignal.
    name = re.findall(r"^(?:Restart)?KillSignal=(\w+)", UNIT.read_text(), re.M)[-1]
    beta.process.send_signal(signal.Signals[name])
    assert beta.process.wait(30) == 0
    faults.go_on([beta.start()])
    record = beta.wait_run(run)
    assert (record["state"], record["attempt"], output(beta, run)) == ("succeeded", 1, b"whole\n")


def test_the_recipe_for_checkpoints(make_node, paste, tmp_path):  # noqa: F811
    if not ids_are_mapped(tmp_path):
        pytest.skip(f"the file system of {tmp_path} maps no ids")
    conf, lines = blocks("packaging/manual/recipes.md", "## A long run", "## Recipes for")
    volume = directory(tmp_path / "srv/checkpoints")
    (tmp_path / "agent.conf").write_text(conf.replace("/srv", f"{tmp_path}/srv") + "\n")
    node = with_the_readmes_image(
        make_node(config=tmp_path / "agent.conf", sandbox__grace="0s"), paste)
    # Steps take no time, but the first attempt stays in its third step.
    step = "[ $AGENT_ATTEMPT$step != 12 ] || " \
        f"{{ busybox touch /checkpoints/up; busybox {PAUSE} & wait; }}"
    pasted = paste(lines.replace("busybox sleep 1", step), AGENT_ADDR=node.addr)
    assert pasted.returncode == 0, pasted
    run = pasted.stdout.decode().split()[-1]
    wait_until("the run is in its third step", (volume / "up").exists)
    assert node.stop() == 0
    record = node.start().wait_run(run)
    assert (record["state"], record["attempt"]) == ("succeeded", 2), record
    assert output(node, run) == b"from step 2\n"
    assert [file.name for file in volume.iterdir()] == ["up"]
