"""Running a schedule for past times: `agent trigger fire --at`, `--from` and `--to`."""
import os
import re
import signal
import subprocess

import pytest

from conftest import AGENT
from data_jobs import finish
from test_problems import await_subjects, list_problems
from test_triggers import ended_runs, put, runs_of

SHOW = "echo $AGENT_SCHEDULED_AT; cat"
NIGHTLY = {"cron": "30 2 * * *", "time_zone": "Europe/Berlin"}


@pytest.fixture
def node(shared_node, image):
    yield shared_node
    shared_node.cli("cancel", "--all", "-j", "past", check=False)
    shared_node.cli("resume", "past", check=False)
    shared_node.http("DELETE", "/v1/jobs/past")


def put_schedule(node, schedule, **fields):
    put(node, "past", SHOW, **fields, triggers={
        "schedules": [{"name": "s", **schedule}], "hooks": [{"name": "h", "verify": "none"}]})
    node.cli("trigger", "pause", "past")


def fire(node, *options):
    return node.cli("trigger", "fire", "past/s", *options).stdout.decode().split()


def list_times(node, start, end):
    answer = node.http("GET", f"/v1/triggers/backfill/past/s?from={start}&to={end}")
    return [time[5:16] for time in answer.json()["times"]]


def test_the_planned_time_reaches_the_run_and_its_repeats(node):
    put_schedule(node, NIGHTLY)
    (run,) = fire(node, "--at", "2025-07-01T02:30", "-d", "input")
    said = "2025-07-01T00:30:00.000000Z\n"
    assert finish(node, run)["said"] == said + "input"
    for options in (), ("--current",):
        run = node.cli("retry", "--new", "-q", *options, run).stdout.decode().strip()
        assert finish(node, run)["said"] == said + "input"
    assert node.cli("debug", run, "--", "sh", "-c", SHOW).stdout.decode() == said


@pytest.mark.parametrize("cron, zone, options, date", [
    ("0 0 * * *", "Europe/Berlin", "--at 2025-12-01T00:00", "2025-11-30"),
    ("0 0 * * *", "Europe/Berlin", "--from 2025-12-01 --to 2025-12-02", "2025-11-30"),
    ("0 22 * * *", "America/New_York", "--from 2025-12-01 --to 2025-12-02", "2025-12-03"),
    ("0 5 * * *", "Europe/Berlin", "--from 2025-12-01 --to 2025-12-02", None),
    ("0 0 * * *", "Europe/Berlin", "--at 2025-11-30T23:00:00Z", None)])
def test_a_date_that_differs_in_utc_gives_a_warning(node, cron, zone, options, date):
    put_schedule(node, {"cron": cron, "time_zone": zone})
    said = node.cli("trigger", "fire", "past/s", *options.split()).stderr.decode()
    assert re.findall(r"has the date (\S+) in AGENT_SCHEDULED_AT", said) == [date] * bool(date)


def test_a_failed_day_stays_a_problem_when_other_days_succeed(node):
    def run_day(code, *options):
        node.wait_run(fire(node, *options, "-d", code)[0])
    put(node, "past", "exit $(cat)", retries={"max": 0},
        triggers={"schedules": [{"name": "s", "cron": "0 5 1 * *"}]})
    for repair in ("--at", "2025-02-01T05:00"), ():  # the same day, or a run for the present
        run_day("3", "--at", "2025-02-01T05:00")
        await_subjects([node], "job_failed", "past")
        run_day("0", "--at", "2025-03-01T05:00")
        run_day("0", "--at", "2025-01-01T05:00")
        assert set(list_problems(node, "job_failed")) == {"past"}
        run_day("0", *repair)
        await_subjects([node], "job_failed")


def test_a_time_that_could_not_start_can_be_repeated(make_node, image_tar):
    node = make_node()
    put(node, "early", SHOW, triggers={"schedules": [{"run_every": "1s", "run_times": 1}]})
    run = ended_runs(node, "early", 1)[0]
    node.cli("push", image_tar)
    again = node.cli("retry", "--new", "-q", run["id"]).stdout.decode().strip()
    debugged = node.cli("debug", run["id"], "--", "sh", "-c", SHOW).stdout.decode()
    assert finish(node, again)["said"] == debugged == run["scheduled_at"] + "\n"


