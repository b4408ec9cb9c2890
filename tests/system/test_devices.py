"""Devices by CDI. /dev/null and /dev/zero play two cards of the vendor example.com."""
import json
import os
import shutil
import subprocess

import pytest

import faults
from conftest import wait_until
from data_jobs import (await_log, await_metric, await_placement, directory, finish, ran, said,
                       start)
from faults import PAUSE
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
    await_log(node, f"device '{KIND}=1' is out: the node {vendor.top}/card1 is missing")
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
    await_log(node, f"runs of three jobs failed in a row on {KIND}=CARD-a")
    assert [said(node, SHOW, **ONE) for _ in range(2)] == [f"{KIND}=1 /dev/card1\n"] * 2


def hook(*args, path="/usr/bin/nvidia-cdi-hook"):
    return {"hookName": "createContainer", "path": path, "args": [os.path.basename(path), *args]}


def test_libraries_links_and_variables_come_with_a_device(node, vendor):
    if not shutil.which("cc"):
        pytest.skip("cc is not installed")
    library = vendor.top / "libcard.so.550.1"
    subprocess.run(["cc", "-shared", "-Wl,-soname,libcard.so.1", "-xc", "-o", library, "-"],
                   input=b"int card;", check=True)
    vendor.write(env=["CARDS=void"], hooks=[
        hook("create-symlinks", "--link", "libcard.so.1::/opt/card/libcard.so"),
        hook("update-ldcache", "--folder", "/opt/card")], mounts=[
        {"hostPath": str(library), "containerPath": "/opt/card/libcard.so.550.1",
         "options": ["ro", "bind"]}])
    script = "cd /opt/card; echo $CARDS $LD_LIBRARY_PATH; head -c 4 libcard.so; : > libcard.so"

    def run():
        r = ran(node, script, env={"LD_LIBRARY_PATH": "/own"}, **ONE)
        return r["said"] == "void /own:/opt/card\n\x7fELF" and "Read-only" in r["log"]
    wait_until("a run has what the new file says", run, every=0.3)


def test_a_vendors_hook_is_never_run(node, vendor):
    program = vendor.top / "hook"
    program.write_text(f"#!/bin/sh\ntouch {vendor.top}/ran\n")
    program.chmod(0o755)
    vendor.write(second={"hooks": [hook(path=str(program))]})
    await_log(node, f"device '{KIND}=1' is out")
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
