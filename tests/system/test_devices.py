"""Devices by CDI. /dev/null and /dev/zero play two cards of the vendor example.com."""
import json
import os
import resource
import shutil
import socket
import subprocess

import pytest

import faults
import lab_image
import worker_jobs
from conftest import let_in, wait_until
from data_jobs import (await_log, await_metric, await_placement, directory, finish, ran, said,
                       start)
from faults import PAUSE
from lab_image import entry
from lambda_images import layer_of, libraries
from test_cluster import own_cluster  # noqa: F401

KIND = "example.com/card"
FREE, USABLE = (f'agent_devices{what}{{kind="{KIND}"}}' for what in ("_free", ""))
ONE = {"devices": {KIND: 1}}
SHOW = "echo $AGENT_DEVICES /dev/card*"


class Vendor:
    """The CDI file, its nodes, and the file of unhealthy devices."""

    def __init__(self, top):
        self.top = top
        self.file = directory(top / "cdi") / "cards.json"
        self.settings = {"devices__dirs": top / "cdi", "devices__unhealthy": top / "unhealthy",
                         "node__slots": 4}
        for i, minor in enumerate((3, 5)):
            os.mknod(top / f"card{i}", 0o20600, os.makedev(1, minor))
        self.write()

    def device(self, name, *cards, **edits):
        return {"name": name, "containerEdits": {"deviceNodes": [
            {"path": f"/dev/card{i}", "hostPath": f"{self.top}/card{i}"} for i in cards], **edits}}

    def write(self, second=None, **edits):
        devices = [self.device("0", 0), self.device("1", 1, **second or {}),
                   self.device("CARD-a", 0), self.device("all", 0, 1)]
        new = self.file.with_suffix(".new")
        new.write_text(json.dumps({"cdiVersion": "0.6.0", "kind": KIND, "devices": devices,
                                   "containerEdits": edits}))
        new.rename(self.file)


@pytest.fixture
def vendor(tmp_path):
    return Vendor(tmp_path)


@pytest.fixture
def node(node_with_image, vendor):
    return node_with_image(**vendor.settings)


def test_a_number_asks_for_so_many_and_a_name_for_that_one(node):
    await_metric(node, USABLE, 2)
    assert said(node, "echo /dev/card*") == "/dev/card*\n"
    assert said(node, SHOW, devices={KIND: ["1"]}) == f"{KIND}=1 /dev/card1\n"
    assert said(node, SHOW, devices=[f"{KIND}=CARD-a"]) == f"{KIND}=CARD-a /dev/card0\n"
    for both in (2, "all"):
        r = ran(node, "echo a > /dev/card0; head -c 2 /dev/card1 | od -An -tx1", user="1000",
                devices={KIND: both})
        assert r["said"].split() == ["00", "00"], r
        assert sorted(r["devices"]) == [f"{KIND}=1", f"{KIND}=CARD-a"]
    r = node.http("PUT", "/v1/jobs/unclear", faults.shell("true", devices=[f"{KIND}=1"]))
    assert r.status == 422 and "is 1 a number or a name?" in r.json()["detail"]
    assert ran(node, "mknod /tmp/c c 1 5 || touch /dev/new", **ONE)["state"] == "failed"


@pytest.mark.parametrize("kill", [None, faults.kill_agent, faults.kill_all_but_sandboxes])
def test_no_two_runs_share_a_device(node, kill):
    first = start(node, f"{SHOW}; {PAUSE}", "first", devices={KIND: ["0"]})
    wait_until("the first run is there", lambda: faults.pausing([node]))
    if kill:
        kill(node)
        node = node.start() if node.process.poll() is not None else node
        node.wait_ready()
    await_metric(node, FREE, 1)
    assert [said(node, SHOW, **ONE) for _ in range(2)] == [f"{KIND}=1 /dev/card1\n"] * 2
    both = start(node, SHOW, "both", devices={KIND: 2})
    await_placement(node, both, f"has no 2 free {KIND}")
    faults.go_on([node])
    assert finish(node, first)["devices"] == [f"{KIND}=CARD-a"]
    assert finish(node, both)["state"] == "succeeded"
    await_metric(node, FREE, 2)


