#!/usr/bin/env python3
"""A struct NAME_args borrows its pointers for the time of one call. So no other struct or union
may have one as a member: that would keep the pointers over a wait. It may be a parameter of a
function pointer, and a part of another ..._args. A member may point to one only in a file that
calls NAME_keep(), which makes a copy that owns what it points at."""
import argparse
import os
import re
import sys

import rules

# The client's command line: it points into argv, which lives as long as the process.
NOT_BORROWED = {"cli_args"}
TOKEN = re.compile(r"\b(?:struct|union)\b\s*(?:__attribute__\s*\(\(.*?\)\)\s*)?(?P<tag>\w*)"
                   r"\s*(?P<body>\{)?|[{}()]")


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
            problems += problems_of(path, f.read())
    return rules.report("borrowed", problems, len(files))


sys.exit(main())
