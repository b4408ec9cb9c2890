"""A worker's disk that nobody declared grows as a run's own disk does."""
import pytest

import faults
from conftest import wait_until
from data_jobs import needs_loop
from worker_jobs import SLOTS, Job, Run, restart

pytestmark = [needs_loop, pytest.mark.timeout(180)]
MIB = 1 << 20


@pytest.fixture
def node(make_node):
    return make_node(node__slots=SLOTS, sandbox__disk_bytes="8MiB", node__disk="2GiB")


def summarize(run):
    return run["state"], run["attempt"], run["limits"]["disk_bytes"] // MIB


@pytest.mark.parametrize("kind", ["python", "http"])
@pytest.mark.parametrize("orders", [{}, {"careless": True}], ids=["fails", "goes-on"])
def test_a_run_that_fills_the_disk_gets_a_worker_with_more(node, kind, orders):
    j = Job(node, kind, memory="512MiB")
    assert summarize(j.call()) == ("succeeded", 1, 8)
    first = j.call(fill=40, **orders)
    assert summarize(first) == ("succeeded", 3, 128)
    assert first["resources"]["disk_peak_bytes"] >= 40 * MIB
    assert j.call().worker == first.worker
    node.cli("workers", "stop", first.worker)
    assert summarize(j.call(fill=40, **orders))[:2] == ("succeeded", 1)


@pytest.mark.parametrize("worker", [None, {"max_runs": 1}])
def test_a_run_without_retries_fails_instead_of_succeeding_on_a_cut_file(node, worker):
    run = Job(node, worker=worker, retries={"max": 0}).call(fill=10, careless=True)
    assert (run["state"], run["reason"]) == ("failed", "quota")


def test_a_declared_disk_is_a_limit_that_a_handler_may_reach(node):
    assert summarize(Job(node, disk="8MiB").call(fill=10, careless=True)) == ("succeeded", 1, 8)


def test_a_worker_that_fills_the_disk_while_it_starts_gets_more(node):
    assert summarize(Job(node, init={"fill": 20}).call()) == ("succeeded", 2, 32)


def test_a_run_that_fails_to_preallocate_gets_a_worker_with_more(node):
    j = Job(node)
    assert summarize(j.call(preallocate=20, careless=True)) == ("succeeded", 1, 8)
    assert summarize(j.call(throw="for another reason")) == ("failed", 1, 8)
    assert summarize(j.call(preallocate=20)) == ("succeeded", 2, 32)


def test_a_worker_that_preallocates_while_it_starts_gets_more(node):
    assert summarize(Job(node, init={"preallocate": 20}).call()) == ("succeeded", 2, 32)


def test_a_run_that_only_quotes_a_full_disk_is_not_repeated(node):
    assert summarize(Job(node).call(throw="No space left on device")) == ("failed", 1, 8)


@pytest.mark.parametrize("disk", ["0", "2GiB"])
def test_a_worker_may_nearly_fill_its_disk(make_node, disk):
    j = Job(make_node(sandbox__disk_bytes="256MiB", node__disk=disk), memory="1GiB",
            init={"fill": 253})
    runs = [j.call(sleep=0.3) for _ in range(2)]
    assert {summarize(run) for run in runs} == {("succeeded", 1, 256)}
    assert runs[0].worker == runs[1].worker


def test_small_runs_beside_a_large_one_do_not_shrink_its_worker(node):
    j = Job(node, memory="256MiB")
    ids = [j.start(fill=40 if n == 3 else 0, sleep=0.05, careless=True) for n in range(40)]
    runs = [Run(node, node.wait_run(each, 60)) for each in ids]
    assert {run["state"] for run in runs} == {"succeeded"}
    assert runs[3]["resources"]["disk_peak_bytes"] >= 40 * MIB


def test_a_grown_worker_is_still_watched_after_a_restart(node):
    j = Job(node, memory="512MiB")
    worker = j.call(fill=10).worker
    restart(node, faults.kill_agent)
    assert j.call().worker == worker
    large = j.call(fill=60, careless=True)
    assert large["state"] == "succeeded" and large["resources"]["disk_peak_bytes"] >= 60 * MIB


@pytest.fixture
def large_node(make_node):
    """A smaller disk is sampled only each second."""
    return make_node(sandbox__disk_bytes="256MiB", node__disk="2GiB")


def test_a_disk_that_is_full_only_for_a_moment_is_seen(large_node):
    j = Job(large_node, memory="1GiB")
    j.call()
    assert summarize(j.call(fill=300, tidy="go on")) == ("succeeded", 2, 1024)


def test_a_worker_does_not_serve_what_was_cut_while_it_started(large_node):
    j = Job(large_node, memory="1GiB", init={"fill": 300, "tidy": "go on"})
    assert summarize(j.call()) == ("succeeded", 2, 1024)


def test_a_worker_does_not_serve_what_was_cut_between_its_runs(large_node):
    j = Job(large_node, memory="1GiB")
    worker = j.call(later={"fill": 300, "tidy": "go on"}).worker
    wait_until("the worker's thread pauses", lambda: faults.pausing([large_node]))
    faults.go_on([large_node])
    wait_until("the worker has ended", lambda: worker not in [w["id"] for w in j.workers()])
    assert j.call().worker != worker
