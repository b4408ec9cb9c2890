"""Quotas hold for the whole cluster, whichever nodes the runs come to."""
import json
import urllib.parse
from datetime import datetime

import pytest

import faults
from conftest import wait_until
from tenants import Cluster
from test_tls import tls_ready

IMAGE = "public/busybox:1"


@pytest.fixture(scope="module")
def world(nothing_left, tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("quotas"), 3, node__slots=4) as cluster:
        cluster.admin.push(cluster.directory, IMAGE)
        yield cluster


def quota(world, prefix, *options):
    before = shown(world.admin.http("GET", "/v1/quotas"), prefix)
    world.admin.cli("quota", "set", prefix, *options)
    limits = {**shown(world.admin.http("GET", "/v1/quotas"), prefix), "used": None}
    assert limits != {**before, "used": None}
    world.admin.everywhere("all know the quota", "/v1/quotas",
                           lambda a: {**shown(a, prefix), "used": None} == limits)


def shown(answer, prefix):
    return next((q for q in answer.json()["quotas"] if q["prefix"] == prefix), {})


def pausing_job(world, name, **more):
    world.admin.apply(name, **{"image": IMAGE, "command": faults.PAUSE.split(), "grace": "1s",
                               "memory": "64MiB", "retries": {"max": 0}, **more})


def at_work(world, count):
    wait_until(f"{count} runs are at work", lambda: len(faults.pausing(world.nodes)) == count, 60)


def waits(world, run, why):
    def explained():
        answer = world.admin.ok("GET", f"/v1/runs/{run}/placement")
        return answer["basis"] == "quota" and why in answer["detail"]
    wait_until(f"run {run} waits: {why}", explained)


def cancel(world, *runs):
    for run in runs:
        world.admin.http("POST", f"/v1/runs/{run}/cancel")
    for run in runs:
        world.admin.ended(run)
    at_work(world, 0)


def most_at_once(records):
    edges = sorted((datetime.fromisoformat(r[key].replace("Z", "+00:00")), step)
                   for r in records for key, step in (("started_at", 1), ("ended_at", -1)))
    return max(sum(step for _, step in edges[:i + 1]) for i in range(len(edges)))


def test_runs_of_all_jobs_and_nodes_count_together(world):
    admin = world.admin
    quota(world, "many-", "--runs", 2)
    for job in "many-a", "many-b":
        admin.apply(job, image=IMAGE, command=["sleep", "0.1"], memory="64MiB")
    runs = [admin.submit(f"many-{'ab'[i % 2]}", at=i % 3) for i in range(12)]
    batch = admin.ok("POST", "/v1/jobs/many-a/batches", {"count": 4}, at=1)["id"]
    records = [admin.ended(run) for run in runs]
    assert {r["state"] for r in records + [admin.ended(batch)]} == {"succeeded"}
    assert most_at_once(records + admin.ok("GET", f"/v1/runs?batch={batch}")["runs"]) <= 2


def test_a_job_with_a_rate_and_a_concurrency_gets_through(world):
    quota(world, "both-", "--runs", 1)
    world.admin.apply("both-a", image=IMAGE, command=["true"], rate="2/s", concurrency=2)
    records = [world.admin.ended(r) for r in [world.admin.submit("both-a", at=i) for i in range(3)]]
    assert {r["state"] for r in records} == {"succeeded"} and most_at_once(records) == 1


def test_a_run_says_that_it_waits_and_goes_on_when_the_quota_does(world):
    admin = world.admin
    pausing_job(world, "wait-a")
    first = admin.submit("wait-a", at=1)  # it runs before there is a quota, and counts
    at_work(world, 1)
    quota(world, "wait-", "--runs", 1, "--queued", 2)
    admin.everywhere("all know of that run", "/v1/quotas",
                     lambda a: shown(a, "wait-")["used"]["runs"] == 1)
    second, third = admin.submit("wait-a", at=2), admin.submit("wait-a", at=2)
    waits(world, second, "1 of 1 runs are active")
    assert b"the run waits for the quota of 'wait-'" in admin.cli("explain", second).stdout
    assert "the quota of 'wait-'" in admin.ok("GET", f"/v1/runs/{third}")["detail"]
    used = {"runs": 1, "queued": 2, "memory_bytes": 64 << 20, "disk_bytes": 0}
    admin.everywhere("all know what is used", "/v1/quotas",
                     lambda a: shown(a, "wait-")["used"] == used)
    full = admin.http("POST", "/v1/jobs/wait-a/runs", at=0)
    assert (full.status, full.headers["Retry-After"]) == (429, "1")
    for command in ("quota", "ls"), ("status",):
        assert b"1 of 1  2 of 2" in admin.cli(*command).stdout
    quota(world, "wait-", "--runs", 2)
    at_work(world, 2)
    waits(world, third, "2 of 2 runs")
    admin.cli("quota", "rm", "wait-")
    at_work(world, 3)
    cancel(world, first, second, third)


