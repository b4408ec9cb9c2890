"""Jobs of one apply whose installs are equal get one layer, and so the same versions."""
import json

import test_install
from conftest import IMAGE
from tenants import Cluster
from test_install import INSTALLING, call
from test_push_folder import fill

app, index, real = test_install.app, test_install.index, test_install.real  # fixtures


def apply(client, app, names, *more, base=IMAGE, other=""):
    """Returns the number of installs and the output. The job `other` has another install."""
    install = {"command": "echo $AGENT_RUN_ID >/made", "network": "none"}
    documents = [{"name": name, "command": ["cat", "/made"], "code": {
        "dir": "app", "from": base, "install": {**install, "env": {"A": int(name == other)}}}}
        for name in names.split()]
    path = fill(app.parent, {"jobs.json": json.dumps(documents)}) / "jobs.json"
    p = client.cli("apply", "-f", path, *more)
    return p.stderr.count(INSTALLING), p.stdout.decode()


def list_versions(client, names):
    return {call(client, name) for name in names.split()}


def test_the_jobs_of_an_apply_share_an_install(real, app):
    assert apply(real, app, "a odd b c", other="odd")[0] == 2
    (first,) = list_versions(real, "a b c")
    assert call(real, "odd") != first
    assert apply(real, app, "c")[0] == 0

    assert apply(real, app, "new a b c")[0] == 0
    assert list_versions(real, "new a b c") == {first}
    installs, said = apply(real, app, "new a b c")
    assert installs == 0 and said.count("unchanged") == 4

    assert apply(real, app, "a b", "--reinstall", "--dry-run")[1].count("would change") == 2
    assert apply(real, app, "a b", "--reinstall")[0] == 1
    (second,) = list_versions(real, "a b")
    assert second != first == call(real, "c")
    assert apply(real, app, "a b c")[0] == 0 and call(real, "c") == second
    assert apply(real, app, "c")[0] == 0 and call(real, "c") == second


def test_tenants_share_no_install(tmp_path, app):
    with Cluster(fill(tmp_path / "cluster", {"x": ""}), 1) as cluster:
        cluster.admin.push(tmp_path, "public/base:1")
        for prefix in "red-", "blue-":
            cluster.tenant(prefix, ["read", "apply", "push"])
        assert apply(cluster.admin, app, "red-a blue-a red-b own", base="public/base:1")[0] == 3
        assert len(list_versions(cluster.admin, "red-a red-b")) == 1
