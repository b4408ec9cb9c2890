"""A long, busy run. It computes a power by single multiplications, again and again until its time
is over, so that its duration does not depend on the machine."""
import json
import sys
import time

from release import VERSION

task = json.load(sys.stdin)
end = time.monotonic() + task["seconds"]
while True:
    power = 1
    for _ in range(100_000 + VERSION):
        power = power * task["number"] % 1_000_000_007
    if time.monotonic() >= end:
        break
print(task["key"], power)
