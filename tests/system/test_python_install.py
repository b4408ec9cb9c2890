"""The package agentjobs as a user gets it: installed without an index, and used as python.md says.
"""
import os
import pathlib
import re
import shutil
import sys

import pytest

from conftest import TOP
from test_docs import blocks, paste  # noqa: F401 (a fixture)

import package_index
import python_image

PAGE = "packaging/manual/python.md"
DRIVERS = """
sys.meta_path[:] = [f for f in sys.meta_path if "Distutils" not in repr(f)]  # a hook of setuptools
import cloudpickle, dask, joblib
dask.delayed(abs)(1).compute(scheduler="sync")
joblib.Parallel()([joblib.delayed(abs)(1)])"""


@pytest.fixture
def shell(paste, tmp_path):  # noqa: F811
    """pip installs into the folder `site`, and asks no index."""
    for name, words in ("python3", ""), ("pip", "-m pip"):
        (tmp_path / "bin" / name).write_text(f'#!/bin/sh\nexec {sys.executable} {words} "$@"\n')
        (tmp_path / "bin" / name).chmod(0o755)

    def run(lines, **env):
        p = paste(lines, PIP_NO_INDEX="1", PIP_DISABLE_PIP_VERSION_CHECK="1", PIP_QUIET="1",
                  PIP_CONFIG_FILE=os.devnull, PIP_NO_CACHE_DIR="1", PIP_TARGET="site",
                  PYTHONPATH="site", **env)
        assert p.returncode == 0, p.stderr.decode()
        return p.stdout.decode()
    return run


def test_it_installs_from_a_git_url(shell, tmp_path):
    shutil.copytree(python_image.PACKAGE, tmp_path / "repo/packaging/python")
    shell("cd repo; git init -q; git add .; git -c user.name=a -c user.email=a@b commit -qm a")
    shell(blocks(PAGE)[0].splitlines()[1], REPOSITORY_URL=f"file://{tmp_path}/repo")
    version = re.search(r"^VERSION := (.*)", (TOP / "Makefile").read_text(), re.M)[1]
    # Without site-packages, and without the modules that Windows lacks.
    assert shell("""python3 -S -c 'import sys
sys.modules.update(dict.fromkeys(["fcntl", "grp", "pwd", "resource", "termios"]))
import agentjobs
assert "ssl" not in sys.modules
from agentjobs import *
print(agentjobs.__version__)'""").strip() == version.replace("-dev", ".dev0")
    assert (tmp_path / "site/agentjobs/py.typed").exists()


def test_the_source_archive_gives_the_same_wheel(shell):
    shell(f"""python3 {python_image.PACKAGE}/build_backend.py .
        PYTHONPATH={python_image.PACKAGE} python3 -c 'import build_backend as b; b.build_sdist(".")'
        tar -xf agentjobs-*.tar.gz; python3 agentjobs-*/build_backend.py bin
        cmp *.whl bin/*.whl""")


def test_a_worker_gets_the_wheel_by_install_pip(node, shell):
    package_index.push_python(node, "python:3")
    assert shell(f"""mkdir app; cd app; python3 {python_image.PACKAGE}/build_backend.py .
        ls ./*.whl > requirements.txt
        echo 'import agentjobs; agentjobs.serve(sum)' > main.py
        printf '%s\\n' 'name: sum' 'worker: lambda' 'command: [python3, main.py]' \\
            'code: {{from: "python:3", install: {{use: pip, network: none}}}}' > job.yaml
        agent apply -f job.yaml
        agent submit sum --wait -d '[1, 2]'""", AGENT_ADDR=node.addr).splitlines()[-1] == "3"


def test_the_manual_can_be_pasted_with_asyncio_dask_and_joblib(make_node, shell, tmp_path):
    dask = pytest.importorskip("dask")
    node = make_node(node__slots=1)
    site = pathlib.Path(dask.__file__).parents[1]  # tlz hides its own file
    base = python_image.make_layer(DRIVERS, [*site.glob("dask/*.yaml"), *site.glob("tlz/*.py")])
    node.cli("push", "-", "python:3", stdin=base)
    node.cli("push", "-", "python:%d.%d" % sys.version_info[:2], stdin=base)
    shell(f"python3 {python_image.PACKAGE}/build_backend.py .")
    first = "\n".join(blocks(PAGE, "## A first job", "## Logging in"))
    out = shell(first.replace("[python3,", f"[{python_image.PYTHON},"), AGENT_ADDR=node.addr)
    assert out.splitlines()[-2:] == re.findall(r"  # (.*)", first)
    pool, drive = blocks(PAGE, "## The Executor")[:2]
    shell("cd maths\n" + pool.replace("[python3,", f"[{python_image.PYTHON},"),
          AGENT_ADDR=node.addr)
    (tmp_path / "maths/drive.py").write_text(drive + """
        import os
        print(os.getpid() in joblib.Parallel()(joblib.delayed(os.getpid)() for _ in range(600)))
        try:
            joblib.Parallel()(joblib.delayed(divmod)(1, x) for x in (1, 0))
        except ZeroDivisionError:
            print("raised")""")
    assert shell("python3 maths/drive.py", AGENT_ADDR=node.addr).splitlines() == [
        "333328333350000", "9", "(0, 1, 4, 9)", "[0, 1, 4, 9]", "False", "raised"]
