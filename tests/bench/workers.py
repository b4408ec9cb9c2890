#!/usr/bin/env python3
"""One small handler in four languages as a plain run and in a worker, beside the same files in
podman and behind AWS's emulator; then what a worker costs while it is idle.

    workers.py --agent build/agent [--quick] [--out build/bench/workers.json]

Part of make bench. Needs root. A language or a peer that cannot be had is left out, and the output
says why. README.md has the method.
"""
import argparse
import contextlib
import json
import os
import pathlib
import shutil
import socket
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

import bench
import lab_image
import lambda_images
from lambda_images import Unavailable

HANDLERS = pathlib.Path(__file__).resolve().parent / "handlers"
PAYLOAD = json.dumps({"v": list(range(10))}).encode()
ANSWER = {"sum": 45}
PATH = "PATH=/bin:/usr/bin"
EMULATOR = "aws-lambda-rie"
Times = dict[str, list[float]]


@dataclass
class Language:
    name: str
    layers: list[bytes]
    plain: list[str]
    worker: list[str]


# ---- images ----

def task(*paths: pathlib.Path) -> bytes:
    return lambda_images.layer_of({f"/var/task/{p.name}": p for p in paths})


def python(build: pathlib.Path) -> Language:
    files = task(HANDLERS / "once.py", lambda_images.HANDLERS / "loop.py")
    return Language("python", [lambda_images.python_layer(), files],
                    ["/usr/bin/python3", "/var/task/once.py"],
                    ["/usr/bin/python3", "/var/task/loop.py"])


def nodejs(build: pathlib.Path) -> Language:
    files = task(HANDLERS / "once.js", HANDLERS / "sum.js")
    return Language("node", [lambda_images.node_layer(build), files],
                    ["/bin/node", "/var/task/once.js"],
                    ["/bin/node", "/var/runtime/index.mjs", "sum.handler"])


def cpp(build: pathlib.Path) -> Language:
    program = lambda_images.cpp_handler(build, HANDLERS / "sum.cpp")
    return Language("cpp", [lambda_images.program_layer("/var/task/sum", program)],
                    ["/var/task/sum", "once"], ["/var/task/sum"])


def java(build: pathlib.Path) -> Language:
    """The runtime has the base module alone, and its class archive, as official images have."""
    javac, source = lambda_images.need("javac"), HANDLERS / "Sum.java"
    if not (javac.parents[1] / "jmods").exists():
        raise Unavailable("this JDK has no modules to make a runtime of")

    def make(into: pathlib.Path) -> None:
        lambda_images.run(javac.with_name("jlink"), "--add-modules", "java.base", "--output",
                          into / "jre")
        lambda_images.run(into / "jre/bin/java", "-Xshare:dump")
        lambda_images.run(javac, "-XDstringConcat=inline", "-d", into, source)
    top = lambda_images.cached(build, "java", (lambda_images.run(javac, "--version"),
                                               source.read_text()), make)
    files = {f"/opt/{f.relative_to(top)}": f for f in top.rglob("*") if f.is_file()}
    loaded = lambda_images.libraries(top / "jre/bin/java", top / "jre/lib/server/libjvm.so")
    files.update({f: f for f in loaded if not f.startswith(str(top))})
    command = ["/opt/jre/bin/java", "-XX:+UseSerialGC", "-cp", "/opt", "Sum"]
    return Language("java", [lambda_images.layer_of(files)], [*command, "once"], command)


def languages(build: pathlib.Path) -> Iterator[Language]:
    for make in (python, nodejs, java, cpp):
        try:
            language = make(build)
            language.layers.insert(0, lab_image.base_layer())
            yield language
        except Unavailable as e:
            print(f"{make.__name__} is left out: {e}")


# ---- who is measured ----

class Client:
    """A kept-alive connection that costs little, since it counts in every figure."""

    def __init__(self, address: str) -> None:
        host, port = address.split(":")
        self.address = address
        self.socket = socket.create_connection((host, int(port)), timeout=120)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.file = self.socket.makefile("rb")

    def ask(self, method: str, path: str, body: bytes = b"", more: str = "") -> tuple[dict, bytes]:
        self.socket.sendall(f"{method} {path} HTTP/1.1\r\nHost: {self.address}\r\n{more}"
                            f"Content-Length: {len(body)}\r\n\r\n".encode() + body)
        status = self.file.readline()
        headers = dict(line.decode().lower().rstrip().split(": ", 1)
                       for line in iter(self.file.readline, b"\r\n"))
        if "transfer-encoding" in headers:
            answer = b""
            while size := int(self.file.readline(), 16):
                answer += self.file.read(size + 2)[:-2]
            self.file.readline()
        else:
            answer = self.file.read(int(headers.get("content-length", 0)))
        if not status.startswith(b"HTTP/1.1 2"):
            sys.exit(f"{method} {path}: {status!r} {headers} {answer!r}")
        return headers, answer


