#!/usr/bin/env python3
"""A map of `x + 1` through agentjobs.Executor, ProcessPoolExecutor, Celery and Dask.

    python_map.py --agent build/agent [--quick] [--only NAME...] [--out FILE]

Part of make bench-peers. Needs root. README.md has the method.
"""
import argparse
import concurrent.futures
import contextlib
import json
import multiprocessing
import pathlib
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass

import bench
import payloads
import peers
import python_image

HANDLERS = pathlib.Path(__file__).resolve().parent / "handlers"
sys.path += [str(HANDLERS), str(python_image.PACKAGE)]
from increment import increment  # noqa: E402

WORKERS = 2
BOUNDS = {"one": 1 / 3, "three": 1}  # of our processor time to the cheaper of Celery and Dask
SETTLE_S = 0.3  # servers replicate and clean up after the last result


@dataclass
class System:
    title: str
    map_items: Callable
    call: Callable


def wrap_executor(title, executor):
    return System(title, lambda items: list(executor.map(increment, items, chunksize=1)),
                  lambda x: executor.submit(increment, x).result())


def start_pool(stack, agent):
    return wrap_executor("ProcessPoolExecutor",
                         stack.enter_context(concurrent.futures.ProcessPoolExecutor(WORKERS)))


def start_nodes(stack, agent, count):
    import agentjobs
    cluster = stack.enter_context(payloads.Cluster(agent, tls=count > 1))
    for _ in range(count):
        cluster.add_node()
    folder = cluster.dir / "code"
    python_image.copy_package(folder)
    shutil.copy(HANDLERS / "increment.py", folder)
    (folder / "job.json").write_text(json.dumps({
        "name": "py", "code": {"from": "python:3"}, "worker": "lambda",
        "command": [python_image.PYTHON, "-c", "import agentjobs; agentjobs.serve(pickles=True)"]}))
    bench.layout(cluster.dir / "python.tar", [python_image.make_layer("import cloudpickle")], {})
    cluster.env["XDG_CACHE_HOME"] = str(cluster.dir / "cache")
    cluster.run_cli("push", cluster.dir / "python.tar", "python:3")
    cluster.run_cli("apply", "-f", folder / "job.json")
    client = agentjobs.Client(cluster.addr, token=cluster.env.get("AGENT_TOKEN"),
                              ca=cluster.env.get("AGENT_CA"))
    return wrap_executor("agent, one node" if count == 1 else "agent, three nodes, TLS",
                         stack.enter_context(agentjobs.Executor("py", client)))


def start_celery(stack, agent):
    """Redis is the broker and keeps the results, in memory only. A group would cost no less."""
    import celery
    top = stack.enter_context(tempfile.TemporaryDirectory(prefix="agent-bench-"))
    socket = pathlib.Path(top, "redis.sock")
    redis = stack.enter_context(subprocess.Popen(
        ["redis-server", "--port", "0", "--unixsocket", socket, "--dir", top, "--save", ""],
        stdout=subprocess.DEVNULL))
    stack.callback(redis.kill)
    peers.wait_until("Redis", socket.exists, redis)
    app = celery.Celery(broker=f"redis+socket://{socket}", backend=f"redis+socket://{socket}")
    app.conf.update(worker_prefetch_multiplier=128, worker_enable_remote_control=False)
    task = app.task(increment)
    worker = FORK.Process(target=app.worker_main, args=([
        "--quiet", "worker", f"--concurrency={WORKERS}", "--loglevel=ERROR", "--without-gossip",
        "--without-mingle", "--without-heartbeat"],))
    worker.start()
    stack.callback(worker.join)
    stack.callback(worker.terminate)
    return System(f"Celery {celery.__version__}",
                  lambda items: [result.get() for result in list(map(task.delay, items))],
                  lambda x: task.delay(x).get())


