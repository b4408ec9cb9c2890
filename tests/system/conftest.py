"""What the system tests share: nodes of the real binary, started on free loopback ports with a data
directory of their own.

    node         a fresh node for one test
    shared_node  one node for all tests that only use it
    image        "lab/busybox:1", pushed to shared_node
    image_tar    the same image as a `docker save` archive
    make_node    make_node(**settings): more nodes, or nodes with settings; section.key is written
                 section__key
    node_with_image  the same, with IMAGE
    make_cluster make_cluster(names=("alpha", "beta", "gamma"), **settings): a cluster that has
                 formed, with IMAGE on every node (cluster.py)
    nodejs       skips the test unless Node.js is there, and new enough
    node_modules the folder with the npm packages of tests/package.json
"""
import contextlib
import gc
import http.client
import itertools
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time

import pytest

import parts
import sanitizers

TOP = pathlib.Path(__file__).resolve().parents[2]
sys.path.insert(0, str(TOP / "tests" / "lib"))
import cgroups  # noqa: E402
import npm_packages  # noqa: E402
import patience  # noqa: E402
import tiny_image  # noqa: E402
from sandbox_client import group_name  # noqa: E402

AGENT = os.environ.get("AGENT", str(TOP / "build" / "agent"))
SAN = os.environ.get("SAN")  # "address" or "thread": the agent process of AGENT has this sanitizer
BUILD = pathlib.Path(AGENT).resolve().parents[2 if SAN else 0]  # has the drivers and probes
IMAGE = "lab/busybox:1"
PREFIX = f"agent-test-{os.getpid()}-"  # of this session: another one may run beside it
# A shell that starts the tests in the background ignores these, and children would inherit that.
for _sig in (signal.SIGINT, signal.SIGQUIT):
    if signal.getsignal(_sig) == signal.SIG_IGN:
        signal.signal(_sig, signal.SIG_DFL)
gc.set_threshold(20000)  # with the default, a quarter of collecting the tests is garbage collection
ENDED = ("succeeded", "failed", "timed_out", "cancelled", "lost")
# sudo sets the hard limit to 0, and in some containers not even root may raise a limit.
CORE_LIMIT_STAYS_0 = subprocess.run(["prlimit", "--core=1", "true"],
                                    stderr=subprocess.DEVNULL).returncode != 0


def own_ports(count=500):
    """Ports below those that the kernel gives to clients, and none that other tests beside these
    take, be they workers of pytest-xdist or of another checkout: a node that is down keeps its
    own."""
    for first in range(10000, 32000, count):
        claim = socket.socket(socket.AF_UNIX)
        try:
            claim.bind(f"\0agent-tests-{first}")
            return claim, itertools.cycle(range(first, first + count))
        except OSError:
            claim.close()
    raise RuntimeError("too many tests run side by side")


_claim, _ports = own_ports()  # held as long as this process lives


def free_port():
    """A port of 127.0.0.1 that is free for TCP and UDP."""
    for port in _ports:
        with socket.socket() as s, socket.socket(type=socket.SOCK_DGRAM) as d:
            s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                s.bind(("127.0.0.1", port))
                d.bind(("127.0.0.1", port))
                return port
            except OSError:
                continue
    raise AssertionError("unreachable")


def wait_until(sentence, holds, seconds=20, every=0.02):
    """Calls `holds` until it is true; its value. Fails with the sentence after the time, which is
    longer on a busy machine. A long wait asks less often, down to ten times a second."""
    began, end = time.monotonic(), patience.clock() + seconds
    while True:
        value = holds()
        if value:
            return value
        assert patience.clock() < end, f"not within {seconds} s: {sentence}"
        time.sleep(max(every, min((time.monotonic() - began) / 20, 5 * every, 0.1)))


def wait_for(what, seconds=20, every=0.02):
    """The same for a function that says in its first line what is awaited."""
    return wait_until(what.__doc__ or what.__name__, what, seconds, every)


