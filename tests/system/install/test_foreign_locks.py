"""A word obeys another tool's lock file, or refuses and prints the line that does. Each lock
is written by its own tool, for version 1 of a package whose newest is 2."""
import json
import os
import re
import shutil
import subprocess

import pytest

import npm_packages
import package_index
import test_install
from conftest import Node
from test_install import call, write_job
from test_push_folder import fill

app = test_install.app  # a fixture
YARN, BERRY = "yarn@1.22.22", "@yarnpkg/cli-dist@4.19.0"
PNPM_8, PNPM_10 = "pnpm@8.15.9", "pnpm@10.34.11"
# No tool looks for its own updates, or reports its use.
QUIET = {"npm_config_update_notifier": "false", "YARN_ENABLE_TELEMETRY": "0",
         "PDM_CHECK_UPDATE": "false", "PIP_DISABLE_PIP_VERSION_CHECK": "1"}


@pytest.fixture(scope="module")
def index():
    with package_index.Index(is_public=True) as server:
        yield server
        server.shutdown()


@pytest.fixture(scope="module")
def node(index, nothing_left):
    node = Node(services__index=index.addr).start()
    try:
        package_index.push_python(node, "python:3")
        package_index.push_node(node, "node:20")
        yield node
    finally:
        node.close()


def run_in(folder, lines, env):
    p = subprocess.run(["sh", "-ec", lines], cwd=folder, capture_output=True, text=True, env={
        "PATH": os.environ["PATH"], "HOME": str(folder.parent), **QUIET, **env}, check=False)
    assert p.returncode == 0, p.stdout + p.stderr


def read_line(p):
    return re.search(r"    (.*)\n.*would ignore the versions in ", p.stderr.decode())[1]


@pytest.mark.parametrize("spec, command, files", [
    (YARN, "yarn install --non-interactive", {}),
    (BERRY, "yarn install", {".yarnrc.yml": "unsafeHttpWhitelist: [127.0.0.1]\n"
                                            "npmRegistryServer: ${npm_config_registry}"}),
    (PNPM_8, "pnpm install", {"pnpm-workspace.yaml": "packages: [own]"}),
    (PNPM_10, "pnpm install", {"pnpm-workspace.yaml": "packages: [own]"})],
    ids=["yarn-1", "yarn-4", "pnpm-8", "pnpm-10"])
def test_npm_runs_the_tool_of_the_lock(node, index, app, spec, command, files):
    def apply():
        return node.cli("apply", "-f", write_job(app, "js", {
            "use": "npm", "services": ["index"], "env": env}, "node:20"), check=False)

    def write_manifests(version, **more):
        fill(app, {"own/package.json": json.dumps({
            "name": "own", "version": "1.0.0", "dependencies": {"pad": version}}),
            "package.json": json.dumps({"private": True, "workspaces": ["own"], **more})})
    try:
        index.files |= package_index.list_npm_files(f"http://{index.addr}",
                                                    [npm_packages.fetch_archive(spec)])
    except npm_packages.Unavailable as e:
        pytest.skip(str(e))
    env = {**QUIET, "npm_config_registry": f"http://{index.addr}"}
    if spec == YARN:
        env |= {"YARN_REGISTRY": f"http://{index.addr}", "YARN_DISABLE_SELF_UPDATE_CHECK": "true"}
    fill(app, {"main.sh": "cd own; node -p 'require(\"pad\").v'", **files})
    write_manifests(">=1")
    newest = index.files["/pad"]
    index.files["/pad"] = package_index.list_npm_files(
        f"http://{index.addr}", [index.files["/pad/-/pad-1.0.0.tgz"]])["/pad"]
    try:
        run_in(app, f"npx -y -p {spec} {command}", env)
    finally:
        index.files["/pad"] = newest
    write_manifests(">=1", scripts={"prepare": "husky install"},
                    **({"packageManager": "pnpm@9.4.0"} if spec == PNPM_10 else {}))

    p = apply()
    assert p.returncode == 0 and b"agent: warning" not in p.stderr, p.stderr.decode()
    assert call(node, "js") == "1.0.0\n"


