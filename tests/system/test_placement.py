"""Batches, workers and bytes go where it pays. tests/unit/test_route_sim.c has the wider sweeps.

Node "old" hides its AES instructions, so it is of another class than "new". A job plays a slow
processor by its node's name."""
import pytest

from conftest import wait_until
from faults import shell, trigger

MIB = 1024 * 1024
WORKER = """sleep 1; api=http://$AWS_LAMBDA_RUNTIME_API/2018-06-01/runtime/invocation
while wget -qS -O /tmp/in $api/next 2>/tmp/h; do id=$(awk '/Aws-Request-Id/ {print $2}' /tmp/h)
grep -q $AGENT_NODE /tmp/in && sleep 0.2
wget -q -O /dev/null --post-data "on $AGENT_NODE" $api/$id/response
done"""


def apply_job(cluster, script, **fields):
    assert next(iter(cluster)).http("PUT", "/v1/jobs/j", shell(script, **fields)).status == 201
    cluster.knows("j")
    wait_until("the image is ready everywhere", lambda: all(
        c["image_warm"] for node in cluster
        for c in node.http("GET", "/v1/jobs/j/placement").json()["candidates"]))


def run_job(node, payload=b""):
    run = node.wait_run(trigger(node, "j", payload))
    assert run["state"] == "succeeded", run
    return run


def run_batch(node, count):
    batch = node.cli("submit", "--count", str(count), "j").stdout.split()[0].decode()
    assert node.wait_run(batch)["state"] == "succeeded"
    return node.http("GET", f"/v1/runs?batch={batch}&limit=1000").json()["runs"]


def await_rows(node):
    """Load rows and profile rows arrive some time after a batch has ended."""
    def is_current():
        seen = node.http("GET", "/v1/jobs/j/placement").json()["candidates"]
        return all(c["queued"] == 0 and c["crowding"] == 1 and c["learned"]["runs"] > 10
                   for c in seen)
    wait_until("the node knows the runs, and that they have ended", is_current)


@pytest.fixture
def two_classes(make_cluster, image_tar):
    cluster = make_cluster(["new"])
    cluster.add("old", node__capabilities_mask="cpu-cpuid.AESNI")
    cluster.ready(image_tar, ["old"])
    if len({n["class"] for n in cluster["new"].http("GET", "/v1/nodes").json()["nodes"]}) == 1:
        pytest.skip("this machine's processor has no AES instructions to hide")
    return cluster


@pytest.mark.speed
def test_a_slow_node_gets_no_more_of_a_batch_than_it_can_end_in_time(two_classes):
    """A tenth of the runs takes the slow node 1.2 times as long as all take the fast node."""
    apply_job(two_classes, 'n=150000; [ $AGENT_NODE = old ] && n=1800000; '
                           'awk "BEGIN { for (i = 0; i < $n; i++) s += i }"')
    run_batch(two_classes["new"], 24)
    for node in two_classes:
        await_rows(node)
        assert sum(run["node"] == "old" for run in run_batch(node, 24)) <= 2


@pytest.mark.speed
@pytest.mark.parametrize("entry", ["new", "old"])
def test_a_worker_moves_to_the_faster_class_and_no_call_waits_for_it(two_classes, entry):
    node = two_classes[entry]
    apply_job(two_classes, WORKER, worker="lambda")
    slow = run_job(node, b"neither")["node"]  # the node of the first worker is made the slow node
    runs = [run_job(node, slow.encode()) for _ in range(50)]
    assert sum(run["node"] == slow for run in runs[30:]) <= 1, [run["node"] for run in runs]
    first = next(run for run in runs if run["node"] != slow)
    seen = node.http("GET", f"/v1/runs/{first['id']}/placement").json()["candidates"]
    assert next(c for c in seen if c["node"] != slow)["worker"]["idle"]
    assert node.cli("output", first["id"]).stdout.decode() == f"on {first['node']}"


@pytest.mark.speed
def test_a_worker_that_cannot_start_ahead_marks_its_node_and_fails_no_call(two_classes):
    node = two_classes["old"]
    apply_job(two_classes, "[ $AGENT_NODE = old ] || exit 3; " + WORKER, worker="lambda")
    node.cli("submit", "--wait", "--require", "node.name=old", "j")

    def is_marked():
        run_job(node, b"old")
        seen = node.http("GET", "/v1/jobs/j/placement").json()["candidates"]
        return [c["node"] for c in seen if c.get("fails_there")] == ["new"]
    wait_until("placement avoids the node", is_marked, 60)


@pytest.mark.speed
def test_a_large_output_is_not_made_on_an_equally_fast_peer(two_classes):
    apply_job(two_classes, "sleep 0.2; dd if=/dev/zero bs=1M count=20")
    assert sum(run_job(two_classes["old"])["node"] != "old" for _ in range(16)) <= 4


def test_explain_sends_from_a_batch_to_its_runs(make_cluster):
    cluster = make_cluster(["one"])
    apply_job(cluster, "true")
    batch = cluster["one"].cli("submit", "--count", "2", "j").stdout.split()[0].decode()
    cluster["one"].wait_run(batch)
    said = cluster["one"].cli("explain", batch).stdout.decode()
    assert said.startswith("the run is a batch") and f"--batch {batch}" in " ".join(said.split())


def test_a_run_that_must_leave_is_not_charged_for_the_payload_at_its_replica(make_cluster):
    cluster = make_cluster()
    apply_job(cluster, "true", require=["node.name!=alpha"])
    run = run_job(cluster["alpha"], bytes(5 * MIB))
    seen = cluster["alpha"].http("GET", f"/v1/runs/{run['id']}/placement").json()["candidates"]
    transfers = sorted(c["expected"]["transfer_seconds"] for c in seen if not c["local"])
    assert transfers == pytest.approx([0.002, 0.023], abs=0.001)
