"""Follows "Runners on Kubernetes" of packaging/manual/fleets.md: a full member on one machine, and
the pool `spot` on the other. The lab has no autoscaler, so a step does its part."""
import os
import shutil

from cluster import MACHINES, PACKAGING
from steps import IMAGE, count_restarts, install_daemonset, start_kubernetes

FIXED, SPOT = MACHINES
IDLE = "--cluster.leave_when_idle="


def list_runner_pods(fleet):
    return [pod for pod in fleet.cluster.get("pods")
            if pod["metadata"]["labels"]["app.kubernetes.io/name"] == "agent-runner"]


def list_conditions(item):
    return {c.get("reason") if c["type"] == "PodScheduled" else c["type"]
            for c in item["status"].get("conditions", [])}


def reserve_machine(fleet):
    fleet.members = [FIXED]
    fleet.kubectl("label", "node", SPOT, "agent-pool=spot", "topology.kubernetes.io/zone=eu-1a")
    fleet.kubectl("taint", "node", SPOT, "agent-pool=spot:NoSchedule")


def order_runner(fleet):
    """The runners leave after one minute instead of five. Nothing else of the recipe is changed."""
    cluster = fleet.cluster
    folder = shutil.copytree(PACKAGING / "fleet", cluster.dir / "fleet")
    job = folder / "runner-spot.yaml"
    assert f"{IDLE}5m" in job.read_text()
    job.write_text(job.read_text().replace(f"{IDLE}5m", f"{IDLE}1m"))
    fleet.call_until_answered("scale", "spot", "--max", "1")
    cluster.start_process("scale", "env", f"KUBECONFIG={cluster.kubeconfig}",
                          f"PATH={cluster.programs.kubernetes}:{os.environ['PATH']}",
                          cluster.agent, "scale", "--exec", folder / "order-runners")
    fleet.call_until_answered("apply", "-f", "-", stdin=(
        f"name: in-pool\nimage: {IMAGE}\nrequire: [pool=spot]\nwait_for_node: true\n"
        "command: [sh]\n"))
    run = fleet.await_end(fleet.submit("in-pool", "--data", "echo first"))
    [pod] = list_runner_pods(fleet)
    assert (run["state"], run["node"]) == ("succeeded", pod["metadata"]["name"]), run
    assert pod["spec"]["nodeName"] == SPOT
    fleet.accepted[run["id"]] = "first\n"


def drain_busy_machine(fleet):
    """The run outlasts the grace."""
    run = fleet.submit("in-pool", "--data",
                       '[ "$AGENT_ATTEMPT" -gt 1 ] || exec sleep 9999; echo again')
    fleet.accepted[run] = "again\n"
    fleet.wait_until("the run is running", lambda: fleet.read("inspect", run)["state"] == "running")
    fleet.cluster.kubectl("drain", SPOT, "--ignore-daemonsets", "--delete-emptydir-data")
    fleet.wait_until("the next runner waits for a machine", lambda: any(
        "Unschedulable" in list_conditions(pod) for pod in list_runner_pods(fleet)))
    assert fleet.read("inspect", run)["state"] == "queued"
    fleet.cluster.kubectl("uncordon", SPOT)  # as if an autoscaler had added a machine
    fleet.check_accepted()


def return_to_zero(fleet):
    fleet.wait_until("all Jobs have ended", lambda: all(
        list_conditions(job) & {"Complete", "Failed"} for job in fleet.cluster.get("jobs")))
    jobs = fleet.cluster.get("jobs")
    assert ["Complete" in list_conditions(job) for job in jobs] == [True, True], jobs
    [pod] = list_runner_pods(fleet)
    assert (pod["status"]["phase"], count_restarts(pod)) == ("Succeeded", 0), pod["status"]
    assert "cluster.leave_when_idle" in fleet.kubectl("logs", pod["metadata"]["name"])
    [pool] = fleet.read("scale")["pools"]
    assert (pool["machines"], pool["wanted"], pool["ordered"]) == (0, 0, 0), pool
    fleet.check_accepted()
    fleet.await_health()


STEPS = [start_kubernetes, reserve_machine, install_daemonset, order_runner, drain_busy_machine,
         return_to_zero]
