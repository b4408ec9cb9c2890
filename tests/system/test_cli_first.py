"""What people try in the first half hour, and what they are told."""
import contextlib
import fcntl
import os
import pty
import re
import shlex
import stat
import struct
import subprocess
import termios
import time

from conftest import wait_until
from netlab import Namespace
from test_cli import AGENT, agent, finished, job, node, play, text  # noqa: F401 (two fixtures)
from test_docs import blocks
from test_triggers import put


def test_help_of_a_word_within_a_command():
    assert agent(None, "help", "token", "new").stdout == agent(None, "help", "token").stdout


def test_a_silent_log_says_where_the_output_is(job):
    job.script = play(lambda r: r.start(), lambda r: r.write(b"out"),
                      lambda r: r.end("succeeded", "exit", 0))
    finished(job, 1)
    p = agent(job, "logs", "j")
    assert p.returncode == 0 and p.stdout == b""
    assert p.stderr == b"agent: nothing on stderr; 'agent output j' prints its stdout (3 B)\n"
    assert agent(job, "logs", "--stdout", "j").stderr == b""


def on_terminal(node, *args, columns=0):  # noqa: F811 (the fixture's own name)
    """What a command writes to a terminal."""
    master, slave = pty.openpty()
    fcntl.ioctl(slave, termios.TIOCSWINSZ, struct.pack("HHHH", 24, columns, 0, 0))
    p = subprocess.Popen([AGENT, *args], stdout=slave, env=dict(os.environ, AGENT_ADDR=node.addr,
                                                                TERM="dumb"))
    os.close(slave)
    out = b""
    try:
        while piece := os.read(master, 65536):
            out += piece
    except OSError:  # the other end is closed
        pass
    os.close(master)
    assert p.wait(20) == 0
    return out.decode().replace("\r\n", "\n")


def test_images_that_only_others_hold(node):
    node.images = [{"repository": "team/enc", "tag": "1", "digest": "sha256:" + "ab" * 32,
                    "layers": 2, "size_bytes": 9, "shared_bytes": 0, "kept": False,
                    "nodes": [f"n{i}" for i in range(5)], "jobs": ["a"], "base_of": ["b"]}]
    heads, row = text(agent(node, "images")).splitlines()
    assert heads.endswith("JOBS  NODES") and row.endswith(" 2  n0, n1, n2 and 2 more")
    assert text(agent(node, "images", "-q")) == "team/enc:1\n"


def test_a_first_token_goes_into_its_file(tmp_path):
    tokens = tmp_path / "tokens"
    for name in "ab":
        p = agent(None, "token", "new", "--name", name, "--scope", "admin", "--append", str(tokens))
        assert re.fullmatch(r"agt_\w+\n", text(p)) and p.stderr == b""
    assert stat.S_IMODE(tokens.stat().st_mode) & 0o137 == 0
    tokens.write_text(tokens.read_text().rstrip("\n"))  # an editor's last line
    agent(None, "token", "new", "--name", "c", "--scope", "read", "--append", str(tokens),
          check=True)
    assert [line.split()[0] for line in tokens.read_text().splitlines()] == ["a", "b", "c"]
    p = agent(None, "token", "new", "--name", "a", "--scope", "read", "--append", str(tmp_path))
    assert p.returncode == 1 and p.stdout == b""


def test_top_ends_with_q(job):
    for args in ("top",), ("status", "--watch"):
        master, slave = pty.openpty()
        p = subprocess.Popen(["setsid", "--ctty", "--wait", AGENT, *args],
                             stdin=slave, stdout=slave, stderr=slave,
                             env=dict(os.environ, AGENT_ADDR=job.addr, TERM="xterm"))
        os.close(slave)
        assert os.read(master, 100)
        time.sleep(0.3)
        os.write(master, b"xq")
        assert p.wait(20) == 0
        os.close(master)


