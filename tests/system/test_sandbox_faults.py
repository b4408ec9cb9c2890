"""What becomes of a launcher and its sandboxes when others fail or lie: the agent process, errands,
an earlier launcher, the machine's limits."""
import hashlib
import os
import pathlib
import signal
import socket
import subprocess
import time

import pytest

import patience
import sandbox_client as sc
from conftest import CORE_LIMIT_STAYS_0, children, proc_status
from test_sandbox import DRIVER, alive, fresh, prepared_inits, run  # noqa: F401 (a fixture)

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="the launcher needs root")


def until(condition, what, seconds=20):
    end = patience.clock() + seconds
    while not condition():
        assert patience.clock() < end, what
        time.sleep(0.01)


def unpack_without_end(box):
    """An errand that unpacks a pipe: (the pipe's other end, the errand's two children, the layer's
    name until it is whole)."""
    digest = hashlib.sha256(b"never whole").digest()
    before = set(children(box.process.pid))
    out, end = os.pipe()
    box.send(sc.encode(sc.UNPACK, digest=digest), [out])
    os.close(out)

    def inner():
        return [c for w in set(children(box.process.pid)) - before for c in children(w)]
    until(lambda: len(inner()) == 2, "no errand unpacks")
    return end, inner(), box.data / "layers" / f"tmp-{digest.hex()}"


def test_a_layer_that_comes_again(fresh):
    """Images have the same (empty) layer several times; the highest one counts."""
    box = fresh()
    one = box.layer(lambda root: (root / "who").write_text("one"))
    two = box.layer(lambda root: (root / "who").write_text("two"))
    for layers, who in (([one, two], b"two"), ([one, two, one], b"one"),
                        ([two, one, one, two, two], b"two")):
        end, out, _ = box.execute(box.image + layers, ["cat", "/who"])
        assert out == who, end


