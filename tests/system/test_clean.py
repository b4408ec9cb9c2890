"""What nothing needs any more goes: layers of removed images, runs beyond retention, directories
that belong to no run."""
import os
import shutil
import sqlite3
import threading
import time

import pytest

import faults
import lab_image
import patience
from conftest import IMAGE, wait_for, wait_until
from members import cluster


def layers(node):
    return {p.name for p in (node.data / "layers").iterdir() if len(p.name) == 64}


LARGE = b"x" * 40_000  # as payload and output it makes files


def run_once(node, payload=b"x"):
    node.cli("submit", IMAGE, "--wait", "--", "/bin/sh", "-c", "cat; echo log >&2", stdin=payload)
    return node.http("GET", "/v1/runs?limit=1").json()["runs"][0]["id"]


def test_layers_go_with_their_last_image(node, image_tar):
    node.cli("push", image_tar, IMAGE)
    run_once(node)
    assert len(layers(node)) == 1
    assert node.http("DELETE", "/v1/images/lab/busybox?tag=1").status == 200

    def gone():
        """the layer is removed"""
        return not layers(node)
    wait_for(gone)
    assert node.cli("submit", IMAGE, "--wait", "--", "/bin/true", check=False).returncode == 125
    # It can come back: everything is unpacked anew.
    node.cli("push", image_tar, IMAGE)
    run_once(node)
    assert len(layers(node)) == 1


def test_an_image_can_go_when_its_job_was_deleted_elsewhere(make_node, image_tar):
    a, b = cluster(make_node, 2, gossip__profile="local")
    a.cli("push", image_tar, IMAGE)

    def is_known(node, status):
        wait_for(lambda: node.http("GET", "/v1/jobs/hello").status == status)
    a.http("PUT", "/v1/jobs/hello", {"image": IMAGE})
    is_known(b, 200)
    assert b.http("DELETE", "/v1/jobs/hello").status in (200, 204)
    is_known(a, 404)
    gone = a.http("DELETE", "/v1/images/lab/busybox?tag=1").json()
    assert gone["bytes"] > 0, "what the job kept is not kept any more"


def test_the_image_of_a_waiting_run_counts_as_used(make_node, image_tar):
    """What is pinned or was used of late stays, and it is neither by itself."""
    node = make_node(node__slots=1)
    node.cli("push", image_tar, IMAGE)
    lab_image.push(node, "x/waits:1", [lab_image.base_layer()])
    node.cli("submit", IMAGE, "--", "sleep", "60")
    node.cli("submit", "x/waits:1", "--", "true")
    node.kill()
    with sqlite3.connect(node.data / "db/images.db") as db:
        db.execute("UPDATE holds SET used = 1000000")
    node.start()

    def used():
        """the image was used in this century"""
        listed = node.http("GET", "/v1/images").json()["images"]
        return next(i for i in listed if i["repository"] == "x/waits")["last_used_at"] > "2000"
    wait_for(used)


def test_runs_go_after_their_retention(node, image_tar):
    node.cli("push", image_tar, IMAGE)
    run_once(node)
    run = run_once(node, LARGE)
    assert list((node.data / "runs").glob(run + ".*"))
    assert (node.data / "spool" / run).exists()
    node.stop()
    node.settings["store.retention"] = "1s"
    node.start()

    def gone():
        """record, directory and payload are removed"""
        return node.http("GET", f"/v1/runs/{run}").status == 404 and \
            not list((node.data / "runs").glob(run + "*")) and \
            not (node.data / "spool" / run).exists()
    wait_for(gone, 30)
    assert not faults.body_rows(node, faults.PAYLOAD) and not faults.body_rows(node, faults.OUTPUT)
    assert len(layers(node)) == 1


def kept(node):
    return node.http("GET", "/v1/status").json()["store"]


