#!/usr/bin/env python3
"""Sizes and habits: functions of at most 70 lines, files under 1,000, a README in every folder, no
unfinished work, no tabs, no line over 100 columns, and a rule for every pool that callers share."""
import argparse
import os
import re
import sys

import rules

FUNCTION_LINES_MAX = 70
FILE_LINES_MAX = 999
COLUMNS_MAX = 100
TEXT = (".c", ".h", ".py", ".sh", ".md", ".html", ".css", ".js", ".conf", ".example")
# Prose and pages; and C, where clang-format decides.
WIDE_OK = (".md", ".html", ".css", ".js", ".c", ".h", ".example")
UNFINISHED = re.compile(r"\b(TODO|FIXME|XXX|not implemented|unimplemented)\b")
# A function that refuses because a limit is reached asks common/share.h, or its comment "Pool: ..."
# says why no prefix can take what others need.
REFUSES = re.compile(r'ANSWER_(JOB_)?QUEUE_FULL(?!\])|"(queue|table)_full"|"TOOMANYREQUESTS"')
HAS_RULE = re.compile(r"\b(share_take|share_admits|base_rows_admit)\(|\bPool: \w")


def functions(text):
    """(name, first line, number of lines) of each function: with our layout its braces are the only
    ones in column 0 that stand alone."""
    start = None
    name = "?"
    for n, line in enumerate(rules.code_only(text).splitlines(), 1):
        if line.startswith("{") and start is None:
            start = n
        elif line.startswith("}") and start is not None:
            yield name, start, n - start + 1
            start = None
        elif start is None:
            m = re.match(r"TEST\w*\((\w+)\)|[A-Za-z_].*?(\w+)\(", line)
            if m:
                name = m[1] or m[2]


def problems_of(root, path):
    with open(os.path.join(root, path), encoding="utf-8", errors="replace") as f:
        text = f.read()
    lines = text.splitlines()
    if len(lines) > FILE_LINES_MAX:
        yield f"{path}: {len(lines)} lines; what is the second thing in it?"
    for n, line in enumerate(lines, 1):
        if len(line) > COLUMNS_MAX and not path.endswith(WIDE_OK):
            yield f"{path}:{n}: {len(line)} columns"
        if "\t" in line and path.endswith((".c", ".h", ".py")):
            yield f"{path}:{n}: a tab"
        if UNFINISHED.search(line) and path != "tests/check/style.py":
            yield f"{path}:{n}: unfinished work: {line.strip()}"
    if path.endswith((".c", ".h")):
        for name, first, count in functions(text):
            if count > FUNCTION_LINES_MAX:
                yield f"{path}:{first}: {name}() has {count} lines"
            body = "\n".join(lines[first - 1:first + count])
            refusals = [s for s in body.split(";") if REFUSES.search(s) and "of memory" not in s]
            if refusals and path.startswith("agent/") and not HAS_RULE.search(body):
                yield f"{path}:{first}: {name}() refuses at a limit, and names no rule for prefixes"


def main():
    ap = argparse.ArgumentParser(description=__doc__)
    ap.add_argument("--root", default=".")
    args = ap.parse_args()
    files = [f for f in rules.tracked(args.root) if f.endswith(TEXT) and "/corpus/" not in f
             and not f.startswith("tests/check/selftest")]
    problems = [p for f in files for p in problems_of(args.root, f)]
    folders = {os.path.dirname(f) for f in files if f.split("/")[0] in ("agent", "common", "tests",
                                                                        "packaging")}
    for d in sorted(folders):
        if d.count("/") <= 1 and d != "agent" and not os.path.exists(
                os.path.join(args.root, d, "README.md")):
            problems.append(f"{d}: has no README.md")
    return rules.report("style", problems, len(files))


sys.exit(main())
