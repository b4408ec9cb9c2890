"""The commands for a pipeline as a whole: wait, cancel, retry, runs, inspect and trigger ls."""
import contextlib
import json
import os
import pty
import re
import signal
import subprocess

import pytest

import faults
from conftest import AGENT, wait_until
from faults import PAUSE
from test_api import mismatches
from test_terminal import all_of


@pytest.fixture
def node(shared_node, image):
    return shared_node


def put(node, name, script, job=None, **after):
    triggers = {"triggers": {"after": [{"job": job, **after}]}} if job else {}
    faults.put_job(node, name, faults.shell(script, grace="0s", **triggers))


def say(node, *words):
    return node.cli(*words).stdout.decode()


def list_runs(node, *words):
    return json.loads(say(node, "runs", "-o", "json", *words))["runs"]


@contextlib.contextmanager
def start(node, *words, stderr=subprocess.PIPE):
    with subprocess.Popen([AGENT, *words], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                          stderr=stderr, env={"AGENT_ADDR": node.addr, "TERM": "xterm"}) as p:
        try:
            yield p
        finally:
            p.kill()


def test_wait_for_a_run_and_for_a_batch(node):
    put(node, "alone", "echo $AGENT_PIPELINE_ID; echo log >&2; exit ${AGENT_INDEX:-7}")
    run = node.submit("alone")
    p = node.cli("wait", run, check=False)
    assert (p.returncode, p.stdout.decode(), p.stderr) == (7, f"{run}\n", b"log\n")
    batch = say(node, "submit", "alone", "--count", 3).strip()
    p = node.cli("wait", batch, check=False)
    assert (p.returncode, p.stdout.decode().split()) == (2, [batch] * 3)
    for words in [], ["--pipeline"]:
        assert node.cli("wait", *words, "0" * 25 + "1", check=False).returncode == 125


@pytest.mark.parametrize("words", ["submit j", "submit j --wait --count 2 --tag", "retry --new j",
                                   "cancel --all -j j"])
def test_options_that_do_not_go_together(node, words):
    assert node.cli(*words.split(), "--pipeline", check=False).returncode == 2


def test_the_last_steps_outputs_come_in_the_order_of_their_names(node):
    put(node, "o-root", "echo $AGENT_PIPELINE_ID")
    put(node, "o-z", "echo z $AGENT_PIPELINE_ID", "o-root")
    put(node, "o-middle", "cat", "o-root", payload="output")
    put(node, "o-a", "echo a $(cat)", "o-middle", payload="output")
    put(node, "o-alarm", "echo never", "o-a", on="failed")
    for _ in range(2):
        p = node.cli("submit", "o-root", "--wait", "--pipeline")
        root = list_runs(node, "-j", "o-root")[0]["id"]
        assert (p.stdout.decode(), p.stderr) == (f"a {root}\nz {root}\n", b"")
    assert sorted(r["job"] for r in list_runs(node, "--pipeline", "o-a")) == [
        "o-a", "o-middle", "o-root", "o-z"]
    assert say(node, "runs", "--pipeline", root, "-j", "o-z", "--count", "-q") == "1\n"
    assert node.http("GET", "/v1/runs?pipeline=x").status == 400


def test_a_failed_step_is_shown_and_retried(node):
    put(node, "w1", "echo first")
    put(node, "w2", "echo no db >&2; exit 3", "w1")
    put(node, "w3", "echo last", "w2")
    assert say(node, "submit", "w1", "--wait") == "first\n"
    p = node.cli("wait", "--pipeline", "w1", check=False)
    second, root = (r["id"] for r in list_runs(node, "--pipeline", "w1"))
    assert (p.returncode, p.stdout) == (3, b"")
    page = say(node, "inspect", root)
    for text in page, p.stderr.decode():
        assert f"pipeline {root} failed: w2" in text and f"'agent logs {second}'" in text
        assert f"'agent retry --pipeline {root}'" in text
    assert page.endswith(f"\n\nfailed step     w2, run {second}\nend of log      no db\n"), page
    name = node.run(second)["node"]
    assert re.search(rf"\nw2 +w1 +failed +exit 3 +[\d.]+ \S+ +{name} +\w.* {second}\n", page), page
    assert re.search(r"\nw3 +w2 +skipped ", page) and "`- " not in page
    api = node.http("GET", "/openapi.json").json()
    assert not list(mismatches(api["components"]["schemas"]["Pipeline"],
                               node.http("GET", f"/v1/runs/{root}/pipeline").json(), api))
    put(node, "w2", "true", "w1")
    assert say(node, "retry", "--pipeline", "-q", second) == f"{root}\n"
    assert node.cli("wait", "--pipeline", root, check=False).returncode == 3
    node.cli("retry", "--pipeline", "--current", root)
    assert say(node, "wait", "--pipeline", second) == "last\n"
    assert (node.run(root)["attempt"], node.run(second)["attempt"]) == (1, 3)
    for verb in "cancel", "retry":
        assert node.cli(verb, "--pipeline", root, check=False).returncode == 1


