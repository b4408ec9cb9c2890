"""Follows each order, and gets its output."""
import json
import sys

print("receipt for", json.load(sys.stdin)["key"])