class Node:
    """One `agent serve`. The object survives stop(), kill() and another start(): same data, same
    ports. namespace: a netlab.Namespace that it and its clients run in; http() does not reach
    there."""

    binary = AGENT  # a test may give a node another one, from its next start on

    def __init__(self, namespace=None, **settings):
        self.namespace = namespace
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix=PREFIX))
        self.dir.chmod(0o711)
        self.data = self.dir / "data"
        self.log_path = self.dir / "log"
        self.ip, self.port = "127.0.0.1", free_port()
        self.addr = f"{self.ip}:{self.port}"
        self.settings = {
            "node.data_dir": self.data,
            "node.user": "nobody",
            "http.listen": self.addr,
            "gossip.listen": f"127.0.0.1:{free_port()}",
        }
        self.settings.update({k.replace("__", "."): v for k, v in settings.items()})
        self.process = None

    # -- the daemon

    def start(self, wait=True, env=None):
        args = self.inside(self.binary, "serve", *(f"--{k}={v}" for k, v in self.settings.items()))
        with open(self.log_path, "ab") as log:
            self.process = patience.Process(args, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                                            env={**os.environ, **(env or {})})
        if wait:
            self.wait_ready()
        return self

    def inside(self, *command):
        return self.namespace.enter(*command) if self.namespace else command

    def is_alone(self):
        """Has gossip found no member, or not yet? A test that goes on to stop the other nodes has
        to wait for /readyz by itself."""
        r = self.http("GET", "/v1/members")
        return r.status != 200 or sum(m["state"] == "alive" for m in r.json()["members"]) == 1

    def wait_ready(self, seconds=20):
        def ready():
            """the node is ready"""
            assert self.process.poll() is None, \
                f"agent serve ended with {self.process.returncode}:\n{self.log()}"
            if self.namespace:
                p = self.cli("status", "-o", "json", check=False)  # it answers while it starts
                return p.returncode == 0 and json.loads(p.stdout)["nodes"][0]["state"] != "starting"
            try:
                r = self.http("GET", "/readyz", timeout=2)
                # It serves already; a test that needs its cluster waits for that by itself.
                return r.status == 200 or r.json()["code"] in ("not_joined", "unfit") or \
                    (re.search(b"it waits for|as a minority", r.body) and self.is_alone())
            except OSError:
                return False
        try:
            wait_for(ready, seconds)
        except AssertionError as e:
            raise AssertionError(f"{e}\n{self.log()}") from e

    def stop(self, seconds=30):
        """SIGTERM; the exit status."""
        self.process.terminate()
        return self.process.wait(seconds)

    def kill(self):
        """SIGKILL to the launcher."""
        self.process.kill()
        self.process.wait(10)

    def reload(self):
        self.process.send_signal(signal.SIGHUP)

    def agent_pid(self):
        """The unprivileged process: the launcher's child that runs as node.user, or None."""
        uid = int(subprocess.check_output(["id", "-u", str(self.settings["node.user"])]))
        for pid in children(self.process.pid):
            status = proc_status(pid)
            if status.get("Uid", "").split()[:1] == [str(uid)]:
                return pid
        return None

    def log(self):
        return self.log_path.read_text(errors="replace") if self.log_path.exists() else ""

    def close(self):
        if self.process and self.process.poll() is None:
            self.process.terminate()
            try:
                self.process.wait(20)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait(10)
        if self.process and self.process.returncode < 0:
            cgroups.remove_groups(cgroups.find_groups(group_name(self.data, self.data / "lock")))
        log = self.log()
        if "PYTEST_CURRENT_TEST" in os.environ:  # pytest shows this if the test has failed
            print(f"--- the end of the log of {self.addr}", *log.splitlines()[-12:], sep="\n")
        for left in range(40, -1, -1):  # an errand that is just being ended may still make a file
            try:
                shutil.rmtree(self.dir)
                break
            except OSError:
                if left == 0:
                    raise
                time.sleep(0.05)
        # The agent process's system call filter has let everything through that it needs.
        assert "filter refused" not in log, log[-4000:]
        # The launcher starts a crashed agent again, so a test may not notice the crash itself.
        crash = re.search(r"the agent process ended \(signal (4|6|7|8|11)\)", log)
        assert crash is None, log[max(crash.start() - 4000, 0):crash.end()]
        # A sanitizer writes here when it cannot write to the file that sanitizers.py names.
        report = re.search(r"\w+Sanitizer: |: runtime error: ", log)
        assert report is None, log[max(report.start() - 200, 0):][:20000]

    # -- the client and the API

    def cli(self, *args, stdin=b"", check=True, timeout=None, env=None):
        """Runs a client command; its CompletedProcess with bytes."""
        p = subprocess.run(self.inside(AGENT, *map(str, args)), input=stdin, capture_output=True,
                           timeout=timeout,
                           env={**os.environ, "AGENT_ADDR": self.addr, **(env or {})})
        if check:
            assert p.returncode == 0, f"agent {args}: exit {p.returncode}\n" \
                f"{p.stdout[-2000:]!r}\n{p.stderr[-2000:]!r}\n{self.log()[-4000:]}"
        return p

    def http(self, method, path, body=None, headers=None, timeout=120, tls=None):
        """One request on a connection of its own. The answer has .status, .headers, .body and
        .json(). tls: an ssl.SSLContext, for a node that speaks TLS."""
        c = http.client.HTTPSConnection(self.ip, self.port, timeout=timeout, context=tls) if tls \
            else http.client.HTTPConnection(self.ip, self.port, timeout=timeout)
        try:
            if isinstance(body, (dict, list)):
                body = json.dumps(body)
                headers = {"Content-Type": "application/json", **(headers or {})}
            c.request(method, path, body=body, headers=headers or {})
            r = c.getresponse()
            r.body = r.read()
            r.json = lambda: json.loads(r.body)
            return r
        finally:
            c.close()

    def raw(self, data, timeout=10):
        """Sends bytes as they are; all that comes back until the node closes or falls silent."""
        out = b""
        with socket.create_connection((self.ip, self.port), timeout=timeout) as s:
            s.sendall(data)
            try:
                while chunk := s.recv(65536):
                    out += chunk
            except (TimeoutError, ConnectionResetError):
                pass
        return out

    def submit(self, *args, stdin=b""):
        """Starts a run by the client; its id."""
        return json.loads(self.cli("submit", "-o", "json", *args, stdin=stdin).stdout)["id"]

    def run(self, run_id):
        r = self.http("GET", f"/v1/runs/{run_id}")
        assert r.status == 200, r.body
        return r.json()

    def wait_run(self, run_id, seconds=60):
        """Waits for the end of a run; its record."""
        def ended():
            """the run has ended"""
            record = self.run(run_id)
            return record if record["state"] in ENDED else None
        return wait_for(ended, seconds)


