"""Runs and pulls wait for an image's source, and for the room that evictions make."""
import subprocess
import threading

import pytest

import faults
import lab_image
from conftest import wait_until
from data_jobs import needs_loop
from faults import put_job, shell
from test_cluster import own_cluster  # noqa: F401
from test_disk_budget import (MB, count_large_blobs, leave_room, list_problems,  # noqa: F401
                              make_disk, push_large, registry, runs_image)
from test_placement import WORKER

pytestmark = needs_loop


@pytest.fixture
def upstream(registry):  # noqa: F811
    return {"registry__upstreams": f"hub=http://{registry.addr}"}


@pytest.fixture
def small(make_disk, make_node, upstream):  # noqa: F811
    """A node with a disk of 500 MB, whose data directory is `disk`."""
    disk = make_disk()
    node = make_node(node__data_dir=disk, node__slots=2, **upstream)
    node.disk = disk
    return node


def queue_paused_runs(node, job, image, count, **fields):
    put_job(node, job, shell("true", image, **fields))
    assert node.wait_run(faults.trigger(node, job))["state"] == "succeeded"
    node.cli("pause", job)
    return [faults.trigger(node, job) for _ in range(count)]


def evict_all(node, room=0):
    leave_room(node.disk, room)
    wait_until("the image is evicted", lambda: count_large_blobs(node.disk) == 0)
    (node.disk.parent / "filler").unlink()


@pytest.mark.parametrize("status", [429, 503])
def test_runs_wait_while_the_registry_fails(small, registry, status):  # noqa: F811
    push_large(registry, "lab/large:1")
    push_large(small, "lab/own:1", 1)
    runs = queue_paused_runs(small, "j", "hub/lab/large:1", 30, retries={"max": 0})
    evict_all(small)
    registry.refusal = (status, {"Retry-After": "3600"}, b"")  # so each pull is one request
    registry.asked.clear()
    small.cli("resume", "j")
    wait_until("the job is named", lambda: "image_unavailable" in list_problems(small))
    problem = list_problems(small)["image_unavailable"]
    assert problem["subject"] == "j" and f"answered {status}" in problem["detail"], problem
    wait_until("a run says why",
               lambda: f"answered {status}" in (small.run(runs[-1])["detail"] or ""))
    assert runs_image(small, "lab/own:1")  # the waiting runs hold no slot
    assert len(registry.asked) <= 8, registry.asked
    registry.refusal = None
    records = [small.wait_run(run) for run in runs]
    assert [r["state"] for r in records] == ["succeeded"] * 30
    assert sum(r["attempt"] - 1 for r in records) <= 20
    assert "image_unavailable" not in list_problems(small)


PAGE = (200, {"Content_Type": "text/html"}, b"<html>Back soon</html>")
LATER = {"Retry-After": "3600"}
WRONG_ANSWERS = {
    "408": ("/v2/", lambda path: (408, LATER, b"")),
    "425": ("/v2/", lambda path: (425, LATER, b"")),
    "page": ("/v2/", lambda path: PAGE),
    "page-for-blobs": ("/blobs/", lambda path: PAGE),
    "page-for-tokens": ("/page", lambda path: PAGE),
    "redirect-loop": ("/v2/", lambda path: (302, {"Location": path}, b"")),
    "no-content": ("/v2/", lambda path: (204, {}, b"")),
}


@pytest.mark.parametrize("kind", WRONG_ANSWERS)
def test_runs_wait_while_the_registry_answers_wrongly(small, registry, kind):  # noqa: F811
    where, answer = WRONG_ANSWERS[kind]
    push_large(registry, "lab/large:1")
    (run,) = queue_paused_runs(small, "j", "hub/lab/large:1", 1, retries={"max": 0})
    evict_all(small)
    registry.gate = lambda method, path: answer(path) if where in path else None
    if kind == "page-for-tokens":
        registry.may, registry.realm = lambda who, name: True, f"http://{registry.addr}/page"
    small.cli("resume", "j")
    wait_until("the job is named, or its run has failed",
               lambda: {"image_unavailable", "job_failed"} & set(list_problems(small)))
    assert "image_unavailable" in list_problems(small), small.run(run)["detail"]
    registry.gate = registry.may = None
    assert small.wait_run(run)["state"] == "succeeded"


