"""What real programs expect of a container."""
import pathlib

import pytest

from data_jobs import ran
from program_images import push_programs


@pytest.fixture(scope="module")
def node(shared_node, image):
    return shared_node


needs_numa = pytest.mark.skipif(not pathlib.Path("/proc/self/numa_maps").exists(),
                                reason="this kernel has no NUMA")


@needs_numa
def test_a_process_sets_its_own_memory_policy_and_moves_no_others_pages(node):
    image = push_programs(node, "lab/numa:1", "numactl", "migratepages")
    r = ran(node, "numactl --interleave=all numactl --show | head -n 1;"
            "numactl --length=1m --file /dev/shm/f --interleave=all --dump; migratepages $$ 0 0",
            image=image, user="1000")
    policy, mapping = r["said"].splitlines()
    assert policy == "policy: interleave" and "interleave" in mapping, r
    assert r["log"] == "migrate_pages: Operation not permitted\n"


@needs_numa
def test_x265_encodes_without_complaints(node):
    image = push_programs(node, "lab/ffmpeg:1", "ffmpeg")
    r = ran(node, "ffmpeg -v error -f lavfi -i testsrc=d=0.1:s=64x64 -c:v libx265 -x265-params "
            "log-level=error -movflags frag_keyframe+empty_moov -f mp4 - | head -c 8 | tail -c 4",
            image=image)
    assert (r["said"], r["log"]) == ("ftyp", ""), r
