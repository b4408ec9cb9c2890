"""The data that the projects get, and the right output of each job. Nothing here uses the
projects' code."""
import datetime
import json

from team_day.record import Execution

SITES = ("blog", "docs", "shop")
FIRST_DAY, DAYS = datetime.date(2024, 1, 1), 700  # the days that can be backfilled


def count_visits(day: datetime.date) -> dict[str, int]:
    """Leaves out the sites without visits. Each twelfth day has none at all."""
    if not 0 <= (day - FIRST_DAY).days < DAYS:
        return {}
    counts = {site: day.toordinal() % (i + 2) for i, site in enumerate(SITES)}
    return {site: count for site, count in counts.items() if count}


def format_visits() -> str:
    """Returns visits.csv. The first visit of each site on each day fails."""
    days = (FIRST_DAY + datetime.timedelta(days=n) for n in range(DAYS))
    return "time,site,status\n" + "".join(
        f"{day}T12:00:00Z,{site},{200 if n else 500}\n"
        for day in days for site, count in count_visits(day).items() for n in range(count))


def find_reported_day(planned: str) -> datetime.date:
    return datetime.date.fromisoformat(planned[:10]) - datetime.timedelta(days=1)


def compute_traffic_output(e: Execution) -> str:
    day = find_reported_day(e.planned)
    visits = count_visits(day)
    if e.job == "traffic-extract":
        return json.dumps(list(visits))
    if e.job == "traffic-count":
        site = json.loads(e.payload)
        return json.dumps({"site": site, "visits": visits.get(site)})
    if e.job == "traffic-errors":
        return str(len(visits))
    sites = ", ".join(f"{site} {count}" for site, count in visits.items())
    return f"{day}: {sites or 'no visits'}; errors: {len(visits)}"


def compute_output(e: Execution) -> str:
    """Returns the right output for the execution's input and version, without the last newline."""
    if e.job.startswith("traffic-"):
        return compute_traffic_output(e)
    if e.job == "report":
        return f"Sales in eu, {e.planned[:10]}\ntea   {5 + e.version}\ncoffee  4"
    task = json.loads(e.payload)
    if e.job == "receipt":
        return f"receipt for {task['key']}"
    if e.job == "simulate":
        return f"{task['key']} {pow(task['number'], 100_000 + e.version, 1_000_000_007)}"
    return json.dumps({"key": task["key"], "price": task["number"] * 100 + e.version})


def is_right_output(e: Execution, output: str | None) -> bool:
    """A worker's library formats its JSON, so spaces do not count."""
    return output is not None and "".join(output.split()) == "".join(compute_output(e).split())
