"""The command `report`. What it prints is the run's output."""
import datetime
import os

from tabulate import tabulate  # type: ignore

from report.sales import sum_by_product


def main() -> None:
    region = os.environ.get("REGION", "eu")
    # A run that is late, repeated or backfilled still has the time for which it was planned.
    day = os.environ.get("AGENT_SCHEDULED_AT", str(datetime.date.today()))[:10]
    print(f"Sales in {region}, {day}")
    print(tabulate(sum_by_product("orders.csv", region), tablefmt="plain"))
