"""A machine with the files of packaging/fleet/cloud-init.yaml, and root's commands on it."""
import contextlib
import json
import pathlib
import re
import signal
import subprocess
import textwrap

import pytest

from conftest import AGENT, IMAGE, wait_until
from managed import Site
from test_root_login import run_as_root

CLOUD_INIT = pathlib.Path(__file__).parents[2] / "packaging/fleet/cloud-init.yaml"


def boot_machine(site, file=CLOUD_INIT):
    m = site.machine()
    text = file.read_text().replace("=MEMBERS_NAME_OR_ADDRESS", f"={site.made['address']}")
    text = text.replace("=JOIN_TOKEN", f"={site.made['join_token']}")
    for name, content in re.findall(r"path: /(\S+)[^|]+\|\n((?: {6}.*\n)+)", text):
        (m.dir / name).parent.mkdir(parents=True, exist_ok=True)
        (m.dir / name).write_text(textwrap.dedent(content))
    # This http.listen is valid only together with AGENT_JOIN.
    m.config.write_text(f"[node]\nname = {m.name}\ndata_dir = {m.data}\nuser = nobody\n"
                        f"[http]\nlisten = {m.addr}\n")
    m.namespace.sh("echo 0 >/proc/sys/net/ipv4/ip_forward")
    lines = m.config.with_name("agent.env").read_text().splitlines()
    return m.start(env=dict(line.split("=") for line in lines))


@pytest.fixture(scope="module")
def machine():
    with contextlib.closing(Site()) as site:
        site.await_members([site.found(), boot_machine(site)])
        yield site.machines[1]


def ask_doctor(machine, config, **env):
    p = subprocess.run(machine.inside(AGENT, "doctor", "-o", "json", "--sandbox.allow_nat=no"),
                       capture_output=True, timeout=60,
                       env={"PATH": machine.site.env["PATH"], "AGENT_CONFIG": config, **env})
    return {row["name"]: str(row) for row in json.loads(p.stdout)["checks"]}


def test_a_job_gets_the_network_nat(machine, image_tar):
    machine.cli("push", image_tar, IMAGE)
    job = {"name": "nat", "image": IMAGE, "command": ["true"], "network": "nat",
           "retries": {"max": 0}, "require": [f"node.name={machine.name}"]}
    machine.cli("apply", "-f", "-", stdin=json.dumps(job).encode())
    machine.cli("submit", "--wait", "nat")


def test_local_commands_know_that_the_node_has_joined(machine, tmp_path):
    assert "the node makes and renews it" in ask_doctor(machine, machine.config)["certificate"]
    run_as_root(machine, "config", "check", machine.config)
    assert "has all keys of the cluster" in run_as_root(machine, "backup", tmp_path / "backup")


def test_the_doctor_shows_the_proxy_of_the_service_and_not_of_the_shell(machine, tmp_path):
    config = tmp_path / "agent/agent.conf"
    config.parent.mkdir()
    config.touch()
    config.with_name("agent.env").write_text(
        '# http_proxy=no.test\nHTTPS_PROXY=first.test\n\n HTTPS_PROXY = "http://last.test:1"\r\n'
        "no_proxy=a.test,\\\nb.test")
    row = ask_doctor(machine, config, https_proxy="shell.test")["proxy"]
    assert "https through last.test:1; not for a.test,b.test" in row


def test_a_member_without_its_variables_does_not_serve_its_data_openly():
    with contextlib.closing(Site()) as site:
        site.await_members([site.found(), m := boot_machine(site)])
        m.stop()
        m.config.write_text(m.config.read_text().partition("[http]")[0])
        m.start(wait=False)
        wait_until("the node exits or serves",
                   lambda: m.process.poll() is not None or m.log().count(" serves on ") == 2)
        assert m.process.poll() == 2 and "set AGENT_JOIN or cluster.managed" in m.log()
        m.config.write_text(m.config.read_text() + "[auth]\ninsecure = yes\n")
        m.start(wait=False)
        wait_until("the node serves", lambda: m.log().count(" serves on ") == 2)


def test_a_command_without_a_login_says_how_to_get_one(machine):
    said = run_as_root(machine, "leave", "--node", machine.addr, status=1)
    assert "agent login" in said and "leave out --node" in said


def test_only_an_idle_runner_powers_its_machine_off(machine, tmp_path):
    runner = boot_machine(machine.site, CLOUD_INIT.with_name("runner-cloud-init.yaml"))
    machine.site.machines.remove(runner)
    with contextlib.closing(runner):
        settings = runner.dir / "etc/agent/conf.d/fleet.conf"
        settings.write_text(settings.read_text().replace("idle = 5m", "idle = 1s"))
        runner.process.send_signal(signal.SIGHUP)
        status = runner.process.wait(30)
        (tmp_path / "systemctl").write_text('#!/bin/sh\necho "$@"\n')
        (tmp_path / "systemctl").chmod(0o755)
        assert [subprocess.check_output(["/bin/sh", runner.dir / "usr/local/sbin/agent-power-off"],
                                        env={"PATH": tmp_path, "EXIT_STATUS": str(each)})
                for each in (status, 0, "KILL")] == [b"--no-block poweroff\n", b"", b""]


def test_root_lets_a_spot_machine_leave(machine):
    spot = boot_machine(machine.site)
    machine.site.await_members(machine.site.machines)
    assert "nothing depends on it" in run_as_root(spot, "leave", "--deadline", "110s")
    assert spot.process.wait(30) == 0
