"""Sick and returning nodes, one test for each kind; tests/unit/test_sick_sim.c has the variants.
The jobs record their own starts in a volume."""
import pathlib
import shutil
import tempfile

import pytest

import faults
import soak
from cluster import await_formed
from conftest import wait_until

JOBS = 6


class Lab:
    """Three nodes with default timing, each in a network namespace."""

    def __init__(self, net, nodes, volume):
        self.net, self.nodes, self.volume = net, nodes, volume

    def put_job(self, name, cron=None, **more):
        if cron:
            more["triggers"] = {"schedules": [{"cron": cron}]}
        faults.put_job(self.nodes[0], name, faults.shell(
            "mktemp /volume/$AGENT_JOB.XXXXXX", mounts=[{"volume": "shared", "at": "/volume"}],
            **more))

    def count_starts(self, job):
        return len(list(self.volume.glob(f"{job}.*")))


@pytest.fixture
def lab(image_tar):
    if not all(shutil.which(tool) for tool in ("nsenter", "nft", "ip")):
        pytest.skip("nsenter, nft or ip is not installed")
    with tempfile.TemporaryDirectory(prefix="agent-fitness-") as name:
        folder = pathlib.Path(name)
        folder.chmod(0o711)
        (folder / "volume").mkdir()
        if not (layered := soak.layered_agent(folder)):
            pytest.skip("fault_layer does not work here")
        net, nodes = soak.Net(), []
        try:
            for i in range(3):
                nodes.append(soak.Member(net, i, layered, folder / "volume"))
                nodes[i].settings.update({"gossip.profile": "lan",
                                          "gossip.join": f"{net.ip(0)}:7946"})
                nodes[i].start().cli("push", image_tar)
            await_formed(nodes)
            wait_until("each node has stored that it has joined", lambda: all(
                "address" in row["value"] for row in nodes[0].http(
                    "GET", "/v1/table?type=roster").json()["rows"] if "node:" in row["key"]))
            yield Lab(net, nodes, folder / "volume")
        finally:
            for node in nodes:
                node.stop()
                node.close()
            net.close()


def read_readiness(node):
    r = node.http("GET", "/readyz")
    return "ready" if r.status == 200 else r.json()["code"]


def list_problems(node):
    return {(p["code"], p["subject"]) for p in node.http("GET", "/v1/problems").json()["problems"]}


def submit_run(node, job, *options):
    return node.cli("submit", job, *options).stdout.decode().split()[0]


def read_run(node, run):
    return node.http("GET", f"/v1/runs/{run}").json()


@pytest.mark.parametrize("fault, code", [
    ("fail_disk", "node_disk"), ("close_port", "node_unreachable"),
    pytest.param("skew_clock", "node_clock", marks=pytest.mark.not_sanitized(
        "the clock is moved by patching the static binary"))])
def test_a_sick_node_gives_up_its_duties_and_returns(lab, fault, code):
    healthy, _, sick = lab.nodes
    lab.put_job("waits")
    healthy.cli("pause", "waits")
    waiting = submit_run(sick, "waits")
    getattr(sick, fault)(True)
    for i in range(JOBS):
        lab.put_job(f"tick{i}", "*/4 * * * * *", concurrency=1)
    wait_until("the node has stepped back", lambda: any(
        n.get("fitness") == "unfit" for n in healthy.http("GET", "/v1/status").json()["nodes"]),
        60, 0.5)
    assert (code, "n2") in list_problems(healthy)
    assert read_readiness(sick) == "unfit"
    assert sick.http("POST", "/v1/jobs/waits/runs", b"").status == 503
    assert sick.http("POST", "/v1/nodes/n2/activate").status == 409

    lab.put_job("pinned", require=["node.name=n2"])
    submit_run(healthy, "pinned")
    before = [lab.count_starts(f"tick{i}") for i in range(JOBS)]
    healthy.cli("resume", "waits")
    wait_until("its run has failed over",
               lambda: read_run(healthy, waiting).get("state") == "succeeded", 60, 0.5)
    wait_until("the sick node shows no outdated record",
               lambda: read_run(sick, waiting).get("state") != "queued")
    if fault != "skew_clock":
        wait_until("a leave is refused", lambda: sick.http(
            "POST", "/v1/nodes/n2/leave?grace=invalid").status == 409)
    wait_until("every limited schedule starts runs", lambda: all(
        lab.count_starts(f"tick{i}") > before[i] for i in range(JOBS)), 90, 0.5)

    getattr(sick, fault)(False)
    wait_until("it is ready again", lambda: read_readiness(sick) == "ready", 60, 0.5)
    sick.cli("submit", "--wait", "waits")
    assert lab.count_starts("waits") == 2
    wait_until("the run that needs this node has started", lambda: lab.count_starts("pinned"))


