"""The roster: nodes that are missing or have left, drains that are kept, and nodes that must not
be ready."""
import shutil

from conftest import free_port, wait_for
from faults import put_job, shell
from members import cluster, metric, wait_not_ready, wait_states
from test_tls import Authority, tls_ready


def listed(node, path="/v1/nodes"):
    return {n["name"]: n for n in node.http("GET", path).json()["nodes"]}


def roster(node):
    """The rows of the nodes in the shared table, by name."""
    rows = node.http("GET", "/v1/table?type=roster").json()["rows"]
    return {r["key"][5:]: r["value"] for r in rows if r["key"].startswith("node:")}


def wait_rows(node, *names):
    """A roster has two rows for each node, which arrive apart: its address and its capabilities."""
    wait_for(lambda: all(roster(node).get(name, {}).get("address") for name in names), 30)
    wait_for(lambda: {f"offer:{name}" for name in names} <= {
        row["key"] for row in node.http("GET", "/v1/table?type=roster").json()["rows"]}, 30)


def head(node, **kw):
    """What `agent status` says needs a look."""
    return node.cli("status", **kw).stdout.decode().split("\n\n")[0]


def wait_ready(node):
    wait_for(lambda: node.http("GET", "/readyz").status == 200, 30)


def restart(node):
    assert node.stop() == 0
    node.start()


def test_a_missing_node_is_named_until_it_is_removed(make_node, image_tar):
    a, b = cluster(make_node, 2, node__labels="zone=east")
    wait_rows(a, "n0", "n1")
    assert a.http("DELETE", "/v1/nodes/n1").status == 409
    assert a.http("DELETE", "/v1/nodes/n0").status == 409
    assert b"no node 'n9'" in a.cli("nodes", "rm", "n9", check=False).stderr
    b.kill()
    restart(a)  # gossip does not know it now

    assert "n1 is missing: start it, or agent nodes rm n1" in head(a)
    nodes = listed(a)
    assert nodes["n1"]["state"] == "missing"
    assert nodes["n1"]["labels"] == {"zone": "east"} and not nodes["n1"]["replaced"]
    assert metric(a, 'agent_members{state="dead"}') == 1
    assert b"node 'n1' is missing" in a.cli("nodes", "n1", check=False).stderr
    a.cli("push", image_tar)
    wait_for(lambda: "1 image has too few replicas" in head(a), every=0.2)
    assert metric(a, 'agent_items_lacking_replicas{kind="images"}') == 1
    assert metric(a, 'agent_node_missing_seconds{node="n1"}') >= 0
    assert a.cli("nodes", "rm", "n1").stdout == b"n1 removed\n"
    assert set(listed(a, "/v1/status")) == {"n0"} and "n1" not in head(a)
    assert metric(a, 'agent_members{state="dead"}') == 0

    wait_for(lambda: "replicas" not in head(a), every=0.2)
    b.start()
    wait_rows(a, "n1")
    assert b.stop() == 0
    wait_for(lambda: "n1 is missing" in head(a), every=0.2)


def test_answers_that_lack_a_missing_node_name_it(make_node):
    a, b = cluster(make_node, 2)
    put_job(a, "job", shell("true"))
    wait_rows(a, "n1")

    def named():
        answers = [a.http("GET", f"/v1/{kind}").json() for kind in
                   ("runs", "batches", "callbacks", "deliveries", "caches", "workers")]
        answers.append(a.http("POST", "/v1/jobs/job/cancel").json())
        return {(*x.get("partial", ()), *x.get("missing", ())) for x in answers}
    assert b.stop() == 0
    wait_states(a, {"n1": "left"})
    assert named() == {("n1", "n1")}
    restart(a)  # gossip does not know n1 now
    assert named() == {("n1", "n1")}
    assert b"may lack runs from these nodes: n1" in a.cli("runs", check=False).stderr
    assert b"no answer from n1" in a.cli("cancel", "--all", "-j", "job", check=False).stderr
    assert a.http("GET", "/v1/workers?node=n0").json()["partial"] == []
    a.cli("nodes", "rm", "n1")
    assert named() == {()}


def test_a_node_that_has_left_needs_no_look(make_node):
    a, b = cluster(make_node, 2)
    wait_rows(a, "n1")
    b.cli("leave")
    assert b.process.wait(60) == 0
    wait_for(lambda: roster(a)["n1"]["state"] == "removed", 30)
    assert "n1" not in head(a)
    restart(a)
    assert listed(a)["n1"]["state"] == "left" and "n1" not in listed(a, "/v1/status")
    assert not a.http("GET", "/v1/runs").json().get("partial")
    assert metric(a, 'agent_members{state="dead"}') == 0
    b.start()
    wait_for(lambda: roster(a)["n1"]["state"] == "serving", 30)


def test_a_run_waits_for_the_successor_of_its_only_node(make_node, image_tar):
    a = make_node(node__name="a")
    join = {"gossip__join": a.settings["gossip.listen"]}
    a.cli("push", image_tar)
    gpu = make_node(node__name="gpu1", node__labels="pool=gpu", **join)
    wait_rows(a, "gpu1")
    wait_for(lambda: a.http("GET", "/v1/pools").json().get("pools"))
    assert gpu.stop() == 0
    run = a.http("POST", "/v1/runs", shell("true", require=["pool=gpu"])).json()["id"]
    assert b"waits for node 'gpu1' or one like it" in a.cli("explain", run).stdout
    make_node(node__name="gpu2", node__labels="pool=gpu", **join)
    record = a.wait_run(run)
    assert (record["state"], record["node"]) == ("succeeded", "gpu2")