def test_memory(world):
    admin = world.admin
    quota(world, "mem-", "--memory", "200MiB")
    pausing_job(world, "mem-small")
    pausing_job(world, "mem-large", memory="150MiB")
    small = [admin.submit("mem-small", at=at) for at in (0, 1)]
    at_work(world, 2)
    large = admin.submit("mem-large", at=2)
    waits(world, large, "of memory")
    spec = urllib.parse.urlencode({"spec": json.dumps({"memory": "201MiB"})})
    never = admin.http("POST", f"/v1/jobs/mem-small/runs?{spec}")
    assert (never.status, never.json()["code"]) == (422, "over_quota")
    # One that can never start under a lower quota ends, and holds up no other.
    quota(world, "mem-", "--memory", "128MiB")
    record = admin.ended(large)
    assert record["reason"] == "quota" and "the whole quota of 'mem-'" in record["detail"]
    cancel(world, *small)
    admin.apply("mem-unsaid", image=IMAGE, command=["true"])
    record = admin.ended(admin.submit("mem-unsaid"))
    assert (record["state"], record["limits"]["memory_bytes"]) == ("succeeded", 128 << 20)


def test_disk(world):
    if "out" in world.admin.ok("GET", "/v1/nodes/n0")["disk"]:
        pytest.skip("this machine gives runs no disks")
    quota(world, "disk-", "--disk", "24MiB")
    pausing_job(world, "disk-a", disk={"size": "16MiB", "on": "disk", "files": 100})
    first = world.admin.submit("disk-a")
    at_work(world, 1)
    second = world.admin.submit("disk-a", at=1)
    waits(world, second, "of disk")
    world.admin.ok("POST", f"/v1/runs/{first}/cancel")
    wait_until("the second one runs",
               lambda: world.admin.ok("GET", f"/v1/runs/{second}")["state"] == "running")
    cancel(world, second)


def test_bad_quotas(world):
    for prefix, document, word in (
            ("x-", {}, "one of"), ("x-", {"runs": 0}, "runs:"), ("x-", {"cpus": 1}, "cpus"),
            ("x-", {"memory": "much"}, "memory:"), ("x" * 63, {"runs": 1}, "prefix"),
            ("x*", {"runs": 1}, "prefix")):
        answer = world.admin.http("PUT", f"/v1/quotas/{prefix}", document)
        assert answer.status == 422 and word in answer.json()["detail"], answer.body
    world.admin.ok("PUT", "/v1/quotas/x-", {"runs": 1})
    assert world.admin.http("PUT", "/v1/quotas/x-y-", {"runs": 1}).status == 409
    assert world.admin.http("DELETE", "/v1/quotas/y-").json()["code"] == "unknown_quota"
    for words in ["set", "x-"], ["ls", "--runs", "1"], ["rm"], ["make", "x-"]:
        assert world.admin.cli("quota", *words, check=False).returncode == 2


def test_it_holds_when_keepers_change(world):
    """Two nodes leave, whichever quotas they keep, and the last one starts again."""
    admin, (stays, *leave) = world.admin, world.nodes
    prefixes = [f"keep{i}-" for i in range(3)]
    for prefix in prefixes:
        quota(world, prefix, "--runs", 1)
        pausing_job(world, prefix + "a", require=["node.name=n0"])
    first = [admin.submit(prefix + "a") for prefix in prefixes]
    at_work(world, 3)
    second = [admin.submit(prefix + "a") for prefix in prefixes]
    for node in leave:
        node.stop()
    stays.kill()
    tls_ready(stays.start(wait=False), stays.tls)
    for run in second:
        waits(world, run, "1 of 1 runs")
    faults.go_on(world.nodes, 3)
    ends = [admin.ended(run) for run in first]
    faults.go_on(world.nodes, 3)
    for end, run in zip(ends, second):
        assert most_at_once([end, admin.ended(run)]) == 1