def test_a_long_history_goes_at_once_and_holds_nobody_up(node, image_tar):
    node.cli("push", image_tar, IMAGE)
    run_once(node)
    node.stop()
    many = 20000
    with sqlite3.connect(node.data / "db/agent.db") as db:
        db.execute("WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ?)"
                   " INSERT INTO run SELECT randomblob(16), job, revision, state, epoch, attempt,"
                   " created, ended, bytes, record, spec, outbox FROM run, n", (many,))
        db.execute("UPDATE run_count SET n = n + ? WHERE n > 0", (many,))
        db.execute("UPDATE total SET value = value * ? WHERE name = 'kept_bytes'", (many + 1,))
    node.settings["store.retention"] = "1s"
    node.start()
    assert kept(node)["runs"] > many / 2
    waits = []

    def gone():
        """the history is gone"""
        before = patience.clock()
        node.cli("submit", IMAGE, "--", "/bin/true")
        waits.append(patience.clock() - before)
        return kept(node)["runs"] < 100
    wait_for(gone, 60)
    assert max(waits) < 2, sorted(waits)[-5:]
    wait_for(lambda: len(list((node.data / "runs").glob("*.1"))) < 100)


@pytest.mark.parametrize("limit", [{"store__retention": "1s"},
                                   {"store__retention_bytes": "2MiB"}], ids=["age", "bytes"])
def test_the_history_stays_at_its_limit_under_load(make_node, image_tar, limit):
    """Whatever comes in: what ended within the last seconds is all that there is beyond it."""
    node = make_node(node__slots=8, **limit)
    node.cli("push", image_tar, IMAGE)
    faults.put_job(node, "writes", faults.shell("head -c 60000 /dev/zero"))
    over, ended = threading.Event(), []

    def load():
        while not over.is_set():
            r = node.http("POST", "/v1/jobs/writes/runs", b"", {"Prefer": "wait=60"})
            assert r.status == 200, r.body
            node.http("GET", f"/v1/runs/{r.json()['id']}/output")
            ended.append(patience.clock())
    clients = [threading.Thread(target=load) for _ in range(8)]
    for c in clients:
        c.start()
    try:
        start = patience.clock()
        while patience.clock() < start + 6:
            time.sleep(0.5)
            store, now = kept(node), patience.clock()
            late = sum(t > now - 5 for t in ended) + len(clients)
            room = 2 * 1024 * 1024 // 60000 if "store__retention_bytes" in limit else 0
            assert store["runs"] <= late + room, (store, late, len(ended))
    finally:
        over.set()
        for c in clients:
            c.join()
    assert len(ended) > 50


def test_directories_without_a_run_go_at_the_start(node, image_tar):
    node.cli("push", image_tar, IMAGE)
    run = run_once(node, LARGE)
    node.stop()
    runs = node.data / "runs"
    # As if the node had died between forgetting the run and removing its directory.
    orphan = "00000000000000000000000001.1"
    shutil.copytree(runs / (run + ".1"), runs / orphan)
    node.start()
    wait_until("the orphan is removed", lambda: not (runs / orphan).exists())
    assert node.http("GET", f"/v1/runs/{run}/output").body == LARGE


def test_a_start_reads_what_lives_and_finds_the_rest_later(node_with_image):
    node = node_with_image()
    faults.put_job(node, "long", faults.shell(f"{faults.PAUSE}; echo whole"))
    old = run_once(node, LARGE)
    live = faults.trigger(node, "long")
    wait_until("it pauses", lambda: faults.pausing([node]))
    runs = node.data / "runs"
    faults.kill_launcher(node)
    (node.data / "recent").unlink()
    node.start()
    faults.kill_launcher(node)
    shutil.copytree(runs / f"{old}.1", runs / f"{'0' * 25}1.1")  # of no run
    files = [runs / f"{old}.1" / name for name in ("sandbox", "exit", "usage")]
    for path in files:
        os.utime(path, (1, 2))  # so even relatime notes a reader
    node.start()
    wait_until("the stray directory is gone", lambda: set(faults.run_dirs(node)) == {old, live})
    assert [path.stat().st_atime for path in files] == [1] * 3
    faults.go_on([node])
    assert node.wait_run(live)["attempt"] == 1 and faults.output(node, live) == b"whole\n"
