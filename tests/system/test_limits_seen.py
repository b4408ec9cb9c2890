"""Programs see their limits where they look for them: in their own control group, which a sandbox
has at /sys/fs/cgroup as hosts have it, on v2 and on v1."""
import ctypes
import mmap
import os

import pytest

from sandbox_client import Launcher, busybox_layer
from conftest import BUILD, wait_for

DRIVER = BUILD / "sandbox_driver"
MIB = 1024 * 1024
CPUS_MILLI = 4  # of a launcher's hello: SANDBOX_H_CPUS_MILLI

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="the launcher needs root")


@pytest.fixture(scope="module", params=["prepared", "built"])
def box(request):
    """A launcher that keeps sandboxes ready, and one that builds each when its run comes."""
    b = Launcher(DRIVER, enter=["bash", "-c", "ulimit -e 40 2>/dev/null; exec \"$@\"", "bash"],
                 **({} if request.param == "prepared" else {"sandbox__prepared": "none"}))
    b.prepares = request.param == "prepared"
    b.image = [b.layer(busybox_layer)]
    yield b
    b.close()


def sh(box, script, **spec):
    """What the script wrote; where sandboxes are prepared, in one that was there before its run,
    and that was built for a run with other limits."""
    for _ in range(50):
        run = box.run(box.image, ["sh", "-c", script], **spec)
        kind = box.wait_started(run)["kind"]
        end = box.wait_ended(run)
        if kind == 2 or not box.prepares:
            assert end["exit_code"] == 0, (end, box.log_of(run))
            return box.output(run).decode()
        box.execute(box.image, ["sleep", "0.1"], memory_bytes=64 * MIB, cpus_milli=0, pids=50,
                    user=spec.get("user", ""))  # the user belongs to a sandbox's kind
    raise AssertionError("no start was warm")


def v2():
    return os.path.exists("/sys/fs/cgroup/cgroup.controllers")


def test_limits(box):
    files = (["memory.max", "cpu.max", "pids.max"] if v2() else
             ["memory/memory.limit_in_bytes", "cpu/cpu.cfs_quota_us", "cpu/cpu.cfs_period_us",
              "pids/pids.max"])
    script = "cd /sys/fs/cgroup; cat " + " ".join(files)
    for memory, milli, pids in [(96 * MIB, 500, 20), (112 * MIB, 1500, 30)]:
        seen = sh(box, script, memory_bytes=memory, cpus_milli=milli, pids=pids).split()
        limits = [int(x) for x in seen]
        assert limits[:3] == [memory, milli * 100, 100000]
        assert pids <= limits[3] <= pids + 2  # init's and its maker's


def test_layout(box):
    """What OpenJDK and .NET go by: the type of the directory, a mount for each hierarchy, whose
    root is the own group, and the same group in /proc/self/cgroup."""
    out = sh(box, "grep ' /sys/fs/cgroup' /proc/self/mountinfo; echo; cat /proc/self/cgroup")
    mounts, groups = [part.splitlines() for part in out.split("\n\n")]
    fields = [line.split() for line in mounts]
    assert all("ro" in f[5].split(",") for f in fields), mounts
    assert all(line.split(":", 2)[2] == "/" for line in groups), groups
    if v2():
        assert [(f[3], f[4], f[-3]) for f in fields] == [("/", "/sys/fs/cgroup", "cgroup2")]
        return
    assert (fields[0][4], fields[0][-3]) == ("/sys/fs/cgroup", "tmpfs")
    hierarchies = {tuple(f[4].removeprefix("/sys/fs/cgroup/").split(",")) for f in fields[1:]}
    assert all(f[3] == "/" and f[-3] == "cgroup" for f in fields[1:]), mounts
    assert {"memory", "cpu", "cpuacct", "cpuset"} <= {name for h in hierarchies for name in h}


def test_only_the_own_group(box):
    """Nobody else's groups, no other's processes; and nothing in it can be changed."""
    top = "/sys/fs/cgroup" if v2() else "/sys/fs/cgroup/memory"
    out = sh(box, f"find /sys/fs/cgroup/*/ -mindepth 1 -type d; cat {top}/cgroup.procs | wc -l;"
                  "for f in $(find /sys/fs/cgroup -type f); do"
                  "  (echo 1 >$f) 2>/dev/null && echo $f; done;"
                  "mkdir /sys/fs/cgroup/x /sys/fs/cgroup/*/x 2>/dev/null && echo made; true")
    lines = out.split()
    assert len(lines) == 1 and int(lines[0]) <= 6, lines


