"""The binary alone, on a machine that was not prepared for it."""
import pytest

from conftest import children, proc_status


class WithEtc:
    """In place of a network namespace: commands see another /etc, with only these files."""

    def __init__(self, directory, files):
        self.directory = directory
        for name, text in files.items():
            (directory / name).write_text(text)

    def enter(self, *command):
        return ("unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc && exec "$@"',
                str(self.directory), *command)


@pytest.mark.parametrize("files", [{}, {"passwd": "root:x:0:0::/root:/bin/sh\n"}])
def test_a_node_needs_no_user_and_no_etc(make_node, image_tar, tmp_path, files):
    node = make_node(start=False, namespace=WithEtc(tmp_path, files))
    del node.settings["node.user"]
    node.start()
    node.cli("push", image_tar, "lab/busybox:1")
    assert node.cli("submit", "--wait", "lab/busybox:1", "echo", "hello").stdout == b"hello\n"
    assert ["60757"] * 4 in [proc_status(p).get("Uid", "").split()
                             for p in children(node.process.pid)]
