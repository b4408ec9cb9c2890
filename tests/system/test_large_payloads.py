"""A large payload is stored once on each node, and is not sent to a node that has it."""
import contextlib
import os
import signal
import socket

import pytest

import faults
import sandbox_client as sc
from conftest import wait_until
from test_sandbox import box  # noqa: F401
from test_triggers import ended_runs, put

PAYLOAD = os.urandom(3_000_001)
WAIT = {"Prefer": "wait=60"}


def after(job, payload="output"):
    return {"after": [{"job": job, "payload": payload}]}


def inode_of(node, *path):
    return node.data.joinpath(*path).stat().st_ino


def count_written(node):
    """The bytes that the agent process has passed to write() and sendfile()."""
    with open(f"/proc/{node.agent_pid()}/io", encoding="ascii") as io:
        return int(dict(line.split(": ") for line in io)["wchar"])


def test_an_output_of_any_payloads_size_is_linked(node_with_image):
    node = node_with_image(http__max_body_bytes="70MB")
    put(node, "dump", "dd if=/dev/zero bs=1000000 count=$(cat)")
    put(node, "count", "stat -c %s /run/agent/payload", triggers=after("dump"))
    dump = node.http("POST", "/v1/jobs/dump/runs", b"70").json()["id"]
    (run,) = ended_runs(node, "count", 1)
    assert run["state"] == "succeeded", run["detail"]
    assert faults.output(node, run["id"]) == b"70000000\n"
    assert inode_of(node, "spool", run["id"]) == inode_of(node, "runs", f"{dump}.1", "stdout")
    faults.trigger(node, "dump", b"71")
    (refused,) = (r for r in ended_runs(node, "count", 2) if r["state"] == "failed")
    assert "http.max_body_bytes" in refused["detail"]


def test_a_linked_payload_outlives_the_run_that_wrote_it(node_with_image):
    node = node_with_image()
    put(node, "dump", "seq 100000")
    put(node, "last", "false", triggers=after("dump"))
    dump = node.submit("dump")
    (last,) = ended_runs(node, "last", 1)
    wait_until("the pipeline ends", lambda: node.http("DELETE", f"/v1/runs/{dump}").status < 300)
    wait_until("the first step is deleted", lambda: not (node.data / "runs" / f"{dump}.1").exists())
    assert node.http("GET", f"/v1/runs/{last['id']}/payload").body.count(b"\n") == 100000


@pytest.mark.skipif(os.geteuid() != 0, reason="the launcher needs root")
@pytest.mark.parametrize("case", ["alone", "linked", "beside other files"])
def test_a_large_output_is_taken_out_of_its_directory(box, case):  # noqa: F811
    """The directory becomes a spare if it can, and the output's reader and link are unaffected."""
    size = 2_000_000
    run = box.run(box.image, ["head", "-c", str(size), "/dev/zero"])
    assert box.wait_ended(run)["exit_code"] == 0
    path = box.run_dir(run)
    if case == "linked":
        os.link(path / "stdout", path.parent.parent / "link")
    if case == "beside other files":
        (path / "files").touch()
    folder = os.open(path, os.O_PATH)
    try:
        with (path / "stdout").open("rb") as reader:
            box.send(sc.encode(sc.REMOVE_RUN, run=run, attempt=1))
            assert box.wait("run_removed")["rc"] == 0
            assert not list(path.parent.glob(f"*{path.name}"))
            assert os.fstat(reader.fileno()).st_nlink == (case == "linked")
            assert reader.read() == bytes(size)
        if case != "beside other files":
            assert os.stat("stdout", dir_fd=folder).st_size == 0
    finally:
        os.close(folder)


def put_chain(cluster, form, first, second, **fields):
    """Both steps run on gamma."""
    where = ["node.name=gamma"]
    put(cluster["alpha"], f"make-{form}", first, require=where, **fields)
    put(cluster["alpha"], f"take-{form}", second, require=where,
        triggers=after(f"make-{form}", form))
    cluster.knows(f"take-{form}")


def test_a_step_gets_its_payload_from_the_node_that_wrote_it(make_cluster):
    cluster = make_cluster()
    owner, other, executor = cluster
    numbers = "seq 500000"
    size = sum(len(f"{i}\n") for i in range(1, 500001))
    put_chain(cluster, "output", numbers, "wc -c")
    put_chain(cluster, "files", f"{numbers} > /out/data", "tar xO | wc -c", files="/out")
    for form in "output", "files":
        for count in 1, 2, 3:
            before = count_written(owner)
            first = owner.submit(f"make-{form}")
            runs = ended_runs(owner, f"take-{form}", count)
            step = max(run["id"] for run in runs)
            (replica,) = (n for n in (other, executor) if (n.data / "db/copies" / step).exists())
            # The output goes to the owner's disk, and to a replica node that has not written it.
            assert (count_written(owner) - before) // size == 1 + (replica is other)
            assert inode_of(replica, "db/copies", step) == inode_of(
                replica, "db/outputs", f"{first}.1", "stdout" if form == "output" else "files")
        for run in runs:
            assert int(faults.output(owner, run["id"])) == size


