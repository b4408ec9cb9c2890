"""agent backup, agent restore: taken while the node works, refused when anything is amiss."""
import contextlib
import hashlib
import json
import os
import shutil
import signal
import sqlite3
import stat
import subprocess
import tarfile
import threading

import pytest

from conftest import AGENT, IMAGE, wait_for, wait_until


def agent(*args):
    return subprocess.run([AGENT, *map(str, args)], capture_output=True, timeout=60)


def places(node):
    return [f"--node.data_dir={node.data}", "--node.user=nobody"]


@pytest.fixture
def full(node, image_tar):
    """A node with an image, a job, a secret and a run."""
    node.cli("push", image_tar, IMAGE)
    node.cli("secret", "set", "word", stdin=b"open sesame")
    job = {"name": "keep", "image": IMAGE, "command": ["/bin/busybox", "cat"]}
    node.cli("apply", "-f", "-", stdin=json.dumps(job).encode())
    assert node.cli("submit", "keep", "--wait", stdin=b"a payload").stdout == b"a payload"
    return node


def test_there_and_back(full, tmp_path):
    """While runs come and go; the new node knows the job, the runs, the secret."""
    stop = threading.Event()
    done = []

    def work():
        while not stop.is_set():
            done.append(full.cli("submit", "keep", "--wait", stdin=b"x").returncode)
    thread = threading.Thread(target=work)
    thread.start()
    file = tmp_path / "backup"
    try:
        p = agent("backup", file, "--images", *places(full))
    finally:
        stop.set()
        thread.join()
    assert p.returncode == 0, p.stderr
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert [f for f in os.listdir(tmp_path) if f != "backup"] == [] and not any(done)
    with tarfile.open(file) as tar:
        names = tar.getnames()
        assert names[0] == "agent-backup-1" and names[-1] == "SHA256"
        assert {"db/agent.db", "db/table.db", "db/images.db"} <= set(names)
        end = tar.getmember("SHA256")
        assert tar.extractfile(end).read().decode() == \
            hashlib.sha256(file.read_bytes()[:end.offset]).hexdigest()
    assert b"open sesame" not in file.read_bytes()
    # Sealed, but this node has no secrets.key_file: its own key lies beside them, and that is said.
    assert "db/secrets.key" in names and b"can open the node's secrets" in p.stdout
    before = {r["id"] for r in json.loads(full.cli("runs", "-n", "0", "-o", "json").stdout)["runs"]}
    # Not over a file, not into a directory with something in it, be the node up or down.
    assert b"exists" in agent("backup", file, *places(full)).stderr
    said = agent("restore", file, *places(full)).stderr.decode()
    assert f"a node runs on '{full.data}'" in said and f"process {full.process.pid}" in said, said
    full.stop()
    p = agent("restore", file, *places(full))
    assert p.returncode == 1 and b"is not empty" in p.stderr
    full.data.rename(tmp_path / "old")
    p = agent("restore", file, *places(full))
    assert p.returncode == 0, p.stderr
    full.start()
    after = {r["id"] for r in json.loads(full.cli("runs", "-n", "0", "-o", "json").stdout)["runs"]}
    assert after and after <= before
    assert full.cli("output", min(after)).stdout == b"a payload"
    assert b"word" in full.cli("secret", "ls").stdout
    assert full.cli("submit", "keep", "--wait", stdin=b"again").stdout == b"again"


def restore_without_images(node, tmp_path):
    """As from a backup that 0.6.0 has made without --images."""
    assert agent("backup", tmp_path / "backup", *places(node)).returncode == 0
    node.stop()
    node.data.rename(tmp_path / "old")
    assert agent("restore", tmp_path / "backup", *places(node)).returncode == 0
    shutil.rmtree(node.data / "blobs")
    node.start()


def measure_blobs(node):
    return {path: path.stat().st_size for path in node.data.glob("blobs/sha256/*/*")}


def test_a_push_mends_an_image_whose_files_are_lost(full, tmp_path, image_tar):
    blobs = measure_blobs(full)
    restore_without_images(full, tmp_path)
    wait_until("the status names the image",
               lambda: f"No live node has {IMAGE}" in full.cli("status").stdout.decode())
    full.cli("push", image_tar, IMAGE)
    assert full.cli("submit", "keep", "--wait", stdin=b"again").stdout == b"again"
    for path in blobs:  # also while the node runs
        path.unlink()
        full.cli("push", image_tar, IMAGE)
        assert measure_blobs(full) == blobs