class Agent:
    """A node, and what is asked of it."""

    def __init__(self, binary: str, **settings: object) -> None:
        self.node = bench.Node(binary, **{"http.idle_timeout": "1h", **settings})
        self.client = Client(self.node.addr)
        self.last = ""

    def push(self, name: str, layers: list[bytes]) -> None:
        archive = self.node.dir / "image.tar"
        bench.layout(archive, layers, {"Env": [PATH]})
        self.node.cli("push", archive, f"bench/{name}:1", stdout=subprocess.DEVNULL)
        archive.unlink()

    def apply(self, job: str, image: str, command: list[str], **fields: object) -> None:
        document = {"image": f"bench/{image}:1", "command": command, "memory": "256MiB", **fields}
        self.client.ask("PUT", f"/v1/jobs/{job}", json.dumps(document).encode(),
                        "Content-Type: application/json\r\n")

    def call(self, job: str) -> bytes:
        headers, answer = self.client.ask("POST", f"/v1/jobs/{job}/runs", PAYLOAD,
                                          "Prefer: wait=60\r\nAccept: text/plain\r\n")
        self.last = headers["agent-run"].upper()
        return answer

    def get(self, path: str) -> dict:
        return json.loads(self.client.ask("GET", path)[1])

    def workers(self, job: str = "") -> list[dict]:
        return self.get("/v1/workers" + (f"?job={job}" if job else ""))["workers"]

    def end_workers(self, job: str) -> None:
        for worker in self.workers(job):
            self.client.ask("DELETE", f"/v1/workers/{worker['id']}")
        while self.workers(job):
            time.sleep(0.005)

    def close(self) -> None:
        self.client.socket.close()
        self.node.close()


def timed(call: Callable[[], bytes], expected: dict | None = ANSWER) -> float:
    """Milliseconds of a call whose answer is right."""
    began = time.perf_counter()
    answer = call()
    took = (time.perf_counter() - began) * 1000
    if expected and json.loads(answer) != expected:
        sys.exit(f"a wrong answer: {answer!r}")
    return took


def unpacked(language: Language, top: pathlib.Path) -> pathlib.Path:
    root = top / f"root-{language.name}"
    (root / "proc").mkdir(parents=True)
    for layer in language.layers:
        subprocess.run(["tar", "-xf", "-", "-C", root], input=layer, check=True)
    return root


def podman_run(root: pathlib.Path) -> list[str]:
    """The words before the command. The options are those of compare.py."""
    return ["podman", "--root", f"{root}-podman", "--runroot", f"{root}-run", "--runtime", "runc",
            "--storage-driver", "vfs", "--cgroup-manager", "cgroupfs", "run", "--rm", "-i",
            "--network", "none", "--log-driver", "none", "--ulimit", "nofile=1024:1024",
            "--ulimit", "nproc=1024:1024", "--rootfs", f"{root}:O"]


def podman(root: pathlib.Path, command: list[str]) -> Callable[[], bytes]:
    words = [*podman_run(root), *command]
    return lambda: subprocess.run(words, input=PAYLOAD, stdout=subprocess.PIPE, check=True).stdout


@contextlib.contextmanager
def emulator(root: pathlib.Path, command: list[str]) -> Iterator[Callable[[], bytes]]:
    """The emulator starts the worker's command in the image's files, without a sandbox. It is the
    first process of a name space, so that the worker and /proc go with it."""
    address = f"127.0.0.1:{bench.free_port()}"
    process = subprocess.Popen(
        ["unshare", "--pid", "--fork", "--kill-child", f"--mount-proc={root}/proc",
         shutil.which(EMULATOR), "--runtime-interface-emulator-address", address,
         "--runtime-api-address", f"127.0.0.1:{bench.free_port()}", shutil.which("chroot"), root,
         *command], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
        env={"PATH": os.environ["PATH"]})
    try:
        for left in range(500, -1, -1):
            try:
                client = Client(address)
                break
            except ConnectionRefusedError:
                if left == 0:
                    sys.exit(f"{EMULATOR} does not listen")
                time.sleep(0.01)
        path = "/2015-03-31/functions/function/invocations"
        yield lambda: client.ask("POST", path, PAYLOAD)[1]
    finally:
        process.kill()
        process.wait()


