"""The agent's own image under podman: a node keeps to its container's limits and enforces those of
its jobs, or does not start."""
import json
import os
import pathlib
import shutil
import signal
import subprocess
import tempfile

import pytest
import yaml

from conftest import AGENT, IMAGE, PREFIX, children, wait_until

ROOT = pathlib.Path(__file__).resolve().parents[2]
MIB = 1 << 20
pytestmark = pytest.mark.not_sanitized("the image holds the static binary")


class Podman:
    """With a store of its own, and no network but a container's loopback."""

    def __init__(self):
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix=PREFIX))
        self.name = self.dir.name
        self.words = ["podman", "--root", self.dir / "s", "--runroot", self.dir / "r",
                      "--tmpdir", self.dir / "t", "--storage-driver", "vfs",
                      "--cgroup-manager", "cgroupfs", "--events-backend", "none",
                      "--runtime", "runc"]  # crun refuses a machine with cgroups of both versions
        (self.dir / "data").mkdir()
        self.limits = ["--pull", "never", "--ulimit", "nofile=4096:4096",
                       "--ulimit", "nproc=4096:4096", "--cgroup-parent", f"/{self.name}"]
        self.options = [*self.limits, "--network", "none", "-v", f"{self.dir}/data:/var/lib/agent"]

    def __call__(self, *args, check=True, stdin=b""):
        p = subprocess.run([*self.words, *args], input=stdin, capture_output=True, timeout=120)
        assert not check or p.returncode == 0, (args, p.stdout, p.stderr)
        return p

    def run(self, *args, check=True):
        return self("run", *self.options, *args, check=check)

    def agent(self, *args, **more):
        return self("exec", "-i", self.name, "agent", *args, **more)

    def groups(self):
        """Other tests remove their cgroups meanwhile; os.walk() skips those, and glob() fails."""
        return [pathlib.Path(parent, self.name) for parent, names, _ in os.walk("/sys/fs/cgroup")
                if self.name in names]

    def close(self):
        self("rm", "--all", "--force", "--time", "20", check=False)
        for top in self.groups():
            for group, _, _ in os.walk(top, topdown=False):
                wait_until("the group is empty", lambda g=group: not pathlib.Path(
                    g, "cgroup.procs").read_text())
                os.rmdir(group)
        shutil.rmtree(self.dir)


@pytest.fixture
def podman():
    if shutil.which("podman") is None:
        pytest.skip("podman is not installed")
    p = Podman()
    try:
        arch = "amd64" if os.uname().machine == "x86_64" else "arm64"
        subprocess.run([ROOT / "packaging/make-image", AGENT, arch, "1", p.dir / "image.tar"],
                       check=True)
        p("load", "-i", p.dir / "image.tar")
        tried = p.run("--rm", "localhost/agent:1", "version", check=False)
        if tried.returncode in (125, 126, 127):
            pytest.skip(f"podman starts no container here: {tried.stderr[-300:]}")
        yield p
    finally:
        p.close()


def test_limits_hold_in_a_privileged_container(podman, image_tar):
    podman.run("-d", "--name", podman.name, "--privileged", "--memory", "1g", "--cpus", "1",
               "localhost/agent:1")
    wait_until("the node answers", lambda: podman.agent("status", check=False).returncode == 0)
    podman.agent("push", "-", IMAGE, stdin=pathlib.Path(image_tar).read_bytes())
    node, = json.loads(podman.agent("status", "-o", "json").stdout)["nodes"]
    assert node["memory_bytes"] <= 1024 * MIB
    podman.agent("submit", "--wait", "--memory", "32MiB", IMAGE, "--", "sh", "-c",
                 "a=$(head -c 150000000 /dev/zero | tr '\\0' x)", check=False)
    run, = json.loads(podman.agent("runs", "-o", "json").stdout)["runs"]
    assert (run["state"], run["reason"]) == ("failed", "oom")
    podman.agent("submit", "--wait", "--cpus", "0.1", IMAGE, "--", "sh", "-c",
                 "i=0; while [ $i -lt 50000 ]; do i=$((i+1)); done")
    run, = json.loads(podman.agent("runs", "-n", "1", "-o", "json").stdout)["runs"]
    used = json.loads(podman.agent("inspect", run["id"], "-o", "json").stdout)["resources"]
    assert used["cpu_throttled_seconds"] > 0
    own = [group for top in podman.groups()
           for group in top.glob("libpod-*/**/agent-????????")]
    assert own, "the runs' groups are below the container's, so its limits hold for them"
    limits = [int(file.read_text()) for group in own
              for file in (group / "memory.max", group / "memory.limit_in_bytes") if file.exists()]
    assert limits == [992 * MIB], "the runs reach a limit of their own before the container's"
    doctor = podman.agent("doctor", check=False).stdout.splitlines()
    assert [line.split()[1] for line in doctor if line.startswith(b"cgroups")] == [b"ok"]

    first = int(podman("inspect", "--format", "{{.State.Pid}}", podman.name).stdout)
    before = set(children(first))
    subprocess.run(["nsenter", "-t", str(first), "-p", "sh", "-c", "sleep 100 &"], check=True)
    orphan, = set(children(first)) - before
    os.kill(orphan, signal.SIGKILL)
    wait_until("process 1 has reaped the orphan", lambda: not os.path.exists(f"/proc/{orphan}"))
    podman("stop", "--time", "60", podman.name)
    assert podman("inspect", "--format", "{{.State.ExitCode}}", podman.name).stdout == b"0\n"


