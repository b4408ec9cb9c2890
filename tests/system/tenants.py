"""What the tests of tenants and of quotas share: a closed cluster, and its callers."""
import contextlib
import json

import tiny_image
from cluster import await_formed
from conftest import ENDED, Node, free_port, let_in, wait_until
from members import key, key_file
from test_auth import bearer, new_token
from test_tls import Authority, tls_ready

EVERYTHING = ["read", "submit", "apply", "push"]


class Caller:
    """Somebody with a token."""

    def __init__(self, token, nodes):
        self.token, self.nodes = token, nodes

    def http(self, method, path, body=None, headers=None, at=0):
        node = self.nodes[at]
        headers = {**bearer(self.token), **(headers or {})}
        return node.http(method, path, body, headers, tls=node.tls)

    def ok(self, method, path, body=None, headers=None, at=0):
        """The answer's document. A list is asked for again until every node has answered."""
        def whole():
            answer = self.http(method, path, body, headers, at)
            assert answer.status < 300, (method, path, answer.status, answer.body)
            document = answer.json() if answer.body else {}
            return None if method == "GET" and document.get("partial") else [document]
        return wait_until(f"all nodes answer {path}", whole)[0]

    def cli(self, *args, at=0, **more):
        node = self.nodes[at]
        return node.cli(*args, env={"AGENT_TOKEN": self.token, "AGENT_CA": node.ca}, **more)

    def everywhere(self, sentence, path, holds=lambda answer: answer.status == 200):
        for at, node in enumerate(self.nodes):
            if node.process.poll() is None:
                wait_until(f"{sentence} (n{at})", lambda: holds(self.http("GET", path, at=at)))

    def apply(self, name, **document):
        revision = self.ok("PUT", f"/v1/jobs/{name}", document)["revision"]
        self.everywhere(f"all know {name}", f"/v1/jobs/{name}",
                        lambda a: a.status == 200 and a.json()["revision"] == revision)

    def submit(self, job, body=None, headers=None, at=0):
        return self.ok("POST", f"/v1/jobs/{job}/runs", body, headers, at)["id"]

    def ended(self, run, at=0):
        def record():
            now = self.ok("GET", f"/v1/runs/{run}", at=at)
            return now if now["state"] in ENDED else None
        return wait_until(f"run {run} has ended", record, 60)

    def push(self, directory, name):
        tar = directory / "image.tar"
        tiny_image.write_docker_save(str(tar), name, config={"Labels": {"name": name}})
        self.cli("push", tar)


class Cluster:
    def __init__(self, directory, count, **settings):
        self.authority = Authority(directory)
        token, line = new_token("root", "admin")
        seed = f"127.0.0.1:{free_port()}"
        self.directory = directory
        self.settings = {"auth__tokens_file": key_file(directory, "tokens", line),
                         "secrets__key_file": key_file(directory, "secrets.key", key()),
                         "gossip__join": seed, **settings}
        self.nodes = [self.node(f"n{i}") for i in range(count)]
        self.nodes[0].settings["gossip.listen"] = seed
        self.admin = Caller(token, self.nodes)

    def node(self, name):
        node = Node(**self.settings, **self.authority.settings(name))
        node.tls, node.ca = self.authority.context(), str(self.authority.dir / "ca.pem")
        let_in(self.directory)
        return node

    def __enter__(self):
        try:
            for node in self.nodes:
                node.start(wait=False)
            for node in self.nodes:
                tls_ready(node, node.tls)
            await_formed(self.nodes, get=lambda node, path: self.admin.http(
                "GET", path, at=self.nodes.index(node)))
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *why):
        with contextlib.ExitStack() as closing:  # all of them, also when one has crashed
            for node in reversed(self.nodes):
                closing.callback(node.close)

    def tenant(self, prefix, scopes=EVERYTHING, name=None, **more):
        document = {"name": name or prefix + "token", "scopes": scopes, "prefix": prefix, **more}
        caller = Caller(self.admin.ok("POST", "/v1/tokens", json.dumps(document),
                                      {"Content-Type": "application/json"})["token"], self.nodes)
        caller.everywhere("all know the token", "/v1/me")
        return caller
