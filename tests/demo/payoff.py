#!/usr/bin/env python3
"""What learning saves, live: Debian's openssl on four real agents, two of them without AES and SHA.

    sudo make demo-routing      or   tests/demo/payoff.py --agent build/agent [--runs N] [--svg F]

Two clusters get the same runs at the same time, so other load on the machine disturbs them alike.
One places by load, and the other learns. Nobody says what a job needs. Nothing is left behind.
"""
import argparse
import collections
import concurrent.futures
import contextlib
import hashlib
import math
import os
import pathlib
import subprocess
import tempfile

import local_cluster
import routing
from local_cluster import call

OLD = "-AESNI,-CLMUL,-SHA"
NODES = [("new-1", ""), ("old-1", OLD), ("new-2", ""), ("old-2", OLD)]
# Each script reads the file f so many times. SHA-512 is the control: it uses neither instruction.
FILES = "$(yes f | head -n {times})"
SCRIPTS = {
    "aes": f"cat {FILES} | openssl enc -aes-256-cbc -K {'0' * 64} -iv {'0' * 32} -bufsize 65536"
           " -out /dev/null",
    "sha256": f"openssl dgst -r -sha256 {FILES} | uniq",
    "sha512": f"openssl dgst -r -sha512 {FILES} | uniq",
}
PAYLOAD = os.urandom(1 << 20)
RUN_SECONDS = 0.55
POLICIES = ["least-loaded", "learned"]
COLOURS = ["#1764ab", "#4a98c9", "#c6dbef", "#999999"]

Seconds = dict[str, float]


def calibrate_script(script: str) -> str:
    """Returns the script with as many readings as take RUN_SECONDS on this machine, unmasked."""
    times = 300
    with tempfile.TemporaryDirectory() as folder:
        pathlib.Path(folder, "f").write_bytes(PAYLOAD)
        before = sum(os.times()[2:4])
        subprocess.run(["/bin/busybox", "sh", "-c", script.format(times=times)], cwd=folder,
                       check=True, stdout=subprocess.DEVNULL)
        seconds = max(0.01, sum(os.times()[2:4]) - before)
    return ("set -o pipefail; cd /tmp && cat > f && "
            + script.format(times=math.ceil(times * RUN_SECONDS / seconds)))


class Cluster(local_cluster.Cluster):
    def run_job(self, job: str, entry: int) -> tuple[str, float]:
        """Returns the run's node and processor seconds."""
        port = self.nodes[entry][1]
        _, run = call(port, "POST", f"/v1/jobs/{job}/runs", PAYLOAD, timeout=90, wait=60)
        if run.get("state") != "succeeded":
            raise SystemExit(f"demo: a run of {job} did not succeed: {run}")
        if job.startswith("sha"):
            _, output = call(port, "GET", f"/v1/runs/{run['id']}/output")
            if output != hashlib.new(job, PAYLOAD).hexdigest().encode() + b" *f\n":
                raise SystemExit(f"demo: run {run['id']} has a wrong hash: {output}")
        return run["node"], run["resources"]["cpu_seconds"]


def play_runs(clusters: dict[str, Cluster], runs: int) -> dict[str, Seconds]:
    """The runs come in at each node in turn. Returns each policy's processor seconds."""
    used: dict[str, Seconds] = {policy: collections.defaultdict(float) for policy in clusters}
    before = {policy: cluster.own_cpu_seconds() for policy, cluster in clusters.items()}
    print(f"\n{'':12}" + "".join(f"{policy:42}" for policy in clusters).rstrip())
    print("came in at  " + ("".join(f"{job:14}" for job in SCRIPTS) * len(clusters)).rstrip())
    with concurrent.futures.ThreadPoolExecutor() as pool:
        for entry in (i % len(NODES) for i in range(runs)):
            lines = dict.fromkeys(clusters, "")
            for job in SCRIPTS:
                ends = [pool.submit(c.run_job, job, entry) for c in clusters.values()]
                for policy, end in zip(clusters, ends):
                    node, seconds = end.result()
                    used[policy][job] += seconds
                    lines[policy] += f"{node} {seconds:.1f} s".ljust(14)
            print(f"{NODES[entry][0]:12}" + "".join(lines.values()).rstrip(), flush=True)
    for policy, cluster in clusters.items():
        used[policy]["agents"] = cluster.own_cpu_seconds() - before[policy]
    return used


def write_plot(used: dict[str, Seconds], path: str) -> None:
    scale = 440 / max(sum(parts.values()) for parts in used.values())
    out = ["<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 620 130' font-size='12' "
           "font-family='sans-serif'><rect width='620' height='130' fill='#fff'/>",
           "<text x='20' y='22' font-size='14'>Processor time of all runs and the agents</text>"]
    for row, (policy, parts) in enumerate(used.items()):
        x, y = 120.0, 34 + 32 * row
        out.append(f"<text x='110' y='{y + 17}' text-anchor='end'>{policy}</text>")
        for seconds, colour in zip(parts.values(), COLOURS):
            out.append(f"<rect x='{x:.1f}' y='{y}' width='{seconds * scale:.1f}' height='24' "
                       f"fill='{colour}'/>")
            x += seconds * scale
        out.append(f"<text x='{x + 6:.1f}' y='{y + 17}'>{sum(parts.values()):.1f} s</text>")
    for i, (name, colour) in enumerate(zip(used["learned"], COLOURS)):
        out.append(f"<rect x='{120 + i * 80}' y='106' width='12' height='12' fill='{colour}'/>"
                   f"<text x='{136 + i * 80}' y='117'>{name}</text>")
    pathlib.Path(path).write_text("\n".join([*out, "</svg>\n"]))


def main() -> None:
    p = argparse.ArgumentParser()
    p.add_argument("--agent", default="build/agent")
    p.add_argument("--runs", type=int, default=28, help="of each job")
    p.add_argument("--svg")
    a = p.parse_args()
    if a.runs < 1:
        p.error("--runs must be at least 1")
    if os.geteuid() != 0:
        raise SystemExit("demo: needs root, as 'agent serve' does: sudo make demo-routing")
    flags = pathlib.Path("/proc/cpuinfo").read_text().split()
    for job, flag in ("aes", "pclmulqdq"), ("sha256", "sha_ni"):
        if flag not in flags:
            print(f"This processor has no {flag} to hide, so the job {job} will gain nothing.")
    jobs = {job: calibrate_script(script) for job, script in SCRIPTS.items()}
    print("The old nodes hide their AES and SHA instructions. sha512 uses neither.")
    with contextlib.ExitStack() as stack:
        clusters = {policy: stack.enter_context(contextlib.closing(Cluster(
            a.agent, NODES, jobs, {"routing.policy": policy})))
            for policy in POLICIES}
        used = play_runs(clusters, a.runs)
        for words in ["profile", "aes"], ["status"]:
            print(f"\n$ agent {' '.join(words)}\n{clusters['learned'].command(*words)}", end="")
    routing.table("first runs included", used)
    if a.svg:
        write_plot(used, a.svg)
        print(f"plot: {a.svg}")


if __name__ == "__main__":
    main()
