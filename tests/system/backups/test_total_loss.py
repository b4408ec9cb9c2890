"""The recipes of backups.md lead from a total loss to a finished run, and secrets are kept."""
import contextlib
import json
import os
import pathlib
import shutil
import subprocess
from collections.abc import Callable, Sequence

import faults
from conftest import AGENT, IMAGE, Node, wait_until
from managed import Machine, Site
from members import key, key_file
from test_backup import places
from test_docs import blocks

PAGE = "packaging/manual/backups.md"


def apply_report(node: Node, folder: pathlib.Path, image_tar: pathlib.Path) -> None:
    """A job that needs its code, a pushed image and a secret."""
    folder.mkdir()
    (folder / "main.sh").write_text("busybox cat $AGENT_SECRETS_DIR/word\n")
    (folder / "job.json").write_text(json.dumps({
        "name": "report", "code": {"from": IMAGE}, "command": ["busybox", "sh", "main.sh"],
        "secrets": ["word"], "triggers": {"schedules": [{"name": "yearly", "cron": "@yearly"}]}}))
    node.cli("push", image_tar, IMAGE)
    node.cli("secret", "set", "word", stdin=b"sesame")
    node.cli("apply", "-f", folder / "job.json")


def apply_code(node: Node, folder: pathlib.Path) -> None:
    """A job with an image of its own, which prints the folder's name."""
    folder.mkdir()
    (folder / "name").write_text(folder.name)
    (folder / "job.json").write_text(json.dumps({
        "name": folder.name, "code": {"from": IMAGE}, "command": ["busybox", "cat", "name"]}))
    node.cli("apply", "-f", folder / "job.json")


def paste(lines: str, folder: pathlib.Path, env: dict[str, str],
          enter: Sequence[str] = ()) -> subprocess.CompletedProcess[bytes]:
    path = f"{os.path.dirname(os.path.realpath(AGENT))}:{os.environ['PATH']}"
    p = subprocess.run([*enter, "sh", "-ec", lines], cwd=folder, env={**env, "PATH": path},
                       stdin=subprocess.DEVNULL, capture_output=True, timeout=60, check=False)
    assert p.returncode == 0, p
    return p


def test_the_recipe_for_one_node(make_node: Callable[..., Node], image_tar: pathlib.Path,
                                 tmp_path: pathlib.Path) -> None:
    save, recover = blocks(PAGE, "## One node", "## A cluster")
    old = make_node()
    apply_report(old, tmp_path / "report", image_tar)

    def run_on(node: Node, lines: str) -> subprocess.CompletedProcess[bytes]:
        config = tmp_path / "agent.conf"
        config.write_text(f"[node]\ndata_dir = {node.data}\nuser = nobody\n")
        return paste(lines.replace("sudo ", "").replace("/var/lib/agent", str(node.data)), tmp_path,
                     {**os.environ, "AGENT_CONFIG": str(config), "AGENT_ADDR": node.addr})
    run_on(old, save)
    old.stop()
    shutil.rmtree(old.data)
    new = make_node()
    stop, move, restore, start, submit = recover.strip().splitlines()
    assert (stop, start) == ("sudo systemctl stop agent", "sudo systemctl start agent")
    new.stop()
    assert b"have changed since: word\n" in run_on(new, f"{move}\n{restore}").stderr
    new.start()
    assert run_on(new, submit).stdout == b"sesame"


def test_a_node_is_restored_under_another_name(node_with_image: Callable[..., Node],
                                               make_node: Callable[..., Node],
                                               tmp_path: pathlib.Path) -> None:
    old, new = node_with_image(node__name="old"), make_node(start=False, node__name="new")
    faults.put_job(old, "echo", faults.shell("cat"))
    ended = old.wait_run(faults.trigger(old, "echo", b"ended"))["id"]
    old.cli("pause", "echo")
    queued = faults.trigger(old, "echo", b"queued")
    old.cli("backup", tmp_path / "backup", *places(old))
    old.stop()
    assert b"will wait" not in new.cli("restore", tmp_path / "backup", *places(new)).stdout
    for _ in "first start", "second start":
        new.start().cli("resume", "echo")
        assert [node["name"] for node in new.http("GET", "/v1/status").json()["nodes"]] == ["new"]
        assert new.cli("submit", "echo", "--wait", stdin=b"new").stdout == b"new"
        assert new.wait_run(queued)["state"] == "succeeded"
        assert [new.cli("output", run).stdout for run in (ended, queued)] == [b"ended", b"queued"]
        new.stop()
    assert not (new.data / "db/identity.restored").exists()


