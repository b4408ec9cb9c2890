#!/usr/bin/env python3
"""What moving a payload costs the agents, beside the floor: socket, file, fdatasync.

    payloads.py --agent build/agent [--quick] [--out build/bench/payloads.json]

Part of make bench. Needs root. README.md has the method.
"""
import argparse
import collections
import contextlib
import ctypes
import http.client
import json
import os
import pathlib
import re
import socket
import ssl
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

import bench
import lab_image

KIB, MIB = 1 << 10, 1 << 20
BOUNDED_BYTES = 5 * MIB
IMAGE = "bench/busybox:1"
CLONE_NEWNET = 0x40000000
CLEANUP_S = 0.05  # replication of the end and removal of files go on after the response
COPY_S = 5  # the same for the replica of the largest result


@dataclass
class Case:
    title: str
    nodes: int
    job: str
    bound: float  # of the agents' processor time to the floor's, without TLS at BOUNDED_BYTES


CASES = [Case("one node", 1, "local", 3), Case("three nodes, local", 3, "local", 6),
         Case("three nodes, local cat", 3, "result", 9),
         Case("forwarded cat", 3, "cat", 9), Case("a chain of two such", 3, "chain", 15)]
FORWARDED_CAT = {"command": ["/bin/cat"], "require": ["node.name!=n0"]}
JOBS = {"local": {"command": ["/bin/true"], "require": ["node.name=n0"]},
        "result": {"command": ["/bin/cat"], "require": ["node.name=n0"]},
        "cat": FORWARDED_CAT,
        "chain": FORWARDED_CAT,
        "step": {**FORWARDED_CAT, "triggers": {"after": [{"job": "chain", "payload": "output"}]}}}


@contextlib.contextmanager
def enter_own_network() -> Iterator[None]:
    """In a network namespace of its own, loopback counts only this benchmark's bytes."""
    libc = ctypes.CDLL(None, use_errno=True)
    with open("/proc/thread-self/ns/net", "rb") as before:
        if libc.unshare(CLONE_NEWNET) != 0:
            sys.exit(f"cannot make a network namespace: {os.strerror(ctypes.get_errno())}")
        try:
            subprocess.run(["/bin/busybox", "ip", "link", "set", "lo", "up"], check=True)
            yield
        finally:
            libc.setns(before.fileno(), CLONE_NEWNET)


class Cluster(contextlib.ExitStack):
    """Nodes with default settings: plain, or from `agent init` and `agent join`, with TLS."""

    def __init__(self, agent: str, tls: bool) -> None:
        super().__init__()
        self.agent, self.tls = agent, tls
        self.dir = pathlib.Path(self.enter_context(
            tempfile.TemporaryDirectory(prefix="agent-bench-", dir="/var/tmp")))
        self.dir.chmod(0o711)
        self.env = {**os.environ, "XDG_CONFIG_HOME": str(self.dir / "config")}
        self.addr, self.seed = (f"127.0.0.1:{bench.free_port()}" for _ in range(2))
        self.launchers: list[int] = []
        self.headers = {"Prefer": "wait=50"}
        self.join_token = ""
        self.context: ssl.SSLContext | None = None

    def run_cli(self, *words: object) -> bytes:
        return subprocess.run([self.agent, *map(str, words)], env=self.env, check=True,
                              stdout=subprocess.PIPE).stdout

    def enrol_node(self, name: str, settings: list[str]) -> list[str]:
        """Writes the node's configuration, and returns the options that name it."""
        config = ["--config", f"{self.dir}/etc/{name}/agent/agent.conf"]
        if self.launchers:
            self.run_cli("join", self.addr, "--token", self.join_token, *config, *settings)
            return config
        made = json.loads(self.run_cli("init", "-o", "json", *config, *settings))
        ca = f"{self.dir}/config/agent/contexts/cluster/ca.pem"
        self.env.update(AGENT_TOKEN=made["admin_token"], AGENT_CA=ca)
        self.headers["Authorization"] = "Bearer " + made["admin_token"]
        self.join_token, self.context = made["join_token"], ssl.create_default_context(cafile=ca)
        return config

    def add_node(self) -> None:
        name = f"n{len(self.launchers)}"
        addr, gossip = (f"127.0.0.1:{bench.free_port()}" if self.launchers else first
                        for first in (self.addr, self.seed))
        options = [f"--node.name={name}", f"--node.data_dir={self.dir / name}",
                   "--node.user=nobody", f"--http.listen={addr}", f"--gossip.listen={gossip}"]
        if self.tls:
            options = self.enrol_node(name, options)
        elif self.launchers:
            options.append(f"--gossip.join={self.seed}")
        with open(self.dir / "log", "ab") as log:
            process = self.enter_context(subprocess.Popen(
                [self.agent, "serve", *options], stdin=subprocess.DEVNULL, stdout=log, stderr=log))
        self.callback(process.terminate)
        self.launchers.append(process.pid)
        self.wait_for(lambda: len(self.call("GET", "/v1/nodes")["nodes"]) == len(self.launchers))
        bench.layout(self.dir / "image.tar", [lab_image.base_layer()], {})
        self.env["AGENT_ADDR"] = addr
        self.run_cli("push", self.dir / "image.tar", IMAGE)
        self.wait_for(lambda: self.call("POST", "/v1/runs", {
            "image": IMAGE, "command": ["/bin/true"], "require": [f"node.name={name}"]}))

    def call(self, method: str, path: str, body: bytes | dict | None = None) -> dict:
        """Asks the first node, over a new connection as a command would."""
        headers = dict(self.headers)
        if isinstance(body, dict):
            body, headers["Content-Type"] = json.dumps(body).encode(), "application/json"
        with contextlib.closing(http.client.HTTPSConnection(self.addr, context=self.context)
                                if self.tls else http.client.HTTPConnection(self.addr)) as c:
            c.request(method, path, body, headers)
            response = c.getresponse()
            if response.status >= 300:
                raise OSError(f"{method} {path}: {response.read()!r}")
            return json.load(response)

    def wait_for(self, ask: Callable):
        deadline = time.monotonic() + 60
        while time.monotonic() < deadline:
            time.sleep(0.1)
            with contextlib.suppress(OSError):
                if answer := ask():
                    return answer
        sys.exit((self.dir / "log").read_text(errors="replace"))

    def run_job(self, job: str, payload: bytes) -> None:
        run = self.call("POST", f"/v1/jobs/{job}/runs", payload)
        if job == "chain":
            steps = f"/v1/runs?parent={run['id']}&state=succeeded"
            run = self.wait_for(lambda: self.call("GET", steps)["runs"])[0]
        if run["state"] != "succeeded":
            sys.exit(f"a run of '{job}' did not succeed: {run}")
        if len(payload) > BOUNDED_BYTES:
            time.sleep(COPY_S)

    def list_processes(self) -> list[int]:
        """Launchers, agent processes and spawners: all that is not in a sandbox."""
        found = []
        for pid in (p for launcher in self.launchers for p in bench.family(launcher)):
            with contextlib.suppress(OSError):
                if os.readlink(f"/proc/{pid}/ns/pid") == os.readlink("/proc/self/ns/pid"):
                    found.append(pid)
        return found

    def read_usage(self) -> collections.Counter:
        usage = collections.Counter(wire=read_number("/proc/thread-self/net/dev", "lo"))
        for pid in self.list_processes():
            with contextlib.suppress(OSError):
                usage["cpu_ns"] += time.clock_gettime_ns(~pid << 3 | 2)  # clock_getcpuclockid(3)
                usage["disk"] += read_number(f"/proc/{pid}/io", "write_bytes")
        return usage


