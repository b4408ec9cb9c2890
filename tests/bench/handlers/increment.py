"""The function that python_map.py maps."""


def increment(x):
    return x + 1
