"""`code.install` takes each package from where the project says, or fails."""
import json

import pytest

import package_index
import test_install
from package_index import LOGIN
from test_docs import blocks
from test_install import call, write_job
from test_push_folder import fill

app, index, real = test_install.app, test_install.index, test_install.real  # fixtures
PROJECT = '[project]\nname = "a"\nversion = "1"\ndependencies = ["Fast[all] >=1"]\n'
UV, POETRY, PDM = blocks("packaging/manual/dependencies.md", "## Projects of")[0].splitlines()
PRIVATE = '"https://me:hunter2@own.invalid/simple/"'
INDEX = "ignores the index own.invalid of"


@pytest.fixture(scope="module")
def apply_pip(real, index):
    def apply(app, files, **env):
        fill(app, {"main.sh": "fast", "pyproject.toml": PROJECT, **files})
        return real.cli("apply", "-f", write_job(app, "py", {
            "use": "pip", "services": ["index"],
            "env": {"PIP_INDEX_URL": f"http://{LOGIN}@{index.addr}/simple", **env}}, "python:3"),
            check=False)
    package_index.push_python(real, "python:3")
    return apply


@pytest.mark.parametrize("tables, files, said", [
    ('[tool.uv.sources]\nfast = [{git = "https://own.invalid/a"}]', {}, UV),
    ('[tool.uv.sources]\nfast.workspace = true', {"requirements.txt": "-e . # a/b\r\n"}, UV),
    ('[tool.poetry.dependencies]\npython = "^3"\nFAST = {path = "lib"}', {}, POETRY),
    ('[tool.pdm.resolution.overrides]\nfast = "https://own.invalid/a.whl"', {}, PDM),
    (f'[tool.uv]\nsources.fast.index = "o"\nindex = [{{name="o", url={PRIVATE}, explicit=true}}]',
     {}, INDEX),
    ("", {"uv.toml": f"extra-index-url = [{PRIVATE}]"}, INDEX),
    (f'[[tool.poetry.source]]\nname = "o"\nurl = {PRIVATE}', {}, INDEX),
    (f'[[tool.pdm.source]]\nname = "o"\nurl = {PRIVATE}', {}, INDEX)],
    ids="uv dot poetry pdm uv-index uv.toml poetry-index pdm-index".split())
def test_pip_takes_no_strangers_package(apply_pip, index, app, tables, files, said):
    asked = len(index.requests)
    p = apply_pip(app, {"pyproject.toml": PROJECT + tables, **files})
    assert p.returncode == 1 and said in p.stderr.decode() and b"hunter2" not in p.stderr, p
    assert len(index.requests) == asked


def test_a_flat_list_of_wheels_does_not_replace_a_source(apply_pip, app):
    name, wheel = package_index.make_wheel("fast", 2)
    p = apply_pip(app, {"pyproject.toml": PROJECT + '[tool.uv.sources]\nfast.path = "own"',
                        f"wheels/{name}": wheel}, PIP_NO_INDEX="1", PIP_FIND_LINKS="wheels")
    assert p.returncode == 1 and UV in p.stderr.decode(), p


def test_a_requirements_file_takes_no_public_package_that_has_a_source(apply_pip, real, app):
    files = {"pyproject.toml": PROJECT + '[tool.uv]\nsources.fast.path = "own"',
             "requirements.txt": "-r base.txt", "base.txt": "FAST==1 \\\n  # via a"}
    p = real.cli("apply", "-f", write_job(fill(app, files), "py", {"use": "pip"}, "python:3"),
                 check=False)
    assert p.returncode == 1 and b"takes fast from the public index" in p.stderr, p
    assert UV in p.stderr.decode()
    p = apply_pip(app, files)  # with an index of the user's
    assert p.returncode == 0 and b"agent: warning" not in p.stderr, p


def test_a_requirements_file_needs_the_index_of_the_project(apply_pip, real, index, app):
    def apply(options):
        fill(app, {"requirements.txt": f"{options}\nfast==1"})
        return real.cli("apply", "-f", write_job(app, "py", {
            "use": "pip", "services": ["index"]}, "python:3"), check=False)
    fill(app, {"main.sh": "fast", "pyproject.toml": PROJECT + (
        f'[[tool.uv.index]]\nurl = "http://{index.addr}/simple"')})
    for options in "", "-i https://pypi.org/simple":
        p = apply(options)
        assert p.returncode == 1 and f"ignores the index {index.addr}" in p.stderr.decode(), p
    p = apply(f"--index-url=http://{LOGIN}@{index.addr}/simple")
    assert p.returncode == 0 and call(real, "py") == "1\n", p


def test_the_sources_of_a_workspace_above_a_requirements_file_are_refused(apply_pip, real, app):
    def preview():
        return real.cli("apply", "--dry-run", "-f",
                        write_job(app, "py", {"use": "pip"}, "python:3"), check=False)
    fill(app.parent, {"pyproject.toml": "[tool.uv.workspace]\n[tool.uv.sources]\nfast.path = 'a'"})
    fill(app, {"requirements.txt": "fast"})
    assert preview().returncode == 0  # the folder is no member
    fill(app, {"pyproject.toml": PROJECT})
    p = preview()
    assert p.returncode == 1 and b"sources in ../pyproject.toml" in p.stderr, p


def test_sources_that_pip_has_or_does_not_need_are_accepted(apply_pip, real, index, app):
    p = apply_pip(app, {"pyproject.toml": PROJECT + f"""[tool.uv]
        sources = {{linter = {{path = "../linter"}}, fast = {{index = "own"}}}}
        index = [{{name = "own", url = "http://{index.addr}/simple/"}},
                 {{url = "https://pypi.org/simple"}},
                 {{name = "unused", url = {PRIVATE}, explicit = true}}]"""})
    assert p.returncode == 0 and call(real, "py") == "2\n", p


def test_npm_gets_local_archives_and_refuses_what_is_outside(nodejs, real, app):
    def apply(dependencies):
        fill(app, {"package.json": json.dumps({"dependencies": dependencies, "workspaces": ["w"],
                                               "devDependencies": {"lint": "file:../shared"}})})
        return real.cli("apply", "-f", write_job(app, "js", {"use": "npm"}, "node:26"), check=False)
    package_index.push_node(real, "node:26")
    fill(app.parent, {"shared/package.json": '{"name": "shared"}'})
    fill(app, {"main.sh": "node -p 'require(\"a\").v + require(\"b\").v'",
               "w/package.json": '{"name": "w", "dependencies": {"b": "../vendor/b.tgz"}}',
               **{f"vendor/{name}.tgz": package_index.make_npm_package(
                   {"name": name, "version": "1.0.0"}) for name in "ab"}})
    p = apply({"a": "./vendor/a.tgz"})
    assert p.returncode == 0 and call(real, "js") == "1.0.01.0.0\n", p
    for path, said in ("file:../shared", b"@own/a is outside"), ("../a.tgz", b"code.install.files"):
        p = apply({"@own/a": path})
        assert p.returncode == 1 and said in p.stderr, p