def test_runs_return_to_the_queue_while_the_registry_is_silent(small, registry):  # noqa: F811
    """One job gets no manifest, and the other no blob. Both wait out the same 30 seconds."""
    runs = []
    for job in "manifests", "blobs":
        push_large(registry, f"lab/no-{job}:1")
        runs += queue_paused_runs(small, job, f"hub/lab/no-{job}:1", 1, retries={"max": 0})
    evict_all(small, -50 * MB)
    over, held = threading.Event(), []

    def hold(method, path):
        if "/no-manifests/manifests/" in path or "/no-blobs/blobs/" in path:
            held.append(path)
            over.wait(120)

    registry.gate = hold
    for job in "manifests", "blobs":
        small.cli("resume", job)
    try:
        wait_until("each is asked for again", lambda: len(held) == 2 * len(set(held)) > 0, 60)
        assert [small.run(run)["attempt"] for run in runs] == [2, 2]
        registry.gate, registry.refusal = None, (503, LATER, b"")
    finally:
        over.set()
    wait_until("a job is named", lambda: "image_unavailable" in list_problems(small))
    registry.refusal = None
    assert [small.wait_run(run)["state"] for run in runs] == ["succeeded"] * 2


def test_a_wait_for_an_unreachable_registry_ends_at_queue_timeout(small, registry):  # noqa: F811
    push_large(registry, "lab/large:1")
    put_job(small, "j", shell("true", "hub/lab/large:1", queue_timeout="6s"))
    run = small.submit("j", "--delay", "8s")
    evict_all(small)
    registry.close()
    small.stop()  # which closes its connection to the registry
    small.start()
    record = small.wait_run(run)
    assert record["reason"] == "deadline" and record["attempt"] > 1, record
    assert "image" in record["detail"] and registry.addr in record["detail"], record["detail"]


@pytest.mark.parametrize("status", [401, 404])
def test_a_permanent_error_fails_the_run_at_once(small, registry, status):  # noqa: F811
    push_large(registry, "lab/large:1")
    (run,) = queue_paused_runs(small, "j", "hub/lab/large:1", 1)
    evict_all(small)
    registry.refusal = (status, {}, b"")
    small.cli("resume", "j")
    record = small.wait_run(run)
    assert (record["state"], record["reason"], record["attempt"]) == ("failed", "image", 1)


def test_a_run_waits_while_another_node_cannot_pull(make_disk, own_cluster, registry,  # noqa: F811
                                                    upstream):
    disk = make_disk()
    (other := disk.parent / "other").mkdir(mode=0o711)
    c = own_cluster(names=("alpha",), node__data_dir=disk, **upstream)
    c.add("beta", node__data_dir=other, **upstream)
    c.whole()
    owner = c["alpha"]
    push_large(registry, "lab/large:1")
    runs = queue_paused_runs(owner, "j", "hub/lab/large:1", 3, retries={"max": 0},
                             require=["node.name=beta"])
    registry.refusal = (503, {"Retry-After": "3600"}, b"")
    leave_room(disk, -60 * MB)
    wait_until("both copies are evicted",
               lambda: all(b"large" not in node.cli("images").stdout for node in c))
    (disk.parent / "filler").unlink()
    owner.cli("resume", "j")
    wait_until("the job is named", lambda: "image_unavailable" in list_problems(owner))
    assert "beta" in list_problems(owner)["image_unavailable"]["detail"]
    registry.refusal = None
    assert [owner.wait_run(run)["state"] for run in runs] == ["succeeded"] * 3


def test_the_image_of_a_waiting_run_is_evicted_last(small, registry):  # noqa: F811
    for name in "needed", "idle":
        push_large(registry, f"lab/{name}:1")
    queue_paused_runs(small, "j", "hub/lab/needed:1", 1)
    assert runs_image(small, "hub/lab/idle:1")
    leave_room(small.disk, 0)
    wait_until("an image is evicted", lambda: "evicting image" in small.log())
    assert small.log().split("evicting image ")[1].startswith("hub/lab/idle")


