"""A run that fills a disk which nobody declared runs again with more, and its job learns that."""
import contextlib
import json

import pytest

from cluster import Cluster
from conftest import wait_until
from faults import output, put_job, shell, trigger

MIB = 1 << 20
SMALL = {"sandbox__disk_bytes": "8MiB", "node__disk": "400MiB"}
FILL = "fill() { dd if=/dev/zero bs=1M count=$MIB; }; MIB=$(cat); "


@pytest.fixture
def node(node_with_image):
    return node_with_image(**SMALL)


def run(node, job, mib):
    return node.wait_run(trigger(node, job, str(mib).encode()), 60)


def summarize(r):
    return r["state"], r["attempt"], r["limits"]["disk_bytes"] // MIB


@pytest.mark.parametrize("script", [
    "fill > /tmp/f && wc -c < /tmp/f",
    "fill > /tmp/f 2> /dev/null; wc -c < /tmp/f",  # hides the error, and exits with 0
    "fill > /tmp/f; wc -c < /tmp/f; rm /tmp/f"])
def test_a_run_never_succeeds_on_a_cut_file_and_the_next_gets_its_disk_at_once(node, script):
    put_job(node, "scratch", shell(FILL + script))
    first = run(node, "scratch", 40)
    assert summarize(first) == ("succeeded", 3, 128)
    second = run(node, "scratch", 40)
    assert summarize(second)[:2] == ("succeeded", 1) and 40 < summarize(second)[2] <= 64
    assert second["limits"]["disk_basis"] == "learned"
    assert {output(node, r["id"]).strip() for r in (first, second)} == {str(40 * MIB).encode()}


def test_a_step_that_only_its_tool_repeats_gets_its_disk(node):
    step = shell("[ $AGENT_ATTEMPT = 1 ] && dd if=/dev/zero bs=1M count=10 > /tmp/f", step="s")
    runs = [node.wait_run(node.http("POST", "/v1/runs", step).json()["id"]) for _ in range(2)]
    assert [summarize(r)[:2] for r in runs] == [("failed", 2), ("succeeded", 1)]


def test_a_one_off_grows_too(node):
    said = node.cli("submit", "--wait", "lab/busybox:1", "--", "sh", "-c",
                    "dd if=/dev/zero bs=1M count=20 > /tmp/f 2>/dev/null; echo done >&2")
    assert node.http("GET", "/v1/runs").json()["runs"][0]["attempt"] == 2, said


def test_the_disk_grows_to_half_of_the_nodes_and_no_further(node):
    put_job(node, "endless", shell(FILL + "fill > /tmp/f; true"))
    ended = run(node, "endless", 1000)
    assert summarize(ended) == ("failed", 4, 200)
    assert ended["reason"] == "quota" and "its disk was full (200 MiB)" in ended["detail"]
    assert summarize(run(node, "endless", 1)) == ("succeeded", 1, 8)  # the failure taught nothing
    assert summarize(run(node, "endless", 180)) == ("succeeded", 4, 200)
    assert summarize(run(node, "endless", 1)) == ("succeeded", 1, 200)  # not refused for 270 MiB


def test_small_runs_do_not_wait_for_the_disk_of_one_large_run(node):
    put_job(node, "mixed", shell(FILL + "fill > /tmp/f; [ $MIB != 2 ] || sleep 600"))
    for mib in 120, 1:
        assert run(node, "mixed", mib)["state"] == "succeeded"
    assert b"disk    learned 18" in node.cli("profile", "mixed").stdout
    ids = [trigger(node, "mixed", b"2") for _ in range(4)]
    wait_until("all run", lambda: all(node.run(r)["state"] == "running" for r in ids))
    node.cli("cancel", *ids)


@pytest.mark.parametrize("mounts", [[], [{"cache": "c", "at": "/c", "size": "16MiB"}]])
def test_a_program_that_preallocates_gets_its_disk(node, mounts):
    put_job(node, "big", shell("fallocate -l 20M /tmp/f 2> /dev/null", mounts=mounts))
    assert summarize(run(node, "big", 0)) == ("succeeded", 2, 32)


@pytest.mark.parametrize("script", ["echo 'db1: No space left on device' >&2; exit 1",
                                    "fallocate -l 20M /c/f"])
def test_a_lack_of_space_elsewhere_repeats_no_run(node, script):
    put_job(node, "other", shell(script, mounts=[{"cache": "c", "at": "/c", "size": "16MiB"}]
                                 if "/c/" in script else []))
    ended = run(node, "other", 0)
    assert summarize(ended) == ("failed", 1, 8) and not ended["resources"].get("limits_hit")


def test_a_program_that_does_without_its_preallocation_runs_once(node):
    put_job(node, "tries", shell(FILL + "fallocate -l 1000M /tmp/f || fill > /tmp/f"))
    assert summarize(run(node, "tries", 1)) == ("succeeded", 1, 8)
    assert summarize(run(node, "tries", 10)) == ("succeeded", 2, 32)  # ext4 has kept no blocks


