"""A short call, which starts a process each time. It prints the price of an order."""
import json
import sys
import time

from release import VERSION

order = json.load(sys.stdin)
time.sleep(order["seconds"])
print(json.dumps({"key": order["key"], "price": order["number"] * 100 + VERSION}))
