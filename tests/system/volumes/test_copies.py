"""A volume's name means one set of data, on all nodes."""
import contextlib
import os
import pathlib
import subprocess
from collections.abc import Callable

import faults
from cluster import Cluster
from conftest import Node, wait_until
from data_jobs import await_placement, directory, finish, said, start
from test_cluster import own_cluster  # noqa: F401
from test_mounts import mounted

MOUNTS = [{"volume": "v", "at": "/v"}]
COUNT = "echo >> /v/n; wc -l < /v/n"
DIFFERS = "has no volume 'v' that is the same directory on all nodes"


def list_details(node: Node, code: str) -> list[str]:
    return [p["detail"] for p in node.http("GET", "/v1/problems").json()["problems"]
            if p["code"] == code]


def await_copies(node: Node, copies: set[str]) -> None:
    def read() -> set[str]:
        return {copy for detail in list_details(node, "volume_differs")
                for copy in detail.partition("one copy is on ")[2].split("; another on ")}
    wait_until(f"the copies are {copies}", lambda: read() == copies)


def form(cluster: Cluster, image_tar: pathlib.Path, **lines: object) -> Cluster:
    for name, line in lines.items():
        cluster.add(name, volumes__v=line)
    cluster.ready(image_tar, lines)
    return cluster


def test_nodes_find_out_that_they_see_one_directory(
        own_cluster: Callable[..., Cluster], image_tar: pathlib.Path,  # noqa: F811
        tmp_path: pathlib.Path) -> None:
    data = directory(tmp_path / "data")
    (tmp_path / "link").symlink_to(data)
    c = form(own_cluster([]), image_tar, a=data, b=tmp_path / "link", c=f"{data}, read-only")
    assert os.listdir(data) == []
    c["c"].reload()  # in case it looked before a writer did
    await_copies(c["a"], set())
    assert [said(c[name], COUNT, name, mounts=MOUNTS, require=["node.name!=c"])
            for name in "abab"] == ["1\n", "2\n", "3\n", "4\n"]
    assert said(c["b"], "wc -l < /v/n", mounts=MOUNTS) == "4\n"


def test_a_run_waits_while_the_directories_differ(
        own_cluster: Callable[..., Cluster], image_tar: pathlib.Path,  # noqa: F811
        tmp_path: pathlib.Path) -> None:
    first = directory(tmp_path / "first")
    c = form(own_cluster([]), image_tar, a=first, b=first)
    assert said(c["a"], COUNT, "before", mounts=MOUNTS) == "1\n"
    subprocess.run(["cp", "-a", first, tmp_path / "copy"], check=True)
    c.add("c", volumes__v=f"{tmp_path}/copy, shared")
    c.ready(image_tar, "c")
    await_copies(c["a"], {"a, b", "c"})
    assert "volume-id.v" not in c["a"].cli("nodes", "c").stdout.decode()
    waiting = [start(c["a"], COUNT, f"optional-{optional}".lower(),
                     mounts=[{**MOUNTS[0], "optional": optional}]) for optional in (False, True)]
    for run in waiting:
        await_placement(c["a"], run, DIFFERS)
    assert said(c["a"], COUNT, "one", mounts=MOUNTS, require=["node.name=c"]) == "2\n"
    assert said(c["a"], COUNT, "two", mounts=MOUNTS, require=["node.name in (a, b)"]) == "2\n"

    # Neither the loss of a copy's disk nor that of its node makes the other copy the right one.
    (tmp_path / "copy").rename(tmp_path / "away")
    c["c"].reload()
    wait_until("the copy is gone", lambda: list_details(c["a"], "volume_unavailable"))
    c.kill("c")
    await_copies(c["a"], {"a, b", "c"})
    assert [c["a"].run(run)["state"] for run in waiting] == ["queued", "queued"]
    c["a"].cli("nodes", "rm", "c")
    assert [finish(c["a"], run)["state"] for run in waiting] == ["succeeded", "succeeded"]
    assert (first / "n").read_text() == "\n" * 4
    await_copies(c["a"], set())