def test_a_member_fetches_the_images_whose_files_it_has_lost(make_cluster, tmp_path):
    _, node = make_cluster(("kept", "restored"))
    blobs = measure_blobs(node)
    restore_without_images(node, tmp_path)
    wait_until("the image is back", lambda: measure_blobs(node) == blobs)
    node.stop()
    os.truncate(max(blobs, key=blobs.get), 1000)
    node.start()
    wait_until("the layer is whole", lambda: measure_blobs(node) == blobs)


def test_a_blob_that_does_not_fit_is_named_and_an_upload_is_skipped(full, tmp_path):
    (full.data / "blobs/sha512" / ("0" * 128)).touch()
    (full.data / "blobs/uploads/unfinished").touch()
    p = agent("backup", tmp_path / "backup", *places(full))
    assert p.returncode == 1 and b"an image is left out: 'blobs/sha512/00" in p.stderr, p
    saved = (tmp_path / "backup").read_bytes()
    assert b"blobs/sha256/" in saved and b"blobs/uploads" not in saved


def test_large_payloads_are_in_it(full, tmp_path):
    """A run that failed is tried again on the new node."""
    payload = os.urandom(3_000_000)
    job = {"name": "late", "image": IMAGE,
           "command": ["/bin/busybox", "sh", "-c", "[ $AGENT_ATTEMPT = 2 ] && busybox cat"]}
    full.cli("apply", "-f", "-", stdin=json.dumps(job).encode())
    assert full.cli("submit", "late", "--wait", stdin=payload, check=False).returncode == 1
    assert agent("backup", tmp_path / "backup", "--images", *places(full)).returncode == 0
    full.stop()
    full.data.rename(tmp_path / "old")
    assert agent("restore", tmp_path / "backup", *places(full)).returncode == 0
    full.start()
    run = full.cli("runs", "-q", "-j", "late").stdout.decode().strip()
    full.cli("retry", run)
    assert full.wait_run(run)["state"] == "succeeded"
    assert full.cli("output", run).stdout == payload


def test_an_output_that_a_peer_handed_over_as_well(full, tmp_path):
    """The directory of a peer's run goes a while after the copy of its end has come."""
    large = b"a payload" * 5000
    assert full.cli("submit", "keep", "--wait", stdin=large).stdout == large
    run = full.cli("runs", "-q", "-j", "keep").stdout.decode().split()[0]
    (own,) = [d for d in (full.data / "runs").iterdir() if d.name.upper().startswith(run)]
    shutil.copytree(own, full.data / "db" / "outputs" / own.name)
    assert agent("backup", tmp_path / "backup", *places(full)).returncode == 0
    full.stop()
    full.data.rename(tmp_path / "old")
    p = agent("restore", tmp_path / "backup", *places(full))
    assert p.returncode == 0, p.stderr
    full.start()
    assert full.cli("output", run).stdout == large


@pytest.mark.parametrize("name", ["agent.db", "table.db"])
def test_a_damaged_database_is_no_backup(full, tmp_path, name):
    full.stop()
    path = full.data / "db" / name
    with contextlib.closing(sqlite3.connect(path)) as db:
        ((size,),) = db.execute("PRAGMA page_size")
        ((page,),) = db.execute("SELECT max(rootpage) FROM sqlite_schema WHERE type = 'table'")
    with path.open("r+b") as file:
        file.seek((page - 1) * size)
        file.write(b"\xff" * size)
    for length in path.stat().st_size, 0:
        os.truncate(path, length)
        p = agent("backup", tmp_path / "backup", *places(full))
        assert p.returncode == 1 and f"db/{name} is damaged".encode() in p.stderr, p.stderr
        assert os.listdir(tmp_path) == []


@pytest.mark.parametrize("name", ["keyring", "secrets.key"])
def test_a_damaged_key_file_is_no_backup(node, tmp_path, name):
    (node.data / "db" / name).write_text('{"version":')
    p = agent("backup", tmp_path / "backup", *places(node))
    assert p.returncode == 1 and name.encode() in p.stderr, p.stderr
    assert os.listdir(tmp_path) == []


def test_a_data_directory_that_is_a_disk(full, tmp_path):
    file, disk = tmp_path / "backup", tmp_path / "disk"
    to = [f"--node.data_dir={disk}", "--node.user=nobody"]
    full.cli("submit", "keep", "--wait", stdin=b"large" * 8000)
    assert agent("backup", file, *places(full)).returncode == 0
    disk.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=755", "agent-test-disk", disk], check=True)
    try:
        (disk / "lost+found").mkdir()
        (disk / "x").touch()
        assert b"is not empty" in agent("restore", file, *to).stderr
        (disk / "x").unlink()
        p = agent("restore", file, *to)
        assert p.returncode == 0, p.stderr
        assert sorted(os.listdir(disk)) == ["blobs", "db", "lost+found", "spool"]
        assert (disk / "db/agent.db").stat().st_uid != 0
    finally:
        subprocess.run(["umount", disk], check=True)


