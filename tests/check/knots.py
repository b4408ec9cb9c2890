"""Finds knots: files that reach each other in a circle through the names that they use.

A reader has to hold all files of a knot in mind at once, so a knot may have KNOT_MAX files.
"""
KNOT_MAX = 12


def reached_from(start, uses):
    seen, todo = {start}, [start]
    while todo:
        new = uses[todo.pop()] - seen
        seen |= new
        todo += new
    return seen


def problems(symbols):
    """`symbols` maps each source file to the (type, name) pairs of its object."""
    home = {name: source for source, table in symbols.items()
            for kind, name in table if kind in "TDRB"}
    uses = {source: {home[name] for kind, name in table if kind == "U" and name in home}
            for source, table in symbols.items()}
    reach = {source: reached_from(source, uses) for source in uses}
    knots = {tuple(sorted(b for b in reach[a] if a in reach[b])) for a in uses}
    return [f"{knot[0]}: {len(knot)} files call each other in a circle, {KNOT_MAX} may: "
            + " ".join(knot) for knot in sorted(knots) if len(knot) > KNOT_MAX]
