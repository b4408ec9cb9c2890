"""Directories of the node that jobs mount by name: whose files they are, where they may be mounted,
and which directories are never a volume."""
import fcntl
import json
import os
import socket
import subprocess
import sys

import pytest

import faults
import lab_image
from conftest import AGENT, Node, let_in, wait_until
from data_jobs import (await_log, await_placement, directory, finish, ids_are_mapped, ran, said,
                       start)
from faults import PAUSE
from lab_image import entry
from program_images import push_programs
from test_cluster import own_cluster  # noqa: F401
from test_old_kernel import OLD

STORAGE = 1879048192  # sandbox.uid_base


def mount(volume, at="/v", **more):
    return [{"volume": volume, "at": at, **more}]


def listen(path):
    with socket.socket(socket.AF_UNIX) as s:
        parent = os.open(path.parent, os.O_PATH)  # the whole path is too long for a socket
        s.bind(f"/proc/self/fd/{parent}/{path.name}")
        os.close(parent)


@pytest.fixture(scope="module")
def top(tmp_path_factory):
    top = let_in(tmp_path_factory.mktemp("volumes"))
    if not ids_are_mapped(top):
        pytest.skip(f"the file system of {top} maps no ids")
    for name, owner in (("all", 0), ("shared", 5000), ("data/part", 0), ("foreign", 1234),
                        ("sockets/deep", 0), ("private", 0), ("outer", 0), ("outside", 0),
                        ("host", 0)):
        directory(top / name, owner)
    (top / "data/part/file").write_text("hello\n")
    (top / "outside/secret").write_text("secret\n")
    (top / "data/absolute").symlink_to(top / "outside/secret")
    (top / "data/relative").symlink_to("part/file")
    (top / "data/out").symlink_to("../outside")
    (top / "foreign/file").touch()
    listen(top / "sockets/deep/docker.sock")
    directory(top / "outer/inner")
    (top / "to-inner").symlink_to("outer/inner")
    (top / "to-etc").symlink_to("/etc")
    return top


@pytest.fixture(scope="module")
def node(top, image_tar):
    n = Node(node__slots=4, volumes__all=top / "all", volumes__data=f"{top}/data, read-only",
             volumes__shared=f"{top}/shared, owner=5000:5000", volumes__foreign=top / "foreign",
             volumes__sockets=f"{top}/sockets, read-only", volumes__gone=top / "gone",
             volumes__private=f"{top}/private, jobs=render-* backup",
             volumes__outer=f"{top}/outer, read-only", volumes__inner=f"{top}/to-inner, read-only",
             volumes__host=f"{top}/host, read-only, ids=host",
             volumes__etc=f"{top}/to-etc, read-only").start()
    try:
        n.cli("push", image_tar)
        lab_image.push(n, "lab/links:1", [lab_image.base_layer(), lab_image.layer(
            entry("dir", "usr/lib"), entry("link", "lib", "usr/lib"), entry("file", "plain"),
            entry("link", "up", f"../../../../..{top}/outside"), entry("link", "devices", "/dev"),
            entry("link", "kernel", "/proc/sys"), entry("dir", "home/app", uid=1000, gid=1000))],
            {"Env": ["PATH=/bin"]})
        yield n
    finally:
        n.close()


def test_a_read_only_volume_is_read_and_not_written(node):
    r = ran(node, "cat /v/part/file; touch /v/new", mounts=mount("data"))
    assert r["said"] == "hello\n" and "Read-only file system" in r["log"]


def test_a_job_may_ask_for_less_than_the_volume_allows(node):
    assert "Read-only" in ran(node, "touch /v/new", mounts=mount("all", read_only=True))["log"]


def test_a_volume_without_an_owner_keeps_all_ids(node, top):
    said(node, "mkdir /v/db; chown 999:998 /v/db; chmod 700 /v/db", mounts=mount("all"))
    blocker = start(node, PAUSE, "blocker")  # the next run has another slot, with other ids
    wait_until("a slot is taken", lambda: faults.pausing([node]))
    assert said(node, "touch /v/db/a; stat -c %u:%g /v/db/a", mounts=mount("all"),
                user="999:998") == "999:998\n"
    faults.go_on([node])
    node.wait_run(blocker)
    st = (top / "all/db/a").stat()
    assert (st.st_uid, st.st_gid) == (STORAGE + 999, STORAGE + 998)


