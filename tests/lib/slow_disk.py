#!/usr/bin/env python3
"""A block device that reads so many MiB a second for all its readers together: root only, with FUSE
and a loop device. Its ext4 is read-only, and has one `file`.

    slow_disk.py MOUNTPOINT IMAGE MIB_PER_SECOND
"""
import contextlib
import os
import pathlib
import subprocess
import sys
import tempfile
import time

import resctrl_fs as fuse
import volatile_disk
from volatile_disk import run

FILE_MIB = 8


class Server(volatile_disk.Server):
    def __init__(self, fd, content, mib_per_second):
        super().__init__(fd, content, None, None)
        self.bytes_per_second, self.due = mib_per_second * (1 << 20), 0.0

    def keep(self, *parts):
        """Nothing is written."""

    def answer(self, op, node, body):
        out = super().answer(op, node, body)
        if op == fuse.READ:
            now = time.monotonic()  # the time between two reads of one reader is not lost
            self.due = self.due if self.due > now - 0.02 else now
            self.due += len(out) / self.bytes_per_second
            time.sleep(max(0, self.due - now))
        return out


def read_script(directory, mib):
    """A shell command that reads so much, past the page cache."""
    return "; ".join(f"dd if={directory}/file of=/dev/null iflag=direct bs=256k "
                     f"count={4 * min(FILE_MIB, mib - done)} 2>/dev/null || exit"
                     for done in range(0, mib, FILE_MIB))


@contextlib.contextmanager
def mounted(mib_per_second):
    """Yields the directory in which it is mounted."""
    with contextlib.ExitStack() as stack:
        top = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="agent-disk-")))
        top.chmod(0o755)
        for name in "content", "fuse", "disk":
            (top / name).mkdir()
        (top / "content/file").write_bytes(os.urandom(FILE_MIB << 20))
        run("mkfs.ext4", "-q", "-O", "^has_journal", "-d", top / "content", top / "image", "16M")
        server = stack.enter_context(subprocess.Popen(
            [sys.executable, __file__, top / "fuse", top / "image", str(mib_per_second)],
            stdout=subprocess.PIPE, text=True))
        stack.callback(server.terminate)
        assert server.stdout.readline() == "ready\n"
        run("mount", "-o", "loop,ro", top / "fuse/disk", top / "disk")
        stack.callback(run, "umount", "--lazy", top / "disk")
        yield top / "disk"


if __name__ == "__main__":
    volatile_disk.serve(sys.argv[1], lambda fd: Server(fd, pathlib.Path(sys.argv[2]).read_bytes(),
                                                       float(sys.argv[3])))
