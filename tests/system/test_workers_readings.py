"""Short runs of a worker get brief readings; the metrics still count all that they use."""
import json
import time

from worker_jobs import host, job, metric  # noqa: F401 (fixtures)

CALLS = 100
WHOLE_EVERY = 0.1  # seconds: WHOLE_US of uv_worker_meter.c


def call_quickly(j, **orders):
    """One call after the other, each answered as soon as it has ended. Returns their records."""
    answers = [j.post(json.dumps(orders).encode(), {"Prefer": "wait=60"}) for _ in range(CALLS)]
    assert {r.status for r in answers} == {200}
    return [r.json() for r in answers]


def test_most_short_runs_have_only_processor_time_and_memory(job):  # noqa: F811
    j = job()
    j.call()
    began = time.monotonic()
    used = [run["resources"] for run in call_quickly(j)]
    periods = (time.monotonic() - began) / WHOLE_EVERY
    assert all(r["cpu_seconds"] > 0 and r["memory_peak_bytes"] > 0 for r in used)
    # In each period one reading is due, and one run at most has lasted for all of it.
    assert sum("oom_kills" in r for r in used) <= 2 * periods + 3
    assert j.call(spin=1.5 * WHOLE_EVERY)["resources"]["oom_kills"] == 0


def test_the_metrics_count_what_no_record_shows(job):  # noqa: F811
    j = job()
    call_quickly(j, spin=0.005)
    j.workers()  # reads the counters of the idle worker
    total, user, system = (metric(j.node, f"container_cpu_{name}_seconds_total", job_name=j.name)
                           for name in ("usage", "user", "system"))
    assert total >= 0.005 * CALLS
    assert user + system > total / 2, (total, user, system)