def children(pid):
    try:
        text = pathlib.Path(f"/proc/{pid}/task/{pid}/children").read_text()
    except OSError:
        return []
    return [int(x) for x in text.split()]


def open_files(pid):
    """{descriptor: target} of a live process, without those that it closes meanwhile."""
    files = {}
    for fd in os.listdir(f"/proc/{pid}/fd"):
        try:
            files[int(fd)] = os.readlink(f"/proc/{pid}/fd/{fd}")
        except FileNotFoundError:
            continue
    return files


def proc_status(pid):
    """/proc/PID/status as a dict; empty when the process is gone."""
    try:
        lines = pathlib.Path(f"/proc/{pid}/status").read_text().splitlines()
    except OSError:
        return {}
    return {k: v.strip() for k, v in (line.split(":", 1) for line in lines)}


def let_in(directory):
    """Nodes read files of tests without being root: every directory down to these lets them."""
    for d in (directory, *directory.parents):
        if str(d).startswith("/tmp/") and d.owner() == "root":
            d.chmod(d.stat().st_mode | 0o055)
    return directory


def pytest_addoption(parser):
    parser.addoption("--part", choices=parts.NAMES, help="only that part (parts.py)")


def pytest_ignore_collect(collection_path, config):
    """Other files than the core's may import what make check does not install."""
    if config.option.part == "core" and collection_path.is_file():
        return not parts.has_core_test(collection_path)
    return None


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config, items):
    items[:] = parts.choose_tests(items, config.option.part)


