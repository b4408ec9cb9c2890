"""Whatever is due becomes a run, a failed run or a counted skip, also through edits and outages."""
import time
from datetime import datetime

import pytest
from conftest import wait_until
from faults import output, trigger
from test_callbacks import receiver  # noqa: F401
from test_problems import await_subjects
from test_sensors import broker, subscribed  # noqa: F401
from test_triggers import IMAGE, ended_runs, put, runs_of

HOURLY, NIGHTLY = {"cron": "0 * * * *"}, {"cron": "30 2 * * *"}


@pytest.fixture
def node(node_with_image):
    return node_with_image(node__name="n", node__slots=4, callbacks__allow_private="yes")


def list_triggers(node, job):
    return node.http("GET", f"/v1/triggers?job={job}").json()["triggers"]


def format_time(seconds):
    return time.strftime("%FT%TZ", time.gmtime(seconds))


def parse_time(text):
    return datetime.fromisoformat(text.replace("Z", "+00:00")).timestamp()


def await_time(seconds):
    wait_until("the time has come", lambda: time.time() > seconds)


def test_edits_keep_an_interval_and_a_firing_that_waits_for_its_jitter(node):
    due = int(time.time()) + 3
    schedules = [{"run_every": "1h"}] + [
        {"name": f"s{i}", "start_at": format_time(due), "jitter": "4s"} for i in range(10)]
    put(node, "j", triggers={"schedules": schedules})
    planned = list_triggers(node, "j")[0]["next"]
    await_time(due)
    edit = {"env": {"BUILD": "2"}, "triggers": {"schedules": schedules[::-1]}}
    document = put(node, "j", **edit)
    assert "trigger_ids" not in document and put(node, "j", **edit) == document
    assert len(ended_runs(node, "j", 10)) == 10
    node.stop()
    node.start()
    assert list_triggers(node, "j")[-1]["next"] == planned


def test_a_pause_stays_with_its_schedule(node):
    def list_pauses():
        return [t["paused"] for t in list_triggers(node, "j")]

    put(node, "j", triggers={"schedules": [HOURLY, NIGHTLY]})
    node.cli("trigger", "pause", "j/0")
    for schedules, pauses in (([NIGHTLY, HOURLY], [False, True]), ([NIGHTLY], [False]),
                              ([HOURLY, NIGHTLY], [False, False])):
        put(node, "j", triggers={"schedules": schedules})
        assert list_pauses() == pauses
    for verb, name, pauses in (("pause", "j", [True, True]), ("resume", "j/1", [True, False]),
                               ("pause", "j", [True, True]), ("resume", "j", [False, False])):
        node.cli("trigger", verb, name)
        assert list_pauses() == pauses
    put(node, "j", triggers={"schedules": [{**HOURLY, "paused": True}]})
    assert b"document pauses" in node.cli("trigger", "resume", "j/0", check=False).stderr


def test_a_fan_in_keeps_its_count_and_a_paused_step_is_counted(node):
    for name in "abc":
        put(node, name)
    put(node, "j", triggers={"after": [{"job": ["a", "b"]}]})
    node.wait_run(trigger(node, "a"))
    put(node, "j", triggers={"after": [{"job": "c"}, {"job": ["a", "b"]}]})
    node.cli("trigger", "pause", "j/c")
    trigger(node, "c")
    wait_until("the skip is counted", lambda: list_triggers(node, "j")[0]["skipped"] == 1)
    trigger(node, "b")
    assert [r["cause"]["job"] for r in ended_runs(node, "j", 1)] == ["b"]


@pytest.mark.parametrize("outage", ["stop", "drain"])
def test_the_times_of_an_outage_are_made_up_for_or_missed(node, receiver, outage):  # noqa: F811
    server = receiver()
    for end in "failed", "ended", "missed":
        put(node, f"on-{end}", triggers={"after": [{"job": "none", "on": end}]})
    node.cli("drain", "n")
    due = int(time.time()) + 4
    for catch_up in "none", "one", "all":
        schedule = {"run_every": "1s", "start_at": format_time(due), "end_at": format_time(due + 4),
                    "start_deadline": "1s", "catch_up": catch_up, "overlap": "forbid"}
        put(node, catch_up, 'echo -n "$AGENT_SCHEDULED_AT"', triggers={"schedules": [schedule]},
            callbacks=[{"url": server.url(f"/{catch_up}"), "on": "failed"}])
    if outage == "stop":
        node.stop()
        await_time(due + 5)
        node.start()
    else:
        await_subjects([node], "schedule_refused", "none", "one", "all")
    node.cli("drain", "n", "--resume")

    runs = sorted(ended_runs(node, "all", 5), key=lambda r: r["scheduled_at"])
    assert all(a["ended_at"] <= b["started_at"] for a, b in zip(runs, runs[1:], strict=False))
    assert sorted(r["reason"] for r in ended_runs(node, "one", 2)) == ["exit", "missed"]
    (run,) = ended_runs(node, "none", 1)
    missed = run["cause"]["missed"]
    assert (run["state"], run["reason"], missed["count"]) == ("failed", "missed", 5)
    assert (parse_time(missed["first"]), parse_time(missed["last"])) == (due, due + 4)
    assert ended_runs(node, "on-missed", 1)[0]["scheduled_at"] == missed["last"]
    wait_until("both call-backs have come", lambda: len(server.came) == 2)
    await_subjects([node], "schedule_missed", "none", "one")
    await_subjects([node], "schedule_refused")
    (listed,) = list_triggers(node, "none")
    assert (listed["fired"], listed["missed"], listed["skipped"]) == (0, 5, 0)
    assert listed["last_missed"] == {"run": run["id"], **missed}
    assert runs_of(node, "on-failed") == runs_of(node, "on-ended") == []

    node.cli("retry", run["id"])
    await_subjects([node], "schedule_missed", "one")
    assert output(node, run["id"]) == missed["last"].encode()


