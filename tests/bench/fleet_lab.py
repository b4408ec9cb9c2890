"""Real nodes from `agent init` and `agent join`, each in a network namespace of its own.

    bench, first node -- br0 -- (near: a veth pair; far: DelayedLink) -- br1 -- all other nodes

Everything lives in namespaces that run_isolated() makes, so no packet leaves this machine.
"""
import collections
import concurrent.futures
import ctypes
import fcntl
import http.client
import io
import json
import os
import pathlib
import re
import select
import shutil
import signal
import ssl
import struct
import subprocess
import sys
import tarfile
import tempfile
import threading
import time

import bench
import cgroups
import netlab
import patience
import sandbox_client

CLONE_NEWNS, TUNSETIFF, IFF_TAP_NO_PI = 0x20000, 0x400454ca, 0x1002
BENCH_HOST = 254  # the last byte of the benchmark's own address
PORT = 7575
JOINS_AT_ONCE = 4


class Failure(Exception):
    """The cluster did not do what a measurement waited for."""


def run_isolated(command):
    """Runs command(directory) as process 1 of new namespaces, and returns its exit code. The kernel
    ends all processes, links and mounts with that process. Only cgroups have to be removed here."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS) != 0:
        sys.exit(f"cannot make a mount namespace (needs root): {os.strerror(ctypes.get_errno())}")
    subprocess.run(["mount", "--make-rprivate", "/"], check=True)
    with tempfile.TemporaryDirectory(prefix="agent-bench-", dir="/var/tmp") as top:
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=16g,mode=755", "fleet", top],
                       check=True)
        inner = subprocess.Popen(["unshare", "-npf", "--mount-proc", "--kill-child",
                                  *command(top)], start_new_session=True)

        def kill_inner(*_):
            if inner.poll() is None:
                os.kill((bench.family(inner.pid) + [inner.pid])[1], signal.SIGKILL)

        for number in signal.SIGTERM, signal.SIGINT, signal.SIGHUP:
            signal.signal(number, kill_inner)
        code = inner.wait()
        for lock in pathlib.Path(top).glob("*/data/lock"):
            cgroups.remove_groups(
                cgroups.find_groups(sandbox_client.group_name(lock.parent, lock)))
        subprocess.run(["umount", "-l", top], check=True)
    return 0 if code == 0 else 1


def wait_until(what, holds, seconds=120, every=0.2):
    end = time.monotonic() + seconds
    while True:
        try:
            if value := holds():
                return value
            why = ""
        except Failure as e:
            why = f" ({e})"
        if time.monotonic() > end:
            raise Failure(f"waited {seconds} s in vain until {what}{why}")
        time.sleep(every)


def map_in_threads(function, items, at_once=8):
    with concurrent.futures.ThreadPoolExecutor(at_once) as pool:
        return list(pool.map(function, items))


def run_ip(*lines, inside=None):
    command = ["ip", "-b", "-"]
    subprocess.run(inside.enter(*command) if inside else command, check=True, text=True,
                   input="\n".join(lines) + "\n")


def format_ip(host):
    return f"10.77.0.{host}"


def format_mac(host):
    return f"02:00:00:00:00:{host:02x}"


def list_neighbours(device):
    """Permanent entries, because the kernel's limit of learned ones is shared by all namespaces."""
    return [f"neigh add {format_ip(host)} lladdr {format_mac(host)} dev {device} nud permanent"
            for host in range(1, BENCH_HOST + 1)]


def read_traffic(pid, device):
    """Bytes received and sent by a device in the process's network namespace."""
    table = pathlib.Path(f"/proc/{pid}/net/dev").read_text()
    fields = re.search(device + ":(.*)", table)[1].split()
    return int(fields[0]), int(fields[8])


def read_cpu_ms(pid):
    """Processor time of all threads of a process (clock_getcpuclockid)."""
    return time.clock_gettime(~pid << 3 | 2) * 1e3


class DelayedLink:
    """Two tap devices and a process that delays each frame. Not every kernel has netem."""

    def __init__(self, one_way_s):
        ends = [os.open("/dev/net/tun", os.O_RDWR) for _ in range(2)]
        for i, fd in enumerate(ends):
            fcntl.ioctl(fd, TUNSETIFF, struct.pack("16sH", b"far%d" % i, IFF_TAP_NO_PI))
        if os.fork() == 0:
            try:
                self.pass_frames(ends, one_way_s)
            finally:
                os._exit(1)

    @staticmethod
    def pass_frames(ends, one_way_s):
        queue = collections.deque()
        while True:
            timeout = max(0, queue[0][0] - time.monotonic()) if queue else None
            for fd in select.select(ends, [], [], timeout)[0]:
                queue.append((time.monotonic() + one_way_s, sum(ends) - fd, os.read(fd, 2000)))
            while queue and queue[0][0] <= time.monotonic():
                os.write(*queue.popleft()[1:])


