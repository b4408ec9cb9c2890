"""The payloads of pending calls are bounded by bytes."""
import concurrent.futures
import contextlib
import itertools
import threading

import pytest

import python_image
from conftest import Node, wait_until
from python_jobs import deploy

import agentjobs
import tasks
from agentjobs import _dispatcher

DATA = bytes(200_000)
ROOM = 3 * len(DATA) + len(DATA) // 2


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    pytest.importorskip("joblib")
    layer = python_image.make_layer("""
sys.meta_path[:] = [f for f in sys.meta_path if "Distutils" not in repr(f)]  # a hook of setuptools
import cloudpickle, joblib
joblib.Parallel()([joblib.delayed(abs)(1)])""")
    with contextlib.closing(Node(node__slots=2)) as node:
        deploy(node.start(), tmp_path_factory.mktemp("code"), layer)
        yield node


@pytest.fixture
def executor(node):
    executor = agentjobs.Executor("py", agentjobs.Client(node.addr), max_pending_bytes=ROOM)
    yield executor
    executor.shutdown(cancel_futures=True)


@contextlib.contextmanager
def pause_job(node):
    node.cli("pause", "py")
    try:
        yield
    finally:
        node.cli("resume", "py")


def count_queued(node):
    return len(node.http("GET", "/v1/runs?job=py&state=queued").json()["runs"])


def count_payloads(executor):
    with executor._dispatcher._lock:
        return sum(bool(call.payload) for call in executor._dispatcher._pending)


def drive_joblib(executor, items):
    import joblib
    import agentjobs.joblib  # noqa: F401
    with joblib.parallel_backend("agentjobs", executor=executor):
        return joblib.Parallel(batch_size=1)(map(joblib.delayed(len), items))


@pytest.mark.parametrize("drive", [
    lambda executor, items: list(executor.map(len, items)), drive_joblib,
    lambda executor, items: [f.result() for f in [executor.submit(len, x) for x in items]]],
    ids=["map", "joblib", "submit"])
def test_calls_wait_for_room_and_say_so_once(node, executor, caplog, monkeypatch, drive):
    send, pending = executor._dispatcher._send_group, []
    monkeypatch.setattr(executor._dispatcher, "_send_group",
                        lambda: pending.append(count_payloads(executor)) or send())
    with concurrent.futures.ThreadPoolExecutor() as threads, pause_job(node):
        results = threads.submit(drive, executor, [DATA] * 20)
        wait_until("the fourth call waits", lambda: "max_pending_bytes" in caplog.text)
        wait_until("three calls are runs", lambda: count_queued(node) == 3)
    assert results.result() == [len(DATA)] * 20
    assert max(pending) == 3 and caplog.text.count("max_pending_bytes") == 1


def test_a_call_holds_no_payload_while_its_callback_runs(node, executor):
    """Its room is free by then, and another thread may fill it."""
    held = concurrent.futures.Future()
    with pause_job(node):
        executor.submit(len, DATA).add_done_callback(
            lambda _: held.set_result(count_payloads(executor)))
    assert held.result() == 0


def test_a_call_beyond_the_limit_goes_alone(node, executor):
    assert list(executor.map(len, [DATA * 4] * 2)) == [len(DATA) * 4] * 2
    job = agentjobs.Client(node.addr).job("py")
    assert list(job.map(range(5), max_pending_bytes=1)) == list(range(5))
    with pytest.raises(ValueError, match="max_pending_bytes"):
        job.map([], max_pending_bytes=0)


def test_a_map_that_fails_while_it_submits_cancels_its_calls(node, executor):
    with pause_job(node):
        with pytest.raises(concurrent.futures.TimeoutError):
            executor.map(len, itertools.repeat(DATA), timeout=0.2)
        executor.shutdown()
        assert count_queued(node) == 0


def test_a_shutdown_ends_the_wait(node, executor, caplog):
    with pause_job(node), concurrent.futures.ThreadPoolExecutor() as threads:
        results = threads.submit(executor.map, len, itertools.repeat(DATA))
        wait_until("the fourth call waits", lambda: "max_pending_bytes" in caplog.text)
        executor.shutdown(cancel_futures=True)
        assert "after shutdown" in str(results.exception())


def test_callbacks_cannot_block_the_calls_that_they_wait_for(node, executor, monkeypatch):
    """One thread follows a batch, and only that thread can make room."""
    monkeypatch.setattr(_dispatcher, "CALLBACK_S", 0.05)
    lock, more = threading.Lock(), []

    def submit_more(_):
        more.append(executor.submit(len, DATA * 4))
        with lock:
            pass
    with lock:
        with executor._dispatcher._lock:  # so that these are one batch
            futures = [executor.submit(tasks.echo, bytes(50_000)) for _ in range(3)]
            for future in futures:
                future.add_done_callback(submit_more)
        last = executor.submit(len, DATA * 4)
    wait_until("all callbacks have submitted", lambda: len(more) == 3)
    assert {future.result() for future in [last, *more]} == {len(DATA) * 4}
