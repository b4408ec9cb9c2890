"""`agent submit` sends what comes on stdin, or refuses and says what to write. It drops nothing."""
import os
import pty
import shutil
import subprocess

import pytest

from conftest import AGENT, IMAGE, wait_until
from faults import put_job
from git_server import git_server

CURE = b"add '-p -' to send it as the payload, or '< /dev/null'"


@pytest.fixture(scope="module")
def node(shared_node, image):
    put_job(shared_node, "cat", {"image": IMAGE, "command": ["sh", "-c", "cat"]})
    return shared_node


class Caller:
    """Runs scripts in which $SUBMIT submits the job."""

    def __init__(self, node, directory):
        self.node, self.directory = node, directory
        self.submit = f"{AGENT} submit --node {node.addr} cat"
        self.known = set(self.list_runs())

    def list_runs(self):
        return self.node.cli("runs", "-q", "-n", "0").stdout.decode().split()

    def take_payloads(self):
        """Returns the payloads of the runs since the last call, sorted."""
        new = set(self.list_runs()) - self.known
        self.known |= new
        return sorted(self.node.cli("payload", run).stdout for run in new)

    def run(self, *command, stdin=subprocess.DEVNULL):
        return subprocess.run(command, stdin=stdin, capture_output=True, cwd=self.directory,
                              env={**os.environ, "SUBMIT": self.submit}, check=False, timeout=120)

    def check(self, p, payloads):
        """payloads None: the command was refused."""
        assert self.take_payloads() == (payloads or []), p
        is_refused = payloads is None
        assert (p.returncode, CURE in p.stderr) == (2 if is_refused else 0, is_refused), p


@pytest.fixture
def caller(node, tmp_path):
    (tmp_path / "lines").write_text("1\n2\n3\n")
    return Caller(node, tmp_path)


def need(*programs):
    for program in programs:
        if shutil.which(program) is None:
            pytest.skip(f"{program} is not installed (packaging/deps test)")


@pytest.mark.parametrize("shell", ["bash", "sh"])
@pytest.mark.parametrize("script, payloads", [
    ("echo data | timeout 60 $SUBMIT", [b"data\n"]),
    ("echo data | flock lines timeout 60 $SUBMIT", [b"data\n"]),
    ("echo data | $SUBMIT --count 2", [b"data\n"] * 2),
    ("f() { $SUBMIT || exit; }; echo data | f", None),
    ("f() { $SUBMIT -p - || exit; }; echo data | f", [b"data\n"]),
    ("f() { $SUBMIT || exit; }; true | f", [b""]),
    ("while read n; do $SUBMIT || exit; done < lines", None),
    ("cat lines | while read n; do $SUBMIT || exit; done", None),
    ("cat lines | while read n; do timeout 60 $SUBMIT || exit; done", None),
    ("cat lines | while read n; do $SUBMIT < /dev/null; done", [b""] * 3),
    ("cat lines | while read n; do $SUBMIT -d $n; done", [b"1", b"2", b"3"]),
    ("cat lines | while read n; do echo $n | $SUBMIT; done", [b"1\n", b"2\n", b"3\n"]),
    ("cat lines | while read n; do $SUBMIT --wait; done", [b"2\n3\n"])])
def test_shells(caller, shell, script, payloads):
    p = caller.run(shell, "-c", script)
    if "--count" in script:
        batch = p.stdout.decode().strip()
        assert caller.node.cli("wait", batch).stdout == b"".join(payloads)
    else:
        caller.check(p, payloads)


def test_a_pipeline_may_pause_for_longer_than_a_request_may(node_with_image, tmp_path):
    node = node_with_image(http__body_timeout="1s")
    put_job(node, "cat", {"image": IMAGE, "command": ["cat"]})
    caller = Caller(node, tmp_path)
    script = "(sleep 3.3; head -c 2500000 /dev/zero; sleep 1.5; echo end) | timeout 60 $SUBMIT"
    caller.check(caller.run("sh", "-c", script), [bytes(2500000) + b"end\n"])


@pytest.mark.parametrize("has_terminal", [False, True])
@pytest.mark.parametrize("script, payloads", [
    ("(sleep 0.2; echo data) | sudo $SUBMIT", [b"data\n"]),
    ("sudo $SUBMIT < lines", [b"1\n2\n3\n"]),
    ("sudo $SUBMIT", [b""]),
    ("cat lines | while read n; do sudo $SUBMIT || exit; done", None)])
