#!/usr/bin/env python3
"""A video is split, encoded and joined on three real agents, and its owner is killed halfway.

    sudo make demo-pipeline      or   tests/demo/pipeline.py --agent build/agent [--rounds N]

The nodes share no volume. Two of them hide their SHA and AES instructions from openssl, and nobody
says what a step needs. The encoding is lossless, so each frame can be compared with the original.
"""
import argparse
import collections
import contextlib
import os
import pathlib
import subprocess
from typing import Any

import local_cluster
import payoff
from local_cluster import IMAGE, OPENSSL, call

FFMPEG = "ffmpeg -nostdin -v error"
NODES = [("old-1", payoff.OLD), ("old-2", payoff.OLD), ("new", "")]
FRAMES_PER_PART = 50
PARTS = 8
CIPHER = "openssl enc -aes-256-cbc -pbkdf2 -iter 1000000 -pass pass:demo"
# For each job, the trigger that starts it and its script.
STEPS: dict[str, tuple[dict[str, Any], str]] = {
    "split": ({}, f"{FFMPEG} -i $PAYLOAD_FILE -c copy -f segment -segment_time 2"
                  " -reset_timestamps 1 /out/%03d.mkv"),
    "encode": ({"job": "split", "each": "file", "batch": {"concurrency": 2}},
               f"{FFMPEG} -i $PAYLOAD_FILE -c:v libx264 -preset veryfast -qp 0 /out/part.mkv"),
    "checksum": ({"job": "split", "payload": "files"},
                 "openssl dgst -r -sha256 $PAYLOAD_FILE > /out/sum"),
    "join": ({"job": ["encode", "checksum"], "payload": "files"},
             "cd /tmp; tar x; printf 'file %s\\n' encode/*/part.mkv > list;"
             f" {FFMPEG} -f concat -i list -c copy -metadata comment=$(head -c 64 checksum/sum)"
             " -f matroska -"),
    "encrypt": ({"job": "join", "payload": "output"}, CIPHER),
}


class Cluster(local_cluster.Cluster):
    programs = [OPENSSL, "/usr/bin/ffmpeg"]

    def apply(self) -> None:
        for job, (after, script) in STEPS.items():
            status, body = call(self.nodes[0][1], "PUT", f"/v1/jobs/{job}", {
                "image": IMAGE, "command": ["/bin/sh", "-ec", script], "files": "/out",
                "triggers": {"after": [after] if after else []}})
            assert status == 201, body

    def spread_image(self) -> None:
        """Without this, fetching and unpacking ffmpeg costs more than any step here can gain."""
        for name, _, _ in self.nodes:
            self.command("submit", IMAGE, "--wait", "-p", os.devnull,
                         "--require", f"node.name={name}", "--", "/bin/true")

    def read_steps(self, root: str) -> dict[str, Any]:
        """Returns the record of each job's run."""
        _, body = call(self.nodes[1][1], "GET", f"/v1/runs/{root}/pipeline")
        return {step["job"]: step["run"] for step in body.get("steps", []) if "run" in step}

    def judge_move(self, run: str) -> str:
        """Compares the times that were expected on new and on old-1 when the run was placed."""
        _, body = call(self.nodes[0][1], "GET", f"/v1/runs/{run}/placement")
        seconds = {c["node"]: c["expected"]["transfer_seconds"] + c["expected"]["run_seconds"]
                   for c in body["candidates"] if "expected" in c}
        if not {"new", "old-1"} <= seconds.keys():
            return "an unknown time"
        return "less than it saves" if seconds["new"] < seconds["old-1"] else "more than it saves"

    def make_command(self, *words: str) -> list[str]:
        """Returns a command line for the node that is not killed."""
        return [self.agent, *words, "--node", f"127.0.0.1:{self.nodes[1][1]}"]

    def show(self, *words: str, start: str = "") -> None:
        text = subprocess.check_output(self.make_command(*words), text=True)
        print(f"\n$ agent {' '.join(words)}\n{text[text.index(start):].strip()}", flush=True)


def make_video(path: pathlib.Path, parts: int) -> str:
    subprocess.run([*FFMPEG.split(), "-f", "lavfi", "-i", "testsrc2=s=480x270:r=25", "-frames:v",
                    str(parts * FRAMES_PER_PART), "-c:v", "ffvhuff", path], check=True)
    return str(path)


def hash_frames(video: bytes) -> list[bytes]:
    lines = subprocess.check_output([*FFMPEG.split(), "-i", "-", "-f", "framemd5", "-"],
                                    input=video).splitlines()
    return [line.split()[-1] for line in lines if not line.startswith(b"#")]


