"""Where no node can run, `agent serve`, `agent doctor` and `make demo` name the same true cause."""
import json
import os
import shutil
import subprocess

import pytest

from conftest import AGENT, IMAGE, TOP

# Like a container of LXC or of rootless podman: root of a user namespace with argv[1] ids.
FEW_IDS = """
import ctypes, os, sys
entered, tell = os.pipe()
if os.fork() == 0:
    os.read(entered, 1)
    for name in "uid_map", "gid_map":
        with open(f"/proc/{os.getppid()}/{name}", "w") as f:
            f.write(f"0 0 {sys.argv[1]}")
    os._exit(0)
assert ctypes.CDLL(None).unshare(0x10000000) == 0
os.write(tell, b"!")
os.wait()
os.execvp(sys.argv[2], sys.argv[2:])
"""
PLACES = {
    "default_container": (["setpriv", "--bounding-set=-sys_admin,-net_admin"], "--privileged"),
    "only_sys_admin": (["setpriv", "--bounding-set=-sys_ptrace,-net_admin"], "--privileged"),
    "few_ids": (["python3", "-c", FEW_IDS, "65536"], "sandbox.uid_base"),
    "chroot": (["unshare", "-m", "sh", "-c", 'mount --rbind / /mnt && exec chroot /mnt "$@"', "-"],
               "chroot"),
    "no_user_namespaces": (["python3", "-c", FEW_IDS, "4294967295", "sh", "-c",
                            'echo 0 >/proc/sys/user/max_user_namespaces && exec "$@"', "-"],
                           "user.max_user_namespaces"),
}
MAKE = ["env", "-u", "MAKEFLAGS", "-u", "MAKELEVEL", "make", "--no-print-directory"]


def run_command(*words, **more):
    return subprocess.run(words, capture_output=True, text=True, stdin=subprocess.DEVNULL,
                          timeout=200, **more)


def list_options(node):
    return [f"--{key}={value}" for key, value in node.settings.items()]


def read_doctor(prefix, node):
    return json.loads(run_command(*prefix, AGENT, "doctor", "-o", "json", "--config", os.devnull,
                                  *list_options(node)).stdout)["checks"]


@pytest.fixture(scope="module")
def build(tmp_path_factory):
    return tmp_path_factory.mktemp("build")


@pytest.mark.parametrize("place", PLACES)
def test_one_sentence_names_the_cause(make_node, build, place):
    prefix, cure = PLACES[place]
    node = make_node(start=False)
    failed, = (row for row in read_doctor(prefix, node)
               if row["verdict"] == "fail" and row["name"] != "cgroups")
    assert cure in failed["fix"]
    sentence = f"{failed['found']}: {failed['fix']}"
    p = run_command(*prefix, AGENT, "serve", *list_options(node))
    assert (p.returncode, p.stderr) == (1, f"agent serve: {sentence}\n")
    assert not node.data.exists()
    p = run_command(*prefix, *MAKE, "-C", TOP, f"B={build}", "demo")
    assert p.returncode != 0 and sentence in p.stderr and p.stdout == "", p
    assert os.listdir(build) == ["preflight"]


def test_a_missing_capability_is_not_taken_for_a_missing_module(make_node):
    rows = read_doctor(["setpriv", "--bounding-set=-net_admin"], make_node(start=False))
    veth, = (row for row in rows if row["name"] == "network (veth)")
    assert veth["verdict"] == "warn" and "CAP_NET_ADMIN" in veth["fix"]


def test_a_data_directory_on_an_overlay_is_a_warning(make_node, image_tar):
    node = make_node(start=False)
    prefix = ["unshare", "-m", "sh", "-ec", 'cd "$0"; mkdir -p data fs; mount -t tmpfs fs fs; '
              "mkdir fs/l fs/u fs/w; mount -t overlay -o lowerdir=fs/l,upperdir=fs/u,workdir=fs/w "
              'fs data; exec "$@"', node.dir]
    row, = (row for row in read_doctor(prefix, node) if row["name"] == "data directory")
    assert row["verdict"] == "warn" and "docker run -v" in row["fix"]
    node.inside = lambda *command: [*prefix, *command]
    node.start().cli("push", image_tar)
    assert f"{row['found']}: {row['fix']}" in node.log()
    assert node.cli("submit", "--wait", IMAGE, "--", "echo", "ran").stdout == b"ran\n"


@pytest.mark.parametrize("goals", [["wheel"], ["wheel", "no-such-goal"]])
def test_sudo_make_leaves_no_file_to_root(tmp_path, goals):
    for name in "packaging", "tests/unit", "tests/bench", "tests/check":
        shutil.copytree(TOP / name, tmp_path / name)
    for name in "Makefile", "LICENSE", "tests/tests.mk":
        shutil.copy(TOP / name, tmp_path / name)
    run_command("chown", "-R", "1234:1234", tmp_path, check=True)
    p = run_command("env", "-u", "B", "SUDO_UID=1234", *MAKE, *goals, cwd=tmp_path)
    assert (p.returncode == 0) == (len(goals) == 1), p
    assert len(list(tmp_path.glob("build/*.whl"))) == 1
    assert [path for path in tmp_path.rglob("*") if path.lstat().st_uid != 1234] == []


@pytest.mark.parametrize("programs, glibc, cause", [
    ([], "2.41", "no apt"), (["apt-get", "dpkg-query"], "2.35", "glibc 2.36")])
def test_deps_points_other_systems_to_the_dockerfile(tmp_path, programs, glibc, cause):
    for name in "sed", "sort", "grep", "comm", "tr", "id":
        (tmp_path / name).symlink_to(shutil.which(name))
    for name in "getconf", *programs:
        (tmp_path / name).write_text(f"#!/bin/sh\necho glibc {glibc}\n")
        (tmp_path / name).chmod(0o755)
    p = run_command(TOP / "packaging/deps", "demo", env={"PATH": str(tmp_path)})
    said, command = p.stderr.splitlines()
    assert p.returncode == 1 and cause in said
    assert command.partition("#")[0].strip() in (TOP / "README.md").read_text()
