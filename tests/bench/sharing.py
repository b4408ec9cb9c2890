#!/usr/bin/env python3
"""How runs of several seconds share the processors when nothing is declared: batches beside GNU
parallel with its best settings, and short calls beside batches, on one node and on three.

    sharing.py --agent build/agent --bin build/bench [--quick] [--only PART...] [--nodes N...]
               [--out FILE]

Part of make bench. Needs root and two processors. README.md has the method.
"""
import argparse
import concurrent.futures
import contextlib
import datetime
import json
import math
import os
import pathlib
import resource
import shlex
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import asdict, dataclass, field

import bench
import compare
import lab_image
import lambda_images
import slow_disk
import workers

PARTS = ["xz", "openmp", "waits", "readers", "calls"]
SIZES = [1, 3]
PROCESSORS = sorted(os.sched_getaffinity(0))
MIB = 1 << 20
IMAGE, IMAGE_TOP = "sharing", "/work"
JSON = "Content-Type: application/json\r\n"

# The bounds of the last result and of the mean response, as ratios to the rival's.
NEW_BOUNDS, KNOWN_BOUNDS = (1.5, None), (1.1, 1.15)
GIVE_UP_RATIO = 3  # a batch is cancelled after so many times the rival's time
P99_RATIO, P99_FLOOR_MS = 5, 50

DISK_MIB_PER_SECOND, READERS, READERS_TIMEOUT = 10, 8, 3.5  # the last in times of a run alone

FILLERS = ["xz", "openmp", "xz", "openmp", "xz"]
CALLS = {"warm": {"command": [f"{IMAGE_TOP}/echo"], "worker": "lambda"},
         "plain": {"command": ["/bin/true"]},
         "computes": {"command": ["/bin/sha256sum", f"{IMAGE_TOP}/small"]}}
CALL_GAP_SECONDS = 0.04


@dataclass
class Scale:
    input_mib: int
    stencil_steps: int
    naps: int
    read_mib: int
    busy_runs: int  # in a batch, for each processor
    waiting_runs: int  # likewise
    single_runs: int
    calls: int  # of each kind
    grace_seconds: int  # for the last calls' answers, before the batches beside them are cancelled


FULL = Scale(input_mib=5, stencil_steps=6000, naps=4, read_mib=20, busy_runs=4, waiting_runs=16,
             single_runs=3, calls=200, grace_seconds=15)
QUICK = Scale(input_mib=2, stencil_steps=2500, naps=1, read_mib=8, busy_runs=2, waiting_runs=8,
              single_runs=2, calls=25, grace_seconds=3)


@dataclass
class Workload:
    command: list[str]  # {top} stands for the directory of the programs and their input
    runs: int
    tries: list[tuple[int, int]]  # the rival's -j and threads
    fields: dict[str, object] = field(default_factory=dict)  # of its jobs

    def make_command(self, top: object) -> list[str]:
        return [word.format(top=top) for word in self.command]


@dataclass
class Setup:
    agent: str
    scale: Scale
    top: pathlib.Path
    layers: list[bytes]
    workloads: dict[str, Workload]
    disk: pathlib.Path  # a slow one, which every node has as a volume


@dataclass
class Figures:
    last_seconds: float
    mean_seconds: float
    cpu_seconds: float
    unfinished: int = 0  # runs that were cancelled; with any, the times are lower bounds


# ---- programs ----

