"""Installs the packages of a package.json below the build directory. None of their scripts runs.

    npm_packages.py PACKAGE_JSON      prints the folder that has their node_modules
"""
import fcntl
import hashlib
import json
import pathlib
import shutil
import subprocess
import sys
import tempfile

from debian_image import Unavailable

TOP = pathlib.Path(__file__).resolve().parents[2]
LIST = TOP / "tests" / "package.json"


def find_node():
    """The path of the program `node`, if it is as new as tests/package.json requires."""
    oldest = int(json.loads(LIST.read_bytes())["engines"]["node"].removeprefix(">="))
    path = shutil.which("node")
    if not path or int(subprocess.check_output([path, "--version"])[1:].split(b".")[0]) < oldest:
        raise Unavailable(f"Node.js {oldest} or later is not on the PATH (see tests/README.md)")
    return pathlib.Path(path).resolve()


def run_npm(folder, *words):
    try:
        subprocess.run(["npm", *words, "--ignore-scripts", "--no-update-notifier",
                        "--fetch-retries=1", "--fetch-timeout=20000"],
                       cwd=folder, check=True, capture_output=True, text=True, timeout=240)
    except (OSError, subprocess.SubprocessError) as e:
        why = str(getattr(e, "stderr", None) or e)
        raise Unavailable(f"npm {words[0]} failed: {why[:300]}") from None


def install(packages, into):
    shutil.copy(packages, into)
    run_npm(into, "install", "--no-audit", "--no-fund", "--no-package-lock")


def node_modules(packages=LIST):
    """The folder with the packages. Another list gives another folder, and a caller waits for
    whoever installs the same one beside it."""
    find_node()
    top = TOP / "build" / "npm"
    top.mkdir(parents=True, exist_ok=True)
    done = top / hashlib.sha256(packages.read_bytes()).hexdigest()[:12]
    with open(top / "lock", "w", encoding="utf-8") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not done.exists():
            with tempfile.TemporaryDirectory(dir=top) as scratch:
                part = pathlib.Path(scratch) / "new"
                part.mkdir()
                install(packages, part)
                part.rename(done)
    return done / "node_modules"


def fetch_archive(spec):
    """The bytes of a package such as "zod@4.7.4", as a registry serves them."""
    done = TOP / "build/npm/archives" / spec.replace("/", "+")
    if not done.exists():
        done.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=done.parent) as scratch:
            run_npm(scratch, "pack", spec)
            next(pathlib.Path(scratch).glob("*.tgz")).rename(done)
    return done.read_bytes()


if __name__ == "__main__":
    print(node_modules(pathlib.Path(sys.argv[1])).parent)
