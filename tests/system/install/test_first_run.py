"""A new installation, with its agent.conf unchanged, on a machine whose internet is a mock."""
import functools
import json
import re

import pytest

import lab_image
import managed
import mock_internet
import python_image
from conftest import IMAGE, TOP, Node, wait_until

INSTALLED = TOP / "packaging/agent.conf"


@pytest.fixture(scope="module")
def net(nothing_left):
    net = mock_internet.Internet()
    for name in "alpine:1", "alpine:2", "debian:1", "node:1", "node:2", "billing:1":
        net.digest = lab_image.push(net.hub, f"library/{name}", [lab_image.base_layer()])
    yield net
    net.close()


@pytest.fixture
def start(net, tmp_path):
    """Starts a node on the machine. conf: the text of its agent.conf."""
    nodes = []

    def start_node(name="new", conf=INSTALLED.read_text(), join=None, **settings):
        (tmp_path / f"{name}.conf").write_text(conf)
        if join:
            settings["gossip__join"] = join.settings["gossip.listen"]
        node = Node(net, config=tmp_path / f"{name}.conf", node__name=name, **settings)
        nodes.append(node)
        return node.start()
    net.hub.asked.clear()
    yield start_node
    for node in nodes:
        node.close()


def try_image(node, image):
    """The error of a run of that image; "" if it succeeds."""
    p = node.cli("submit", "--wait", image, "true", check=False)
    return p.stderr.decode() if p.returncode else ""


def list_asked(net):
    return {m[1] for _, path, _ in net.hub.asked if (m := re.match("/v2/(.*)/manifests/", path))}


def write_project(folder, **fields):
    folder.mkdir()
    (folder / "main.py").write_text("import fast\nprint('answer', fast.answer())\n")
    (folder / "requirements.txt").write_text("fast\n")
    (folder / "job.json").write_text(json.dumps({
        "name": "report", "code": {"from": "python:3", "install": "pip"},
        "command": ["python", "main.py"], **fields}))
    return folder / "job.json"


def test_a_script_with_a_dependency_gets_onto_a_schedule(net, start, tmp_path):
    node = start()
    applied = node.cli("apply", "-f", write_project(
        tmp_path / "report", triggers={"schedules": [{"name": "often", "cron": "* * * * * *"}]}))
    assert b"job/report created" in applied.stdout and b"agent: warning" not in applied.stderr
    runs = wait_until("the schedule has fired",
                      lambda: node.cli("runs", "-q", "-j", "report").stdout.decode().split())
    node.cli("wait", runs[-1])
    assert node.cli("output", runs[-1]).stdout == b"answer 2\n"
    assert list_asked(net) == {"library/python"}


# ---- Docker Hub ----

def test_only_official_names_leave_the_machine(net, start):
    node = start()
    for image in "billing:1", "pyhton:3", "library/billing:1", "team/python:3", "python/tool:1":
        assert "'upstreams = *=https://docker.io'" in try_image(node, image)
    assert net.hub.asked == []
    for image in f"alpine:1@{net.digest}", "alpine:1", "alpine:2", "docker.io/library/debian:1":
        assert try_image(node, image) == ""
    node.cli("images", "rm", "alpine:1")
    assert try_image(node, "alpine:1") == ""


def test_a_pushed_repository_is_never_asked_for(net, start, image_tar):
    first = start("first")
    second = start("second", join=first)
    wait_until("the node that joined uses the Hub", lambda: try_image(second, "alpine:1") == "")
    first.cli("push", image_tar, "node:1")
    assert "'node' was pushed" in try_image(second, "node:2")
    first.cli("images", "rm", "node:1")
    for node in first, second:
        assert "its tag was removed" in try_image(node, "node:1")
        assert "'node' was pushed" in try_image(node, "node:2")
    first.cli("push", image_tar, "docker.io/library/debian:1")
    for other_spelling in "library/node:2", "debian:1":
        assert "was pushed" in try_image(second, other_spelling)
    assert list_asked(net) == {"library/alpine"}


def test_another_installation_names_the_line_to_paste(net, start):
    node = start(conf="")
    line, section = re.search(r"put '(.*)' under (\S+)", try_image(node, "alpine:1")).groups()
    assert net.hub.asked == []
    node.settings["config"].write_text(f"{section}\n{line}\n")
    node.reload()
    wait_until("the image is pulled", lambda: try_image(node, "alpine:1") == "")


def test_appended_lines_keep_their_meaning(net, start):
    node = start(conf=INSTALLED.read_text() + "[registry]\nupstreams = *=https://pypi.org/cache\n"
                                              "[sandbox]\nnat_forwarding = yes\n")
    assert try_image(node, "alpine:1") != "" and net.hub.asked == []
    assert "/v2/cache/alpine/manifests/1" in [path for _, path, _ in net.index.asked]


def test_a_node_without_authorities_starts(net, start, monkeypatch):
    monkeypatch.setattr(net, "enter", functools.partial(
        net.enter, "sh", "-ec", 'mount -t tmpfs none /etc/ssl; exec "$@"', "sh"))
    assert "ca-certificates" in try_image(start(), "alpine:1")