def test_one_member_of_a_lost_cluster_is_restored(nothing_left: None, image_tar: pathlib.Path,
                                                  tmp_path: pathlib.Path) -> None:
    with contextlib.closing(Site()) as site:
        machines = first, _, last = site.found(), site.join(), site.join()
        site.await_members(machines)
        first.cli("push", image_tar, IMAGE)
        jobs = [f"job{i}" for i in range(12)]  # so many that `last` is no replica node of some
        for job in jobs:
            apply_code(first, tmp_path / job)
        wait_until("it knows the jobs", lambda: len(last.json("jobs")["jobs"]) == len(jobs))
        last.stop()
        p = last.setup("backup", tmp_path / "of-a-stopped-node", check=False)
        assert p.returncode == 1 and b"is left out: this node lacks it" in p.stderr
        assert (tmp_path / "of-a-stopped-node").exists()
        last.start()
        site.await_members(machines)
        assert last.setup("backup", tmp_path / "backup").stderr == b""
        for machine in machines:
            machine.stop()
            shutil.rmtree(machine.data)
        said = last.setup("restore", tmp_path / "backup").stdout
        assert b"of its cluster: n1, n2. Start it, and run 'agent nodes rm NAME'" in said
        last.start()
        for name in "n1", "n2":
            last.cli("nodes", "rm", name)
        assert [last.cli("submit", job, "--wait").stdout.decode() for job in jobs] == jobs


def await_root_command(machine: Machine) -> None:
    wait_until("root's command works", lambda: machine.namespace.run(
        machine.binary, "jobs", env=machine.site.env, check=False).returncode == 0)


def test_a_member_is_restored_on_a_machine_that_has_run_init(
        nothing_left: None, image_tar: pathlib.Path, tmp_path: pathlib.Path) -> None:
    """`agent init` has saved a login, for a cluster that the restore replaces."""
    _, recover = blocks(PAGE, "## One node", "## A cluster")
    _, move, restore, _, submit = recover.replace("sudo ", "").strip().splitlines()
    with contextlib.closing(Site()) as site:
        old = site.found()
        apply_report(old, tmp_path / "report", image_tar)
        old.setup("backup", tmp_path / "node.bak")
        old.stop()
        new = site.found()
        new.stop()
        drill = f"agent restore node.bak --node.data_dir={tmp_path}/drill"
        assert b"saved login" not in paste(drill, tmp_path, site.env, new.inside()).stderr
        lines = f"{move}\n{restore}".replace("/var/lib/agent", str(new.data))
        paste(lines, tmp_path, site.env, new.inside())
        new.start(wait=False)
        await_root_command(new)
        assert paste(submit, tmp_path, site.env, new.inside()).stdout == b"sesame"
        assert b"n2" in paste("agent status", tmp_path, site.env, new.inside()).stdout


def test_a_single_node_is_not_restored_under_the_settings_of_init(
        make_node: Callable[..., Node], image_tar: pathlib.Path, tmp_path: pathlib.Path) -> None:
    """The node would not start, for lack of a cluster's keys."""
    old = make_node()
    apply_report(old, tmp_path / "report", image_tar)
    old.cli("backup", tmp_path / "node.bak", *places(old))
    with contextlib.closing(Site()) as site:
        new = site.found()
        new.stop()
        shutil.rmtree(new.data)
        p = new.setup("restore", tmp_path / "node.bak", check=False)
        assert p.returncode == 1 and not new.data.exists()
        assert b"conf.d/cluster.conf, restore again, and then run 'agent init'" in p.stderr
        (new.config.parent / "conf.d/cluster.conf").unlink()
        new.setup("restore", tmp_path / "node.bak")
        new.setup("init")
        new.start(wait=False)
        await_root_command(new)
        assert paste("agent submit report --wait", tmp_path, site.env,
                     new.inside()).stdout == b"sesame"


