"""Acknowledged problems, runs that are always replaced, paused triggers and expiring tokens."""
import datetime

import pytest
import test_callbacks
from conftest import wait_until
from faults import put_job, shell
from members import cluster, key_file
from tenants import Caller, Cluster
from test_auth import new_token
from test_notify import await_line, await_notice, find_lines
from test_problems import EXITS_WITH_INPUT, await_subjects, follow_help, list_problems, run_job

caller, receiver = test_callbacks.caller, test_callbacks.receiver  # fixtures


def read_heading(node):
    return node.cli("status").stdout.decode().splitlines()[0]


def test_a_failure_is_acknowledged_until_the_next(caller, receiver):
    node, own, chat = caller(), receiver(), receiver()
    node.cli("notify", "set", stdin=chat.url().encode())
    put_job(node, "j", {**EXITS_WITH_INPUT, "callbacks": [{"url": own.url(), "format": "chat"}]})
    for exit_code in 3, 4, 5:
        run_job(node, "j", exit_code)
        await_line(own, f"failed with exit {exit_code}")
        await_line(chat, f"Problem: `j failed with exit {exit_code}`")
        assert list_problems(node, "job_failed")["j"]["acknowledged"] is False
        before = read_heading(node)
        assert b"acknowledged: j failed" in node.cli("acknowledge", "j").stdout
        assert read_heading(node) != before and b"(acknowledged)" in node.cli("status").stdout
        await_line(chat, f"Acknowledged: `j failed with exit {exit_code}`")
    node.stop()
    node.start()
    assert await_subjects([node], "job_failed", "j")["j"]["acknowledged"]
    assert 'code="job_failed",severity="info"' in node.http("GET", "/metrics").body.decode()
    assert len(find_lines(chat, "`j failed")) == 6


def test_a_late_message_says_that_its_problem_is_acknowledged(caller, receiver):
    node, chat = caller(), receiver(*[500] * 100)
    node.cli("notify", "set", stdin=chat.url().encode())
    put_job(node, "j", EXITS_WITH_INPUT)
    run_job(node, "j", 3)
    await_notice(node, "job_failed/j/", open=True)
    node.cli("acknowledge", "j")
    await_line(chat, "Problem, acknowledged since: `j failed with exit 3`")


def test_an_acknowledgement_covers_only_what_was_seen(make_node, image_tar):
    nodes = cluster(make_node, 2)
    nodes[0].cli("push", image_tar)
    put_job(nodes[0], "j", EXITS_WITH_INPUT)
    run_job(nodes[0], "j", 3)
    seen = await_subjects(nodes, "job_failed", "j")["j"]["at"]
    run_job(nodes[0], "j", 4)
    wait_until("the second failure is listed",
               lambda: list_problems(nodes[1], "job_failed")["j"]["at"] != seen)
    route = "/v1/jobs/j/acknowledge?code="
    assert nodes[1].http("POST", f"{route}job_failed&at={seen}").status == 200
    assert not list_problems(nodes[0], "job_failed")["j"]["acknowledged"]
    assert nodes[1].http("POST", f"{route}job_failed&at=2099-01-01T00:00:00Z").status == 200
    assert list_problems(nodes[0], "job_failed")["j"]["acknowledged"]
    run_job(nodes[0], "j", 5)
    wait_until("a later failure is not acknowledged",
               lambda: not list_problems(nodes[0], "job_failed")["j"]["acknowledged"])
    for query in "", "nothing", "queue_paused", "job_failed&at=noon":
        assert nodes[0].http("POST", route + query).status == 400
    assert nodes[0].http("POST", "/v1/jobs/k/acknowledge?code=job_failed").status == 404
    assert b"'k' has no problem" in nodes[0].cli("acknowledge", "k", check=False).stderr


@pytest.mark.parametrize("overlap_of", ["run", "pipeline"])
def test_a_job_that_is_always_replaced_is_listed_until_a_run_ends(node_with_image, overlap_of):
    node = node_with_image()
    schedule = {"name": "often", "run_every": "2s", "overlap": "replace", "overlap_of": overlap_of}

    def apply_jobs(script):
        if overlap_of == "pipeline":
            put_job(node, "upload", shell(script, triggers={"after": [{"job": "backup"}]}))
        put_job(node, "backup", shell(script if overlap_of == "run" else "true",
                                      triggers={"schedules": [schedule]}))
    apply_jobs("exec sleep 60")
    problem = await_subjects([node], "schedule_replaced", "backup")["backup"]
    assert problem["part"] == "often" and "runs in a row" in problem["detail"]
    follow_help(node, problem)
    node.cli("acknowledge", "backup")
    wait_until("another run is replaced",
               lambda: list_problems(node, "schedule_replaced")["backup"]["id"] != problem["id"])
    assert list_problems(node, "schedule_replaced")["backup"]["acknowledged"]
    apply_jobs("true")
    await_subjects([node], "schedule_replaced")


def test_paused_triggers_are_listed_unless_the_document_pauses_them(node_with_image):
    node = node_with_image()
    daily = {"name": "daily", "cron": "0 3 * * *"}
    for job in "ab":
        put_job(node, job, shell("true", triggers={"schedules": [daily]}))
    put_job(node, "c", shell("true", triggers={"schedules": [{**daily, "paused": True}]}))
    for trigger in "a", "b/daily", "c":
        node.cli("trigger", "pause", trigger)
    for problem in await_subjects([node], "trigger_paused", "a", "b").values():
        follow_help(node, problem)
    await_subjects([node], "trigger_paused")


def test_a_token_is_listed_only_if_it_is_used_near_or_after_its_end(tmp_path):
    def make_token(name, created, expires):
        now = datetime.datetime.now(datetime.timezone.utc)
        times = [(now + datetime.timedelta(hours=h)).strftime("%FT%TZ") for h in (created, expires)]
        texts[name], line = new_token(name, "read")
        return f"{line.strip()} created={times[0]} expires={times[1]}"
    texts = {}
    lines = [make_token("ending", -2000, 100), make_token("ended", -2000, -1),
             make_token("young", -1, 2000), make_token("short", -10, 0.5),
             make_token("unused", -2000, -1)]
    with Cluster(tmp_path, 1) as site:
        node, admin = site.nodes[0], site.admin
        root = (tmp_path / "tokens").read_text().strip()
        key_file(tmp_path, "tokens", root, *lines)
        node.stop()
        node.start(wait=False)
        wait_until("the node answers", lambda: admin.cli("status", check=False).returncode == 0)
        for name in "ending", "ended", "young", "short":
            Caller(texts[name], [node]).http("GET", "/v1/me")
        shop, lab = site.tenant("shop-"), site.tenant("lab-")
        document = {"name": "app", "scopes": ["read"], "prefix": "shop-", "expires": "1s"}
        app = Caller(admin.ok("POST", "/v1/tokens", document)["token"], [node])
        wait_until("the token is refused", lambda: app.http("GET", "/v1/me").status == 401)

        def list_tokens(reader=admin):
            return {p["part"]: p["code"] for p in reader.ok("GET", "/v1/problems")["problems"]
                    if p["code"].startswith("token_")}
        assert list_tokens() == {"ending": "token_expires", "ended": "token_expired",
                                 "app": "token_expired"}
        assert set(list_tokens(shop)) == {"app"} and not list_tokens(lab)
        admin.cli("token", "revoke", "app")
        assert set(list_tokens()) == {"ending", "ended"}
