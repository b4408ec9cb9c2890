#!/usr/bin/env python3
"""From saving a Python file to its result: `agent apply` and `agent submit --wait`.

    edit.py AGENT [--quick]

Part of make bench. The floor is the same file, run by the same Python without a sandbox. The second
folder also has a model and many small packages, which do not change."""
import os
import pathlib
import statistics
import subprocess
import sys
import time
from collections.abc import Callable

import bench

import lambda_images  # bench has put tests/lib on the path

COMMAND = [lambda_images.PYTHON, "-S", "main.py"]


def median_ms(folder: pathlib.Path, rounds: int, result: Callable[[], bytes]) -> float:
    took = []
    for i in range(rounds + 1):
        began = time.monotonic()
        (folder / "main.py").write_text(f"print({i})\n")
        assert result() == f"{i}\n".encode()
        took.append((time.monotonic() - began) * 1000)
    return statistics.median(took[1:])  # the first round sends everything


def bench_edit(agent: str, quick: bool) -> dict[str, float]:
    rounds, mib, files = (5, 32, 2000) if quick else (21, 512, 20000)
    node = bench.Node(agent)
    folder = node.dir / "code"
    os.environ["XDG_CACHE_HOME"] = str(node.dir / "cache")

    def by_agent() -> bytes:
        node.cli("apply", "-f", folder / "job.yaml", stdout=subprocess.DEVNULL)
        return node.cli("submit", "--wait", "edit", stdin=subprocess.DEVNULL,
                        stdout=subprocess.PIPE).stdout
    try:
        node.cli("push", "-", "python:3", input=lambda_images.python_layer(),
                 stdout=subprocess.DEVNULL)
        folder.mkdir()
        (folder / "job.yaml").write_text(f"name: edit\ncode: {{from: 'python:3'}}\n"
                                         f"command: {COMMAND}\n")
        result = {
            "floor: python main.py": median_ms(
                folder, rounds, lambda: subprocess.check_output(COMMAND, cwd=folder)),
            "one script": median_ms(folder, rounds, by_agent)}
        with open(folder / "model.bin", "wb") as model:
            for _ in range(mib):
                model.write(os.urandom(1 << 20))
        for i in range(files):
            package = folder / "site-packages" / f"p{i // 20}"
            package.mkdir(parents=True, exist_ok=True)
            (package / f"m{i}.py").write_text(f"x = {i}\n" * 200)
        result[f"beside {mib} MiB and {files} files"] = median_ms(folder, rounds, by_agent)
    finally:
        del os.environ["XDG_CACHE_HOME"]
        node.close()
    print("\nfrom saving a Python file to its result")
    for name, ms in result.items():
        print(f"{name:<36} {ms:>8.1f} ms {ms / result['floor: python main.py']:>6.1f} x")
    return result


if __name__ == "__main__":
    bench_edit(str(pathlib.Path(sys.argv[1]).resolve()), "--quick" in sys.argv)
