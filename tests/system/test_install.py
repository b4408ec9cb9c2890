"""`code.install`: dependencies become a layer. Packages come from an index on loopback."""
import concurrent.futures
import json
import os
import re
import signal
import subprocess

import pytest

import lab_image
import members
import package_index
from conftest import AGENT, IMAGE, Node, wait_until
from lab_image import entry, layer
from package_index import LOGIN, TOKEN
from tenants import Cluster
from test_push_folder import fill, git, manifest, tags

INSTALLING = b"installing its dependencies"


@pytest.fixture(scope="module")
def index():
    with package_index.Index() as server:
        yield server
        server.shutdown()


@pytest.fixture(scope="module")
def real(index, nothing_left):
    node = Node(services__index=index.addr).start()
    try:
        lab_image.push(node, IMAGE, [lab_image.base_layer(), layer(*(
            entry("file", f"old/{name}", b"old\n")
            for name in ("gone", "kept", "edited", "remade/a", "moved/a", "to-dir", "to-file/a")))])
        yield node
    finally:
        node.close()


@pytest.fixture
def app(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    return fill(tmp_path / "app", {"main.sh": "cat /made"})


def write_job(app, name, install, base=IMAGE, **more):
    install = {"network": "none", **install} if isinstance(install, dict) else install
    return fill(app, {"job.json": json.dumps({
        "name": name, "code": {"from": base, "install": install}, "command": ["sh", "main.sh"],
        **more})}) / "job.json"


def call(node, job):
    return node.cli("submit", "--wait", job).stdout.decode()


def read_install_layer(node, job):
    (tag,) = (t for t in tags(node, job) if "install" in t)
    digest = manifest(node, tag, job)["layers"][-1]["digest"]
    return node.http("GET", f"/v2/{job}/blobs/{digest}").body


def test_a_python_project_with_a_compiled_wheel(real, index, app):
    package_index.push_python(real, "python:3")
    real.cli("secret", "set", "pip-index", stdin=f"http://{LOGIN}@{index.addr}/simple".encode())
    wheel, content = package_index.make_wheel("local", 7)
    fill(app, {".gitignore": ".env\n*.so\nlib/\n", ".env": "", f"wheels/{wheel}": content,
               "requirements.txt": "-r 'my lists/a.txt'  # not ./main.sh\r\n".encode("utf-16"),
               "my lists/a.txt": f"fast==1\n./wheels/{wheel}\n",
               "main.sh": "fast; python3 -vc 'import local; print(local.answer())'"})
    git(app, "init")
    git(app, "add", ".")
    p = real.cli("apply", "--dry-run", "-f", write_job(app, "py", None, "python:3"))
    assert b'add "install: pip"' in p.stderr
    path = write_job(app, "py", {"use": "pip", "services": ["index"],
                                 "secrets": {"pip-index": {"env": "PIP_INDEX_URL"}}}, "python:3")
    p = real.cli("apply", "-f", path)
    assert p.stdout == b"job/py created\n" and b"Successfully installed fast-1 local-7" in p.stderr
    p = real.cli("submit", "--wait", "py")
    assert p.stdout == b"1\n7\n" and re.search(rb"local/__pycache__/\S+ matches", p.stderr)
    assert LOGIN.partition(":")[2].encode() not in read_install_layer(real, "py")

    asked = len(index.requests)
    fill(app, {"main.sh": "fast"})
    assert INSTALLING not in real.cli("apply", "-f", path).stderr
    assert call(real, "py") == "1\n" and len(index.requests) == asked

    (app / "requirements.txt").unlink()
    fill(app, {"pyproject.toml": '[project]\ndependencies = ["fast>=2"]\n', "uv.lock": ""})
    assert b"ignore the versions in uv.lock" in real.cli("apply", "-f", path, check=False).stderr
    assert call(real, "py") == "1\n"
    (app / "uv.lock").unlink()
    real.cli("apply", "-f", path)
    assert call(real, "py") == "2\n"
    asked = len(index.requests)
    real.cli("rollback", "py")
    assert call(real, "py") == "1\n" and len(index.requests) == asked


def test_a_node_project(nodejs, real, index, app):
    lab_image.push(real, "node:26", [  # without grep, which busybox's own sh would still find
        *package_index.pack_node(), package_index.pack_paths({"/bin/sh": "/bin/dash"}),
        layer(entry("file", "bin/.wh.grep", b""))])
    real.cli("secret", "set", "npmrc",
             stdin=f"registry=http://{index.addr}/\n//{index.addr}/:_authToken={TOKEN}\n".encode())
    project = {"dependencies": {"pad": "^1", "own": "file:libs/own"},
               "scripts": {"prepare": "husky install"}, "workspaces": ["parts/*"]}
    fill(app, {"parts/u/package.json": '{"name": "u", "bin": {"u": "./u.js"}}', "parts/u/u.js": ""})
    fill(app, {"package.json": json.dumps(project), "libs/own/package.json": '{"name": "own"}',
               "libs/own/index.js": "exports.v = 'own'", "node_modules/pad/index.js": "of a Mac",
               "main.sh": "node_modules/.bin/pad; node -p 'require(\"own\").v'; cat package.json"})
    p = real.cli("apply", "-f", write_job(app, "js", {
        "use": "npm", "services": ["index"], "secrets": {"npmrc": {"at": "~/.npmrc"}}}, "node:26"))
    assert b"left out: job.json, node_modules/" in p.stderr and b"agent: warning" not in p.stderr
    assert call(real, "js") == "1.0.0\nown\n" + json.dumps(project)
    made = read_install_layer(real, "js")
    assert b"app/node_modules/.bin/u\0" in made
    assert TOKEN.encode() not in made and b".npmrc" not in made and b"_cacache" not in made


@pytest.mark.parametrize("on", ["memory", "disk"])
def test_the_job_sees_the_file_system_that_the_command_left(real, app, on):
    listing = "cd /old; find . ! -name listing | sort | xargs stat -c '%N %F %a %u:%g'; cat edited"
    fill(app, {"main.sh": f"({listing}) | diff - /old/listing; ls /tmp /old/remade /old/new"})
    disk = {"on": on, "size": "64MiB"}
    real.cli("apply", "-f", write_job(app, f"fs-{on}", {"disk": disk, "command": f"""
        cd /old; rm -r gone remade to-dir to-file; mkdir -p remade/deep to-dir; mv moved new
        echo new >>edited; touch to-file remade/b /tmp/scratch {"n" * 200}
        ln -s ../kept remade/up; ln -s /bin/sh absolute; chown 7:8 to-file; chmod 4750 to-file
        ({listing}) >listing"""}))
    assert call(real, f"fs-{on}").split() == "/old/new: a /old/remade: b deep up /tmp:".split()


def test_an_install_runs_again_only_when_its_inputs_change(real, app):
    def installs(*more, **members):
        path = write_job(app, "cached", {"command": "cat deps/* >/made; ls >>/made; "
                                         "echo $AGENT_RUN_ID >/id", "files": ["deps"], **members})
        return INSTALLING in real.cli("apply", "-f", path, *more).stderr
    fill(app, {"deps/a": "1\n"})
    assert not installs("--dry-run") and not tags(real, "cached")
    assert installs() and call(real, "cached") == "1\ndeps\n"
    os.utime(app / "deps/a", (5, 5))
    assert not installs(memory="1GiB") and not installs()
    assert real.cli("apply", "--dry-run", "-f", app / "job.json").stdout.endswith(b"as it is\n")
    image = real.http("GET", "/v1/jobs/cached").json()["image"]
    assert installs("--reinstall") and real.http("GET", "/v1/jobs/cached").json()["image"] != image
    assert installs(env={"A": 1}) and not installs()
    for n in range(2, 5):
        fill(app, {"deps/a": f"{n}\n"})
        assert installs() and call(real, "cached") == f"{n}\ndeps\n"
    wait_until("old installs go", lambda: sum("-in" in t for t in tags(real, "cached")) == 3)
    assert real.cli("submit", "--wait", image, "--", "cat", "/made").stdout == b"1\ndeps\n"


@pytest.mark.parametrize("install, said", [
    ({"command": "echo no such package; false; touch /made"}, "no such package"),
    ({"command": "echo $URL >/etc/a.conf", "secrets": {"url": {"env": "URL"}}},
     "left the secret URL in '/etc/a.conf'"),
    ({"command": "cut -d/ -f3 $AGENT_SECRETS_DIR/url >/b", "secrets": ["url"]},
     "left the secret url in '/b'"),
    ({"command": "true", "secrets": ["missing"]}, "missing"),
    ({"command": "touch /.wh.bin"}, "marks a deleted file"),
    ({"command": ["nothing"]}, "nothing"),
    ({"command": "true", "memory": "much"}, "memory"),
    ({"command": "true", "files": ["Gemfile"]}, "the folder has no 'Gemfile'"),
    ({"command": "true", "file": []}, "code.install.file: is not known"),
    ({}, 'needs "use"'), ("pip install .", "must be pip, uv or npm"),
    ("pip", "the folder has no requirements.txt")])
def test_a_failed_install_changes_nothing(real, app, install, said):
    def read_state():
        return real.http("GET", "/v1/jobs").json(), tags(real, "stays")
    real.cli("secret", "set", "url", stdin=f"https://{LOGIN}@index.example/simple\n".encode())
    real.cli("apply", "-f", write_job(app, "stays", {"command": "echo good >/made"}))
    before = read_state()
    p = real.cli("apply", "-f", write_job(app, "stays", install), check=False)
    assert p.returncode == 1 and said in p.stderr.decode() and p.stdout == b"", p
    assert read_state() == before and call(real, "stays") == "good\n"
    assert b"stays" not in real.http("GET", "/v1/problems").body


def test_ctrl_c_cancels_the_install(real, app):
    path = write_job(app, "stopped", {"command": "echo begun; exec sleep 600"})
    with subprocess.Popen([AGENT, "apply", "--node", real.addr, "-f", path],
                          stderr=subprocess.PIPE) as p:
        assert b"begun\n" in iter(p.stderr.readline, b"")
        p.send_signal(signal.SIGINT)
        assert p.wait(30) == 1
    (run,) = real.http("GET", "/v1/runs?job=stopped.install").json()["runs"]
    assert run["state"] == "cancelled" and not tags(real, "stopped")


def test_an_edit_during_the_install_is_not_deployed(real, app):
    path = write_job(app, "edited", {"command": "echo 1 >/made"})
    real.cli("quota", "set", "edited", "--runs", 1)
    real.http("PUT", "/v1/jobs/edited-first", {"image": IMAGE, "command": ["sleep", "600"]})
    first = real.submit("edited-first")
    wait_until("the quota is used", lambda: real.run(first)["state"] == "running")
    with subprocess.Popen([AGENT, "apply", "--node", real.addr, "-f", path],
                          stderr=subprocess.PIPE) as p:
        assert any(INSTALLING in line for line in iter(p.stderr.readline, b""))
        fill(app, {"main.sh": "half an edit"})
        assert real.http("GET", "/v1/runs?job=edited.install&state=queued").json()["runs"]
        real.cli("cancel", first)
        assert p.wait(30) == 0
    assert call(real, "edited") == "1\n"


def test_a_dry_run_checks_the_install(real, app):
    def preview(**members):
        path = write_job(app, "dry", {"command": "true", **members})
        return real.cli("apply", "--dry-run", "-f", path, check=False)
    assert re.search(rb"warning: job 'dry': its install step: .*gone",
                     preview(secrets=["gone"]).stderr)
    assert preview(memory="much").returncode == 1


def test_several_clients_install_at_once(real, app):
    path = write_job(app, "raced", {"command": "echo 1 >/made"})
    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(lambda _: real.cli("apply", "-f", path), range(4)))
    assert call(real, "raced") == "1\n"


