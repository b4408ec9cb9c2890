#!/usr/bin/env python3
"""The same three jobs in the agent, Nomad, Slurm and `podman run`, from submit to checked result.

    peers.py --agent build/agent [--quick] [--only NAME] [--out build/bench/peers.json]

Part of make bench. Needs root. NOMAD names Nomad's program if it is not on PATH, and SLURM a folder
into which Slurm's packages were unpacked if they are not installed. A peer that is not there is
left out, and the output says how to get it. README.md has the method.
"""
import argparse
import base64
import contextlib
import ctypes
import functools
import hashlib
import json
import os
import pathlib
import re
import shlex
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import urllib.parse
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import bench
import compare
import lab_image
import lambda_images
import workers

AT_ONCE = min(8 * os.cpu_count(), 64)  # Nomad takes 100 connections from one address
BUSYBOX = "/bin/busybox"
JOBS = {"noop": [BUSYBOX, "true"],
        "python": ["/usr/bin/python3", "-IS", "-c", (workers.HANDLERS / "once.py").read_text()],
        "digest": [BUSYBOX, "sha256sum"]}
NOMAD_ADDRESS = "127.0.0.1:4646"
SLURM_PACKAGES = "slurmctld slurmd slurm-client slurm-wlm-basic-plugins"
SLURM = pathlib.Path(os.environ.get("SLURM") or "/").absolute()


@dataclass
class System:
    name: str
    # Runs a job with a payload, makes sure that it succeeded, and returns what it printed.
    call: Callable[[str, bytes], bytes]
    # Does that for many payloads, if the system has a faster way than a call for each.
    many: Callable[[str, list[bytes]], list[bytes]] | None = None


# ---- the measurement ----

def case(job: str, n: int) -> tuple[bytes, bytes]:
    """The payload of a job's nth run and the right answer, which no other payload has."""
    if job == "python":
        return json.dumps({"v": [n, 1, 2]}).encode(), b'{"sum": %d}' % (n + 3)
    if job == "digest":
        payload = b"%07d\n" % n * 128
        return payload, hashlib.sha256(payload).hexdigest().encode() + b"  -\n"
    return b"", b""


def check(job: str, n: int, answer: bytes) -> None:
    if answer != case(job, n)[1]:
        sys.exit(f"run {n} of {job} answered {answer!r}, not {case(job, n)[1]!r}")


def single_ms(system: System, job: str, n: int) -> float:
    began = time.perf_counter()
    check(job, n, system.call(job, case(job, n)[0]))
    return (time.perf_counter() - began) * 1000


def pipeline(system: System, count: int) -> None:
    payloads = [case("digest", n)[0] for n in range(count)]
    if system.many:
        answers = system.many("digest", payloads)
    else:
        with ThreadPoolExecutor(AT_ONCE) as pool:
            answers = list(pool.map(lambda payload: system.call("digest", payload), payloads))
    for n in range(count):
        check("digest", n, answers[n])


def cpu_below(top: int) -> float:
    """Processor seconds of a process and all its descendants, the dead ones too."""
    children: dict[int, list[int]] = {}
    ticks = {}
    for path in pathlib.Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            fields = (path / "stat").read_text().rsplit(")", 1)[1].split()
            children.setdefault(int(fields[1]), []).append(int(path.name))
            ticks[int(path.name)] = sum(map(int, fields[11:15]))
    family = [top]
    for pid in family:
        family += children.get(pid, [])
    return sum(ticks[pid] for pid in family) / os.sysconf("SC_CLK_TCK")


def measure(system: System, quick: bool) -> dict:
    rounds, payloads = (9, 100) if quick else (51, 1000)
    row = {"name": system.name, "payloads": payloads, "load": os.getloadavg()[0]}
    for job in JOBS:
        single_ms(system, job, 0)  # what is done once
    for job in "noop", "python":
        row[f"{job}_ms"] = statistics.median(single_ms(system, job, n) for n in range(rounds))
    before, began = cpu_below(os.getppid()), time.monotonic()
    pipeline(system, payloads)
    row["pipeline_s"] = time.monotonic() - began
    row["cpu_ms_each"] = (cpu_below(os.getppid()) - before) * 1000 / payloads
    return row