@pytest.mark.parametrize("disk", ["0", "2GiB"])
def test_a_run_that_nearly_fills_its_disk_runs_once(node_with_image, disk):
    node = node_with_image(sandbox__disk_bytes="256MiB", node__disk=disk)
    put_job(node, "near", shell(FILL + "fill > /tmp/f; sleep 0.1"))
    ended = run(node, "near", 255)
    assert summarize(ended) == ("succeeded", 1, 256) and not ended["resources"].get("limits_hit")


def test_a_debug_run_has_the_disk_that_its_run_had_grown_to(node):
    put_job(node, "fails", shell(FILL + "fill > /tmp/f; exit 3"))
    ended = run(node, "fails", 20)
    assert summarize(ended) == ("failed", 2, 32)
    node.cli("debug", ended["id"], "--", "fallocate", "-l", "20M", "/tmp/f")


def test_a_disk_that_is_full_only_for_a_moment_is_seen(node_with_image):
    node = node_with_image(sandbox__disk_bytes="256MiB", node__disk="2GiB")
    put_job(node, "quick", shell(
        FILL + "sleep 0.3; exec 3> /tmp/f; rm /tmp/f; fill >&3 2> /dev/null; exec 3>&-"))
    assert summarize(run(node, "quick", 300)) == ("succeeded", 2, 1024)


def test_a_run_without_retries_fails_and_still_teaches(node):
    put_job(node, "once", shell(FILL + "fill > /tmp/f; true", retries={"max": 0}))
    assert summarize(run(node, "once", 10)) == ("failed", 1, 8)
    assert summarize(run(node, "once", 10)) == ("succeeded", 1, 27)


@pytest.mark.parametrize("disk", ["4MiB", {"on": "memory"}, "8MiB", 8 * MIB, {"size": "8MiB"}])
def test_a_declared_disk_is_a_limit_that_a_program_may_reach(node, disk):
    put_job(node, "declared", shell(FILL + "fill > /tmp/f; true", disk=disk))
    assert summarize(run(node, "declared", 40))[:2] == ("succeeded", 1)


def test_the_option_is_a_limit_at_the_default_size(node):
    node.cli("submit", "--wait", "--disk", "8MiB", "lab/busybox:1", "--", "sh", "-c",
             "dd if=/dev/zero bs=1M count=20 > /tmp/f 2>/dev/null; true")
    assert summarize(node.http("GET", "/v1/runs").json()["runs"][0]) == ("succeeded", 1, 8)


@pytest.mark.parametrize("disk, shown, attempts", [(None, None, 2), (8 * MIB, "8MiB", 1)])
def test_an_export_a_rollback_and_a_restore_keep_whether_the_disk_is_declared(
        node, tmp_path, disk, shown, attempts):
    script = FILL + "fill > /tmp/f; true"
    put_job(node, "j", shell(script, disk=disk, memory="64MiB"))
    fetched = node.http("GET", "/v1/jobs/j").body
    assert json.loads(fetched).get("disk") == shown
    assert b"unchanged" in node.cli("apply", "-f", "-", stdin=fetched).stdout
    put_job(node, "j", shell(script, disk="4MiB"))
    node.cli("rollback", "j")
    node.cli("backup", "--cluster", tmp_path / "backup", "--no-key")
    node.cli("jobs", "rm", "j")
    node.cli("restore", tmp_path / "backup")
    assert node.http("GET", "/v1/jobs/j").json().get("disk") == shown
    assert summarize(run(node, "j", 10))[:2] == ("succeeded", attempts)


def test_the_next_attempt_goes_to_the_node_with_a_disk_that_is_large_enough(image_tar):
    with contextlib.closing(Cluster(names=())) as c:
        for name, disk in ("a", "0"), ("b", "400MiB"):
            c.add(name, **{**SMALL, "node__disk": disk}).cli("push", image_tar)
        c.whole()
        c.settled(c["a"], "node.disk-bytes>=1")
        put_job(c["a"], "scratch", shell(FILL + "fill > /tmp/f", prefer=["node.name=a"]))
        for attempts in 3, 1:
            ended = run(c["a"], "scratch", 40)
            assert (ended["state"], ended["attempt"], ended["node"]) == ("succeeded", attempts, "b")
        put_job(c["a"], "scratch", shell(FILL + "fill > /tmp/f", require=["node.name=a"]))
        assert run(c["a"], "scratch", 1)["state"] == "succeeded"  # what was learned refuses nothing


@pytest.mark.parametrize("mib", [0, 255])
@pytest.mark.parametrize("code, retries, state", [(0, {"max": 0}, "succeeded"), (1, {}, "failed")])
def test_a_large_program_may_mention_a_full_disk(node_with_image, mib, code, retries, state):
    node = node_with_image(sandbox__disk_bytes="256MiB", node__disk="2GiB")
    put_job(node, "report", shell(FILL + "fill > /tmp/f; "
                                  "dd if=/dev/zero of=/dev/null bs=300M count=1; "
                                  f"echo 'db1: No space left on device' >&2; exit {code}",
                                  retries=retries))
    assert summarize(run(node, "report", mib)) == (state, 1, 256)