def test_an_install_leaves_the_blobs_that_another_client_relies_on(real, app):
    """The other client found the same inputs' blobs before this install began, and sends only its
    manifest afterwards."""
    path = write_job(app, "slow", {"command": "echo begun; exec sleep 600", "files": ["main.sh"]})
    with subprocess.Popen([AGENT, "apply", "--node", real.addr, "-f", path],
                          stderr=subprocess.PIPE) as p:
        assert b"begun\n" in iter(p.stderr.readline, b"")
        (tag,) = tags(real, "slow")
        inputs = manifest(real, tag, "slow")
        p.send_signal(signal.SIGINT)
    late = real.http("PUT", "/v2/slow/manifests/late", json.dumps(inputs).encode(),
                     headers={"Content-Type": inputs["mediaType"]})
    assert late.status == 201, late.body
    real.http("PUT", "/v1/jobs/late", {"image": "slow:late", "command": ["cat", "main.sh"]})
    assert call(real, "late") == "cat /made"


def test_only_an_install_makes_a_layer(real):
    assert real.http("POST", "/v1/runs", {"image": IMAGE, "files": "/"}).status == 422
    assert real.http("POST", "/v1/jobs/a/installs",
                     {"image": IMAGE, "worker": "http"}).status == 422
    real.http("PUT", "/v1/jobs/taken.install", {"image": IMAGE})
    assert real.http("POST", "/v1/jobs/taken/installs", {"image": IMAGE}).status == 409


