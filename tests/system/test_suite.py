"""What the system tests themselves must keep to."""
import functools
import os
import re
import subprocess
import sys
import time

import parts
from conftest import TOP


@functools.cache
def collected(seed, *more):
    p = subprocess.run([sys.executable, "-m", "pytest", "--collect-only", "-q", "-p",
                        "no:cacheprovider", str(TOP / "tests" / "system"), *more], check=True,
                       text=True, capture_output=True,
                       env={**os.environ, "PYTHONHASHSEED": str(seed)})
    return [line for line in p.stdout.splitlines() if "::" in line]


def test_names_of_tests_depend_on_neither_the_clock_nor_chance():
    """pytest-xdist runs nothing when its workers collect different names."""
    first = collected(1)
    time.sleep(1)  # a clock shows another second
    assert len(first) > 1000 and collected(2) == first


def test_every_test_is_in_one_part_and_the_lists_name_only_tests():
    every = collected(1)
    in_parts = [test for part in parts.NAMES for test in collected(1, f"--part={part}")]
    assert sorted(in_parts) == sorted(every)
    named = {re.sub(r"^[\w/]+/", "", test) for test in every}  # the lists have no folders
    known = {test.split(mark)[0] for test in named for mark in ("::", "[")}
    assert set(parts.CORE + parts.HEAVY + parts.LONGEST) <= known | named
