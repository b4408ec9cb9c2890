"""The Debian package under real systemd: boots, reboots, reloads and upgrades."""
import shutil

import pytest
import yaml

from booted import PACKAGE, ROOT, Booted
from conftest import BUILD, TOP, wait_until
from netlab import Namespace

pytestmark = [
    pytest.mark.skipif(not (ROOT.exists() and PACKAGE.exists() and shutil.which("systemd-nspawn")),
                       reason="needs systemd-nspawn, and make systemd-root"),
    pytest.mark.not_sanitized("the package has the usual binary")]


@pytest.fixture
def make_machine():
    switch, machines = Namespace(), []
    switch.sh("ip link add br0 type bridge; ip link set br0 up")

    def make():
        machines.append(Booted(switch, len(machines) + 1))
        return machines[-1].boot()

    yield make
    for machine in machines:
        machine.close()
    switch.close()


def test_members_that_boot_before_their_addresses_form_their_cluster(make_machine, image_tar):
    machines = [make_machine().install() for _ in range(3)]
    made = machines[0].json("init")
    for machine in machines[1:]:
        machine.sh(f"agent join {made['address']} --token {made['join_token']}")
    machines[0].push(image_tar)
    machines[0].apply("hello", "echo hello")
    for machine in machines:
        machine.power_off()
        machine.unplug()
    for machine in machines:
        machine.boot()
    for machine in machines:
        wait_until("it has missed its address", lambda m=machine: "gossip.advertise" in m.log(), 30)
    for machine in machines:
        machine.plug()

    for machine in machines:
        machine.await_ready()
        wait_until("all are members", lambda m=machine: sorted(
            node["address"] for node in m.json("nodes")["nodes"] if node["state"] == "alive") == [
            f"{each.ip}:7575" for each in machines], 60, 0.3)
        assert machine.sh("agent submit --wait hello").stdout == "hello\n"


def test_a_node_waits_for_the_disk_of_its_data(make_machine, image_tar):
    machine = make_machine()
    machine.write("/etc/fstab", "/srv/disk /srv/agent none bind,noauto 0 0\n")
    machine.write("/etc/agent/conf.d/disk.conf", "[node]\ndata_dir = /srv/agent\n")
    machine.sh("mkdir /srv/disk /srv/agent; systemctl daemon-reload; mount /srv/agent")
    machine.install().push(image_tar)
    machine.apply("hello", "echo hello")
    machine.power_off()
    machine.boot()
    # More starts than systemd allows by default within ten seconds.
    wait_until("it has tried often", lambda: machine.log().count("is not mounted") > 5, 60, 0.3)
    machine.sh("mount /srv/agent")
    machine.await_ready()
    assert machine.sh("agent submit --wait hello").stdout == "hello\n"


DATABASE = """[Service]
ExecStart=/bin/sleep infinity
ExecStop=/bin/touch /srv/state/database-stopped
[Install]
WantedBy=multi-user.target
"""
AGAIN = "[ ! -e /state/rebooted ] || exit 0; echo begun; "
REBOOT_JOBS = {
    "saves": (AGAIN + "trap 'sleep 1; echo saved > /state/saved; exit 1' INT; sleep 600 & wait",
              {"stop_signal": "SIGINT"}),
    "ignores": (AGAIN + "trap '' TERM; while :; do sleep 1; done", {"grace": "2s"}),
    "queries": (AGAIN + "until [ -e /state/database-stopped ]; do sleep 0.01; done; exit 1", {}),
    "once": (AGAIN + "sleep 600", {"retries": {"max": 0}}),
}