def test_a_container_without_writable_cgroups_is_refused(podman):
    options = ["--rm", "--cap-add", "ALL", "--security-opt", "seccomp=unconfined",
               "localhost/agent:1"]
    p = podman.run(*options, check=False)
    assert p.returncode != 0 and b"no limit of a job could be enforced" in p.stderr, p
    p = podman.run(*options, "doctor", check=False)
    row, = [line for line in p.stdout.splitlines() if line.startswith(b"cgroups")]
    assert p.returncode == 1 and b"FAIL" in row


@pytest.mark.parametrize("pod_ip, host", [("127.0.0.1", "127.0.0.1"), ("::1", "[::1]")])
def test_the_steps_for_kubernetes_make_a_closed_node(podman, pod_ip, host):
    """`init` in one container, and in the next `serve` with the arguments of daemonset.yaml."""
    *_, daemonset = yaml.safe_load_all((ROOT / "packaging/fleet/daemonset.yaml").read_text())
    args = [arg.replace("$(NODE_NAME)", "machine-1").replace("$(POD_IP)", pod_ip)
            for arg in daemonset["spec"]["template"]["spec"]["containers"][0]["args"]]
    made = json.loads(podman.run("--rm", "localhost/agent:1", "init", "-o", "json",
                                 f"--gossip.advertise={host}:7946").stdout)
    podman.run("-d", "--name", podman.name, "--privileged", "-e", "AGENT_JOIN=members.agent.svc",
               "--add-host", f"members.agent.svc:{pod_ip}",
               "-e", f"AGENT_JOIN_TOKEN={made['join_token']}", "localhost/agent:1", *args)
    wait_until("the node takes the admin token", lambda: podman.agent(
        "login", f"{host}:7575", "--tls-pin", made["pin"], stdin=made["admin_token"].encode(),
        check=False).returncode == 0)
    wait_until("all is well", lambda: b"All is well" in podman.agent("status").stdout)
    assert b"switched on when a run needs it" in podman.agent("doctor", check=False).stdout
    lasting = podman.agent("token", "create", "--name", "fleet", "--scope", "join")
    assert len(lasting.stdout.split()) == 1 and b"never expires" in lasting.stderr
    podman("stop", "--time", "60", podman.name)
    assert b"leaving the cluster" in podman("logs", podman.name).stderr
    assert podman("inspect", "--format", "{{.State.ExitCode}}", podman.name).stdout == b"0\n"


def test_a_node_that_has_left_waits_until_its_container_is_stopped(podman):
    """If it exited, Kubernetes would start it again, and it would rejoin."""
    podman.run("-d", "--name", podman.name, "--privileged", "localhost/agent:1")
    wait_until("the node answers", lambda: podman.agent("status", check=False).returncode == 0)
    podman.agent("leave")
    wait_until("process 1 waits",
               lambda: b"until its container is stopped" in podman("logs", podman.name).stderr)
    podman("kill", "--signal", "HUP", podman.name)
    assert b"Connection refused" in podman.agent("status", check=False).stderr
    podman("stop", "--time", "60", podman.name)
    assert podman("inspect", "--format", "{{.State.ExitCode}}", podman.name).stdout == b"0\n"