# ---- the measurements ----

def measure(agent: Agent, language: Language, rounds: int) -> dict[str, float]:
    """Medians in milliseconds. The methods take turns, so that a neighbour's noise hits all."""
    plain, warm, new = (f"{language.name}-{kind}" for kind in ("plain", "warm", "new"))
    agent.push(language.name, language.layers)
    agent.apply(plain, language.name, language.plain)
    for job in (warm, new):
        agent.apply(job, language.name, language.worker, worker="lambda")
    root = unpacked(language, agent.node.dir)
    took: Times = {}

    def note(name: str, ms: float) -> None:
        took.setdefault(name, []).append(ms)
    with contextlib.ExitStack() as stack:
        hot = {"worker": lambda: agent.call(warm)}
        if shutil.which(EMULATOR):
            hot["emulator"] = stack.enter_context(emulator(root, language.worker))
        cold = {"plain": lambda: agent.call(plain), "first": lambda: agent.call(new)}
        if shutil.which("podman") and shutil.which("runc"):
            cold["podman"] = podman(root, language.plain)
        for call in [*cold.values(), *list(hot.values()) * 8 * rounds]:
            call()  # what is made or compiled once does not count
        for _ in range(rounds):
            agent.end_workers(new)
            for name, call in cold.items():
                time.sleep(0.05)  # the node prepares its next sandbox
                note(name, timed(call))
            note("init", agent.workers(new)[0]["init_seconds"] * 1000)
            os.sync()  # or each durable run waits for what podman and the images have written
            for name, call in list(hot.items()) * 30:
                time.sleep(0.003)
                note(name, timed(call))
                if name == "worker":
                    note("hand_out", agent.get(f"/v1/runs/{agent.last}")["run_seconds"] * 1000)
    agent.end_workers(new)
    return {name: statistics.median(each) for name, each in took.items()}


def print_languages(rows: dict[str, dict[str, float]]) -> None:
    def line(title: str, figure: Callable[[dict], float], unit: str = "") -> None:
        with contextlib.suppress(KeyError):
            print(f"{title:<42}" + "".join(f"{figure(r):>9.2f}{unit:<2}" for r in rows.values()))
    print(f"\n{'submit to result, medians in ms':<42}" + "".join(f"{n:>9}  " for n in rows))
    for title, name in (("podman run", "podman"), ("a plain run", "plain"),
                        ("a new worker's first result", "first"), ("  of that its init", "init"),
                        ("a warm worker", "worker"), ("  of that hand-out to answer", "hand_out"),
                        ("AWS's emulator, warm, not durable", "emulator")):
        line(title, lambda r, name=name: r[name])
    for title, a, b in (("podman to warm worker", "podman", "worker"),
                        ("plain run to warm worker", "plain", "worker"),
                        ("first result to plain run (goal: 1.05)", "first", "plain"),
                        ("warm worker to emulator", "worker", "emulator")):
        line(title, lambda r, a=a, b=b: r[a] / r[b], " x")
    for program in ("podman", EMULATOR):
        if not shutil.which(program):
            print(f"{program} is left out: it is not on PATH")


def number(path: str, *names: str) -> int:
    """The sum of these lines of a file of /proc."""
    lines = (line.split() for line in pathlib.Path(path).read_text().splitlines())
    return sum(int(words[1]) for words in lines if words[0].rstrip(":") in names)


def cpu_ns(pids: list[int]) -> int:
    """With the children that they have waited for: a worker may end between two readings."""
    total = 0
    for pid in pids:
        with contextlib.suppress(OSError):
            total += sum(int(f.read_text().split()[0])
                         for f in pathlib.Path(f"/proc/{pid}/task").glob("*/schedstat"))
            stat = pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
            total += (int(stat[13]) + int(stat[14])) * 1_000_000_000 // os.sysconf("SC_CLK_TCK")
    return total


def idle_state(agent: Agent, seconds: float) -> dict[str, float]:
    """KiB of the agent process and of the machine's kernel; the share of a core that the node's
    processes use, with all in its sandboxes."""
    time.sleep(1)
    pids = bench.family(agent.node.process.pid)
    before = cpu_ns(pids)
    time.sleep(seconds)
    share = (cpu_ns(pids) - before) / 1e9 / seconds
    nobody = next(p for p in pids if pathlib.Path(f"/proc/{p}/status").read_text().count(
        "Uid:\t65534\t"))
    return {"agent_kib": number(f"/proc/{nobody}/status", "RssAnon"), "cpu_share": share,
            "kernel_kib": number("/proc/meminfo", "SUnreclaim", "KernelStack", "PageTables",
                                 "Percpu")}


