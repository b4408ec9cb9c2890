#!/usr/bin/env python3
"""make bench-fleet: what a run, a join, a backlog, a page and a new image cost as a cluster grows.

    fleet.py --agent build/agent --bin build/bench [--nodes 3,100] [--only run,page] [--quick]

Needs root. README.md has the method, under "A fleet".
"""
import argparse
import contextlib
import json
import os
import pathlib
import shutil
import sqlite3
import statistics
import sys
import threading
import time
import urllib.parse

import fleet_dask
import fleet_lab
import scale
from fleet_lab import Failure, Meter, map_in_threads, wait_until

# What the dashboard requests to show a page (agent/ui).
FAILED = "failed,timed_out,lost"
PAGES = {
    "Runs": ["runs?since=24h&limit=100", "runs?since=24h&limit=1&counts=true&summary=true",
             "status"],
    "Jobs": ["jobs?limit=1000", "status", "profiles?ranking=true", "triggers",
             f"runs?state={FAILED}&since=7d&limit=200&summary=true",
             "run-summaries?jobs={jobs}&limit=40"],
    "Job": ["jobs/plain", "runs?job=plain&limit=80&summary=true",
            "runs?job=plain&since=7d&limit=1&counts=true&summary=true",
            "run-summaries?jobs=plain&limit=40"],
}
BROWSER_CONNECTIONS = 6
MEASUREMENTS = ["run", "join", "idle", "page", "image", "history", "dask"]
# Option: its default, its default with --quick, and what it means.
COUNTS = {"runs": (1000, 200, "runs of a batch"),
          "rounds": (3, 1, "batches, of which the median is printed"),
          "keys": (10_000, 500, "idempotency keys at a join"),
          "backlog": (10_000, 500, "paused runs"),
          "idle_seconds": (60, 10, "how long the backlog is watched"),
          "jobs": (100, 10, "jobs on the pages; each node owns one run of each"),
          "image_mib": (12, 12, "size of the new image"),
          "image_mbit": (100, 100, "what each node can send while the image spreads"),
          "history": (1_000_000, 20_000, "stored runs"),
          "far_ms": (80, 80, "round trip to the far site")}
COLUMNS = {"requests": "requests", "handshakes": "handshakes", "kB": "kB", "first_ms": "first, ms",
           "loop_ms": "its loop", "all_ms": "all, ms"}


