"""What the system tests themselves must keep to."""
import os
import subprocess
import sys
import time

from conftest import TOP


def collected(seed):
    p = subprocess.run([sys.executable, "-m", "pytest", "--collect-only", "-q", "-p",
                        "no:cacheprovider", str(TOP / "tests" / "system")], check=True, text=True,
                       capture_output=True, env={**os.environ, "PYTHONHASHSEED": str(seed)})
    return [line for line in p.stdout.splitlines() if "::" in line]


def test_names_of_tests_depend_on_neither_the_clock_nor_chance():
    """pytest-xdist runs nothing when its workers collect different names."""
    first = collected(1)
    time.sleep(1)  # a clock shows another second
    assert len(first) > 1000 and collected(2) == first
