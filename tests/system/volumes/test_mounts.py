"""Mounts below a volume, and disks that are not mounted."""
import contextlib
import os
import pathlib
import subprocess
import sys
from collections.abc import Callable, Iterator

import pytest

from conftest import IMAGE, Node, let_in, wait_until
from data_jobs import (await_log, await_placement, directory, finish, ids_are_mapped, ran, said,
                       start)
from test_backup import places
from test_old_kernel import OLD

MOUNTS = [{"volume": "v", "at": "/v"}]


@contextlib.contextmanager
def mounted(point: pathlib.Path, *what: str | pathlib.Path) -> Iterator[None]:
    subprocess.run(["mount", *what, point], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", point], check=True)


def await_problem(node: Node, words: str) -> None:
    wait_until(f"a problem says {words!r}", lambda: any(
        p["code"] == "volume_unavailable" and words in p["detail"]
        for p in node.http("GET", "/v1/problems").json()["problems"]))


@pytest.mark.parametrize("words", ["read-only, ids=host", "read-only", "owner=5000:5000"])
def test_a_job_gets_the_mounts_below_its_volume(node_with_image: Callable[..., Node],
                                                tmp_path: pathlib.Path, words: str) -> None:
    if not ids_are_mapped(tmp_path):
        pytest.skip(f"the file system of {tmp_path} maps no ids")
    homes, disk = directory(tmp_path / "homes", 5000), directory(tmp_path / "disk", 5000, 0o700)
    (disk / "file").write_text("of bob\n")
    with mounted(directory(homes / "bob"), "--bind", disk):
        node = node_with_image(volumes__v=f"{homes}, {words}")
        r = ran(node, "cat /v/bob/file; grep ' /v/bob ' /proc/mounts >&2; touch /v/bob/new",
                mounts=MOUNTS)
        assert r["said"] == "of bob\n" and "nosuid,nodev" in r["log"], r
        if "read-only" in words:
            assert "Read-only file system" in r["log"]
        else:
            assert (disk / "new").stat().st_uid == 5000
        assert said(node, "cat /v/file", mounts=[{**MOUNTS[0], "path": "bob"}]) == "of bob\n"


@pytest.mark.parametrize("kind, kernel, why", [
    ("proc", None, "jobs cannot be given the proc that is mounted at"),
    ("ramfs", None, "or one that is mounted below it, has no id-mapped mounts"),
    ("tmpfs", "5.10", "it has mounts below it")])
def test_a_volume_is_out_if_a_job_would_miss_a_mount(
        make_node: Callable[..., Node], tmp_path: pathlib.Path, kind: str, kernel: str | None,
        why: str) -> None:
    with mounted(directory(tmp_path / "v/below"), "-t", kind, "below"):
        node = make_node(start=False, volumes__v=f"{tmp_path}/v, read-only, ids=host")
        if kernel:
            vars(node)["inside"] = lambda *command: (sys.executable, OLD, kernel, *command)
        await_problem(node.start(), why)


@pytest.mark.parametrize("point", ["top", "top/v", "top/v/below"])
def test_no_job_finds_an_empty_mount_point(node_with_image: Callable[..., Node],
                                           tmp_path: pathlib.Path, point: str) -> None:
    directory(tmp_path / "top/v/below")
    disk = directory(tmp_path / "disk")
    with mounted(tmp_path / point, "--bind", disk):
        os.makedirs(tmp_path / "top/v/below", exist_ok=True)
        (tmp_path / "top/v/below/file").touch()
        node = node_with_image(volumes__v=f"{tmp_path}/top/v, read-only")
        assert said(node, "ls /v/below", mounts=MOUNTS) == "file\n"
        node.stop()
        node.start()  # from now on nothing asks for another look at the volume
    run = start(node, "ls /v/below", mounts=MOUNTS)
    await_placement(node, run, "has no volume 'v'")
    node.stop()
    await_problem(node.start(), f"'{tmp_path / point}' is not mounted")
    with mounted(tmp_path / point, "--bind", disk):
        node.reload()
        assert finish(node, run)["said"] == "file\n"
    node.reload()
    await_problem(node, f"delete {node.data}/volumes/v")
    (node.data / "volumes/v").unlink()
    node.reload()
    assert said(node, "ls /v/below", mounts=MOUNTS) == ""


@pytest.mark.parametrize("words", ["owner=5000:5000", "read-only"])
def test_no_job_finds_an_empty_directory_in_place_of_the_data(
        node_with_image: Callable[..., Node], tmp_path: pathlib.Path, words: str) -> None:
    data = directory(tmp_path / "v", 5000)
    (data / "file").touch()
    node = node_with_image(volumes__v=f"{data}, {words}")

    def swap_and_start(away: str) -> str:
        node.stop()
        node.start()  # from now on nothing asks for another look at the volume
        data.rename(tmp_path / away)
        directory(data, 5000)
        run = start(node, "ls /v", mounts=MOUNTS)
        await_placement(node, run, "has no volume 'v'")
        return run

    run = swap_and_start("first")
    node.stop()
    await_problem(node.start(), "an empty directory has replaced")
    (data / "restored").touch()
    node.reload()
    assert finish(node, run)["said"] == "restored\n"

    run = swap_and_start("second")
    await_problem(node, f"delete {node.data}/volumes/v")
    (node.data / "volumes/v").unlink()
    node.reload()
    record = finish(node, run)
    assert (record["state"], record["said"]) == ("succeeded", "")


@pytest.mark.parametrize("is_per_node", [False, True])
def test_a_volume_may_be_emptied_and_scratch_space_replaced(
        node_with_image: Callable[..., Node], tmp_path: pathlib.Path, is_per_node: bool) -> None:
    data = directory(tmp_path / "v", 5000)
    (data / "file").touch()
    node = node_with_image(volumes__v=f"{data}, owner=5000:5000{', per-node' * is_per_node}")
    if is_per_node:
        data.rename(tmp_path / "away")
        directory(data, 5000)
    else:
        (data / "file").unlink()
        node.stop()
        node.start()
    assert said(node, "ls /v", mounts=MOUNTS) == ""


def test_only_a_new_tmpfs_may_replace_the_data(node_with_image: Callable[..., Node],
                                               tmp_path: pathlib.Path) -> None:
    top = directory(tmp_path / "top")
    with mounted(top, "-t", "tmpfs", "top"):
        if os.statvfs(top).f_fsid == 0:
            pytest.skip("this kernel gives a tmpfs no id")
        (directory(top / "v") / "file").touch()
        node = node_with_image(volumes__v=f"{top}/v, read-only")
        (top / "v").rename(top / "away")
        directory(top / "v")
        run = start(node, "ls /v", mounts=MOUNTS)
        await_problem(node, "an empty directory has replaced")
        node.stop()
    with mounted(top, "-t", "tmpfs", "top"):
        directory(top / "v")
        assert finish(node.start(), run)["state"] == "succeeded"


def test_a_restored_node_misses_a_mount_too(node_with_image: Callable[..., Node],
                                            tmp_path: pathlib.Path) -> None:
    point, disk = directory(tmp_path / "v"), directory(tmp_path / "disk")
    (disk / "file").touch()
    with mounted(point, "--bind", disk):
        node = node_with_image(volumes__v=f"{point}, read-only")
        assert said(node, "ls /v", mounts=MOUNTS) == "file\n"
        node.cli("backup", tmp_path / "backup", *places(node))
        node.stop()
    node.data.rename(tmp_path / "lost")
    node.cli("restore", tmp_path / "backup", *places(node))
    assert [(node.data / path).stat().st_uid for path in ("volumes", "volumes/v")] == [0, 0]
    await_problem(node.start(), f"'{point}' is not mounted")
    run = start(node, "ls /v", mounts=MOUNTS)
    with mounted(point, "--bind", disk):
        node.reload()
        assert finish(node, run)["said"] == "file\n"


@pytest.mark.parametrize("point", ["disk", "disk/data", "disk/data/blobs"])
def test_a_node_does_not_start_without_its_disk(make_node: Callable[..., Node],
                                                image_tar: pathlib.Path, point: str) -> None:
    node = make_node(start=False)
    node.settings["node.data_dir"] = node.dir / "disk/data"
    place, disk = directory(node.dir / point), directory(node.dir / "device")
    with mounted(place, "--bind", disk):
        node.start().cli("push", image_tar)
        node.stop()
    node.start(wait=False)
    assert node.process.wait(20) == 1 and f"'{place}' is not mounted" in node.log()
    assert os.listdir(place) == []
    with mounted(place, "--bind", disk):
        assert node.start().cli("submit", IMAGE, "--wait", "--", "echo", "here").stdout == b"here\n"
        node.stop()
    place.rmdir()
    node.start()


def test_fstab_tells_of_a_disk_that_was_never_seen(make_node: Callable[..., Node],
                                                   tmp_path: pathlib.Path) -> None:
    node = make_node(start=False, volumes__v=f"{directory(tmp_path / 'a b')}, read-only")
    fstab = let_in(tmp_path) / "fstab"
    vars(node)["inside"] = lambda *command: (
        "unshare", "-m", "sh", "-c", 'mount --bind "$0" /etc/fstab && exec "$@"', fstab, *command)
    if not os.path.exists("/etc/fstab"):
        pytest.skip("there is no /etc/fstab")
    fstab.write_text(f"LABEL=data {node.data}/ ext4 nofail 0 2\n")
    node.start(wait=False)
    assert node.process.wait(20) == 1 and "remove it from /etc/fstab" in node.log()
    assert not node.data.exists()
    fstab.write_text(f"LABEL=data {node.data} ext4 noauto 0 2\n"
                     f"LABEL=v {tmp_path}/a\\040b ext4 nofail 0 2\n")
    await_log(node.start(), f"volume 'v' is unavailable: '{tmp_path}/a b' is not mounted")
