"""A git repository behind an SSH server on loopback, and an image with git, ssh and make."""
import contextlib
import shutil
import socket
import subprocess

import pytest

from conftest import free_port, wait_until
from program_images import push_programs


def run(*command, cwd=None):
    return subprocess.run(command, cwd=cwd, check=True, capture_output=True).stdout


def listens(port):
    with socket.socket() as s:
        return s.connect_ex(("127.0.0.1", port)) == 0


def commit(repository, **files):
    """Returns the commit's id."""
    for name, text in files.items():
        (repository / name).write_text(text)
    run("git", "add", ".", cwd=repository)
    run("git", "-c", "user.name=test", "-c", "user.email=test@example.org", "commit", "-qm", "a",
        cwd=repository)
    return run("git", "rev-parse", "HEAD", cwd=repository).decode().strip()


@contextlib.contextmanager
def git_server(directory):
    """Yields the port. root may log in with directory/deploy_key, and finds directory/app.
    The server has a /root of its own."""
    for program in "dropbear", "dropbearkey", "ssh-keygen", "git":
        if shutil.which(program) is None:
            pytest.skip(f"{program} is not installed (packaging/deps test)")
    home = directory / "server-home"
    (home / ".ssh").mkdir(parents=True, mode=0o700)
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", directory / "deploy_key")
    shutil.copy(directory / "deploy_key.pub", home / ".ssh/authorized_keys")
    run("dropbearkey", "-t", "ed25519", "-f", directory / "host_key")
    run("git", "init", "-q", "-b", "main", directory / "app")
    port = free_port()
    script = 'mount --bind "$1" /root && exec dropbear -F -E -s -j -k -P "$1/pid" -r "$2" -p "$3"'
    with subprocess.Popen(["unshare", "-m", "sh", "-c", script, "sh", home,
                           directory / "host_key", f"127.0.0.1:{port}"]) as server:
        try:
            wait_until("the SSH server listens", lambda: listens(port))
            yield port
        finally:
            server.terminate()


def push_git(node, name):
    return push_programs(node, name, "git", "ssh", "make")