def connections(address: str) -> Callable[[], workers.Client]:
    """Gives each thread its own kept-alive connection."""
    own = threading.local()

    def connection() -> workers.Client:
        if not hasattr(own, "client"):
            own.client = workers.Client(address)
        return own.client
    return connection


def piped(command: list[str], payload: bytes = b"", env: dict | None = None) -> bytes:
    p = subprocess.run(command, input=payload, capture_output=True, env=env)
    if p.returncode != 0:
        sys.exit(f"{command[0]} ended with {p.returncode}: {p.stderr.decode(errors='replace')}")
    return p.stdout


def wait_until(what: str, ready: Callable[[], object], *daemons: subprocess.Popen) -> None:
    deadline = time.monotonic() + 120
    while not ready():
        if time.monotonic() > deadline or any(d.poll() is not None for d in daemons):
            sys.exit(f"waited in vain for {what}")
        time.sleep(0.05)


def daemon(top: pathlib.Path, command: list, env: dict) -> subprocess.Popen:
    """It ends with the namespace."""
    with open(top / "log", "ab") as log:
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=env,
                                cwd=top)


# ---- the agent and podman ----

def image() -> workers.Language:
    return workers.Language("peers", [lab_image.base_layer(), lambda_images.python_layer()], [], [])


@contextlib.contextmanager
def agent(args: argparse.Namespace) -> Iterator[System]:
    with contextlib.closing(workers.Agent(args.agent, **{"node.slots": AT_ONCE})) as ours:
        ours.push("peers", image().layers)
        for job, command in JOBS.items():
            ours.apply(job, "peers", command, memory="32MiB")
        connection = connections(ours.node.addr)

        def call(job: str, payload: bytes) -> bytes:
            headers, answer = connection().ask("POST", f"/v1/jobs/{job}/runs", payload,
                                               "Prefer: wait=60\r\nAccept: text/plain\r\n")
            if headers.get("agent-state") != "succeeded":
                sys.exit(f"a run of {job} did not succeed: {headers}")
            return answer
        yield System("agent", call)


@contextlib.contextmanager
def podman(args: argparse.Namespace) -> Iterator[System]:
    words = workers.podman_run(workers.unpacked(image(), args.dir))
    version = piped(["podman", "--version"]).split()[-1].decode()
    ctypes.CDLL(None).prctl(compare.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)  # conmon's time counts
    yield System(f"podman {version}", lambda job, payload: piped([*words, *JOBS[job]], payload))
    with contextlib.suppress(ChildProcessError):
        while True:
            os.wait()


# ---- Nomad ----

def nomad_program() -> str | None:
    found = shutil.which(os.environ.get("NOMAD") or "nomad")
    return found and os.path.abspath(found)


def nomad_settings(top: pathlib.Path) -> dict:
    """One server with its client. It looks for nothing outside itself, has room for all runs at
    once, and removes none of them while it is timed."""
    return {
        "data_dir": str(top / "data"), "bind_addr": "127.0.0.1", "log_level": "ERROR",
        "advertise": dict.fromkeys(("http", "rpc", "serf"), "127.0.0.1"),
        "disable_update_check": True, "disable_anonymous_signature": True,
        "consul": dict.fromkeys(("auto_advertise", "server_auto_join", "client_auto_join"), False),
        "vault": {"enabled": False},
        "server": {"enabled": True, "bootstrap_expect": 1},
        "client": {"enabled": True, "network_interface": "lo", "cpu_total_compute": 100000,
                   "gc_max_allocs": 100000, "gc_disk_usage_threshold": 100,
                   "gc_inode_usage_threshold": 100,
                   "options": {"driver.allowlist": "raw_exec", "fingerprint.denylist":
                               "env_aws,env_gce,env_azure,env_digitalocean,consul,vault"}},
        "plugin": {"raw_exec": {"config": {"enabled": True, "no_cgroups": True}}}}


