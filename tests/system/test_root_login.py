"""Root on a member needs no login."""
import json
import subprocess

from conftest import AGENT, IMAGE, wait_until
from test_join import site  # noqa: F401


def run_as_root(machine, *args, status=0):
    p = subprocess.run(machine.inside(AGENT, *args), capture_output=True, text=True, timeout=120,
                       stdin=subprocess.DEVNULL,
                       env={"PATH": machine.site.env["PATH"], "AGENT_CONFIG": str(machine.config)})
    assert p.returncode == status, (args, p.stderr)
    return p.stderr if status else p.stdout


def get_status(machine, token):
    """Of a request over loopback."""
    return int(machine.namespace.run(
        "curl", "-sk", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}", "-H",
        f"Authorization: Bearer {token}", "https://127.0.0.1:7575/v1/tokens").stdout)


def test_root_on_a_joined_node_replaces_a_lost_admin_token(site, image_tar):  # noqa: F811
    a, b = machines = [site.found(), site.join()]
    site.await_members(machines)
    run_as_root(b, "push", image_tar, IMAGE)
    run_as_root(b, "token", "revoke", "root")
    new = run_as_root(b, "token", "create", "--name", "root", "--scope", "admin").strip()
    for m in machines:
        assert [get_status(m, t) for t in (site.made["admin_token"], "", new)] == [401, 401, 200]

    def list_acts():
        records = json.loads(run_as_root(b, "audit", "-o", "json"))["records"]
        return {(r["node"], r["token"], r.get("made") or r["path"]) for r in records}
    wait_until("the other node answers root",
               lambda: ("n1", "join", "/v1/nodes/n2") in list_acts())
    wait_until("all is well", lambda: "All is well" in run_as_root(b, "status"))
    run_as_root(b, "drain", a.name)
    assert {("n2", "root@n2", "/v1/tokens/root"),
            ("n1", "root@n2", "/v1/nodes/n1/drain")} <= list_acts()

    path = b.data / "root-login"
    token = path.read_text().split()[0]
    assert (path.stat().st_uid, path.stat().st_mode & 0o777) == (0, 0o600)
    assert [get_status(m, token) for m in machines] == [401, 200]
    assert "cannot be passed to other programs" in run_as_root(b, "iron", "env", status=1)

    run_as_root(b, "key", "rotate", "--authority")
    run_as_root(a, "token", "ls")

    path.chmod(0o644)
    assert "to users other than root" in run_as_root(b, "jobs", status=2)
    b.stop()
    b.start(wait=False)
    wait_until("the node serves again", lambda: b.log().count(" serves on ") == 2)
    wait_until("both nodes answer root", lambda: {act[0] for act in list_acts()} == {"n1", "n2"})
    assert get_status(b, token) == 401


def test_root_finds_the_settings_that_join_was_given(site, tmp_path):  # noqa: F811
    first, second = site.found(), site.machine()
    home = {"PATH": site.env["PATH"], "HOME": str(tmp_path)}
    second.cli("join", first.ip, "--token", site.made["join_token"], "--config", second.config,
               *second.words, env=home)
    second.start()
    subprocess.run(second.inside(AGENT, "token", "ls"), env=home, check=True, timeout=60)
