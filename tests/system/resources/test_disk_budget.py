"""One budget divides a node's disk: no job fills it, and what does not fit fails alone."""
import concurrent.futures
import contextlib
import os
import pathlib
import sqlite3
import subprocess
import tempfile

import pytest

import faults
import lab_image
from conftest import IMAGE, PREFIX, wait_until
from data_jobs import needs_loop, ran
from faults import put_job, shell
from mock_registry import Registry
from test_cluster import own_cluster  # noqa: F401
from test_leave import owned
from test_limits import image_of
from test_replicas import rows

pytestmark = needs_loop
MB = 1000 * 1000
RUNS = int(os.environ.get("DISK_BUDGET_RUNS", "400"))


@pytest.fixture
def make_disk(tmp_path):
    """make_disk(): a directory that is 500 MB of ext4."""
    mounted = []

    def make():
        image = tmp_path / f"disk{len(mounted)}"
        place = pathlib.Path(tempfile.mkdtemp(prefix=PREFIX))
        subprocess.run(["mkfs.ext4", "-q", "-b", "4096", image, str(500 * MB // 4096)], check=True)
        subprocess.run(["mount", "-o", "loop", image, place], check=True)
        mounted.append(place)
        (place / "data").mkdir(mode=0o711)
        return place / "data"
    yield make
    for place in mounted:
        subprocess.run(["umount", "-l", place], check=True)
        place.rmdir()


@pytest.fixture
def node(make_disk, node_with_image):
    return node_with_image(node__data_dir=make_disk(), node__slots=4)


def prints(count):
    return f"head -c {count} /dev/zero"


def submit(node, job):
    return node.http("POST", f"/v1/jobs/{job}/runs", b"")


def list_problems(node):
    return {p["code"]: p for p in node.http("GET", "/v1/problems").json()["problems"]}


def exists(node, run):
    return node.http("GET", f"/v1/runs/{run}").status == 200


def assert_was_never_full(node):
    assert "min_free_bytes" not in node.log(), node.log()[-2000:]


def test_a_job_that_prints_without_end_fails_alone(node):
    earlier = ran(node, prints(MB), "other")["id"]
    put_job(node, "flood", shell("cat /dev/zero"))
    record = node.wait_run(faults.trigger(node, "flood"))
    assert (record["state"], record["reason"], record["attempt"]) == ("failed", "output", 1)
    assert "disk has no room" in record["detail"]
    floods = [faults.trigger(node, "flood") for _ in range(3)]
    assert len(ran(node, prints(MB), "other")["said"]) == MB
    assert all("disk has no room" in node.wait_run(run)["detail"] for run in floods)
    assert_was_never_full(node)
    node.stop()
    node.start()
    assert len(faults.output(node, earlier)) == MB
    assert ran(node, "echo hello", "other")["said"] == "hello\n"


def test_a_log_that_does_not_fit_is_cut(make_disk, node_with_image):
    node = node_with_image(node__data_dir=make_disk(), sandbox__log_bytes="1GiB")
    put_job(node, "noisy", shell(f"{prints(450 * MB)} >&2"))
    record = node.wait_run(faults.trigger(node, "noisy"))
    assert record["state"] == "succeeded" and record["log_truncated"], record
    assert_was_never_full(node)


def test_an_image_that_does_not_fit_is_refused(node, tmp_path):
    image_of(tmp_path / "big.tar", "lab/big:1", 170 * MB)
    push = node.cli("push", tmp_path / "big.tar", check=False)
    assert push.returncode != 0 and b"full" in push.stderr, push.stderr
    assert_was_never_full(node)


def test_a_layer_that_does_not_fit_unpacked_fails_its_run(node, tmp_path):
    image_of(tmp_path / "big.tar", "lab/big:1", 85 * MB)
    node.cli("push", tmp_path / "big.tar")
    record = node.wait_run(node.submit("lab/big:1", "--", "/data"))
    assert record["state"] != "succeeded" and "disk" in record["detail"], record
    assert_was_never_full(node)


def push_large(to, name, size=20 * MB):
    data = lab_image.layer(lab_image.entry("file", "data", os.urandom(size)))
    lab_image.push(to, name, [lab_image.base_layer(), data],
                   blobs=[lab_image.compress_base_layer(), data])


def runs_image(node, image):
    return node.cli("submit", image, "--wait", "--", "true", check=False).returncode == 0


def leave_room(disk, room):
    """Another program takes the rest of the disk's room."""
    space = os.statvfs(disk)
    reserve = (256 << 20) + space.f_blocks * space.f_frsize // 32
    with open(disk.parent / "filler", "wb") as filler:
        os.posix_fallocate(filler.fileno(), 0, space.f_bavail * space.f_frsize - reserve - room)


def count_large_blobs(data):
    return int(subprocess.run(f"find {data}/blobs -size +9M -printf x | wc -c", shell=True,
                              capture_output=True, check=True).stdout)


@pytest.fixture
def registry():
    r = Registry()
    yield r
    r.close()


def test_pulled_images_that_no_run_uses_make_room(make_disk, make_node, registry):
    disk = make_disk()
    node = make_node(node__data_dir=disk, registry__upstreams=f"hub=http://{registry.addr}")
    push_large(node, "lab/own:1", 10 * MB)
    for tag in "busy", "idle", "named":
        push_large(registry, f"lab/large:{tag}", 10 * MB)
    put_job(node, "busy", shell(f"{faults.PAUSE}; wc -c < /data", "hub/lab/large:busy"))
    put_job(node, "named", shell("true", "hub/lab/large:named"))
    busy = faults.trigger(node, "busy")
    wait_until("it runs", lambda: faults.pausing([node]))
    assert runs_image(node, "hub/lab/large:idle") and runs_image(node, "hub/lab/large:named")
    assert count_large_blobs(disk) == 4
    leave_room(disk, -25 * MB)  # below store.min_free_bytes
    wait_until("two images have gone", lambda: count_large_blobs(disk) == 2)
    wait_until("runs are accepted again", lambda: runs_image(node, "lab/own:1"))
    faults.go_on([node])
    assert node.wait_run(busy)["state"] == "succeeded"
    assert faults.output(node, busy) == b"10000000\n"
    (disk.parent / "filler").unlink()
    assert node.wait_run(faults.trigger(node, "named"))["state"] == "succeeded"


@pytest.mark.parametrize("room", [18 * MB, 30 * MB], ids=["blob", "unpacked"])
def test_an_image_that_does_not_fit_takes_the_room_of_another(make_disk, make_node, registry, room):
    disk = make_disk()
    node = make_node(node__data_dir=disk, registry__upstreams=f"hub=http://{registry.addr}")
    for tag in "12":
        push_large(registry, f"lab/large:{tag}")
    assert runs_image(node, "hub/lab/large:1")
    leave_room(disk, room)
    wait_until("the second image runs", lambda: runs_image(node, "hub/lab/large:2"), every=0.5)
    assert_was_never_full(node)


def test_only_a_copy_beyond_the_replicas_makes_room(make_disk, own_cluster):  # noqa: F811
    disk = make_disk()
    c = own_cluster(names=("alpha",), store__replicas=1, node__data_dir=disk)
    (other := disk.parent / "other").mkdir(mode=0o711)
    c.add("beta", store__replicas=1, node__data_dir=other)
    c.whole()
    push_large(c["alpha"], "lab/large:1")
    put_job(c["alpha"], "there", shell("true", "lab/large:1", require=["node.name=beta"]))
    assert c["alpha"].wait_run(faults.trigger(c["alpha"], "there"))["state"] == "succeeded"
    assert count_large_blobs(disk) == count_large_blobs(other) == 1
    leave_room(disk, 0)
    wait_until("a copy is evicted", lambda: "evicting image lab/large" in
               c["alpha"].log() + c["beta"].log())
    wait_until("its blob has gone", lambda: count_large_blobs(disk) + count_large_blobs(other) == 1)
    (disk.parent / "filler").unlink()
    assert runs_image(c["alpha"], "lab/large:1") and runs_image(c["beta"], "lab/large:1")


def test_result_files_that_do_not_fit_fail_their_run(node):
    record = ran(node, "truncate -s 300M /out/big", files="/out", retries={"max": 0})
    assert record["state"] != "succeeded" and "disk has no room" in record["detail"], record
    assert_was_never_full(node)


def test_results_that_are_read_make_room(node):
    report = ran(node, "echo report", "nightly")["id"]
    put_job(node, "out", shell(prints(MB)))

    def call(_):
        r = node.http("POST", "/v1/jobs/out/runs", b"", {"Prefer": "wait=60"}, timeout=70)
        assert r.status == 200, r.body
        return len(faults.output(node, r.json()["id"]))
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        assert list(pool.map(call, range(RUNS))) == [MB] * RUNS
    assert exists(node, report)
    assert_was_never_full(node)


def test_unread_results_stay_and_hold_up_only_their_job(node):
    put_job(node, "out", shell(prints(20 * MB)))
    runs = [node.wait_run(faults.trigger(node, "out"))["id"] for _ in range(2)]
    put_job(node, "out", shell(prints(60 * MB)))
    runs.append(node.wait_run(faults.trigger(node, "out"))["id"])
    wait_until("the job is named", lambda: "results_fill_disk" in list_problems(node))
    assert "'out'" in list_problems(node)["results_fill_disk"]["detail"]
    refusal = submit(node, "out")
    assert refusal.status == 429 and b"unread results" in refusal.body
    assert ran(node, "echo hello", "other")["said"] == "hello\n"
    assert all(exists(node, run) for run in runs)
    assert [len(faults.output(node, run)) for run in runs[:2]] == [20 * MB] * 2
    wait_until("the problem is gone", lambda: "results_fill_disk" not in list_problems(node))
    wait_until("the oldest run is deleted", lambda: not exists(node, runs[0]))
    assert exists(node, runs[2])
    assert submit(node, "out").status == 202


def test_a_restart_remembers_what_was_read(node_with_image):
    node = node_with_image()
    unread, read = (node.wait_run(node.submit(IMAGE, "--", "sh", "-c", prints(2 * MB)))["id"]
                    for _ in range(2))
    faults.output(node, read)
    wait_until("the read is stored", lambda: rows(node, "SELECT id FROM was_read"))
    node.stop()
    node.settings["store.retention_bytes"] = "1MiB"
    node.start()
    wait_until("the read run is deleted", lambda: not exists(node, read))
    assert exists(node, unread)


def test_a_result_that_was_just_read_is_no_problem(node_with_image):
    node = node_with_image(store__retention_bytes="1MiB")
    run = ran(node, prints(2 * MB))["id"]
    seen = set()
    faults.output(node, run)
    wait_until("the run is deleted",
               lambda: seen.update(list_problems(node)) or not exists(node, run))
    assert "retention_exceeded" not in seen


def test_results_from_before_the_table_of_reads_are_unread(node_with_image):
    node = node_with_image()
    run = ran(node, prints(2 * MB))["id"]
    node.stop()
    with contextlib.closing(sqlite3.connect(node.data / "db" / "agent.db")) as db:
        db.execute("DROP TABLE was_read")  # as in release 0.6.0
    node.settings["store.retention_bytes"] = "1MiB"
    node.start()
    wait_until("the job is named", lambda: "results_fill_disk" in list_problems(node))
    assert len(faults.output(node, run)) == 2 * MB
    wait_until("the run is deleted", lambda: not exists(node, run))


def test_a_batch_stays_until_it_is_read_and_then_goes_whole(node_with_image):
    node = node_with_image(store__retention_bytes="10MiB")
    put_job(node, "map", shell(prints(100000)))
    batch = node.cli("submit", "map", "--each", stdin=b"x\n" * 150).stdout.decode().strip()
    assert node.wait_run(batch)["state"] == "succeeded"
    wait_until("the job is named", lambda: "results_fill_disk" in list_problems(node))
    assert len(faults.output(node, batch)) == 150 * 100000
    wait_until("no run is left", lambda: not node.http("GET", "/v1/runs").json()["runs"])


def test_a_pipeline_goes_whole(node_with_image):
    node = node_with_image(store__retention_bytes="3MiB")
    put_job(node, "make", shell(prints(2 * MB)))
    put_job(node, "use", shell("wc -c", triggers={"after": [{"job": "make", "payload": "output"}]}))
    root = faults.trigger(node, "make")
    wait_until("the job is named", lambda: "results_fill_disk" in list_problems(node))
    (step,) = node.http("GET", "/v1/runs?job=use").json()["runs"]
    assert exists(node, root)
    assert faults.output(node, step["id"]) == b"2000000\n"
    wait_until("no run is left", lambda: not node.http("GET", "/v1/runs").json()["runs"])


def test_a_batch_that_outgrows_the_disk_waits_alone(node):
    put_job(node, "map", shell(prints(2 * MB)))
    node.cli("submit", "map", "--each", stdin=b"x\n" * 300)
    wait_until("the job is named", lambda: "results_fill_disk" in list_problems(node), 60)
    assert "unfinished batch" in list_problems(node)["results_fill_disk"]["detail"]
    assert ran(node, "echo hello", "other")["said"] == "hello\n"
    assert_was_never_full(node)


@pytest.mark.parametrize("fill", ["cat /dev/zero > /c/$RANDOM",
                                  "cd /c; seq 100000 | xargs touch 2>/dev/null",
                                  "head -c 10m /dev/zero > /c/a; e=$(cat /dev/zero 2>&1 > /c/b); "
                                  "rm /c/b; echo $e >&2; exit 1"], ids=["bytes", "files", "tidy"])
def test_a_full_cache_is_named_and_emptied(node_with_image, fill):
    node = node_with_image()
    mounts = [{"cache": name, "at": at, "size": "16MiB"}
              for name, at in (("spare", "/s"), ("kept", "/c"))]
    record = ran(node, f"echo x > /s/x; {fill}", mounts=mounts)
    assert record["state"] == "failed" and "cache 'kept'" in record["detail"], record
    assert ran(node, "cat /s/x; ls /c | grep -v lost; true", mounts=mounts)["said"] == "x\n"


def test_a_full_cache_is_emptied_after_a_timeout(node_with_image):
    record = ran(node_with_image(), "cat /dev/zero > /c/a; sleep 60", timeout="2s",
                 mounts=[{"cache": "kept", "at": "/c", "size": "16MiB"}])
    assert record["state"] == "timed_out" and "cache 'kept'" in record["detail"], record


@pytest.mark.parametrize("used_mib,is_emptied", [(13, True), (11, False)])
def test_a_cache_heals_also_if_the_program_hides_the_error(node_with_image, used_mib, is_emptied):
    node = node_with_image()
    put_job(node, "j", shell(f"test -e /c/a && exit 1; head -c {used_mib}m /dev/zero > /c/a",
                             mounts=[{"cache": "kept", "at": "/c", "size": "16MiB"}]))
    records = [node.wait_run(faults.trigger(node, "j")) for _ in range(5)]
    assert ["cache 'kept'" in (r["detail"] or "") for r in records[:4]] == [
        False, False, False, is_emptied]
    assert records[4]["state"] == ("succeeded" if is_emptied else "failed")


def test_an_output_that_its_owner_cannot_store_fails_the_run(make_disk, own_cluster):  # noqa: F811
    c = own_cluster(names=("alpha",))
    owner = c.add("beta", node__data_dir=make_disk())
    c.whole()
    put_job(owner, "big", shell(prints(200 * MB), require=["node.name=alpha"]))
    record = owner.wait_run(faults.trigger(owner, "big"), 60)
    assert (record["state"], record["reason"], record["attempt"]) == ("failed", "output", 1)
    assert "disk of node beta has no room" in record["detail"]
    assert_was_never_full(owner)


def lacks_replicas(node):
    return any(p["code"] == "replicas_lacking" and " run" in p["detail"]
               for p in node.http("GET", "/v1/problems").json()["problems"])


@pytest.mark.parametrize("size, room", [(15 * MB, 12 * MB), (900000, 2 * MB)])
def test_a_replica_without_room_counts_as_lacking(make_disk, own_cluster, size, room):  # noqa: F811
    c = own_cluster(names=("alpha",))
    disk = make_disk()
    owner, small = c["alpha"], c.add("beta", node__data_dir=disk)
    c.whole()
    put_job(owner, "there", shell("true", require=["node.name=beta"]))
    owner.wait_run(faults.trigger(owner, "there"))  # beta gets the image
    leave_room(disk, room)

    def has_replica(run):
        return (disk / "db" / "outputs" / f"{run['id']}.1" / "stdout").exists()
    big = ran(owner, prints(size), "big", require=["node.name=alpha"])
    later = ran(owner, prints(200000), "later", require=["node.name=alpha"])
    wait_until("a smaller result is copied", lambda: has_replica(later))
    wait_until("the replica is missed", lambda: lacks_replicas(owner), 60)
    assert big["state"] == "succeeded" and not has_replica(big)
    assert_was_never_full(small)
    (disk.parent / "filler").unlink()
    wait_until("the replica is made", lambda: has_replica(big) and not lacks_replicas(owner), 60)


def test_a_leave_names_the_results_that_no_node_has_room_for(make_disk, own_cluster):  # noqa: F811
    c = own_cluster(names=("alpha",))
    disk = make_disk()
    owner, small = c["alpha"], c.add("beta", node__data_dir=disk)
    c.whole()
    leave_room(disk, 12 * MB)
    big = ran(owner, prints(15 * MB), "big", require=["node.name=alpha"])["id"]
    leave = owner.cli("leave", "--wait", check=False, timeout=120)
    assert leave.returncode == 1 and b"no other node has room for its data" in leave.stderr
    assert list_problems(owner)["replicas_do_not_fit"]["detail"].startswith("beta has no room")
    (disk.parent / "filler").unlink()
    wait_until("the leave ends", lambda: "everything is handed over" in owner.log(), 60)
    assert len(faults.output(small, big)) == 15 * MB


def test_replicas_that_a_small_disk_evicts_go_elsewhere(make_disk, own_cluster):  # noqa: F811
    c = own_cluster(names=("alpha",))
    disk = make_disk()
    owner, small = c["alpha"], c.add("beta", node__data_dir=disk)
    c.whole()
    runs = [ran(owner, prints(10 * MB), "out", require=["node.name=alpha"])["id"]
            for _ in range(20)]

    def list_replicas(data):
        return {run for run in runs if (data / "db" / "outputs" / f"{run}.1" / "stdout").exists()}
    wait_until("the node is named", lambda: "replicas_do_not_fit" in list_problems(owner), 60)
    assert list_problems(owner)["replicas_do_not_fit"]["detail"].startswith("beta has no room")
    wait_until("the replicas are missed", lambda: lacks_replicas(small))
    assert len(list_replicas(disk)) < len(runs)
    large = c.add("gamma")
    wait_until("each run has a replica", lambda: not lacks_replicas(owner)
               and list_replicas(disk) | list_replicas(large.data) == set(runs), 60)
    wait_until("the problem is gone", lambda: "replicas_do_not_fit" not in list_problems(owner))
    assert_was_never_full(small)


@pytest.mark.parametrize("reader", ["alpha", "beta"])
@pytest.mark.parametrize("follows", [False, True])
def test_a_read_at_any_node_counts(own_cluster, reader, follows):  # noqa: F811
    c = own_cluster(names=("alpha", "beta"), store__retention_bytes="1MiB")
    owner = c["alpha"]
    put_job(owner, "out", shell(f"{prints(2 * MB)}; sleep 1", require=["node.name=beta"]))
    run = faults.trigger(owner, "out")
    if not follows:
        owner.wait_run(run)
        faults.await_copied_ends(*c)
    assert len(c[reader].cli("output", "-f", run).stdout) == 2 * MB
    wait_until("the run is deleted", lambda: not exists(owner, run))


@pytest.mark.parametrize("goes", ["dies", "leaves"])
def test_results_of_a_former_owner_stay_and_hold_up_no_job(own_cluster, goes):  # noqa: F811
    """The new owner does not know which of them were read."""
    c = own_cluster(names=("alpha", "beta"), store__retention_bytes="5MiB")
    heir, former = c["alpha"], c["beta"]
    former.stop()
    former.settings["store.retention_bytes"] = "1GiB"
    former.start()
    c.whole()
    put_job(former, "out", shell(prints(2 * MB)))
    runs = [former.wait_run(faults.trigger(former, "out"))["id"] for _ in range(3)]
    assert [len(faults.output(former, run)) for run in runs[1:]] == [2 * MB] * 2
    faults.await_copied_ends(*c)
    if goes == "dies":
        c.kill("beta")
        wait_until("the node is removed",
                   lambda: heir.cli("nodes", "rm", "beta", check=False).returncode == 0, 60)
    else:
        heir.cli("leave", "beta", "--wait")
    wait_until("the runs are taken over", lambda: all(run in owned(heir) for run in runs), 60)

    put_job(heir, "out", shell(prints(6 * MB)))
    own = heir.wait_run(faults.trigger(heir, "out", tries=1))["id"]
    faults.output(heir, own)
    wait_until("retention has deleted the new run", lambda: not exists(heir, own))
    assert not {"results_fill_disk", "retention_exceeded"} & set(list_problems(heir))
    assert submit(heir, "out").status == 202
    assert [len(faults.output(heir, run)) for run in runs] == [2 * MB] * 3
    wait_until("a read here frees a run", lambda: not all(exists(heir, run) for run in runs))
