"""Prints the report. Its input has a member for each job that it follows."""
import json
import sys

from traffic.visits import find_day

steps = json.load(sys.stdin)
sites = ", ".join(f"{count['site']} {count['visits']}" for count in steps["traffic-count"])
print(f"{find_day()}: {sites or 'no visits'}; errors: {steps['traffic-errors']}")