def test_devices_that_are_gone_unhealthy_or_kept_for_others_are_out(node_with_image, vendor):
    node = node_with_image(**vendor.settings)
    (vendor.top / "unhealthy").write_text(f"{KIND}=CARD-a\n")
    await_metric(node, f'agent_devices_unhealthy{{kind="{KIND}"}}', 1)
    assert [said(node, SHOW, **ONE) for _ in range(2)] == [f"{KIND}=1 /dev/card1\n"] * 2
    (vendor.top / "card1").unlink()
    node.reload()
    await_log(node, f"device '{KIND}=1' is unavailable: the node {vendor.top}/card1 is missing")
    run = start(node, SHOW, **ONE)
    await_placement(node, run, f"has no {KIND}")
    (vendor.top / "unhealthy").unlink()
    assert finish(node, run)["said"] == f"{KIND}=CARD-a /dev/card0\n"
    node.stop()
    node.settings["devices.not"] = f"{KIND}=0"
    await_metric(node.start(), FREE, 0)


def test_a_device_rests_when_three_jobs_fail_on_it_in_a_row(node):
    zero = {"devices": {KIND: ["0"]}}
    for job in ("a", "a", "a", "b"):
        ran(node, "false", job, **zero)
    await_metric(node, FREE, 2)
    ran(node, "false", "c", **zero)
    await_log(node, f"runs of three jobs failed in a row on device {KIND}=CARD-a")
    assert [said(node, SHOW, **ONE) for _ in range(2)] == [f"{KIND}=1 /dev/card1\n"] * 2


def hook(*args, path="/usr/bin/nvidia-cdi-hook"):
    return {"hookName": "createContainer", "path": path, "args": [os.path.basename(path), *args]}


def test_libraries_links_and_variables_come_with_a_device(node, vendor):
    card = library(vendor.top / "libcard.so.550.1", "libcard.so.1", "host")
    vendor.write(env=["CARDS=void"], hooks=[
        hook("create-symlinks", "--link", "libcard.so.1::/opt/card/libcard.so"),
        hook("update-ldcache", "--folder", "/opt/card")], mounts=[
        {"hostPath": str(card), "containerPath": "/opt/card/libcard.so.550.1",
         "options": ["ro", "bind"]}])
    script = "cd /opt/card; echo $CARDS $LD_LIBRARY_PATH; head -c 4 libcard.so; : > libcard.so"

    def run():
        r = ran(node, script, env={"LD_LIBRARY_PATH": "/own"}, **ONE)
        return r["said"] == "void /own:/run/agent/driver\n\x7fELF" and "Read-only" in r["log"]
    wait_until("a run has what the new file says", run, every=0.3)


def compile_c(path, source, *words):
    if not shutil.which("cc"):
        pytest.skip("cc is not installed")
    path.parent.mkdir(parents=True, exist_ok=True)
    subprocess.run(["cc", "-o", path, "-xc", "-", "-xnone", *words], input=source.encode(),
                   check=True)
    return path


def library(path, soname, origin):
    """A library whose one function says where it comes from."""
    return compile_c(path, f'const char *{soname.split(".")[0]}(void) {{ return "{origin}"; }}',
                     "-shared", "-fPIC", f"-Wl,-soname,{soname}")


def bind(source, at, *options):
    return {"hostPath": str(source), "containerPath": at, "options": ["rbind", *options]}


@pytest.fixture(scope="module")
def cuda(tmp_path_factory):
    """The root of an image whose program needs libcuda, its own libcudnn, and a library that only
    the linker's cache finds. The image has another libcudnn in the folder of the driver."""
    top = let_in(tmp_path_factory.mktemp("cuda"))
    root = top / "root"
    needed = [library(top / "libcuda.so.550.1", "libcuda.so.1", "host"),
              library(root / "app/lib/libcudnn.so.9", "libcudnn.so.9", "own"),
              library(root / "opt/libcached.so.2", "libcached.so.2", "cached")]
    library(root / "usr/lib/libcudnn.so.9", "libcudnn.so.9", "system")
    library(root / "opt/glibc-hwcaps/x86-64-v2/libtuned.so.1", "libtuned.so.1", "tuned")
    program = compile_c(root / "app/train", """#include <stdio.h>
        const char *libcuda(void), *libcudnn(void), *libcached(void);
        int main(void) { printf("%s %s %s\\n", libcuda(), libcudnn(), libcached()); }""",
                        *needed, "-Wl,--enable-new-dtags,-rpath,/app/lib")
    (root / "etc").mkdir()
    (root / "etc/ld.so.conf").write_text("include /etc/ld.so.conf.d/*.conf\n/opt\n")
    host = {name: name for name in libraries(program) if os.path.exists(name)}
    return root, {"/sbin/ldconfig": "/sbin/ldconfig", **host}


