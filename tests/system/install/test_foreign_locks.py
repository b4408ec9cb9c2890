"""A word obeys another tool's lock file, or refuses and prints the line that does. Each lock
is written by its own tool, for version 1 of a package whose newest is 2."""
import hashlib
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
def node(nodejs, index, nothing_left):
    node = Node(services__index=index.addr).start()
    try:
        package_index.push_python(node, "python:3")
        package_index.push_node(node, "node:26")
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
            "use": "npm", "services": ["index"], "env": env}, "node:26"), check=False)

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


def test_pnpm_skips_no_build_script_silently(node, index, app):
    def apply(**pnpm):
        fill(app, {"package.json": json.dumps({"dependencies": {"native": "1"}, "pnpm": pnpm})})
        run_in(app, f"npx -y -p {PNPM_10} pnpm install --lockfile-only", env)
        return node.cli("apply", "-f", write_job(app, "native", {
            "use": "npm", "services": ["index"], "env": env}, "node:26"), check=False)
    try:
        index.files |= package_index.list_npm_files(f"http://{index.addr}", [
            npm_packages.fetch_archive(PNPM_10), package_index.make_npm_package({
                "name": "native", "version": "1.0.0", "scripts": {"install": "echo yes >built"}})])
    except npm_packages.Unavailable as e:
        pytest.skip(str(e))
    env = {**QUIET, "npm_config_registry": f"http://{index.addr}"}
    fill(app, {"main.sh": "cat node_modules/native/built"})
    p = apply()
    assert p.returncode == 1 and b"pnpm approve-builds" in p.stderr, p.stderr.decode()
    p = apply(onlyBuiltDependencies=["native"])
    assert p.returncode == 0, p.stderr.decode()
    assert call(node, "native") == "yes\n"


def test_the_line_for_a_build(node, index, app):
    def apply(**install):
        return node.cli("apply", "-f", write_job(app, "built", {
            "use": "npm", "services": ["index"], **install,
            "env": {"npm_config_registry": f"http://{index.addr}"}}, "node:26"), check=False)
    fill(app, {"main.sh": "cat dist/main.js; ls node_modules", "package.json": json.dumps({
        "main": "./dist/main.js", "devDependencies": {"pad": "1"},
        "scripts": {"prepare": "husky", "build": "mkdir dist && pad >dist/main.js"}})})
    p = apply()
    assert p.returncode == 1 and node.http("GET", "/v1/jobs/built").status == 404
    line = re.search(r"(.*)\n.*names dist/main.js, which is neither sent", p.stderr.decode())[1]
    p = apply(**json.loads("{" + line + "}")["install"])
    assert p.returncode == 0 and b"agent: warning" not in p.stderr, p
    assert call(node, "built") == "1.0.0\n"


@pytest.mark.parametrize("lock", ["poetry.lock", "pdm.lock", "Pipfile.lock", "uv.lock"])
def test_pip_refuses_a_lock_that_it_would_ignore(node, app, lock):
    fill(app, {"pyproject.toml": PROJECT, lock: ""})
    p = node.cli("apply", "-f", write_job(app, "locked", "pip", "python:3"), check=False)
    assert p.returncode == 1 and read_line(p) and lock.encode() in p.stderr
    assert node.http("GET", "/v1/jobs/locked").status == 404


def preview(node, app, install):
    p = node.cli("apply", "--dry-run", "-f", write_job(app, "dry", install, "python:3"),
                 check=False)
    return p.returncode, p.stderr.decode()


@pytest.mark.parametrize("install, lock, files", [
    *(("npm", lock, {}) for lock in ("package-lock.json", "npm-shrinkwrap.json", "yarn.lock",
                                     "pnpm-lock.yaml", "bun.lock")),
    ({"use": "npm", "command": "npm install"}, "package-lock.json", {}),
    ("uv", "uv.lock", {}), ("uv", "poetry.lock", {}), ("pip", "requirements.txt", {}),
    ("pip", "uv.lock", {}), ("pip", "Pipfile.lock", {"requirements.txt": ""})])
@pytest.mark.parametrize("ignore_file", [".gitignore", ".dockerignore"])
def test_a_lock_that_is_left_out_is_refused(node, app, install, lock, files, ignore_file):
    fill(app, {"pyproject.toml": PROJECT, "package.json": "{}", lock: "", ignore_file: lock,
               **files})
    code, said = preview(node, app, install)
    assert code == 1 and f"{lock}, because {ignore_file} leaves it out" in said, said
    fill(app, {ignore_file: lock + "\n" + re.search(r"add the line (\S+)", said)[1]})
    assert "leaves it out" not in preview(node, app, install)[1]


@pytest.mark.parametrize("sent, left_out", [("yarn.lock", "package-lock.json"),
                                            ("package-lock.json", "yarn.lock")])
