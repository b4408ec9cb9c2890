"""A job without `memory` is killed only when its node, sandbox.memory_max or its quota has no room.

SLOW=1 runs Java, Node.js and Python 50 times each; MEMORY_SEED chooses their payloads."""
import contextlib
import os
import pathlib
import random
import signal

import pytest

import faults
import runtime_images
import worker_jobs
from conftest import proc_status, wait_until
from data_jobs import MIB, finish, needs_loop, ran, start
from debian_image import Unavailable
from faults import PAUSE, go_on, put_job, shell, trigger
from members import cluster
from program_images import push_programs

ONCE = {"retries": {"max": 0}}


def writes(mib, path="/a"):
    return f"dd if=/dev/zero of={path} bs=64k count={16 * mib} status=none"


def takes(mib):
    """A script that fills so much memory as fast as it can. A signal can cut one read short."""
    return f"dd if=/dev/zero of=/dev/null bs={mib}M count=1 iflag=fullblock"


def holds(mib):
    """A script that keeps so much memory until go_on()."""
    return f"dd if=/dev/zero bs={mib}M count=1 | {{ head -c 1 >/dev/null; {PAUSE}; }}; true"


def await_pauses(nodes, count):
    wait_until(f"{count} jobs pause", lambda: len(faults.pausing(nodes)) == count)


def held_mib(node):
    nodes = node.http("GET", "/v1/nodes").json()["nodes"]
    return next(n for n in nodes if n["address"].endswith(f":{node.port}"))[
        "memory_reserved_bytes"] / MIB


def end_of(record):
    return record["state"], record["attempt"]


@pytest.fixture
def shared(shared_node, image):
    return shared_node


@pytest.fixture
def small(node_with_image):
    """A node with 400 MiB for runs, of which a job without `memory` reserves 32."""
    return lambda **more: node_with_image(node__memory="400MiB", sandbox__memory="32MiB", **more)


# ---- growth ----

def test_a_large_payload_after_small_ones_runs_once(shared):
    put_job(shared, "taught", shell(
        "dd if=$PAYLOAD_FILE of=/dev/null bs=$(stat -c %s $PAYLOAD_FILE) count=1", **ONCE))
    for mib in [1] * 10 + [150, 1]:
        record = shared.wait_run(trigger(shared, "taught", bytes(mib * MIB)))
        assert end_of(record) == ("succeeded", 1), record
        assert record["limits"]["memory_bytes"] == 512 * MIB


def test_two_gibibytes_at_once(shared):
    if shared.http("GET", "/v1/nodes").json()["nodes"][0]["memory_bytes"] < 6000 * MIB:
        pytest.skip("this machine has less than 6 GiB for runs")
    record = ran(shared, takes(2000), "sudden", **ONCE)
    assert end_of(record) == ("succeeded", 1), record
    assert record["limits"]["memory_bytes"] == 2048 * MIB


@pytest.mark.parametrize("policy", ["learned", "least-loaded"])
def test_files_in_memory_grow_too_under_any_policy(small, policy):
    record = ran(small(routing__policy=policy), writes(200), **ONCE)
    assert end_of(record) == ("succeeded", 1), record
    assert record["limits"]["memory_bytes"] == 256 * MIB


def test_a_limit_that_was_asked_for_stays(shared):
    record = ran(shared, takes(100), "fixed", memory="64MiB")
    assert (record["reason"], record["attempt"]) == ("oom", 1)
    assert record["limits"]["memory_bytes"] == 64 * MIB


@pytest.mark.parametrize("settings, most", [({}, 400), ({"sandbox__memory_max": "100MiB"}, 100)])
def test_a_run_that_had_all_that_it_may_have_fails_once(small, settings, most):
    node = small(**settings)
    for _ in range(2):  # what is learned from the first kill does not raise the ceiling
        record = ran(node, takes(500))
        assert (record["reason"], record["attempt"]) == ("oom", 1), record
        assert record["limits"]["memory_bytes"] == most * MIB