def test_tenants_install_under_their_own_rules(tmp_path, app):
    with Cluster(fill(tmp_path / "cluster", {"x": ""}), 2) as cluster:
        def apply(tenant, name, at=0, **more):
            install = {"command": "echo $AGENT_JOB >/made", "require": ["node.name=n1"], **more}
            return tenant.cli("apply", "-f", write_job(app, name, install, "public/base:1"), at=at,
                              check=False)
        cluster.admin.push(tmp_path, "public/base:1")
        red, blue = (cluster.tenant(p, ["read", "apply", "push"]) for p in ("red-", "blue-"))
        for tenant, name in (red, "red-job"), (blue, "blue-job"):
            p = apply(tenant, name)
            assert p.returncode == 0 and call(cluster.admin, name) == f"{name}.install\n", p
        red.everywhere("the job is known", "/v1/jobs/red-job")
        p = apply(red, "red-job", at=1)
        assert p.stdout == b"job/red-job unchanged\n" and INSTALLING not in p.stderr
        run = blue.ok("GET", "/v1/runs?job=blue-job.install")["runs"][0]["id"]
        assert red.http("GET", f"/v1/runs/{run}/files.tar").status == 404
        assert b"403" in apply(red, "red-two", secrets=["blue-key"]).stderr
        cluster.admin.cli("quota", "set", "red-", "--memory", "100MiB")
        assert b"quota" in apply(red, "red-two", memory="1GiB").stderr


def test_each_platform_has_its_own_install(make_node, app):
    (high,) = members.cluster(make_node, 1)
    if "cpu-cpuid.AVX2" not in high.http("GET", "/v1/nodes/n0").body.decode():
        pytest.skip("this processor is below x86-64-v3")
    lab_image.push_index(high, "base:1", [
        ({"os": "linux", "architecture": "amd64", "variant": v}, lab_image.push(
            high, "base:", [lab_image.base_layer(), layer(entry("file", "for", v))]))
        for v in ("v1", "v3")])
    make_node(node__name="n1", node__capabilities_mask="cpu-cpuid.AVX2",
              gossip__join=high.settings["gossip.listen"])
    wait_until("n0 knows n1's processor", lambda: high.http(
        "GET", "/v1/status").json()["cluster"].get("answered") == 2)
    high.cli("apply", "-f", write_job(app, "both", {"command": "cp /for /made"}, "base:1"))
    for node, said in ("n0", b"v3"), ("n1", b"v1"):
        assert high.cli("submit", "--wait", "--require", f"node.name={node}", "both").stdout == said
