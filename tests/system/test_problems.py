"""The list of problems: GET /v1/problems, `agent status`, the metric and the manual's page."""
import json
import re
import time
from datetime import datetime, timedelta, timezone

from conftest import TOP, free_port, wait_until
from faults import put_job, shell
from members import cluster, wait_not_ready, wait_states
from test_callbacks import receiver  # noqa: F401

EXITS_WITH_INPUT = shell("read code; exit $code", retries={"max": 0})


def list_problems(node, code):
    """The entries with this code, by subject."""
    answer = node.http("GET", "/v1/problems")
    assert answer.status == 200, answer.body
    return {p["subject"]: p for p in answer.json()["problems"] if p["code"] == code}


def await_subjects(nodes, code, *subjects):
    for node in nodes:
        wait_until(f"{code} names {subjects}",
                   lambda: set(list_problems(node, code)) == set(subjects), 30, 0.1)
    return list_problems(nodes[0], code)


def run_job(node, job, exit_code=0):
    run = node.http("POST", f"/v1/jobs/{job}/runs", b"%d\n" % exit_code).json()["id"]
    assert node.wait_run(run)["exit_code"] == exit_code
    return run


def follow_help(node, problem):
    node.cli(*problem["help"].split("agent ")[1].split())


def test_the_manual_explains_every_code():
    header = (TOP / "agent/base/problem.h").read_text()
    page = (TOP / "packaging/manual/troubleshooting.md").read_text()
    codes = re.findall(r'ROW\(\w+, "(\w+)", \w+, (\w+),', header)
    rows = re.findall(r"^\| `(\w+)`, (\w+) \| \S.* \| \S.* \| .*`.+`.* \|$", page, re.M)
    assert len(codes) == header.count("    ROW(")
    assert sorted(rows) == sorted((code, severity.lower()) for code, severity in codes)


def test_a_failed_job_is_listed_until_a_real_run_succeeds(node_with_image):
    node = node_with_image()
    put_job(node, "a", EXITS_WITH_INPUT)
    put_job(node, "b", EXITS_WITH_INPUT)
    failed, good = run_job(node, "a", 3), run_job(node, "b")
    for _ in range(10):
        one_off = node.http("POST", "/v1/runs", shell("false", retries={"max": 0}))
        node.wait_run(one_off.json()["id"])
    node.cli("debug", failed, "--", "true")
    assert node.cli("debug", good, "--", "false", check=False).returncode == 1
    assert f"a failed with exit 3: agent inspect {failed}" in node.cli("status").stdout.decode()
    node.stop()
    node.start()
    problem = await_subjects([node], "job_failed", "a")["a"]
    assert problem["at"] == node.run(failed)["ended_at"]
    assert problem in json.loads(node.cli("status", "-o", "json").stdout)["problems"]
    assert b'agent_problem{code="job_failed",severity="warning",subject="a"' in \
        node.http("GET", "/metrics").body
    for exit_code in (0, 1) * 4 + (0,):  # more changes than are published at once
        run_job(node, "a", exit_code)
    run_job(node, "b", 1)
    await_subjects([node], "job_failed", "b")
    node.http("DELETE", "/v1/jobs/b")
    assert not list_problems(node, "job_failed")
    put_job(node, "b", EXITS_WITH_INPUT)  # a new job, which has not failed
    node.stop()
    node.start()
    wait_until("the ends are read back", lambda: re.search(
        rb'last_success_\w+\{[^}]*"a"[^}]*\} [1-9]', node.http("GET", "/metrics").body))
    time.sleep(1.5)  # a node publishes what it has read within a second
    assert not list_problems(node, "job_failed")


def test_two_triggers_after_one_unknown_job_are_one_series(node_with_image):
    node = node_with_image()
    after = [{"job": "absent", "on": on} for on in ("failed", "succeeded")]
    put_job(node, "twice", shell("true", triggers={"after": after}))
    series = wait_until("the problem is a metric", lambda: re.findall(
        rb'agent_problem\{code="after_unknown".*', node.http("GET", "/metrics").body))
    assert len(series) == 1


