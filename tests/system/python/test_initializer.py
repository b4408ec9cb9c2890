"""An Executor's initializer."""
import contextlib
import os
import signal
import subprocess
import sys

import pytest

from conftest import Node
from python_jobs import ENV, deploy

import agentjobs
import tasks


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with contextlib.closing(Node()) as node:
        deploy(node.start(), tmp_path_factory.mktemp("code"), concurrency=1)
        yield node


def make_executor(node, initializer, *initargs):
    return agentjobs.Executor("py", agentjobs.Client(node.addr), initializer=initializer,
                              initargs=initargs)


def test_it_runs_once_in_a_worker_and_only_its_executor_sees_the_effect(node):
    first, second = (make_executor(node, tasks.remember, name) for name in "ab")
    plain = make_executor(node, None)
    assert list(first.map(tasks.recall, range(3))) == [["a"]] * 3
    process = first.submit(os.getpid).result()
    assert plain.submit(tasks.recall).result() == []
    plain.submit(tasks.remember, "plain").result()
    assert first.submit(os.getpid).result() == process
    assert second.submit(tasks.recall).result() == ["b"]
    assert first.submit(tasks.recall).result() == ["a"]
    assert isinstance(plain.submit(os.kill, process, 0).exception(), ProcessLookupError)
    assert make_executor(node, os.chdir, "/tmp").submit(os.getcwd).result() == "/tmp"
    assert [e.submit(os.getcwd).result() for e in (plain, first)] == ["/app"] * 2


def test_its_process_prints_and_dies_like_a_worker(node):
    executor = make_executor(node, tasks.remember, "a")
    future = executor.submit(print, "from the call")
    assert future.result() is None and "from the call" in str(future.run.logs())
    assert executor.submit(bytes, 1 << 20).result() == bytes(1 << 20)
    assert executor.submit(tasks.die).exception().record["exit_code"] == 7
    assert executor.submit(signal.raise_signal, signal.SIGKILL).exception().record["signal"] == 9
    assert executor.submit(tasks.recall).result() == ["a"]


def test_its_exception_fails_each_call(node):
    executor = make_executor(node, tasks.fail, KeyError, "model")
    for _ in range(2):
        assert executor.submit(os.getpid).exception().args == ("model",)


def test_the_functions_of_a_script_see_the_globals_that_it_sets(node):
    p = subprocess.run([sys.executable, "-c", """import agentjobs
model, cache, factor = None, {}, 1
def load(value):
    global model, unset
    model = unset = cache["key"] = value * factor
def read(): return model, unset, cache, factor
with agentjobs.Executor("py", initializer=load, initargs=[7]) as executor:
    factor = 2
    print(executor.submit(lambda: read()).result())
print(agentjobs.Executor("py").submit(lambda: model).result())"""],
                       env={**ENV, "AGENT_ADDR": node.addr}, capture_output=True, text=True)
    assert p.stdout == "(7, 7, {'key': 7}, 2)\nNone\n", p.stderr
