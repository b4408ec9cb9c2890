#!/usr/bin/env python3
"""Short runs on large payloads, where learned placement has nothing to gain and must lose nothing.

    sudo make bench-short-runs      or   tests/demo/routing.py --agent build/agent [--runs N]

Six nodes on loopback, with default settings. Each runs its jobs with a mask of processor features
(OPENSSL_ia32cap, GLIBC_TUNABLES), so that they really differ: two have no AES, one has no SHA
extensions. Files of this machine arrive at random nodes to be encrypted, hashed and compressed,
while the jobs are edited and their image is replaced. Each policy has a cluster of its own, and all
get the same stream at the same time, so that other load on the machine disturbs them alike. Nothing
is left behind.
"""
import argparse
import collections
import contextlib
import hashlib
import json
import math
import os
import pathlib
import random
import subprocess
import time

import local_cluster
from local_cluster import IMAGE, call, tiny_image

NO_AES = "-AESNI,-CLMUL"
NODES = [("full-1", ""), ("full-2", ""), ("full-3", ""), ("nosha-1", "-SHA"),
         ("noaes-1", NO_AES), ("noaes-2", NO_AES)]
JOBS = {
    "aes-gcm": "crypt gcm",
    "sha-256": "crypt sha",
    "compress": "crypt zstd",
    "threads": "crypt zstd-threads",
    "waits": "md5sum && sleep 1",
    "rare": "set -o pipefail; crypt zstd | crypt gcm",
}
RARE_SHARE = 5  # the other jobs run five times as often as "rare"
EDITS = ["label", "variable", "image"] * 2
FIRST_RUNS = 10
# Every Debian 12 that can build the agent has these packages.
PACKAGES = ["bash", "binutils-common", "coreutils", "cpp-12", "dpkg", "gcc-12", "git", "libc6",
            "libc6-dev", "libssl-dev", "libssl3", "perl-base", "util-linux"]
SMALLEST, LARGEST = 64 << 10, 32 << 20
POLICIES = ["random", "least-loaded", "power-of-two", "learned"]


def debian_files():
    """The programs, libraries and documents of PACKAGES that are large enough, as (size, path)."""
    listed = subprocess.run(["dpkg-query", "-L", *PACKAGES], stdout=subprocess.PIPE, text=True)
    if listed.returncode != 0:
        raise SystemExit("demo: its payloads are files of Debian 12: run packaging/deps bench")
    paths = {pathlib.Path(line) for line in listed.stdout.splitlines() if line.startswith("/")}
    files = sorted((p.stat().st_size, p) for p in paths if p.is_file() and not p.is_symlink())
    return [(size, p) for size, p in files if size >= SMALLEST]


def draw_file(rng, files):
    """The file nearest to a size that is drawn evenly on a logarithmic scale."""
    wanted = rng.uniform(math.log(SMALLEST), math.log(LARGEST))
    return min(files, key=lambda file: abs(math.log(file[0]) - wanted))[1]


def image_with_crypt(path, program, version):
    """busybox and the crypt program, as `docker save` writes it. Each version has its own layer."""
    applets = subprocess.run(["/bin/busybox", "--list"], capture_output=True, text=True,
                             check=True).stdout.split()

    def fill(tar):
        for name in ("bin", "etc", "tmp"):
            tiny_image.add(tar, name, mode=0o1777 if name == "tmp" else 0o755)
        for source, name in [("/bin/busybox", "bin/busybox"), (program, "bin/crypt")]:
            tiny_image.add(tar, name, pathlib.Path(source).read_bytes(), 0o755)
        for applet in applets:
            if applet != "busybox":
                tiny_image.add(tar, "bin/" + applet, link="busybox")
        tiny_image.add(tar, "etc/passwd", b"root:x:0:0::/:/bin/sh\n")
        tiny_image.add(tar, "etc/version", f"{version}\n".encode())

    layer = tiny_image.tar_of(fill)
    config = json.dumps({
        "architecture": "amd64", "os": "linux",
        "config": {"Env": ["PATH=/bin", "OPENSSL_CONF=/dev/null"], "WorkingDir": "/tmp"},
        "rootfs": {"type": "layers", "diff_ids": ["sha256:" + hashlib.sha256(layer).hexdigest()]},
    }).encode()
    name = hashlib.sha256(config).hexdigest() + ".json"
    manifest = json.dumps([{"Config": name, "RepoTags": [IMAGE],
                            "Layers": ["layer.tar"]}]).encode()

    def outer(tar):
        tiny_image.add(tar, "layer.tar", layer)
        tiny_image.add(tar, name, config)
        tiny_image.add(tar, "manifest.json", manifest)

    path.write_bytes(tiny_image.tar_of(outer))