def test_two_users_in_two_slots_share_a_volume_with_an_owner(node, top):
    (top / "shared/foreign").write_text("of another\n")
    (top / "shared/foreign").chmod(0o666)
    first = start(node, f"umask 077; echo one > /v/f; {PAUSE}; cat /v/f", "one",
                  mounts=mount("shared"), user="1000:1000")
    wait_until("the first has written", lambda: faults.pausing([node]))
    r = ran(node, "echo two >> /v/f; stat -c %u /v/f /v/foreign; cat /v/foreign; : >> /v/foreign",
            "two", mounts=mount("shared"), user="33:33")
    assert r["said"] == "33\n65534\nof another\n" and "Permission denied" in r["log"]
    faults.go_on([node])
    assert finish(node, first)["said"] == "one\ntwo\n"
    assert (top / "shared/f").stat().st_uid == 5000


def test_restic_backs_up_the_files_of_all_users_with_their_ids(node, top):
    database = directory(directory(top / "host/srv") / "database", 999, 0o700)
    (database / "table").write_text("rows\n")
    (database / "table").chmod(0o600)
    os.chown(database / "table", 999, 65535)
    out = said(node, "restic -q init && restic -q backup /v && restic ls --json latest && "
               "restic dump latest /v/database/table",
               image=push_programs(node, "lab/restic:1", "restic"),
               env={"RESTIC_REPOSITORY": "/tmp/repository", "RESTIC_PASSWORD": "test"},
               mounts=mount("host", path="srv")).splitlines()
    nodes = [json.loads(line) for line in out if '"struct_type":"node"' in line]
    assert {n["path"]: (n["uid"], n["gid"]) for n in nodes} == {
        "/v": (0, 0), "/v/database": (999, 999), "/v/database/table": (999, 65535)}
    assert out[-1] == "rows"


def test_the_ids_of_the_host_give_no_writing_and_nothing_of_higher_ids(node, top):
    for name, owner in (("low", 999), ("high", 70000)):
        (directory(directory(top / "host" / name, owner, 0o700) / "inner") / "file").touch()
    r = ran(node, "ls /v/low /v/high; touch /v/low/new", mounts=mount("host"))
    assert [line.split(": ")[-1] for line in r["log"].splitlines()] == [
        "Permission denied", "Read-only file system"] and "inner" in r["said"], r
    assert "denied" in ran(node, "ls /v/low", mounts=mount("host"), user="1000")["log"]
    assert said(node, "ls /v", mounts=mount("host", path="low/inner")) == "file\n"
    r = ran(node, "ls /v", mounts=mount("host", path="high/inner"))
    assert "open 'high/inner' in the volume 'host': Permission denied" in r["detail"], r


def test_a_lock_in_a_volume_holds_against_the_host(node, top):
    with open(top / "all/lock", "w", encoding="ascii") as lock:
        run = start(node, PAUSE, mounts=mount("all"))
        wait_until("the run is there", lambda: faults.pausing([node]))
        with open(f"/proc/{faults.pausing([node])[0]}/root/v/lock", "rb") as inside:
            fcntl.flock(lock, fcntl.LOCK_EX)
            with pytest.raises(BlockingIOError):
                fcntl.flock(inside, fcntl.LOCK_EX | fcntl.LOCK_NB)
    faults.go_on([node])
    node.wait_run(run)


def test_links_in_a_volume_are_resolved_in_the_sandbox(node):
    assert ran(node, "cat /v/relative /v/absolute /v/out/secret",
               mounts=mount("data"))["said"] == "hello\n"


def test_a_part_of_a_volume(node):
    assert said(node, "ls /v", mounts=mount("data", path="part")) == "file\n"
    for path in ("out", "missing"):
        r = ran(node, "ls /v", mounts=mount("data", path=path))
        assert r["state"] == "failed" and f"open '{path}' in the volume 'data'" in r["detail"], r