def nomad_job(job: str) -> dict:
    """Nomad hands a payload over as a file, so a shell makes that stdin. The no-op goes without
    the shell and, in versions that allow it, without the process that collects output."""
    task = {"Name": "task", "Driver": "raw_exec", "Resources": {"CPU": 10, "MemoryMB": 32},
            "LogConfig": {"MaxFiles": 1, "MaxFileSizeMB": 1, "Disabled": job == "noop"}}
    command = JOBS[job]
    if job != "noop":
        task["DispatchPayload"] = {"File": "payload"}
        command = [BUSYBOX, "sh", "-c", f"exec {shlex.join(command)} < local/payload"]
    task["Config"] = {"command": command[0], "args": command[1:]}
    return {"ID": job, "Type": "batch", "Datacenters": ["dc1"],
            "ParameterizedJob": {"Payload": "optional"},
            "TaskGroups": [{"Name": "group", "Tasks": [task], "EphemeralDisk": {"SizeMB": 10},
                            "RestartPolicy": {"Attempts": 0, "Mode": "fail"},
                            "ReschedulePolicy": {"Attempts": 0, "Unlimited": False}}]}


def nomad_run(client: workers.Client, job: str, payload: bytes) -> bytes:
    """A blocking query returns as soon as the server knows of a change."""
    body = json.dumps({"Payload": base64.b64encode(payload).decode()}).encode()
    made = json.loads(client.ask("POST", f"/v1/job/{job}/dispatch", body)[1])
    path = f"/v1/job/{urllib.parse.quote(made['DispatchedJobID'], safe='')}/allocations"
    index, deadline = made["JobCreateIndex"], time.monotonic() + 120
    while time.monotonic() < deadline:
        headers, answer = client.ask("GET", f"{path}?index={index}&wait=10s")
        index = headers["x-nomad-index"]
        for run in json.loads(answer):
            if run["ClientStatus"] == "complete":
                output = f"/v1/client/fs/cat/{run['ID']}?path=alloc/logs/task.stdout.0"
                return b"" if job == "noop" else client.ask("GET", output)[1]
            if run["ClientStatus"] not in ("pending", "running"):
                sys.exit(f"a run of {job} did not succeed: {run['TaskStates']}")
    sys.exit(f"a run of {job} did not end")


def nomad_ready() -> bool:
    with contextlib.suppress(OSError, SystemExit):  # it answers 500 until it has a leader
        nodes = json.loads(workers.Client(NOMAD_ADDRESS).ask("GET", "/v1/nodes")[1])
        return any(node["Status"] == "ready" for node in nodes)
    return False


@contextlib.contextmanager
def nomad(args: argparse.Namespace) -> Iterator[System]:
    env = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "TMPDIR": str(args.dir),
           "CHECKPOINT_DISABLE": "1"}
    said = piped([nomad_program(), "version"], env=env).decode()
    version = re.search(r"v(\d+)\.(\d+)\.\d+", said)
    if not version or (int(version[1]), int(version[2])) > (1, 6):
        raise workers.Unavailable(f"only versions up to 1.6 are open source. {NOMAD_HINT}")
    settings = args.dir / "nomad.json"
    settings.write_text(json.dumps(nomad_settings(args.dir)))
    wait_until("Nomad's node", nomad_ready,
               daemon(args.dir, [nomad_program(), "agent", "-config", settings], env))
    connection = connections(NOMAD_ADDRESS)
    for job in JOBS:
        connection().ask("POST", "/v1/jobs", json.dumps({"Job": nomad_job(job)}).encode())
    yield System(f"Nomad {version[0][1:]}",
                 lambda job, payload: nomad_run(connection(), job, payload))


# ---- Slurm ----

def slurm_settings(top: pathlib.Path, plugins: pathlib.Path) -> str:
    """Without authentication, accounting and cgroups. The node claims more processors than runs are
    in flight, so that no job waits for the scheduler's next round."""
    return f"""
ClusterName=bench
SlurmctldHost=localhost(127.0.0.1)
SlurmUser=root
AuthType=auth/none
CredType=cred/none
PluginDir={plugins}
MailProg=/bin/true
StateSaveLocation={top}/state
SlurmdSpoolDir={top}/spool
SlurmctldPidFile={top}/slurmctld.pid
SlurmdPidFile={top}/slurmd.pid
SlurmctldDebug=error
SlurmdDebug=error
MpiDefault=none
ProctrackType=proctrack/pgid
TaskPlugin=task/none
JobAcctGatherType=jobacct_gather/none
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU
SchedulerType=sched/builtin
SchedulerParameters=batch_sched_delay=0
SlurmdParameters=config_overrides
MessageTimeout=60
MinJobAge=3600
NodeName=localhost NodeAddr=127.0.0.1 CPUs={AT_ONCE * 4}
PartitionName=all Nodes=localhost Default=YES
"""