def idle_cost(binary: str, language: Language, quick: bool) -> dict[str, float]:
    """What each further idle worker adds. The jobs have had a run before, so that what the node
    keeps of a job does not count."""
    count, seconds = (16, 1) if quick else (64, 10)
    agent = Agent(binary, **{"sandbox.idle_workers": count, "sandbox.prepared": "none"})
    try:
        agent.push(language.name, language.layers)
        jobs = [f"idle-{n}" for n in range(count)]
        for job in jobs:
            agent.apply(job, language.name, language.worker, worker="lambda", memory="32MiB")
            agent.call(job)
            agent.end_workers(job)
        without = idle_state(agent, seconds)
        for job in jobs:
            agent.call(job)
        beside = idle_state(agent, seconds)
        cost = {k: (beside[k] - without[k]) / len(agent.workers()) for k in beside}
    finally:
        agent.close()
    print(f"{f'each of {count} idle workers':<42}agent {cost['agent_kib']:.0f} KiB (goal: 64), "
          f"kernel {cost['kernel_kib']:.0f} KiB (400), {cost['cpu_share']:.4%} of a core")
    return cost


def room(binary: str, language: Language, rounds: int) -> dict[str, float]:
    """A plain `true` whose memory is free, and one for which an idle worker has to yield."""
    agent = Agent(binary, **{"node.memory": "300MiB", "sandbox.prepared": "none"})
    took: Times = {"empty": [], "behind": []}
    try:
        agent.push(language.name, language.layers)
        for n in range(rounds):  # new jobs: the node would learn how little these need
            agent.apply(f"true-{n}", language.name, ["true"])
            agent.apply(f"idle-{n}", language.name, language.worker, worker="lambda")
            agent.call(f"true-{n}")
            for name in took:
                if name == "behind":
                    agent.call(f"idle-{n}")
                time.sleep(0.05)
                took[name].append(timed(lambda n=n: agent.call(f"true-{n}"), None))
            if any(w["state"] == "idle" for w in agent.workers()):
                sys.exit("the idle worker did not have to yield")
    finally:
        agent.close()
    ms = {name: statistics.median(each) for name, each in took.items()}
    print(f"{'a run that needs the room of a worker':<42}{ms['behind']:.1f} ms, in an empty slot "
          f"{ms['empty']:.1f} (goal: 20 more)")
    return ms


def after_idling(agent: Agent, names: list[str], seconds: int) -> dict[str, dict[str, float]]:
    """The median before the wait and one payload after it, for each language. Each follows a
    `true`, so that the node itself is awake."""
    def each() -> list[float]:
        took = []
        for name in names:
            agent.call("true")
            time.sleep(0.003)
            took.append(timed(lambda name=name: agent.call(f"{name}-warm")))
        return took
    os.sync()
    before = [statistics.median(took) for took in zip(*(each() for _ in range(9)))]
    time.sleep(seconds)
    rows = {n: {"before": a, "after": b} for n, a, b in zip(names, before, each())}
    print(f"{f'after {seconds} s idle, to before (goal: 2)':<42}" + "".join(
        f"{r['after'] / r['before']:>9.2f} x" for r in rows.values()))
    return rows


def bench_workers(binary: str, quick: bool) -> dict:
    found = list(languages(pathlib.Path(binary).parent))
    agent = Agent(binary)
    try:
        agent.push("busybox", [lab_image.base_layer()])
        agent.apply("true", "busybox", ["true"])
        rows = {each.name: measure(agent, each, 3 if quick else 25) for each in found}
        print_languages(rows)
        result = {"languages": rows,
                  "after_idling": after_idling(agent, list(rows), 2 if quick else 240)}
    finally:
        agent.close()
    result["idle"] = idle_cost(binary, found[0], quick)
    result["room"] = room(binary, found[0], 3 if quick else 15)
    return result


def main() -> None:
    p = argparse.ArgumentParser()
    p.add_argument("--agent", required=True)
    p.add_argument("--quick", action="store_true")
    p.add_argument("--out")
    args = p.parse_args()
    result = bench_workers(args.agent, args.quick)
    if args.out:
        pathlib.Path(args.out).write_text(json.dumps(result, indent=1) + "\n")


if __name__ == "__main__":
    main()