def test_sudo(caller, has_terminal, script, payloads):
    """The user nobody calls sudo, which has a sudoers file of its own. At a terminal, sudo puts a
    second process between itself and the command."""
    need("sudo")
    sudoers = caller.directory / "sudoers"
    sudoers.write_text("Defaults use_pty, !pam_acct_mgmt\nnobody ALL=(ALL) NOPASSWD: ALL\n")
    sudoers.chmod(0o440)
    setup = ("mount --bind sudoers /etc/sudoers && hostname localhost && "
             f"exec {'setsid -wc' if has_terminal else 'setsid -w'} "
             'setpriv --reuid nobody --regid nogroup --clear-groups sh -c "$0"')
    master, slave = pty.openpty()
    with open(master), open(slave) as terminal:
        caller.check(caller.run("unshare", "-mu", "sh", "-c", setup, script,
                                stdin=terminal if has_terminal else subprocess.DEVNULL), payloads)


def test_cron(caller):
    need("cron")
    refusal = caller.directory / "refusal"
    lines = [caller.submit, f"echo piped | {caller.submit}", f"{caller.submit} -p -%after percent",
             f"{caller.submit} 2> {refusal} || exit%the shell's input"]
    (caller.directory / "crontab").write_text(
        'MAILTO=""\n' + "".join(f"@reboot root {line}\n" for line in lines))
    setup = ("mount --bind crontab /etc/crontab && for d in /run /etc/cron.d /var/spool/cron; do "
             "mount -t tmpfs none $d; done && exec cron -f")
    with subprocess.Popen(["unshare", "-m", "sh", "-c", setup], cwd=caller.directory) as cron:
        try:
            wait_until("cron has submitted three runs",
                       lambda: len(caller.list_runs()) == len(caller.known) + 3)
            wait_until("one is refused", lambda: refusal.exists() and CURE in refusal.read_bytes())
        finally:
            cron.terminate()
    assert caller.take_payloads() == [b"", b"after percent\n", b"piped\n"]


def test_ssh(caller):
    need("ssh")
    with git_server(caller.directory) as port:
        ssh = (f"ssh -F none -p {port} -i deploy_key -o StrictHostKeyChecking=no "
               "-o UserKnownHostsFile=/dev/null root@127.0.0.1")
        for script, payloads in [(f"echo data | {ssh} exec $SUBMIT", [b"data\n"]),
                                 (f"echo data | {ssh} $SUBMIT --wait", [b"data\n"]),
                                 (f'echo data | {ssh} "$SUBMIT || exit"', None),
                                 (f'echo data | {ssh} "$SUBMIT -p - || exit"', [b"data\n"]),
                                 (f"{ssh} -n $SUBMIT", [b""])]:
            caller.check(caller.run("sh", "-c", script), payloads)
        reader, writer = os.pipe()  # silent, as a terminal is
        with open(reader) as stdin, open(writer, "w"):
            caller.check(caller.run("sh", "-c", f"{ssh} $SUBMIT", stdin=stdin), None)


@pytest.mark.parametrize("call, payloads", [
    ("execFileSync(agent, args, {input: 'data'})", [b"data"]),
    ("execFileSync(agent, args)", [b""]),
    ("execFile(agent, args, done).stdin.end('data')", [b"data"]),
    ("execFile(agent, args, done)", None),
    ("execFile(agent, [...args, '--wait'], done)", None)])
def test_node(nodejs, caller, call, payloads):
    """Node gives a child a socket as stdin, and execFile() leaves it open."""
    caller.check(caller.run("node", "-e", """
        const {execFile, execFileSync} = require('child_process');
        const [agent, ...args] = process.env.SUBMIT.split(' ');
        const done = (e, out, err) => { console.error(err); process.exitCode = e ? e.code : 0; };
        """ + call), payloads)


def test_a_parent_that_writes_late(caller):
    with subprocess.Popen(caller.submit.split(), stdin=subprocess.PIPE,
                          stdout=subprocess.DEVNULL) as p:
        with pytest.raises(subprocess.TimeoutExpired):
            p.wait(0.5)
        p.communicate(b"late")
    assert (p.returncode, caller.take_payloads()) == (0, [b"late"])
