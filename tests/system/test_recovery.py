"""What survives when nodes return after an outage. unit/test_recovery_sim.c has more orders."""
import contextlib
import shutil
import sqlite3
import subprocess

import pytest

import faults
from conftest import wait_until
from faults import PAUSE, shell
from test_batches import ended
from test_old_disks import names, set_life, table_of
from test_power import ends as cut_power
from test_replicas import copies
from test_whole_input import EVAL, LARGE, start_map


def test_a_run_that_loses_power_at_its_owner_is_retried(make_cluster):
    (node,) = make_cluster(("alpha",))
    faults.put_job(node, "work", shell("echo $AGENT_ATTEMPT; test $AGENT_ATTEMPT = 2 || sleep 60",
                                       retries={"delay": "0s"}))
    run = faults.trigger(node, "work")
    faults.await_output(node, run, b"1\n")
    cut_power(node)
    record = node.start().wait_run(run)
    assert (record["state"], record["attempt"]) == ("succeeded", 2), record


def test_the_last_writes_before_a_long_shutdown_survive(make_cluster):
    first, last = cluster = make_cluster(("first", "last"))
    for name in "kept", "deleted":
        faults.put_job(last, name, shell("true"))
    set_life(first, 60, 6)
    faults.put_job(last, "newest", shell("true"))
    last.cli("jobs", "rm", "deleted")
    set_life(last, 60, 8)  # as if it returned two days after the first node
    for node in cluster:
        with table_of(node) as db:
            db.execute("UPDATE row SET clock = clock - (8 * 86400000 << 16)")
    first.start()
    last.start()
    wait_until("both nodes have the last writes",
               lambda: [names(node, "jobs") for node in cluster] == [["kept", "newest"]] * 2)


def has_lacking_replicas(node):
    return b"replicas_lacking" in node.http("GET", "/v1/problems").body


@pytest.mark.parametrize("executor", ["alpha", "gamma"])
def test_a_large_result_survives_its_node(make_cluster, executor):
    alpha, gamma = make_cluster(("alpha", "gamma"), cluster__repair_after="1s")
    faults.put_job(gamma, "dump", shell("seq 300000 | tee /out/all", files="/out",
                                        require=[f"node.name={executor}"]))
    run = faults.trigger(gamma, "dump")
    results = alpha.data / "db/outputs" / f"{run}.1"
    wait_until("the replica has the result",
               lambda: all((results / name).exists() for name in ("stdout", "files")))
    gamma.kill()
    numbers = b"".join(b"%d\n" % i for i in range(1, 300001))
    wait_until("alpha serves the result", lambda: all(
        alpha.http("GET", f"/v1/runs/{run}/{part}").body == numbers
        for part in ("output", "files/all")), 40, 0.1)
    assert alpha.run(run)["attempt"] == 1


@pytest.mark.parametrize("crashes", [False, True])
def test_a_large_result_lacks_a_replica_until_it_is_copied(make_cluster, crashes):
    """A file in place of the replica's folder makes each upload fail."""
    alpha, gamma = make_cluster(("alpha", "gamma"))
    faults.put_job(gamma, "dump", shell(f"{PAUSE}; {LARGE}", require=["node.name=gamma"]))
    run = faults.trigger(gamma, "dump")
    obstacle = alpha.data / "db/outputs" / f"{run}.1"
    obstacle.write_text("")
    faults.go_on([gamma])
    assert gamma.wait_run(run)["state"] == "succeeded"
    wait_until("the status says so", lambda: has_lacking_replicas(gamma))
    assert copies(alpha)[run]["state"] == "succeeded"  # so no failover repeats the run
    if crashes:
        gamma.kill()
    obstacle.unlink()
    if crashes:
        gamma.start()
    wait_until("the result is copied", lambda: (obstacle / "stdout").exists())
    wait_until("the status says so", lambda: not has_lacking_replicas(gamma))


