"""Every act leaves a record, whatever its client and the log's level do."""
import json

import pytest

from conftest import wait_until
from guards import begin, job, poster, reset, site, token

FIELDS = "id at node token prefix from via method path status made".split()


@pytest.fixture(scope="module")
def world(nothing_left, tmp_path_factory):
    with site(tmp_path_factory.mktemp("audit")) as w:
        yield w


def records(world, *args):
    return json.loads(world.admin.cli("audit", *args, "-o", "json", at=-1).stdout)["records"]


def test_a_client_that_resets_its_connection_leaves_a_record(world):
    red = world.red
    for i in range(30):
        red.apply(f"red-reset{i}", **job("true"))
    for i in range(30):
        s = begin(red, "DELETE", f"/v1/jobs/red-reset{i}")
        for _ in range(i % 3):  # at once, during the act, or after it
            red.http("GET", "/healthz")
        reset(s)

    def agree():
        gone = {f"/v1/jobs/red-reset{i}" for i in range(30)} - {
            f"/v1/jobs/{j['name']}" for j in red.ok("GET", "/v1/jobs")["jobs"]}
        found = records(world, "red-reset", "--method", "DELETE")
        return len(gone) >= 20 and sorted(gone) == sorted(r["path"] for r in found) and found
    found = wait_until("each deletion has its record", agree)
    assert {(r["token"], r["prefix"], r["status"], r["from"].split(":")[0]) for r in found} == {
        ("red-token", "red-", 204, "127.0.0.1")}
    assert found[0] in records(world, "red-reset", "--method", "delete")
    assert world.nodes[0].log().count("DELETE /v1/jobs/red-reset") >= len(found)


@pytest.mark.parametrize("path", ["/v1/jobs/{}/runs", "/2015-03-31/functions/{}/invocations"])
def test_a_submit_that_waits_has_its_record_when_the_run_is_accepted(world, path):
    name = f"red-slow{len(path)}"
    world.red.apply(name, **job("sleep 600"))
    s = begin(world.red, "POST", path.format(name), "Prefer: wait=60\r\n")
    record, = wait_until("it has a record", lambda: records(world, name, "--method", "POST"))
    reset(s)
    assert list(record) == FIELDS and world.red.ok("GET", record["made"])["job"] == name
    world.red.ok("POST", record["made"] + "/cancel")
    assert world.nodes[0].log().count(f"POST {path.format(name)}: ") == 1


def test_reads_of_data_and_refusals_are_found_from_any_node(world):
    world.blue.apply("blue-data", **job("cat"))
    run = world.blue.ended(world.blue.submit("blue-data", "x"))["id"]
    for part in "payload", "output", "logs":
        assert world.blue.http("GET", f"/v1/runs/{run}/{part}?attempt=1", at=1).status == 200
    assert world.red.http("GET", f"/v1/runs/{run}/output").status == 404
    assert world.red.http("GET", "/v1/jobs/blue-data").status == 403
    assert world.red.http("GET", "/v1/audit").status == 403
    assert [(r["node"], r["via"], r["path"].split("/")[-1], r["status"])
            for r in reversed(records(world, run, "--by", "blue-token")) if not r["via"]] == [
        ("n0", "", "runs", 202), ("n1", "", "payload", 200), ("n1", "", "output", 200),
        ("n1", "", "logs", 200)]
    assert {r["via"] for r in records(world, run, "--by", "blue-token")} == {"", "n1"}
    assert [r["status"] for r in records(world, "--by", "red-token", "--limit", "3")] == [
        403, 403, 404]
    table = world.admin.cli("audit", run, "--since", "1h").stdout.decode()
    assert f"/v1/runs/{run}/payload" in table and "blue-token" in table


def test_a_revision_says_who_applied_it(world):
    ci = token(world, "ci", "apply", "read")
    world.admin.apply("who", **job("true"))
    ci.apply("who", **job("false"))
    same = world.admin.ok("PUT", "/v1/jobs/who", ci.ok("GET", "/v1/jobs/who"), at=1)
    assert (same["revision"], same["applied_by"]) == (2, "ci")
    assert [ci.ok("GET", f"/v1/jobs/who?revision={r}", at=1)["applied_by"] for r in (1, 2)] == [
        "root", "ci"]


def test_the_trail_outlives_a_kill_at_any_level_of_the_log(make_node):
    node = make_node(log__level="error")
    node.cli("secret", "set", "s", stdin=b"hush")
    node.kill()
    record, = json.loads(node.start().cli("audit", "-o", "json").stdout)["records"]
    assert (record["path"], record["token"]) == ("/v1/secrets/s", "") and "audit" not in node.log()


def test_a_full_trail_keeps_the_operators_records_and_goes_into_a_backup(nothing_left, tmp_path):
    with site(tmp_path, audit__max_bytes="1MiB") as world:
        node = world.nodes[0]
        busy = token(world, "busy", "submit", prefix="a/" + "b" * 126, tenant=False)
        with poster(busy) as post:
            assert {post(f"/v1/jobs/{'x' * 280}/runs").status for _ in range(2500)} == {403}
        assert "drops its oldest records" in node.log()
        assert sum(f.stat().st_size for f in (node.data / "db/audit").iterdir()) <= 1 << 20
        assert "/v1/tokens/red-token" in [r["made"] for r in records(world, "--by", "root")]
        node.cli("backup", tmp_path / "backup", f"--node.data_dir={node.data}",
                 "--node.user=nobody")
        node.cli("restore", tmp_path / "backup", f"--node.data_dir={node.dir}/restored",
                 "--node.user=nobody")
        assert {f.name for f in (node.dir / "restored/db/audit").iterdir()} == {
            f.name for f in (node.data / "db/audit").iterdir()}


def test_reads_and_calls_push_no_act_out_and_a_leave_hands_the_acts_over(nothing_left, tmp_path):
    with site(tmp_path, audit__max_bytes="1MiB") as world:
        world.red.apply("red-j", **job("true"))
        world.admin.apply("own", **job("true"))
        run = world.admin.ended(world.admin.submit("own"))["id"]
        user = token(world, "user", "read", "call")

        def find_acts():
            return [r for path in ("/v1/tokens", "/v1/jobs/red-j", "/manifests/")
                    for r in records(world, path)]
        acts = find_acts()
        assert len(acts) == 5 and {r["node"] for r in acts} == {"n0"}
        for caller in user, world.red:
            with poster(caller) as send:
                for _ in range(800):
                    send(f"/v1/runs/{run}/files/{'x' * 280}", "GET")
                    send(f"/v1/jobs/{'x' * 280}/runs")
        assert "drops its oldest records" in world.nodes[0].log()
        assert find_acts() == acts
        world.admin.cli("leave", "n0", "--wait")
        world.nodes[0].process.wait(30)
        assert find_acts() == acts and len(records(world, "/n0/leave")) == 1


def test_a_leave_says_that_no_node_has_stored_its_acts(nothing_left, tmp_path):
    with site(tmp_path) as world:
        (world.nodes[1].data / "db/audit").chmod(0o500)
        left = world.admin.cli("leave", "n0", "--wait", check=False)
        assert left.returncode == 1
        assert b"keep the disk of n0: node 'n1' refused this node's audit trail with status 500" \
            in left.stderr
        assert any("red-token" in f.read_text()
                   for f in (world.nodes[0].data / "db/audit").iterdir())