def test_the_mounts_below_a_directory_are_compared_too(
        own_cluster: Callable[..., Cluster], image_tar: pathlib.Path,  # noqa: F811
        tmp_path: pathlib.Path) -> None:
    data, disk, other = (directory(tmp_path / name, 5000) for name in ("data", "disk", "other"))
    directory(data / "below")
    a, b = directory(tmp_path / "a"), directory(tmp_path / "b")
    with contextlib.ExitStack() as mounts:
        def bind(what: pathlib.Path, point: pathlib.Path) -> None:
            mounts.enter_context(mounted(point, "--bind", "--make-private", what))
        bind(data, a)
        bind(data, b)
        bind(disk, a / "below")
        c = form(own_cluster([]), image_tar, a=f"{a}, owner=5000:5000", b=f"{b}, owner=5000:5000")
        await_copies(c["a"], {"a", "b"})
        run = start(c["a"], "touch /v/below/file", mounts=MOUNTS)
        await_placement(c["a"], run, DIFFERS)
        bind(other, b / "below")
        c["b"].stop()
        c["b"].start()
        await_copies(c["b"], {"a", "b"})
        bind(disk, b / "below")
        c["b"].reload()
        assert finish(c["a"], run)["state"] == "succeeded" and os.listdir(disk) == ["file"]


def test_copies_that_are_intended(
        own_cluster: Callable[..., Cluster], image_tar: pathlib.Path,  # noqa: F811
        tmp_path: pathlib.Path) -> None:
    c = own_cluster([])
    for name, word in ("a", ", per-node"), ("b", ""):
        c.add(name, volumes__v=f"{directory(tmp_path / name)}{word}",
              volumes__models=f"{directory(tmp_path / f'models-{name}')}, read-only")
    c.ready(image_tar, "ab")
    await_copies(c["a"], {"a", "b"})
    said(c["a"], "true", "reads", mounts=[{"volume": "models", "at": "/m"}])
    faults.put_job(c["a"], "count", faults.shell(COUNT, mounts=MOUNTS))
    run = faults.trigger(c["a"], "count")
    await_placement(c["a"], run, DIFFERS)
    c["b"].stop()
    c["b"].start()
    c.whole()
    assert c["a"].run(run)["state"] == "queued"
    c["b"].stop()
    c["b"].settings["volumes.v"] = f"{tmp_path}/b, per-node"
    c["b"].start()
    assert finish(c["a"], run)["said"] == "1\n"
    await_copies(c["a"], set())


def test_an_empty_directory_does_not_replace_one_with_data(
        own_cluster: Callable[..., Cluster], image_tar: pathlib.Path,  # noqa: F811
        tmp_path: pathlib.Path) -> None:
    old, new = directory(tmp_path / "old"), directory(tmp_path / "new")
    c = own_cluster([])
    c.add("a")
    c.add("b", volumes__v=old)
    c.ready(image_tar, "ab")
    assert said(c["a"], COUNT, "before", mounts=MOUNTS) == "1\n"
    c["b"].reload()
    wait_until("the data is known", lambda: b"volume:v" in c["a"].cli("table").stdout)
    c.add("c", volumes__v=new)
    c.ready(image_tar, "c")

    left = c["a"].cli("leave", "b", "--wait", check=False)
    assert left.returncode == 1 and b"no other node has the volume 'v'" in left.stderr
    wait_until("b is removed", lambda: c["a"].cli("nodes", "rm", "b", check=False).returncode == 0)
    run = start(c["a"], COUNT, mounts=MOUNTS, require=["node.name=c"])
    await_placement(c["a"], run, DIFFERS)
    assert "is empty on c, but had data on b" in list_details(c["a"], "volume_differs")[0]
    subprocess.run(["cp", "-a", old / "n", new], check=True)
    c["c"].reload()
    assert finish(c["a"], run)["said"] == "2\n"
    assert list_details(c["a"], "volume_differs") == []


def test_an_empty_read_only_copy_is_no_copy(
        own_cluster: Callable[..., Cluster], image_tar: pathlib.Path,  # noqa: F811
        tmp_path: pathlib.Path) -> None:
    full, empty = directory(tmp_path / "full"), directory(tmp_path / "empty")
    (full / "model").touch()
    c = form(own_cluster([]), image_tar, a=f"{full}, read-only", b=f"{empty}, read-only")
    await_copies(c["a"], {"a", "b (empty)"})
    run = start(c["b"], "ls /v", mounts=MOUNTS)
    await_placement(c["b"], run, DIFFERS)
    (empty / "model").touch()
    c["b"].reload()
    assert finish(c["b"], run)["said"] == "model\n"


def test_a_copy_counts_although_its_node_dies_right_after_it_got_the_volume(
        own_cluster: Callable[..., Cluster], image_tar: pathlib.Path,  # noqa: F811
        tmp_path: pathlib.Path) -> None:
    c = form(own_cluster([]), image_tar, a=directory(tmp_path / "first"), b=tmp_path / "first")
    c.add("c", volumes__v=tmp_path / "late")
    c.whole()
    directory(tmp_path / "late")
    c["c"].reload()
    await_copies(c["a"], {"a, b", "c"})
    c.kill("c")
    await_placement(c["a"], start(c["a"], COUNT, "after", mounts=MOUNTS), DIFFERS)
