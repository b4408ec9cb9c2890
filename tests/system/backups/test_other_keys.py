"""A backup whose key does not open all its secrets is written, names them, and exits with 1."""
import pathlib
import subprocess
from collections.abc import Callable

from conftest import Node, wait_until
from members import cluster, key, key_file
from test_backup import places


def assert_names(p: subprocess.CompletedProcess[bytes], names: bytes) -> None:
    assert p.returncode == 1 and p.stderr.endswith(b"): " + names + b"\n"), p
    assert b"does not open these secrets" in p.stderr and b"set them again" in p.stderr


def test_nodes_with_keys_of_their_own(make_node: Callable[..., Node],
                                      tmp_path: pathlib.Path) -> None:
    a, b = cluster(make_node, 2)
    a.cli("secret", "set", "of-a", stdin=b"sesame")
    b.cli("secret", "set", "of-b", stdin=b"sesame")
    wait_until("both know both", lambda: all(
        len(node.http("GET", "/v1/secrets").json()["secrets"]) == 2 for node in (a, b)))
    saved = tmp_path / "key"
    for file, more in [("node", places(b)), ("no-key", ["--cluster", "--no-key"]),
                       ("cluster", ["--cluster", "--key-to", str(saved)])]:
        assert_names(b.cli("backup", tmp_path / file, *more, check=False), b"of-a")
        assert (tmp_path / file).exists()
    # The key file now gets the other key too.
    assert a.cli("backup", "--cluster", tmp_path / "whole", "--key-to", saved).stderr == b""
    said = make_node().cli("restore", tmp_path / "cluster", "--secrets-key", saved).stdout
    assert b"2 secrets" in said


def test_a_retired_key(make_node: Callable[..., Node], tmp_path: pathlib.Path) -> None:
    old, new = key(), key()
    path = key_file(tmp_path, "secrets.key", old)
    node = make_node(secrets__key_file=path)
    for name in "kept", "registry-login", "removed":
        node.cli("secret", "set", name, stdin=b"sesame")
    node.cli("secret", "rm", "removed")
    of_node = [*places(node), f"--secrets.key_file={path}"]
    kinds = [of_node, [*of_node, "--keys"], ["--cluster", "--no-key"],
             ["--cluster", "--key-to", str(tmp_path / "key")]]
    node.stop()
    key_file(tmp_path, "secrets.key", new, old)
    assert node.cli("backup", tmp_path / "during-the-rotation", *of_node).stderr == b""
    key_file(tmp_path, "secrets.key", new)
    node.start()
    for i, more in enumerate(kinds):
        assert_names(node.cli("backup", tmp_path / f"bad{i}", *more, check=False),
                     b"kept, registry-login")
    for name in "kept", "registry-login":
        node.cli("secret", "set", name, stdin=b"sesame")
    for i, more in enumerate(kinds):
        assert node.cli("backup", tmp_path / f"good{i}", *more).stderr == b""
    path.unlink()
    p = node.cli("backup", tmp_path / "lost", *of_node, check=False)
    assert_names(p, b"kept, registry-login")
    assert str(path).encode() in p.stderr
