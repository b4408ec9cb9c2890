#!/usr/bin/env python3
"""Runs flake8 on Python, mypy on Python outside tests/, and eslint on JavaScript. The files in
unlinted.txt are left out. A linter that has no file to read is skipped, and does not pass."""
import argparse
import json
import os
import pathlib
import subprocess
import sys

import rules

HERE = pathlib.Path(__file__).resolve().parent
sys.path.append(str(HERE.parent / "lib"))
import npm_packages  # noqa: E402


def is_python(path):
    if path.suffix:
        return path.suffix == ".py"
    with open(path, "rb") as f:
        first = f.readline(100)
    return first.startswith(b"#!") and b"python" in first


def flake8():
    return [sys.executable, "-m", "flake8", "--isolated", "--max-line-length=100"], {}


def mypy():
    return [sys.executable, "-m", "mypy", "--strict", "--scripts-are-modules",
            "--follow-imports=silent", "--cache-dir=/dev/null"], {}


def eslint():
    modules = npm_packages.node_modules(HERE / "package.json")
    return [modules / ".bin/eslint", "--max-warnings=0", "--config", HERE / "eslint.config.cjs"], \
        {"NODE_PATH": str(modules)}


def run(linter, files, root):
    """Prints the outcome, and returns "passed", "failed" or "skipped"."""
    name = linter.__name__
    if not files:
        print(f"SKIP {name}: no file for it")
        return "skipped"
    try:
        command, env = linter()
    except npm_packages.Unavailable as e:
        print(f"FAIL {name}: {e}")
        return "failed"
    code = subprocess.run([*command, *files], cwd=root, env={**os.environ, **env}).returncode
    print(f"{'FAIL' if code else 'ok  '} {name}: {len(files)} files", flush=True)
    return "failed" if code else "passed"


def main():
    ap = argparse.ArgumentParser(description=__doc__)
    ap.add_argument("--root", default=".", type=pathlib.Path)
    ap.add_argument("--results", type=pathlib.Path)
    ap.add_argument("only", nargs="*", help="these files instead of all")
    args = ap.parse_args()
    unlinted = set((HERE / "unlinted.txt").read_text().splitlines())
    files = [f for f in args.only or rules.tracked(args.root)
             if f not in unlinted and "/corpus/" not in f]
    python = [f for f in files if is_python(args.root / f)]
    outcomes = [run(flake8, python, args.root),
                run(mypy, [f for f in python if not f.startswith("tests/")], args.root),
                run(eslint, [f for f in files if f.endswith((".js", ".mjs", ".cjs"))], args.root)]
    if args.results:
        args.results.parent.mkdir(parents=True, exist_ok=True)
        args.results.write_text(json.dumps(
            {word: outcomes.count(word) for word in ("passed", "failed", "skipped")}))
    return 1 if "failed" in outcomes else 0


sys.exit(main())
