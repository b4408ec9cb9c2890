"""A number that is applied in "memory" is a limit, also if it equals the default."""
import json

from faults import put_job, shell, trigger

DEFAULT = 512 << 20


def is_learned(node):
    run = node.wait_run(trigger(node, "j"))
    assert run["state"] == "succeeded"
    return run["limits"]["memory_basis"] == "learned"


def test_the_default_number_is_a_limit(node_with_image):
    node = node_with_image()
    put_job(node, "j", shell("true", memory=DEFAULT))
    assert not is_learned(node)
    assert node.http("GET", "/v1/jobs/j").json()["memory"] == "512MiB"


def test_learned_memory_survives_an_export_a_rollback_and_a_restore(node_with_image, tmp_path):
    node = node_with_image()
    put_job(node, "j", shell("true"))
    fetched = node.http("GET", "/v1/jobs/j").body
    assert "memory" not in json.loads(fetched)
    assert b"unchanged" in node.cli("apply", "-f", "-", stdin=fetched).stdout
    assert b" learned " in node.cli("jobs").stdout
    put_job(node, "j", shell("true", memory="64MiB"))
    node.cli("rollback", "j")
    assert is_learned(node)
    node.cli("backup", "--cluster", tmp_path / "backup", "--no-key")
    node.cli("jobs", "rm", "j")
    node.cli("restore", tmp_path / "backup")
    assert is_learned(node)