def make_cache(root, form):
    subprocess.run(["/sbin/ldconfig", "-r", root, "-c", form], check=True)
    return bytearray((root / "etc/ld.so.cache").read_bytes())


def push_cuda(node, cuda, compat):
    root, files = cuda
    newer = library(root.parent / "compat.so", "libcuda.so.1", "compat")
    files = {**files, **{p.relative_to(root): p for p in root.rglob("*") if p.is_file()},
             f"/usr/local/cuda/compat/libcuda.so.{compat}": newer}
    link = entry("link", "usr/local/cuda/compat/libcuda.so.1", f"libcuda.so.{compat}")
    lab_image.push(node, "lab/cuda:1", [lab_image.base_layer(), layer_of(files),
                                        lab_image.layer(link)])


def test_only_the_drivers_libraries_move_up_in_the_search(node_with_image, vendor, cuda):
    driver = cuda[0].parent / "libcuda.so.550.1"
    vendor.write(mounts=[bind(driver, "/usr/lib/libcuda.so.550.1", "ro")],
                 hooks=[hook("enable-cuda-compat", "--host-driver-version=550.1"),
                        hook("update-ldcache", "--folder", "/usr/lib")])
    node = node_with_image(**vendor.settings)
    fields = {"image": "lab/cuda:1", **ONE}
    make_cache(cuda[0], "new")
    for compat, origin, folder in (("550.9.1", "host", "/usr/lib"),
                                   ("1000.1.2", "compat", "/usr/local/cuda/compat")):
        push_cuda(node, cuda, compat)
        lines = said(node, "/app/train; env -i /app/train; /sbin/ldconfig -p", user="1000",
                     **fields).splitlines()
        assert lines[:2] == [f"{origin} own cached"] * 2
        assert next(x for x in lines if "libcuda.so.1 " in x).endswith(f"=> {folder}/libcuda.so.1")
        before = said(node, "/sbin/ldconfig -p", image="lab/cuda:1").splitlines()
        assert [x for x in lines[3:] if "libcuda.so" not in x] == before[1:]
    assert said(node, "/sbin/ldconfig; env -i /app/train", **fields) == "compat own cached\n"
    shutil.rmtree(cuda[0] / "opt/glibc-hwcaps")  # a glibc that writes both formats has none
    cache = make_cache(cuda[0], "compat")
    extension_at = cache.index(b"glibc-ld.so.cache") + 32
    cache[extension_at:extension_at + 4] = bytes(4)  # nor has it an extension
    for bytes_, script in ((cache, "env -i /app/train"),
                           (cache[:100], "LD_PRELOAD=/opt/libcached.so.2 /app/train")):
        (cuda[0] / "etc/ld.so.cache").write_bytes(bytes_)
        push_cuda(node, cuda, "1.2.3")
        assert said(node, script, **fields) == "host own cached\n"


