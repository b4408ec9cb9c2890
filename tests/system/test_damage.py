"""A node names a damaged database at its start, and answers while its disk is frozen."""
import contextlib
import sqlite3
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import IMAGE, wait_until


@pytest.mark.parametrize("name", ["agent.db", "table.db", "images.db"])
def test_a_damaged_database_is_named_and_its_remedy_works(node, name):
    node.stop()
    path = node.data / "db" / name
    whole = path.read_bytes()
    for damaged in b"", bytes(4096) + whole[4096:], whole[:4096].ljust(len(whole), b"\0"):
        path.write_bytes(damaged)
        logged = len(node.log())
        node.start(wait=False)
        assert node.process.wait(20) == 2
        log = node.log()[logged:]
        assert f"{path} is damaged" in log and "move the file away" in log
        assert path.read_bytes() == damaged
    path.unlink()
    node.start()


def restart_with_damaged_page(node):
    node.stop()
    path = node.data / "db/agent.db"
    with contextlib.closing(sqlite3.connect(path)) as db:
        (size,), = db.execute("PRAGMA page_size")
        (page,), = db.execute("SELECT rootpage FROM sqlite_master WHERE name = 'body'")
    with open(path, "r+b") as f:
        f.seek((page - 1) * size)
        f.write(bytes(size))
    node.start()


def test_a_damaged_page_is_named_before_a_request_needs_it(node):
    restart_with_damaged_page(node)
    wait_until("it is named", lambda: b"agent.db is damaged" in node.cli("status").stdout, 20, 0.5)


def test_a_submit_that_meets_a_damaged_page_names_it_and_so_does_the_next_status(node_with_image):
    node = node_with_image()
    restart_with_damaged_page(node)
    p = node.cli("submit", IMAGE, "--", "/bin/busybox", "cat", stdin=b"x", check=False)
    assert b"agent.db is damaged" in node.cli("status").stdout
    assert b"damaged" in p.stderr


@pytest.fixture
def disk(tmp_path):
    image, place = tmp_path / "image", tmp_path / "disk"
    place.mkdir()
    subprocess.run(["mkfs.ext4", "-q", image, "2G"], check=True)
    if subprocess.run(["mount", "-o", "loop", image, place]).returncode != 0:
        pytest.skip("no loop device can be mounted")
    yield place
    subprocess.run(["umount", "-l", place], check=True)


@contextlib.contextmanager
def freeze(place):
    """The disk also thaws if the test is killed."""
    script = 'fsfreeze -f "$0" && echo frozen && { read line; fsfreeze -u "$0"; }'
    with subprocess.Popen(["sh", "-c", script, place], stdin=subprocess.PIPE,
                          stdout=subprocess.PIPE, start_new_session=True) as p:
        assert p.stdout.readline() == b"frozen\n"
        yield


@pytest.mark.fast_clock
def test_a_frozen_disk_is_named_and_audit_records_wait_for_it(disk, node_with_image):
    node = node_with_image(node__data_dir=disk / "data")
    node.cli("apply", "-f", "-", stdin=f'{{"name": "waits", "image": "{IMAGE}"}}'.encode())
    node.cli("pause", "waits")
    with ThreadPoolExecutor() as pool, freeze(disk):
        pool.submit(node.cli, "submit", "waits")
        wait_until("the node names its disk",
                   lambda: b"agent.db has completed for 30 s" in node.http(
                       "GET", "/readyz", timeout=10).body, 45, 0.2)
        for i in range(3):
            assert node.http("POST", f"/v1/nothing{i}", timeout=10).status == 404
    wait_until("the records are written",
               lambda: len(node.http("GET", "/v1/audit?path=nothing").json()["records"]) == 3)
