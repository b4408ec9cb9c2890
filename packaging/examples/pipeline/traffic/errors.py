"""Counts the day's failed requests."""
from traffic.visits import read_visits

print(sum(int(visit["status"]) >= 500 for visit in read_visits()))
