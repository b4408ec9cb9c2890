"""A layer is used before it is on the disk, and no crash leaves a damaged layer in use."""
import errno
import hashlib
import os
import random
import signal

import pytest

import faults
import lab_image
import sandbox_client as sc
import volatile_disk
from conftest import wait_until
from held_syncs import HeldSyncs
from test_power import ends
from test_sandbox import fresh  # noqa: F401 (a fixture)

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="the launcher needs root")


@pytest.fixture
def syncs():
    with HeldSyncs() as held:
        yield held


@pytest.fixture
def box(fresh, syncs):  # noqa: F811
    return syncs.behind(fresh)


def unpack(box, content):
    """A layer with the file /content; the number of bytes that were unpacked for it."""
    digest = hashlib.sha256(content).digest()
    (box.dir / "blob").write_bytes(content)
    with open(box.dir / "blob", "rb") as f:
        box.send(sc.encode(sc.UNPACK, digest=digest), [f.fileno()])
    answer = box.wait("unpacked")
    assert answer["rc"] == 0, answer
    return digest, answer["numbers"][0]


def path_of(box, layer):
    return box.data / "layers" / layer.hex()


def is_synced(path):
    return "trusted.agent.unsynced" not in os.listxattr(path)


def kill(box, call):
    """The launcher, and the process that is in this call."""
    box.kill()
    os.kill(call[1], signal.SIGKILL)
    faults.await_death(call[1])


def test_a_run_does_not_wait_for_the_sync(box, syncs):
    layer, _ = unpack(box, b"one")
    call = syncs.next()
    assert box.execute(box.image + [layer], ["cat", "/content"])[1] == b"one"
    assert unpack(box, b"one") == (layer, 0), "the layer is there for the next image, too"
    assert not is_synced(path_of(box, layer))
    syncs.answer(call)
    wait_until("the layer is synced", lambda: is_synced(path_of(box, layer)))
    box.kill()
    box.start()
    assert unpack(box, b"one") == (layer, 0)


def test_a_sync_counts_only_for_layers_that_were_whole_before_it(box, syncs):
    first, _ = unpack(box, b"one")
    call = syncs.next()
    later = [unpack(box, b"layer %d" % i)[0] for i in range(6)]  # more than errands run at a time
    syncs.answer(call)
    call = syncs.next()
    assert is_synced(path_of(box, first))
    assert not any(is_synced(path_of(box, x)) for x in later)
    syncs.answer(call)
    wait_until("one sync serves all", lambda: all(is_synced(path_of(box, x)) for x in later))


def test_a_start_keeps_only_the_unsynced_layers_of_live_runs(box, syncs):
    used, _ = unpack(box, b"used")
    call = syncs.next()
    unused, _ = unpack(box, b"unused")
    run = box.run(box.image + [used],
                  ["sh", "-c", "trap 'cat /content; exit' TERM; echo up; sleep 60 & wait"])
    box.wait_started(run)
    wait_until("the job has set its trap", lambda: box.output(run))
    kill(box, call)
    syncs.behind(box.start)
    box.adopt()
    assert box.wait_started(run)["adopted"]
    assert not path_of(box, unused).exists()
    assert path_of(box, box.image[0]).exists(), "a layer as earlier releases stored it"
    syncs.answer(syncs.next())
    wait_until("the layer is synced", lambda: is_synced(path_of(box, used)))
    wait_until("the other layer is removed", lambda: not list(box.data.glob("layers/*-*")))
    box.send(sc.encode(sc.STOP, run, 1))
    box.wait_ended(run)
    assert box.output(run) == b"up\nused"
    assert unpack(box, b"unused") == (unused, 6)


def test_a_sync_outlives_its_launcher(box, syncs):
    layer, _ = unpack(box, b"one")
    call = syncs.next()
    box.kill(signal.SIGTERM)
    assert not box.groups()
    syncs.answer(call)
    wait_until("the layer is synced", lambda: is_synced(path_of(box, layer)))


def test_a_layer_whose_sync_failed_goes_after_its_run(box, syncs):
    """The kernel reports a write error once: a later sync that succeeds proves nothing."""
    layer, _ = unpack(box, b"one")
    run = box.run(box.image + [layer], ["sleep", "60"])
    box.wait_started(run)
    syncs.answer(syncs.next(), errno.EIO)
    wait_until("the log says it", lambda: "sync unpacked layers" in box.log_text())
    other, _ = unpack(box, b"two")
    syncs.answer(syncs.next())
    wait_until("the other layer is synced", lambda: is_synced(path_of(box, other)))
    box.send(sc.encode(sc.PING))
    box.send(sc.encode(sc.STOP, run, 1))
    assert not is_synced(path_of(box, layer))
    box.wait_ended(run)

    def gone():
        box.send(sc.encode(sc.PING))
        return not path_of(box, layer).exists()
    wait_until("the layer is removed", gone)
    assert unpack(box, b"one") == (layer, 3)


@pytest.mark.skipif(not volatile_disk.possible(), reason="no FUSE, loop device or mkfs.ext4 here")
@pytest.mark.timeout(300)
def test_power_cuts_around_the_sync(make_node, syncs, tmp_path):
    """Before the sync the disk has the layer's name but not its files' content."""
    content = random.Random(1).randbytes(300_000)
    top = lab_image.layer(lab_image.entry("file", "content", content))
    node = make_node(start=False)
    disk = volatile_disk.Disk(tmp_path, node.dir / "disk")
    node.data = node.settings["node.data_dir"] = node.dir / "disk" / "data"
    path = node.data / "layers" / hashlib.sha256(top).hexdigest()

    def runs():
        assert node.cli("submit", "x/y:1", "--wait", "--", "cat", "/content").stdout == content
    try:
        disk.start()
        syncs.behind(node.start)
        lab_image.push(node, "x/y:1", [lab_image.base_layer(), top])
        runs()
        before = disk.position()
        wait_until("the layer is synced", lambda: syncs.answer_waiting() or is_synced(path))
        runs()
        after = disk.position()
        ends(node)
        syncs.answer_waiting()
        disk.stop()
        for position in (before, (before + after) // 2, after):
            disk.cut(position, random.Random(1), 0)
            assert position != after or is_synced(path)
            assert position != before or not is_synced(path)
            node.start()
            runs()
            ends(node)
            disk.remove_cut()
    finally:
        if node.process is not None and node.process.poll() is None:
            ends(node)
        syncs.answer_waiting()
        disk.close()