def test_a_cluster_without_the_hub_stays_so(net, start):
    def await_refusal(node):
        wait_until("the node follows its cluster",
                   lambda: "this cluster does not use" in try_image(node, "alpine:1"))
    old = start("old", conf="")
    old.stop()
    new = start()  # the package starts a node before its owner can make it join
    new.stop()
    new.settings["gossip.join"] = old.settings["gossip.listen"]
    assert "not known yet" in try_image(new.start(), "alpine:1")
    old.start()
    await_refusal(new)
    wait_until("the log says so", lambda: "Docker Hub is not used" in new.log())
    old.stop()
    newer = start("newer", join=new)
    await_refusal(newer)
    assert net.hub.asked == []
    new.settings["config"].write_text("[registry]\ndocker_hub = yes\n")
    new.reload()
    wait_until("the cluster uses the Hub", lambda: try_image(newer, "alpine:1") == "")


@pytest.mark.parametrize("founder", ["no", "auto"])
def test_nodes_follow_a_managed_cluster(nothing_left, request, founder):
    """A dry run pulls nothing, and warns of an image that could not be pulled."""
    def warn(machine):
        return machine.cli("apply", "--dry-run", "-f", "-",
                           stdin=b'{"name": "a", "image": "python:3"}').stderr
    site = managed.Site()
    request.addfinalizer(site.close)
    site.found(registry__docker_hub=founder)
    site.join(registry__docker_hub="auto")
    site.machine(registry__docker_hub="auto").start(
        env={"AGENT_JOIN": site.made["address"], "AGENT_JOIN_TOKEN": site.made["join_token"]})
    site.await_members(site.machines)
    for machine in site.machines:
        wait_until(f"{machine.name} has decided", lambda: b"not known yet" not in warn(machine))
        assert (b"does not use Docker Hub" in warn(machine)) == (founder == "no")


# ---- the network ----

def test_nat_is_a_requirement_of_placement(start, image_tar):
    """The nodes share the machine's forwarding, so `off` lacks nat by its settings."""
    def submit(*args):
        return on.cli("submit", "--wait", *args, check=False)
    on = start("on", "[sandbox]\nnat_forwarding = yes\n")
    start("off", "[sandbox]\nallow_nat = no\n", join=on)
    on.cli("push", image_tar)
    wait_until("off takes runs",
               lambda: submit("--require", "node.name=off", IMAGE, "true").returncode == 0)
    on.cli("apply", "-f", "-", stdin=json.dumps({
        "name": "fetch", "image": IMAGE, "network": "nat", "prefer": ["node.name=off"]}).encode())
    wait_until("placement knows that off lacks nat",
               lambda: submit("fetch") and b"node.nat" in on.cli("explain", "last").stdout)
    for _ in range(3):
        on.cli("submit", "--wait", "fetch", timeout=60)


def test_an_install_goes_to_a_node_with_nat(start, image_tar, tmp_path):
    off = start("off", conf="")
    start("on", join=off)
    off.cli("push", image_tar)
    wait_until("on takes runs", lambda: off.cli(
        "submit", "-w", "--require", "node.name=on", IMAGE, "true", check=False).returncode == 0)
    off.cli("apply", "-f", write_project(tmp_path / "report", code={
        "from": IMAGE, "install": {"command": "touch /installed"}}))


HINT = b'"network": "nat"'
CONNECT = f"socket.create_connection(('{mock_internet.INDEX}', 443))"
LOOK_UP = "socket.create_connection(('pypi.org', 443))"
CATCH = f"try: {LOOK_UP}\nexcept OSError as e: "


def has_hint(node, *submit):
    said = HINT in node.cli("submit", "--wait", *submit, check=False).stderr
    assert said == (HINT in node.cli("inspect", "last").stdout)
    return said


def test_a_run_that_failed_for_lack_of_a_network_says_so(start):
    def python(script):
        return "python:3", "python", "-c", f"import socket, sys\n{script}"
    node = start()
    for script, expected in {
            CONNECT: True, LOOK_UP: True, CATCH + "print(e); sys.exit(1)": True,
            CATCH + "raise RuntimeError('no report') from e": True,
            "sys.exit(1)": False, "socket.create_connection(('localhost', 9))": False,
            CATCH + "print(e, file=sys.stderr)": False,
            CATCH + "print(e, file=sys.stderr)\n1 / 0": False,
            CATCH + "sys.exit(f'{e}' + '\\nworking' * 9)": False}.items():
        assert has_hint(node, *python(script)) == expected, script
    assert not has_hint(node, "--network", "nat", *python("sys.exit('Network is unreachable')"))
    node.cli("submit", "--wait", "--network", "nat", *python(LOOK_UP))


def test_a_worker_that_lacks_a_network_says_so(start, tmp_path):
    node = start()
    serve = "import agentjobs, socket; agentjobs.serve(lambda script, *_: exec(script))"
    job = write_project(tmp_path / "report", code={"from": "python:3"}, worker="lambda",
                        command=["python", "-c", serve])
    python_image.copy_package(job.parent)
    node.cli("apply", "-f", job)
    for script, expected in (LOOK_UP, True), ("1 / 0", False), (CONNECT, True), \
            (f"print('x' * 200000); {LOOK_UP}", True):
        (tmp_path / "payload.json").write_text(json.dumps(script))
        assert has_hint(node, "-p", tmp_path / "payload.json", "report") == expected, script
