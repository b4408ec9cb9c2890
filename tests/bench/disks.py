#!/usr/bin/env python3
"""A run's own disk beside the plain disk below it and podman's writable layer, in turns.

    disks.py AGENT [--quick]

The same busybox script runs in each and times its own steps, so a start costs nobody anything."""
import os
import pathlib
import shutil
import statistics
import subprocess
import sys
import tarfile
import time

import bench
import compare
from bench import tiny_image

ROUNDS = 3
STEPS = ("write, with fsync", "read, past the cache", "make small files", "remove them")
SCRIPT = """set -e; b=/bin/busybox; cd {place}; now() {{ $b cut -d' ' -f1 /proc/uptime; }}
now; $b dd if=/dev/zero of=big bs=1M count={mib} conv=fsync status=none
now; $b dd if=big of=/dev/null bs=1M iflag=direct status=none
now; $b mkdir many; i=0; while [ $i -lt {files} ]; do echo $i > many/$i; i=$((i+1)); done
now; $b rm -r many
now; $b rm big"""


def steps_of(argv: list[str], env: dict[str, str]) -> list[float]:
    """The seconds of each step."""
    out = subprocess.run(argv, check=True, capture_output=True, stdin=subprocess.DEVNULL, env=env)
    marks = [float(word) for word in out.stdout.split()]
    return [max(b - a, 0.01) for a, b in zip(marks, marks[1:])]


def ways(node: bench.Node, mib: int, files: int) -> dict[str, list[str]]:
    """The command that runs the script, for each place."""
    def script(place: object) -> list[str]:
        return ["/bin/busybox", "sh", "-c", SCRIPT.format(place=place, mib=mib, files=files)]
    layer = tiny_image.tar_of(compare.fill)
    bench.layout(node.dir / "box.tar", [layer], {"Env": ["PATH=/bin"]})
    node.cli("push", node.dir / "box.tar", "compare/box:1", stdout=subprocess.DEVNULL)
    (node.dir / "layer.tar").write_bytes(layer)
    with tarfile.open(node.dir / "layer.tar") as tar:
        tar.extractall(node.dir / "rootfs")
    (node.dir / "plain").mkdir()
    found = {"plain disk": script(node.dir / "plain"),
             "agent": [node.agent, "submit", "compare/box:1", "--wait", "--disk", "4GiB",
                       "--memory", "2GiB", "--", *script("/root")]}
    podman = compare.methods(node, node.dir).get("podman")
    if podman:
        found["podman"] = podman(script("/root"), "disk", 0)
    return found


def start_ms(node: bench.Node, *options: str) -> float:
    """The median from submit to result of a job that does nothing, by the client."""
    took = []
    for _ in range(15):
        began = time.monotonic()
        node.cli("submit", "compare/box:1", "--wait", *options, "--", "/bin/busybox", "true",
                 stdin=subprocess.DEVNULL)
        took.append((time.monotonic() - began) * 1000)
    return statistics.median(took)


def bench_disks(agent: str, quick: bool) -> dict[str, object]:
    if not os.path.exists("/dev/loop-control") or shutil.disk_usage("/var/tmp").free < 16 << 30:
        print("\ndisks: left out; it needs /dev/loop-control and 16 GiB free in /var/tmp")
        return {}
    mib, files = (512, 5000) if quick else (1024, 20000)
    node = bench.Node(agent)
    try:
        commands = ways(node, mib, files)
        env = {**os.environ, "AGENT_ADDR": node.addr}
        rounds = [{name: steps_of(argv, env) for name, argv in commands.items()}
                  for _ in range(ROUNDS)]
        starts = {"in memory": start_ms(node), "10 GiB on disk": start_ms(node, "--disk", "10GiB")}
    finally:
        node.close()
    rates = {name: [amount / statistics.median(r[name][i] for r in rounds)
                    for i, amount in enumerate((mib, mib, files, files))] for name in commands}
    print(f"\n{f'{mib} MiB, {files} files':<34}", *(f"{name:>18}" for name in rates))
    for i, step in enumerate(STEPS):
        print(f"{step + (', MiB/s' if i < 2 else ', files/s'):<34}",
              *(f"{r[i]:>10.0f} {r[i] / rates['plain disk'][i]:>5.2f} x" for r in rates.values()))
    for name, ms in starts.items():
        print(f"{'no-op by the client, ' + name:<36} {ms:>8.1f} ms")
    return {"per_second": rates, "no_op_ms": starts}


if __name__ == "__main__":
    bench_disks(str(pathlib.Path(sys.argv[1]).resolve()), "--quick" in sys.argv)
