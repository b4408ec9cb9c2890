"""A worker that is at one of its limits makes way for a new one."""
import pytest

import worker_jobs
from data_jobs import needs_loop

pytestmark = pytest.mark.timeout(180)
host, job = worker_jobs.host, worker_jobs.job  # fixtures


@pytest.mark.parametrize("kind, limit, orders, hit", [
    ("python", {"disk": "16MiB"}, {"fill": 20}, "disk"),
    ("http", {"disk": "16MiB"}, {"fill": 20}, "disk"),
    pytest.param("python", {"disk": {"size": "64MiB", "on": "disk"}}, {"fill": 80}, "disk",
                 marks=needs_loop),
    ("python", {"disk": {"files": 200}}, {"files": 300}, "files"),
    ("python", {"shm": "8MiB"}, {"fill": 10, "into": "/dev/shm"}, "shm"),
    ("python", {"pids": 16}, {"threads": 20}, "pids")])
def test_a_run_that_hits_a_limit_shows_it_and_retires_its_worker(job, kind, limit, orders, hit):
    j = job(kind, **{"memory": "512MiB", **limit})
    plain, full, fresh = j.call(throw="no limit"), j.call(**orders), j.call()
    assert (plain["state"], plain.worker) == ("failed", full.worker)
    assert "limits_hit" not in plain["resources"]
    assert (full["state"], full["resources"].get("limits_hit")) == ("failed", [hit]), full
    assert fresh.answer["count"] == 1 and j.why_ended(full.worker) == "full"


def test_a_worker_that_leaves_files_in_tmp_is_replaced_in_time(job):
    j = job(disk="16MiB")
    runs = [j.call(fill=5) for _ in range(8)]
    assert [run["state"] for run in runs] == ["succeeded"] * 8
    assert j.why_ended(runs[0].worker) == "full" and runs[0].worker == runs[1].worker


def test_what_a_worker_holds_since_its_first_run_is_no_reason(job):
    j = job(disk="16MiB")
    assert len({run.worker for run in (j.call(fill=14), j.call(sleep=0.1), j.call(sleep=0.1),
                                       j.call())}) == 1


@needs_loop
@pytest.mark.parametrize("kind, orders", [
    ("python", {"fill": 20}), ("http", {"fill": 20}), ("python", {"files": 20000}),
    ("python", {"fill": 10, "throw": "No space left on device"}),
    ("python", {"fill": 20, "tidy": "throw"}), ("http", {"fill": 20, "tidy": "throw"}),
    ("python", {"files": 20000, "exit_when_full": True}),
    ("python", {"fill": 20, "exit_when_full": True})],
    ids=["bytes", "http", "files", "tidy", "removed", "http-removed", "exit-files", "exit-bytes"])
def test_a_full_cache_is_named_and_emptied(job, kind, orders):
    j = job(kind, memory="512MiB", mounts=[{"cache": name, "at": at, "size": "16MiB"}
                                           for name, at in (("spare", "/s"), ("kept", "/c"))])
    plain = j.call(fill=1, into="/s", throw="no limit")
    full = j.call(into="/c", **orders)
    assert "cache" not in plain["detail"] and plain.worker == full.worker
    assert full["state"] == "failed" and "cache 'kept'" in full["detail"], full
    assert j.call(fill=8, into="/c", read="/s/left-1").answer["count"] == 1


@needs_loop
def test_a_cache_that_was_full_in_an_earlier_run_is_kept(job):
    j = job(memory="512MiB", mounts=[{"cache": "c", "at": "/c", "size": "16MiB"}])
    coped, failed = j.call(fill=20, into="/c", tidy="go on"), j.call(throw="no limit")
    assert (coped["state"], failed["state"]) == ("succeeded", "failed")
    assert "cache" not in failed["detail"] and j.call().worker == coped.worker