@needs_loop
def test_page_cache_makes_nothing_grow(small):
    node = small()
    run = start(node, f"{writes(300)}; cat /a >/dev/null; {PAUSE}; true",
                disk={"size": "400MiB", "on": "disk"})
    await_pauses([node], 1)
    other = start(node, holds(200), "other")  # with that page cache the node would be over
    await_pauses([node], 2)
    wait_until("the other run is counted", lambda: held_mib(node) > 232)
    assert held_mib(node) < 245
    go_on([node], 2)
    record = finish(node, run)
    assert end_of(record) == end_of(finish(node, other)) == ("succeeded", 1)
    assert record["limits"]["memory_bytes"] == 32 * MIB
    assert record["resources"]["memory_peak_bytes"] > 200 * MIB
    assert node.http("GET", "/v1/profiles/j").json()["memory"]["p99_bytes"] < 64 * MIB


def test_a_run_on_another_node_tells_its_limit(make_node, image_tar):
    a, _ = cluster(make_node, 2, gossip__profile="local", sandbox__memory="32MiB")
    a.cli("push", image_tar)
    record = ran(a, takes(100), require=["node.name=n1"])
    assert (*end_of(record), record["node"]) == ("succeeded", 1, "n1")
    assert record["limits"]["memory_bytes"] == 128 * MIB


def test_a_worker_grows_and_stays(small):
    job = worker_jobs.Job(small(), memory=None)
    first, large, third = job.call(), job.call(allocate=150), job.call()
    assert end_of(large) == ("succeeded", 1) and large["limits"]["memory_bytes"] == 256 * MIB
    assert first.worker == large.worker == third.worker
    assert job.workers()[0]["memory_limit_bytes"] == 256 * MIB


# ---- a full node ----

def test_no_run_is_admitted_into_memory_that_is_taken(small):
    node = small()
    grown = start(node, f"{holds(300)}; {PAUSE} & wait; true")
    wait_until("the node counts what the run uses", lambda: held_mib(node) >= 300)
    second = start(node, "true", "second", memory="150MiB")
    assert "busy" in node.cli("explain", second, "-o", "json").stdout.decode()
    assert node.run(second)["state"] == "queued"
    go_on([node])  # the first run gives its memory back, and goes on
    assert end_of(node.wait_run(second)) == ("succeeded", 1)
    go_on([node])
    assert end_of(node.wait_run(grown)) == ("succeeded", 1)


@pytest.mark.parametrize("restart", [None, faults.kill_agent, faults.kill_launcher])
def test_the_run_furthest_above_its_reservation_is_killed(small, restart):
    """It is neither the largest nor the one that allocates last."""
    node = small()
    within = start(node, f"{PAUSE}; {holds(200)}", "within", memory="220MiB")
    await_pauses([node], 1)
    pause, = faults.pausing([node])
    little = start(node, holds(50), "little")
    far = start(node, f"[ $AGENT_ATTEMPT = 2 ] || {{ {holds(170)}; }}", "far")
    await_pauses([node], 3)
    if restart:
        worker_jobs.restart(node, restart)
    os.kill(pause, signal.SIGTERM)
    wait_until("a run is killed", lambda: node.run(far)["attempt"] == 2)
    assert node.run(far)["limits"]["memory_bytes"] >= 340 * MIB
    assert "memory_reserved_bytes" not in node.run(far)["limits"]  # all of it is reserved
    go_on([node], 2)
    assert [end_of(node.wait_run(r)) for r in (within, little, far)] == [
        ("succeeded", 1), ("succeeded", 1), ("succeeded", 2)]
    killed = next(a for a in node.run(far)["attempts"] if a["attempt"] == 1)
    assert killed["reason"] == "oom" and "its node ran out of memory" in killed["detail"], killed
    assert node.http("GET", "/v1/profiles/far").json()["memory"]["oom_kills"] == 1


@pytest.mark.parametrize("restart", [None, faults.kill_launcher])
def test_a_run_that_cannot_be_repeated_is_killed_last(small, restart):
    node = small()
    once = start(node, holds(300), "once", **ONCE)
    await_pauses([node], 1)
    if restart:
        worker_jobs.restart(node, restart)
    other = start(node, f"[ $AGENT_ATTEMPT = 2 ] || {{ {holds(150)}; }}", "other")
    wait_until("a run is killed", lambda: node.run(other)["attempt"] == 2
               or node.run(once)["state"] == "failed")
    go_on([node])
    assert [end_of(node.wait_run(r)) for r in (once, other)] == [("succeeded", 1), ("succeeded", 2)]


