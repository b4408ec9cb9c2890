"""Finds and removes the cgroups of a test's node, which outlive a launcher that is killed."""
import contextlib
import os
import pathlib
import re
import signal
import time


def find_groups(name):
    """The groups of this name in every hierarchy. Other nodes' groups come and go meanwhile."""
    found = []
    for path, names, _ in os.walk("/sys/fs/cgroup"):
        if name in names:
            found.append(pathlib.Path(path, name))
        # No launcher is started inside another launcher's group.
        names[:] = [n for n in names if not re.fullmatch("agent-[0-9a-f]{8}", n)]
    return found


def list_processes(groups):
    pids = set()
    for path, _, _ in (entry for group in groups for entry in os.walk(group)):
        with contextlib.suppress(OSError):
            pids |= set(map(int, pathlib.Path(path, "cgroup.procs").read_text().split()))
    return pids - {0}  # 0 is a process of another pid namespace


def remove_groups(groups):
    """Kills the processes in the groups first."""
    end = time.monotonic() + 5
    while (pids := list_processes(groups)) and time.monotonic() < end:
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        time.sleep(0.02)
    for path, _, _ in (entry for group in groups for entry in os.walk(group, topdown=False)):
        with contextlib.suppress(OSError):
            os.rmdir(path)
