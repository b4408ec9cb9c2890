"""The binaries of earlier releases, as `make previous` and `make older` build them.

A test with one of the marks below runs once for each release. `make upgrade-old` selects the cases
that have "older/" in their id, and `make upgrade` all others.
"""
import pytest

from conftest import BUILD, TOP

PREVIOUS = BUILD / "previous/agent"
OLDER = [f"older/{line.split()[0]}" for line in (TOP / "packaging/older").read_text().splitlines()
         if not line.startswith("#")]


def mark_releases(names):
    return pytest.mark.parametrize("release", [BUILD / name / "agent" for name in names], ids=names)


each_release = mark_releases(["previous", *OLDER])
each_older_release = mark_releases(OLDER)
each_release_since_0_3 = mark_releases(["previous", *OLDER[1:]])
each_release_since_0_4 = mark_releases(["previous", *OLDER[2:]])


def require_binary(binary):
    if not binary.exists():
        pytest.skip(f"no {binary}: make previous older (they need the releases' commits)")
    return str(binary)


def node_of(binary, make_node, **settings):
    node = make_node(start=False, **settings)
    node.binary = require_binary(binary)
    return node.start()