@pytest.mark.parametrize("volume, read_only", [("shared", False), ("shared", True), ("all", False)])
def test_a_path_leads_nowhere_that_the_job_cannot_go(node, top, volume, read_only):
    said(node, "true", mounts=mount(volume))  # the node has looked at the volume while it was empty
    name = f"closed-{read_only}"
    closed = directory(top / volume / name, mode=0o770)
    (directory(closed / "inner") / "file").write_text("of root\n")
    (top / volume / f"to-{name}").symlink_to(f"{name}/inner")
    r = ran(node, f"cat /v/{name}/inner/file", mounts=mount(volume))
    assert "Permission denied" in r["log"], r
    for path in (f"{name}/inner", f"to-{name}", f"{name}/new"):
        r = ran(node, "cat /v/file", mounts=mount(volume, path=path, read_only=read_only))
        assert r["state"] == "failed" and r["said"] == "", r
        assert f"open '{path}' in the volume '{volume}': Permission denied" in r["detail"], r
    assert os.listdir(closed) == ["inner"]


@pytest.mark.parametrize("volume", ["shared", "all"])
def test_a_path_changes_nothing_that_the_job_cannot_change(node, top, volume):
    said(node, "true", mounts=mount(volume))
    empty = directory(directory(top / volume / "roots") / "empty")
    r = ran(node, "true", mounts=mount(volume, path="roots/new"))
    assert r["state"] == "failed" and "Permission denied" in r["detail"], r
    r = ran(node, "touch /v/f", mounts=mount(volume, path="roots/empty"))
    assert "Permission denied" in r["log"], r
    assert os.listdir(empty.parent) == ["empty"] and empty.stat().st_uid == 0


def test_a_path_is_made_for_the_job(node, top):
    script = "touch /v/f; stat -c %u /v"
    fields = {"user": "1000:1000", "pids": 4}
    assert said(node, script, mounts=mount("shared", path="made/deep"), **fields) == "1000\n"
    assert (top / "shared/made").stat().st_uid == (top / "shared/made/deep").stat().st_uid == 5000
    said(node, "mkdir -m 700 /v/home; chown 1000:1000 /v/home", mounts=mount("all"))
    for path in ("home/made/deep", "fresh/deep"):
        assert said(node, script, mounts=mount("all", path=path), **fields) == "1000\n"
    assert (top / "all/home/made").stat().st_uid == STORAGE + 1000
    assert said(node, "exec ls /v", mounts=mount("all", path="fresh"), pids=2) == "deep\n"


def test_the_place_is_found_as_the_job_would_find_it(node, top):
    links = {"image": "lab/links:1"}
    assert said(node, "ls /usr/lib/x/part", mounts=mount("data", "/lib/x"), **links) == "file\n"
    assert said(node, "touch /home/app/.cache/beside; ls /home/app/.cache", user="1000:1000",
                mounts=mount("data", "/home/app/.cache/data"), **links) == "beside\ndata\n"
    for at in ("/up/made", "/devices/made", "/kernel/made", "/plain/made"):
        r = ran(node, "true", mounts=mount("data", at), **links)
        assert r["state"] == "failed" and f"'data' at '{at}'" in r["detail"], r
    assert os.listdir(top / "outside") == ["secret"]


def test_what_a_job_writes_to_a_volume_is_not_its_disk(node):
    r = ran(node, "head -c 9000000 /dev/zero > /v/big; rm /v/big", mounts=mount("all"), disk="2MiB")
    assert r["state"] == "succeeded" and r["resources"]["disk_peak_bytes"] < 100000


@pytest.mark.parametrize("name, why", [
    ("foreign", "it holds files of user 1234, which jobs could not change: add owner="),
    ("sockets", "it holds the socket 'docker.sock'"), ("gone", "cannot find '"),
    ("inner", "its directory is inside the volume 'outer'"),
    ("etc", "'/etc' would expose the protected path '/etc'")])
def test_a_volume_that_cannot_be_given_is_out(node, name, why):
    await_log(node, f"volume '{name}' is unavailable: {why}")
    run = start(node, "true", name, mounts=mount(name))
    await_placement(node, run, f"has no volume '{name}'")
    node.cli("cancel", run)


