"""Commands with the login of `agent init` outlive their node and their token."""
import json
import os
import signal
import subprocess
import sys

import pytest

from conftest import AGENT, IMAGE, TOP, wait_until
from managed import NET, Site

GATED = "echo begun; until [ -e /gate/open ]; do sleep 0.1; done; echo ended"


@pytest.fixture
def site(image_tar):
    """The job `gated` runs on the last machine until the test opens its gate."""
    s = Site()
    try:
        s.found()
        s.join()
        last = s.machine()
        s.gate = last.dir / "gate"
        s.gate.mkdir(mode=0o755)
        last.setup("join", s.made["address"], "--token", s.made["join_token"])
        with open(last.config, "a") as config:
            config.write(f"[volumes]\ngate = {s.gate}, read-only\n")
        last.start()
        s.await_members(s.machines)
        s.switch.run("ip", "addr", "add", f"{NET}.254/24", "dev", "br0")
        run_client(s, "push", image_tar, IMAGE)
        job = {"name": "gated", "image": IMAGE, "command": ["sh", "-c", GATED],
               "mounts": [{"volume": "gate", "at": "/gate"}]}
        last.cli("apply", "-f", "-", stdin=json.dumps(job).encode())
        yield s
    finally:
        for machine in s.machines:
            signal_node(machine, signal.SIGCONT)
        s.close()


def signal_node(machine, number):
    if machine.process is not None and machine.process.poll() is None:
        pid = machine.process.pid
        with open(f"/proc/{pid}/task/{pid}/children") as children:
            for each in pid, *map(int, children.read().split()):
                if os.readlink(f"/proc/{each}/ns/pid") == os.readlink(f"/proc/{pid}/ns/pid"):
                    os.kill(each, number)


def start_client(site, *args, program=AGENT):
    return site.switch.popen(program, *args, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                             env=site.env)


def run_client(site, *args, code=0):
    """Returns stdout and stderr."""
    ended_with, out, err = finish(start_client(site, *args))
    assert ended_with == code, (args, err)
    return out + err


def finish(client):
    out, err = client.communicate(timeout=120)
    return client.returncode, out, err


def count_running(machine):
    return len(machine.cli("runs", "-q", "-s", "running", check=False).stdout.split())


@pytest.mark.parametrize("fault", ["dies", "is cut off", "hangs"])
def test_commands_go_on_at_another_member(site, fault):
    first, second, _ = site.machines
    runs = [second.cli("submit", *more, "gated").stdout.decode().strip()
            for more in ([], ["--count", "1"], [])]
    clients = [start_client(site, "wait", runs[0]), start_client(site, "wait", runs[1]),
               start_client(site, "wait", "--pipeline", runs[2])]
    followers = [start_client(site, "output", "-f", runs[0]),
                 start_client(site, "logs", "-f", "--stdout", runs[0])]
    assert [client.stdout.read(6) for client in (clients[0], *followers)] == [b"begun\n"] * 3
    wait_until("all have connected", lambda: len(site.switch.run(
        "ss", "-Htn", "state", "established", "dst", first.addr).stdout.splitlines()) >= 8)
    if fault == "dies":
        first.kill()
    elif fault == "hangs":
        signal_node(first, signal.SIGSTOP)
    else:
        site.switch.run("ip", "link", "set", first.name, "nomaster")
    (site.gate / "open").touch()

    ends = [finish(client) for client in clients]
    assert [end[:2] for end in ends] == [(0, b"ended\n")] + [(0, b"begun\nended\n")] * 2, ends
    assert b"going on at" in ends[0][2]
    ends = [finish(client) for client in followers]
    assert [end[:2] for end in ends] == [(0, b"ended\n")] * 2, ends
    assert run_client(site, "submit", "--wait", "gated").startswith(b"begun\nended\n")
    assert b"gated" in run_client(site, "jobs", "--node", second.addr)
    # Neither of these may act on another node.
    assert first.addr.encode() in run_client(site, "leave", code=1)
    assert first.addr.encode() in run_client(site, "jobs", "--node", first.addr, code=1)
    site.env["PYTHONPATH"] = str(TOP / "packaging/python")
    script = "import agentjobs; print(agentjobs.Client().job('gated', raw=True).call(b''))"
    assert finish(start_client(site, "-c", script, program=sys.executable))[:2] == (
        0, b"b'begun\\nended\\n'\n")


