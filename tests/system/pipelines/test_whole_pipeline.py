"""What applies to a pipeline as a whole: labels, a schedule's turn, a caller's rights."""
import json

import pytest
from conftest import wait_until
from faults import PAUSE, go_on, output, pausing, trigger
from tenants import Cluster
from test_pipelines import ask, await_end, follow, get_runs
from test_triggers import ended_runs, put, runs_of

SUBMIT_COMMON = ('wget -qO- --header "Authorization: Bearer $AGENT_TOKEN" --post-data x '
                 "$AGENT_ADDR/v1/jobs/common/runs")


@pytest.fixture
def node(node_with_image):
    return node_with_image(node__slots=8)


def test_labels_pass_on_and_a_steps_own_win(node):
    full = {f"k{i:02}": "v" for i in range(16)}
    put(node, "list", "echo '[1, {\"a\": [2]}]'")
    put(node, "each", labels={"stage": "map"},
        triggers={"after": [{"job": "list", "each": "json"}]})
    put(node, "full", labels=full, triggers={"after": [{"job": "list"}]})
    follow(node, "sum", job=["each", "list"], payload="json")
    follow(node, "tell", pipeline="list")
    labels = "-l", "customer=7", "-l", "stage=root"
    root = node.cli("submit", "list", *labels).stdout.decode().strip()
    pipeline = await_end(node, root)
    runs = get_runs(pipeline)
    assert pipeline["state"] == "succeeded"
    assert json.loads(output(node, runs["sum"]["id"]))["each"] == [1, {"a": [2]}]
    assert runs["full"]["labels"] == full
    items = node.http("GET", f"/v1/runs?batch={runs['each']['id']}").json()["runs"]
    for run in *items, runs["each"], runs["sum"]:
        assert run["labels"] == {"customer": "7", "stage": "map"}
    assert ended_runs(node, "tell", 1)[0]["labels"] == {"customer": "7", "stage": "root"}
    follow(node, "sum", "true", job=["each", "list"], payload="json")
    again = node.cli("retry", "--new", "--current", runs["sum"]["id"]).stdout.decode().split()[0]
    assert node.wait_run(again)["labels"]["customer"] == "7"


def test_repeating_one_run_of_a_batch_says_that_no_step_follows(node):
    put(node, "list", "echo [1]")
    follow(node, "each", job="list", each="json")
    batch = get_runs(await_end(node, trigger(node, "list")))["each"]["id"]
    item = node.http("GET", f"/v1/runs?batch={batch}").json()["runs"][0]["id"]
    assert f"name its batch: {batch}" in node.cli("retry", "--new", item).stderr.decode()
    assert node.cli("retry", "--new", batch).stderr == b""


def test_an_output_that_is_no_list_is_named_with_its_batch(node):
    put(node, "list", "echo [1]")
    follow(node, "each", "echo 7", job="list", each="json")
    follow(node, "again", job="each", each="json")
    runs = get_runs(await_end(node, trigger(node, "list")))
    words = f"not a JSON list (that run is an item of batch {runs['each']['id']})"
    assert words in runs["again"]["detail"]


@pytest.mark.parametrize("overlap", ["forbid", "replace"])
def test_a_backfill_runs_one_pipeline_at_a_time_through_a_restart(node, overlap):
    schedule = {"name": "d", "cron": "0 3 1 1 *", "overlap": overlap, "overlap_of": "pipeline"}
    put(node, "extract", "[ $AGENT_ATTEMPT != 1 ]", retries={"max": 1, "delay": "0s"},
        concurrency=1, triggers={"schedules": [schedule]})
    follow(node, "load", f"{PAUSE}; true", job="extract")
    roots = node.cli("trigger", "fire", "extract/d", "--from", "2023-01-01",
                     "--to", "2025-01-01").stdout.decode().split()
    wait_until("the first load runs", lambda: pausing([node]))
    for i in range(130):  # after a start, the documents are then loaded later than the pipelines
        put(node, f"other{i}")
    node.kill()
    node.start()
    wait_until("the next day waits", lambda: node.run(roots[1]).get("waits_for") == "overlap")
    ends = []
    for root in roots:
        go_on([node])
        ends.append(await_end(node, root))
    assert [p["state"] for p in ends] == ["succeeded"] * 3
    for earlier, later in zip(ends, ends[1:]):
        assert get_runs(earlier)["load"]["ended_at"] <= get_runs(later)["extract"]["started_at"]


@pytest.mark.parametrize("options", [[], ["--pipeline"]], ids=["step", "pipeline"])
def test_a_retried_step_waits_for_its_turn_in_a_backfill(node, options):
    schedule = {"name": "d", "cron": "0 3 1 1 *", "overlap": "forbid", "overlap_of": "pipeline"}
    put(node, "extract", "true", triggers={"schedules": [schedule]})
    follow(node, "load", "case $AGENT_SCHEDULED_AT/$AGENT_ATTEMPT in 2023*/1) exit 1;; "
           f"2024*) {PAUSE};; esac; true", job="extract")
    roots = node.cli("trigger", "fire", "extract/d", "--from", "2023-01-01",
                     "--to", "2025-01-01").stdout.decode().split()
    step = get_runs(await_end(node, roots[0]))["load"]["id"]
    wait_until("the second load runs", lambda: pausing([node]))
    node.cli("retry", *options, step)
    wait_until("the step waits", lambda: node.run(step).get("waits_for") == "overlap", 10)
    go_on([node])
    first, second, third = (get_runs(await_end(node, root)) for root in roots)
    assert first["load"]["state"] == third["load"]["state"] == "succeeded"
    assert second["load"]["ended_at"] <= first["load"]["started_at"]
    assert first["load"]["ended_at"] <= third["extract"]["started_at"]


def test_a_cancel_has_its_callers_rights(tmp_path):
    with Cluster(tmp_path, 1) as world:
        shop, admin = world.tenant("shop-"), world.admin
        shop.push(tmp_path, "shop-image:1")
        for name, script, more in (
                ("common", "true", {}),
                ("lab-bill", PAUSE, {"triggers": {"after": [{"job": "common"}]}}),
                ("shop-order", SUBMIT_COMMON, {"submits": ["common"]}),
                ("shop-sync", PAUSE, {}),
                ("mail", "true", {"triggers": {"after": [{"job": "shop-sync", "on": "failed"}]}})):
            admin.apply(name, image="shop-image:1", command=["sh", "-c", script], **more)
        own = shop.submit("shop-order")
        assert await_end(shop, own)["state"] == "succeeded"
        (other,) = wait_until("the other tenant's step exists", lambda: runs_of(admin, "lab-bill"))
        ask(shop, own, "/cancel", 409)
        other = admin.ok("GET", f"/v1/runs/{other['id']}")
        assert not other.get("cancel_asked") and other["ended_at"] is None
        ask(admin, own, "/cancel")
        assert admin.ended(other["id"])["state"] == "cancelled"

        own = shop.submit("shop-sync")
        ask(shop, own, "/cancel")
        assert await_end(shop, own)["state"] == "cancelled"
        assert [r["state"] for r in runs_of(admin, "mail")] == ["succeeded"]
