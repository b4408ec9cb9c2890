"""The tables of the manual say what the program does.

A new field of a job document, or a new variable of a run, fails here until it has its row.
"""
import json
import re

from conftest import TOP
from test_fields import known, limits

SCHEMAS = json.loads((TOP / "agent/api/openapi.json").read_text())["components"]["schemas"]
IGNORED = {"revision", "created_at", "updated_at", "applied_by", "queue_paused",
           "$schema",
           "image_digest"}  # in a sentence


def rows(text):
    """{name: the other cells} for each name in the first cell of a row."""
    cells = [line.strip("| ").split(" | ") for line in text.splitlines() if line.startswith("| `")]
    return {name: rest for first, *rest in cells for name in re.findall(r"`(.+?)`", first)}


def page(name):
    return (TOP / f"packaging/manual/{name}.md").read_text()


def variables():
    return rows(page("jobs").partition("\n## Variables\n")[2])


def documented():
    """{path: [takes, default, meaning]}, with paths such as triggers.hooks[].verify.kind."""
    top, *members = page("fields").split("\n## Members of `")
    fields = rows(top)
    for text in members:
        fields |= {f"{text.partition('`')[0]}.{name}": row for name, row in rows(text).items()}
    return fields


def forms(schema):
    """The schema, and all that it may stand for."""
    yield schema
    if "$ref" in schema:
        yield from forms(SCHEMAS[schema["$ref"].rpartition("/")[2]])
    for other in schema.get("oneOf", ()):
        yield from forms(other)


def described(schema, path=""):
    """(path, schema) of every member below this schema."""
    for form in forms(schema):
        for name, member in form.get("properties", {}).items():
            below = f"{path}.{name}".lstrip(".")
            yield below, member
            yield from described(member, below)
        for key, step in ("items", "[]"), ("additionalProperties", ".*"):
            if isinstance(form.get(key), dict):
                yield from described(form[key], path + step)


def test_every_field_has_its_row():
    api = dict(described(SCHEMAS["JobDocument"]))
    assert all(f"`{name}`" in page("fields") for name in IGNORED)
    assert set(documented()) == set(api) - IGNORED - {  # see "Secrets"
        "secrets.*.env", "secrets.*.at", "secrets.*.mode"}
    parsed = {name for name, modes in known("job_fields").items()
              if modes not in ("M_OVER", "M_RUN", "M_ONCE")}
    parsed |= {row["document"] for row in limits() if row["document"]}
    parsed |= {f"{of}.{name}" for of in ("retries", "worker") for name in known(f"job_{of}_fields")}
    assert parsed <= set(documented())


def test_a_row_names_every_word_that_its_field_takes():
    fields = documented()
    for path, schema in described(SCHEMAS["JobDocument"]):
        for word in (w for form in forms(schema) for w in form.get("enum", ())):
            senders = page("hooks") if "(hooks.md)" in fields[path][0] else ""
            assert f"`{word}`" in fields[path][0] + senders or f'"{word}"' in senders, (path, word)


def test_a_default_in_the_table_changes_nothing(node):
    """Of the fields that a node writes out; it keeps triggers and call-backs as they came."""
    plain = {"image": "a:1", "retries": {}, "worker": {"speaks": "http"}}

    def in_force(document):
        r = node.http("PUT", "/v1/jobs/a", document)
        assert r.status in (200, 201), (document, r.body)
        return {k: v for k, v in r.json().items() if k not in IGNORED}

    tried, without = [], in_force(plain)
    for path, (_, default, _) in documented().items():
        within, _, name = path.rpartition(".")
        said = re.fullmatch(r"`([^`]+)`( \(`[\w.]+`\))?", default)
        if said and within in ("", "retries", "worker", "disk"):
            value = json.loads(said[1]) if re.fullmatch(r"[\d.]+|false|true", said[1]) else said[1]
            field = {within: plain.get(within, {}) | {name: value}} if within else {name: value}
            assert in_force(plain | field) == without, path
            tried.append(path)
    assert len(tried) > 20, tried


def lambda_variables():
    """The rows of Lambda's table that have a value."""
    return re.findall(r'{ "(\w+)", INVOKE_VARIABLE\w*,\s+\.(?:text|write)',
                      (TOP / "agent/executor/workers/invoke_lambda.c").read_text())


def test_lambdas_variables_have_their_rows():
    assert set(lambda_variables()) == set(rows(page("from-lambda").split("\n## ")[2]))


def test_every_variable_has_its_row():
    sources = "".join(p.read_text() for p in (*TOP.glob("agent/executor/**/spec*.c"),
                                              TOP / "agent/sandbox/init/sys_job.c"))
    # The triggers add the last two. OMP_ is only looked for.
    given = set(re.findall(r'"([A-Z_]{3}[A-Za-z_0-9]*?_?)(?:=|%zu=|"[,) ])', sources))
    given = given - {"OMP_"} | {"HOOK_", "CE_"}
    given |= {"AGENT_EXTENSIONS_DIR", *lambda_variables()}
    assert {"AWS_" if name.startswith("AWS_") else name for name in given} == {
        name.rstrip("…") for name in variables()}


def test_a_plain_run_has_the_variables_that_are_always_set(shared_node, image):
    out = shared_node.cli("submit", "--wait", image, "env").stdout.decode()
    found = {line.partition("=")[0] for line in out.splitlines()}
    table = variables()
    assert {name for name, (when, _) in table.items() if when == "always"} <= found <= set(table)


def test_the_ports_are_the_default_ones():
    example = (TOP / "agent.conf.example").read_text()
    listens = {f"{name}.listen": port for name, text in re.findall(r"^\[(\w+)\]\n(.*?)(?=^\[|\Z)",
                                                                   example, re.M | re.S)
               for port in re.findall(r"^#listen = \S+:(\d+)$", text, re.M)}
    table = rows(page("network").split("\n## ")[1])
    assert {name: re.search(r"\d+", row[0])[0] for name, row in table.items()} == listens