def test_a_firing_that_cannot_start_is_a_failed_run(node, image_tar):
    faults = {"image": {"image": "lab/late:1"}, "no_match": {"require": ["node.name=other"]},
              "secret": {"secrets": ["nosuch"]}}
    put(node, "first", "echo -n input")
    for reason, fields in faults.items():
        put(node, reason, **fields, triggers={
            "schedules": [{"run_every": "1s", "run_times": 1}],
            "sensors": [{"node": "load1", "when": "value >= 0"}],
            "after": [{"job": "first", "payload": "output"}]})
    trigger(node, "first")
    for reason in faults:
        assert sorted((r["trigger"], r["reason"]) for r in ended_runs(node, reason, 3)) == [
            ("after", reason), ("schedule", reason), ("sensor", reason)]
    await_subjects([node], "job_failed", *faults)
    node.cli("push", image_tar, "lab/late:1")
    step = next(r["id"] for r in runs_of(node, "image") if r["trigger"] == "after")
    for run in node.cli("retry", "--new", step).stdout.split()[0].decode(), step:
        if run == step:
            node.cli("retry", step)
        assert node.wait_run(run)["state"] == "succeeded" and output(node, run) == b"input"


def test_the_job_after_a_batch_fails_visibly(node):
    def submit_batch():
        lines = b'{"batch": {"then": "last"}}\n{}\n'
        answer = node.http("POST", "/v1/jobs/each/batches", lines,
                           {"Content-Type": "application/x-ndjson"})
        assert answer.status == 202, answer.body
        return answer.json()["id"]

    put(node, "each", "true")
    put(node, "last", image=IMAGE + "-gone")
    submit_batch()
    assert ended_runs(node, "last", 1)[0]["reason"] == "image"
    node.cli("pause", "each")
    batch = submit_batch()
    node.cli("jobs", "rm", "last")
    node.cli("resume", "each")
    ended = node.wait_run(batch)
    assert (ended["state"], ended["detail"]) == ("failed", "then: there is no job 'last'")


def fill_queue(node):
    for i in range(4):
        put(node, f"fill{i}")
        for _ in range(16):
            node.cli("submit", f"fill{i}", "--delay", "1h", check=False)


def test_waiting_firings_of_a_sensor_outlive_a_crash(node_with_image, broker):  # noqa: F811
    node = node_with_image(mqtt__url=f"mqtt://127.0.0.1:{broker.port}", store__max_queued=16)
    fill_queue(node)
    put(node, "edge", triggers={"sensors": [{"node": "load1", "when": "value >= 0"}]})
    put(node, "each", triggers={"sensors": [{"mqtt": "t", "when": "true"}]})
    subscribed(node, "t")
    for message in ["a\nb"] + ["x" * 1000000] * 20:
        broker.publish("t", message)
    put(node, "later", triggers={"sensors": [{"node": "load1", "when": "value >= 0"}]})
    await_subjects([node], "firing_waits", "edge", "each", "later")
    node.kill()
    node.start()
    for i in range(4):
        node.cli("cancel", "--all", "-j", f"fill{i}", check=False)
    assert len(ended_runs(node, "edge", 1)) == 1

    def count_messages():
        return sum(r["cause"].get("missed", {"count": 1})["count"]
                   for r in runs_of(node, "each") if r["ended_at"])

    wait_until("each message has a run, or is counted in one", lambda: count_messages() == 21)
    by_reason = {r["reason"]: r for r in runs_of(node, "each")}
    assert output(node, by_reason["exit"]["id"]) == b"a\nb"
    assert "too large" in by_reason["sandbox"]["detail"] and "missed" in by_reason


def test_a_repeat_has_the_options_of_its_schedule_after_a_reordering(node):
    def apply(script, *schedules):
        put(node, "j", script, triggers={"schedules": schedules}, trigger_options={
            f"schedule/{i}": {"env": {"CRON": s["cron"]}} for i, s in enumerate(schedules)})

    apply("exit 1", HOURLY, NIGHTLY)
    run = node.cli("trigger", "fire", "j/0").stdout.split()[0].decode()
    node.wait_run(run)
    apply('echo -n "$CRON"', NIGHTLY, HOURLY)
    node.cli("retry", "--current", run)
    node.wait_run(run)
    assert output(node, run).decode() == HOURLY["cron"]


def test_a_message_that_no_sensor_could_read_is_a_problem(node_with_image, broker):  # noqa: F811
    node = node_with_image(mqtt__url=f"mqtt://127.0.0.1:{broker.port}")
    put(node, "each", triggers={"sensors": [{"mqtt": "t", "when": "true"}]})
    subscribed(node, "t")
    broker.publish("t", "x" * (2**20 + 1))
    assert "1 MiB" in await_subjects([node], "sensor_blocked", "each")["each"]["detail"]


def test_a_fan_in_counts_surplus_ends_and_ignores_the_order_of_its_jobs(node):
    for name in "abc":
        put(node, name)
    put(node, "j", triggers={"after": [{"job": ["a", "b", "c"]}]})
    for _ in range(3):
        node.wait_run(trigger(node, "a"))
    wait_until("two ends are skipped", lambda: list_triggers(node, "j")[0]["skipped"] == 2)
    node.cli("trigger", "pause", "j/a")
    for order in "bca", "cba":
        put(node, "j", triggers={"after": [{"job": list(order)}]})
        assert list_triggers(node, "j")[0]["paused"]
    node.cli("trigger", "resume", "j/c")
    for name in "bc":
        node.wait_run(trigger(node, name))
    assert [r["cause"]["job"] for r in ended_runs(node, "j", 1)] == ["c"]
