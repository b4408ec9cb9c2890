"""`agent serve` finds the settings of its machine, as `agent doctor` does."""
import json
import shutil

import pytest

import netlab


@pytest.fixture
def machine(make_node, tmp_path):
    """A node without arguments. Its network, /etc and /var/lib are its own."""
    network = netlab.Namespace()
    node = make_node(start=False, namespace=network)
    node.settings, node.etc = {}, tmp_path / "etc/agent"
    node.etc.mkdir(parents=True)
    (tmp_path / "lib").mkdir()
    for name in "passwd", "group", "hosts":
        shutil.copy(f"/etc/{name}", tmp_path / "etc")
    (node.etc / "agent.conf").write_text("[node]\nname = from-the-file\n")
    node.inside = lambda *command: network.enter(
        "unshare", "-m", "sh", "-ec",
        'mount --bind "$0/etc" /etc; mount --bind "$0/lib" /var/lib; export HOME=$0; '
        'unset AGENT_ADDR XDG_CONFIG_HOME; exec "$@"', tmp_path, *command)
    yield node
    if node.process and node.process.poll() is None:
        node.stop()
    network.close()


def read_name(node):
    return json.loads(node.cli("status", "-o", "json").stdout)["nodes"][0]["name"]


def test_the_machines_file_is_read(machine):
    assert read_name(machine.start()) == "from-the-file"
    assert "/etc/agent/agent.conf" in machine.log()


def test_a_node_starts_after_init(machine):
    machine.cli("init", "--gossip.advertise=127.0.0.1:7946")
    machine.start().cli("token", "ls")


@pytest.mark.parametrize("own", [{"node.data_dir": "/var/lib/second"}, {"config": "/dev/null"}])
def test_a_node_of_its_own_reads_no_file_of_the_machine(machine, own):
    (machine.etc / "agent.env").write_text("AGENT_JOIN_TOKEN=refused\n")
    machine.settings = own
    assert read_name(machine.start()) != "from-the-file"


def test_a_mistake_in_the_file_is_named(machine):
    (machine.etc / "agent.conf").write_text("[node]\nnmae = a\n")
    p = machine.cli("serve", check=False, timeout=20)
    assert p.returncode == 2 and b"/etc/agent/agent.conf:2" in p.stderr, p


@pytest.mark.parametrize("shell, used", [({}, True), ({"https_proxy": ""}, False)])
def test_the_services_variables_count_unless_the_shell_has_them(machine, monkeypatch, shell, used):
    monkeypatch.delenv("https_proxy", raising=False)
    (machine.etc / "agent.env").write_text('https_proxy=\nhttps_proxy="socks5://127.0.0.1:1"\n')
    machine.start(env=shell)
    assert ("https_proxy" in machine.log()) == used, machine.log()