@pytest.mark.parametrize("fault", ["dies", "hangs"])
def test_a_follower_outlives_the_runs_owner(site, fault):
    first, second, _ = site.machines
    run = second.cli("submit", "gated").stdout.decode().strip()
    wait_until("the run has begun", lambda: count_running(first) == 1, 60)
    follower = start_client(site, "logs", "-f", "--stdout", run)
    assert os.read(follower.stdout.fileno(), 6) == b"begun\n"
    if fault == "dies":
        second.kill()
    else:
        signal_node(second, signal.SIGSTOP)
    (site.gate / "open").touch()
    code, out, err = finish(follower)
    assert (code, out) == (0, b"ended\n"), err


@pytest.mark.parametrize("fault", ["dies", "hangs"])
def test_a_followed_part_of_a_log_goes_on_at_another_member(site, fault):
    """Both streams are written all the time, so the fault cuts them at an arbitrary place."""
    first, second, last = site.machines
    script = ("i=0; until [ -e /gate/open ]; do i=$((i + 1)); echo out $i; echo err $i >&2;"
              "usleep 2000; done; echo out end; echo err end >&2")
    last.cli("apply", "-f", "-", stdin=json.dumps(
        {"name": "counts", "image": IMAGE, "command": ["sh", "-c", script],
         "mounts": [{"volume": "gate", "at": "/gate"}]}).encode())
    run = second.cli("submit", "counts").stdout.decode().strip()
    wait_until("the run has begun", lambda: count_running(second) == 1, 60)
    wait_until("the log is long", lambda: b"err 900\n" in second.cli("logs", run).stdout, 60)
    options = [("--tail", "3"), ("--since", "1s"), ("--both",), ("--both", "--tail", "3"),
               ("--both", "--since", "1s"), ("--tail", "3", "--attempt", "1", "--stdout")]
    followers = [start_client(site, "logs", "-f", *more, run) for more in options]
    heads = [os.read(client.stdout.fileno(), 1) for client in followers]
    if fault == "dies":
        first.kill()
    else:
        signal_node(first, signal.SIGSTOP)
    count = len(last.cli("logs", "--attempt", "1", run).stdout.splitlines())
    wait_until("the log has grown", lambda: len(second.cli("logs", run).stdout.splitlines()) >
               count + 500, 60)
    (site.gate / "open").touch()

    ends = [finish(client) for client in followers]
    assert [end[0] for end in ends] == [0] * len(options), [end[2] for end in ends]
    for more, head, (_, out, err) in zip(options, heads, ends):
        whole = second.cli("logs", *{"--both", "--stdout"} & set(more), run).stdout
        assert b"going on at" in err and b" end\n" in out, more
        assert whole.endswith(head + out), more
        assert (whole == head + out) == (more == ("--both",)), more


def test_a_token_file_is_read_again_and_a_refused_token_ends_the_wait(site, tmp_path):
    first = site.machines[0]
    renewed, stale = tmp_path / "renewed", tmp_path / "stale"
    old, new = (first.cli("token", "create", "--name", name, "--scope", "read,submit").stdout
                for name in ("old", "new"))
    renewed.write_bytes(old)
    stale.write_bytes(old)
    site.env["PYTHONPATH"] = str(TOP / "packaging/python")
    script = (f"import agentjobs; client = agentjobs.Client(token_file='{renewed}');"
              "print(client.job('gated', raw=True).call(b'').decode(), end='')")
    lasting, ending = ([start_client(site, "submit", "--token-file", file, "--wait", *more, "gated")
                        for more in ([], ["--count", "1"])] for file in (renewed, stale))
    lasting.append(start_client(site, "-c", script, program=sys.executable))
    wait_until("all runs have begun", lambda: count_running(first) == 5, 60)
    renewed.write_bytes(new)
    first.cli("token", "revoke", "old")

    for code, _, err in map(finish, ending):
        assert code == 125 and b"revoked" in err and b"waits again" in err, err
    (site.gate / "open").touch()
    assert [finish(client)[:2] for client in lasting] == [(0, b"begun\nended\n")] * 3
