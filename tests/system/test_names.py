"""Names: those that a node is called by, and those by which images and data are."""
import hashlib
import hmac
import json
import os
import signal
import subprocess
import sys

import pytest

import lab_image
from conftest import AGENT, Node, wait_for
from mock_registry import Registry, Store
from netlab import Namespace
from sandbox_client import group_name

SECRET = "It's a Secret to Everybody"
FOREIGN = "hooks.example.com"


def open_file(path):
    """An empty file that the agent's user may read."""
    path.touch()
    path.chmod(0o644)
    return path


# ---- Host: what a node answers to ----

@pytest.fixture(params=["without tokens", "with tokens"])
def hooked(make_node, image_tar, tmp_path, request):
    """A node whose job has one hook with a signature, and one for anybody."""
    settings, env = {"http__names": "web.example.com,Agents.example.com:443"}, {}
    if request.param == "with tokens":
        tokens = open_file(tmp_path / "tokens")
        made = json.loads(subprocess.check_output(
            [AGENT, "token", "new", "--name", "a", "--scope", "admin", "-o", "json"]))
        tokens.write_text(made["line"] + "\n")
        env = {"AGENT_TOKEN": made["token"]}
        settings["auth__tokens_file"] = tokens
    node = make_node(**settings)
    node.cli("push", image_tar, env=env)
    node.cli("secret", "set", "key", stdin=SECRET.encode(), env=env)
    node.cli("apply", "-f", "-", env=env, stdin=b"""{
        "name": "deploy", "image": "lab/busybox:1", "command": ["true"],
        "triggers": { "hooks": [ { "name": "signed", "verify": "github", "secret": "key" },
                                 { "name": "open", "verify": "none" } ] } }""")
    return node


def call(node, hook, host, secret=SECRET, **headers):
    sign = hmac.new(secret.encode(), b"{}", hashlib.sha256).hexdigest()
    return node.http("POST", f"/v1/hooks/deploy/{hook}", b"{}",
                     {"Host": host, "X-Hub-Signature-256": f"sha256={sign}", **headers})


def test_a_signed_hook_arrives_at_any_name(hooked):
    for host in (FOREIGN, f"{FOREIGN}:443", "web.example.com", hooked.addr):
        r = call(hooked, "signed", host)
        assert r.status == 202, r.body
    assert call(hooked, "signed", FOREIGN, secret="wrong").status == 401
    r = call(hooked, "signed", FOREIGN, Origin="https://page.example.com")
    assert r.status == 403 and r.json()["code"] == "forbidden_origin"


def test_without_a_signature_the_name_has_to_be_ours(hooked):
    r = call(hooked, "open", FOREIGN)
    assert r.status == 403 and r.json()["code"] == "forbidden_host", r.body
    assert FOREIGN in r.json()["detail"] and "http.names" in r.json()["detail"]
    for host in ("WEB.example.com", "agents.example.com", "agents.example.com:8443", hooked.addr):
        assert call(hooked, "open", host).status == 202, host
    # Every route keeps to it, but for those that a token opens.
    for path in ("/", "/healthz", "/openapi.json"):
        assert hooked.http("GET", path, headers={"Host": FOREIGN}).status == 403
        assert hooked.http("GET", path, headers={"Host": "web.example.com"}).status == 200


# ---- Host: what a node says to others ----

@pytest.fixture
def namespace():
    made = Namespace()
    yield made
    made.close()


