"""agent login and agent context: a client that needs no variables."""
import json
import os
import pty
import shutil
import signal
import termios

import pytest

import patience
from conftest import AGENT, Node, wait_for
from test_cli import agent, node, text  # noqa: F401 (a fixture)
from test_tls import Authority, tls_ready


class Client:
    """Somebody with a home of their own, and none of the variables."""

    def __init__(self, home):
        self.dir = home / ".config/agent"
        self.env = {"HOME": str(home), "XDG_CONFIG_HOME": "", "AGENT_ADDR": "", "AGENT_CA": "",
                    "AGENT_TOKEN": "", "AGENT_CONTEXT": ""}

    def __call__(self, *args, env=None, **more):
        return agent(None, *map(str, args), env=self.env | (env or {}), **more)


@pytest.fixture
def client(tmp_path):
    return Client(tmp_path)


def new_token(file, name, scope):
    return text(agent(None, "token", "new", "--name", name, "--scope", scope, "--append",
                      str(file))).strip()


@pytest.fixture(scope="module")
def closed(tmp_path_factory, nothing_left):
    """A node with TLS and tokens."""
    authority = Authority(tmp_path_factory.mktemp("login"))
    real = Node(**authority.settings("node-a"))
    file = real.settings["auth.tokens_file"] = real.dir / "tokens"
    real.tokens = {scope: new_token(file, f"ann-{scope}", scope) for scope in ("read", "push")}
    file.chmod(0o644)
    real.ca = authority.dir / "ca.pem"
    real.start(wait=False)
    yield tls_ready(real, authority.context())
    real.close()


def shown_tokens(fake):
    found = {value for request in fake.requests for name, value in dict(request[2]).items()
             if name.lower() == "authorization"}
    fake.requests.clear()
    return found


def test_after_a_login_no_variable_and_no_file_of_it_is_needed(closed, client, tmp_path):
    ca = shutil.copy(closed.ca, tmp_path / "handed-over.pem")
    p = client("login", closed.addr, "--tls-ca", ca, "--name", "prod",
               input=closed.tokens["read"].encode() + b"\r\n")
    assert text(p) == f"context/prod is the current one: {closed.addr} as ann-read (read)\n", p
    os.remove(ca)
    assert "node-a" in text(client("status"))
    assert "node-a" in text(client("status", "--node", closed.addr))
    for path in (client.dir, *client.dir.rglob("*")):
        assert path.stat().st_mode & 0o077 == 0, path
    listed = client("context", "-o", "json")
    assert json.loads(listed.stdout) == {"contexts": [
        {"name": "prod", "current": True, "node": f"https://{closed.addr}", "has_token": True}]}
    assert text(client("context", "rm", "prod")) == "context/prod removed\n"
    assert not [f for f in client.dir.rglob("*") if f.is_file() and b"agt_" in f.read_bytes()]


def test_a_token_that_may_not_read_is_saved(closed, client):
    p = client("login", closed.addr, "--tls-ca", closed.ca,
               env={"AGENT_TOKEN": closed.tokens["push"]})
    assert p.returncode == 0 and b"AGENT_TOKEN is set in this shell" in p.stderr, p
    assert text(client("context", "-q")) == f"127.0.0.1-{closed.port}\n"


def test_a_login_that_fails_saves_nothing(closed, client, tmp_path):
    unknown = new_token(tmp_path / "others", "bob", "read").encode()
    trusting = ("--tls-ca", closed.ca)
    for args, given, said in ((trusting, b"", b"wants a token"), (trusting, b"x\n", b"not a token"),
                              (trusting, unknown, b"token"), ((), unknown, b"TLS"),
                              ((*trusting, "--name", "../x"), unknown, b"a name has")):
        p = client("login", closed.addr, *args, input=given)
        assert p.returncode != 0 and said in p.stderr and unknown not in p.stderr, p
        assert not client.dir.exists()


@pytest.mark.parametrize("interrupted", [False, True])
def test_a_terminal_does_not_show_the_token(closed, client, interrupted):
    outer, inner = pty.openpty()
    p = patience.Process([AGENT, "login", closed.addr, "--tls-ca", closed.ca], stdin=inner,
                         stdout=inner, stderr=inner, env=os.environ | client.env)

    def asks():
        """the terminal hides what is typed"""
        return not termios.tcgetattr(inner)[3] & termios.ECHO
    wait_for(asks)
    os.write(outer, closed.tokens["read"].encode() + (b"\x03" if interrupted else b"\n"))
    assert p.wait() == (-signal.SIGINT if interrupted else 0) and not asks()
    os.write(inner, b"$")
    seen = b""
    while not seen.endswith(b"$"):
        seen += os.read(outer, 4096)
    os.close(inner)
    os.close(outer)
    assert b"Token for " in seen and b"agt_" not in seen
    assert client.dir.exists() != interrupted


def test_a_token_goes_to_its_own_node_only(closed, node, client):
    token = closed.tokens["read"]
    client("login", closed.addr, "--tls-ca", closed.ca, "--name", "prod", input=token.encode(),
           check=True)
    client("runs", "--node", node.addr, check=True)
    client("runs", env={"AGENT_ADDR": node.addr}, check=True)
    client("login", node.addr, "--name", "test", check=True,
           env={"AGENT_ADDR": closed.addr, "AGENT_TOKEN": token})
    client("runs", check=True)
    assert node.requests and shown_tokens(node) == set()
    client("runs", "--context", "prod", "--node", f"http://{node.addr}", check=True)
    assert shown_tokens(node) == {f"Bearer {token}"}


def test_which_context_counts(closed, node, client):
    def asked(*args, **env):
        return json.loads(client("nodes", "-o", "json", *args, env=env).stdout)["nodes"][0]["name"]
    client("login", closed.addr, "--tls-ca", closed.ca, "--name", "prod",
           input=closed.tokens["read"].encode(), check=True)
    client("login", node.addr, "--name", "test", check=True)
    assert [line.split()[:2] for line in text(client("context")).splitlines()] == \
        [["CONTEXT", "CURRENT"], ["prod", "-"], ["test", "*"]]
    assert asked() == "n1"
    assert asked(AGENT_CONTEXT="prod") == "node-a"
    assert asked(AGENT_CONTEXT="prod", AGENT_ADDR=node.addr) == "n1"
    assert asked("--context", "prod", AGENT_ADDR=node.addr) == "node-a"
    (client.dir / "env").write_text(f"AGENT_ADDR={node.addr}\n")
    client("context", "use", "prod", check=True)
    assert asked() == "node-a"
    client("context", "unset", check=True)
    assert asked() == "n1"
    for args in ("nodes", "--context"), ("context", "use"), ("context", "rm"):
        assert b"there is no context 'nope'" in client(*args, "nope").stderr
    assert b"a name has" in client("context", "rm", "..").stderr
    assert text(client("context", "-q")) == "prod\ntest\n"


def test_the_directory_may_be_a_link(node, client, tmp_path):
    (tmp_path / "dotfiles").mkdir()
    client.dir.parent.mkdir()
    client.dir.symlink_to(tmp_path / "dotfiles")
    client("login", node.addr, "--name", "a", check=True)
    client("runs", check=True)
    client("context", "rm", "a", check=True)
