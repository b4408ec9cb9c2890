#!/usr/bin/env python3
"""A struct NAME_args borrows its pointers for the time of one call. So no other struct or union
may have one as a member: that would keep the pointers over a wait. It may be a parameter of a
function pointer, and a part of another ..._args. A member may point to one only in a file that
calls NAME_keep(), which makes a copy that owns what it points at.

A pool thread gets its job and nothing else. So agent/ starts pool work only through scopes, and
a job's struct has no pointer to what the loop uses."""
import argparse
import os
import re
import sys
from collections.abc import Iterator

import rules

# The client's command line: it points into argv, which lives as long as the process.
NOT_BORROWED = {"cli_args"}
TOKEN = re.compile(r"\b(?:struct|union)\b\s*(?:__attribute__\s*\(\(.*?\)\)\s*)?(?P<tag>\w*)"
                   r"\s*(?P<body>\{)?|[{}()]")
LOOP_STATE = re.compile(r"\bstruct (node|api|api_call|query|request|attempt|scope|iron)\s*\*")
POOL_START = re.compile(r"\b(?:SCOPE_WORK\(|SCOPE_WORK_IN\([^,]+,|scope_work_last\()[^,]+,\s*(\w+)")


def pool_problems_of(path: str, text: str) -> Iterator[str]:
    code = rules.code_only(text)
    if path.startswith("agent/") and "loop_work_start(" in code:
        yield f"{path}: loop_work_start() shows the thread all of its caller: use SCOPE_WORK()"
    for work in sorted(set(POOL_START.findall(code))):
        job = re.search(rf"\b{work}\(void \*\w+\)\s*\{{[^;]*?\bstruct (\w+) \*", code)
        body = job and re.search(rf"^struct {job[1]} \{{.*?^\}}", code, re.S | re.M)
        shared = body and LOOP_STATE.search(body[0])
        if job and shared:
            yield f"{path}: struct {job[1]} is the job of {work}(), and points to a struct " \
                f"{shared[1]}, which the loop uses: copy what the thread needs"


def problems_of(path, text):
    code = rules.code_only(text)
    nesting = []  # for each open bracket: the tag if it opens a struct or union, else None
    for m in TOKEN.finditer(code):
        tag, owner = m["tag"], nesting[-1] if nesting else None
        if tag and tag.endswith("_args") and tag not in NOT_BORROWED \
                and owner is not None and not owner.endswith("_args") \
                and not (code.startswith("*", m.end()) and f"{tag[:-5]}_keep(" in code):
            line = code.count("\n", 0, m.start()) + 1
            yield f"{path}:{line}: struct {owner or '(unnamed)'} keeps a struct {tag}, " \
                "which only borrows its pointers: copy what is needed"
        if m["body"]:
            nesting.append(tag or owner or "")
        elif m[0] in "{(":
            nesting.append(None)
        elif m[0] in "})" and nesting:
            nesting.pop()


def main():
    ap = argparse.ArgumentParser(description=__doc__)
    ap.add_argument("--root", default=".")
    args = ap.parse_args()
    files, problems = rules.sources(args.root), []
    for path in files:
        with open(os.path.join(args.root, path), encoding="utf-8") as f:
            text = f.read()
        problems += [*problems_of(path, text), *pool_problems_of(path, text)]
    return rules.report("borrowed", problems, len(files))


sys.exit(main())
