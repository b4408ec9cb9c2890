"""What the tests of this folder share: a registry whose answers can be held, and applies."""
import contextlib
import json
import os
import subprocess
import threading

import lab_image
from conftest import AGENT
from lab_image import entry, layer
from mock_registry import Registry


class Upstream(Registry):
    def __init__(self):
        super().__init__()
        self.names_digests, self.gate, self.holds = True, self.pass_gate, {}
        self.refuses = lambda method, path: False
        self.setting = f"up=http://{self.addr}"

    def publish(self, name, word):
        own = layer(entry("file", "word", word), entry("file", "name", name))
        lab_image.push(self, name, [lab_image.base_layer(), own])

    def pass_gate(self, method, path):
        for part, (has_come, may_go) in list(self.holds.items()):
            if part in path:
                has_come.set()
                may_go.wait(60)
        return (429, {"Retry_After": "3600"}, b"") if self.refuses(method, path) else None

    @contextlib.contextmanager
    def hold(self, part):
        """Holds the requests with that in their path. Yields an Event: one has come."""
        self.holds[part] = has_come, may_go = threading.Event(), threading.Event()
        try:
            yield has_come
        finally:
            del self.holds[part]
            may_go.set()


class Apply:
    """An `agent apply` of these documents that runs in the background."""

    def __init__(self, node, documents, *options):
        self.process = subprocess.Popen(
            [AGENT, "apply", "-f", "-", *options], env={**os.environ, "AGENT_ADDR": node.addr},
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        self.process.stdin.write(json.dumps(documents))
        self.process.stdin.close()

    def end(self):
        """(exit status, stdout, the rest of stderr)"""
        with self.process as p:
            out, err = p.stdout.read(), p.stderr.read()
        return p.returncode, out, err


def apply(node, documents, *options):
    return Apply(node, documents, *options).end()


def job(name, **fields):
    return {"name": name, "command": ["cat", "/word"], **fields}


def run(node, name):
    return node.cli("submit", "--wait", name).stdout.decode()


def list_problems(node, code):
    return [p for p in node.http("GET", "/v1/problems").json()["problems"] if p["code"] == code]
