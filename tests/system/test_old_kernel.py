"""Kernels and file systems that cannot lay an overlay over id-mapped layers: jobs run all the same,
under ids that all slots share. Linux 5.10 and 5.15 are played by tests/lib/old_kernel.py, which
takes away what they lack; no such kernel itself is tried here."""
import json
import pathlib
import sys

import pytest

import sandbox_client as sc
import test_sandbox as elsewhere
from conftest import AGENT, IMAGE
from sandbox_client import UID_BASE, Launcher
from test_sandbox import DRIVER, fill

OLD = pathlib.Path(__file__).resolve().parent.parent / "lib" / "old_kernel.py"


@pytest.fixture(scope="module", params=["5.10", "5.15"])
def box(request):
    b = Launcher(DRIVER, enter=[sys.executable, OLD, request.param])
    b.prepares = True
    b.image = [b.layer(fill)]
    yield b
    b.close()


@pytest.mark.parametrize("user", ["", "app"])
@pytest.mark.parametrize("probe, least", [("probe_calls", 100), ("probe_view", 119)])
def test_probes(box, probe, least, user):
    elsewhere.test_probes(box, probe, least, user)


@pytest.mark.parametrize("what", [
    elsewhere.test_files_of_another_run_are_not_there, elsewhere.test_users, elsewhere.test_payload,
    elsewhere.test_a_large_payload_has_its_sandbox_built, elsewhere.test_ipc, elsewhere.test_stop,
    elsewhere.test_all_slots, elsewhere.test_many_layers, elsewhere.test_unpack,
    elsewhere.test_remove_layer, elsewhere.test_owners], ids=lambda f: f.__name__)
def test_as_elsewhere(box, what):
    what(box)


def test_an_image_cannot_execute_the_agent(box):
    elsewhere.test_agent_binary_is_out_of_reach(box, ["/proc/self/exe"])


def ids_of(pid):
    lines = pathlib.Path(f"/proc/{pid}/status").read_text().splitlines()
    return {int(x) for line in lines if line.startswith(("Uid:", "Gid:"))
            for x in line.split()[1:]}


def test_what_must_be_out_of_reach_has_other_ids(box):
    """The jobs of two slots have the same ids, and those of the layers' files. Their inits have one
    each, which no job has."""
    runs = [box.run(box.image, ["sleep", "30"]) for _ in range(2)]
    inits = []
    try:
        for r in runs:
            pid = box.wait_started(r)["pid"]
            job = pathlib.Path(f"/proc/{pid}/task/{pid}/children").read_text().split()[0]
            ids = pathlib.Path(f"/proc/{job}/uid_map").read_text().split()
            assert ids == ["0", str(UID_BASE), "65536"]
            assert ids_of(job) == {UID_BASE}
            inits.append(ids_of(pid))
    finally:
        for r in runs:
            box.send(sc.encode(sc.STOP, r, 1))
            box.wait_ended(r)
    assert len(inits[0] | inits[1]) == 2
    assert not any(UID_BASE <= x < UID_BASE + 65536 for x in inits[0] | inits[1])


def behind(node, *command):
    """The node is started by this command, which executes the rest of its line."""
    node.binary = node.dir / "agent"
    node.binary.write_text("#!/bin/sh\nexec " + " ".join(map(str, command)) + f" {AGENT} \"$@\"\n")
    node.binary.chmod(0o755)


def mounted(node, script):
    """On the data directory D lies what the script mounts there, seen by the node alone."""
    node.data.mkdir()
    behind(node, "env", f"D={node.data}", "unshare", "-m", "sh", "-ec", f"'{script}; exec \"$@\"'",
           "sh")


def test_a_node_says_so(make_node, image_tar):
    """In its log, in `agent status` and in `agent nodes`."""
    node = make_node(start=False)
    behind(node, sys.executable, OLD, "5.15")
    node.start()
    node.cli("push", image_tar)
    assert node.cli("submit", "--wait", IMAGE, "id", "-u").stdout == b"0\n"
    said = "all jobs run under the same user ids"
    assert said in node.log()
    assert said in node.cli("status").stdout.decode()
    name = json.loads(node.cli("status", "-o", "json").stdout)["nodes"][0]["name"]
    assert said in node.cli("nodes", name).stdout.decode()


def test_a_file_system_that_maps_no_ids(make_node, image_tar):
    """The overlay that a container lies on; others are NFS, and ZFS before 2.2."""
    node = make_node(start=False)
    mounted(node, "mount -t tmpfs none $D; cd $D; mkdir l u w; "
                  "mount -t overlay none -o lowerdir=l,upperdir=u,workdir=w $D; cd /")
    node.start()
    node.cli("push", image_tar)
    assert node.cli("submit", "--wait", IMAGE, "echo", "ran").stdout == b"ran\n"


def test_a_directory_that_no_run_could_use(make_node):
    """An overlay over two others is refused by every kernel. Better no node than one that draws all
    runs, since each ends at once."""
    node = make_node(start=False)
    mounted(node, "mount -t tmpfs none $D; cd $D; mkdir l u w m u2 w2; "
                  "mount -t overlay none -o lowerdir=l,upperdir=u,workdir=w m; "
                  "mount -t overlay none -o lowerdir=m,upperdir=u2,workdir=w2 $D; cd /")
    node.start(wait=False)
    assert node.process.wait(20) == 1
    assert ("no run can start: cannot mount an overlay over the file system of node.data_dir"
            in node.log())
