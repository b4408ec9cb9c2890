"""An Executor runs no other code than its caller has loaded, or it says so."""
import contextlib
import subprocess
import sys

import pytest

from conftest import Node
from python_jobs import ENV, deploy

FILES = {"price.py": "import rates\ndef gross(x): return x * rates.RATE\n"
                     "def load_late(): import late; return late.VALUE\n",
         "rates.py": "RATE = 100\n", "late.py": "VALUE = 1\n", "driver.py": "",
         "site-packages/library.py": "__version__ = '1.0'\ndef get(): return __version__\n"}
PROLOGUE = """import importlib, pathlib, sys
sys.path.append("site-packages")
def edit(name, text): pathlib.Path(name).write_text(text)
def call(*args, **options):
    import agentjobs
    with agentjobs.Executor("py", **options) as executor:
        future = executor.submit(*args)
    print(future.exception() or future.result())
"""
STALE = "the job has another version of '%s' than the caller has loaded"


def write_files(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(text.encode())


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    write_files(code := tmp_path_factory.mktemp("code"), FILES)
    with contextlib.closing(Node()) as node:
        deploy(node.start(), code, concurrency=1, env={"PYTHONPATH": "site-packages"})
        yield node


@pytest.fixture
def run_script(node, tmp_path):
    """Runs a caller in a copy of the job's folder. Returns its lines, and its warnings."""
    def run(script, edits={}):
        write_files(tmp_path, FILES | edits)
        p = subprocess.run([sys.executable, "-Bc", PROLOGUE + script], cwd=tmp_path, text=True,
                           env={**ENV, "AGENT_ADDR": node.addr}, capture_output=True)
        assert p.returncode == 0, p.stderr
        return [line.partition(": ")[0] for line in p.stdout.splitlines()], p.stderr
    return run


@pytest.mark.parametrize("call, edits, module", [
    ("price.load_late", {"late.py": "VALUE = 2\n"}, "late"),  # the worker imports it in the call
    ("price.gross, 1", {"price.py": "def gross(x): return x * 119\n"}, "price"),
    ("price.new", {"price.py": "def new(): pass\n"}, "price"),
    ("lambda: price.gross(1)", {"rates.py": "RATE = 119\n"}, "rates")])
def test_an_edit_without_an_apply_is_refused(run_script, call, edits, module):
    assert run_script(f"import late, price; call({call})", edits) == ([STALE % module], "")


def test_what_the_worker_does_not_run_may_differ(run_script):
    edits = {"driver.py": "EDITED = 1\n", "local.py": "", "rates.py": "RATE = 100\r\n"}
    assert run_script("import driver, local, price; call(price.gross, 1)", edits) == (["100"], "")
    assert run_script("""import cloudpickle, price
cloudpickle.register_pickle_by_value(price)
call(price.gross, 1)""", {"price.py": "def gross(x): return 119\n"}) == (["119"], "")


def test_the_check_can_be_turned_off(run_script):
    assert run_script("import price; call(price.gross, 1, check_code=False)",
                      {"rates.py": "RATE = 119\n"}) == (["100"], "")


@pytest.mark.parametrize("modules", ["agentjobs, price", "price, agentjobs"])
def test_the_loaded_module_counts_and_not_its_file(run_script, modules):
    lines, warnings = run_script(f"""import {modules}
executor = agentjobs.Executor("py")
edit("rates.py", "RATE = 100\\n")
print(executor.submit(price.gross, 1).exception())
importlib.reload(price.rates)
print(executor.submit(price.gross, 1).result())""", {"rates.py": "RATE = 99\n"})
    assert lines == [STALE % "rates", "100"]
    assert warnings.count("rates.py may have changed since it was imported") == 1


def test_an_edit_before_the_import_of_agentjobs_gives_a_warning(run_script):
    _, warnings = run_script("""import price, time
time.sleep(0.05)  # the start of a process is known to a hundredth of a second
edit("rates.py", "RATE = 100\\n")
call(price.gross, 1)""", {"rates.py": "RATE = 99\n"})
    assert warnings.count("rates.py may have changed since it was imported") == 1


def test_a_library_of_another_version_gives_one_warning(run_script):
    lines, warnings = run_script("""import agentjobs, library
with agentjobs.Executor("py") as executor:
    print(*executor.map(lambda _: library.get(), range(3)))""",
                                 {"site-packages/library.py": "__version__ = '2.0'\n"})
    assert (lines, warnings) == (["1.0 1.0 1.0"],
                                 "job 'py' has library 1.0, and the caller has 2.0\n")


def test_a_package_that_was_installed_from_a_folder_is_the_users_own(run_script, tmp_path):
    info = "site-packages/library-1.0.dist-info/"
    assert run_script("import library; call(library.get)", {
        "site-packages/library.py": "__version__ = '1.0'\ndef get(): return 'edited'\n",
        info + "direct_url.json": f'{{"dir_info": {{}}, "url": "{tmp_path.as_uri()}"}}',
        info + "RECORD": "library.py,,\n"}) == ([STALE % "library"], "")
