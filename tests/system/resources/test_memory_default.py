"""A number in "memory" that equals the default is no limit, and apply says so."""
import json

from faults import shell

DEFAULT = 512 << 20


def warnings_of(node, memory, *options):
    document = json.dumps({"name": "j", **shell("true", memory=memory)})
    return node.cli("apply", "-f", "-", *options, stdin=document.encode()).stderr.decode()


def test_apply_names_the_form_that_is_a_limit(node_with_image):
    node = node_with_image()
    for options in (["--dry-run"], []):
        assert warnings_of(node, DEFAULT, *options).count('write "512MiB" for a fixed limit') == 1
    fetched = node.http("GET", "/v1/jobs/j").body
    assert json.loads(fetched)["memory"] == DEFAULT
    assert node.cli("apply", "-f", "-", stdin=fetched).stderr == b""
    assert [warnings_of(node, memory) for memory in ("512MiB", DEFAULT // 2, None)] == [""] * 3