def test_a_prohibited_port_is_no_refused_certificate(lab):
    """connect() fails with EACCES, as it does when an IPv6 firewall rejects the connection."""
    healthy, _, sick = lab.nodes
    sick.stop()
    for i in 0, 1:
        lab.net.inside(i, "ip", "rule", "add", "to", lab.net.ip(2), "dport", "7575", "prohibit")
    sick.start()
    wait_until("the node has stepped back", lambda: read_readiness(sick) == "unfit", 60, 0.5)
    assert "member_mismatch" not in dict(list_problems(healthy))


def test_a_boot_before_the_network_repeats_nothing(lab):
    healthy, _, late = lab.nodes
    for job in "done", "cancelled", "new":
        lab.put_job(job)
    lab.put_job("deleted", "* * * * * *")
    done = submit_run(late, "done", "--delay", "8s")
    cancelled = submit_run(late, "cancelled", "--delay", "1h")
    faults.kill_both(late)
    wait_until("the run has failed over",
               lambda: read_run(healthy, done).get("state") == "succeeded", 60, 0.5)
    healthy.cli("cancel", cancelled)
    assert healthy.http("DELETE", "/v1/jobs/deleted").status == 204

    lab.net.split([2], [0, 1])
    late.start(wait=False)
    wait_until("it waits for the others", lambda: late.log().count("serves on") == 2)
    new = submit_run(late, "new")
    assert read_readiness(late) == "catching_up"
    why = read_run(late, new)["detail"]  # its wording changes when the roll call ends
    assert "catching up" in why and "'n0'" in why and "'n1'" in why
    assert ("node_catching_up", "n2") in list_problems(late)
    for node in lab.nodes:
        lab.net.rules(node.i)
    await_formed(lab.nodes, 60)
    wait_until("the new run has ended", lambda: read_run(late, new)["state"] == "succeeded")
    assert [lab.count_starts(job) for job in ("done", "cancelled", "new")] == [1, 0, 1]
    assert read_run(late, cancelled)["state"] == "cancelled"


def test_only_the_last_node_to_stop_starts_alone_until_an_operator_says_so(lab):
    first, _, last = lab.nodes
    for node in lab.nodes[:2]:
        node.stop()
    wait_until("the last node awaits no other", lambda: not (last.data / "db/awaited").read_text())
    last.stop()
    assert read_readiness(last.start()) == "ready"
    last.stop()

    assert read_readiness(first.start()) == "catching_up"
    assert b"agent nodes activate n0" in first.cli("status", check=False).stdout
    first.cli("nodes", "activate", "n0")
    wait_until("the node is ready", lambda: read_readiness(first) == "ready")


def test_nodes_that_were_off_for_months_keep_the_last_write(lab):
    for node in lab.nodes[1:]:
        node.stop()
    lab.put_job("newest")
    lab.nodes[0].stop()
    for node in reversed(lab.nodes):
        node.layer.clock(200 * 86400)
        node.start()
    await_formed(lab.nodes, 60)
    for node in lab.nodes:
        wait_until("the job is known", lambda: node.http("GET", "/v1/jobs/newest").status == 200)
