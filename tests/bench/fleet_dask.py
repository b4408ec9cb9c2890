#!/usr/bin/env python3
"""Dask's scheduler beside a run's owner, for fleet.py. As a program, one of Dask's three roles:

    fleet_dask.py scheduler|workers|client SCHEDULER_IP [WORKERS OWN_IP]

Dask has no authentication, so these run only in the benchmark's own network namespaces.
"""
import asyncio
import contextlib
import importlib.util
import os
import signal
import subprocess
import sys
import time

import bench
import fleet_lab

WORKERS_MAX = 30
NO_DASHBOARD = {"dashboard": False, "dashboard_address": "127.0.0.1:0"}


def is_installed():
    return importlib.util.find_spec("distributed") is not None


class Dask(contextlib.ExitStack):
    """The scheduler and the client share a machine, so its eth0 counts only the workers' bytes."""

    def __init__(self, network, top):
        super().__init__()
        self.head, self.site = (self.enter_context(contextlib.closing(network.add_machine(switch)))
                                for switch in ("br0", "br1"))
        self.log = self.enter_context(open(top / "dask.log", "wb"))
        self.top, self.workers = top, 0
        self.scheduler = self.start_role(self.head, "scheduler")
        self.client = self.start_role(self.head, "client")

    def start_role(self, machine, role, *more):
        process = subprocess.Popen(
            machine.enter(sys.executable, os.path.abspath(__file__), role, self.head.ip, *more),
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self.log, text=True,
            cwd=self.top, env={**os.environ, "DASK_TEMPORARY_DIRECTORY": str(self.top)})
        self.callback(process.wait)
        self.callback(lambda: [os.kill(pid, signal.SIGKILL) for pid in bench.family(process.pid)])
        return process

    def ask_client(self, line):
        print(line, file=self.client.stdin, flush=True)
        answer = self.client.stdout.readline()
        if not answer:
            raise fleet_lab.Failure((self.top / "dask.log").read_text()[-500:])
        return int(answer)

    def grow(self, workers):
        self.start_role(self.site, "workers", workers - self.workers, self.site.ip)
        self.workers = workers
        self.ask_client(f"wait {workers}")

    def read_counters(self):
        pid = self.scheduler.pid
        return {"seconds": time.monotonic(), "first_ms": fleet_lab.read_cpu_ms(pid),
                "kB": sum(fleet_lab.read_traffic(pid, "eth0")) / 1e3}

    def measure_tasks(self, count):
        messages = self.ask_client("messages 0")
        before = self.read_counters()
        self.ask_client(f"map {count}")
        used = {name: value - before[name] for name, value in self.read_counters().items()}
        used["requests"] = self.ask_client("messages 0") - messages
        return {name: value / count for name, value in used.items()}


def count_messages(client):
    """Messages in the streams between the scheduler and its workers, in both directions."""
    sent = client.run_on_scheduler(lambda dask_scheduler: sum(
        stream.message_count for stream in dask_scheduler.stream_comms.values()))
    return sent + sum(client.run(
        lambda dask_worker: dask_worker.batched_stream.message_count).values())


def serve_commands(client):
    for command, number in map(str.split, sys.stdin):
        if command == "wait":
            client.wait_for_workers(int(number), timeout=120)
        elif command == "map":
            items = range(int(number))
            assert client.gather(client.map(abs, items, pure=False)) == list(items)
        print(count_messages(client) if command == "messages" else 0, flush=True)


async def run_server(make):
    async with make() as server:
        await server.finished()


def main(role, scheduler_ip, workers="0", own_ip=""):
    import dask
    import distributed
    dask.config.set({"distributed.worker.profile.enabled": False})
    address = f"tcp://{scheduler_ip}:8786"
    if role == "scheduler":
        asyncio.run(run_server(
            lambda: distributed.Scheduler(host=scheduler_ip, port=8786, **NO_DASHBOARD)))
    elif role == "client":
        serve_commands(distributed.Client(address, timeout=120))
    else:
        for _ in range(int(workers) - 1):
            if os.fork() == 0:
                break
        asyncio.run(run_server(
            lambda: distributed.Worker(address, host=own_ip, nthreads=1, **NO_DASHBOARD)))


if __name__ == "__main__":
    main(*sys.argv[1:])