def test_the_line_for_a_build(node, index, app):
    def apply(**install):
        return node.cli("apply", "-f", write_job(app, "built", {
            "use": "npm", "services": ["index"], **install,
            "env": {"npm_config_registry": f"http://{index.addr}"}}, "node:20")).stderr.decode()
    fill(app, {"main.sh": "cat dist/main.js; ls node_modules", "package.json": json.dumps({
        "main": "./dist/main.js", "devDependencies": {"pad": "1"},
        "scripts": {"prepare": "husky", "build": "mkdir dist && pad >dist/main.js"}})})
    line = re.search(r"names dist/main.js, which is neither sent nor built.*\n(.*)", apply())[1]
    assert "agent: warning" not in apply(**json.loads("{" + line + "}")["install"])
    assert call(node, "built") == "1.0.0\n"


@pytest.mark.parametrize("lock", ["poetry.lock", "pdm.lock", "Pipfile.lock", "uv.lock"])
def test_pip_refuses_a_lock_that_it_would_ignore(node, app, lock):
    fill(app, {"pyproject.toml": PROJECT, lock: ""})
    p = node.cli("apply", "-f", write_job(app, "locked", "pip", "python:3"), check=False)
    assert p.returncode == 1 and read_line(p) and lock.encode() in p.stderr
    assert node.http("GET", "/v1/jobs/locked").status == 404


TOML_LOCK = "".join(f'[[package]]\nname = "{name}"\nversion = "{version}"\n\n'
                    for name, version in (("other", 2), ("fast", 1)))


@pytest.mark.parametrize("lock, text", [
    ("poetry.lock", TOML_LOCK), ("uv.lock", TOML_LOCK), ("pylock.toml", TOML_LOCK),
    ("requirements.lock", "# rye\n-e file:.\nfast==1\n    # via a\n"),
    ("Pipfile.lock", json.dumps({"default": {"fast": {"hashes": ["x"], "version": "==1"}}},
                                indent=4))], ids=lambda text: text[:8])
def test_requirements_must_agree_with_the_lock(node, app, lock, text):
    def try_apply(requirements):
        fill(app, {"requirements.txt": requirements, lock: text})
        return node.cli("apply", "--dry-run", "-f", write_job(app, "stale", "pip", "python:3"),
                        check=False)
    for stale in "fast", "fast==2", "Fast[x]>=1", "fast==1.1":
        p = try_apply(f"# mine\n{stale}\n")
        assert p.returncode == 1 and f"'{stale}'" in p.stderr.decode(), p
    p = try_apply('Fast[x]==1 ; python_version >= "3" \\\r\n    --hash=sha256:0\r\nmore\r\n')
    assert p.returncode == 0, p


PROJECT = """[project]
name = "a"
version = "1"
requires-python = ">=3.9"
dependencies = ["fast"]
"""


@pytest.mark.parametrize("tool, files", [
    ("poetry", {"pyproject.toml": PROJECT + '[[tool.poetry.source]]\nname = "pypi2"\nurl = "%s"'}),
    ("pdm", {"pyproject.toml": PROJECT + '[[tool.pdm.source]]\nname = "pypi"\nurl = "%s"'}),
    ("pipenv", {"Pipfile": '[[source]]\nname = "pypi"\nurl = "%s"\nverify_ssl = false\n'
                           '[packages]\nfast = "*"'})], ids=["poetry", "pdm", "pipenv"])
def test_the_line_for_python(node, index, app, tool, files):
    def apply():
        return node.cli("apply", "-f", write_job(app, "py", {
            "use": "pip", "services": ["index"], "env": env}, "python:3"), check=False)
    if not shutil.which(tool):
        pytest.skip(f"{tool} is not on the PATH (poetry also needs poetry-plugin-export)")
    env = {"PIP_INDEX_URL": f"http://{index.addr}/simple"}
    fill(app, {"main.sh": "fast", **{k: v % env["PIP_INDEX_URL"] for k, v in files.items()}})
    both = index.files["/simple/fast/"]
    index.files["/simple/fast/"] = both[:both.index(b"</a>") + 4]
    try:
        run_in(app, f"{tool} lock", env)
    finally:
        index.files["/simple/fast/"] = both

    p = apply()
    assert p.returncode == 1
    run_in(app, read_line(p), env)
    p = apply()
    assert p.returncode == 0 and call(node, "py") == "1\n", p.stderr.decode()
