"""The client on a terminal: its progress, tables that fit, and what is said beside a log."""
import fcntl
import os
import pty
import struct
import subprocess
import termios
import threading
import time

import pytest

from test_cli import AGENT, agent, job, node, play, text  # noqa: F401 (two fixtures)


def all_of(master):
    """What is written to a terminal until nobody has it open."""
    seen = b""
    try:
        while chunk := os.read(master, 65536):
            seen += chunk
    except OSError:
        pass
    os.close(master)
    return seen


def test_progress_on_a_terminal_only(job, tmp_path):
    f = tmp_path / "p"
    f.write_bytes(b"z" * (1 << 20))
    drawn = {b"queued": threading.Event(), b"running": threading.Event()}
    job.script = play(lambda r: time.sleep(0.7), lambda r: drawn[b"queued"].wait(20),
                      lambda r: r.start(),
                      lambda r: time.sleep(0.7), lambda r: drawn[b"running"].wait(20),
                      lambda r: r.write(b"done\n"), lambda r: r.end("succeeded", "exit", 0))
    master, slave = pty.openpty()
    fcntl.ioctl(slave, termios.TIOCSWINSZ, struct.pack("HHHH", 24, 80, 0, 0))
    with open(f, "rb") as stdin:
        p = subprocess.Popen([AGENT, "submit", "j", "--wait"], stdin=stdin, stderr=slave,
                             stdout=subprocess.PIPE,
                             env=dict(os.environ, AGENT_ADDR=job.addr, TERM="xterm"))
    os.close(slave)
    seen = b""
    for state, event in drawn.items():
        while state not in seen:
            seen += os.read(master, 65536)
        event.set()
    seen += all_of(master)
    assert p.stdout.read() == b"done\n" and p.wait() == 0
    assert b"queued" in seen and b"running" in seen and b"\r" in seen
    assert seen.endswith(b"\r\x1b[K")
    assert agent(job, "submit", "j", "--wait").stderr == b""


@pytest.mark.parametrize("term", ["xterm", "dumb"])
def test_progress_spares_an_open_line(job, term):
    """What a run wrote without a newline stays on the terminal, and one that cannot draw a line
    again gets nothing else."""
    drawn = threading.Event()
    job.script = play(lambda r: time.sleep(0.3), lambda r: drawn.wait(20), lambda r: r.start(),
                      lambda r: r.write(b"hello"),
                      lambda r: time.sleep(0.7), lambda r: r.end("succeeded", "exit", 0))
    master, slave = pty.openpty()
    p = subprocess.Popen([AGENT, "submit", "j", "--wait"], stdin=subprocess.DEVNULL, stdout=slave,
                         stderr=slave, env=dict(os.environ, AGENT_ADDR=job.addr, TERM=term))
    os.close(slave)
    first = os.read(master, 65536) if term == "xterm" else b""
    drawn.set()
    seen = first + all_of(master)
    assert p.wait() == 0 and seen.endswith(b"hello")
    assert (seen == b"hello") == (term == "dumb")


def on_terminal(node, columns, *args):
    """What a command writes to a terminal of that width."""
    master, slave = pty.openpty()
    fcntl.ioctl(slave, termios.TIOCSWINSZ, struct.pack("HHHH", 24, columns, 0, 0))
    p = subprocess.Popen([AGENT, *args], stdin=subprocess.DEVNULL, stdout=slave, stderr=slave,
                         env=dict(os.environ, AGENT_ADDR=node.addr, TERM="dumb"))
    os.close(slave)
    seen = all_of(master).decode()
    p.wait()
    return seen.replace("\r\n", "\n")


def ended(job, *how):
    """A run that has ended so, and wrote nothing."""
    job.script = play(lambda r: r.end(*how))
    agent(job, "submit", "j", "--wait")
    return job.runs[-1]


def test_a_table_fits_the_terminal(job):
    run = ended(job, "succeeded", "exit", 0)
    whole = text(agent(job, "runs")).splitlines()[0].split()
    assert "NODE" in whole and "OUTPUT" in whole  # a pipe gets all
    assert on_terminal(job, 200, "runs").splitlines()[0].split() == whole
    narrow = on_terminal(job, 70, "runs")
    assert run.id in narrow and "STATE" in narrow and "OUTPUT" not in narrow
    assert max(len(line) for line in narrow.splitlines()) <= 70


def test_carriage_returns_in_a_log_overwrite_nothing(shared_node, image):
    """AWS's Python client joins the lines of a traceback with them."""
    log = b"[ERROR] KeyError\rTraceback:\r  File x\r\n\rdos\r\n\nend\n"
    run = shared_node.submit(image, "--", "sh", "-c", 'printf %s "$0" >&2', log.decode())
    shared_node.wait_run(run)
    assert shared_node.cli("logs", run).stdout == log
    assert on_terminal(shared_node, 80, "logs", run) == \
        "[ERROR] KeyError\nTraceback:\n  File x\ndos\n\nend\n"


def test_logs_say_why_a_run_ended(job):
    """One that never started has written nothing: its log alone would say nothing."""
    run = ended(job, "failed", "sandbox", None, None, "no room")
    said = f"agent: run {run.id} failed (sandbox): no room\n"
    assert on_terminal(job, 80, "logs", "j") == on_terminal(job, 80, "logs", "-f", "j") == said
    assert agent(job, "logs", "j").stderr == b""


def test_a_narrow_status_still_shows_what_the_nodes_can(node):
    master, slave = pty.openpty()
    fcntl.ioctl(slave, termios.TIOCSWINSZ, struct.pack("HHHH", 24, 72, 0, 0))
    with subprocess.Popen([AGENT, "status"], stdout=slave,
                          env=dict(os.environ, AGENT_ADDR=node.addr, TERM="xterm")):
        os.close(slave)
        seen = all_of(master)
    assert b" aes,avx2 " in seen and b"CLASS" not in seen