def test_runs_by_the_names_that_people_have(job):
    job.script = play(lambda r: r.start(), lambda r: r.write(b"%d" % len(job.runs)),
                      lambda r: r.end("succeeded", "exit", 0))
    finished(job, 2)
    job.runs[0].image, job.runs[1].image = "team/a:1", "b:latest"
    newest = text(agent(job, "runs", "-q")).split()[0]
    by_image = {r.image: r.id for r in job.runs}
    for word, run in (("last", newest), ("team/a:1", by_image["team/a:1"]),
                      ("b", by_image["b:latest"])):
        shown = agent(job, "inspect", word, "-o", "json")
        assert f'"{run}"' in text(shown), (word, shown)
        assert agent(job, "output", word).stdout == agent(job, "output", run).stdout != b""
    assert agent(job, "output", "team/a:2").stderr == \
        b"agent: there is no run 'team/a:2' (see 'agent runs')\n"


def test_one_place_for_address_authority_and_token(node, tmp_path):
    home = {"HOME": str(tmp_path), "XDG_CONFIG_HOME": "", "AGENT_CA": "", "AGENT_TOKEN": ""}
    file = tmp_path / ".config/agent/env"
    file.parent.mkdir(parents=True)
    token = text(agent(None, "token", "new", "--name", "a", "--scope", "read", "--append",
                       str(tmp_path / "tokens"))).strip()
    for saved in (f"AGENT_ADDR={node.addr}\nAGENT_TOKEN='{token}'\n",
                  f"\ufeff# mine\r\n\r\nexport AGENT_ADDR={node.addr} AGENT_TOKEN={token}\r\n"):
        file.write_text(saved, encoding="utf-8")
        node.requests.clear()
        assert agent(None, "runs", env=home).returncode == 0
        headers = {k.lower(): v for k, v in dict(node.requests[0][2]).items()}
        assert headers["authorization"] == f"Bearer {token}"
    # A token is never shown to a node that the environment names.
    node.requests.clear()
    assert agent(node, "runs", env=home).returncode == 0
    assert "authorization" not in str(node.requests).lower()
    file.write_text(f"AGENT_ADDR={node.addr}\nAGENT_CA=ca.pem\n")
    p = agent(None, "runs", env=home)
    assert p.returncode == 2 and str(file.parent / "ca.pem").encode() in p.stderr
    file.write_text("\nAGENT_ADRR=x\n")
    p = agent(None, "runs", env=home)
    assert p.returncode == 2 and f"{file}: line 2: expected AGENT_ADDR=".encode() in p.stderr


def test_next_times_fit_on_a_terminal(node_with_image):
    real = node_with_image()
    put(real, "sum", triggers={"schedules": [{"cron": "30 2 * * *", "time_zone": "Europe/Berlin"}]})
    lines = on_terminal(real, "schedule", "next", "sum", columns=80).splitlines()
    assert len(lines) == 6 and max(map(len, lines)) <= 80, lines


def test_a_profile_fits_on_a_terminal(shared_node, image):
    put(shared_node, "measured", "true")
    shared_node.cli("submit", "--wait", "measured")
    wait_until("it has a profile", lambda: shared_node.http(
        "GET", "/v1/profiles/measured").status == 200)
    lines = on_terminal(shared_node, "profile", "measured", columns=80).splitlines()
    assert len(lines) > 3 and max(map(len, lines)) <= 80, lines


def test_settings_may_stand_before_a_backups_name(make_node, tmp_path):
    old, new, file = make_node(), make_node(start=False), tmp_path / "backup"
    put(old, "kept")
    for command, at in ("backup", old), ("restore", new):
        at.cli(command, f"--node.data_dir={at.data}", "--node.user=nobody", file)
    old.stop()
    assert new.start().http("GET", "/v1/jobs/kept").status == 200


def test_the_second_node_of_the_manual(make_node):
    """With the manual's addresses, in a network of its own. Only directory and user are ours."""
    (line,) = blocks("packaging/manual/cluster.md", "## A second node", "## Finding members")
    words = shlex.split(line.replace("\\\n", ""))
    assert words[:3] == ["sudo", "agent", "serve"]
    with contextlib.closing(Namespace()) as network:
        first, second = (make_node(start=False, namespace=network) for _ in range(2))
        for each, options, ip in (first, [], "127.0.0.1"), (second, words[3:], "127.0.0.2"):
            each.settings = dict(o.removeprefix("--").split("=", 1) for o in options) | {
                "node.data_dir": each.data, "node.user": "nobody"}
            each.addr = f"{ip}:7575"
            each.start()
        wait_until("status shows both", lambda: re.search(
            r"2 nodes.*^b +127\.0\.0\.2:7575 +alive", text(first.cli("status")), re.M | re.S))