class Cluster(local_cluster.Cluster):
    def __init__(self, agent, crypt, settings):
        self.crypt, self.edits = crypt, collections.Counter()
        super().__init__(agent, NODES, JOBS, settings)

    def push(self):
        """Pushes to one node, as a user does; the others fetch the image."""
        image_with_crypt(self.dir / "image.tar", self.crypt, self.edits["image"])
        self.command("push", self.dir / "image.tar")

    def apply(self):
        for job, script in self.jobs.items():
            self.put_job(job, script, labels={"release": str(self.edits["label"])},
                         env={"RELEASE": str(self.edits["variable"])})

    def edit(self, what):
        """Changes a label, a variable or the image of all jobs."""
        self.edits[what] += 1
        if what == "image":
            self.push()
        else:
            self.apply()


def share_line(runs):
    """Where the last runs of each job went, by what the node has."""
    parts = []
    for job in JOBS:
        recent = [r for r in runs if r["job"] == job and r.get("node")][:16]
        where = collections.Counter(r["node"].split("-")[0] for r in recent)
        parts.append("/".join(str(where[c]) for c in ("full", "nosha", "noaes")))
    return "".join(f"{part:>10}" for part in parts)


def arrivals(runs_per_job, gap, seed):
    """Poisson arrivals at random nodes, as (seconds, job, index of the node, file)."""
    rng, files = random.Random(seed), debian_files()
    order = [job for job in JOBS
             for _ in range(runs_per_job // RARE_SHARE if job == "rare" else runs_per_job)]
    rng.shuffle(order)
    out, due = [], 0
    for job in order:
        due += rng.expovariate(1 / gap)
        out.append((due, job, rng.randrange(len(NODES)), draw_file(rng, files)))
    return out


def stream(clusters, plan):
    """Submits the runs to every cluster, with EDITS evenly between them. Returns each policy's
    records in the order of the plan."""
    edits = {len(plan) * (i + 1) // (len(EDITS) + 1): what for i, what in enumerate(EDITS)}
    begin = shown = time.monotonic()
    ids = {policy: [] for policy in clusters}
    turn = collections.deque(clusters.items())
    print("\nEach job's last 16 runs on nodes that have all / no SHA / no AES\n" + " " * 20 +
          "".join(f"{job:>10}" for job in JOBS), flush=True)
    for i, (due, job, node, file) in enumerate(plan):
        time.sleep(max(0, begin + due - time.monotonic()))
        if i in edits:
            for cluster in clusters.values():
                cluster.edit(edits[i])
            print(f"{'':8}all jobs get a new {edits[i]}", flush=True)
        payload = file.read_bytes()
        turn.rotate()  # no policy is always the first
        for policy, cluster in turn:
            status, body = call(cluster.nodes[node][1], "POST", f"/v1/jobs/{job}/runs", payload)
            assert status == 202, body
            ids[policy].append(body["id"])
        if time.monotonic() - shown > 10:
            shown = time.monotonic()
            for policy, cluster in clusters.items():
                line = share_line(cluster.runs())
                print(f"{shown - begin:4.0f} s  {policy:12}{line}", flush=True)
    return {policy: cluster.ended(ids[policy]) for policy, cluster in clusters.items()}


def verify(cluster, plan, runs):
    """Every run has succeeded, and the hashes are those of the files."""
    for (_, job, node, file), run in zip(plan, runs):
        if run["state"] != "succeeded":
            raise SystemExit(f"demo: a run of {job} on {file} did not succeed: {run}")
        algorithm = {"sha-256": "sha256", "waits": "md5"}.get(job)
        if algorithm:
            _, output = call(cluster.nodes[node][1], "GET", f"/v1/runs/{run['id']}/output")
            expected = hashlib.new(algorithm, file.read_bytes()).hexdigest()
            if not output.startswith(expected.encode()):
                raise SystemExit(f"demo: run {run['id']} has a wrong hash of {file}: {output}")


def cpu_seconds(runs, skip):
    """Each job's processor time, without its first `skip` runs."""
    return {job: sum([r["resources"]["cpu_seconds"] for r in runs if r["job"] == job][skip:])
            for job in JOBS}


def spread(policy, runs):
    print(f"\n{policy:14}" + "".join(f"{name:>9}" for name, _ in NODES))
    for job in JOBS:
        where = collections.Counter(r["node"] for r in runs if r["job"] == job)
        print(f"{job:14}" + "".join(f"{where[name]:9}" for name, _ in NODES))


def table(title, rows):
    columns = [*next(iter(rows.values())), "all"]
    print(f"\nProcessor seconds, {title}\n{'':14}" + "".join(f"{c:>9}" for c in columns))
    lines = {policy: [*cpu.values(), sum(cpu.values())] for policy, cpu in rows.items()}
    for policy, line in lines.items():
        print(f"{policy:14}" + "".join(f"{seconds:9.2f}" for seconds in line))
    if "learned" in lines and "least-loaded" in lines:
        print(f"{'difference':14}" + "".join(
            f"{100 * (new / old - 1):+7.0f} %" if old else f"{'-':>9}"
            for new, old in zip(lines["learned"], lines["least-loaded"])))


def main():
    p = argparse.ArgumentParser()
    p.add_argument("--agent", default="build/agent")
    p.add_argument("--crypt", default="build/demo/crypt")
    p.add_argument("--runs", type=int, default=60, help="of each job but the rare one")
    p.add_argument("--gap", type=float, default=0.4, help="mean seconds between arrivals")
    p.add_argument("--seed", type=int, default=1)
    p.add_argument("--policy", action="append", choices=POLICIES,
                   help="may be repeated; default: least-loaded and learned")
    a = p.parse_args()
    if a.runs <= FIRST_RUNS or a.gap <= 0:
        p.error(f"--runs must be above {FIRST_RUNS}, and --gap above 0")
    if os.geteuid() != 0:
        raise SystemExit("demo: needs root, as 'agent serve' does: sudo make bench-short-runs")
    plan = arrivals(a.runs, a.gap, a.seed)
    sizes = sorted(file.stat().st_size for _, _, _, file in plan)
    print(f"seed {a.seed}: {len(plan)} runs on files of {sizes[0] >> 10} KiB to "
          f"{sizes[-1] / 2**20:.0f} MiB, {sum(sizes) >> 20} MiB in all")
    with contextlib.ExitStack() as stack:
        clusters = {policy: stack.enter_context(contextlib.closing(
                        Cluster(a.agent, a.crypt, {"routing.policy": policy})))
                    for policy in dict.fromkeys(a.policy or ["least-loaded", "learned"])}
        results = stream(clusters, plan)
        own = {policy: cluster.own_cpu_seconds() for policy, cluster in clusters.items()}
        for policy, cluster in clusters.items():
            verify(cluster, plan, results[policy])
            spread(policy, results[policy])
        if "learned" in clusters:
            for words in (["profile", "aes-gcm"], ["status"]):
                print(f"\n$ agent {' '.join(words)}\n{clusters['learned'].command(*words)}", end="")
    table(f"after each job's first {FIRST_RUNS} runs",
          {policy: cpu_seconds(runs, FIRST_RUNS) for policy, runs in results.items()})
    table("all runs", {policy: {**cpu_seconds(runs, 0), "agents": own[policy]}
                       for policy, runs in results.items()})


if __name__ == "__main__":
    main()