def test_a_payload_that_cannot_be_linked_is_sent(make_cluster):
    cluster = make_cluster(("alpha", "gamma"))
    owner, executor = cluster
    put_chain(cluster, "output", f"cat; {faults.PAUSE}; true", "cat")
    first = owner.http("POST", "/v1/jobs/make-output/runs", PAYLOAD).json()["id"]
    wait_until("the first step has begun", lambda: faults.pausing([executor]))
    assert inode_of(executor, "spool", first) == inode_of(executor, "db/copies", first)
    agent = owner.agent_pid()
    os.kill(agent, signal.SIGSTOP)
    try:
        faults.go_on([executor])
        wait_until("the executor keeps the output",
                   lambda: list(executor.data.glob("spool/stdout-*")))[0].unlink()
    finally:
        os.kill(agent, signal.SIGCONT)
    (run,) = ended_runs(owner, "take-output", 1)
    assert faults.output(owner, run["id"]) == PAYLOAD
    assert (executor.data / "db/copies" / run["id"]).read_bytes() == PAYLOAD


def test_a_returned_output_gets_no_files_for_its_empty_log(make_cluster):
    owner, _ = make_cluster(("alpha", "gamma"))
    put(owner, "echo", "cat", require=["node.name=gamma"])
    run = owner.http("POST", "/v1/jobs/echo/runs", PAYLOAD, WAIT).json()["id"]
    assert sorted(os.listdir(owner.data / f"db/outputs/{run}.1")) == ["exit", "index", "stdout"]
    log = owner.http("GET", f"/v1/runs/{run}/logs")
    assert (log.status, log.body) == (200, b"") and faults.output(owner, run) == PAYLOAD


def test_an_upload_holds_little_disk_ahead_of_its_bytes(node_with_image):
    node = node_with_image()
    put(node, "job", "true")
    host, port = node.addr.split(":")
    with socket.create_connection((host, int(port)), 60) as client:
        client.sendall(f"POST /v1/jobs/job/runs HTTP/1.1\r\nHost: {host}\r\n"
                       f"Content-Length: {20 * len(PAYLOAD)}\r\n\r\n".encode() + PAYLOAD)
        (file,) = wait_until("the upload is being written", lambda: [
            f for f in node.data.glob("spool/upload-*") if f.stat().st_size > len(PAYLOAD) / 2])
        assert file.stat().st_blocks * 512 <= len(PAYLOAD) + (4 << 20)
    wait_until("the upload is removed", lambda: not file.exists())
    run = node.http("POST", "/v1/jobs/job/runs", PAYLOAD, WAIT).json()["id"]
    assert (node.data / "spool" / run).stat().st_blocks * 512 < 1.1 * len(PAYLOAD)


def test_a_key_compares_the_whole_of_a_large_payload(node_with_image):
    node = node_with_image()
    put(node, "job", "true")
    other = PAYLOAD[:-1] + bytes([PAYLOAD[-1] ^ 1])
    first, again, changed = (node.http("POST", "/v1/jobs/job/runs", body, {"Idempotency-Key": "k"})
                             for body in (PAYLOAD, PAYLOAD, other))
    assert first.json()["id"] == again.json()["id"] and changed.status == 422


def test_readers_that_stall_hold_no_thread(node_with_image):
    node = node_with_image()
    put(node, "echo", "cat")
    run = node.http("POST", "/v1/jobs/echo/runs", PAYLOAD * 5, WAIT).json()["id"]
    host, port = node.addr.split(":")
    with contextlib.ExitStack() as readers:
        for _ in range(8):  # twice the thread pool
            reader = readers.enter_context(socket.create_connection((host, int(port)), 60))
            reader.sendall(f"GET /v1/runs/{run}/payload HTTP/1.1\r\nHost: {host}\r\n\r\n".encode())
            assert reader.recv(12) == b"HTTP/1.1 200"
        run = node.http("POST", "/v1/jobs/echo/runs", PAYLOAD, WAIT).json()["id"]
        assert faults.output(node, run) == PAYLOAD
