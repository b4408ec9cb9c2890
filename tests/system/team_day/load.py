"""The work that the team asks for: short calls, long busy batches, and backfills."""
import datetime
import itertools
import json
import time
import zoneinfo

from conftest import ENDED

from team_day import results
from team_day.day import Day
from team_day.machines import PATIENCE_S, GaveUp
from team_day.projects import SLOT_S
from team_day.record import Request

CALLS_PER_S = 1.5
# The job, the name, the time of day and the zone of the examples' schedules.
SCHEDULES = (("traffic-extract", "day", datetime.time(0, 15), "UTC"),
             ("report", "night", datetime.time(2, 30), "Europe/Berlin"))


def format_planned(at: float) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(at))


def find_planned_time(date: datetime.date, time_of_day: datetime.time, zone: str) -> float:
    """A time that daylight saving skips is planned for the change, which is on a full hour."""
    planned = datetime.datetime.combine(date, time_of_day, zoneinfo.ZoneInfo(zone))
    is_skipped = datetime.datetime.fromtimestamp(planned.timestamp(), planned.tzinfo) != planned
    return (planned.replace(minute=0) if is_skipped else planned).timestamp()


def submit_call(day: Day, job: str, order: dict, waits: bool):
    """Returns the run's record, and the node that accepted it."""
    headers = {"Idempotency-Key": order["key"], **({"Prefer": "wait=5"} if waits else {})}
    r = day.office.send_request("POST", f"/v1/jobs/{job}/runs", json.dumps(order), headers)
    if r.status not in (200, 202):
        raise GaveUp(f"{r.node} refused {job} {order['key']}: {r.status} {r.text}")
    return json.loads(r.text), r.node


def make_call(day: Day, job: str, order: dict, waits: bool, calls: list) -> None:
    sent = time.time()
    run, node = submit_call(day, job, order, waits)
    request = Request(job, order["key"], sent, time.time(), "call", [run["id"]], order, node)
    day.record.requests.append(request)
    calls.append(request)
    if run["state"] == "succeeded":
        day.read_answer(job, run["id"])


def repeat_call(day: Day, request: Request) -> None:
    request.runs.append(submit_call(day, request.job, request.payload, False)[0]["id"])


def make_calls(day: Day) -> None:
    """A fifth of the calls repeat an earlier one, with its idempotency key."""
    rng, calls, callers = day.make_random("calls"), [], []
    for number in itertools.count():
        if day.load_ends.wait(rng.expovariate(CALLS_PER_S)):
            break
        order = {"key": f"call-{number}", "number": rng.randrange(1000),
                 "seconds": rng.choice((0, 0.1, 0.4, 1.5))}
        job, waits, earlier = rng.choice(("order", "quote")), rng.random() < 0.5, rng.random()
        if rng.random() < 0.2 and calls:
            callers.append(day.start_thread(repeat_call, day, calls[int(earlier * len(calls))]))
        else:
            callers.append(day.start_thread(make_call, day, job, order, waits, calls))
    for caller in callers:
        caller.join()


def submit_batches(day: Day) -> None:
    """One batch follows another. To leave room for other days on the same machine, only each
    sixth batch may use whole processors."""
    rng = day.make_random("batches")
    for number in itertools.count(rng.randrange(4, 7)):
        is_limited = number % 6 != 0
        tasks = [{"key": f"line-{number}-{i}", "number": rng.randrange(2, 10**6),
                  "seconds": rng.randrange(60, 80)} for i in range(4 if is_limited else 2)]
        sent = time.time()
        batch = day.office.run_command(
            "submit", "--each", "--idempotency-key", f"batch-{number}", "-p", "-",
            *(["--cpus", "0.04"] if is_limited else []), "simulate",
            stdin="".join(json.dumps(task) + "\n" for task in tasks)).stdout.strip()
        day.record.batches[batch] = [task["key"] for task in tasks]
        day.record.requests += [
            Request("simulate", task["key"], sent, time.time(), "line", payload=task)
            for task in tasks]
        while not day.load_ends.wait(5) and day.read_answer("simulate", batch).state not in ENDED:
            pass
        if day.load_ends.is_set():
            return


def backfill_days(day: Day, schedule: tuple, dates: list[datetime.date]) -> None:
    """After an interruption it goes on with the first date for which no run was printed. That date
    may have got a run all the same."""
    job, name, time_of_day, zone = schedule
    sent, tries, end = time.time(), 1, time.monotonic() + PATIENCE_S
    while dates:
        p = day.office.try_command("trigger", "fire", f"{job}/{name}",
                                   "--from", dates[0], "--to", dates[-1])
        for run in p.stdout.split():
            planned = format_planned(find_planned_time(dates.pop(0), time_of_day, zone))
            day.record.requests.append(
                Request(job, planned, sent, time.time(), "backfill", [run], tries=tries))
            tries = 1
        if dates and (p.returncode == 0 or time.monotonic() > end):
            raise GaveUp(f"the backfill of {job} left out {dates[0]}: {p.stderr}")
        tries += 1
        time.sleep(1)


def backfill_schedules(day: Day) -> None:
    rng = day.make_random("backfills")
    dates = (results.FIRST_DAY + datetime.timedelta(days=n) for n in itertools.count(1))
    while not day.load_ends.wait(rng.uniform(15, 35)):
        chosen = list(itertools.islice(dates, rng.randint(1, 3)))
        for schedule in SCHEDULES:
            backfill_days(day, schedule, list(chosen))


def expect_slots(day: Day, since: float, until: float) -> None:
    """Records the times at which the report's frequent schedule had to fire."""
    for at in range((int(since) // SLOT_S + 1) * SLOT_S, int(until), SLOT_S):
        day.record.requests.append(Request("report", format_planned(at), at, at, "slot"))