def test_processors(box):
    """A run's processors are those that the agent has."""
    path = "cpuset.cpus.effective" if v2() else "cpuset/cpuset.cpus"
    seen = sh(box, f"cat /sys/fs/cgroup/{path}; nproc").split()
    assert seen[0] and int(seen[1]) == len(os.sched_getaffinity(0))


def cached(path):
    """Which part of the file is in the page cache: 0 to 1."""
    libc = ctypes.CDLL(None, use_errno=True)
    size = os.path.getsize(path)
    pages = (ctypes.c_ubyte * (size // mmap.PAGESIZE))()
    with open(path, "rb") as f, mmap.mmap(f.fileno(), size, mmap.MAP_PRIVATE) as m:
        view = (ctypes.c_char * size).from_buffer(m)
        rc = libc.mincore(ctypes.byref(view), ctypes.c_size_t(size), pages)
        del view
    assert rc == 0, os.strerror(ctypes.get_errno())
    return sum(p & 1 for p in pages) / len(pages)


def left_in_groups(box):
    """What the slots' groups still count, in bytes; of v2 they are gone with their runs."""
    files = [f for g in box.groups() for f in g.glob("slot-*/memory.usage_in_bytes")]
    return sum(int(f.read_text()) for f in files)


def measure_cache_after_run(box, layer):
    """Has a run read /big from the disk, and returns the part that stays in the page cache. Fails
    if the launcher empties the run's memory cgroup instead of replacing it."""
    file = box.data / "layers" / layer.hex() / "big"
    def drop_pages():
        """The kernel passes over pages that it is working on just then."""
        with open(file, "rb") as f:
            os.fsync(f.fileno())
            os.posix_fadvise(f.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        return cached(file) < 0.1
    wait_for(drop_pages)
    script = "stat -c %i /sys/fs/cgroup/memory; sha256sum /big >/dev/null"
    end, inode, log = box.execute([layer], ["sh", "-c", script], memory_bytes=64 * MIB)
    assert end["exit_code"] == 0, log
    if not v2():
        (parent,) = (g for g in box.groups() if (g / "memory.usage_in_bytes").exists())
        wait_for(lambda: int(inode) not in [entry.inode() for entry in os.scandir(parent)])
    wait_for(lambda: left_in_groups(box) < 12 * MIB)
    return cached(file)


def test_pages_of_the_image_stay(box):
    """What a run read from the disk the next one finds in memory, and does not pay for: nor is it
    in the way of the next run's limit."""
    def fill(root):
        busybox_layer(root)
        (root / "big").write_bytes(os.urandom(24 * MIB))
    layer = box.layer(fill)
    # A kernel that reclaims proactively (DAMON) can evict clean pages during any one measurement.
    assert any(measure_cache_after_run(box, layer) > 0.9 for _ in range(3))
    # The group is another one: its limits are set and seen as before.
    for _ in range(box.hello["numbers"][0]):
        limit = "memory.max" if v2() else "memory/memory.limit_in_bytes"
        seen = sh(box, f"cat /sys/fs/cgroup/{limit}; cat /proc/self/cgroup", memory_bytes=48 * MIB)
        assert int(seen.split()[0]) == 48 * MIB
        assert ".." not in seen
    end, _, _ = box.execute(box.image, ["sh", "-c", "x=$(head -c 99999999 /dev/zero | tr '\\0' x)"],
                            memory_bytes=48 * MIB)
    assert end["reason"] == "oom"


def test_processors_of_the_node():
    """A node offers those that it may run on, and its runs get no others."""
    one = min(os.sched_getaffinity(0))
    b = Launcher(DRIVER, enter=["taskset", "-c", str(one)])
    try:
        assert b.hello["numbers"][CPUS_MILLI] == 1000
        _, out, log = b.execute([b.layer(busybox_layer)], ["nproc"])
        assert out == b"1\n", log
    finally:
        b.close()


def test_terminal_and_localhost(box):
    """Programs that ask for a password open /dev/tty; those that ask for localhost's first address
    get the one that servers listen on."""
    out = sh(box, "stat -c '%F %a %t:%T' /dev/tty; grep '[[:space:]]localhost' /etc/hosts")
    assert out.splitlines() == ["character special file 666 5:0", "127.0.0.1\tlocalhost"]


@pytest.mark.parametrize("user", ["", "app"])
def test_nice(box, user):
    """All of the job's processes are, and none gets less so, though the launcher may grant it."""
    look = "cut -d ' ' -f 19 /proc/self/stat"
    out = sh(box, f"{look}; sh -c \"{look}\"; renice -n -1 -p $$ 2>&1; {look}", nice=10, user=user)
    assert out.splitlines()[:2] + out.splitlines()[3:] == ["10"] * 3 and "denied" in out, out
    assert sh(box, look) == f"{os.nice(0)}\n"