def test_the_recipe_for_a_cluster(nothing_left: None, image_tar: pathlib.Path,
                                  tmp_path: pathlib.Path) -> None:
    save, recover = blocks(PAGE, "## A cluster", "## What runs again")
    with contextlib.closing(Site()) as site:
        old = site.found()
        apply_report(old, tmp_path / "report", image_tar)
        old.cli("token", "create", "--name", "ci", "--scope", "read")
        held = {"name": "held", "image": IMAGE, "triggers": {"schedules": [{"run_every": "1h"}]}}
        old.cli("push", image_tar, IMAGE)
        old.cli("apply", "-f", "-", stdin=json.dumps(held).encode())
        old.cli("trigger", "pause", "held")
        paste(save, tmp_path, site.env, old.inside())
        old.stop()
        shutil.rmtree(old.data)
        new = site.found()
        p = paste(recover, tmp_path, site.env, new.inside())
        assert p.stdout.endswith(b"sesame") and b"have changed since: word\n" in p.stderr
        assert "ci" in new.cli("token", "ls", "-q").stdout.decode().split()
        assert {t["job"]: t["paused"] for t in new.json("trigger", "ls")["triggers"]} == {
            "held": True, "report": False}


def test_a_backup_takes_its_key_along_or_is_told_not_to(make_node: Callable[..., Node],
                                                        tmp_path: pathlib.Path) -> None:
    node = make_node()
    for name in "without-secrets", "with-a-secret":
        p = node.cli("backup", "--cluster", tmp_path / name, check=False)
        assert p.returncode == 1 and b"add --key-to FILE, or --no-key" in p.stderr
        node.cli("restore", tmp_path / name)
        node.cli("secret", "set", "word", stdin=b"sesame")
    assert node.cli("backup", "--cluster", tmp_path / "told", "--no-key").stderr == b""
    own = (node.data / "db/secrets.key").read_text().split()
    earlier = key()
    saved = pathlib.Path(key_file(tmp_path, "key", earlier))
    for name in "first", "second":
        node.cli("backup", "--cluster", tmp_path / name, "--key-to", saved)
        assert saved.read_text().split() == [earlier, *own]
        assert own[0].encode() not in (tmp_path / name).read_bytes()
    assert saved.stat().st_mode & 0o777 == 0o600
    notes = tmp_path / "notes"
    notes.write_text("no key\n")
    p = node.cli("backup", "--cluster", tmp_path / "third", "--key-to", notes, check=False)
    assert p.returncode == 1 and b"is not saved" in p.stderr and notes.read_text() == "no key\n"


def test_a_restore_undoes_no_change_of_a_secret(node_with_image: Callable[..., Node],
                                                tmp_path: pathlib.Path) -> None:
    node = node_with_image()
    faults.put_job(node, "tell", faults.shell("cat $AGENT_SECRETS_DIR/*", secrets=["changed"]))
    for name in "changed", "removed", "same":
        node.cli("secret", "set", name, stdin=b"old")
    node.cli("backup", "--cluster", tmp_path / "backup", "--no-key")
    node.cli("secret", "set", "changed", stdin=b"new")
    node.cli("secret", "rm", "removed")
    for more in [], ["--secrets-key", node.data / "db/secrets.key"]:
        said = node.cli("restore", tmp_path / "backup", *more).stderr
        assert node.cli("submit", "tell", "--wait").stdout == b"new"
        assert b"removed" not in node.cli("secret", "ls").stdout
        assert said.endswith(b"unless you add --replace: changed, removed\n")
    said = node.cli("restore", tmp_path / "backup", "--replace").stderr
    assert said.endswith(b"have changed since: changed, removed\n")
    assert node.cli("submit", "tell", "--wait").stdout == b"old"