def define_workloads(scale: Scale, disk: pathlib.Path) -> dict[str, Workload]:
    cpus = len(PROCESSORS)
    busy, waiting = scale.busy_runs * cpus, scale.waiting_runs * cpus
    # Half of the processors can be best where two of them are one core.
    single = [(cpus, 1), *([(cpus // 2, 1)] if cpus >= 4 else [])]
    threaded = [(cpus // threads, threads) for threads in sorted({2, 4, cpus}) if threads <= cpus]
    poll = (f"for i in $(seq {scale.naps}); do sleep 1; "
            f"head -c {MIB} {{top}}/input | sha256sum; done")
    return {"xz": Workload(["{top}/xz", "-T1", "-c", "{top}/input"], busy, single),
            "openmp": Workload(["{top}/stencil", str(scale.stencil_steps)], busy,
                               single + threaded),
            "waits": Workload(["/bin/busybox", "sh", "-ec", poll], waiting,
                              [(waiting, 1), (waiting // 2, 1)]),
            "readers": Workload(
                ["/bin/busybox", "sh", "-c", slow_disk.read_script(disk, scale.read_mib)], READERS,
                [(1, 1), (2, 1), (READERS, 1)],
                {"mounts": [{"volume": "disk", "at": str(disk)}],
                 "timeout": READERS_TIMEOUT * scale.read_mib / DISK_MIB_PER_SECOND})}


def prepare_setup(args: argparse.Namespace, top: pathlib.Path, disk: pathlib.Path) -> Setup:
    """Fills `top` for the rival, and makes an image of the same files."""
    scale = QUICK if args.quick else FULL
    programs = [lambda_images.need("xz"), *(pathlib.Path(args.bin, p) for p in ("stencil", "echo"))]
    for program in programs:
        (top / program.name).symlink_to(program.resolve())
    compiler = pathlib.Path(lambda_images.run("gcc", "-print-prog-name=cc1").strip()).read_bytes()
    (top / "input").write_bytes(compiler[:scale.input_mib * MIB])
    (top / "small").write_bytes(compiler[:2 * MIB])
    files = {f"{IMAGE_TOP}/{path.name}": path for path in top.iterdir()}
    files.update(lambda_images.libraries(top / "xz", top / "stencil"))
    return Setup(args.agent, scale, top, [lab_image.base_layer(), lambda_images.layer_of(files)],
                 define_workloads(scale, disk), disk)


# ---- the rival ----

def read_children_cpu() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def run_parallel(setup: Setup, workload: Workload, jobs: int, threads: int) -> tuple[Figures, int]:
    """Returns the figures, and the size of one run's output."""
    log = setup.top / "joblog"
    command = ["parallel", "--plain", "--will-cite", f"-j{jobs}", "-N0", "--joblog", log,
               shlex.join(workload.make_command(setup.top))]
    env = {"PATH": os.environ["PATH"], "HOME": str(setup.top), "OMP_NUM_THREADS": str(threads)}
    with tempfile.TemporaryFile(dir=setup.top) as output:
        cpu, began = read_children_cpu(), time.time()
        subprocess.run(command, input=b"run\n" * workload.runs, stdout=output, env=env, check=True)
        last, cpu = time.time() - began, read_children_cpu() - cpu
        output_bytes = os.fstat(output.fileno()).st_size // workload.runs
    lines = [line.split("\t") for line in log.read_text().splitlines()[1:]]
    ends = [float(start) + float(took) - began for _, _, start, took, *_ in lines]
    return Figures(last, statistics.mean(ends), cpu), output_bytes


# ---- clusters ----

def divide_processors(size: int) -> list[list[int]]:
    """Each node's processors. A node for which none is left gets an empty list."""
    ends = [math.ceil(i * len(PROCESSORS) / size) for i in range(size + 1)]
    return [PROCESSORS[first:end] for first, end in zip(ends, ends[1:])]


def describe_cluster(size: int) -> str:
    return "; ".join(f"n{i} has processors {','.join(map(str, own))}" if own else
                     f"n{i} is drained and executes nothing"
                     for i, own in enumerate(divide_processors(size)))


@contextlib.contextmanager
def start_cluster(setup: Setup, size: int) -> Iterator[list[workers.Agent]]:
    """Nodes that all have the image. Clients talk to the first."""
    seed = f"127.0.0.1:{bench.free_port()}"
    with contextlib.ExitStack() as stack:
        agents = []
        for i, own in enumerate(divide_processors(size)):
            settings = {"node.name": f"n{i}", "gossip.join" if i else "gossip.listen": seed,
                        "volumes.disk": f"{setup.disk}, read-only, shared"}
            os.sched_setaffinity(0, own or PROCESSORS)
            try:
                agent = workers.Agent(setup.agent, **settings)
            finally:
                os.sched_setaffinity(0, PROCESSORS)
            agents.append(stack.enter_context(contextlib.closing(agent)))
            agent.push(IMAGE, setup.layers)
            if not own:
                agent.node.cli("drain", f"n{i}", stdout=subprocess.DEVNULL)
        wait_for_nodes(agents)
        yield agents


def wait_for_nodes(agents: list[workers.Agent]) -> None:
    """Returns when all nodes know that those which execute have exactly the rival's processors."""
    deadline = time.monotonic() + 60
    for agent in agents:
        while True:
            nodes = agent.get("/v1/nodes")["nodes"]
            cpus = sum(node["cpus"] for node in nodes
                       if node["state"] == "alive" and node.get("fitness") == "active")
            if len(nodes) == len(agents) and cpus == len(PROCESSORS):
                break
            if time.monotonic() > deadline:
                sys.exit(f"the nodes do not have {len(PROCESSORS)} processors together: {nodes}")
            time.sleep(0.1)


def put_job(entry: workers.Agent, job: str, **fields: object) -> None:
    """Unlike Agent.apply(), this declares no memory."""
    document = {"image": f"bench/{IMAGE}:1", **fields}
    entry.client.ask("PUT", f"/v1/jobs/{job}", json.dumps(document).encode(), JSON)


def submit_batch(entry: workers.Agent, job: str, runs: int) -> str:
    body = json.dumps({"count": runs}).encode()
    return json.loads(entry.client.ask("POST", f"/v1/jobs/{job}/batches", body, JSON)[1])["id"]


def wait_for_batch(entry: workers.Agent, batch: str, seconds: float) -> bool:
    """Returns whether the batch has ended within that time."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        answer = entry.client.ask("GET", f"/v1/runs/{batch}", more="Prefer: wait=1\r\n")[1]
        if json.loads(answer).get("ended_at"):
            return True
    return False


def cancel_batches(entry: workers.Agent, batches: list[str]) -> None:
    for batch in batches:
        if not entry.get(f"/v1/batches/{batch}")["ended_at"]:
            entry.client.ask("POST", f"/v1/batches/{batch}/cancel")
    if not all(wait_for_batch(entry, batch, 60) for batch in batches):
        sys.exit("a cancelled batch does not end")


def list_runs(entry: workers.Agent, query: str) -> list[dict]:
    """The records of ended runs, none of which may have failed."""
    runs: list[dict] = []
    after = ""
    while True:
        page = entry.get(f"/v1/runs?{query}&limit=1000{after}")
        runs += page["runs"]
        if not page.get("next"):
            break
        after = f"&after={page['next']}"
    for run in runs:
        if run["state"] not in ("succeeded", "cancelled"):
            sys.exit(f"a run did not succeed: {run}")
    return runs


def parse_time(text: str) -> float:
    return datetime.datetime.fromisoformat(text.replace("Z", "+00:00")).timestamp()


# ---- batches ----

def run_batch(agents: list[workers.Agent], job: str, count: int, output_bytes: int,
              give_up_seconds: float) -> Figures:
    entry = agents[0]
    cpu, began = sum(compare.cpu_of(agent.node) for agent in agents), time.time()
    batch = submit_batch(entry, job, count)
    ended = wait_for_batch(entry, batch, give_up_seconds)
    last = time.time() - began
    if not ended:
        cancel_batches(entry, [batch])
    cpu = sum(compare.cpu_of(agent.node) for agent in agents) - cpu
    done = [run for run in list_runs(entry, f"batch={batch}") if run["state"] == "succeeded"]
    if (ended and len(done) != count) or any(run["output_bytes"] != output_bytes for run in done):
        sys.exit(f"{job}: not {count} outputs of {output_bytes} bytes: {done}")
    if any(run["attempt"] > 1 for run in done):
        print(f"{job}: runs that were repeated: {sum(run['attempt'] > 1 for run in done)}")
    unfinished = count - len(done)
    ends = [parse_time(run["ended_at"]) - began for run in done] + [last] * unfinished
    return Figures(last, statistics.mean(ends), cpu, unfinished)


def measure_batches(setup: Setup, workload: Workload, size: int, output_bytes: int,
                    give_up_seconds: float) -> dict[str, Figures]:
    with start_cluster(setup, size) as agents:
        def run_job(job: str) -> Figures:
            return run_batch(agents, job, workload.runs, output_bytes, give_up_seconds)

        for job in "batched", "single":
            put_job(agents[0], job, command=workload.make_command(IMAGE_TOP), **workload.fields)
        got = {"new": run_job("batched"), "known by a batch": run_job("batched")}
        for _ in range(setup.scale.single_runs):
            time_call(agents[0].node.addr, "single")
        return {**got, "known by single runs": run_job("single")}


def format_figures(title: str, figures: Figures) -> str:
    return (f"{title:<38}{figures.last_seconds:>7.1f}{figures.mean_seconds:>7.1f}"
            f"{figures.cpu_seconds:>7.1f}")


def report_batch(size: int, job: str, ours: Figures, rival: Figures) -> dict:
    ratios = {"last": ours.last_seconds / rival.last_seconds,
              "mean": ours.mean_seconds / rival.mean_seconds,
              "cpu": ours.cpu_seconds / rival.cpu_seconds}
    bounds = NEW_BOUNDS if job == "new" else KNOWN_BOUNDS
    within = not ours.unfinished and all(
        bound is None or ratio <= bound for ratio, bound in zip(ratios.values(), bounds))
    print(format_figures(f"{size} node{'s' * (size > 1)}, {job}", ours)
          + "".join(f"{ratio:>7.2f}" for ratio in ratios.values())
          + f"   {', '.join(str(bound) for bound in bounds if bound):<11}"
          + ("within" if within else "BEYOND")
          + (f", cancelled with {ours.unfinished} runs left" if ours.unfinished else ""))
    return {"nodes": size, "job": job, **asdict(ours), "ratios": ratios, "bounds": bounds,
            "within": within}


def compare_batches(setup: Setup, name: str, sizes: list[int]) -> dict:
    workload = setup.workloads[name]
    print(f"\n{'':<38}{'seconds':^21}{'to the rival':^21}".rstrip())
    print(f"{f'{name}, {workload.runs} runs':<38}" + f"{'last':>7}{'mean':>7}{'cpu':>7}" * 2
          + "   bounds")
    tries = {}
    for jobs, threads in workload.tries:
        tries[jobs, threads], output_bytes = run_parallel(setup, workload, jobs, threads)
        print(format_figures(f"parallel -j{jobs}, threads: {threads}", tries[jobs, threads]),
              flush=True)
    best = min(tries, key=lambda each: tries[each].last_seconds)
    first = tries[best]
    ours = {size: measure_batches(setup, workload, size, output_bytes,
                                  GIVE_UP_RATIO * first.last_seconds) for size in sizes}
    again = run_parallel(setup, workload, *best)[0]
    rival = Figures((first.last_seconds + again.last_seconds) / 2,
                    (first.mean_seconds + again.mean_seconds) / 2,
                    (first.cpu_seconds + again.cpu_seconds) / 2)
    print(format_figures(f"the best again: -j{best[0]}, threads: {best[1]}", again))
    print(format_figures("the rival: the mean of both", rival))
    return {"runs": workload.runs,
            "tries": [{"jobs": j, "threads": t, **asdict(f)} for (j, t), f in tries.items()],
            "rival": {"jobs": best[0], "threads": best[1], **asdict(rival)},
            "batches": [report_batch(size, job, figures, rival)
                        for size in sizes for job, figures in ours[size].items()]}


# ---- calls ----

def time_call(address: str, job: str) -> float:
    """Milliseconds from the submit to the result."""
    client = workers.Client(address)
    with client.socket, client.file:
        began = time.perf_counter()
        answer = client.ask("POST", f"/v1/jobs/{job}/runs", workers.PAYLOAD,
                            "Prefer: wait=100\r\nAccept: application/json\r\n")[1]
        took = (time.perf_counter() - began) * 1000
    if json.loads(answer)["state"] != "succeeded":
        sys.exit(f"a call did not succeed: {answer!r}")
    return took


def send_calls(setup: Setup, entry: workers.Agent,
               batches: list[str]) -> tuple[dict[str, list[float]], dict[str, int]]:
    """Calls go out on time, whether or not earlier ones were answered. Then the batches are
    cancelled. Returns each kind's milliseconds, and how many had no answer before that."""
    jobs = list(CALLS) * setup.scale.calls
    sent: dict[str, list[concurrent.futures.Future[float]]] = {job: [] for job in CALLS}
    with concurrent.futures.ThreadPoolExecutor(len(jobs)) as pool:
        began = time.monotonic()
        for i, job in enumerate(jobs):
            time.sleep(max(0, began + i * CALL_GAP_SECONDS - time.monotonic()))
            sent[job].append(pool.submit(time_call, entry.node.addr, job))
        if any(entry.get(f"/v1/batches/{batch}")["ended_at"] for batch in batches):
            sys.exit("a batch has ended before the last call, so the cluster was not full")
        concurrent.futures.wait([call for calls in sent.values() for call in calls],
                                setup.scale.grace_seconds)
        unanswered = {job: sum(not call.done() for call in calls) for job, calls in sent.items()}
        cancel_batches(entry, batches)
    return {job: [call.result() for call in calls] for job, calls in sent.items()}, unanswered


def summarize_calls(ms: list[float]) -> dict[str, float]:
    return {"p50_ms": statistics.median(ms), "p99_ms": sorted(ms)[math.ceil(len(ms) * 0.99) - 1],
            "longest_ms": max(ms)}


def count_held_calls(calls: list[dict], long_ends: list[float]) -> int:
    """Counts the calls that started late, and only after a long run had ended meanwhile."""
    waits = [(parse_time(run["created_at"]), parse_time(run["started_at"])) for run in calls]
    return sum(any(created + P99_FLOOR_MS / 1000 < end <= started for end in long_ends)
               for created, started in waits)


def report_calls(size: int, job: str, idle: dict[str, float], beside: dict[str, float], held: int,
                 unanswered: int) -> dict:
    bound = max(P99_RATIO * idle["p99_ms"], P99_FLOOR_MS)
    within = beside["p99_ms"] <= bound and not held and not unanswered
    title = f"{size} node{'s' * (size > 1)}, {job}"
    print(f"{title:<20}" + "".join(f"{ms:>9.1f}" for ms in (*idle.values(), *beside.values()))
          + f"{beside['p99_ms'] / idle['p99_ms']:>8.1f}{bound:>7.0f}{held:>6}   "
          + ("within" if within else "BEYOND")
          + (f", {unanswered} answered only after the cancel" if unanswered else ""), flush=True)
    return {"nodes": size, "call": job, "idle": idle, "beside": beside, "p99_bound_ms": bound,
            "held": held, "unanswered": unanswered, "within": within}


def measure_calls(setup: Setup, size: int) -> list[dict]:
    with start_cluster(setup, size) as (entry, *_):
        for job, fields in CALLS.items():
            put_job(entry, job, **fields)
            for _ in range(10):
                time_call(entry.node.addr, job)
        for i, name in enumerate(FILLERS):
            put_job(entry, f"long{i}", command=setup.workloads[name].make_command(IMAGE_TOP))
        idle, _ = send_calls(setup, entry, [])
        batches = [submit_batch(entry, f"long{i}", 16 * len(PROCESSORS))
                   for i in range(len(FILLERS))]
        time.sleep(1)
        beside, unanswered = send_calls(setup, entry, batches)
        long_ends = [parse_time(run["ended_at"]) for batch in batches
                     for run in list_runs(entry, f"batch={batch}") if run.get("started_at")]
        return [report_calls(size, job, summarize_calls(idle[job]), summarize_calls(beside[job]),
                             count_held_calls(list_runs(entry, f"job={job}"), long_ends),
                             unanswered[job]) for job in CALLS]


def compare_calls(setup: Setup, sizes: list[int]) -> list[dict]:
    print(f"\n{'':<20}{'idle, ms':^27}{'beside five batches, ms':^27}{'p99':^15}".rstrip())
    print(f"{f'{setup.scale.calls} calls of each':<20}" + f"{'p50':>9}{'p99':>9}{'longest':>9}" * 2
          + f"{'to idle':>8}{'bound':>7}{'held':>6}", flush=True)
    return [row for size in sizes for row in measure_calls(setup, size)]


def bench_sharing(args: argparse.Namespace, parts: list[str] = PARTS,
                  sizes: list[int] = SIZES) -> dict:
    if len(PROCESSORS) < 2:
        print("\nsharing is left out: it needs two processors")
        return {}
    clusters = {size: describe_cluster(size) for size in sizes}
    print(f"\nsharing {len(PROCESSORS)} processors, with nothing declared")
    for size, text in clusters.items():
        print(f"{size} node{'s' * (size > 1)}: {text}")
    result: dict = {"processors": len(PROCESSORS), "quick": args.quick, "clusters": clusters}
    with (tempfile.TemporaryDirectory(prefix="agent-bench-", dir="/var/tmp") as top,
          slow_disk.mounted(DISK_MIB_PER_SECOND) as disk):
        setup = prepare_setup(args, pathlib.Path(top), disk)
        for part in parts:
            result[part] = (compare_calls(setup, sizes) if part == "calls" else
                            compare_batches(setup, part, sizes))
    return result


def main() -> None:
    p = argparse.ArgumentParser()
    p.add_argument("--agent", required=True)
    p.add_argument("--bin", required=True)
    p.add_argument("--quick", action="store_true")
    p.add_argument("--only", nargs="+", choices=PARTS, default=PARTS)
    p.add_argument("--nodes", nargs="+", type=int, choices=SIZES, default=SIZES)
    p.add_argument("--out", type=pathlib.Path)
    args = p.parse_args()
    result = bench_sharing(args, args.only, args.nodes)
    if args.out:
        args.out.write_text(json.dumps(result, indent=1) + "\n")


if __name__ == "__main__":
    main()
