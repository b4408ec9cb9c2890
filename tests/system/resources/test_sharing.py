"""How runs share the processors with default settings: long, busy runs take turns, others pass,
and a run is told its share."""
import contextlib
import os

import pytest

from cluster import Cluster
from conftest import wait_until
from faults import PAUSE, go_on, output, pausing, put_job, shell, trigger
from test_profile import share

SPIN = "while :; do :; done"
SPIN_FOR = "(ulimit -t %d; while :; do :; done); true"  # seconds of processor time
SAY_THREADS = 'echo "$OMP_NUM_THREADS/$OMP_WAIT_POLICY/$PYTHON_CPU_COUNT"'
API = 'api() { wget -qO- --header "Authorization: Bearer $AGENT_TOKEN" "$@"; }; '
ROOM = 8  # of a node with one or two processors


@contextlib.contextmanager
def only_processors(count):
    """Nodes that start meanwhile have so many processors."""
    everything = os.sched_getaffinity(0)
    if len(everything) < count:
        pytest.skip(f"needs {count} processors")
    os.sched_setaffinity(0, sorted(everything)[-count:])
    try:
        yield
    finally:
        os.sched_setaffinity(0, everything)


@pytest.fixture
def node_of(node_with_image):
    def make(processors, **settings):
        with only_processors(processors):
            return node_with_image(**settings)
    return make


def submit_batch(node, job, count, payload=""):
    r = node.http("POST", f"/v1/jobs/{job}/batches", {"count": count, "payload": payload})
    assert r.status == 202, r.body
    return r.json()["id"]


def list_runs(node, batch):
    return [node.run(r["id"]) for r in node.http("GET", f"/v1/runs?batch={batch}").json()["runs"]]


def count_most_at_once(runs):
    return max(sum(o["started_at"] <= r["started_at"] < o["ended_at"] for o in runs) for r in runs)


def run_to_success(node, job, payload=b""):
    run = node.wait_run(trigger(node, job, payload))
    assert run["state"] == "succeeded", run
    return run


def await_running(node, runs):
    wait_until("they run", lambda: all(node.run(r)["state"] == "running" for r in runs))


def cancel_all(node, *jobs):
    for job in jobs:
        node.cli("cancel", "--all", "-j", job)


def test_one_jobs_busy_runs_take_turns_and_a_call_passes_its_batch(node_of):
    node = node_of(1)
    put_job(node, "busy", shell(SPIN_FOR % 2))
    batch = submit_batch(node, "busy", 2)
    wait_until("the batch has begun", lambda: any(r["started_at"] for r in list_runs(node, batch)))
    call = node.wait_run(trigger(node, "busy"))
    assert node.wait_run(batch)["state"] == "succeeded"
    runs = list_runs(node, batch)
    assert count_most_at_once([*runs, call]) == 1
    assert max(r["started_at"] for r in runs) > call["started_at"]


def test_an_edited_jobs_batch_goes_by_its_own_runs(node_of):
    node = node_of(1)
    put_job(node, "edited", shell("sleep 0.3"))
    node.wait_run(submit_batch(node, "edited", 8))
    put_job(node, "edited", shell(SPIN_FOR % 1))
    batch = submit_batch(node, "edited", 3)
    assert node.wait_run(batch)["state"] == "succeeded"
    assert count_most_at_once(list_runs(node, batch)) == 1


def test_a_run_that_times_out_because_its_job_was_misjudged_runs_again(node_of):
    node = node_of(1)
    script = f'[ "$(cat)" = b ] || exec sleep 0.3; [ $AGENT_ATTEMPT = 2 ] || {SPIN}'
    put_job(node, "mixed", shell(script, timeout="3s"))
    node.wait_run(submit_batch(node, "mixed", 8, "w"))
    batch = submit_batch(node, "mixed", 6, "b")
    assert node.wait_run(batch)["state"] == "succeeded"
    assert [r["attempt"] for r in list_runs(node, batch)] == [2] * 6


def test_one_offs_of_a_program_take_turns_and_other_programs_pass(node_of):
    node = node_of(1)

    def submit(script):
        return node.cli("submit", "lab/busybox:1", "--", "sh", "-c", script).stdout.decode().strip()
    first, second = submit(f"{SPIN} # 1"), submit(f"{SPIN} # 2")
    await_running(node, [first])
    assert node.wait_run(submit("echo hi"))["state"] == "succeeded"
    assert node.wait_run(submit("echo again"))["state"] == "succeeded"
    assert node.run(second)["state"] == "queued"
    node.cli("cancel", second, first)


def test_short_runs_and_higher_priorities_pass_a_full_node(node_of):
    node = node_of(1)
    put_job(node, "call", shell(f'[ "$(cat)" != hang ] || {PAUSE}'))
    put_job(node, "urgent", shell(PAUSE, priority=1))
    for _ in range(5):
        run_to_success(node, "call")
    jobs = [f"long{i}" for i in range(ROOM + 2)]
    for job in jobs:
        put_job(node, job, shell(SPIN, nice=19))
    *running, waiting = [trigger(node, job) for job in jobs]
    await_running(node, running)
    for _ in range(5):
        run_to_success(node, "call")
    hanging = trigger(node, "call", b"hang")
    wait_until("the call hangs", lambda: pausing([node]))
    pids = pausing([node])
    await_running(node, [trigger(node, "urgent")])
    wait_until("the call that hangs has the usual weight",
               lambda: share(node, hanging, pids) in (None, 100))
    assert node.run(waiting)["waits_for"] == "room"
    cancel_all(node, *jobs, "urgent", "call")