def slurm_array(top: pathlib.Path, env: dict, job: str, payloads: list[bytes]) -> list[bytes]:
    """`sbatch --wait` looks only every few seconds, and asking often would slow Slurm down. So this
    watches the files of output, and asks for the states when all are written."""
    for n, payload in enumerate(payloads):
        (top / f"in{n}").write_bytes(payload)
    array = piped(["sbatch", "--parsable", f"--array=0-{len(payloads) - 1}", f"--input={top}/in%a",
                   f"--output={top}/out%a", "--wrap", f"exec {shlex.join(JOBS[job])}"], env=env)
    outputs = [top / f"out{n}" for n in range(len(payloads))]
    for path in outputs:
        wait_until(path.name, lambda: path.exists() and path.stat().st_size > 0)
    states = ["squeue", "-h", "--array", "--states=all", "-o", "%T", "-j", array.decode().strip()]
    wait_until("all jobs of the array to succeed",
               lambda: piped(states, env=env).split() == [b"COMPLETED"] * len(payloads))
    return [path.read_bytes() for path in outputs]


@contextlib.contextmanager
def slurm(args: argparse.Namespace, steps: bool = False) -> Iterator[System]:
    plugins = next(SLURM.glob("usr/lib/*/slurm-wlm"))
    settings = args.dir / "slurm.conf"
    settings.write_text(slurm_settings(args.dir, plugins))
    (args.dir / "cgroup.conf").write_text("CgroupPlugin=cgroup/v1\n")  # unused, but not probed for
    for name in "state", "spool":
        (args.dir / name).mkdir()
    env = {"PATH": f"{SLURM}/usr/bin:/usr/bin:/bin", "SLURM_CONF": str(settings),
           "LD_LIBRARY_PATH": f"{plugins}:{plugins.parent}", "TMPDIR": str(args.dir)}
    sbin = SLURM / "usr/sbin"
    daemons = [daemon(args.dir, [sbin / "slurmctld-wlm", "-D"], env),
               daemon(args.dir, [sbin / "slurmd-wlm", "-D", "-d", sbin / "slurmstepd-wlm"], env)]
    wait_until("Slurm's node", lambda: subprocess.run(
        ["sinfo", "-h", "-o", "%t"], env=env, capture_output=True).stdout == b"idle\n", *daemons)
    name = "Slurm " + piped(["srun", "--version"], env=env).split()[-1].decode()
    srun = ["srun", "--quiet", "--ntasks=1"]
    if steps:
        piped(["salloc", "--no-shell", f"--ntasks={AT_ONCE * 4}"], env=env)
        allocation = piped(["squeue", "-h", "-o", "%i"], env=env).decode().strip()
        srun += [f"--jobid={allocation}", "--exact"]
    yield System(f"{name}, {'steps' if steps else 'jobs'}",
                 lambda job, payload: piped([*srun, *JOBS[job]], payload, env),
                 None if steps else functools.partial(slurm_array, args.dir, env))


# ---- one after the other ----

NOMAD_HINT = ("Run `micromamba create -p DIR -c conda-forge nomad=1.3.14` and set "
              "NOMAD=DIR/bin/nomad.")
SLURM_HINT = (f"Install Debian's {SLURM_PACKAGES}, or unpack them and the libraries that they need "
              "with `dpkg -x` and set SLURM to that folder.")
SYSTEMS = {"agent": agent, "nomad": nomad, "slurm": slurm,
           "slurm-steps": lambda args: slurm(args, steps=True), "podman": podman}
SEALED = ("nomad", "slurm", "slurm-steps")


def missing(name: str) -> str | None:
    """How to get a peer that is not there."""
    if name == "nomad" and not nomad_program():
        return NOMAD_HINT
    programs = "sbin/slurmctld-wlm", "sbin/slurmd-wlm", "bin/srun"
    if name.startswith("slurm") and not all((SLURM / "usr" / p).exists() for p in programs):
        return SLURM_HINT
    if name == "podman" and not (shutil.which("podman") and shutil.which("runc")):
        return "Install Debian's podman and runc."
    return None


