"""Compares the code probes in the sources with those that scenarios have reached."""
import pathlib
import re

ROOT = pathlib.Path(__file__).resolve().parents[2]


def find_probes() -> list[tuple[str, str]]:
    """The name and the place of each CODE_PROBE() and CODE_PROBE_IF()."""
    probes = []
    for path in sorted([*ROOT.glob("agent/**/*.c"), *ROOT.glob("common/**/*.c")]):
        text = path.read_text(encoding="utf-8")
        for match in re.finditer(r"CODE_PROBE(?:_IF)?\(\s*(\w+)", text):
            line = text.count("\n", 0, match.start()) + 1
            probes.append((match[1], f"{path.relative_to(ROOT)}:{line}"))
    return probes


def report_probes(output: str) -> int:
    """Judges the output of all unit programs. Prints the failures, and returns their number."""
    reached = set(re.findall(r"^code probe (\w+): ", output, re.M))
    places: dict[str, str] = {}
    problems = []
    for name, place in find_probes():
        if name in places:
            problems.append(f"{place}: the code probe {name} is also at {places[name]}")
        elif name not in reached:
            problems.append(f"{place}: no scenario reaches the code probe {name}")
        places[name] = place
    for problem in problems:
        print(f"FAIL {problem}")
    if not problems:
        print(f"ok   code probes: all {len(places)} are reached")
    return len(problems)
