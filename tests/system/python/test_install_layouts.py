"""The words `pip` and `uv` run a project as it is laid out; `uv` obeys its lock and sources."""
import os
import subprocess

import pytest

import package_index
import test_install
from package_index import LOGIN, UV
from test_install import INSTALLING, call, write_job
from test_push_folder import fill

app, index, real = test_install.app, test_install.index, test_install.real  # fixtures
needs_uv = pytest.mark.skipif(not UV, reason=package_index.NO_UV)
BUILD = '[build-system]\nrequires = ["uv_build"]\nbuild-backend = "uv_build"\n'


def write_project(name, *dependencies, more=""):
    return f'[project]\nname = "{name}"\nversion = "1.5"\ndependencies = {[*dependencies]}\n{more}'


@pytest.fixture(scope="module")
def apply(real, index):
    def apply_word(app, word, **members):
        return real.cli("apply", "-f", write_job(app, "py", {
            "use": word, "services": ["index"],
            "env": {"PIP_INDEX_URL": f"http://{LOGIN}@{index.addr}/simple"}, **members},
            "python:3"), check=False)
    package_index.push_python(real, "python:3", with_uv=bool(UV))
    return apply_word


def lock(index, folder, *more):
    subprocess.run([UV, "lock", "-q", "--no-cache", "--python", package_index.PYTHON, *more,
                    "--default-index", f"http://{LOGIN}@{index.addr}/simple"], cwd=folder,
                   env={"PATH": os.environ["PATH"], "UV_PYTHON_DOWNLOADS": "never"}, check=True)


@pytest.mark.parametrize("word, root, tables, files", [
    ("pip", "src", "", {}), ("pip", "src", "", {"requirements.txt": "fast"}),
    ("pip", "lib", '[tool.setuptools]\npackage-dir = {"" = "lib"}', {}),
    pytest.param("uv", "src", BUILD, {}, marks=needs_uv)],
    ids=["pip", "requirements", "package-dir", "uv"])
def test_the_project_imports_and_an_edit_installs_nothing(apply, real, app, word, root, tables,
                                                          files):
    source = ("import fast, importlib.metadata as m\n"
              "def main(): print('%s', fast.answer(), m.version('my-shop'))")
    fill(app, {"main.sh": "cd /; shop", f"{root}/my_shop/__init__.py": source % "old", **files,
               "pyproject.toml": write_project(
                   "My.Shop", "fast", more=f'scripts.shop = "my_shop:main"\n{tables}')})
    p = apply(app, word)
    assert p.returncode == 0 and call(real, "py") == "old 2 1.5\n", p.stderr.decode()
    fill(app, {f"{root}/my_shop/__init__.py": source % "new"})
    assert INSTALLING not in apply(app, word).stderr and call(real, "py") == "new 2 1.5\n"


@needs_uv
def test_uv_installs_what_the_lock_says(apply, real, index, app):
    fill(app, {"main.sh": "fast", "pyproject.toml": write_project("a", "fast")})
    lock(index, app, "--upgrade-package", "fast==1")
    p = real.cli("apply", "--dry-run", "-f", write_job(app, "py", None, "python:3"))
    assert b'add "install: uv"' in p.stderr
    p = apply(app, "pip")
    assert p.returncode == 1 and b'\n    "install": "uv"\n' in p.stderr
    assert b"would ignore the versions in uv.lock" in p.stderr
    p = apply(app, "uv")
    assert b"agent: warning" not in p.stderr and call(real, "py") == "1\n", p.stderr.decode()
    assert LOGIN.partition(":")[2].encode() not in real.http(
        "GET", f"/v1/runs/{real.cli('runs', '-q', '-j', 'py.install').stdout.split()[0].decode()}"
        "/files.tar").body

    fill(app, {"pyproject.toml": write_project("a", "fast>1")})
    p = apply(app, "uv")
    assert p.returncode == 1 and b"uv lock" in p.stderr and call(real, "py") == "1\n"


@needs_uv
@pytest.mark.parametrize("source, is_linked", [
    ('workspace.members = ["my libs/*"]\nsources.fast.workspace = true', True),
    ('sources = {fast = {path = "my libs/fast"}}', False)], ids=["workspace", "path"])
def test_uv_takes_the_projects_own_package(apply, real, index, app, source, is_linked):
    """The index has a package of the same name."""
    module = "my libs/fast/src/fast/__init__.py"
    fill(app, {"main.sh": "python3 -c 'import fast'", module: "print('own')",
               "pyproject.toml": write_project("a", "fast", more=f"[tool.uv]\n{source}"),
               "my libs/fast/pyproject.toml": write_project("fast", more=BUILD)})
    lock(index, app)
    p = apply(app, "uv")
    assert p.returncode == 0 and call(real, "py") == "own\n", p.stderr.decode()
    fill(app, {module: "print('edited')"})
    assert (INSTALLING not in apply(app, "uv").stderr) == is_linked
    assert call(real, "py") == "edited\n"


@needs_uv
def test_uv_builds_a_project_whose_files_it_gets(apply, real, app):
    fill(app, {"main.sh": "cat /usr/local/lib/*/*/a-1.5.dist-info/INSTALLER",
               "src/a/__init__.py": "", "pyproject.toml": write_project("a", more=BUILD)})
    p = apply(app, "uv", files=["."])
    assert p.returncode == 0 and call(real, "py") == "uv", p.stderr.decode()


def test_compiled_modules_that_are_not_built_are_refused(apply, app):
    fill(app, {"pyproject.toml": '[project]\nname = "a"\nversion = "1"\n'
                                 '[build-system]\nbuild-backend = "maturin"'})
    p = apply(app, "pip")
    assert p.returncode == 1 and b"compiled modules of a would not be built" in p.stderr, p


def test_a_project_that_cannot_be_linked_is_refused(apply, app):
    fill(app, {"requirements.txt": "", "pyproject.toml": "[project]\nname = 1"})
    p = apply(app, "pip")
    assert p.returncode == 1 and b"cannot provide the modules and commands" in p.stderr, p


@pytest.mark.parametrize("pyproject", ["[project", '[tool.hatch.build]\nsources = ["src"]'])
def test_requirements_install_beside_an_unusable_pyproject(apply, real, app, pyproject):
    fill(app, {"main.sh": "fast", "requirements.txt": "fast==1", "pyproject.toml": pyproject})
    p = apply(app, "pip")
    assert b"agent: warning" not in p.stderr and call(real, "py") == "1\n", p
    assert p.returncode == 0


@pytest.mark.parametrize("word, above", [
    ("uv", {"pyproject.toml": "[tool.uv.workspace]"}),
    ("pip", {"pyproject.toml": '[tool.uv]\nworkspace.members = ["a/*"]'}),
    ("npm", {"package.json": '{"workspaces": ["a/*"]}'}),
    ("npm", {"pnpm-workspace.yaml": "packages: [a/*]"})])
def test_a_workspace_above_the_folder_is_named(apply, real, app, word, above):
    def preview():
        return real.cli("apply", "--dry-run", "-f", path, check=False)
    member = fill(fill(app, above) / "a/b/c/d", {"pyproject.toml": "", "package.json": "{}"})
    path = write_job(member, "member", {"use": word}, "python:3")
    p = preview()
    assert p.returncode == 1 and f"workspace of ../../../../{[*above][0]}" in p.stderr.decode()
    fill(member, {"uv.lock": "", "requirements.txt": "", "package-lock.json": ""})
    assert b"workspace of" not in preview().stderr
