#!/usr/bin/env python3
"""Follows README.md in its order, as an ordinary user with sudo on a new machine.

The machine is a minimal Debian without systemd in a scratch directory, with make, sudo and a clone
of the committed tree. Until the agent is installed it has this machine's network, for apt. After
that its internet is a mock. tests/system/newcomer/test_dockerfile.py runs the lines for Docker.

Needs root, mmdebstrap and a Debian mirror (the machine's own apt sources are used).
"""
import argparse
import contextlib
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import time

TOP = pathlib.Path(__file__).resolve().parents[2]
sys.path.insert(0, str(TOP / "tests/lib"))
import mock_internet  # noqa: E402
import readme  # noqa: E402

# By pivot_root, because the kernel refuses user namespaces to a process in a chroot. The mounts end
# with their namespace.
ENTER = """mount --rbind "$0" "$0" && cd "$0"
for dir in proc dev sys; do mount --rbind /$dir $dir; done
pivot_root . mnt && umount -l /mnt && cd /home/user/agent
exec setpriv --reuid user --regid user --init-groups \
    env -i HOME=/home/user LANG=C.UTF-8 PATH=/usr/local/bin:/usr/bin:/bin bash -eo pipefail -c "$1"
"""
SECOND_MACHINE = """sudo hostname second
sudo mount -t tmpfs -o mode=711 second /var/lib/agent
sudo mount -t tmpfs -o mode=755 second /etc/agent/conf.d
"""


class Machine:
    def __init__(self, root, codename):
        self.root = root
        root.chmod(0o755)
        subprocess.run([TOP / "packaging/debian-root", "--variant=minbase", "--include=make,sudo",
                        root], env={**os.environ, "CODENAME": codename}, check=True)
        shutil.copy("/etc/hosts", root / "etc/hosts")
        with open(root / "etc/hosts", "a") as hosts:
            hosts.write(f"\n127.0.1.1 {os.uname().nodename} second\n")
        (root / "etc/sudoers.d/user").write_text("user ALL=(ALL) NOPASSWD: ALL\n")
        (root / "etc/apt/apt.conf.d/yes").write_text('APT::Get::Assume-Yes "true";\n')
        subprocess.run(["git", "clone", "-q", "--no-hardlinks", TOP, root / "home/user/agent"],
                       check=True)
        subprocess.run(["chroot", root, "sh", "-ec",
                        "useradd user; chown -R user: /home/user; chmod 700 /home/user"],
                       check=True)

    def start_shell(self, lines, network=None, **more):
        words = ["unshare", "--mount", "--uts", "sh", "-ec", ENTER, self.root, lines]
        return subprocess.Popen(network.enter(*words) if network else words, text=True,
                                stdin=subprocess.DEVNULL, **more)

    def paste_lines(self, lines, network=None):
        """Shows what the lines print, and returns their stdout."""
        print(f"$ {lines}", flush=True)
        began, printed = time.monotonic(), ""
        with self.start_shell(lines, network, stdout=subprocess.PIPE) as shell:
            for line in shell.stdout:
                print(line, end="", flush=True)
                printed += line
        if shell.returncode != 0:
            sys.exit(f"FAIL fresh: exit status {shell.returncode} of: {lines}")
        print(f"ok   fresh: in {time.monotonic() - began:.0f} s", flush=True)
        return printed

    @contextlib.contextmanager
    def run_node(self, lines, network):
        """Runs the lines as in a terminal of their own. The last of them starts a node."""
        print(f"$ {lines} &", flush=True)
        first, _, last = lines.rpartition("\n")
        with self.start_shell(f"{first}\nexec {last}", network, start_new_session=True) as shell:
            try:
                yield
            finally:
                shell.terminate()

    def await_nodes(self, count, network):
        self.paste_lines("for i in $(seq 120); do [ $(sudo agent nodes 2>&1 | grep -c alive) != "
                         f"{count} ] || exit 0; sleep 0.5; done; exit 1", network)

    def list_services(self):
        return {link.name for pattern in ("systemd/system/*.wants/*.s*", "rc2.d/S*")
                for link in (self.root / "etc").glob(pattern)}


def follow_readme(machine, skip):
    text = (machine.root / "home/user/agent/README.md").read_text()
    first, install, serve, python, *jobs, cluster, _ = readme.list_blocks(text)
    services = machine.list_services()
    for line in f"{first}\n{install}".splitlines():
        if skip and skip in line:
            print(f"skip fresh: as asked: {line}")
        else:
            machine.paste_lines(line)
    assert machine.list_services() - services == {"agent.service"}, machine.list_services()

    with contextlib.closing(mock_internet.Internet(str(machine.root))) as net:
        readme.publish_dependency(net)
        init, join = cluster.splitlines()
        with machine.run_node(serve, net):
            machine.await_nodes(1, net)
            assert machine.paste_lines(python, net).endswith(readme.PYTHON_OUTPUT)
            assert re.search(r"^report +schedule", machine.paste_lines("\n".join(jobs), net), re.M)
            printed = re.search(r"agent join (\S+) --token (\S+)", machine.paste_lines(init, net))
        join = join.replace("ADDRESS", printed[1]).replace("TOKEN", printed[2])
        with machine.run_node(serve, net):
            machine.await_nodes(1, net)
            with machine.run_node(f"{SECOND_MACHINE}{join}\n{serve}", net.lab.world):
                machine.await_nodes(2, net)
                assert readme.PYTHON_OUTPUT == machine.paste_lines(
                    "sudo agent submit --wait --require node.name=second report", net)
    machine.paste_lines("cd && rm -rf agent")  # fails if sudo has left a folder to root


def main():
    p = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    p.add_argument("codename", choices=["bookworm", "trixie"])
    p.add_argument("--skip", help="leave out the line of the installation that has this text")
    a = p.parse_args()
    if os.geteuid() != 0:
        p.error("needs root")
    root = pathlib.Path(tempfile.mkdtemp(prefix="agent-fresh-", dir="/var/tmp"))
    try:
        follow_readme(Machine(root, a.codename), a.skip)
    finally:
        subprocess.run(["rm", "-rf", "--one-file-system", root], check=True)
    print(f"ok   fresh: README.md on {a.codename}")


if __name__ == "__main__":
    main()
