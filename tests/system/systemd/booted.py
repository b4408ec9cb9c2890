"""Machines that boot Debian's systemd in systemd-nspawn, on a bridge of their own. Each has a copy
of the root from `make systemd-root`."""
import json
import os
import pathlib
import shutil
import signal
import subprocess
import tempfile

from conftest import BUILD, IMAGE, PREFIX, wait_until
from managed import NET
from netlab import Namespace

ROOT = BUILD / "systemd/root.tar"
PACKAGE = BUILD / "systemd/agent.deb"
# Where systemd keeps its own groups, with cgroups v1 and v2.
HIERARCHIES = [path for path in map(pathlib.Path, ("/sys/fs/cgroup", "/sys/fs/cgroup/systemd",
                                                   "/sys/fs/cgroup/unified"))
               if (path / "cgroup.procs").exists()]
START = """
set -e
cd "$1"; name=$2 network=$3; shift 3
for group; do echo $$ > "$group/cgroup.procs"; done
mount -t tmpfs tmpfs /run
exec systemd-nspawn --boot --quiet --console=pipe --register=no --keep-unit --directory=root \\
    --machine="$name" --network-namespace-path="$network" \\
    --resolv-conf=off --timezone=off --capability=all
"""


class Booted:
    def __init__(self, switch, number):
        self.name, self.ip = f"n{number}", f"{NET}.{number}"
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix=PREFIX))
        subprocess.run(["mount", "-t", "tmpfs", "tmpfs", self.dir], check=True)
        self.shared = self.dir / "root/shared"
        self.shared.mkdir(parents=True)
        subprocess.run(["tar", "-xf", ROOT, "--numeric-owner", "-C", self.dir / "root"], check=True)
        (self.dir / "root/etc/hostname").write_text(self.name)
        self.groups = [hierarchy / self.dir.name for hierarchy in HIERARCHIES]
        self.network = Namespace()
        switch.run("ip", "link", "add", self.name, "type", "veth", "peer", "name", "eth0",
                   "netns", self.network.holder.pid)
        switch.run("ip", "link", "set", self.name, "master", "br0", "up")
        self.nspawn = self.pid = None
        self.plug()

    def plug(self):
        self.network.sh(f"ip addr add {self.ip}/24 dev eth0; ip link set eth0 up; "
                        f"ip route add default via {NET}.254")

    def unplug(self):
        self.network.sh("ip addr flush dev eth0")

    def boot(self):
        """Returns when systemd takes commands. The boot may still be under way."""
        for group in self.groups:
            group.mkdir()
        with open(self.dir / "console", "ab") as console:
            self.nspawn = subprocess.Popen(
                ["unshare", "-m", "sh", "-c", START, "sh", self.dir, self.name,
                 f"/proc/{self.network.holder.pid}/ns/net", *self.groups],
                stdin=subprocess.DEVNULL, stdout=console, stderr=console)
        wait_until(f"{self.name} boots", self.has_systemd, 60, 0.1)
        return self

    def has_systemd(self):
        assert self.nspawn.poll() is None, (self.dir / "console").read_text()
        children = f"/proc/{self.nspawn.pid}/task/{self.nspawn.pid}/children"
        for self.pid in pathlib.Path(children).read_text().split():
            if self.sh('[ "$(cat /proc/1/comm)" = systemd ] && [ -d /shared ] && '
                       "systemctl show -P Version", check=False).returncode == 0:
                return True
        return False

    def await_power_off(self, seconds=60):
        self.nspawn.wait(seconds)
        for group in self.groups:
            for folder, _, _ in os.walk(group, topdown=False):
                os.rmdir(folder)

    def power_off(self):
        os.kill(int(self.pid), signal.SIGRTMIN + 4)
        self.await_power_off()

    def sh(self, script, stdin="", check=True):
        p = subprocess.run(["nsenter", "-t", self.pid, "-m", "-u", "-i", "-n", "-p", "-r", "-w",
                            "sh", "-ec", script], input=stdin, capture_output=True, text=True,
                           env={"PATH": "/usr/sbin:/usr/bin", "HOME": "/root"}, timeout=120)
        assert not check or p.returncode == 0, (script, p.stdout, p.stderr, self.log()[-3000:])
        return p

    def write(self, path, text):
        self.sh(f"mkdir -p $(dirname {path}); cat > {path}", text)

    def install(self, package=PACKAGE, check=True):
        # systemd-nspawn gives a machine no controllers of cgroups v1.
        self.write("/etc/agent/conf.d/machine.conf", "[sandbox]\nallow_no_limits = yes\n")
        shutil.copy(package, self.shared / "agent.deb")
        self.sh("dpkg -i /shared/agent.deb", check=check)
        return self

    def log(self):
        return self.sh("journalctl -o cat -u 'agent*'", check=False).stdout

    def json(self, command):
        return json.loads(self.sh(f"agent {command} -o json").stdout)

    def await_ready(self):
        wait_until(f"{self.name} serves", lambda: self.sh(
            "systemctl is-active agent && agent jobs", check=False).returncode == 0, 60, 0.2)

    def push(self, image_tar):
        shutil.copy(image_tar, self.shared / "image.tar")
        self.sh(f"agent push /shared/image.tar {IMAGE}")

    def apply(self, name, script, **more):
        self.sh("agent apply -f -",
                json.dumps({"name": name, "image": IMAGE, "command": ["sh", "-c", script], **more}))

    def submit(self, job):
        return self.sh(f"agent submit {job} < /dev/null").stdout.strip()

    def close(self):
        if self.nspawn is not None and self.nspawn.poll() is None:
            print(f"--- the end of the log of {self.name}\n{self.log()[-4000:]}")
            os.kill(int(self.pid), signal.SIGKILL)
            self.await_power_off()
        self.network.close()
        subprocess.run(["umount", "--lazy", self.dir], check=True)
        self.dir.rmdir()