def test_a_kept_drain_outlives_a_restart(make_node):
    node = make_node(node__name="a")
    assert node.cli("drain", "a", "--keep", "--resume", check=False).returncode == 2
    assert node.http("POST", "/v1/nodes/a/drain", {"draining": False, "keep": True}).status == 422
    node.cli("drain", "a")
    restart(node)
    node.cli("drain", "a", "--keep")
    assert node.stop() == 0
    wait_not_ready(node.start(wait=False), "draining")
    assert listed(node)["a"]["drain_kept"]
    node.cli("drain", "a", "--resume")
    restart(node)


def test_a_new_node_is_ready_when_it_has_found_its_cluster(make_node):
    seed = f"127.0.0.1:{free_port()}"
    new = make_node(node__name="new", gossip__join=seed)
    assert "gossip.join" in wait_not_ready(new, "not_joined")
    assert new.http("GET", "/v1/jobs").status == 200
    first = make_node(node__name="first", gossip__listen=seed, gossip__join=seed)
    assert first.http("GET", "/readyz").status == 200
    wait_ready(new)
    wait_rows(new, "new")
    assert first.stop() == 0
    restart(new)
    assert new.http("GET", "/readyz").status == 200  # once is enough


def test_clones_resume_nothing(make_node, image_tar):
    a, b = cluster(make_node, 2)
    b.cli("push", image_tar)
    wait_rows(b, "n1")
    run = b.submit("--delay", "1h", "lab/busybox:1", "--", "true")
    assert b.stop() == 0
    clones = [make_node(start=False, node__name=name, gossip__join=a.settings["gossip.listen"])
              for name in ("n1", "other")]
    for clone in clones:
        shutil.copytree(b.data / "db", clone.data / "db")
        for path in (clone.data / "db", *(clone.data / "db").rglob("*")):
            shutil.chown(path, "nobody")
    b.start()
    wait_states(a, {"n1": "alive"})
    for clone in clones:
        assert "node.name" in wait_not_ready(clone.start(wait=False), "twin")
        assert "a copy of its data directory" in head(clone)
        assert clone.http("POST", "/v1/runs", shell("true")).status == 503
        assert listed(clone, "/v1/status")[clone.settings["node.name"]]["queued"] == 0
        assert clone.stop() == 0
    assert b.http("GET", "/readyz").status == 200 and b.run(run)["state"] == "queued"

    # Without its twin, a node may have another name and address.
    assert b.stop() == 0
    clones[1].start()
    wait_for(lambda: set(roster(a)) == {"n0", "other"}, 30)


def test_a_node_that_was_started_under_another_nodes_name_only_needs_its_own_again(make_node):
    a, b = cluster(make_node, 2)
    wait_rows(b, "n1")
    identity = (b.data / "db" / "identity").read_bytes()
    assert b.stop() == 0
    b.settings["node.name"] = "n0"
    wait_not_ready(b.start(wait=False), "twin")
    assert b.stop() == 0
    b.settings["node.name"] = "n1"
    b.start()
    wait_states(a, {"n0": "alive", "n1": "alive"})
    assert (b.data / "db" / "identity").read_bytes() == identity


def test_nodes_of_another_cluster_are_refused(make_node):
    a = make_node(node__name="a", cluster__id="prod")
    put_job(a, "secret-plan", shell("true"))
    b = make_node(start=False, node__name="b", cluster__id="test",
                  gossip__join=a.settings["gossip.listen"])
    assert "cluster.id" in wait_not_ready(b.start(wait=False), "other_cluster")
    wait_for(lambda: "node 'b' is refused" in a.log())
    assert a.http("GET", "/readyz").status == 200 and "b" not in roster(a)
    assert b.stop() == 0
    b.settings["cluster.id"] = "prod"
    assert "data directory" in wait_not_ready(b.start(wait=False), "other_cluster")
    assert b.http("GET", "/v1/jobs/secret-plan").status != 200
    assert b.stop() == 0
    (b.data / "db" / "identity").unlink()
    b.start()
    wait_for(lambda: b.http("GET", "/v1/jobs/secret-plan").status == 200, 30)


def test_a_schedule_that_cannot_start_its_runs_is_named(make_node, image_tar):
    node = make_node()
    schedules = [{"name": "s", "cron": "@every 1s"}]
    put_job(node, "tick", shell("true", triggers={"schedules": schedules}))
    wait_for(lambda: "tick is not started by its schedule s: image" in head(node), every=0.2)
    assert metric(node, 'agent_schedule_refused{job="tick",job_name="tick",schedule="s"}') == 1
    assert "lab/busybox:1" in node.http("GET", "/v1/triggers").json()["triggers"][0]["problem"]
    node.cli("trigger", "pause", "tick")
    assert "not started" not in head(node)
    wait_for(lambda: "tick failed (image)" in head(node), every=0.2)
    node.cli("push", image_tar)
    node.cli("trigger", "resume", "tick")
    wait_for(lambda: node.http("GET", "/v1/runs?job=tick").json()["runs"])
    wait_for(lambda: "tick" not in head(node), every=0.2)


def test_a_certificate_near_its_end_is_a_warning(make_node, tmp_path):
    authority = Authority(tmp_path)
    settings = authority.settings("t", "127.0.0.1", "--days", "3")
    node = tls_ready(make_node(start=False, **settings).start(wait=False), authority.context())
    env = {"AGENT_ADDR": f"https://{node.addr}", "AGENT_CA": str(authority.dir / "ca.pem")}
    assert "the certificate ends in less than 14 days" in head(node, env=env)