def test_permissions_options_sockets_and_the_profile_are_as_written(node_with_image, vendor):
    shared = directory(vendor.top / "shared", mode=0o777)
    shutil.copy("/bin/busybox", shared / "true")
    below = directory(vendor.top / "tree/below")
    with socket.socket(socket.AF_UNIX) as daemon:
        top = os.open(vendor.top, os.O_PATH)  # the whole path is too long for a socket
        daemon.bind(f"/proc/self/fd/{top}/socket")
        os.close(top)
    vendor.write(
        deviceNodes=[{"path": "/dev/nvidia7", "hostPath": "/dev/full", "permissions": "r"}],
        mounts=[bind(shared, "/shared", "noexec"), bind(below.parent, "/tree", "ro"),
                bind(vendor.top / "socket", "/run/daemon/socket", "ro")],
        env=["LD_LIBRARY_PATH=/vendor"],
        hooks=[hook("update-application-profile"), hook("update-ldcache", "--folder", "/tree")])
    node = node_with_image(**vendor.settings)
    subprocess.run(["mount", "-t", "tmpfs", "below", below], check=True)
    try:
        (below / "file").touch()
        r = ran(node, "echo $LD_LIBRARY_PATH; head -c 1 /dev/nvidia7 | wc -c; ls /tree/below;"
                "stat -c %F /run/daemon/socket; cat /etc/nvidia/*/*; touch /shared/new;"
                "touch /tree/below/new /tree/new; /shared/true; : > /dev/nvidia7", **ONE)
    finally:
        subprocess.run(["umount", below], check=True)
    assert r["said"].split("\n")[:4] == ["/vendor:/tree", "1", "file", "socket"], r
    assert '["EGLVisibleDGPUDevices", 0x80]' in r["said"] and (shared / "new").exists()
    assert [line.split(": ")[-1] for line in r["log"].splitlines()] == [
        "Read-only file system"] * 2 + ["Permission denied"] * 2, r


def test_a_run_with_devices_may_lock_all_its_memory(node):
    hard = resource.getrlimit(resource.RLIMIT_MEMLOCK)[1]
    may_raise = subprocess.run(["prlimit", "--memlock=unlimited", "true"], capture_output=True,
                               check=False).returncode == 0

    def kib(wanted):
        return f"{wanted if may_raise else min(wanted, hard >> 10)}\n"
    assert said(node, "ulimit -l", memory="64MiB", **ONE) == kib(64 << 10)
    assert said(node, "ulimit -l", memory="7MiB", **ONE) == kib(7 << 10)
    assert said(node, "ulimit -l", memory="7MiB") == kib(8 << 10)


@pytest.fixture
def other(vendor):
    """A second kind, whose one device is the first card."""
    other = "example.com/video"
    (vendor.file.parent / "video.json").write_text(json.dumps({
        "cdiVersion": "0.6.0", "kind": other, "devices": [vendor.device("only", 0)]}))
    return other


def test_an_idle_worker_gives_up_a_card_that_a_run_needs_under_another_kind(
        node_with_image, vendor, other):
    node = node_with_image(**vendor.settings)
    job = worker_jobs.Job(node, devices={other: 1})
    worker = job.call().worker
    said(node, "true", devices={KIND: ["0"]})
    assert job.why_ended(worker) == "room"


def test_a_card_that_two_kinds_describe_is_one_card(node_with_image, vendor, other):
    node = node_with_image(**vendor.settings)
    first = start(node, f"{PAUSE}; true", "first", devices={other: 1})
    wait_until("the first run is there", lambda: faults.pausing([node]))
    assert [said(node, SHOW, **ONE) for _ in range(2)] == [f"{KIND}=1 /dev/card1\n"] * 2
    second = start(node, SHOW, "second", devices={KIND: ["0"]})
    await_placement(node, second, f"has no free {KIND}")
    faults.go_on([node])
    assert finish(node, second)["started_at"] >= finish(node, first)["ended_at"]


def test_a_vendors_hook_is_never_run(node, vendor):
    program = vendor.top / "hook"
    program.write_text(f"#!/bin/sh\ntouch {vendor.top}/ran\n")
    program.chmod(0o755)
    vendor.write(second={"hooks": [hook(path=str(program))]})
    await_log(node, f"device '{KIND}=1' is unavailable")
    assert str(program) in node.log()
    assert said(node, SHOW, **ONE) == f"{KIND}=CARD-a /dev/card0\n"
    assert not (vendor.top / "ran").exists()


def test_only_runs_that_need_a_device_go_to_its_node(own_cluster, vendor):  # noqa: F811
    c = own_cluster(["alpha"])
    beta = c.add("beta", **vendor.settings)
    c.whole()
    c.settled(c["alpha"], "node.name=beta")
    c.settled(beta, "node.name=alpha")
    r = ran(c["alpha"], "echo $AGENT_NODE", **ONE)
    assert (r["said"], len(r["devices"])) == ("beta\n", 1)
    assert said(beta, "echo $AGENT_NODE", "plain") == "alpha\n"
