"""Reads the file by which a user's programs find the node of `agent dev`. That command locks the
file for no longer than it holds the node's port."""
import os
import pathlib
import stat

from ._errors import LoginError


def describe_place() -> str:
    boot = pathlib.Path("/proc/sys/kernel/random/boot_id").read_text("ascii").strip()
    return f"# boot {boot}, network {os.stat('/proc/self/ns/net').st_ino}\n"


def is_locked(fd: int) -> bool:
    try:
        os.lockf(fd, os.F_TEST, 0)
    except (PermissionError, BlockingIOError):
        return True
    return False


def read_dev_file(path: pathlib.Path) -> dict[str, str]:
    """Returns the file's variables, or none if this user has no such node."""
    try:
        if path.lstat().st_uid != os.geteuid():
            return {}
        fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    except (FileNotFoundError, NotADirectoryError):
        return {}
    except OSError as error:
        if not os.path.lexists(path):  # the folder is another user's
            return {}
        raise LoginError(f"cannot read {path}: {error}") from None
    try:
        found = os.fstat(fd)
        if not stat.S_ISREG(found.st_mode) or found.st_mode & 0o077 or found.st_uid != os.geteuid():
            raise LoginError(f"{path} is not a file with mode 0600: end 'agent dev', and remove it")
        text = os.read(fd, 1024).decode("ascii", "replace")
        if not is_locked(fd):
            raise LoginError("the node of 'agent dev' was killed: start it again, or remove "
                             f"{path} to use other nodes")
    finally:
        os.close(fd)
    if not text.startswith(describe_place()):
        raise LoginError("your node of 'agent dev' is only just starting, or runs on another "
                         "machine or in another network namespace")
    return dict(line.partition("=")[::2] for line in text.splitlines()[1:])
