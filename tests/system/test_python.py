"""The package agentjobs on one node."""
import asyncio
import concurrent.futures
import contextlib
import http.client
import io
import itertools
import json
import os
import pickle
import random
import signal
import subprocess
import sys
import threading

import pytest

import faults
from conftest import ENDED, Node, free_port, open_files, wait_until
from faults import shell
from python_jobs import ENV, SERVE, deploy

import agentjobs
import tasks
from agentjobs import _client, _dispatcher, _groups, _login, _pickles, _runs, _worker


@pytest.fixture(scope="module")
def node(tmp_path_factory, image_tar):
    node = Node(node__slots=3, sandbox__grace="1s", http__max_body_bytes="16MiB",
                sandbox__output_bytes="8MiB").start()
    try:
        node.cli("push", image_tar)
        deploy(node, tmp_path_factory.mktemp("code"), profile_key="/function")
        yield node
    finally:
        node.close()


@pytest.fixture
def client(node):
    with agentjobs.Client(node.addr) as client:
        yield client


@pytest.fixture
def executor(client):
    executor = agentjobs.Executor("py", client)
    yield executor
    executor.shutdown(cancel_futures=True)


def list_runs(node, query):
    return node.http("GET", f"/v1/runs?limit=1000&{query}").json()["runs"]


def await_busy(node, count=1):
    wait_until(f"{count} workers are busy", lambda: count == sum(
        w["state"] == "busy" for w in node.http("GET", "/v1/workers").json()["workers"]))


def test_json_goes_in_and_out(client):
    job, values = client.job("py"), [None, 0, "", [], {"ä": [1.5]}, "x" * 200_000, False]
    assert [job.call(value) for value in values] == values == list(job.map(values))
    assert sorted(job.map(range(20), ordered=False)) == list(range(20))
    assert list(job.map([])) == [] and job.call() == {}
    run = job.submit(7, key="seven", labels={"a": "b c"})
    assert job.submit(7, key="seven", labels={"a": "b c"}).id == run.id
    assert client.run(run.id).result() == 7 and run.logs() == "handling\n"
    assert run.record()["labels"] == {"a": "b c"} and not run.cancel()


def test_a_handlers_exception_fails_the_run(client):
    with pytest.raises(agentjobs.RunError, match="ZeroDivisionError") as caught:
        client.job("py").call({"divisor": 0})
    error = pickle.loads(pickle.dumps(caught.value))
    assert error.record["state"] == "failed" and "in handle" in error.log
    half, error = client.job("py").map([{"divisor": 2}, {"divisor": 0}], return_exceptions=True)
    assert half == 0.5 and "in handle" in error.log


def test_half_a_result_is_an_error(client, node):
    job = client.apply({"name": "half", **shell("tee /out/part; ! grep -q 2 /out/part",
                                                files="/out")}, raw=True)
    failed, waiting = job.submit("2"), job.submit("1", delay="1h")
    batch = client.run(node.http("POST", "/v1/jobs/half/batches", b"1\n2\n",
                                 {"Content-Type": "text/plain"}).json()["id"])
    assert failed.wait()["state"] == batch.wait()["state"] == "failed"
    for read, partial in [(failed.output, b"2"), (failed.files, ["part"]),
                          (lambda **which: failed.read_file("part", **which), b"2"),
                          (waiting.output, b""), (waiting.files, None), (batch.output, b"12")]:
        with pytest.raises(agentjobs.RunError) as caught:
            read()
        assert pickle.loads(pickle.dumps(caught.value)).partial == partial
        assert partial is None or read(attempt=1) == partial
    waiting.cancel()


def test_each_listed_file_can_be_read(client):
    run = client.apply({"name": "links", **shell(
        "cd /out; mkdir d; odd=$(printf 'caf\\351'); echo x > d/a; ln d/a hard; cp d/a $odd; "
        "ln -s $odd soft; ln -s d dir; ln -s ../dir/a d/up; ln -s none broken; ln -s loop loop",
        files="/out")}).submit()
    run.result()
    assert {path: run.read_file(path) for path in run.files()} == dict.fromkeys(
        ["caf\udce9", "d/a", "d/up", "hard", "soft"], b"x\n")


