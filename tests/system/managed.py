"""Machines for `agent init` and `agent join`: each has a network namespace on one bridge, a host
name, and its own /etc/agent."""
import itertools
import json
import os
import pathlib
import subprocess
import tempfile

import patience
from conftest import AGENT, IMAGE, PREFIX, Node, wait_until
from netlab import Namespace

NET = "198.51.100"


class Machine(Node):
    """A node with default settings, but for its name, its data directory and its user."""

    def __init__(self, site, number, **settings):
        super().__init__(Namespace())
        self.site, self.name, self.ip = site, f"n{number}", f"{NET}.{number}"
        self.config = self.dir / "etc/agent/agent.conf"
        self.words = [f"--node.name={self.name}", f"--node.data_dir={self.data}",
                      "--node.user=nobody",
                      *(f"--{k.replace('__', '.')}={v}" for k, v in settings.items())]
        self.addr = f"{self.ip}:7575"
        site.switch.run("ip", "link", "add", self.name, "type", "veth", "peer", "name", "eth0",
                        "netns", self.namespace.holder.pid)
        site.switch.run("ip", "link", "set", self.name, "master", "br0", "up")
        self.move(self.ip)

    def move(self, ip):
        self.ip, self.addr = ip, f"{ip}:7575"
        self.namespace.sh(f"ip addr flush dev eth0; ip addr add {ip}/24 dev eth0; "
                          f"ip link set eth0 up; ip route replace default via {NET}.254")

    def inside(self, *command):
        """With the file `hosts` of its directory as /etc/hosts, if there is one."""
        own = ["unshare", "-m", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"',
               self.dir / "hosts"] if (self.dir / "hosts").exists() else []
        return super().inside(*own, *command)

    def setup(self, *args, check=True):
        """A command that works on this machine's files, such as `agent init`."""
        return self.cli(*args, "--config", self.config, *self.words, check=check)

    def start(self, wait=True, env=None):
        """With the files that a command has written, or else with the variables alone."""
        args = ["--config", self.config] if self.config.exists() else self.words
        with open(self.log_path, "ab") as log:
            self.process = patience.Process(
                self.inside(AGENT, "serve", *args), stdin=subprocess.DEVNULL, stdout=log,
                stderr=log, env={**os.environ, **(env or {})})
        if wait:
            wait_until(f"{self.name} answers", self.answers, 30, 0.1)
        return self

    def answers(self):
        assert self.process.poll() is None, self.log()
        p = self.cli("nodes", self.name, "-o", "json", check=False)
        return p.returncode == 0 and json.loads(p.stdout)["state"] != "starting"

    def cli(self, *args, stdin=b"", check=True, timeout=120, env=None):
        """With the site's one login, which `agent init` has saved."""
        is_local = args[0] == "login" or "--config" in args
        at = [] if is_local else ["--context", "cluster", "--node", self.addr]
        p = subprocess.run(self.inside(AGENT, args[0], *at, *args[1:]), input=stdin,
                           capture_output=True, timeout=timeout,
                           env={**self.site.env, **(env or {})})
        assert not check or p.returncode == 0, (args, p.stderr, self.log()[-3000:])
        return p

    def json(self, *args):
        return json.loads(self.cli(*args, "-o", "json").stdout)

    def opens(self, *secrets):
        """What a run on this node finds in these secrets; None if it fails."""
        job = {"name": f"opens-{self.name}", "image": IMAGE, "secrets": secrets,
               "command": ["sh", "-c", "cat $AGENT_SECRETS_DIR/*"], "retries": {"max": 0},
               "require": [f"node.name={self.name}"]}
        self.cli("apply", "-f", "-", stdin=json.dumps(job).encode(), check=False)
        p = self.cli("submit", "--wait", job["name"], check=False)
        return p.stdout if p.returncode == 0 else None

    def keys(self):
        return json.loads((self.data / "db/keyring").read_text())

    def close(self):
        try:
            super().close()
        finally:
            self.namespace.close()


class Site:
    def __init__(self):
        self.home = tempfile.TemporaryDirectory(prefix=PREFIX)
        self.env = {k: v for k, v in os.environ.items() if not k.startswith(("AGENT_", "XDG_"))}
        self.env["HOME"] = self.home.name
        self.machines = []
        self.numbers = itertools.count(1)  # the kernel frees a closed machine's link only later
        self.made = {}
        self.switch = Namespace()
        self.switch.sh("ip link add br0 type bridge; ip link set br0 up")

    def machine(self, **settings):
        self.machines.append(Machine(self, next(self.numbers), **settings))
        return self.machines[-1]

    def found(self, **settings):
        first = self.machine(**settings)
        self.made = json.loads(first.setup("init", "-o", "json").stdout)
        return first.start()

    def join(self, at=None, **settings):
        m = self.machine(**settings)
        m.setup("join", at or self.made["address"], "--token", self.made["join_token"])
        return m.start()

    def await_members(self, machines):
        for m in machines:
            wait_until(f"{m.name} is answered by {len(machines)} nodes", lambda m=m: sum(
                n["state"] == "alive" for n in m.json("status")["nodes"]) == len(machines), 60, 0.2)
            # A node answers before it has joined. Only then does its row get an address.
            wait_until(f"{m.name} has them in its roster", lambda m=m: {
                f"node:{other.name}" for other in machines} <= {
                row["key"] for row in m.json("table", "-t", "roster")["rows"]
                if "address" in row["value"]}, 60, 0.2)

    def ca_file(self):
        return pathlib.Path(self.home.name, ".config/agent/contexts/cluster/ca.pem")

    def close(self):
        for m in self.machines:
            if m.process is not None and m.process.poll() is None:
                m.process.terminate()
        try:
            for m in self.machines:
                m.close()
        finally:
            self.switch.close()
            self.home.cleanup()