def test_blobs_of_a_signed_store(namespace):
    """A store signs the text of Host, and every SDK leaves the scheme's own port out of it."""
    registry = Registry(port=5000, namespace=namespace)
    store = Store(registry, host="127.0.0.2", port=80, namespace=namespace)
    other = Store(registry, host="127.0.0.3", port=9000, namespace=namespace)
    lab_image.push(registry, "lab/busybox:1", [lab_image.base_layer()])
    lab_image.push(registry, "lab/busybox:2", [lab_image.base_layer()], config={"Env": ["A=2"]})
    node = Node(namespace, registry__upstreams="hub=http://127.0.0.1:5000")
    try:
        node.start()
        for at, tag, host in (store, 1, "127.0.0.2"), (other, 2, "127.0.0.3:9000"):
            registry.redirect = at.signed
            p = node.cli("submit", f"hub/lab/busybox:{tag}", "--wait", "--", "echo", "here")
            assert p.stdout == b"here\n"
            assert {x[2] for x in at.asked} == {host}
    finally:
        node.close()
        for s in registry, store, other:
            s.close()


# ---- node.data_dir: one directory, whatever it is called ----

def live_run(node):
    run = node.submit("lab/busybox:1", "--", "sh", "-c", "sleep 3; echo lived")
    wait_for(lambda: node.run(run)["state"] == "running")
    node.process.send_signal(signal.SIGQUIT)  # as an upgrade does: what runs goes on
    node.process.wait(20)
    return run


def ends_well(node, run):
    end = node.wait_run(run)
    assert end["state"] == "succeeded" and end["attempt"] == 1, end
    assert node.http("GET", f"/v1/runs/{run}/output").body == b"lived\n"


def test_a_data_directory_behind_links(make_node, image_tar):
    node = make_node(start=False)
    disk = node.dir / "disk"
    disk.mkdir(mode=0o711)
    (node.dir / "link").symlink_to(disk)
    (disk / "data").symlink_to("real")
    (disk / "real").mkdir()
    node.settings["node.data_dir"] = node.dir / "link" / "data"
    node.start()
    node.cli("push", image_tar)
    node.reload()
    wait_for(lambda: "SIGHUP: 0 settings changed" in node.log())
    assert "node.data_dir" not in node.log()
    # Under its other names it is the same node, which has one agent at a time, and its runs.
    other = make_node(start=False, node__data_dir=disk / "real")
    other.start(wait=False)
    assert other.process.wait(20) == 1 and "is in use" in other.log(), other.log()
    for name in disk / "real", f"{node.dir}//link/../disk/data/":
        run = live_run(node)
        node.settings["node.data_dir"] = name
        node.start()
        ends_well(node, run)


def test_live_runs_of_a_version_that_took_the_path_as_it_was_written(node_with_image):
    """Up to 0.2 a node's control groups were named by the path's text, and by a number of
    four bytes."""
    node = node_with_image()
    run = live_run(node)
    said = f"{node.dir}/../{node.dir.name}/data/"
    lock = node.data / "lock"
    name = group_name(node.data, lock)
    number = int(name[6:], 16) ^ int(group_name(said, "/none")[6:], 16)
    lock.write_bytes(number.to_bytes(4, sys.byteorder))
    node.settings["node.data_dir"] = said
    node.start()
    ends_well(node, run)
    node.stop()
    assert [x for x, dirs, _ in os.walk("/sys/fs/cgroup") if name in dirs] == []


def test_images_on_another_disk(make_node, image_tar):
    node = make_node()
    node.cli("push", image_tar)
    node.stop()
    disk = node.dir / "disk"
    disk.mkdir(mode=0o711)
    for name in "blobs", "layers":
        (node.data / name).rename(disk / name)
        (node.data / name).symlink_to(disk / name)
    node.start()
    p = node.cli("submit", "lab/busybox:1", "--wait", "--", "echo", "here")
    assert p.stdout == b"here\n"
    assert list((disk / "blobs" / "sha256").iterdir()) and list((disk / "layers").iterdir())
    subprocess.run([AGENT, "backup", node.dir / "backup", "--images",
                    f"--node.data_dir={node.data}", "--node.user=nobody"], check=True,
                   capture_output=True)
    assert (node.dir / "backup").stat().st_size > 1 << 20
    node.stop()
    # What moves files between its folders stays together; the message says which path is wrong.
    (node.data / "db").rename(disk / "db")
    (node.data / "db").symlink_to(disk / "db")
    node.start(wait=False)
    assert node.process.wait(20) != 0 and f"'{node.data}/db' is a symbolic link" in node.log()