def test_explain_predicts_the_wait_by_the_place_in_the_queue(node_of):
    node = node_of(1)
    put_job(node, "busy", shell(f"read more; {SPIN_FOR % 1}; [ $more = n ] || {SPIN}"))
    alone = run_to_success(node, "busy", b"n\n")
    runs = [trigger(node, "busy", b"y\n") for _ in range(12)]
    await_running(node, runs[:1])

    def predict_wait(run):
        placement = node.http("GET", f"/v1/runs/{run}/placement").json()
        only, = placement["candidates"]
        assert placement["waits_for_job"] and only["job_full"], placement
        return only["expected"]["wait_seconds"], only["expected"]["run_seconds"]
    (first, each), (last, _) = predict_wait(runs[1]), predict_wait(runs[11])
    assert 0 < each < 3 * alone["run_seconds"]
    assert last > 10 * each and last > first
    assert b"is busy with the same job" in node.cli("explain", runs[1]).stdout
    cancel_all(node, "busy")


def test_a_node_that_joins_takes_only_its_share(image_tar):
    with contextlib.closing(Cluster(names=())) as c:
        def add(name):
            with only_processors(1):
                c.add(name, node__slots="auto").cli("push", image_tar)
            c.whole()
        add("a")
        put_job(c["a"], "busy", shell(SPIN, nice=19))
        runs = [trigger(c["a"], "busy") for _ in range(4)]

        def list_nodes():
            return sorted(r["node"] for r in map(c["a"].run, runs) if r["state"] == "running")
        for names in "ab", "abc":
            add(names[-1])
            wait_until("each node has a run", lambda: set(list_nodes()) == set(names), 30)
            assert list_nodes() == list(names)
        cancel_all(c["a"], "busy")


@pytest.mark.parametrize("env,expected", [({}, b"1\n"), ({"MC_CORES": "7"}, b"7\n")])
def test_r_is_told_its_threads(node_of, env, expected):
    node = node_of(2)
    put_job(node, "r", shell('echo "$MC_CORES"', cpus=1, env=env))
    assert output(node, run_to_success(node, "r")["id"]) == expected


def test_a_run_that_shares_its_node_is_told_its_share(node_of):
    node = node_of(2)
    put_job(node, "says", shell(SAY_THREADS))
    put_job(node, "own", shell(SAY_THREADS, env={"OMP_NUM_THREADS": "7", "PYTHON_CPU_COUNT": "5"}))
    put_job(node, "busy", shell(SPIN, nice=19))
    for _ in range(3):  # these runs are not about to start
        node.cli("submit", "--delay", "1h", "says")
    alone = run_to_success(node, "says")
    assert output(node, alone["id"]) == b"//\n" and "thread_share" not in alone["resources"]
    put_job(node, "single", shell(SAY_THREADS, concurrency=1))
    batch = node.wait_run(submit_batch(node, "single", 3))
    assert output(node, batch["id"]) == b"//\n" * 3
    put_job(node, "many", shell(SAY_THREADS))
    batch = node.wait_run(submit_batch(node, "many", 6))
    assert output(node, batch["id"]).startswith(b"1/passive/1\n" * 2)
    await_running(node, [trigger(node, "busy")])
    beside = run_to_success(node, "says")
    assert output(node, beside["id"]) == b"1/passive/1\n"
    assert beside["resources"]["thread_share"] == 1
    assert output(node, run_to_success(node, "own")["id"]) == b"7//5\n"
    cancel_all(node, "busy")


@pytest.mark.parametrize("child, slots", [("child", "auto"), ("parent", "auto"), ("child", 8)])
def test_runs_that_wait_for_their_children_do_not_block_them(node_of, child, slots):
    """More parents come than the node has room or memory for, and none ends before its child."""
    node = node_of(1, node__memory="512MiB", sandbox__memory="64MiB", node__slots=slots)
    put_job(node, "child", shell("echo done"))
    put_job(node, "parent", shell(
        f'{API} [ "$(cat)" = top ] || exec echo done; {PAUSE}; '
        f'api --header "Prefer: wait=60" --post-data leaf "$AGENT_ADDR/v1/jobs/{child}/runs" '
        '| grep -q succeeded', submits=[child]))
    runs = [trigger(node, "parent", b"top") for _ in range(ROOM + 2)]
    wait_until("parents fill half of the memory", lambda: len(pausing([node])) == 4)

    def have_all_ended():
        go_on([node], 0)
        return all(node.run(r)["ended_at"] for r in runs)
    wait_until("all parents have ended", have_all_ended, 50)
    assert {node.run(r)["state"] for r in runs} == {"succeeded"}


def test_a_first_batch_gets_the_memory_that_its_first_runs_have_taught(node_of):
    node = node_of(1, node__memory="256MiB", sandbox__memory="16MiB")
    put_job(node, "grows", shell(
        "dd if=/dev/zero of=/dev/shm/f bs=1M count=80 2>/dev/null; sleep 1"))
    batch = submit_batch(node, "grows", 4)
    assert node.wait_run(batch)["state"] == "succeeded"
    assert [r["attempt"] for r in list_runs(node, batch)] == [1] * 4


def test_a_batch_of_an_image_asks_for_a_job(shared_node, image):
    said = shared_node.cli("submit", "--count", "2", image, "--", "true", check=False)
    assert said.returncode == 1 and b"a batch needs a job" in said.stderr