def read_number(path: str, name: str) -> int:
    return int(re.findall(rf"\b{name}: *(\d+)", pathlib.Path(path).read_text())[0])


def measure_floor_ns(folder: pathlib.Path, payload: bytes) -> int:
    """The receiving thread's processor time. The file stays, as a payload does."""
    with socket.create_server(("127.0.0.1", 0)) as server, \
            socket.create_connection(server.getsockname()) as sender:
        threading.Thread(target=sender.sendall, args=(payload,)).start()
        piece, left, began = memoryview(bytearray(256 * KIB)), len(payload), time.thread_time_ns()
        with server.accept()[0] as s, \
                tempfile.NamedTemporaryFile(dir=folder, delete=False, buffering=0) as file:
            while left:
                got = s.recv_into(piece, min(left, len(piece)), socket.MSG_WAITALL)
                left -= file.write(piece[:got])
            os.fdatasync(file)
        return time.thread_time_ns() - began


def measure_case(cluster: Cluster, case: Case, size: int, runs: int) -> dict:
    payload, floors, used = os.urandom(size), [], []
    for _ in range(runs):
        floors.append(measure_floor_ns(cluster.dir, payload))
        before = cluster.read_usage()
        cluster.run_job(case.job, payload)
        time.sleep(CLEANUP_S)
        used.append(cluster.read_usage() - before)
    ours, least = statistics.median(u["cpu_ns"] for u in used), statistics.median(floors)
    wire, disk = (statistics.mean(u[what] for u in used) / size for what in ("wire", "disk"))
    title, verdict = case.title + ", TLS" * cluster.tls, ""
    if size == BOUNDED_BYTES and not cluster.tls:
        verdict = f"{case.bound:>5} x  {'holds' if ours / least <= case.bound else 'MISSED'}"
    print(f"{title:<26}{size / MIB:>7.1f}{ours / 1e6:>9.1f}{least / 1e6:>10.1f}"
          f"{ours / least:>7.1f} x{wire:>6.1f} x{disk:>6.1f} x{verdict}", flush=True)
    return {"name": title, "bytes": size, "ours_ms": ours / 1e6, "floor_ms": least / 1e6,
            "ratio": ours / least, "wire": wire, "disk": disk}


def prepare_case(cluster: Cluster, case: Case) -> None:
    while len(cluster.launchers) < case.nodes:
        cluster.add_node()
    for name, document in JOBS.items():
        cluster.call("PUT", f"/v1/jobs/{name}", {"image": IMAGE, **document})
    cluster.run_job(case.job, bytes(MIB))


def bench_payloads(agent: str, quick: bool) -> list[dict]:
    runs_of_size = {100 * KIB: 9, BOUNDED_BYTES: 9} if quick else \
        {100 * KIB: 31, BOUNDED_BYTES: 21, 200 * MIB: 1}
    print(f"\n{'moving a payload':<26}{'MiB':>7}{'ours ms':>9}{'floor ms':>10}{'ratio':>9}"
          f"{'wire':>8}{'disk':>8}{'bound':>7}")
    rows = []
    for tls in False, True:
        for case in CASES:
            with enter_own_network(), Cluster(agent, tls) as cluster:
                prepare_case(cluster, case)
                rows += [measure_case(cluster, case, *pair) for pair in runs_of_size.items()]
    return rows


def main() -> None:
    p = argparse.ArgumentParser()
    p.add_argument("--agent", required=True)
    p.add_argument("--quick", action="store_true")
    p.add_argument("--out", type=pathlib.Path)
    args = p.parse_args()
    rows = bench_payloads(args.agent, args.quick)
    if args.out:
        args.out.parent.mkdir(exist_ok=True)
        args.out.write_text(json.dumps(rows, indent=1) + "\n")


if __name__ == "__main__":
    main()