def test_full_queues(fresh):
    """What a job takes of the kernel's queues is its own: another one has as much, and both can be
    stopped. Few signals may wait, as on a small machine."""
    # The kernel counts by user id, and the launchers of tests beside this one fill queues too.
    box = fresh(enter=["prlimit", "--sigpending=2000"], sandbox__uid_base=sc.UID_BASE // 2)
    runs = [box.run(box.image, ["probe_abuse", "queues"], timeout_ms=20000) for _ in range(2)]
    for r in runs:
        box.wait_started(r)
        while not box.output(r):
            time.sleep(0.01)
        # The kernel frees an ended job's queues late: one of an earlier test may still count.
        assert box.output(r) in (b"queues 9, signals 1000\n", b"queues 8, signals 1000\n")
    for r in runs:
        box.send(sc.encode(sc.STOP, r, 1))
        assert box.wait_ended(r)["reason"] == "stopped"


@pytest.mark.parametrize("again", [False, True])
def test_an_order_that_init_has_no_room_for(fresh, again):
    """It is tried for as long as the job would have had to end; then all of it is ended."""
    box = fresh()
    r = box.run(box.image,
                ["sh", "-c", "trap 'exit 3' TERM; echo up; while :; do sleep 0.05; done"],
                grace_ms=20000 if again else 600)
    started = box.wait_started(r)
    uid = sc.UID_BASE + 65533 - started["slot"]  # may change its own limits on any host

    def room(signals):
        subprocess.run(["setpriv", f"--reuid={uid}", f"--regid={uid}", "--clear-groups", "prlimit",
                        f"--pid={started['pid']}", f"--sigpending={signals}:"], check=True)
    until(lambda: box.output(r), "it never set its trap")
    room(0)
    before = time.monotonic()
    box.send(sc.encode(sc.STOP, r, 1))
    if again:
        time.sleep(0.2)
        room(1000)
    end = box.wait_ended(r)
    assert (end["reason"], end["exit_code"]) == ("stopped", 3 if again else 137), end
    assert again or time.monotonic() - before >= 0.5 and "not accept" in end["text"]


@pytest.mark.skipif(CORE_LIMIT_STAYS_0, reason="root may not raise the core limit here")
def test_core_limit_of_the_unit(fresh):
    """1 is the only one that keeps a core from the host's handler: jobs can have it, and more."""
    unit = pathlib.Path(__file__).parents[2] / "packaging" / "agent.service.in"
    limit = unit.read_text().split("\nLimitCORE=")[1].split("\n")[0]
    box = fresh(enter=["prlimit", "--core=" + limit.replace("infinity", "unlimited")])
    for wanted, given in (0, b"1"), (1 << 20, b"1048576"):
        _, out, _ = run(box, "grep", "core file", "/proc/self/limits", core_bytes=wanted)
        assert out.split()[4:6] == [given, given]


def test_an_agent_that_does_not_listen(fresh):
    """A run waits for its slot, and the answer that it is refused finds nobody."""
    box = fresh(node__slots=1)
    assert run(box, "true")[0]["exit_code"] == 0
    until(lambda: prepared_inits(box), "no sandbox was built ahead")
    other = box.layer(lambda root: (root / "x").write_text("1"))
    refused = sc.new_ulid()
    box.run_dir(refused).mkdir()  # there is such a run already
    os.kill(box.agent_pid, signal.SIGSTOP)
    box.sock.shutdown(socket.SHUT_RD)
    box.run(box.image + [other], ["true"], run=refused)

    def hung_up():
        try:
            box.send(sc.encode(sc.PING))
        except OSError:
            return True
        return False
    until(hung_up, "the launcher goes on with a socket that takes nothing")
    os.kill(box.agent_pid, signal.SIGKILL)
    box.close_sock()
    box.connect()
    assert run(box, "true")[0]["exit_code"] == 0


def test_no_process_for_a_new_agent(fresh):
    """At the limit of processes the launcher tries again, until there is room."""
    mounts = [line.split() for line in open("/proc/self/mountinfo") if " - cgroup " in line]
    mounts = [m[4] for m in mounts if "pids" in m[-1].split(",")]
    if not mounts:
        pytest.skip("no pids controller of cgroup v1")
    box = fresh(sandbox__prepared="none")
    group = pathlib.Path(mounts[0]) / f"test-{os.getpid()}"
    group.mkdir()
    try:
        (group / "cgroup.procs").write_text(str(box.process.pid))
        (group / "pids.max").write_text("1")
        os.kill(box.agent_pid, signal.SIGKILL)
        box.close_sock()
        until(lambda: "start the agent process" in box.log_text(), "it was started")
        (group / "pids.max").write_text("max")
        box.connect()
        assert run(box, "true")[0]["exit_code"] == 0
    finally:
        box.close()
        until(lambda: not (group / "cgroup.procs").read_text(), "its processes live on")
        group.rmdir()


def test_secrets_without_end(fresh):
    """What came as a run's secrets is overwritten, but not for as long as its sender likes."""
    box = fresh()
    r = sc.new_ulid()
    spec = sc.sealed(sc.spec_blob(r, 1, box.image, ["true"]))
    with open(box.dir / "sparse", "w+b") as f:
        os.truncate(f.fileno(), 1 << 40)
        box.send(sc.encode(sc.RUN, r, 1), [spec, f.fileno()])
        os.close(spec)
        assert "do not belong together" in box.wait("failed", r)["text"]
        assert run(box, "true")[0]["exit_code"] == 0
        assert os.fstat(f.fileno()).st_blocks == 0


def test_no_run_begins_in_a_layer_that_goes(fresh):
    box = fresh()

    def fill(root):
        for i in range(200):
            (root / f"file{i}").write_text("")
    for _ in range(10):
        layer = box.layer(fill)
        end, _, _ = box.execute(box.image + [layer], ["true"])
        assert end["exit_code"] == 0
        box.process.send_signal(signal.SIGSTOP)  # both requests are there when it looks
        box.remove_layer(layer)
        late = box.run(box.image + [layer], ["true"])
        box.process.send_signal(signal.SIGCONT)
        failed = box.wait("failed", late)
        assert failed["rc"] == -116 and "is not unpacked here" in failed["text"]
        assert box.wait("layer_removed")["rc"] == 0


def test_unpacking_ends_with_its_launcher(fresh):
    """And what it had unpacked goes, although nobody asks for that layer again."""
    box = fresh()
    pipe, inner, unfinished = unpack_without_end(box)
    assert unfinished.exists()
    box.kill()
    until(lambda: not any(map(alive, inner)), "what it started unpacks on")
    box.start()
    until(lambda: not list((box.data / "layers").glob("*-*")), "half a layer is left")
    os.close(pipe)


def test_a_stop_leaves_no_half_unpacked_layer(fresh):
    """A node may never start again, and half a layer can take gigabytes."""
    box = fresh()
    pipe, _, unfinished = unpack_without_end(box)
    (unfinished / "half").write_text("of a file")
    box.kill(signal.SIGTERM)
    os.close(pipe)
    assert not list((box.data / "layers").glob("*-*"))


def test_a_layer_that_two_kills_left_half_unpacked_goes(fresh):
    """The second kill also ended the removal of what the first had left."""
    box = fresh()
    pipe, inner, unfinished = unpack_without_end(box)
    box.kill()
    until(lambda: not any(map(alive, inner)), "what it started unpacks on")
    os.close(pipe)
    (unfinished.with_name(f"rm-{unfinished.name}") / "usr").mkdir(parents=True)
    box.start()
    until(lambda: not list((box.data / "layers").glob("*-*")), "half a layer is left")


def test_unpacking_ends_with_a_launcher_that_dies_while_it_changes_ids(fresh):
    """The change of ids clears the parent-death signal; strace holds both children just there."""
    box = fresh()
    launcher = box.process.pid
    tracer = subprocess.Popen(["strace", "-f", "-qq", "-o", os.devnull, "-p", str(launcher),
                               "-e", "trace=capset", "-e", "inject=capset:delay_enter=3s"])
    pipe = None
    try:
        until(lambda: proc_status(launcher)["TracerPid"] != "0", "strace does not attach")
        pipe, inner, _ = unpack_without_end(box)
        until(lambda: all(proc_status(c)["Uid"].split()[0] != "0" for c in inner), "ids stay")
        box.kill()
        until(lambda: not any(map(alive, inner)), "what it started unpacks on")
    finally:
        if pipe is not None:
            os.close(pipe)
        tracer.terminate()
        tracer.wait()


def test_a_killed_errand_leaves_nothing(fresh):
    box = fresh()
    pipe, inner, unfinished = unpack_without_end(box)
    os.kill(next(w for w in children(box.process.pid) if inner[0] in children(w)), signal.SIGKILL)
    assert box.wait("unpacked")["rc"] < 0 and unfinished.exists()
    box.send(sc.encode(sc.PING))
    until(lambda: not list((box.data / "layers").glob("*-*")), "half a layer is left")
    os.close(pipe)


def test_nobody_waits_for_a_errand(fresh):
    """Spawners leave with their launcher's socket, though an errand is still busy."""
    box = fresh(sandbox__prepared="none")
    assert run(box, "true")[0]["exit_code"] == 0
    pipe, _, _ = unpack_without_end(box)
    box.kill(signal.SIGTERM)
    assert not box.groups()
    os.close(pipe)


def test_unused_layers_leave_room_for_one_that_is_wanted(fresh):
    box = fresh(sandbox__prepared="none")
    for i in range(1200):
        (box.data / "layers" / f"{i:064x}").mkdir()
    blob = box.dir / "blob"
    blob.write_bytes(b"some")
    box.process.send_signal(signal.SIGSTOP)  # both requests are there when it looks
    box.keep_layers([])
    with open(blob, "rb") as f:
        digest = hashlib.sha256(b"some").digest()
        box.send(sc.encode(sc.UNPACK, digest=digest), [f.fileno()])
    box.process.send_signal(signal.SIGCONT)
    e = box.wait("unpacked", seconds=60)
    assert e["rc"] == 0, e


def test_a_directory_used_again_tells_of_its_run(fresh):
    """The note of a run with more layers was in it: a later launcher still takes this one up."""
    box = fresh(sandbox__prepared="none")
    many = box.image + [box.layer(lambda root: (root / "x").write_text("")) for _ in range(4)]
    used = set()
    for _ in range(30):
        r = box.run(many, ["true"])
        box.wait_ended(r)
        used.add((box.run_dir(r) / "sandbox").stat().st_ino)
        box.send(sc.encode(sc.REMOVE_RUN, r, 1))
        assert box.wait("run_removed")["rc"] == 0
        r = box.run(box.image, ["sleep", "60"])
        box.wait_started(r)
        if (box.run_dir(r) / "sandbox").stat().st_ino in used:
            break
        box.send(sc.encode(sc.STOP, r, 1))
        box.wait_ended(r)
    else:
        raise AssertionError("no directory was used again")
    record = (box.run_dir(r) / "exit").read_bytes()
    box.kill()
    box.start()
    box.adopt()
    assert box.wait_started(r)["adopted"]
    # Of the record before it only a byte was left: its size tells them apart after a power cut.
    assert record == b"\0"


def test_fewer_slots(fresh):
    """Live runs of slots that are no more end, and are told of: none goes on unseen."""
    box = fresh(node__slots=3, sandbox__prepared="none")
    runs = [box.run(box.image, ["sleep", "60"]) for _ in range(3)]
    started = {r: box.wait_started(r) for r in runs}
    box.kill()
    box.settings["node.slots"] = 1
    box.start()
    box.adopt()
    for r, e in started.items():
        if e["slot"] == 0:
            assert box.wait_started(r)["adopted"]
        else:
            assert box.wait_ended(r)["reason"] == "lost"
            until(lambda pid=e["pid"]: not alive(pid), "it goes on unseen")


def test_same_path_in_another_container(fresh):
    """They share the control groups, not the files: neither ends what the other runs."""
    box = fresh()
    r = box.run(box.image, ["sh", "-c", "sleep 3; echo done"])
    box.wait_started(r)
    other = sc.Launcher(DRIVER, start=False, node__data_dir=box.data)
    other.enter = ["unshare", "-m", "sh", "-ec", f"mkdir {other.data}; mount --bind {other.data} "
                   f"{box.data}; exec \"$@\"", "sh"]
    try:
        other.start()
        other.image = [other.layer(sc.busybox_layer)]
        assert run(other, "true")[0]["exit_code"] == 0
        assert box.wait_ended(r)["reason"] == "exit" and box.output(r) == b"done\n"
    finally:
        other.close()


def test_memory_limit_of_a_group_above():
    """What is promised to runs is not more than a limit that is over all of them."""
    mine = next((line.split(":", 2)[2] for line in open("/proc/self/cgroup", encoding="ascii")
                 if line.split(":")[1] == "memory"), None)
    if mine is None:
        pytest.skip("on cgroup v2 the groups are at the top")
    top = pathlib.Path(f"/sys/fs/cgroup/memory{mine.rstrip()}/test-{os.getpid()}")
    (top / "own").mkdir(parents=True)
    try:
        (top / "memory.limit_in_bytes").write_text(str(700 << 20))
        box = sc.Launcher(DRIVER, enter=["sh", "-c", f"echo 0 > {top}/own/cgroup.procs; "
                                         "exec \"$@\"", "sh"])
        memory = box.hello["numbers"][3]
        box.kill(signal.SIGTERM)
        box.close()
        assert memory == 700 << 20
    finally:
        for d in (top / "own", top):
            d.rmdir()


def test_a_launcher_with_real_time_priority():
    """Its jobs have none: one that spins would hold a processor."""
    if subprocess.run(["chrt", "-f", "1", "true"], stderr=subprocess.DEVNULL).returncode != 0:
        pytest.skip("no real-time priority here")
    box = sc.Launcher(DRIVER, enter=["chrt", "-f", "1"])
    try:
        box.image = [box.layer(sc.busybox_layer)]
        end, out, _ = run(box, "cut", "-d ", "-f40,41", "/proc/self/stat")  # priority, policy
        assert (end["exit_code"], out) == (0, b"0 0\n"), end
    finally:
        box.close()


def test_isolated_from_sibling_threads(fresh):
    """Core scheduling, or a run that says why it did not start; never one that is not isolated."""
    box = fresh()
    _, kernel, _ = run(box, "probe_abuse", "cookie")
    end, out, _ = run(box, "probe_abuse", "cookie", isolate=True)
    if b"EINVAL" in kernel:
        assert (end["reason"], end["exit_code"], out) == ("setup", 125, b""), end
        assert "core scheduling" in end["text"]
    elif b"ENODEV" in kernel:
        assert out == kernel, end
    else:
        assert kernel == b"cookie shared 0\n" and out.startswith(b"cookie own"), (kernel, out)


def test_unknown_user(tmp_path):
    p = subprocess.run([DRIVER, "launcher", tmp_path / "s", f"--node.data_dir={tmp_path}/d",
                        "--node.user=no-such-user"], capture_output=True, text=True, timeout=20)
    assert p.returncode == 1
    assert "no user 'no-such-user'" in p.stderr and "useradd" in p.stderr