def test_keys_by_choice(full, tmp_path):
    key = tmp_path / "gossip"
    key.write_text("a key\n")
    plain, with_keys = tmp_path / "plain", tmp_path / "with"
    more = [*places(full), f"--gossip.key_file={key}"]
    assert agent("backup", plain, *more).returncode == 0
    assert agent("backup", with_keys, "--keys", *more).returncode == 0
    assert b"a key" not in plain.read_bytes() and b"a key" in with_keys.read_bytes()
    to = [f"--node.data_dir={tmp_path}/data", "--node.user=nobody"]
    # One that is refused leaves nothing in the way of the next.
    (tmp_path / "data" / "here").mkdir(parents=True)
    assert b"is not empty" in agent("restore", with_keys, "--keys", tmp_path / "keys", *to).stderr
    assert not (tmp_path / "keys").exists()
    (tmp_path / "data" / "here").rmdir()
    assert agent("restore", with_keys, "--keys", tmp_path / "keys", *to).returncode == 0
    assert (tmp_path / "keys" / "gossip.key_file").read_text() == "a key\n"
    assert stat.S_IMODE((tmp_path / "keys" / "gossip.key_file").stat().st_mode) == 0o600


def test_cut_and_changed(full, tmp_path):
    file = tmp_path / "backup"
    assert agent("backup", file, *places(full)).returncode == 0
    good = file.read_bytes()
    bad = tmp_path / "bad"
    to = [f"--node.data_dir={tmp_path}/data", "--node.user=nobody"]
    cuts = [0, 1, 511, 512, 1024, len(good) // 2, len(good) - 2048, len(good) - 1]
    flips = [0, 5, 124, 156, 300, 600, 1100, len(good) // 3, len(good) // 2, len(good) - 2500,
             len(good) - 1500, len(good) - 1400]
    for text in [good[:n] for n in cuts] + [good + b"\0"] + \
            [good[:n] + bytes([good[n] ^ 1]) + good[n + 1:] for n in flips]:
        bad.write_bytes(text)
        p = agent("restore", bad, *to)
        assert p.returncode == 1 and p.stderr, len(text)
        assert not os.path.exists(tmp_path / "data") and \
            not os.path.exists(tmp_path / "data.restore")
    assert agent("restore", "/etc/passwd", *to).returncode == 1
    with tarfile.open(bad, "w") as tar:
        info = tarfile.TarInfo("../escape")
        tar.addfile(info)
    assert agent("restore", bad, *to).returncode == 1


def test_interrupted(tmp_path):
    """Nothing is left, or the next backup of that name would be refused."""
    data = tmp_path / "data" / "blobs"
    data.mkdir(parents=True)
    with open(data / "big", "wb") as f:
        f.truncate(6 << 30)
    (tmp_path / "out").mkdir()
    p = subprocess.Popen([AGENT, "backup", str(tmp_path / "out" / "b"), "--images",
                          f"--node.data_dir={tmp_path}/data", "--node.user=nobody"])
    wait_for(lambda: list((tmp_path / "out").iterdir()))
    p.terminate()
    assert p.wait(20) == -signal.SIGTERM and list((tmp_path / "out").iterdir()) == []


def test_interrupted_just_when_its_file_is_made(tmp_path):
    (tmp_path / "data").mkdir()
    p = subprocess.run(["strace", "-P", tmp_path / "b.part", "-e", "inject=openat:signal=SIGTERM",
                        AGENT, "backup", tmp_path / "b", f"--node.data_dir={tmp_path}/data",
                        "--node.user=nobody"], timeout=20)
    assert p.returncode == -signal.SIGTERM and list(tmp_path.iterdir()) == [tmp_path / "data"]


def test_wrong_words(tmp_path):
    for args in ["backup"], ["restore"], ["backup", "x", "--nonsense"]:
        assert agent(*args).returncode == 2
    assert agent("backup", tmp_path / "b", f"--node.data_dir={tmp_path}/none").returncode == 1
    assert not list(tmp_path.iterdir())


def test_a_runs_results_are_in_it(full, tmp_path):
    full.cli("submit", IMAGE, "--wait", "--files", "/out", "--", "sh", "-c", "echo kept > /out/a")
    run = full.cli("runs", "-q", "-n", "1").stdout.decode().strip()
    assert agent("backup", tmp_path / "backup", *places(full)).returncode == 0
    full.stop()
    full.data.rename(tmp_path / "old")
    assert agent("restore", tmp_path / "backup", *places(full)).returncode == 0
    assert full.start().cli("files", run, "a").stdout == b"kept\n"