def show_placement(cluster: Cluster, rounds: int) -> None:
    clip = make_video(cluster.dir / "clip.mkv", 2)
    jobs = [job for job in STEPS if job != "encode"]
    print(f"\n1. A short clip goes to old-1, {rounds} times. Each step's node and processor time:\n"
          + "".join(f"{job:>18}" for job in jobs), flush=True)
    history = []
    for _ in range(rounds):
        root = cluster.command("submit", "split", "-p", clip).strip()
        subprocess.run(cluster.make_command("wait", "--pipeline", root), check=True,
                       stdout=subprocess.DEVNULL)
        steps = cluster.read_steps(root)
        history.append(steps)
        print("".join(f"{steps[job]['node']:>10}{steps[job]['resources']['cpu_seconds'] * 1e3:5.0f}"
                      " ms" for job in jobs), flush=True)
    cluster.show("explain", history[-1]["encrypt"]["id"])
    checksums = [steps["checksum"]["id"] for steps in history]
    costly = [run for run in checksums if cluster.judge_move(run).startswith("more")]
    cluster.show("explain", (costly or checksums)[-1])
    print(f"\nBoth steps compute SHA-256, which is faster on new. From round {rounds // 3 + 1} on,"
          " moving the input to new\nwas expected to cost (almost nothing if new had its replica):")
    for job in "encrypt", "checksum":
        nodes = collections.defaultdict(list)
        for steps in history[rounds // 3:]:
            nodes[cluster.judge_move(steps[job]["id"])].append(steps[job]["node"])
        for verdict, names in sorted(nodes.items()):
            print(f"  {job:10}{verdict} in {len(names)} rounds: {names.count('new')} ran on new,"
                  f" {names.count('old-1')} stayed on old-1")


def show_failover(cluster: Cluster) -> None:
    def count_encoded() -> int:
        batch = cluster.read_steps(root).get("encode", {}).get("batch")
        return int(batch["counts"]["succeeded"]) if batch else 0
    video = pathlib.Path(make_video(cluster.dir / "video.mkv", PARTS))
    print(f"\n2. The whole video ({video.stat().st_size >> 20} MiB) goes to old-1.", flush=True)
    root = cluster.command("submit", "split", "-p", video).strip()
    cluster.wait("half of the parts", lambda: count_encoded() >= PARTS // 2)
    name, port, owner = cluster.nodes[0]
    done = count_encoded()
    owner.kill()
    owner.wait()
    try:
        print(f"{done} of {PARTS} parts are encoded. SIGKILL for {name}, which owns the pipeline.\n"
              f"\n$ agent wait --pipeline {root}", flush=True)
        result = subprocess.check_output(cluster.make_command("wait", "--pipeline", root),
                                         timeout=300)
        cluster.show("inspect", root, start="\npipeline ")
    finally:  # a node that starts removes the sandboxes and cgroups that the kill has left
        cluster.nodes[0] = name, port, subprocess.Popen(owner.args, stderr=subprocess.DEVNULL)
        cluster.wait(f"{name} to return", cluster.whole)
    wanted = hash_frames(video.read_bytes())
    got = hash_frames(subprocess.check_output([*CIPHER.split(), "-d"], input=result))
    print(f"\n3. The result has {len(got)} of {len(wanted)} frames;"
          f" {sum(a == b for a, b in zip(got, wanted))} are the same as in the original.")
    if got != wanted:
        raise SystemExit("demo: the video is not whole")


def main() -> None:
    p = argparse.ArgumentParser()
    p.add_argument("--agent", default="build/agent")
    p.add_argument("--rounds", type=int, default=12, help="pipelines from which the nodes learn")
    a = p.parse_args()
    if a.rounds < 1:
        p.error("--rounds must be at least 1")
    if os.geteuid() != 0:
        raise SystemExit("demo: needs root, as 'agent serve' does: sudo make demo-pipeline")
    print("split -+- encode (each part) -+- join --- encrypt\n"
          "       `- checksum -----------'\n\n"
          "Three nodes start and fetch the image. old-1 and old-2 hide SHA and AES from openssl;\n"
          "ffmpeg is as fast on all three.", flush=True)
    if "sha_ni" not in pathlib.Path("/proc/cpuinfo").read_text():
        print("This processor has no x86 SHA instructions, so no step is expected to move.")
    with contextlib.closing(Cluster(a.agent, NODES, STEPS, {})) as cluster:
        cluster.spread_image()
        show_placement(cluster, a.rounds)
        show_failover(cluster)


if __name__ == "__main__":
    main()
