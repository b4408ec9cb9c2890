"""A short call to a worker, which must not outlive a deploy. It returns a price."""
import json
import time

import agentjobs
from ledger import record_execution
from release import VERSION


def compute_price(order):
    time.sleep(order["seconds"])
    return json.dumps({"key": order["key"], "price": order["number"] * 100 + VERSION})


agentjobs.serve(lambda order: json.loads(
    record_execution(json.dumps(order), lambda: compute_price(order))))
