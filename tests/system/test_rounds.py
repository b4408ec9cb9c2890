"""A job after several unrelated jobs: its rounds lose no end, and never pair different periods."""
import time

from conftest import wait_until
from faults import open_outboxes, trigger
from test_due import list_triggers, node, parse_time  # noqa: F401 (a fixture)
from test_outbox import follower, write_outbox
from test_triggers import ended_runs, put, runs_of


def put_jobs(node, script="true", **crons):  # noqa: F811
    for name, cron in crons.items():
        put(node, name, script, triggers={"schedules": [{"cron": cron}]})
    put(node, "report", "true", triggers={"after": [{"job": list(crons)}]})


def fire(node, job, at):  # noqa: F811
    run = node.cli("trigger", "fire", f"{job}/0", "--at", f"2026-{at}:00Z").stdout.decode().strip()
    return node.wait_run(run)["id"]


def list_reports(node, count):  # noqa: F811
    """Returns each round's inputs, or the reason of its failure, the oldest first."""
    ended_runs(node, "report", count)
    wait_until("the ends are used", lambda: open_outboxes(node) == [])
    return [r["cause"].get("inputs", r["reason"]) for r in runs_of(node, "report")[::-1]]


def test_a_failed_time_fails_its_round_until_it_is_retried(node):  # noqa: F811
    put_jobs(node, 'case "$AGENT_JOB $AGENT_SCHEDULED_AT $AGENT_ATTEMPT" in rates*02-01T*\\ 1) '
             "false; esac", rates="0 1 1 * *", orders="0 2 1 * *")
    rates = [fire(node, "rates", f"0{month}-01T01:00") for month in (1, 2, 3)]
    node.wait_run(trigger(node, "orders"))
    node.wait_run(node.cli("trigger", "fire", "orders/0").stdout.decode().strip())
    orders = [fire(node, "orders", f"0{month}-01T02:00") for month in (3, 2, 1)][::-1]
    pairs = [list(pair) for pair in zip(rates, orders)]
    assert list_reports(node, 3) == ["input", pairs[2], pairs[0]]
    assert rates[1] in runs_of(node, "report")[-1]["detail"]
    node.cli("retry", rates[1])
    assert list_reports(node, 4)[3:] == [pairs[1]]
    assert list_triggers(node, "report")[0]["skipped"] == 2


def test_a_new_run_of_a_failed_branch_repeats_its_round(node):  # noqa: F811
    put_jobs(node, 'test "$AGENT_JOB $AGENT_TRIGGER" != "rates schedule"',
             rates="0 1 1 * *", orders="0 2 1 * *")
    rates, orders = fire(node, "rates", "01-01T01:00"), fire(node, "orders", "01-01T02:00")
    assert list_reports(node, 1) == ["input"]
    node.cli("retry", "--new", rates)
    assert list_reports(node, 2)[1:] == [[runs_of(node, "rates")[0]["id"], orders]]


def test_a_paused_time_fails_its_round_and_shifts_nothing(node):  # noqa: F811
    def list_rounds():
        return [r for r in runs_of(node, "report")[::-1] if r["ended_at"]]

    def await_round(state):
        count = len(list_rounds())
        wait_until(state, lambda: state in [r["state"] for r in list_rounds()[count:]], 60)

    put_jobs(node, orders="1/2 * * * * *", rates="0/2 * * * * *")
    await_round("succeeded")
    node.cli("trigger", "pause", "rates")
    await_round("failed")
    node.cli("trigger", "resume", "rates")
    await_round("succeeded")
    rounds = list_rounds()
    assert len({r["scheduled_at"] for r in rounds}) == len(rounds)
    for r in rounds:
        if r["state"] == "failed":
            assert r["reason"] == "input" and "'rates' has no run" in r["detail"]
        else:
            orders, rates = (parse_time(node.run(i)["scheduled_at"]) for i in r["cause"]["inputs"])
            assert (orders - rates, orders) == (1, parse_time(r["scheduled_at"]))


def test_a_more_frequent_job_gives_its_latest_success(node):  # noqa: F811
    put_jobs(node, 'case "$AGENT_SCHEDULED_AT" in *-08T*) false; esac',
             monthly="0 2 28 * *", often="0 1 1,8,15 * *")
    often = [fire(node, "often", f"03-{day}T01:00") for day in ("15", "08", "01")]
    march = fire(node, "monthly", "03-28T02:00")
    assert list_reports(node, 1) == [[march, often[0]]]
    april = fire(node, "monthly", "04-28T02:00")
    time.sleep(1)
    assert len(runs_of(node, "report")) == 1
    late = fire(node, "often", "05-01T01:00")
    assert list_reports(node, 2)[1:] == [[april, late]]


def test_an_older_run_that_ends_last_counts_after_a_restart(node):  # noqa: F811
    for name in "xy":
        put(node, name, "true")
    older = node.wait_run(trigger(node, "x"))["id"]
    put(node, "report", "true", triggers={"after": [{"job": ["x", "y"]}]})
    x, y, last = (node.wait_run(trigger(node, job))["id"] for job in "xyy")
    ended_runs(node, "report", 1)
    node.stop()
    write_outbox(node, older, follower("report", role="round"))  # its end was stored just now
    node.start()
    assert list_reports(node, 2) == [[x, y], [older, last]]
    assert list_triggers(node, "report")[0]["skipped"] == 0


def test_an_end_that_waits_joins_its_period_when_all_jobs_get_schedules(node):  # noqa: F811
    put(node, "orders", "true")
    put(node, "rates", "true", triggers={"schedules": [{"cron": "0 1 1 * *"}]})
    put(node, "report", "true", triggers={"after": [{"job": ["rates", "orders"]}]})
    rates = fire(node, "rates", "03-01T01:00")
    put(node, "orders", "true", triggers={"schedules": [{"cron": "0 2 1 * *"}]})
    orders = fire(node, "orders", "03-01T02:00")
    assert list_reports(node, 1) == [[rates, orders]]


def test_a_job_that_follows_a_scheduled_job_is_backfilled_by_its_periods(node):  # noqa: F811
    for name, cron in ("rates", "0 1 1 * *"), ("orders", "0 2 1 * *"):
        put(node, name, "true", triggers={"schedules": [{"cron": cron}]})
    put(node, "converted", "true", triggers={"after": [{"job": "rates"}]})
    put(node, "report", "true", triggers={"after": [{"job": ["converted", "orders"]}]})
    for month in 1, 2:
        fire(node, "rates", f"0{month}-01T01:00")
        ended_runs(node, "converted", month)
    february, january = (r["id"] for r in runs_of(node, "converted"))
    orders = [fire(node, "orders", f"0{month}-01T02:00") for month in (2, 1)]
    assert list_reports(node, 2) == [[february, orders[0]], [january, orders[1]]]
