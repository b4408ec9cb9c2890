"""A clock for what should take a while at most. The tests run side by side on a machine that does
other things, too: seconds in which somebody there waits for a processor count a tenth. So a bound
is strict where there is calm, and no test fails for want of a processor. A least time is the
business of time.monotonic()."""
import select
import subprocess
import time


def clock():
    """Seconds."""
    now = time.monotonic()
    try:
        with open("/proc/pressure/cpu") as f:
            waited = int(f.readline().rsplit("=", 1)[1]) / 1e6
    except OSError:  # a kernel that does not tell
        waited = 0
    return now - 0.9 * waited


def is_readable(file, seconds=0):
    """Unlike select(), this takes descriptors above 1,023."""
    poll = select.poll()
    poll.register(file, select.POLLIN)
    return bool(poll.poll(seconds * 1000))


class Process(subprocess.Popen):
    """Its wait(timeout) goes by this clock."""

    def wait(self, timeout=None):
        end = None if timeout is None else clock() + timeout
        while end is not None and clock() < end:
            try:
                return super().wait(0.5)
            except subprocess.TimeoutExpired:
                pass
        return super().wait(None if end is None else 0)
