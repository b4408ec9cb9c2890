"""The machine's other programs count for memory. A cgroup of 320 MiB stands for the machine."""
import os
import pathlib
import re
import subprocess

import pytest

import cgroups
import faults
from conftest import Node, wait_until
from data_jobs import MIB, ran, start
from faults import PAUSE, go_on

MACHINE_MIB = 320
TOP = pathlib.Path("/sys/fs/cgroup")


def takes(mib):
    return f"dd if=/dev/zero of=/dev/null bs={mib}M count=1 iflag=fullblock"


def make_group(name):
    """A new cgroup with the machine's memory limit."""
    v1 = re.search(r":memory:/(.*)", pathlib.Path("/proc/self/cgroup").read_text(encoding="ascii"))
    if not v1 and pathlib.Path("/run/systemd/system").exists():
        pytest.skip("systemd has not delegated the cgroups of this machine")
    group = (TOP / "memory" / v1[1] if v1 else TOP) / name
    group.mkdir()
    if not v1:
        for parent in (TOP, group):
            (parent / "cgroup.subtree_control").write_text("+memory +cpu +pids")
    (group / ("memory.limit_in_bytes" if v1 else "memory.max")).write_text(str(MACHINE_MIB * MIB))
    return group


class Machine:
    def __init__(self, image_tar):
        self.group = make_group(f"machine-{os.getpid()}")
        self.image_tar = image_tar
        self.nodes, self.programs = [], []

    def enter(self, name, *command):
        (self.group / name).mkdir(exist_ok=True)
        return ("sh", "-c", f'echo $$ > {self.group / name}/cgroup.procs; exec "$@"', "sh",
                *command)

    def start_node(self, **settings):
        node = Node(**settings)
        node.inside = lambda *command: self.enter("node", *command) \
            if command[1] == "serve" else command
        self.nodes.append(node)
        node.start().cli("push", self.image_tar)
        return node

    def start_program(self, mib):
        """Returns when the program has its memory, which it keeps until it is killed."""
        program = subprocess.Popen(self.enter("other", "dd", "if=/dev/zero", f"bs={mib}M"),
                                   stdout=subprocess.PIPE)
        self.programs.append(program)
        assert program.stdout.read(1)
        return program

    def close(self):
        for program in self.programs:
            with program:
                program.kill()
        for node in self.nodes:
            node.close()
        cgroups.remove_groups([self.group])


@pytest.fixture
def machine(image_tar):
    made = Machine(image_tar)
    yield made
    made.close()


def list_problems(node):
    return [p["code"] for p in node.http("GET", "/v1/problems").json()["problems"]]


def read_memory_left_mib(node):
    status = node.cli("status", check=False).stdout
    return float(re.search(rb"other programs leave ([\d.]+) MiB", status)[1])


def count_active(node):
    return node.http("GET", "/v1/nodes").json()["nodes"][0]["active"]


def end_of(record):
    return record["state"], record["attempt"]


def test_runs_wait_for_the_memory_of_another_program(machine):
    node = machine.start_node()
    other = machine.start_program(160)
    wait_until("the node counts the program", lambda: "memory_taken" in list_problems(node))
    # The first measurement may be from while the program was filling its memory.
    wait_until("the node counts all of it", lambda: read_memory_left_mib(node) < 2 * 80)
    runs = [start(node, f"{PAUSE}; true", memory="80MiB") for _ in range(3)]
    wait_until("a run pauses", lambda: faults.pausing([node]))
    assert count_active(node) == 1
    other.kill()
    go_on([node], 3)
    assert [end_of(node.wait_run(run)) for run in runs] == [("succeeded", 1)] * 3
    assert "memory_taken" not in list_problems(node)


@pytest.mark.not_sanitized("the sanitizer's memory fills what the other program leaves")
def test_a_run_that_grows_is_killed_instead_of_the_other_program(machine):
    other = machine.start_program(250)
    node = machine.start_node(sandbox__memory="16MiB", node__disk="0")
    run = start(node, takes(100))
    wait_until("the run is killed", lambda: node.run(run)["attempt"] == 2)
    assert other.poll() is None
    other.kill()
    assert node.wait_run(run)["state"] == "succeeded"


def test_page_cache_and_the_nodes_own_runs_are_no_other_programs(machine, tmp_path):
    if subprocess.check_output(["stat", "-f", "-c", "%T", tmp_path]) != b"tmpfs\n":
        with open(tmp_path / "sparse", "wb") as file:
            file.truncate(200 * MIB)
        subprocess.run(machine.enter("other", "cat", tmp_path / "sparse"),
                       stdout=subprocess.DEVNULL, check=True)
    node = machine.start_node()
    start(node, f"dd if=/dev/zero of=/dev/shm/a bs=1M count=100; {PAUSE}; true", memory="110MiB")
    wait_until("the run pauses", lambda: faults.pausing([node]))
    assert ran(node, takes(16), "killed", memory="8MiB")["reason"] == "oom"  # the node measures
    assert "memory_taken" not in list_problems(node)
    assert end_of(ran(node, "true", "second", memory="110MiB")) == ("succeeded", 1)
    go_on([node])


def test_a_size_in_node_memory_is_taken_to_be_free(machine):
    machine.start_program(160)
    node = machine.start_node(node__memory="300MiB")
    assert end_of(ran(node, "true", memory="300MiB")) == ("succeeded", 1)
    assert "memory_taken" not in list_problems(node)


def list_ends(node, run):
    return [(a["reason"], a["detail"]) for a in node.run(run)["attempts"] if a["attempt"] == 1]


@pytest.mark.parametrize("fields", [{"memory": "250MiB"}, {}])
def test_a_run_that_is_killed_below_its_limit_runs_again(machine, fields):
    node = machine.start_node(sandbox__memory="250MiB")
    holds = f"dd if=/dev/zero bs=170M count=1 | {{ head -c 1 >/dev/null; {PAUSE}; }}"
    run = start(node, f"[ $AGENT_ATTEMPT != 1 ] || {holds}", **fields)
    wait_until("the run pauses", lambda: faults.pausing([node]))
    other = machine.start_program(170)
    wait_until("the run is killed", lambda: node.run(run)["attempt"] == 2)
    other.kill()
    record = node.wait_run(run)
    assert (*end_of(record), record["limits"]["memory_bytes"]) == ("succeeded", 2, 250 * MIB)
    [(reason, detail)] = list_ends(node, run)
    assert reason == "oom" and "its machine ran out of memory" in detail, detail


def test_kills_below_the_limit_are_bounded(machine):
    machine.start_program(130)
    node = machine.start_node(node__memory="300MiB")
    record = ran(node, takes(240), memory="280MiB")
    assert (record["reason"], record["attempt"]) == ("oom", 6), record


@pytest.mark.parametrize("other_mib", [40, 160])
def test_a_job_without_memory_starts_beside_another_program(machine, other_mib):
    machine.start_program(other_mib)  # the first limit of a job is the node's whole size
    assert end_of(ran(machine.start_node(), takes(20))) == ("succeeded", 1)


def test_a_run_that_waits_for_another_program_lets_others_pass(machine):
    other = machine.start_program(160)
    node = machine.start_node()
    large = start(node, "true", "large", memory="200MiB", priority=100)
    for _ in range(4):  # at this priority the large run claims the node after a second
        small = ran(node, "sleep 0.5", "small", memory="16MiB", priority=100)
        assert end_of(small) == ("succeeded", 1)
    assert node.run(large)["state"] == "queued"
    other.kill()
    assert end_of(node.wait_run(large)) == ("succeeded", 1)
