"""Dask's shuffles through an Executor. A bag shuffles as a data frame does, and needs no pandas."""
import contextlib
import pathlib
import subprocess
import sys

import pytest

import python_image
from conftest import Node
from python_jobs import ENV, deploy

GRAPH = "groups = dask.bag.range(100, 2).groupby(lambda x: x % 7)"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    site = pathlib.Path(pytest.importorskip("dask").__file__).parents[1]
    layer = python_image.make_layer(f"""
sys.meta_path[:] = [f for f in sys.meta_path if "Distutils" not in repr(f)]  # a hook of setuptools
sys.modules.update(dict.fromkeys(["jinja2", "pandas", "zmq"]))
import dask.bag, partd
{GRAPH}.compute(scheduler="sync")""", [*site.glob("dask/*.yaml"), *site.glob("tlz/*.py")])
    with contextlib.closing(Node(node__slots=2)) as node:
        deploy(node.start(), tmp_path_factory.mktemp("code"), layer)
        yield node


def count_rows(node, script, **env):
    return subprocess.run([sys.executable, "-c", f"""import sys; sys.modules["numpy"] = None
{script}
with agentjobs.Executor("py") as executor:
    print(sum(len(rows) for _, rows in groups.compute(scheduler=executor)))"""],
                          env={**ENV, "AGENT_ADDR": node.addr, **env}, capture_output=True,
                          text=True)


@pytest.mark.parametrize("modules", ["agentjobs, dask.bag", "dask.bag, agentjobs"])
def test_a_shuffle_keeps_all_rows(node, modules):
    p = count_rows(node, f"import {modules}; {GRAPH}")
    assert p.stdout == "100\n", p.stderr


def test_a_graph_from_before_the_import_is_refused(node):
    assert "would lose rows" in count_rows(
        node, f"import dask.bag; {GRAPH}; import agentjobs").stderr


def test_a_users_own_method_stays_and_disk_is_refused(node, tmp_path):
    (tmp_path / "a.yaml").write_text("shuffle: disk\ndataframe: {shuffle: {method: disk}}")
    assert "would lose rows" in count_rows(
        node, f"import agentjobs, dask.bag; {GRAPH}", DASK_CONFIG=str(tmp_path)).stderr


def test_all_workers_hash_alike(node):
    """Dask splits a group whose key, such as a frozenset, hashes differently in two workers."""
    p = subprocess.run([sys.executable, "-c", """import agentjobs, os, time
def read_hash(_):
    time.sleep(0.2)
    return os.environ["AGENT_WORKER_ID"], hash("key")
hashes = {}
with agentjobs.Executor("py") as executor:
    while len(hashes) < 2:
        hashes.update(executor.map(read_hash, range(16)))
print(len(set(hashes.values())))"""], env={**ENV, "AGENT_ADDR": node.addr}, capture_output=True)
    assert p.stdout == b"1\n", p.stderr
