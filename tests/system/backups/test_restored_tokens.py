"""A restore brings back no token or secret silently."""
import subprocess

from conftest import AGENT
from tenants import Cluster

WARNING = b"agent: warning: the restore has brought back these tokens"


def run_agent(*args):
    return subprocess.run([AGENT, *map(str, args)], capture_output=True, timeout=60, check=True)


def test_a_revoked_token_returns_only_on_request(nothing_left, tmp_path):
    with Cluster(tmp_path, 1) as cluster:
        for prefix in "kept-", "leaked-":
            cluster.tenant(prefix)
        cluster.admin.cli("backup", "--cluster", tmp_path / "backup", "--no-key")
        restore = "restore", tmp_path / "backup"
        assert cluster.admin.cli(*restore, "--tokens").stderr == b""
        cluster.admin.cli("token", "revoke", "leaked-token")
        for more, words in (([], b"without --tokens; the backup has 2\n"),
                            (["--replace"], b"without --tokens"),
                            (["--tokens"], b"unless you add --replace: leaked-token\n")):
            assert words in cluster.admin.cli(*restore, *more).stderr
            assert b"leaked-token" not in cluster.admin.cli("token", "ls", "-q").stdout
        said = cluster.admin.cli(*restore, "--tokens", "--replace").stderr
        assert WARNING + b": leaked-token\n" in said and b"'agent token revoke NAME'" in said


def test_a_node_backup_names_its_tokens(nothing_left, tmp_path):
    with Cluster(tmp_path, 1) as cluster:
        for prefix in "b-", "gone-", "a-":
            cluster.tenant(prefix)
        cluster.admin.cli("token", "revoke", "gone-token")
        run_agent("backup", tmp_path / "backup", "--keys", "--node.user=nobody",
                  f"--node.data_dir={cluster.nodes[0].data}",
                  f"--auth.tokens_file={cluster.settings['auth__tokens_file']}")
    data = tmp_path / "a ?dir%"
    said = run_agent("restore", tmp_path / "backup", "-q", "--keys", tmp_path / "keys",
                     "--node.user=nobody", f"--node.data_dir={data}").stderr
    assert WARNING + b": a-token, b-token\n" in said and b"'agent token revoke NAME'" in said
    assert WARNING + b" in the key file auth.tokens_file: root\n" in said
    assert [path.name for path in (data / "db").glob("table.db*")] == ["table.db"]
