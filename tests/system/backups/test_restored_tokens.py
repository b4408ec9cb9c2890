"""A restore brings back no token or secret silently."""
import hashlib
import subprocess
import tarfile

from conftest import AGENT
from tenants import Cluster
from test_backup import places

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


def test_a_restore_fails_if_it_cannot_name_them(node, tmp_path):
    """Release 0.6.0 saved a damaged table.db without noticing."""
    backup = tmp_path / "backup"
    run_agent("backup", backup, *places(node))
    with tarfile.open(backup) as tar:
        table, checksum = tar.getmember("db/table.db"), tar.getmember("SHA256")
    data = bytearray(backup.read_bytes())
    data[table.offset_data:table.offset_data + table.size] = b"x" * table.size
    digest = hashlib.sha256(data[:checksum.offset]).hexdigest().encode()
    data[checksum.offset_data:checksum.offset_data + len(digest)] = digest
    backup.write_bytes(data)
    p = node.cli("restore", backup, "--node.user=nobody", f"--node.data_dir={tmp_path}/data",
                 check=False)
    assert p.returncode == 1 and b"its tokens and secrets cannot be listed" in p.stderr
