"""conf.d beside agent.conf: every command that reads the configuration reads it, and no command
reads the conf.d of another program."""
import json
import subprocess

import pytest

import faults
from conftest import AGENT, wait_until
from data_jobs import await_placement, directory, finish


@pytest.fixture
def conf(tmp_path):
    directory(directory(tmp_path / "agent") / "conf.d")
    (tmp_path / "agent/agent.conf").write_text("[node]\nname = main\n")
    return tmp_path / "agent/agent.conf"


def agent(*args, **more):
    p = subprocess.run([AGENT, *map(str, args)], stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                       text=True, timeout=60, **more)
    return p.returncode, p.stdout


@pytest.mark.parametrize("command", ["config check {}", "serve -c {}", "doctor -c {}",
                                     "backup -c {} out", "restore -c {} in"])
def test_every_command_names_the_file_and_line_of_a_mistake(conf, tmp_path, command):
    (conf.parent / "conf.d/a.conf").write_text("[node]\nslots = many\n")
    code, said = agent(*command.format(conf).split(), f"--node.data_dir={tmp_path}/data",
                       cwd=tmp_path)
    assert code != 0 and "conf.d/a.conf:2:" in said, said


def test_every_way_to_the_file_leads_to_its_conf_d(conf, tmp_path):
    (conf.parent / "conf.d/a.conf").write_text("[mqtt]\nusername = a #1\n")
    (tmp_path / "link").symlink_to(conf)
    for path in ("agent.conf", "./agent.conf", "../agent/agent.conf", tmp_path / "link"):
        code, said = agent("config", "check", path, cwd=conf.parent)
        assert code == 0 and "conf.d/a.conf:2: mqtt.username: the '#'" in said, said


@pytest.mark.parametrize("name", ["nginx/agent.conf", "other-agent/agent.conf", "agent/b.conf"])
def test_the_conf_d_of_another_program_is_left_alone(tmp_path, name):
    file = tmp_path / name
    (directory(file.parent / "conf.d") / "site.conf").write_text("server { listen 80; }\n")
    file.write_text("")
    assert agent("config", "check", file)[0] == 0
    assert agent("config", "check", file.name, cwd=file.parent)[0] == 0


def test_the_file_may_be_a_pipe():
    assert agent("config", "check", "/dev/stdin", input="[node]\nslots = 2\n")[0] == 0


@pytest.mark.parametrize("linked", [False, True])
def test_start_and_sighup_read_conf_d(make_node, image_tar, conf, tmp_path, linked):
    if linked:
        conf.symlink_to(conf.rename(tmp_path / "managed.conf"))
    (conf.parent / "conf.d/10.conf").write_text("[node]\nname = later\nuser = no-such-user\n")
    (directory(tmp_path / "late") / "file").write_text("here\n")
    n = make_node(config=conf)  # its command line names node.user
    n.cli("push", image_tar)
    document = faults.shell("echo $AGENT_NODE; cat /v/file", name="j",
                            mounts=[{"volume": "late", "at": "/v"}])
    n.cli("apply", "-f", "-", stdin=json.dumps(document).encode())
    run = faults.trigger(n, "j")
    await_placement(n, run, "has no volume 'late'")

    (conf.parent / "conf.d/20.conf").write_text("[volumes]\nlate\n")
    n.reload()
    wait_until("the log names the mistake", lambda: "conf.d/20.conf:2:" in n.log())
    # The launcher mounts volumes, so it has to read the new file as well.
    (conf.parent / "conf.d/20.conf").write_text(f"[volumes]\nlate = {tmp_path}/late, read-only\n")
    n.reload()
    assert finish(n, run)["said"] == "later\nhere\n"


@pytest.mark.parametrize("head, stays", [("[cluster]\nmanaged = yes\n", False),
                                         ("# Format 2\n[cluster]\nmanaged = yes\n", True),
                                         ("[cluster]\njoin = 127.0.0.1:1\n", True)])
def test_only_the_wait_that_init_added_is_removed(conf, tmp_path, head, stays):
    own = conf.parent / "conf.d/cluster.conf"
    own.write_text(f"# Written by 'agent init' or 'agent join'.\n{head}"
                   "[cluster]\nminority_wait = 1h\nlease = 2m\n")
    data = f"--node.data_dir={tmp_path}/data"
    said = agent("doctor", "--config", conf, data)[1]
    assert f"a minority waits for {'1h' if stays else 'ever'}" in said
    agent("serve", "--config", conf, data, "--node.user=nobody")  # it has no keys, and ends
    assert ("minority_wait" in own.read_text()) == stays and "\nlease = 2m\n" in own.read_text()


@pytest.mark.parametrize("line, named", [
    ("export AGENT_JOIN=10.0.0.1", "'export AGENT_JOIN'"),
    ("AGENT_JOIN_TOKEN: agt_secret", "'AGENT_JOIN_TOKEN'"),
    ("OTHER = 'two\nlines: here'\n  # a comment", None)])
def test_config_check_names_a_line_that_systemd_ignores(conf, line, named):
    conf.with_suffix(".env").write_text(f"# settings\n{line}\n")
    p = subprocess.run([AGENT, "config", "check", conf], capture_output=True, text=True)
    assert p.returncode == (1 if named else 0) and (named or "") in p.stderr, p.stderr
    assert "secret" not in p.stderr
