"""What real programs expect of a container."""
import os
import pathlib

import pytest

import lab_image
from data_jobs import MIB, needs_loop, ran, said
from lab_image import entry
from lambda_images import PYTHON, modules_layer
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
            "log-level=error -movflags frag_keyframe+empty_moov -f mp4 - | cat >/a;"
            "head -c 8 /a | tail -c 4", image=image)
    assert (r["said"], r["log"]) == ("ftyp", ""), r


@pytest.mark.parametrize("disk", ["1GiB", pytest.param({"on": "disk"}, marks=needs_loop)])
def test_a_directory_of_the_image_is_renamed_and_not_copied(node, disk):
    lab_image.push(node, "lab/app:1", [lab_image.base_layer(), lab_image.layer(
        entry("dir", "app"), entry("file", "app/big", bytes(4 * MIB)))])
    r = ran(node, "mv /app /tmp/old && ls /tmp/old && [ ! -e /app ]", image="lab/app:1", disk=disk)
    assert (r["state"], r["said"]) == ("succeeded", "big\n"), r
    assert r["resources"]["disk_peak_bytes"] < MIB  # mv copies when rename() fails


@pytest.mark.parametrize("mounts", [[], [{"volume": "none", "at": "/a/work/v", "optional": True}]])
def test_a_workdir_that_the_node_makes_belongs_to_the_user(node, mounts):
    assert said(node, "touch f; stat -c %u:%g /a .", workdir="/a/work", user="1000:7",
                mounts=mounts) == "0:0\n1000:7\n"
    assert said(node, "stat -c %u .", workdir="/bin", user="1000", mounts=mounts) == "0\n"


def test_a_user_that_the_image_does_not_know_can_write_to_its_home(node):
    assert said(node, "mkdir ~/.config; echo $HOME", user="4242") == "/home/4242\n"
    lab_image.push(node, "lab/prepared:1", [lab_image.base_layer(), lab_image.layer(
        entry("dir", ".cache", mode=0o777))])
    assert said(node, "touch ~/.cache/f; echo $HOME", user="4242", image="lab/prepared:1") == "/\n"


def test_numpy_starts_as_many_threads_as_the_job_has_processors(node):
    if not any(pathlib.Path("/usr/lib").glob("*/openblas-pthread")):
        pytest.skip("OpenBLAS is not installed (packaging/deps test)")
    if len(os.sched_getaffinity(0)) < 2:
        pytest.skip("this machine has one processor")
    load = "import sys; sys.path.append('/usr/lib/python3/dist-packages'); import numpy, os\n"
    layers = [lab_image.base_layer(), modules_layer(load + "import encodings.latin_1, site")]
    lab_image.push(node, "lab/numpy:1", layers, blobs=layers)
    count = load + "numpy.eye(300) @ numpy.eye(300); print(len(os.listdir('/proc/self/task')))"
    command = ["lab/numpy:1", "--", PYTHON, "-c", count]
    limited, free = (int(node.cli("submit", "--wait", *cpus, *command).stdout)
                     for cpus in (["--cpus", "1"], []))
    assert limited == 1 < free