def pytest_configure(config):
    """Each session has its temporary files to itself: pytest closes the directory that its sessions
    share whenever one begins, whoever still reads there."""
    if config.option.basetemp is None:  # pytest-xdist's workers have one inside this one
        config.option.basetemp = config.own_temp = tempfile.mkdtemp(prefix="agent-pytest-")
    if SAN:
        config.pluginmanager.register(sanitizers.Reports())


def pytest_unconfigure(config):
    if hasattr(config, "own_temp"):
        shutil.rmtree(config.own_temp, ignore_errors=True)


@pytest.fixture
def tmp_path(tmp_path):
    return let_in(tmp_path)


def pytest_runtest_setup(item):
    if time.time() > float(os.environ.get("BEGIN_UNTIL", "inf")):
        pytest.skip("make quick has no time left for it")
    if SAN and (mark := item.get_closest_marker("not_sanitized")):
        pytest.skip(f"not with a sanitizer: {mark.args[0]}")
    if item.get_closest_marker("speed"):
        item.user_properties.append(("speed", True))  # tests/check/second_try.py reads it


@pytest.fixture(autouse=True)
def choose_clock(request, monkeypatch):
    """The nodes that a test marked fast_clock starts have the clock of fast_clock.c."""
    if request.node.get_closest_marker("fast_clock") and not SAN and "REAL_CLOCK" not in os.environ:
        mark, copy = b"fast clock from\0", request.getfixturevalue("tmp_path") / "agent"
        before, after = (BUILD / "fast" / "agent").read_bytes().split(mark + bytes(8))
        copy.write_bytes(before + mark + int(time.time()).to_bytes(8, sys.byteorder) + after)
        copy.chmod(0o755)
        monkeypatch.setattr(Node, "binary", str(copy))


@pytest.fixture(scope="session", autouse=True)
def needs_root():
    if os.geteuid() != 0:
        pytest.skip("the daemon needs root")


@pytest.fixture
def make_node():
    nodes = []

    def make(start=True, **settings):
        node = Node(**settings)
        nodes.append(node)
        return node.start() if start else node

    yield make
    for node in nodes:
        node.close()


@pytest.fixture
def node(make_node):
    return make_node()


@pytest.fixture(scope="module")
def shared_node():
    """No node serves two files: which files a worker gets differs from run to run."""
    node = Node().start()
    yield node
    node.close()


@pytest.fixture(scope="session")
def image_tar(tmp_path_factory):
    path = tmp_path_factory.mktemp("image") / "busybox.tar"
    tiny_image.write_docker_save(str(path), IMAGE)
    return path


@pytest.fixture
def node_with_image(make_node, image_tar):
    def make(**settings):
        node = make_node(**settings)
        node.cli("push", image_tar)
        return node
    return make


@pytest.fixture
def make_cluster(image_tar):
    from cluster import NAMES, Cluster  # which imports this module
    with contextlib.ExitStack() as made:
        def make(names=NAMES, base=None, **settings):
            c = made.enter_context(contextlib.closing(Cluster(names, base or {}, **settings)))
            return c.ready(image_tar, names)
        yield make


@pytest.fixture(scope="module")
def image(shared_node, image_tar):
    shared_node.cli("push", image_tar)
    return IMAGE


@pytest.fixture(scope="session")
def nodejs():
    try:
        npm_packages.find_node()
    except npm_packages.Unavailable as e:
        pytest.skip(str(e))


@pytest.fixture(scope="session")
def node_modules():
    try:
        return npm_packages.node_modules()
    except npm_packages.Unavailable as e:
        pytest.skip(str(e))


@pytest.fixture(scope="session", autouse=True)
def nothing_left():
    """After all tests: no mount and no process of a test's node."""
    yield
    assert PREFIX not in pathlib.Path("/proc/self/mountinfo").read_text()
    left = []
    for d in pathlib.Path("/proc").glob("[0-9]*"):
        try:
            command = (d / "cmdline").read_bytes()
        except OSError:
            continue
        if PREFIX.encode() in command and d.name != str(os.getpid()):
            left.append(command.replace(b"\0", b" "))
    assert not left, left