class Network:
    def __init__(self, round_trip_ms):
        self.hosts = iter(range(1, BENCH_HOST))
        DelayedLink(round_trip_ms / 2000)
        run_ip("link set lo up", f"link add br0 address {format_mac(BENCH_HOST)} type bridge",
               "link add br1 type bridge", "link add near0 type veth peer name near1",
               *(f"link set {name}{i} addrgenmode none\nlink set {name}{i} txqueuelen 10000 up"
                 for name in ("br", "near", "far") for i in (0, 1)),
               f"addr add {format_ip(BENCH_HOST)}/24 dev br0", *list_neighbours("br0"))
        self.choose_link("near")

    def choose_link(self, name):
        """Connects the two switches by the link "near" or "far"."""
        run_ip(*(f"link set {link}{i} nomaster" for link in ("near", "far") for i in (0, 1)),
               *(f"link set {name}{i} master br{i}" for i in (0, 1)))

    def add_machine(self, switch):
        """A netlab.Namespace with the device eth0 and the attribute `ip`."""
        host, machine = next(self.hosts), netlab.Namespace()
        machine.ip = format_ip(host)
        run_ip(f"link add p{host} type veth peer name eth0 address {format_mac(host)} "
               f"netns {machine.holder.pid}", f"link set p{host} addrgenmode none",
               f"link set p{host} master {switch} up")
        run_ip("link set eth0 addrgenmode none", f"addr add {machine.ip}/24 dev eth0",
               "link set eth0 up", f"route add default via {format_ip(BENCH_HOST)}",
               *list_neighbours("eth0"), inside=machine)
        return machine


class Node:
    def __init__(self, fleet, machine):
        self.fleet, self.machine = fleet, machine
        self.name = "n" + machine.ip.rsplit(".", 1)[1]
        self.dir = fleet.top / self.name
        self.config = self.dir / "etc/agent/agent.conf"
        self.config.parent.mkdir(parents=True)
        self.config.write_text(
            f"[node]\nname = {self.name}\ndata_dir = {self.dir}/data\nuser = nobody\n")
        self.idle_links, self.lock = [], threading.Lock()
        self.own = collections.Counter()  # the benchmark's own requests and handshakes

    def run_program(self, command, env=None, stdin=b""):
        p = subprocess.run(list(map(str, command)), input=stdin, capture_output=True, env={
            "PATH": os.environ["PATH"], "HOME": str(self.dir), **(env or {})})
        if p.returncode != 0:
            raise Failure(f"{self.name}: {p.stderr.decode(errors='replace').strip()}")
        return p.stdout.decode()

    def enrol(self, *words):
        return self.run_program(
            self.machine.enter(self.fleet.agent, *words, "--config", self.config))

    def run_cli(self, *words, stdin=b""):
        return self.run_program([self.fleet.agent, *words], {
            "AGENT_ADDR": f"{self.machine.ip}:{PORT}", "AGENT_CA": self.fleet.ca,
            "AGENT_TOKEN": self.fleet.token}, stdin)

    def start(self):
        with open(self.dir / "log", "ab") as log:
            self.process = self.machine.popen(self.fleet.agent, "serve", "--config", self.config,
                                              stdout=log, stderr=log)
        wait_until(f"{self.name} answers", lambda: self.request("GET", "/healthz"), every=0.1)
        self.pid = next(pid for pid in bench.family(self.process.pid)
                        if os.stat(f"/proc/{pid}").st_uid != 0)
        return self

    def stop(self):
        self.process.terminate()
        self.process.wait()

    def take_link(self):
        with self.lock:
            self.own["requests"] += 1
            while self.idle_links:
                link = self.idle_links.pop()
                if link.sock is not None and not patience.is_readable(link.sock):
                    return link
                link.close()
            self.own["handshakes"] += 1
        return http.client.HTTPSConnection(self.machine.ip, PORT, timeout=120,
                                           context=self.fleet.tls)

    def request(self, method, path, body=None, headers=None):
        link = self.take_link()
        try:
            link.request(method, path, body,
                         {"Authorization": "Bearer " + self.fleet.token, **(headers or {})})
            response = link.getresponse()
            data = response.read()
        except (OSError, http.client.HTTPException) as e:
            raise Failure(f"{self.name}: {method} {path}: {e}") from e
        self.idle_links.append(link)
        if response.status >= 300:
            raise Failure(f"{self.name}: {method} {path}: {response.status} {data[:200]!r}")
        return data

    def get(self, path):
        return json.loads(self.request("GET", "/v1/" + path))

    def read_metrics(self):
        lines = self.request("GET", "/metrics").decode().splitlines()
        return collections.Counter({name: float(value) for name, value in (
            line.rsplit(" ", 1) for line in lines if not line.startswith("#"))})

    def push_image(self, name, programs=(), random_bytes=0):
        out = io.BytesIO()
        with tarfile.open(fileobj=out, mode="w") as tar:
            for path in os.path.realpath(shutil.which("busybox")), *programs:
                tar.add(path, "bin/" + os.path.basename(path))
            bench.tiny_image.add(tar, "random", os.urandom(random_bytes))
        self.run_cli("push", "-", name, stdin=out.getvalue())

    def apply_job(self, name, **fields):
        job = {"image": "app:1", "command": ["/bin/busybox", "true"], **fields}
        self.request("PUT", f"/v1/jobs/{name}", json.dumps(job),
                     {"Content-Type": "application/json"})

    def submit_many(self, job, count, key_prefix=None):
        """Submits over raw connections, which costs a fraction of http.client's time."""
        def submit_share(first):
            link = self.take_link()
            link.close()
            link.connect()
            with link.sock as sock, sock.makefile("rb") as reader:
                for i in range(first, count, 16):
                    key = f"Idempotency-Key: {key_prefix}-{i}\r\n" if key_prefix else ""
                    sock.sendall(f"POST /v1/jobs/{job}/runs HTTP/1.1\r\nHost: {self.machine.ip}\r\n"
                                 f"Authorization: Bearer {self.fleet.token}\r\n{key}"
                                 "Content-Length: 0\r\n\r\n".encode())
                    head = b"".join(iter(lambda: reader.readline() or b"\r\n", b"\r\n"))
                    if not head.startswith(b"HTTP/1.1 2"):
                        raise Failure(f"{self.name} refused a submit: {head[:40]!r}")
                    reader.read(int(re.search(rb"(?i)content-length: (\d+)", head)[1]))
        map_in_threads(submit_share, range(16), 16)

    def wait_for_success(self, run, seconds=300):
        def get_end():
            record = self.get(f"runs/{run}")
            return record.get("ended_at") and record
        record = wait_until(f"{run} has ended", get_end, seconds, 0.1)
        if record["state"] != "succeeded":
            raise Failure(f"{run} {record['state']}: {record.get('detail')}")