@pytest.mark.parametrize("overlap,fields", [
    ("forbid", {}), ("replace", {}), ("allow", {"concurrency": 1})])
def test_a_range_runs_in_order_and_one_at_a_time(node, overlap, fields):
    put_schedule(node, {**NIGHTLY, "overlap": overlap}, **fields)
    node.cli("pause", "past")
    ids = fire(node, "--from", "2025-03-29", "--to", "2025-04-01")
    node.cli("resume", "past")
    runs = [finish(node, run) for run in ids]
    assert [r["said"][5:16] for r in runs] == [
        "03-29T01:30", "03-30T01:00", "03-31T00:30", "04-01T00:30"]
    assert all(a["ended_at"] <= b["started_at"] for a, b in zip(runs, runs[1:]))


def test_a_range_keeps_the_rate(node_with_image):
    node = node_with_image()
    put_schedule(node, NIGHTLY, rate="1/h")
    first, second = fire(node, "--from", "2025-01-01", "--to", "2025-01-02")
    node.wait_run(first)
    assert node.run(second)["state"] == "queued"


def test_the_times_of_a_range(node):
    put_schedule(node, NIGHTLY)
    assert list_times(node, "2025-10-25T02:30", "2025-10-27T01:30:00Z") == [
        "10-25T00:30", "10-26T00:30", "10-27T01:30"]
    assert list_times(node, "2025-10-25T02:30:00.5", "2025-10-27T01:29:59Z") == ["10-26T00:30"]
    put_schedule(node, {"cron": "@daily", "start_at": "2025-01-02T00:00:00Z"})
    assert list_times(node, "2025-01-01", "2025-01-03") == ["01-02T00:00", "01-03T00:00"]
    put_schedule(node, {"run_every": "1h"})
    assert len(list_times(node, "2025-01-01", "2025-01-01")) == 24
    put_schedule(node, {"cron": "@at 2100-01-01T00:00:00Z"})
    assert list_times(node, "2025-01-01", "9999-12-31") == []


def test_a_mistake_starts_nothing(node):
    put_schedule(node, NIGHTLY)
    before = len(runs_of(node, "past"))
    for words, said in {
        "s --from 2020-01-01 --to 2025-01-01": "1000 scheduled times: end it before 2022-09-27",
        "s --from 2025-01-02 --to 2025-01-01": "ends before it begins",
        "s --from 2025-01-01T03:00 --to 2025-01-01": "no past occurrence",
        "s --from 2025-01-01": "usage",
        "s --at 2025-01-01T02:30 --to 2025-01-02": "usage",
        "s --at 2025-01-01": "no time of day",
        "s --at 2025-02-30T02:30": "is not a time",
        "s --at=": "must be a time",
        "s --at 2999-01-01T02:30": "and now",
        "h --at 2025-01-01T02:30": "not a schedule",
    }.items():
        p = node.cli("trigger", "fire", "past", *words.split(), check=False)
        assert p.returncode != 0 and said in p.stderr.decode(), words
    assert len(runs_of(node, "past")) == before


@pytest.mark.parametrize("is_signalled", [False, True])
def test_an_interrupted_range_says_where_to_continue(node_with_image, is_signalled):
    node = node_with_image(**{} if is_signalled else {"store__max_queued": "16"})
    put_schedule(node, {"cron": "* * * * *"})
    node.cli("pause", "past")
    with subprocess.Popen(
            [AGENT, "trigger", "fire", "past/s", "--from=2025-01-01", "--to=2025-01-01T16:39"],
            env={**os.environ, "AGENT_ADDR": node.addr}, text=True,
            stdout=subprocess.PIPE, stderr=subprocess.PIPE) as p:
        first = p.stdout.readline()
        if is_signalled:
            p.send_signal(signal.SIGINT)
        ids, error = (first + p.stdout.read()).split(), p.stderr.read()
    assert p.returncode == (130 if is_signalled else 1)
    count, hour, minute = map(int, re.search(
        r"fired (\d+) of 1000 times \(continue with --from 2025-01-01T(..):(..)", error).groups())
    assert count == len(ids) == len(runs_of(node, "past")) == hour * 60 + minute