def test_a_batch_as_the_root(node):
    put(node, "b-map", "true")
    put(node, "b-then", "echo $AGENT_PIPELINE_ID")
    root = say(node, *"submit b-map --count 3 --then b-then --wait --pipeline".split()).strip()
    assert len(list_runs(node, "--pipeline", root)) == 2
    assert len(list_runs(node, "--pipeline", root, "--batch", "any")) == 5
    assert re.search(r"\nb-map +- +succeeded +3 of 3 +[\d.]+ \S+ +\w", say(node, "inspect", root))


def test_the_retry_of_a_step_without_input_prints_the_new_id(node):
    put(node, "i1", "echo no json")
    put(node, "i2", "cat", "i1", payload="json")
    p = node.cli("submit", "i1", "--wait", "--pipeline", check=False)
    assert p.returncode == 125 and re.search(b"agent: i2: .*JSON", p.stderr), p
    put(node, "i2", "cat", "i1", payload="output")
    new = say(node, "retry", "-q", "i2").strip()
    assert say(node, "wait", new) == say(node, "wait", "--pipeline", "i1") == "no json\n"
    assert re.findall(r"\ni2 +i1 +(\w+)", say(node, "inspect", new)) == ["replaced", "succeeded"]


def test_progress_and_ctrl_c(node):
    def interrupt(*words):
        master, slave = pty.openpty()
        with start(node, *words, "c1", "--pipeline", stderr=slave) as p:
            os.close(slave)
            seen = b""
            while not re.search(rb"\r\[#+ +\] 1 of 3 steps, \w+: c2 on ", seen):
                seen += os.read(master, 65536)
            p.send_signal(signal.SIGINT)
            all_of(master)
            return p.wait(), [node.run(run)["state"]
                              for run in say(node, "runs", "-q", "--pipeline", "c1").split()]
    put(node, "c1", "true")
    put(node, "c2", PAUSE, "c1")
    put(node, "c3", "true", "c2", on="ended")
    assert interrupt("submit", "--wait") == (130, ["cancelled", "succeeded"])
    root = node.submit("c1")
    assert interrupt("wait") == (-signal.SIGINT, ["running", "succeeded"])
    assert re.match(f"pipeline {root} .*cancelled", say(node, "cancel", "--pipeline", "c2"))
    assert node.cli("wait", "--pipeline", root, check=False).returncode == 130


def test_trigger_ls_tells_a_join_from_a_round(node):
    for name in "t-root", "t-other":
        put(node, name, "true")
    for name in "t-b", "t-c":
        put(node, name, "true", "t-root")
    put(node, "t-join", "true", ["t-b", "t-c"])
    put(node, "t-round", "true", ["t-root", "t-other"])
    node.cli("submit", "t-other", "--wait", "--pipeline")
    assert "t-b and t-c succeeded (join)" in say(node, "trigger", "ls")
    wait_until("the round has begun", lambda: "t-root and t-other succeeded (round, awaits t-root)"
               in say(node, "trigger", "ls"), every=0.2)


def test_the_wait_outlives_its_node_and_the_owner(make_cluster):
    a, b, _ = c = make_cluster()
    put(a, "first", "true")
    faults.put_job(a, "second", faults.shell(f"{PAUSE}; echo done", require=["node.name=gamma"],
                                             triggers={"after": [{"job": "first"}]}))
    c.knows("first")
    c.knows("second")
    with start(a, "submit", "first", "--wait", "--pipeline") as at_owner:
        wait_until("the second step runs", lambda: faults.pausing(c))
        with start(b, "wait", "--pipeline", "first", "--progress", "always") as elsewhere:
            assert b"1 of 2 steps" in elsewhere.stderr.readline()
            c.kill("alpha")
            p = b.cli("runs", "-q", "--pipeline", "second", check=False)
            assert (p.returncode, len(p.stdout.split())) == (1, 2) and b"alpha" in p.stderr
            faults.go_on(c)
            assert (elsewhere.communicate()[0], elsewhere.returncode) == (b"done\n", 0)
        a.start()
        assert (*at_owner.communicate(), at_owner.returncode) == (b"done\n", b"", 0)