@pytest.mark.parametrize("neighbours, ends", [
    (2, [("failed", 1), ("succeeded", 1), ("succeeded", 1)]),
    (4, [("succeeded", 1)] * 4 + [("succeeded", 2)])])
def test_runs_that_only_fit_by_their_learned_size_give_way(node_with_image, neighbours, ends):
    """Without learning this node starts three runs, so two neighbours have a right to stay."""
    node = node_with_image(node__memory="400MiB", sandbox__memory="128MiB", node__slots=8)
    put_job(node, "other", shell(f"[ -s $PAYLOAD_FILE ] && exec {takes(40)}; "
                                 f"[ $AGENT_ATTEMPT = 2 ] || {{ {holds(40)}; }}"))
    for _ in range(5):
        node.wait_run(trigger(node, "other", b"teach"))
    once = start(node, f"{PAUSE}; {holds(330 if neighbours == 2 else 250)}", "once", **ONCE)
    await_pauses([node], 1)
    pause, = faults.pausing([node])
    others = [trigger(node, "other") for _ in range(neighbours)]
    await_pauses([node], 1 + neighbours)
    os.kill(pause, signal.SIGTERM)
    wait_until("a run is killed", lambda: node.run(once)["state"] == "failed"
               or any(node.run(r)["attempt"] == 2 for r in others))

    def end_pauses():
        for pid in faults.pausing([node]):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)
        return all(node.run(r)["state"] in ("succeeded", "failed") for r in (once, *others))
    wait_until("all runs have ended", end_pauses)
    assert [end_of(node.run(once)), *sorted(end_of(node.run(r)) for r in others)] == ends
    for run in map(node.run, others):
        assert run["attempt"] == 1 or "allows no retry" in run["attempts"][0]["detail"]


def test_an_idle_worker_makes_room_for_a_run_that_grows(small):
    node = small()
    job = worker_jobs.Job(node, memory=None)
    worker = job.call(allocate=250).worker
    run = start(node, holds(250))
    assert job.why_ended(worker) == "room"
    go_on([node])
    assert end_of(node.wait_run(run)) == ("succeeded", 1)


def test_a_kill_inside_a_pipeline_fails_the_run(small):
    """cgroup v1 kills one process, and the shell exits with 0 before the launcher reacts."""
    node = small()
    run = start(node, f"{PAUSE}; {takes(100)} | wc -c", memory="32MiB", **ONCE)
    await_pauses([node], 1)
    pause, = faults.pausing([node])
    job = int(proc_status(pause)["PPid"])
    node.process.send_signal(signal.SIGSTOP)
    try:
        os.kill(pause, signal.SIGTERM)
        faults.await_death(job)
    finally:
        node.process.send_signal(signal.SIGCONT)
    record = node.wait_run(run)
    assert (record["state"], record["reason"]) == ("failed", "oom"), record


def test_a_kill_by_the_kernel_above_all_runs_ends_one_run(small):
    """cgroup v1 tells every group below of it."""
    node = small()
    limits = [f for g in faults.groups_left(node)
              for f in pathlib.Path(g).glob("memory.limit_in_bytes")]
    if not limits:
        pytest.skip("this machine has no memory controller of cgroup v1")
    limits[0].write_text(str(200 * MIB))
    bystander = start(node, holds(5), "bystander", memory="32MiB")
    await_pauses([node], 1)
    assert ran(node, f"{takes(300)}; sleep 60", **ONCE)["reason"] == "oom"
    go_on([node])
    assert end_of(node.wait_run(bystander)) == ("succeeded", 1)


# ---- files ----

FILES = writes(150)


def disk_of(record):
    return record["limits"].get("disk_on", "memory")


