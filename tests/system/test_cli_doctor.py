"""`agent doctor` tries out what a node needs, and must leave the machine as it was."""
import subprocess

from conftest import AGENT


def test_doctor_leaves_mounts_alone():
    """In a mount namespace of its own, which the new mounts of other tests do not reach. Its
    mounts are shared, as on a host with systemd."""
    script = 'mount --make-rshared /; cat /proc/self/mountinfo; echo; "$0" doctor >&2; ' \
        'cat /proc/self/mountinfo'
    p = subprocess.run(["unshare", "--mount", "sh", "-c", script, AGENT], check=True, text=True,
                       stdin=subprocess.DEVNULL, capture_output=True, timeout=60)
    before, after = (set(text.splitlines()) for text in p.stdout.split("\n\n"))
    assert "cgroup" in p.stderr and after <= before
    # A copy of another test's mount goes when that test removes the directory.
    assert all(line.split()[4].startswith("/tmp/") for line in before - after)
