"""Prints the list of the day's sites."""
import json

from traffic.visits import read_visits

print(json.dumps(sorted({visit["site"] for visit in read_visits()})))