def seal() -> None:
    """Sets up the namespaces that apart() made. Without the cgroup file systems a peer cannot leave
    a cgroup behind. Slurm resolves no name while 127.0.0.1 is the only address."""
    if os.getppid() != 1 or piped(["ip", "link", "show", "up"]):
        sys.exit("--inside needs the new namespaces that this program makes")
    socket.sethostname("localhost")
    piped(["ip", "link", "set", "lo", "up"])
    piped(["ip", "address", "add", "127.0.0.2/8", "dev", "lo"])
    piped(["umount", "--recursive", "--lazy", "/sys/fs/cgroup"])


def inside(args: argparse.Namespace) -> dict:
    if args.inside in SEALED:
        seal()
    try:
        with SYSTEMS[args.inside](args) as system:
            return measure(system, args.quick)
    except workers.Unavailable as e:
        return {"left_out": str(e)}


def apart(name: str, binary: str, quick: bool) -> dict:
    """Measures one system below a shell, which all its processes descend from. For Nomad and Slurm
    that shell is process 1 of new namespaces, so their processes and mounts end with it."""
    unshare = ["unshare", "--net", "--uts", "--ipc", "--pid", "--kill-child", "--mount-proc"]
    with tempfile.TemporaryDirectory(prefix="agent-peers-", dir="/var/tmp") as top:
        p = subprocess.run([*(unshare if name in SEALED else []), "sh", "-c", '"$@"; exit', "sh",
                            sys.executable, __file__, "--agent", binary, "--inside", name,
                            "--dir", top, *(["--quick"] if quick else [])],
                           stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)
        if p.returncode != 0:
            log = pathlib.Path(top, "log")
            tail = log.read_text(errors="replace")[-2000:] if log.exists() else ""
            sys.exit(f"{tail}{name} could not be measured")
    return json.loads(p.stdout)


def bench_peers(binary: str, quick: bool, only: list[str] | None = None) -> list[dict]:
    rows = []
    print(f"\n{'submit to result':<24} {'no-op ms':>9} {'Python ms':>10} {'payloads':>9} "
          f"{'seconds':>8} {'per second':>11} {'CPU ms each':>12} {'load':>5}", flush=True)
    for name in only or SYSTEMS:
        hint = missing(name)
        r = {"left_out": f"it is not installed. {hint}"} if hint else apart(name, binary, quick)
        if "left_out" in r:
            print(f"{name} is left out: {r['left_out']}", flush=True)
            continue
        rows.append(r)
        print(f"{r['name']:<24} {r['noop_ms']:>9.1f} {r['python_ms']:>10.1f} {r['payloads']:>9} "
              f"{r['pipeline_s']:>8.2f} {r['payloads'] / r['pipeline_s']:>11.1f} "
              f"{r['cpu_ms_each']:>12.1f} {r['load']:>5.1f}", flush=True)
    return rows


def leave(number: int, frame: object) -> None:
    """Unwinds, so that the folders are removed. A second signal must not cut that short."""
    signal.signal(number, signal.SIG_IGN)
    sys.exit(128 + number)


def main() -> None:
    p = argparse.ArgumentParser()
    p.add_argument("--agent", required=True)
    p.add_argument("--quick", action="store_true")
    p.add_argument("--only", action="append", choices=SYSTEMS)
    p.add_argument("--out", type=pathlib.Path)
    p.add_argument("--inside", choices=SYSTEMS, help=argparse.SUPPRESS)
    p.add_argument("--dir", type=pathlib.Path, help=argparse.SUPPRESS)
    args = p.parse_args()
    if os.geteuid() != 0:
        sys.exit("peers.py needs root: it starts sandboxes and makes namespaces")
    signal.signal(signal.SIGTERM, leave)
    if args.inside:
        print(json.dumps(inside(args)))
        return
    rows = bench_peers(args.agent, args.quick, args.only)
    if args.out:
        args.out.write_text(json.dumps(rows, indent=1) + "\n")


if __name__ == "__main__":
    main()