def test_plain_jobs_with_bytes_files_and_a_pipeline(client):
    job = client.apply({"name": "tee", **shell("tee '/out/a b'", files="/out")}, raw=True)
    follower = {"name": "next", "triggers": {"after": [{"job": "tee"}]}}
    values = [b"", b"\0\xff\n", os.urandom(2 << 20)]
    assert list(job.map(values)) == values == list(map(job.call, values))
    with pytest.raises(agentjobs.Error, match="raw=True"):
        client.job("tee").call(b"text")
    client.apply(follower | shell("exit 3"))
    run = job.submit("text")
    with pytest.raises(agentjobs.RunError):
        run.pipeline.wait()
    assert run.files() == ["a b"] and run.read_file("a b") == b"text"
    failed = client.job("next").submit()
    assert failed.wait()["exit_code"] == 3
    client.apply(follower | shell("true"))
    run.pipeline.retry(current=True)
    assert run.pipeline.wait()["state"] == "succeeded"
    assert failed.retry(current=True).result() is None


def test_a_call_outlasts_its_wait_and_is_not_misled_by_the_output(client, monkeypatch):
    monkeypatch.setattr(_client, "WAIT_S", 1)
    job = client.apply({"name": "eval", **shell('eval "$(cat)"')}, raw=True)
    assert job.call("sleep 1.1; echo late") == b"late\n"
    assert job.call("echo Status: 503 > /run/agent/response; echo mine") == b"mine\n"
    with pytest.raises(agentjobs.RunError):
        job.call("head -c 200000 /dev/zero; sleep 0.2; exit 1")


def test_refusals_say_why(client):
    for code, attempt in [
            ("unknown_job", lambda: client.job("none").call(bytes(15 << 20))),
            ("unknown_job", lambda: list(client.job("none").map([1, 2]))),
            ("body_too_large", lambda: client.job("py").call(bytes(17 << 20))),
            ("unknown_run", lambda: client.run("0" * 25 + "1")),
            ("invalid_document", lambda: client.apply({"name": "bad", "imgae": "x"}))]:
        with pytest.raises(agentjobs.ApiError) as caught:
            attempt()
        assert caught.value.code == code
    with pytest.raises(agentjobs.Unavailable, match="refused"):
        agentjobs.Client(f"127.0.0.1:{free_port()}").job("py").call()


def test_the_api_waits_for_a_runs_record(node, client):
    run = client.job("py").submit(1, delay="1h")
    with contextlib.closing(http.client.HTTPConnection(node.addr)) as waiting:
        waiting.request("GET", f"/v1/runs/{run.id}", headers={"Prefer": "wait=60"})
        assert run.record()["state"] == "queued" and run.cancel()
        assert json.load(waiting.getresponse())["state"] == "cancelled"


def test_a_timeout_leaves_the_run_alone(node):
    client = agentjobs.Client([f"127.0.0.1:{free_port()}", node.addr])
    run = client.job("py").submit(1, delay="1h")
    with pytest.raises(TimeoutError):
        run.result(0.05)
    assert run.cancel() and run.wait()["state"] == "cancelled"


def test_the_executor_passes_any_value(node, executor):
    values = [None, b"", (), {1: {2}}, *map(os.urandom, (47_000, 49_000, 131_000, 3 << 20)), 0]
    assert list(executor.map(tasks.echo, values)) == values
    assert list(executor.map(pow, range(10), [2] * 9, chunksize=4)) == [x * x for x in range(9)]
    assert list(executor.map(abs, [])) == [] and executor.submit(lambda: 5).result() == 5
    assert executor.submit(tasks.echo, lambda: 6).result()() == 6
    assert executor.submit(tasks.square, x=3).result() == 9
    assert list_runs(node, "job=py")[0]["profile_key"] == "tasks.square"
    assert list(itertools.islice(executor.map(abs, itertools.count(), buffersize=2), 4)) == \
        [0, 1, 2, 3]
    executor.shutdown()
    with pytest.raises(RuntimeError):
        executor.submit(abs, 1)


def test_the_executor_raises_the_functions_exception(executor):
    for text in "short", "long" * 300_000:
        with pytest.raises(KeyError) as caught:
            list(executor.map(tasks.fail, [KeyError], [text]))
        assert caught.value.args == (text,) and "in fail" in str(caught.value.__cause__)
    assert "more than" in str(executor.submit(bytes, 20 << 20).exception())
    awkward, dead, lock, broken = [future.exception() for future in [
        executor.submit(tasks.fail, tasks.Awkward, "a", "b"), executor.submit(tasks.die),
        executor.submit(threading.Lock), executor.submit(tasks.fail, ConnectionError)]]
    assert "Awkward: ab" in awkward.log and dead.record["exit_code"] == 7
    assert (type(lock), type(broken)) == (TypeError, ConnectionError)