@needs_loop
@pytest.mark.parametrize("where", ["n0", "n1"])
def test_after_a_kill_for_files_runs_get_a_disk(make_node, image_tar, where):
    nodes = cluster(make_node, 2, gossip__profile="local", sandbox__memory="32MiB",
                    sandbox__memory_max="100MiB")
    nodes[0].cli("push", image_tar)
    first = ran(nodes[0], FILES, require=[f"node.name={where}"])
    assert (*end_of(first), disk_of(first)) == ("succeeded", 2, "disk"), first
    node = nodes[int(where[1])]
    second = node.wait_run(trigger(node, "j"))
    assert (*end_of(second), disk_of(second)) == ("succeeded", 1, "disk"), second


@needs_loop
def test_a_job_with_memory_gets_the_disk_for_its_next_run(shared):
    first, second = (ran(shared, FILES, "scratch", memory="64MiB") for _ in range(2))
    assert (first["reason"], first["attempt"]) == ("oom", 1)
    assert (*end_of(second), disk_of(second)) == ("succeeded", 1, "disk"), second


@needs_loop
def test_sort_spills_to_a_disk_after_one_kill(shared):
    """Its buffer takes most of the memory, so the files are a small part when it is killed."""
    image = push_programs(shared, "lab/sort:1", "sort")
    script = "yes $(seq -s '' 200) | head -n 250000 | /usr/bin/sort -S 56M | wc -l"
    fields = {"image": image, "memory": "64MiB", "retries": {"max": 1, "delay": "0s"}}
    first, second = (ran(shared, script, "sort", **fields) for _ in range(2))
    assert (*end_of(first), disk_of(first), first["said"]) == ("succeeded", 2, "disk", "250000\n")
    killed = next(a for a in first["attempts"] if a["attempt"] == 1)
    assert "of it files that it wrote" in killed["detail"], killed
    assert "the job's next runs get a disk" in killed["detail"], killed
    assert (*end_of(second), disk_of(second)) == ("succeeded", 1, "disk"), second
    assert second["limits"]["memory_bytes"] == 64 * MIB


@needs_loop
@pytest.mark.parametrize("path, mib", [("/tmp/a", 1), ("/dev/shm/a", 40)])
def test_a_job_that_writes_little_to_its_file_system_keeps_the_tmpfs(shared, path, mib):
    for _ in range(2):
        record = ran(shared, f"{writes(mib, path)}; {takes(80)}", f"little-{mib}",
                     memory="64MiB")
        assert (record["reason"], disk_of(record)) == ("oom", "memory"), record


@needs_loop
def test_a_run_that_gets_a_disk_does_not_get_twice_the_memory_too(small):
    node = small()
    other = start(node, holds(230), "other", memory="250MiB")
    await_pauses([node], 1)
    run = start(node, f"{writes(200)}; [ $AGENT_ATTEMPT = 2 ] || {PAUSE}")
    wait_until("the run is killed", lambda: node.run(run)["attempt"] == 2)
    go_on([node])
    record = finish(node, run)
    assert (*end_of(record), disk_of(record)) == ("succeeded", 2, "disk"), record
    limits = record["limits"]
    assert limits.get("memory_reserved_bytes", limits["memory_bytes"]) < 250 * MIB
    node.wait_run(other)


@pytest.mark.parametrize("settings, fields", [
    ({"node__disk": "0"}, {}), ({}, {"disk": "500MiB"}),
    ({"sandbox__disk_bytes": "64MiB"}, {"disk": {"on": "memory"}, "memory": "64MiB"})])
def test_files_stay_in_memory_without_a_disk_or_by_the_document(small, settings, fields):
    node = small(sandbox__memory_max="100MiB", **settings)
    for _ in range(2):
        record = ran(node, f"{writes(40)}; {takes(80)}", **fields)
        assert (record["reason"], record["attempt"], disk_of(record)) == ("oom", 1, "memory")


# ---- quotas ----

def quota_used_mib(node):
    return node.http("GET", "/v1/quotas").json()["quotas"][0]["used"]["memory_bytes"] / MIB


