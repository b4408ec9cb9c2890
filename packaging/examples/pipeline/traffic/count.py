"""Counts the visits of one site, which is an item of that list."""
import json
import sys

from traffic.visits import read_visits

site = json.load(sys.stdin)
print(json.dumps({"site": site, "visits": sum(v["site"] == site for v in read_visits())}))