def test_pickles_need_consent_and_the_same_python(node, client, executor, monkeypatch):
    py = node.http("GET", "/v1/jobs/py").json()
    client.apply({"name": "json", "image": py["image"], "worker": "lambda",
                  "command": [*py["command"][:2], SERVE % False],
                  "retries": {"max": 1, "delay": "0s"}})
    error = agentjobs.Executor("json", client).submit(tasks.die).exception()
    assert "pickles=True" in str(error) and error.record["attempt"] == 2
    monkeypatch.setattr(_pickles, "PYTHON", "cpython 3.1")
    assert "the caller has cpython 3.1 " in str(executor.submit(tasks.die).exception())
    monkeypatch.setattr(_pickles, "find_pickler", lambda: pickle)
    with pytest.raises(agentjobs.Error, match="cloudpickle"):
        executor.submit(lambda: 1)


def test_max_workers_holds_across_batches_and_single_runs(client):
    with agentjobs.Executor("py", client, max_workers=1) as executor:
        spans = sorted(executor.map(tasks.measure_span, [0, 0, 0, bytes(200_000)] * 2))
    assert all(end <= start for (_, end), (start, _) in zip(spans, spans[1:]))


def test_thousands_of_calls_of_asyncio_are_pending_on_few_threads(node, executor):
    async def call_all():
        loop, calls = asyncio.get_running_loop(), []
        threads, files = threading.active_count(), len(open_files(os.getpid()))
        for x in range(2000):
            calls.append(loop.run_in_executor(executor, tasks.square, x))
            if x % 80 == 0:  # more groups than can be followed
                wait_until("the calls are sent", lambda: not executor._dispatcher._queue)
        assert threading.active_count() <= threads + 19
        assert len(open_files(os.getpid())) <= files + 19
        node.cli("resume", "py")
        return await asyncio.gather(*calls)
    node.cli("pause", "py")
    assert asyncio.run(call_all()) == [x * x for x in range(2000)]


def test_calls_that_hang_hold_up_no_other_and_are_cancelled_singly(node, executor, monkeypatch):
    monkeypatch.setattr(_dispatcher, "FOLLOWERS_MAX", 1)
    followed = executor.submit(tasks.hang)
    await_busy(node)
    assert executor.submit(abs, -1).result() == 1
    with executor._dispatcher._lock:  # so that these are one batch
        first, quick, last = [executor.submit(f, 2) for f in (tasks.hang, abs, tasks.hang)]
    assert quick.result() == 2
    await_busy(node, 3)
    assert first.cancel() and concurrent.futures.wait([first]).done == {first}
    await_busy(node, 2)
    assert not followed.done() and not last.done()


def test_a_batch_that_someone_cancels_fails_all_its_calls(node, client):
    results = client.job("py").map([{"hang": 1}] * 4, concurrency=1, return_exceptions=True)
    await_busy(node)
    node.cli("cancel", list_runs(node, "job=py")[0]["id"])
    assert [error.record["state"] for error in results] == ["cancelled"] * 4


@pytest.mark.parametrize("number, code", list(enumerate([
    "Client().job('py').call({'hang': 1}, labels=labels)",
    "list(Client().job('py').map([{'hang': 1}] * 300, concurrency=1, labels=labels))",
    "with Executor('py', labels=labels) as e: e.submit(tasks.hang)",
    "Executor('py', labels=labels).submit(tasks.hang).result()"])))
def test_ctrl_c_cancels(node, number, code):
    script = f"from agentjobs import *\nimport tasks\nlabels = {{'ctrl': '{number}'}}\n{code}"
    with subprocess.Popen([sys.executable, "-c", script],
                          env={**ENV, "AGENT_ADDR": node.addr}) as p:
        try:
            await_busy(node)
        finally:
            p.send_signal(signal.SIGINT)
    (run,) = list_runs(node, f"label=ctrl={number}")
    assert node.wait_run(run["id"])["state"] == "cancelled"


def test_a_program_that_exits_waits_for_its_calls(node):
    script = "import agentjobs; agentjobs.Executor('py').submit(abs, -4).add_done_callback(" \
        "lambda future: print(future.result()))"
    assert subprocess.check_output([sys.executable, "-c", script],
                                   env={**ENV, "AGENT_ADDR": node.addr}) == b"4\n"


def test_a_call_whose_output_is_lost_is_submitted_again(node, executor, monkeypatch):
    output, asked = _runs.fetch_written_output, []

    def lose_output(run):
        asked.append(run.id)
        if len(asked) <= 4:
            raise agentjobs.ApiError(410, "gone", "its node is away")
        return output(run)
    monkeypatch.setattr(_runs, "fetch_written_output", lose_output)
    assert "away" in str(executor.submit(abs, -1).exception()) and len(set(asked)) == 3
    assert executor.submit(abs, -2).result() == 2