@pytest.mark.parametrize("is_agent_running", [True, False])
def test_a_reboot_fails_no_run(make_machine, image_tar, is_agent_running):
    machine = make_machine()
    machine.write("/etc/systemd/system/database.service", DATABASE)
    machine.write("/etc/agent/conf.d/state.conf",
                  "[volumes]\nstate = /srv/state\n[sandbox]\ngrace = 1s\n")
    machine.sh("mkdir /srv/state; systemctl enable --now database")
    machine.install().push(image_tar)
    runs = {}
    for name, (script, more) in REBOOT_JOBS.items():
        machine.apply(name, script, mounts=[{"volume": "state", "at": "/state"}],
                      **{"grace": "5s", **more})
        runs[name] = machine.submit(name)
    for run in runs.values():
        wait_until("it has begun", lambda run=run: "begun" in machine.sh(
            f"agent logs --stdout {run}", check=False).stdout)
    if not is_agent_running:
        machine.sh("systemctl stop agent")
    machine.power_off()  # within a minute, so not by systemd's timeout of 90 s

    state = machine.dir / "root/srv/state"
    assert (state / "saved").exists() or not is_agent_running
    (state / "rebooted").touch()
    machine.boot().await_ready()
    for run in runs.values():
        machine.sh(f"agent wait {run}", check=False)
    assert {name: machine.json(f"inspect {run}")["state"] for name, run in runs.items()} == {
        "saves": "succeeded", "ignores": "succeeded", "queries": "succeeded", "once": "lost"}


def test_a_reload_with_a_mistake_fails_and_is_listed(make_machine):
    machine = make_machine().install()
    machine.write("/etc/agent/conf.d/log.conf", "[log]\nlevl = debug\n")
    assert machine.sh("systemctl reload agent", check=False).returncode != 0
    wait_until("it is listed", lambda: "levl" in machine.sh("agent status", check=False).stdout)
    machine.write("/etc/agent/conf.d/log.conf", "[log]\nlevel = warn\n")
    machine.sh("systemctl reload agent")
    wait_until("it has gone", lambda: "levl" not in machine.sh("agent status").stdout)


@pytest.mark.parametrize("fault", ["no member answers", "the token is refused"])
def test_a_runner_that_cannot_join_powers_off(make_machine, fault):
    member, runner = make_machine().install(), make_machine()
    token = member.json("init")["join_token"]
    member.sh("systemctl stop agent" if fault == "no member answers" else "agent token revoke join")
    files = yaml.safe_load((TOP / "packaging/fleet/runner-cloud-init.yaml").read_text())
    for file in files["write_files"]:
        runner.write(file["path"], file["content"].replace("MEMBERS_NAME_OR_ADDRESS", member.ip)
                     .replace("=JOIN_TOKEN", f"={token}").replace("idle = 5m", "idle = 8s"))
        runner.sh(f"chmod {file.get('permissions', '644')} {file['path']}")
    # In proportion to the five minutes, systemd's 90 s are less still.
    runner.write("/etc/systemd/system/agent.service.d/quick.conf", "[Service]\nTimeoutStartSec=4\n")
    runner.install(check=False)
    runner.await_power_off()


def test_an_upgrade_from_the_previous_release_keeps_a_run(make_machine, image_tar):
    if not (BUILD / "previous/agent.deb").exists():
        pytest.skip("no package of the previous release: make previous (it needs its commit)")
    machine = make_machine()
    machine.write("/etc/agent/conf.d/gate.conf", "[volumes]\ngate = /shared, read-only\n")
    machine.install(BUILD / "previous/agent.deb").sh("agent init")
    machine.push(image_tar)
    machine.apply("gated", "echo begun; until [ -e /gate/open ]; do sleep 0.1; done; echo ended",
                  mounts=[{"volume": "gate", "at": "/gate"}])
    run = machine.submit("gated")
    wait_until("it runs", lambda: machine.json(f"inspect {run}")["state"] == "running")
    machine.install().await_ready()
    (machine.shared / "open").touch()
    assert machine.sh(f"agent wait {run}").stdout == "begun\nended\n"
    assert machine.json(f"inspect {run}")["attempt"] == 1
    assert "minority_wait" not in machine.sh("cat /etc/agent/conf.d/*").stdout
    machine.sh("systemctl is-active agent-shutdown")


def test_a_node_keeps_its_data_under_another_user(make_machine, image_tar):
    machine = make_machine().install()
    machine.sh("agent init")
    machine.push(image_tar)
    machine.sh("agent secret set word", "kept")
    machine.apply("tell", "cat $AGENT_SECRETS_DIR/word; head -c 99996 /dev/zero", secrets=["word"])
    run = machine.submit("tell")
    machine.sh(f"agent wait {run}")
    machine.write("/etc/agent/conf.d/zz-user.conf", "[node]\nuser = nobody\n")
    machine.sh("systemctl restart agent")
    for command in f"output {run}", "submit --wait tell":
        assert machine.sh(f"agent {command}").stdout == "kept" + 99996 * "\0"
