"""A cluster from `agent init` on loopback, whose further nodes join by variables. Besides names,
directories and ports, the nodes have default settings."""
import concurrent.futures
import json
import os
import ssl
import subprocess

from cluster import await_formed
from conftest import AGENT, Node, wait_until
from test_auth import bearer


class Member(Node):
    """http() and cli() have the cluster's admin token, unless the caller gives another."""

    def __init__(self, fleet, name, **settings):
        super().__init__(node__name=name, **settings)
        self.fleet, self.name, self.variables = fleet, name, {}

    def start(self, wait=True, env=None):
        return super().start(wait, {**self.variables, **(env or {})})

    def http(self, method, path, body=None, headers=None, timeout=120, tls=None, token=None):
        token = self.fleet.admin if token is None else token
        return super().http(method, path, body, {**(bearer(token) if token else {}),
                                                 **(headers or {})}, timeout, self.fleet.tls)

    def cli(self, *args, env=None, **options):
        login = {"AGENT_CA": str(self.fleet.ca), "AGENT_TOKEN": self.fleet.admin,
                 "AGENT_ADDR": f"https://{self.addr}", "HOME": str(self.dir)}
        return super().cli(*args, env={**login, **(env or {})}, **options)

    def get(self, path):
        r = self.http("GET", path)
        assert r.status == 200, (path, r.status, r.body)
        return r.json()

    def run_setup(self, *args, check=True, env=None, binary=AGENT):
        """`agent init` or `agent join`, with this node's settings."""
        return subprocess.run(
            [binary, *args, "--config", self.dir / "agent/agent.conf",
             *(f"--{k}={v}" for k, v in self.settings.items())], check=check, capture_output=True,
            env={**os.environ, "HOME": str(self.dir), "XDG_CONFIG_HOME": "", **(env or {})})


class Fleet:
    def __init__(self, binary=AGENT, **settings):
        self.nodes, self.settings = [], settings
        self.first = self.make("full1")
        made = json.loads(self.first.run_setup("init", "-o", "json", binary=binary).stdout)
        self.first.settings["config"] = self.first.dir / "agent/agent.conf"
        self.admin, self.join_token = made["admin_token"], made["join_token"]
        self.ca = self.first.dir / ".config/agent/contexts/cluster/ca.pem"
        self.tls = ssl.create_default_context(cafile=self.ca)
        self.first.binary = binary
        self.first.start()

    def make(self, name, **settings):
        self.nodes.append(Member(self, name, **{**self.settings, **settings}))
        return self.nodes[-1]

    def add(self, name, role="runner", at=None, wait=True, **settings):
        node = self.make(name, gossip__join=self.first.settings["gossip.listen"], **settings)
        node.variables = {"AGENT_JOIN": (at or self.first).addr, "AGENT_NODE_ROLE": role,
                          "AGENT_JOIN_TOKEN": self.join_token}
        return node.start(wait)

    def list_live(self):
        return [n for n in self.nodes if n.process is not None and n.process.poll() is None]

    def await_formed(self):
        for node in self.list_live():
            node.wait_ready(60)
            wait_until(f"{node.name} is ready",
                       lambda node=node: node.http("GET", "/readyz").status == 200, 60)
        await_formed(self.list_live(), 90)

    def close(self):
        with concurrent.futures.ThreadPoolExecutor(len(self.nodes)) as pool:
            list(pool.map(Node.close, self.nodes))