def test_nodes_agree_on_a_job_and_remember_it_without_its_owner(make_node, image_tar):
    a, b = nodes = cluster(make_node, 2)
    for node in nodes:
        node.cli("push", image_tar)
    put_job(a, "j", EXITS_WITH_INPUT)
    run_job(a, "j", 1)
    await_subjects(nodes, "job_failed", "j")
    run_job(b, "j")
    await_subjects(nodes, "job_failed")
    run_job(b, "j", 1)
    await_subjects(nodes, "job_failed", "j")
    a.cli("pause", "j")
    b.http("POST", "/v1/jobs/j/runs", b"1\n")
    follow_help(a, await_subjects(nodes, "queue_paused", "j")["j"])
    await_subjects(nodes, "queue_paused")
    b.stop()
    await_subjects([a], "node_missing", "n1")
    assert "agent join" in list_problems(a, "node_alone")["n0"]["help"]
    assert list_problems(a, "job_failed") and not list_problems(a, "node_silent")


def test_a_member_that_gossips_and_does_not_answer(make_node):
    seed = f"127.0.0.1:{free_port()}"
    a = make_node(node__name="a", gossip__listen=seed)
    make_node(start=False, node__name="b", gossip__join=seed,
              http__advertise=f"127.0.0.1:{free_port()}").start(wait=False)
    wait_states(a, {"b": "alive"})
    assert re.search(rb"b does not answer the requests of a|node_unreachable +b ",
                     a.cli("status").stdout)


def test_a_node_that_waits_says_for_whom(make_node):
    a, b = cluster(make_node, 2, cluster__start_alone_after="never")
    a.stop()
    b.stop()
    wait_not_ready(a.start(wait=False), "catching_up")
    problem = list_problems(a, "node_catching_up")["n0"]
    assert "n1" in problem["detail"] and b"alive,catching_up" in a.cli("nodes").stdout
    follow_help(a, problem)
    await_subjects([a], "node_catching_up")
    assert a.http("GET", "/v1/nodes/n0").json()["fitness"] == "active"


def test_an_unfit_member_is_named_with_its_reason(make_node):
    a, b = cluster(make_node, 2)
    b.stop()
    b.settings["store.min_free_bytes"] = "1024GiB"
    b.start(wait=False)
    for path in "/v1/status", "/v1/nodes":
        wait_until(f"{path} has the states", lambda: [
            (n.get("fitness"), n.get("unfit_reason")) for n in a.http("GET", path).json()["nodes"]
        ] == [("active", None), ("unfit", "disk")], 30, 0.1)
    assert "free some space" in await_subjects([a, b], "node_disk", "n1")["n1"]["detail"]
    assert b'code="node_disk",severity="critical",subject="n1"' in a.http("GET", "/metrics").body
    assert b"alive,unfit:disk" in a.cli("nodes").stdout


def test_a_refused_callback_is_listed_until_delivered(node_with_image, receiver):  # noqa: F811
    node = node_with_image(callbacks__allow_private="yes")
    chat = receiver(*[400] * 20)
    put_job(node, "j", shell("true", callbacks=[{"url": chat.url("/password")}]))
    run_job(node, "j")
    problem = await_subjects([node], "callback_refused", "j")["j"]
    assert "answered 400" in problem["detail"] and "password" not in str(problem)
    chat.answers.clear()
    follow_help(node, problem)
    wait_until("it is delivered",
               lambda: node.http("GET", "/v1/callbacks?state=delivered").json()["callbacks"])
    assert not list_problems(node, "callback_refused")


def test_a_schedule_is_listed_while_it_skips(node_with_image):
    node = node_with_image()
    put_job(node, "j", shell("true"))
    node.cli("pause", "j")
    schedule = {"name": "s", "cron": "@every 1s", "overlap": "forbid"}
    node.http("PUT", "/v1/jobs/j", shell("true", triggers={"schedules": [schedule]}))
    assert await_subjects([node], "schedule_skipped", "j")["j"]["part"] == "s"
    node.cli("resume", "j")
    await_subjects([node], "schedule_skipped")


def test_a_time_that_was_missed_is_listed_until_it_is_made_up_for(node_with_image):
    node = node_with_image(node__name="n")
    node.cli("drain", "n")
    due = datetime.now(timezone.utc) + timedelta(seconds=4)
    schedule = {"name": "s", "cron": f"@at {due:%FT%TZ}", "start_deadline": "1s",
                "catch_up": "none"}
    put_job(node, "j", shell("true", triggers={"schedules": [schedule]}))
    await_subjects([node], "schedule_refused", "j")
    node.http("POST", "/v1/nodes/n/drain", {"draining": False})
    problem = await_subjects([node], "schedule_missed", "j")["j"]
    assert problem["detail"] == f"j missed its time {due:%FT%TZ}"
    follow_help(node, problem)
    await_subjects([node], "schedule_missed")