@pytest.mark.parametrize("room", [18 * MB, 30 * MB], ids=["blob", "unpacked"])
def test_a_pull_waits_for_an_eviction(small, registry, room):  # noqa: F811
    for tag in "12":
        push_large(registry, f"lab/large:{tag}")
    assert runs_image(small, "hub/lab/large:1")
    leave_room(small.disk, room)
    record = small.wait_run(small.submit("hub/lab/large:2", "--", "true"))
    assert (record["state"], record["attempt"]) == ("succeeded", 1), record


def start_idle_worker(node, registry):  # noqa: F811
    """The registry gets lab/large:1, which the worker uses, and lab/large:2."""
    for tag in "12":
        push_large(registry, f"lab/large:{tag}")
    put_job(node, "w", shell(WORKER, "hub/lab/large:1", worker="lambda"))
    assert node.wait_run(faults.trigger(node, "w", b"x"))["state"] == "succeeded"


@pytest.mark.parametrize("room", [18 * MB, 30 * MB], ids=["blob", "unpacked"])
def test_an_idle_worker_gives_way_to_a_pull(small, registry, room):  # noqa: F811
    start_idle_worker(small, registry)
    leave_room(small.disk, room)
    assert runs_image(small, "hub/lab/large:2")
    assert small.http("GET", "/v1/workers").json()["workers"] == []


def test_an_idle_worker_stays_while_nothing_waits_for_room(small, registry):  # noqa: F811
    start_idle_worker(small, registry)
    assert runs_image(small, "hub/lab/large:2")
    leave_room(small.disk, 4 * MB)
    wait_until("the newer image is evicted", lambda: count_large_blobs(small.disk) == 1)
    assert [w["state"] for w in small.http("GET", "/v1/workers").json()["workers"]] == ["idle"]


def test_layers_that_fit_only_singly_wait_for_an_eviction(small, registry):  # noqa: F811
    push_large(registry, "lab/large:1", 40 * MB)
    layers = [lab_image.layer(lab_image.entry("file", name, name.encode() * (10 * MB)))
              for name in "abc"]
    lab_image.push(registry, "lab/large:2", [lab_image.base_layer(), *layers],
                   blobs=[lab_image.compress_base_layer(), *layers])
    assert runs_image(small, "hub/lab/large:1")
    leave_room(small.disk, 18 * MB)
    assert runs_image(small, "hub/lab/large:2")


def test_a_run_waits_while_other_files_take_the_room(small, registry):  # noqa: F811
    push_large(registry, "lab/large:1")
    (run,) = queue_paused_runs(small, "j", "hub/lab/large:1", 1, retries={"max": 0})
    evict_all(small)
    leave_room(small.disk, 18 * MB)
    small.cli("resume", "j")
    wait_until("the job is named", lambda: "image_unavailable" in list_problems(small))
    assert "disk" in list_problems(small)["image_unavailable"]["detail"]
    (small.disk.parent / "filler").unlink()
    assert small.wait_run(run)["state"] == "succeeded"


@pytest.mark.parametrize("size", [100 * MB, 170 * MB], ids=["unpacked", "blob"])
def test_an_image_that_can_never_fit_says_so(small, registry, size):  # noqa: F811
    push_large(registry, "lab/huge:1", size)
    r = small.cli("submit", "hub/lab/huge:1", "--wait", "--", "true", check=False)
    assert r.returncode != 0 and b"too large for the disk" in r.stderr, r.stderr
    runs = small.http("GET", "/v1/runs").json()["runs"]
    assert all((run["reason"], run["attempt"]) == ("image", 1) for run in runs), runs


def test_a_failed_eviction_is_a_problem(small, registry):  # noqa: F811
    push_large(registry, "lab/large:1")
    assert runs_image(small, "hub/lab/large:1")
    files = list((small.disk / "db").glob("images.db*"))
    subprocess.run(["chattr", "+i", *files], check=True)
    leave_room(small.disk, 0)
    wait_until("the node is named", lambda: "eviction_failed" in list_problems(small))
    subprocess.run(["chattr", "-i", *files], check=True)
    wait_until("the problem is gone", lambda: "eviction_failed" not in list_problems(small))
    assert count_large_blobs(small.disk) == 0