def test_a_stop_waits_for_the_replica_of_a_large_result(make_cluster):
    alpha, gamma = make_cluster(("alpha", "gamma"))
    faults.put_job(gamma, "dump", shell(f"{PAUSE}; {LARGE}", require=["node.name=gamma"]))
    run = faults.trigger(gamma, "dump")
    obstacle = alpha.data / "db/outputs" / f"{run}.1"
    obstacle.write_text("")
    faults.go_on([gamma])
    wait_until("the status says so", lambda: has_lacking_replicas(gamma))
    gamma.process.terminate()
    wait_until("it has drained", lambda: "the drain is complete" in gamma.log())
    with pytest.raises(subprocess.TimeoutExpired):
        gamma.process.wait(3)
    obstacle.unlink()
    assert gamma.process.wait(60) == 0
    assert (obstacle / "stdout").exists()


def test_a_large_result_from_before_the_upgrade_gets_its_replica(make_cluster):
    """Release 0.6.0 replicated only the record of such a run, and left no mark."""
    alpha, gamma = make_cluster(("alpha", "gamma"))
    faults.put_job(gamma, "dump", shell(LARGE, require=["node.name=gamma"]))
    run = faults.trigger(gamma, "dump")
    results = alpha.data / "db/outputs" / f"{run}.1"
    wait_until("the result is copied", lambda: (results / "stdout").exists())
    assert gamma.stop() == 0
    with contextlib.closing(sqlite3.connect(gamma.data / "db/agent.db")) as db, db:
        db.execute("DELETE FROM large_files")
        db.execute("DELETE FROM total WHERE name = 'large_results_marked'")
    shutil.rmtree(results)
    results.write_text("")  # makes each upload fail
    gamma.start()
    wait_until("the status says so", lambda: has_lacking_replicas(gamma))
    results.unlink()
    wait_until("the result is copied", lambda: (results / "stdout").exists())
    wait_until("the status says so", lambda: not has_lacking_replicas(gamma))


def test_large_outputs_and_files_return_with_their_node(make_cluster):
    alpha, _, gamma = cluster = make_cluster(cluster__repair_after="1s",
                                             store__replicate_output_bytes="1MiB")
    faults.put_job(gamma, "dump", shell("seq 300000 | tee /out/all; echo said >&2", files="/out",
                                        require=["node.name=gamma"]))
    run = faults.trigger(gamma, "dump")
    numbers = b"".join(b"%d\n" % i for i in range(1, 300001))
    bodies = {f"/v1/runs/{run}/{part}": body for part, body in (
        ("output", numbers), ("files/all", numbers), ("logs?stream=stderr", b"said\n"))}
    assert gamma.wait_run(run)["state"] == "succeeded"
    assert gamma.stop() == 0
    wait_until("the run is adopted",
               lambda: alpha.http("GET", f"/v1/runs/{run}").json().get("epoch") == 2, 40, 0.1)
    refusals = [alpha.http("GET", path) for path in bodies]
    gamma.start()
    wait_until("every node serves them", lambda: all(
        node.http("GET", f"/v1/runs/{run}").json().get("epoch") == 2 and
        node.http("GET", path).body == body for node in cluster for path, body in bodies.items()))
    assert run in faults.run_dirs(gamma)
    for refusal in refusals:
        assert refusal.status == 410 and "missing now: gamma" in refusal.json()["detail"]


def test_the_output_of_a_batch_says_that_a_node_is_missing(make_cluster):
    alpha, _, gamma = make_cluster(cluster__repair_after="1s", store__replicate_output_bytes="1MiB")
    faults.put_job(gamma, "map", shell(EVAL, require=["node.name=gamma"]))
    batches = [ended(gamma, start_map(gamma, *scripts))["id"]
               for scripts in ([LARGE], ["echo 1", LARGE])]
    assert gamma.stop() == 0
    wait_until("the batches are adopted", lambda: all(
        alpha.http("GET", f"/v1/runs/{b}").json().get("epoch") == 2 for b in batches), 40, 0.1)
    refused, broken = (alpha.cli("output", b, check=False) for b in batches)
    assert refused.returncode != 0 and broken.returncode != 0
    assert (b"missing now: gamma" in refused.stderr,
            b"broke off after 2 bytes" in broken.stderr) == (True, True), (refused, broken)