def refusal(node):
    p = subprocess.run([AGENT, "serve", *(f"--{k}={v}" for k, v in node.settings.items())],
                       stdin=subprocess.DEVNULL, capture_output=True, timeout=20)
    assert p.returncode == 2, p.stderr
    return p.stderr.decode()


def test_a_data_directory_that_cannot_be_reached(make_node):
    node = make_node(start=False)
    closed = node.dir / "closed"
    closed.mkdir(mode=0o700)
    node.settings["node.data_dir"] = closed / "a" / "data"
    assert f"run 'chmod o+x {closed}'" in refusal(node)
    closed.chmod(0o701)
    node.start()
    node.stop()
    gone = node.dir / "gone"
    gone.symlink_to("/nonexistent/disk")
    node.settings["node.data_dir"] = gone
    node.start(wait=False)
    assert node.process.wait(20) == 1  # not 2: systemd tries again, and the disk may be there then
    assert f"'{gone}' (node.data_dir) is a link to '/nonexistent/disk'" in node.log()


# ---- images: whose registry is it? ----

@pytest.fixture
def two_registries(make_node):
    """A node with an image, and an upstream for everything with another one of the same name."""
    registry = Registry()
    node = make_node(registry__upstreams=f"*=http://{registry.addr}",
                     http__names="images.example.com")
    for at, who in (node, "cluster"), (registry, "registry"):
        lab_image.push(at, "lab/busybox:1", [lab_image.base_layer()],
                       config={"Env": ["PATH=/bin", f"FROM={who}"]})
    yield node, registry
    registry.close()


def origin(node, image):
    p = node.cli("submit", image, "--wait", "--", "sh", "-c", "echo $FROM")
    return p.stdout.decode().strip()


def test_an_image_is_that_of_the_registry_that_it_names(two_registries):
    node, registry = two_registries
    theirs = f"{registry.addr}/lab/busybox:1"
    assert origin(node, theirs) == "registry"
    assert origin(node, "lab/busybox:1") == "cluster"
    for ours in (node.addr, "localhost:9999", "images.example.com:443", "IMAGES.example.com:80"):
        assert origin(node, f"{ours}/lab/busybox:1") == "cluster"
    document = {"name": "from", "image": theirs, "command": ["sh", "-c", "echo $FROM"]}
    for _ in range(2):  # the same document makes no new revision
        node.cli("apply", "-f", "-", stdin=json.dumps(document).encode())
    assert node.http("GET", "/v1/jobs/from").json()["revision"] == 1
    assert node.cli("submit", "from", "--wait").stdout == b"registry\n"
    # Deleted is the one that was named, and then it is pulled again.
    node.cli("images", "rm", theirs)
    asked = len(registry.asked)
    assert origin(node, "lab/busybox:1") == "cluster" and len(registry.asked) == asked
    assert origin(node, theirs) == "registry" and len(registry.asked) > asked


def test_an_image_of_a_registry_that_nobody_knows(two_registries):
    node, registry = two_registries
    stranger = "registry.example.com:5000"
    image = f"{stranger}/lab/busybox:1"
    asked = len(registry.asked)
    document = json.dumps({"name": "x", "image": image}).encode()
    for args, stdin in ((["submit", image, "--wait"], b""), (["apply", "-f", "-"], document)):
        p = node.cli(*args, stdin=stdin, check=False)
        assert p.returncode != 0, p.stdout
        for word in stranger, "registry.upstreams", "http.names", "'lab/busybox:1'":
            assert word in p.stderr.decode(), p.stderr
    r = node.http("POST", "/v1/runs", {"image": image})
    assert r.status == 422 and r.json()["errors"][0]["field"] == "image", r.body
    assert node.cli("images", "rm", image, check=False).returncode != 0
    assert origin(node, "lab/busybox:1") == "cluster" and len(registry.asked) == asked