def test_a_volume_is_for_the_jobs_that_it_names(node):
    for job in ("render-4k", "backup"):
        said(node, "touch /v/$AGENT_JOB", job, mounts=mount("private"))
    assert said(node, "ls /v", "other", mounts=mount("private", optional=True)) == ""
    run = start(node, "true", "backup2", mounts=mount("private"))
    await_placement(node, run, "has no volume 'private'")
    node.cli("cancel", run)


@pytest.mark.parametrize("mounts, words", [
    (mount("/srv"), "name, not a path"), (mount("data", "v"), "mounts[0].at"),
    (mount("data", "/"), "mounts[0].at"), (mount("data", "/proc/x"), "mounts[0].at"),
    (mount("data", "/a/../../b"), "mounts[0].at"), (mount("data", path="../x"), "must lie below"),
    (mount("data") + mount("all", "/v/in"), "overlap"), (mount("data", ro=True), "mounts[0].ro"),
    ([m for i in range(17) for m in mount("data", f"/v{i}")], "at most 16")])
def test_a_wrong_mount_is_refused(node, mounts, words):
    r = node.http("PUT", "/v1/jobs/wrong", faults.shell("true", mounts=mounts))
    assert r.status == 422 and words in r.body.decode(), r.body


@pytest.mark.parametrize("lines, words", [
    *(([f"a={path}"], "would give jobs access") for path in
      ("/", "/dev", "/proc/1", "/sys", "/run", "/etc", "/boot", "/var/lib", "/var/lib/agent/db")),
    (["a=/srv/a", "b=/srv/a/b"], "volumes.b is inside volumes.a"), (["a=srv"], "absolute"),
    (["a=/srv/a, writable"], "'writable' is not known"), (["a=/srv/a, owner=0:0"], "set-uid"),
    (["a=/srv/a, ids=host"], "needs read-only"),
    (["a=/srv/a, ro, ids=host, owner=1:1"], "neither")])
def test_a_wrong_volume_stops_the_start(lines, words):
    p = subprocess.run([AGENT, "config", "check", os.devnull,
                        *(f"--volumes.{line}" for line in lines)],
                       capture_output=True, text=True, check=False, timeout=20)
    assert p.returncode != 0 and words in p.stderr, p


def test_a_run_waits_for_its_volume_until_sighup_brings_it(make_node, image_tar, tmp_path):
    conf = tmp_path / "agent.conf"
    conf.write_text("")
    (directory(tmp_path / "late") / "file").write_text("here\n")
    n = make_node(config=conf)
    n.cli("push", image_tar)
    document = faults.shell("cat /v/file", name="j", mounts=mount("late"))
    p = n.cli("apply", "-f", "-", stdin=json.dumps(document).encode())
    assert b"volume 'late'" in p.stderr
    run = faults.trigger(n, "j")
    await_placement(n, run, "has no volume 'late'")
    conf.write_text(f"[volumes]\nlate = {tmp_path}/late, read-only\n")
    n.reload()
    assert finish(n, run)["said"] == "here\n"


def test_runs_go_to_the_node_that_has_the_volume(own_cluster, tmp_path):  # noqa: F811
    c = own_cluster(["alpha"])
    c.add("beta", volumes__data=f"{directory(tmp_path / 'data')}, read-only")
    c.whole()
    c.settled(c["alpha"], "node.name=beta")
    for optional in (False, True):
        assert said(c["alpha"], "echo $AGENT_NODE",
                    mounts=mount("data", optional=optional)) == "beta\n"


@pytest.mark.parametrize("version", ["5.10", "5.15"])
def test_an_old_kernel_has_volumes_too(make_node, image_tar, tmp_path, version):
    (directory(tmp_path / "data") / "file").write_text("here\n")
    n = make_node(start=False, volumes__data=f"{tmp_path}/data, read-only",
                  volumes__all=directory(tmp_path / "all"))
    n.inside = lambda *command: (sys.executable, OLD, version, *command)
    n.start()
    del n.inside
    n.cli("push", image_tar)
    r = ran(n, "cat /v/file; echo new > /w/file; cat /w/file; touch /v/file",
            mounts=mount("data") + mount("all", "/w"))
    assert r["said"] == "here\nnew\n" and "Read-only file system" in r["log"], r
    assert said(n, "touch /w/file; ls /w", mounts=mount("all", "/w", path="a/b")) == "file\n"