def test_a_second_lock_may_be_left_out(node, app, sent, left_out):
    fill(app, {"package.json": "{}", sent: "", left_out: "", ".gitignore": left_out})
    assert preview(node, app, "npm")[0] == 0


def test_a_link_is_no_lock(node, app):
    fill(app, {"package.json": "{}", "locks/a.json": "{}"})
    (app / "package-lock.json").symlink_to("locks/a.json")
    code, said = preview(node, app, "npm")
    assert code == 1 and "package-lock.json, because it is a symbolic link" in said


@pytest.mark.parametrize("lock", ["pixi.lock", "pylock.prod.toml"])
def test_a_lock_that_pip_cannot_obey(node, app, lock):
    fill(app, {"requirements.txt": "fast", lock: ""})
    code, said = preview(node, app, "pip")
    assert code == 1 and f"ignore the versions in {lock}" in said


def write_toml_lock(*packages, table="package"):
    return "".join(f'[[{table}]]\nname = "{name}"\nversion = "{version}"\n\n'
                   for name, version in packages)


@pytest.fixture
def apply_list(node, index, app):
    """Applies a requirements.txt. The local wheel TOP depends on any version of `fast`."""
    def apply(requirements, files):
        fill(app, {"main.sh": "fast", "requirements.txt": requirements, **files})
        return node.cli("apply", "-f", write_job(app, "pinned", {
            "use": "pip", "services": ["index"],
            "env": {"PIP_INDEX_URL": f"http://{index.addr}/simple"}}, "python:3"), check=False)
    fill(app, dict([package_index.pack_wheel("top", 1, {}, "py3-none-any", ["fast"])]))
    return apply


TOP = "./top-1-py3-none-any.whl"
LOCKED = ("linter", 2), ("Fast", 1)  # no index has the first


@pytest.mark.parametrize("lock, text", [
    ("poetry.lock", write_toml_lock(*LOCKED)), ("pdm.lock", write_toml_lock(*LOCKED)),
    ("uv.lock", write_toml_lock(*LOCKED)),
    ("pylock.toml", write_toml_lock(*LOCKED, table="packages")),
    ("requirements.lock", "# rye\n-e file:.\nfast==1\n    # via a\n"),
    ("requirements-lock.txt", "fast==1\n"),
    ("Pipfile.lock", json.dumps({"_meta": {"pipfile-spec": 6},
                                 "default": {"fast": {"hashes": ["x"], "version": "==1"}},
                                 "develop": {"linter": {"version": "==2"}}}))],
    ids="poetry pdm uv pylock rye freeze pipenv".split())
def test_an_indirect_dependency_has_the_version_of_the_lock(node, apply_list, lock, text):
    p = apply_list(TOP, {lock: text})
    assert p.returncode == 0 and call(node, "pinned") == "1\n", p


GIT = "https://git.example/fast.git"
FAST = write_toml_lock(("fast", 1))


@pytest.mark.parametrize("lock, text", [
    ("uv.lock", FAST + f'source = {{ git = "{GIT}?rev=v1#0a1b" }}'),
    ("poetry.lock", FAST + '[package.source]\ntype = "directory"\nurl = "../ours"'),
    ("pdm.lock", FAST + f'git = "{GIT}"'),
    ("requirements.lock", f"fast @ git+{GIT}@0a1b"),
    ("Pipfile.lock", json.dumps({"default": {"fast": {"git": GIT, "ref": "0a1b"}}}))],
    ids="uv poetry pdm rye pipenv".split())
def test_no_index_replaces_a_package_that_is_locked_to_another_source(apply_list, lock, text):
    p = apply_list(TOP, {lock: text})
    assert p.returncode == 1 and f"only the versions in {lock}".encode() in p.stderr, p


def test_requirements_must_agree_with_the_lock(node, index, apply_list):
    files = {"poetry.lock": write_toml_lock(*LOCKED), "more.txt": "fast==2"}
    p = apply_list("-r more.txt", files)
    assert p.returncode == 1 and b"export it again:\n    poetry export" in p.stderr, p
    wheel = next(data for path, data in index.files.items() if path.startswith("/fast-1-"))
    p = apply_list('Fast==1 ; python_version >= "3" \\\r\n'
                   f"    --hash=sha256:{hashlib.sha256(wheel).hexdigest()}\r\n", files)
    assert p.returncode == 0 and call(node, "pinned") == "1\n", p


def test_an_export_chooses_among_the_versions_of_a_lock(node, apply_list):
    files = {"uv.lock": write_toml_lock(("fast", 0), ("fast", 1))}
    p = apply_list(TOP, files)
    assert p.returncode == 1 and b"only the versions in uv.lock" in p.stderr, p
    p = apply_list('fast==0 ; python_version < "3"\nfast==1 ; python_version >= "3"', files)
    assert p.returncode == 0 and call(node, "pinned") == "1\n", p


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