class Fleet:
    """A cluster that starts with one node, the image app:1 and the job "plain"."""

    def __init__(self, agent, top, network):
        self.agent, self.top, self.network = agent, top, network
        self.first = Node(self, network.add_machine("br0"))
        self.nodes = [self.first]
        made = json.loads(self.first.enrol("init", "-o", "json"))
        self.token, self.join_token = made["admin_token"], made["join_token"]
        self.ca = str(self.first.dir / ".config/agent/contexts/cluster/ca.pem")
        self.tls = ssl.create_default_context(cafile=self.ca)
        self.tls.check_hostname = False
        self.first.start()
        self.wait_until_settled(self.nodes)
        self.first.push_image("app:1")
        self.first.apply_job("plain")

    def wait_until_settled(self, nodes):
        for node in nodes:
            wait_until(f"{node.name} is ready and sees {len(self.nodes)} live members",
                       lambda: node.request("GET", "/readyz") and node.read_metrics()[
                           'agent_members{state="alive"}'] == len(self.nodes))

    def join_node(self, machine):
        node = Node(self, machine)
        node.enrol("join", self.first.machine.ip, "--token", self.join_token)
        return node.start()

    def grow(self, size):
        while (count := min(size - len(self.nodes), JOINS_AT_ONCE)) > 0:
            new = map_in_threads(self.join_node,
                                 [self.network.add_machine("br1") for _ in range(count)])
            self.nodes += new
            self.wait_until_settled(new)
        self.wait_until_settled(self.nodes)


class Meter:
    """What the nodes have used since the meter was made. Its own scrapes lie outside the measured
    time, and the benchmark's requests, handshakes and bytes are subtracted."""

    def __init__(self, fleet):
        self.fleet = fleet
        self.before = self.read_metrics()
        self.before.update(self.read_kernel())

    def read_metrics(self):
        total = collections.Counter()
        nodes = self.fleet.nodes
        for node, metrics in zip(nodes, map_in_threads(Node.read_metrics, nodes)):
            total.update({
                "requests": sum(value for name, value in metrics.items()
                                if name.startswith("agent_http_responses_total")),
                "handshakes": metrics["agent_http_accepted_total"],
                "store_requests": metrics["agent_store_requests_total"],
                "image_bytes " + node.name: metrics["agent_image_download_bytes_total"]})
            total.subtract(node.own)
        return total

    def read_kernel(self):
        nodes, first = self.fleet.nodes, self.fleet.first.pid
        sent = sum(read_traffic(node.pid, "eth0")[1] for node in nodes)
        loop_ns = int(pathlib.Path(f"/proc/{first}/schedstat").read_text().split()[0])
        return {"seconds": time.monotonic(), "kB": (sent - read_traffic("self", "br0")[0]) / 1e3,
                "first_ms": read_cpu_ms(first), "loop_ms": loop_ns / 1e6,
                "all_ms": sum(read_cpu_ms(node.pid) for node in nodes)}

    def read(self, per=1):
        used = collections.Counter(self.read_kernel())
        used.update(self.read_metrics())
        used.subtract(self.before)
        return {name: value / per for name, value in used.items()}
