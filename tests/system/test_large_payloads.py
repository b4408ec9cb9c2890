"""A large payload is stored once on each node, and is not sent to a node that has it."""
import contextlib
import os
import signal
import socket

import faults
from conftest import wait_until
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
    node = node_with_image(store__retention="1s")
    put(node, "dump", "seq 100000")
    put(node, "last", f"{faults.PAUSE}; [ $(wc -l < /run/agent/payload) = 100000 ] && exit 7",
        triggers=after("dump"))
    dump = node.submit("dump")
    wait_until("the second step has begun", lambda: faults.pausing([node]))
    wait_until("the first step is deleted", lambda: not (node.data / "runs" / f"{dump}.1").exists())
    faults.go_on([node])
    assert ended_runs(node, "last", 1)[0]["exit_code"] == 7


def put_chain(cluster, form, first, second, **fields):
    """Both steps run on gamma."""
    where = ["node.name=gamma"]
    put(cluster["alpha"], f"make-{form}", first, require=where, **fields)
    put(cluster["alpha"], f"take-{form}", second, require=where,
        triggers=after(f"make-{form}", form))
    cluster.knows(f"take-{form}")


def test_a_step_gets_its_payload_from_the_node_that_wrote_it(make_cluster):
    cluster = make_cluster()
    owner, _, executor = cluster
    numbers = "seq 500000"
    size = sum(len(f"{i}\n") for i in range(1, 500001))
    put_chain(cluster, "output", numbers, "wc -c")
    put_chain(cluster, "files", f"{numbers} > /out/data", "tar xO | wc -c", files="/out")
    for form in "output", "files":
        for count in 1, 2, 3:
            before = count_written(owner)
            faults.trigger(owner, f"make-{form}")
            runs = ended_runs(owner, f"take-{form}", count)
            assert (count_written(owner) - before) // size == 1  # the output, to its own disk
        for run in runs:
            assert int(faults.output(owner, run["id"])) == size
            assert (executor.data / "db/copies" / run["id"]).stat().st_size == run["payload_bytes"]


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