class Report:
    def __init__(self, path):
        self.path, self.rows = path, []
        print(f"{'':<22}{'nodes':>6}" + "".join(f"{title:>11}" for title in COLUMNS.values()))

    def add_row(self, what, size, used, remark=""):
        cells = ("" if name not in used else f"{used[name]:,.{0 if used[name] >= 100 else 2}f}"
                 for name in COLUMNS)
        print(f"{what:<22}{size:>6}" + "".join(f"{cell:>11}" for cell in cells) + "  " + remark)
        self.rows.append({"what": what, "nodes": size, "remark": remark, **used})
        if self.path:
            self.path.write_text(json.dumps(self.rows, indent=1) + "\n")

    def add_rounds(self, what, size, rounds):
        """Prints the round with the median processor time, and its ratio to the smallest size."""
        used = sorted(rounds, key=lambda r: r["first_ms"])[len(rounds) // 2]
        base = next((row for row in self.rows if row["what"] == what), {"nodes": size, **used})
        self.add_row(what, size, used, f"{1 / used['seconds']:,.0f} runs/s; first node "
                     f"{used['first_ms'] / base['first_ms']:.2f} x its time at {base['nodes']}")

    @contextlib.contextmanager
    def note_failure(self, what, size):
        try:
            yield
        except (Failure, OSError) as e:
            self.add_row("FAILED " + what, size, {}, str(e))


def visit_sites(network, sites, measure):
    try:
        for site in sites:
            network.choose_link(site)
            measure(site)
    finally:
        network.choose_link("near")


def load_page(node, page, jobs):
    paths = [path.format(jobs=",".join(jobs)) for path in PAGES[page]]
    return map_in_threads(node.get, paths, BROWSER_CONNECTIONS)


class Bench:
    """The measurements that are repeated at each size of one growing cluster."""

    def __init__(self, args, fleet, report):
        self.args, self.fleet, self.report, self.first = args, fleet, report, fleet.first
        self.jobs, self.nodes_with_runs, self.has_keys = [], 0, False
        self.first.push_image("echo:1", [args.bin / "echo"])
        self.first.apply_job("echo", image="echo:1", command=["/bin/echo"], worker="lambda",
                             require=["node.name!=" + self.first.name])
        self.add_paused_job("paused")

    def add_paused_job(self, name):
        self.first.apply_job(name)
        self.first.request("POST", f"/v1/jobs/{name}/pause")

    def cancel_runs(self, job):
        self.first.request("POST", f"/v1/jobs/{job}/cancel")

    def wait_until_quiet(self, seconds=120):
        """Waits until the nodes' stores have had next to nothing to do for three seconds."""
        def is_quiet():
            meter = Meter(self.fleet)
            time.sleep(3)
            return meter.read(len(self.fleet.nodes))["store_requests"] < 10
        wait_until("the cluster is quiet", is_quiet, seconds, 0)

    def run_batch(self, count):
        meter = Meter(self.fleet)
        self.first.wait_for_success(
            self.first.run_cli("submit", "--count", count, "echo").split()[0])
        return meter.read(count)

    def measure_run(self, size):
        def measure(site):
            self.report.add_rounds(f"a run, {site}", size, [
                self.run_batch(self.args.runs) for _ in range(self.args.rounds)])
        self.run_batch(max(self.args.runs // 2, 20 * size))  # images arrive and workers start
        visit_sites(self.fleet.network, self.args.sites, measure)

    def measure_join(self, size):
        """The cluster has one node less than `size`."""
        if not self.has_keys:
            self.has_keys = True
            self.first.submit_many("paused", self.args.keys, key_prefix="key")
            self.cancel_runs("paused")
        self.wait_until_quiet()
        meter = Meter(self.fleet)
        self.fleet.grow(size)
        time.sleep(5)  # the roster has to change before any key moves
        self.wait_until_quiet()
        used = meter.read()
        self.report.add_row("a join", size, used,
                            f"{count_claims(self.fleet.nodes[-1]):,} of {self.args.keys:,} keys "
                            f"moved; {used['store_requests']:,.0f} store requests")

    def measure_idle(self, size):
        jobs = "paused", "paused-too"  # one job may not fill a node's queue
        self.add_paused_job(jobs[1])
        try:
            for job in jobs:
                self.first.submit_many(job, self.args.backlog // 2)
            time.sleep(3)
            meter = Meter(self.fleet)
            time.sleep(self.args.idle_seconds)
            self.report.add_row("an idle minute", size, meter.read(self.args.idle_seconds / 60),
                                f"{self.args.backlog:,} paused runs")
        finally:
            for job in jobs:
                self.cancel_runs(job)

    def store_runs_for_pages(self):
        if not self.jobs:
            self.jobs = [f"job-{i}" for i in range(self.args.jobs)]
            for job in self.jobs:
                self.add_paused_job(job)

        def submit_to_each_job(node):
            wait_until("the jobs are paused",
                       lambda: node.get(f"jobs/{self.jobs[-1]}").get("queue_paused"))
            for job in self.jobs:
                node.request("POST", f"/v1/jobs/{job}/runs", b"")
        map_in_threads(submit_to_each_job, self.fleet.nodes[self.nodes_with_runs:], 4)
        self.nodes_with_runs = len(self.fleet.nodes)
        for job in self.jobs:
            self.cancel_runs(job)
        self.wait_until_quiet()

    def measure_page(self, size):
        def measure(site):
            for page in "Runs", "Jobs":
                load_page(self.first, page, self.jobs[:BROWSER_CONNECTIONS])
                meter = Meter(self.fleet)
                answers = load_page(self.first, page, self.jobs)
                used = meter.read()
                partial = sum(bool(answer.get("partial")) for answer in answers)
                self.report.add_row(f"page {page}, {site}", size, used,
                                    f"{used['seconds']:.2f} s for the browser's {len(answers)} "
                                    f"requests, {partial} partial")
        self.store_runs_for_pages()
        visit_sites(self.fleet.network, self.args.sites, measure)

    @contextlib.contextmanager
    def limit_links(self):
        with contextlib.ExitStack() as stack:
            for node in self.fleet.nodes:
                node.machine.sh("tc qdisc add dev eth0 root tbf burst 256k latency 50ms "
                                f"rate {self.args.image_mbit}mbit")
                stack.callback(node.machine.sh, "tc qdisc del dev eth0 root")
            yield

    def measure_image(self, size):
        def submit_for_node(node):
            spec = urllib.parse.quote(json.dumps({"require": ["node.name=" + node.name]}))
            return json.loads(self.first.request("POST", f"/v1/jobs/{job}/runs?spec={spec}"))["id"]
        job = f"new-{size}"
        with self.limit_links():
            meter = Meter(self.fleet)
            self.first.push_image(f"{job}:1", random_bytes=self.args.image_mib << 20)
            self.first.apply_job(job, image=f"{job}:1")
            for run in map_in_threads(submit_for_node, self.fleet.nodes):
                self.first.wait_for_success(run, 1200)
            used = meter.read()
        sent = [used.pop("image_bytes " + node.name) for node in self.fleet.nodes]
        copies = sorted((round(b / sum(sent) * (size - 1)) for b in sent), reverse=True)
        self.report.add_row("a new image", size, used,
                            f"{used['seconds']:.1f} s; one node sent {max(sent) / sum(sent):.0%}; "
                            f"copies by node: {' '.join(str(n) for n in copies if n)}")

    def measure_size(self, size):
        """Returns False if the cluster did not reach this size."""
        try:
            if "join" in self.args.only:
                self.fleet.grow(size - 1)
                with self.report.note_failure("join", size):
                    self.measure_join(size)
            self.fleet.grow(size)
        except (Failure, OSError) as e:
            self.report.add_row("not carried", size, {}, f"at {len(self.fleet.nodes)} nodes: {e}")
            return False
        for name in "run", "image", "page", "idle":
            if name in self.args.only:
                with self.report.note_failure(name, size):
                    getattr(self, "measure_" + name)(size)
        return True


def count_claims(node):
    """Reads a copy of the store, because the node has it open."""
    for path in (node.dir / "data/db").glob("agent.db*"):
        shutil.copy(path, node.dir)
    with contextlib.closing(sqlite3.connect(node.dir / "agent.db")) as db:
        return db.execute("SELECT count(*) FROM claim").fetchone()[0]


def copy_history(node, count):
    """Copies the node's only run over six days. Unlike scale.copy_history(), this also copies the
    run's row of the search index, which the node would otherwise have to build first."""
    step_ms = scale.WEEK_MS // count
    first_ms = int(time.time() * 1000) - scale.WEEK_MS - 3600_000

    def make_row(row, ms):
        made = {**row, "id": (ms << 80).to_bytes(16, "big")}
        if "record" in row:
            text = "".join([scale.DIGITS[ms >> shift & 31] for shift in range(45, -1, -5)])
            made["record"] = row["record"].replace(run_id, text + "0" * 16)
        return tuple(made.values())

    with contextlib.closing(sqlite3.connect(node.dir / "data/db/agent.db")) as db:
        db.row_factory = sqlite3.Row
        db.executescript("PRAGMA journal_mode=OFF; PRAGMA cache_size=-100000")
        run_id = json.loads(db.execute("SELECT record FROM run").fetchone()[0])["id"]
        for table in "run", "card":
            row = dict(db.execute(f"SELECT * FROM {table}").fetchone())
            db.executemany(f"INSERT INTO {table} VALUES({','.join('?' * len(row))})",
                           (make_row(row, first_ms + i * step_ms) for i in range(count)))
        db.execute("UPDATE run_count SET n = n + ? WHERE n > 0", (count,))
        db.commit()
        db.execute("PRAGMA journal_mode=WAL")


def time_submit_ms(node, page):
    """The submit starts just after the page's requests, which is the worst moment."""
    browser = threading.Thread(target=lambda: page and load_page(node, page, ["plain"]))
    browser.start()
    time.sleep(0.03)
    began = time.monotonic()
    node.run_cli("submit", "--wait", "plain")
    took = time.monotonic() - began
    browser.join()
    return took * 1000


def measure_history(args, network, report):
    node = fleet_lab.Fleet(args.agent, args.inside, network).first
    try:
        node.run_cli("submit", "--wait", "plain")
        node.stop()
        copy_history(node, args.history)
        node.start().fleet.wait_until_settled([node])
        pages = [None, *PAGES]
        rounds = [[time_submit_ms(node, page) for page in pages] for _ in range(9)]
    finally:
        node.stop()
        shutil.rmtree(node.dir / "data/db")
    alone, *beside = map(statistics.median, zip(*rounds))
    report.add_row("submit --wait", 1, {}, f"{args.history:,} stored runs: {alone:.0f} ms; " +
                   "; ".join(f"with page {page} {ms / alone:.2f} x"
                             for page, ms in zip(PAGES, beside)))


def measure_dask(args, network, report):
    if not fleet_dask.is_installed():
        print("Dask is skipped: python3-distributed is not installed (packaging/deps bench)")
        return
    with fleet_dask.Dask(network, args.inside) as dask:
        for size in (size for size in args.nodes if size <= fleet_dask.WORKERS_MAX):
            dask.grow(size - 1)  # the scheduler stands for the first node
            dask.measure_tasks(args.runs // 2)
            visit_sites(network, args.sites, lambda site: report.add_rounds(
                f"a Dask task, {site}", size,
                [dask.measure_tasks(args.runs) for _ in range(args.rounds)]))


def measure_all(args):
    network, report = fleet_lab.Network(args.far_ms), Report(args.out)
    for name, measure in ("dask", measure_dask), ("history", measure_history):
        if name in args.only:
            with report.note_failure(name, 1):
                measure(args, network, report)
    if set(args.only) - {"dask", "history"}:
        bench = Bench(args, fleet_lab.Fleet(args.agent, args.inside, network), report)
        is_carried = True
        for size in args.nodes:
            if is_carried:
                is_carried = bench.measure_size(size)
            else:
                report.add_row("not carried", size, {}, "a smaller cluster did not settle")
        if args.logs:
            args.logs.mkdir(parents=True, exist_ok=True)
            for log in args.inside.glob("*/log"):
                shutil.copy(log, args.logs / f"{log.parent.name}.log")
    return any(row["what"].startswith("FAILED") for row in report.rows)


def parse_arguments():
    def split_words(text):
        return text.replace(",", " ").split()
    p = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    p.add_argument("--agent", required=True, type=os.path.abspath)
    p.add_argument("--bin", required=True, type=pathlib.Path, help="the folder with `echo`")
    p.add_argument("--nodes", type=lambda text: sorted(set(map(int, split_words(text)))),
                   help="sizes from 2 to 250 (3,10,30,100)")
    p.add_argument("--only", type=split_words, default=MEASUREMENTS, help=",".join(MEASUREMENTS))
    p.add_argument("--sites", type=split_words, default=["near", "far"], help="near,far")
    p.add_argument("--quick", action="store_true", help="3 and 10 nodes, and small counts")
    p.add_argument("--out", type=pathlib.Path, help="a file for the figures as JSON")
    p.add_argument("--logs", type=pathlib.Path, help="a folder for the nodes' logs")
    p.add_argument("--inside", type=pathlib.Path, help=argparse.SUPPRESS)
    for name, (default, _, meaning) in COUNTS.items():
        p.add_argument("--" + name.replace("_", "-"), type=int, help=f"{meaning} ({default})")
    args = p.parse_args()
    for name, defaults in COUNTS.items():
        if getattr(args, name) is None:
            setattr(args, name, defaults[args.quick])
    args.nodes = args.nodes or ([3, 10] if args.quick else [3, 10, 30, 100])
    if unknown := (set(args.only) - set(MEASUREMENTS)) | (set(args.sites) - {"near", "far"}):
        p.error(f"unknown name: {', '.join(sorted(unknown))}")
    if args.nodes[0] < 2 or args.nodes[-1] > 250:
        p.error("--nodes takes sizes from 2 to 250")
    return args


def main():
    args = parse_arguments()
    if args.inside:
        return measure_all(args)
    return fleet_lab.run_isolated(lambda top: [sys.executable, "-uB", *sys.argv, "--inside", top])


if __name__ == "__main__":
    sys.exit(main())
