"""What Prometheus reads: counters that never fall, and names that mean what others mean by them."""
import re
import signal
import time

from conftest import IMAGE, wait_for
from faults import PAUSE, pausing
from members import cluster, metric

BURN = "i=0; while [ $i -lt 400000 ]; do i=$((i+1)); done"


def series(node, name, job):
    """The value of a job's series, or None."""
    text = node.http("GET", "/metrics").body.decode()
    found = re.search(rf'^{name}{{job="{job}",job_name="{job}"}} (\S+)$', text, re.M)
    return float(found[1]) if found else None


def put(node, name, script):
    r = node.http("PUT", f"/v1/jobs/{name}", {"image": IMAGE,
                                              "command": ["busybox", "sh", "-c", script]})
    assert r.status == 201, r.body
    return name


def start(node, job):
    return node.http("POST", f"/v1/jobs/{job}/runs").json()["id"]


def test_counters_never_fall(node_with_image):
    """rate() takes a fall for a new beginning, and adds all that another run has used."""
    node = node_with_image(telemetry__interval="200ms")
    put(node, "burn", f"{BURN}; echo done; sleep 1")
    name = "container_cpu_usage_seconds_total"
    first = start(node, "burn")
    wait_for(lambda: (series(node, name, "burn") or 0) > 0)
    second = start(node, "burn")
    seen = [series(node, name, "burn")]
    while any(node.run(r)["ended_at"] is None for r in (first, second)):
        seen.append(series(node, name, "burn"))
        time.sleep(0.05)
    seen += [series(node, name, "burn") for _ in range(3)]
    assert seen == sorted(seen), seen
    used = sum(node.run(r)["resources"]["cpu_seconds"] for r in (first, second))
    assert abs(seen[-1] - used) < 0.01, (seen[-1], used)
    assert series(node, "container_processes", "burn") is None  # nothing lives
    # What an earlier process has counted of a run that lives on does not count twice.
    put(node, "stay", f"{BURN}; {PAUSE}; true")
    run = start(node, "stay")
    wait_for(lambda: pausing([node]))  # it burns no more
    wait_for(lambda: (series(node, name, "stay") or 0) > 0.1)
    node.process.send_signal(signal.SIGQUIT)  # what runs goes on
    node.process.wait(20)
    node.start()
    wait_for(lambda: series(node, name, "stay") is not None)
    assert series(node, name, "stay") < 0.1
    node.http("POST", f"/v1/runs/{run}/cancel")


def test_processes_are_no_threads(node_with_image):
    node = node_with_image(telemetry__interval="200ms")
    # Scrapes begin before the last process does: cgroup v1 caches the list that it gave out.
    run = start(node, put(node, "many", "sleep 0.3; sleep 30 & sleep 30 & sleep 30 & wait"))
    wait_for(lambda: (series(node, "container_threads", "many") or 0) >= 5)
    assert series(node, "container_processes", "many") == 5  # with process 1
    assert series(node, "container_threads", "many") >= 5
    usage, working = (series(node, f"container_memory_{x}_bytes", "many")
                      for x in ("usage", "working_set"))
    assert 0 < working <= usage
    node.http("POST", f"/v1/runs/{run}/cancel")


def test_no_two_families_have_one_name_in_openmetrics(shared_node):
    """There a counter's family has no _total at its end."""
    text = shared_node.http("GET", "/metrics").body.decode()
    names = [n[:-6] if kind == "counter" else n
             for n, kind in re.findall(r"^# TYPE (\S+) (\S+)$", text, re.M)]
    assert len(names) == len(set(names)), sorted(n for n in names if names.count(n) > 1)


def test_members_are_counted(make_node):
    a, b = cluster(make_node, 2)
    assert metric(a, 'agent_members{state="alive"}') == 2
    b.kill()
    wait_for(lambda: metric(a, 'agent_members{state="alive"}') == 1, seconds=60)
    wait_for(lambda: metric(a, 'agent_members{state="dead"}') == 1, seconds=60)