def test_a_map_and_its_workers_outlive_a_restart_of_the_agent(node, executor):
    results = executor.map(tasks.echo, range(60), [0.02] * 60)
    assert next(results) == 0
    assert list_runs(node, "job=py")[0]["state"] not in ENDED
    faults.kill_agent(node)
    assert list(results) == list(range(1, 60))


def test_logins_are_found_as_the_command_finds_them(tmp_path, monkeypatch):
    for name in (*_login.VARIABLES, "AGENT_CONTEXT"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    top = tmp_path / "agent"
    (top / "contexts/a").mkdir(parents=True)
    (top / "env").write_text("\ufeff# mine\r\nexport AGENT_ADDR='hand' AGENT_CA=ca.pem\r\n")
    assert _login.find_login(None) == _login.Login("hand", str(top / "ca.pem"))
    (top / "contexts/a/env").write_text("AGENT_ADDR=https://[::1]\nAGENT_CA=\nAGENT_TOKEN=agt_a\n")
    (top / "context").write_text("a\n")
    assert _login.find_login(None).list_addresses() == [("::1", 7575, True)]
    assert agentjobs.Client("other")._transport._headers == {}
    monkeypatch.setenv("AGENT_ADDR", "x,y:1")
    assert (_login.find_login(None).token, _login.find_login("a").token) == ("", "agt_a")
    for bad in ({"context": "b"}, {"pin": "12"}, {"pin": ""}, {"token": "agt_a\nb"},
                {"address": "x:y"}, {"address": "http://x", "pin": "0" * 32}, {"ca": top / "no"}):
        with pytest.raises(agentjobs.LoginError):
            agentjobs.Client(**bad)


def test_the_worker_takes_no_damaged_response_for_a_whole_one():
    whole, chance = b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\na\r\n\r\nb", random.Random(1)
    assert _worker.read_response(io.BytesIO(whole * 2))[1] == b"a\r\n\r\nb"
    for cut in range(len(whole)):
        with pytest.raises(ConnectionError):
            _worker.read_response(io.BytesIO(whole[:cut]))
    for _ in range(2000):
        damaged = bytes(chance.choice(whole) if chance.random() < 0.05 else b for b in whole)
        try:
            head, body = _worker.read_response(io.BytesIO(damaged))
        except ConnectionError:
            continue
        assert b": %d\r" % len(body) in head


@pytest.mark.parametrize("kept", [0, 1])
def test_many_cancelled_calls_get_no_runs(node, client, kept):
    with agentjobs.Executor("py", client, max_workers=1, labels={"kept": str(kept)}) as executor:
        with executor._dispatcher._lock:  # so that these are one batch
            futures = [executor.submit(tasks.hang) for _ in range(1000)]
            last = executor.submit(abs, -7)
        await_busy(node)
        assert all(future.cancel() for future in futures)
        assert last.result() == 7 if kept else last.cancel()
    batch = list_runs(node, f"label=kept={kept}")[-1]["id"]
    assert node.http("GET", f"/v1/runs/{_groups.compute_run_id(batch, 900)}").status == 404


def test_a_forked_child_leaves_the_map_of_its_parent_alone(node):
    script = """import agentjobs, os, signal
results = agentjobs.Client().job('py').map([1, {'hang': 1}])
next(results)
if os.fork():
    print(os.wait()[1])
    results.close()
signal.alarm(20)"""
    assert subprocess.check_output([sys.executable, "-c", script],
                                   env={**ENV, "AGENT_ADDR": node.addr}) == b"0\n"


def test_a_full_quota_is_no_outage(node):
    job = agentjobs.Client(node.addr, retry_for=0).apply({"name": "full", "image": "python:3"})
    node.cli("quota", "set", "full", "--queued", 1)
    run = job.submit(delay="1h")
    with pytest.raises(agentjobs.ApiError, match="quota"):
        job.submit(delay="1h")
    run.cancel()


@pytest.mark.parametrize("mistake, said", [
    (lambda c: agentjobs.Executor(c.job("py")), "job's name"),
    (lambda c: agentjobs.Executor("py", 4), "max_workers="),
    (lambda c: agentjobs.Executor("py", c, mp_context=print), "'mp_context'"),
    (lambda c: agentjobs.Executor("py", c, initializer="load"), "initializer must"),
    (lambda c: c.job("py").call(1, key="日本"), "ASCII")])
def test_wrong_arguments_are_named(client, mistake, said):
    with pytest.raises((TypeError, ValueError), match=said):
        mistake(client)
