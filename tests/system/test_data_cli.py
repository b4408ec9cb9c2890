"""What people see of disks, volumes, caches and devices: inspect, explain, nodes, cache, doctor."""
import json
import os
import subprocess

import pytest

import faults
from cluster import Cluster
from conftest import AGENT, IMAGE, wait_until
from faults import shell

pytestmark = pytest.mark.skipif(not os.path.exists("/dev/loop-control"),
                                reason="this machine has no loop devices")


def text(node, *args):
    return node.cli(*args).stdout.decode()


def rows(node, *args):
    """{name: text} of a page with a name and a value per line."""
    return {line[:16].strip(): line[16:] for line in text(node, *args).splitlines()}


@pytest.fixture(scope="module")
def cdi(tmp_path_factory):
    path = tmp_path_factory.mktemp("cdi")
    devices = [{"name": name, "containerEdits": {"deviceNodes": [{"path": f"/dev/{name}",
                                                                  "hostPath": host}]}}
               for name, host in (("good", "/dev/zero"), ("gone", "/dev/no-such-device"))]
    (path / "toy.json").write_text(json.dumps(
        {"cdiVersion": "0.6.0", "kind": "example.com/toy", "devices": devices}))
    (path / "broken.json").write_text("{")
    return path


@pytest.fixture(scope="module")
def pair(image_tar, cdi, tmp_path_factory):
    """Alpha has a volume and devices, gamma has neither."""
    c = Cluster(("gamma",))
    try:
        c.add("alpha", devices__dirs=cdi,
              volumes__data=f"{tmp_path_factory.mktemp('volume')}, read-only")
        yield c.ready(image_tar, ["alpha", "gamma"])
    finally:
        c.close()


def ran(node, job):
    r = node.http("POST", f"/v1/jobs/{job}/runs", b"")
    assert r.status == 202, r.body
    run = node.wait_run(r.json()["id"])
    assert run["state"] == "succeeded", run
    return run["id"]


def caches(node):
    return sorted((c["node"], c["job"], c["name"])
                  for c in json.loads(text(node, "cache", "ls", "-o", "json"))["caches"])


def cached(where, *names):
    return shell("true", require=[f"node.name={where}"],
                 mounts=[{"cache": n, "at": f"/{n}", "size": "16MiB"} for n in names])


def test_nodes(pair):
    lines = text(pair["gamma"], "nodes").splitlines()
    assert lines[0].split()[-2:] == ["DISK", "HAS"]
    assert lines[1].startswith("alpha") and lines[1].endswith(" data(ro),1*example.com/toy")
    assert lines[3].startswith("alpha: device example.com/toy=gone is unavailable: ")
    assert "broken.json has a problem: " in lines[4]
    one = rows(pair["gamma"], "nodes", "alpha")
    assert one["volume"] == "data, read-only" and one["device"] == "example.com/toy=good, free"
    assert "of which runs hold" in one["disk"]


def test_facts_about_data_are_no_labels(pair):
    nodes = pair["gamma"].http("GET", "/v1/status").json()["nodes"]
    assert [n["labels"] for n in nodes] == [{}, {}]


def test_inspect_and_explain(pair):
    g = pair["gamma"]
    faults.put_job(g, "all", shell("cd /tmp; seq 1200 | xargs touch; head -c 3145728 /dev/zero > z",
                                   disk={"size": "64MiB", "on": "disk"},
                                   devices={"example.com/toy": 1},
                                   mounts=[{"volume": "data", "at": "/data"}]))
    run = ran(g, "all")
    page = rows(g, "inspect", run)
    assert " of 64 MiB, 1,2" in page["disk"] and page["disk"].endswith(" files, on disk")
    assert "includes the page cache" in page["memory"]
    assert page["devices"] == "example.com/toy=good"
    assert "has no volume 'data'" in text(g, "explain", run)
    assert "volume=data" in rows(g, "inspect", "all")["mounts"]


def test_a_run_that_is_put_off(pair):
    g = pair["gamma"]
    run = g.submit(IMAGE, "--delay", "150m", "--", "true")
    until = g.run(run)["retry_at"]
    assert rows(g, "inspect", run)["waits until"] == f"{until}  (in 2h)"
    assert " in 2h " in text(g, "runs", "-s", "queued")
    assert text(g, "explain", run).startswith(f"the run is put off until {until}\n")
    g.cli("cancel", run)


def test_doctor(cdi):
    p = subprocess.run([AGENT, "doctor", "-o", "json", f"--devices.dirs={cdi}"],
                       capture_output=True)
    checks = {c["name"]: c for c in json.loads(p.stdout)["checks"]}
    assert checks["disks for runs"]["verdict"] == "ok"
    assert checks["devices"]["verdict"] == "warn"
    assert checks["devices"]["found"] == "1*example.com/toy"
    gone, broken = checks["devices"]["out"]
    assert "toy=gone is unavailable" in gone and "broken.json" in broken
    p = subprocess.run([AGENT, "doctor", f"--devices.dirs={cdi}", "--node.disk=0"],
                       capture_output=True, text=True)
    assert gone in p.stdout and "node.disk is 0" in p.stdout


def test_caches_are_listed_and_removed_on_all_nodes(pair):
    """The last test of the pair: it kills a node."""
    a, g = pair["alpha"], pair["gamma"]
    faults.put_job(g, "build", cached("alpha", "pip", "npm"))
    faults.put_job(g, "other", cached("gamma", "pip"))
    assert rows(g, "inspect", ran(g, "build"))["caches"] == "made new, empty"
    ran(g, "other")
    wait_until("all caches are listed", lambda: caches(g) == [
        ("alpha", "build", "npm"), ("alpha", "build", "pip"), ("gamma", "other", "pip")])
    assert rows(g, "inspect", ran(g, "build"))["caches"].startswith("found")
    wait_until("the cache is known to be warm",
               lambda: "caches warm" in text(g, "explain", "--job", "build"), 20, 0.1)
    assert text(a, "cache", "ls", "other").splitlines()[1].split()[:2] == ["other/pip", "gamma"]
    assert text(g, "cache", "rm", "build/pip") == "build/pip removed on alpha\n"
    wait_until("one is gone", lambda: len(caches(g)) == 2)
    assert rows(g, "inspect", ran(g, "build"))["caches"] == "made new, empty"
    assert b"no node has such a cache" in g.cli("cache", "rm", "nix").stderr
    assert g.http("DELETE", "/v1/jobs/build/caches/a%2Fb").json()["code"] == "bad_name"
    a.kill()
    p = g.cli("cache", "rm", "other", check=False)
    assert (p.returncode, p.stdout) == (1, b"other/pip removed on gamma\n")
    assert b"alpha could not be reached" in p.stderr