def start_dask(stack, agent):
    import dask
    import distributed
    dask.config.set({"distributed.worker.profile.enabled": False})
    cluster = stack.enter_context(distributed.LocalCluster(
        n_workers=WORKERS, threads_per_worker=1, host="127.0.0.1", dashboard_address=None,
        scheduler_kwargs={"dashboard": False, "dashboard_address": "127.0.0.1:0"},
        silence_logs="ERROR",
        local_directory=stack.enter_context(tempfile.TemporaryDirectory(prefix="agent-bench-"))))
    client = stack.enter_context(distributed.Client(cluster))
    return System(f"Dask distributed {distributed.__version__}",
                  lambda items: client.gather(client.map(increment, items, pure=False)),
                  lambda x: client.submit(increment, x, pure=False).result())


FORK = multiprocessing.get_context("fork")
STARTERS = {"pool": start_pool, "celery": start_celery, "dask": start_dask,
            "one": lambda stack, agent: start_nodes(stack, agent, 1),
            "three": lambda stack, agent: start_nodes(stack, agent, 3)}


def drive_system(name, agent, pipe):
    """This process is the client, and the system's servers are its descendants."""
    with contextlib.ExitStack() as stack:
        system = STARTERS[name](stack, agent)
        pipe.send(system.title)
        for kind, count in iter(pipe.recv, None):
            items, began = range(count), time.monotonic()
            results = system.map_items(items) if kind == "map" else list(map(system.call, items))
            took = time.monotonic() - began
            if results != list(range(1, count + 1)):
                sys.exit(f"{system.title} gave wrong results")
            pipe.send(took)


class Driver:
    def __init__(self, name, agent):
        self.pipe, theirs = FORK.Pipe()
        self.process = FORK.Process(target=drive_system, args=(name, agent, theirs))
        self.process.start()
        theirs.close()
        self.title = self.pipe.recv()

    def measure_items(self, kind, count):
        """Milliseconds for an item: elapsed, and of processor time."""
        before = peers.cpu_below(self.process.pid)
        self.pipe.send((kind, count))
        took = self.pipe.recv()
        time.sleep(SETTLE_S)
        return took * 1000 / count, (peers.cpu_below(self.process.pid) - before) * 1000 / count

    def close(self):
        with contextlib.suppress(OSError):
            self.pipe.send(None)
        self.process.join()


def measure_systems(args):
    items, calls, rounds = (1000, 50, 3) if args.quick else (2000, 200, 5)
    with payloads.enter_own_network(), contextlib.ExitStack() as stack:
        drivers = [stack.enter_context(contextlib.closing(Driver(name, args.agent)))
                   for name in args.only]
        for driver in drivers:
            driver.measure_items("map", items)  # workers start
        figures = [[driver.measure_items("map", items) + driver.measure_items("call", calls)
                    for driver in drivers] for _ in range(rounds)]
    print(f"\n{f'x + 1, in ms; maps of {items}':<34}{'map item':>10}{'its CPU':>10}"
          f"{'one call':>10}{'its CPU':>10}")
    rows = {}
    for name, driver, own in zip(args.only, drivers, zip(*figures)):
        medians = list(map(statistics.median, zip(*own)))
        print(f"{driver.title:<34}" + "".join(f"{ms:>10.2f}" for ms in medians))
        rows[name] = dict(zip(("item_ms", "item_cpu_ms", "call_ms", "call_cpu_ms"), medians),
                          title=driver.title)
    return rows


def main():
    p = argparse.ArgumentParser()
    p.add_argument("--agent", required=True)
    p.add_argument("--quick", action="store_true")
    p.add_argument("--only", nargs="+", choices=STARTERS, default=list(STARTERS))
    p.add_argument("--out", type=pathlib.Path)
    args = p.parse_args()
    rows = measure_systems(args)
    for name, bound in BOUNDS.items():
        if {name, "celery", "dask"} <= rows.keys():
            ratio = rows[name]["item_cpu_ms"] / min(rows[peer]["item_cpu_ms"]
                                                    for peer in ("celery", "dask"))
            print(f"{rows[name]['title']}, to the cheaper of Celery and Dask: {ratio:.2f} x, "
                  f"bound {bound:.2f} x  {'holds' if ratio <= bound else 'MISSED'}")
    if args.out:
        args.out.parent.mkdir(parents=True, exist_ok=True)
        args.out.write_text(json.dumps(rows, indent=1) + "\n")


if __name__ == "__main__":
    main()
