"""An option of `agent submit` or `agent debug` among the words that go to the run."""
import os
import pty
import subprocess

import pytest

from conftest import AGENT, IMAGE
from faults import put_job


@pytest.fixture(scope="module")
def node(shared_node, image_tar):
    for name in IMAGE, "bare:latest":
        shared_node.cli("push", image_tar, name)
    for name in "say", "ran":
        put_job(shared_node, name, {"image": IMAGE, "command": ["echo"]})
    shared_node.cli("submit", "-w", "ran")  # a run to debug
    return shared_node


def run_at_terminal(node, line):
    """Returns the exit code, stdout, and the first line on the terminal, which is stderr."""
    master, slave = pty.openpty()
    with open(master) as screen, open(slave, "w") as terminal:
        p = subprocess.run([AGENT, *line.split()], input="line\n", text=True, stderr=terminal,
                           stdout=subprocess.PIPE,
                           env={**os.environ, "AGENT_ADDR": node.addr, "TERM": "dumb"})
        print(file=terminal, flush=True)
        return p.returncode, p.stdout, screen.readline()


@pytest.mark.parametrize("command, words, option", [
    ("submit -w say", "--context staging", "--context"),
    ("submit say --wait", "--other --delay=2h -- x", "--delay"),
    ("submit -w say", "--help", "--help"),
    ("submit -w say", "-e A=1", "-e"),
    ("submit -w say", "-wm1GiB", "-w"),
    ("submit -w say -d --", "--node=x", "--node"),
    ("submit -w --each say", "--context=staging", "--context"),
    ("submit -w --count 1 say", "-j 2", "-j"),
    (f"submit -w {IMAGE} echo", "--context staging", "--context"),
    ("submit -w bare echo", "-e A --wait", "--wait"),
    ("debug ran echo", "--current", "--current")])
def test_a_late_option_is_refused(node, command, words, option):
    line, runs = f"{command} today {words}", node.cli("runs", "-q").stdout
    code, out, said = run_at_terminal(node, line)
    assert (code, out) == (2, "") and f"'{option}'" in said and "'--'" in said
    p = node.cli(*line.split(), stdin=b"line\n", check=False)
    assert (p.returncode, p.stdout) == (2, b"") and f"'{option}'" in p.stderr.decode()
    assert node.cli("runs", "-q").stdout == runs


@pytest.mark.parametrize("command, words", [
    ("submit -w say --", "today --context staging"),
    ("submit -w say", "today -- --context staging"),
    ("submit -w say", "today --contexts --= - -5 -x -threads 4 -quality wait"),
    (f"submit -w {IMAGE} -- echo", "today --context staging"),
    ("submit -w bare echo", "today -w -e A --help"),
    ("debug ran -- echo", "today --current"),
    ("debug ran echo", "today -h --help --wait")])
def test_other_words_are_passed_on_silently(node, command, words):
    code, out, said = run_at_terminal(node, f"{command} {words}")
    assert (code, out) == (0, words + "\n") and "'--'" not in said
    assert b"warning" not in node.cli(*command.split(), *words.split()).stderr