def test_a_quota_counts_no_more_than_a_run_uses(small):
    """Rounded up, as the node's capacity has it, a run that fills its quota would exceed it."""
    node = small()
    node.cli("quota", "set", "t-", "--memory", "200MiB")
    start(node, holds(140), "t-grown")
    await_pauses([node], 1)
    wait_until("the quota rounds down", lambda: 140 <= quota_used_mib(node) == held_mib(node) - 1)
    go_on([node])


def test_a_quota_bounds_and_counts_growth(small):
    node = small()
    node.cli("quota", "set", "t-", "--memory", "200MiB")
    alone = ran(node, takes(300), "t-alone")
    assert (alone["reason"], alone["attempt"]) == ("oom", 1), alone
    assert alone["limits"]["memory_bytes"] == 200 * MIB
    late = start(node, f"{PAUSE}; {holds(80)}", "t-late")
    await_pauses([node], 1)
    pause, = faults.pausing([node])
    far = start(node, holds(140), "t-far", **ONCE)
    wait_until("the quota counts what is used", lambda: quota_used_mib(node) >= 172)
    waits = start(node, "true", "t-waits")
    wait_until("a third run waits", lambda: "waits for the quota" in node.run(waits)["detail"])
    os.kill(pause, signal.SIGTERM)
    killed = node.wait_run(far)
    assert killed["reason"] == "oom" and "its quota ran out of memory" in killed["detail"], killed
    go_on([node])
    assert end_of(node.wait_run(late)) == end_of(node.wait_run(waits)) == ("succeeded", 1)


# ---- runtimes ----

@pytest.fixture(scope="module")
def runtime(shared_node):
    """Pushes a runtime's image once, and gives the document of a job that runs in it."""
    documents = {}

    def document(name):
        if name not in documents:
            try:
                tar, command = getattr(runtime_images, name)()
            except Unavailable as e:
                pytest.skip(str(e))
            shared_node.cli("push", "-", f"{name}:1", stdin=tar)
            documents[name] = {"image": f"{name}:1", "command": command}
        return documents[name]
    return document


def test_a_java_job_of_constant_need_goes_on_working(shared_node, runtime):
    java = runtime("java")
    put_job(shared_node, "hold", {**java, "command": [*java["command"], "80"]})
    for _ in range(6):
        record = shared_node.wait_run(trigger(shared_node, "hold"))
        assert end_of(record) == ("succeeded", 1), record
        assert record["limits"]["memory_bytes"] >= 512 * MIB


def test_small_payloads_do_not_shrink_what_a_lambda_worker_is_told(shared):
    """AWS's images give Node.js a heap of 90 % of this variable."""
    job = worker_jobs.Job(shared, memory=None, retries={"max": 0})
    for _ in range(30):
        job.call()
    old = job.call(exit=1).worker
    large = job.call(allocate=150)
    assert end_of(large) == ("succeeded", 1) and large.worker != old
    assert int(large.answer["env"]["AWS_LAMBDA_FUNCTION_MEMORY_SIZE"]) >= 512


def test_a_full_heap_is_explained(shared_node, runtime):
    java = runtime("java")
    program, *words = java["command"]
    put_job(shared_node, "heap", {**java, "command": [program, "-Xmx32m", *words, "80"]})
    record = shared_node.wait_run(trigger(shared_node, "heap"))
    assert record["exit_code"] == 1
    assert 'set "memory" to more' in shared_node.cli("inspect", record["id"]).stdout.decode()


@pytest.mark.slow
@pytest.mark.parametrize("name", ["java", "node", "python"])
def test_payloads_of_any_size_in_any_order(shared_node, runtime, name):
    seed = int(os.environ.get("MEMORY_SEED", 1))
    print("MEMORY_SEED", seed)
    choose = random.Random(f"{seed} {name}")
    sizes = [1, 300] + [round(300 ** choose.random()) for _ in range(48)]
    if os.environ.get("SLOW"):
        choose.shuffle(sizes)
    else:
        sizes = [1, 2, 1, 100]
    put_job(shared_node, name, runtime(name))
    for mib in sizes:
        record = finish(shared_node, trigger(shared_node, name, b"x" * (mib * MIB)))
        assert (*end_of(record), record["said"]) == ("succeeded", 1, f"{mib * MIB}\n"), record
