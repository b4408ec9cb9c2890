"""Where the visits come from. A real pipeline would ask a database."""
import csv
import datetime
import os


def find_day() -> str:
    """Returns the day before the planned time, which every step has, also in a backfill."""
    planned = os.environ.get("AGENT_SCHEDULED_AT", str(datetime.date.today()))
    return str(datetime.date.fromisoformat(planned[:10]) - datetime.timedelta(days=1))


def read_visits() -> list[dict[str, str]]:
    day = find_day()
    with open("visits.csv", newline="", encoding="utf-8") as f:
        return [visit for visit in csv.DictReader(f) if visit["time"].startswith(day)]
