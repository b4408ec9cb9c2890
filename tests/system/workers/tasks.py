"""What the tests of the package agentjobs run in workers."""
import os
import time

remembered = []


class Awkward(Exception):
    """It can be pickled, but not unpickled."""

    def __init__(self, first, second):
        super().__init__(first + second)


def handle(event):
    print("handling")
    if isinstance(event, dict) and "hang" in event:
        hang()
    return 1 / event["divisor"] if isinstance(event, dict) and "divisor" in event else event


def square(x):
    return x * x


def echo(value, seconds=0):
    time.sleep(seconds)
    return value


def hang(*_):
    time.sleep(3600)


def fail(kind, *args):
    raise kind(*args)


def remember(value):
    remembered.append(value)


def recall(*_):
    return remembered


def die():
    os._exit(7)


def measure_span(_):
    return time.time(), time.sleep(0.02) or time.time()
