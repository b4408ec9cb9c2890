"""What the previous release promised still holds: routes, members, flags, settings and metrics.

Each test lists the promises of both binaries as lines of text, and fails with the lines that only
the earlier release has. openapi.json can keep a member that the node no longer sends, so the
responses of running nodes are compared too.
"""
import json
import pathlib
import re
import subprocess

import faults
from conftest import AGENT, wait_until
from releases import PREVIOUS, node_of, require_binary

CURRENT = pathlib.Path(AGENT)
# Differences that NEWS.md names, or that are chance.
CORRECTED = re.compile("|".join((
    r"^routing\.probes ",
    r"^agent_http_connections_total\b",
    r"\.(left_out|cache_sensitive)\b",
    r"^/v1/profiles.*\.limits\.cpu_weight\b",
    r"^/v1/jobs\b.*\.(memory|disk)\b",
    r"\.disk\.mib_per_second\b",
    r"/preview.*\.warnings\b",
    # Which figures a short run has is chance, so only test_openapi holds the others.
    r"^/v1/runs.*\.resources\.(?!cpu_seconds|memory_peak_source|samples)",
)))


def assert_only_corrected(lines, complaint):
    broken = sorted(line for line in lines if not CORRECTED.search(line))
    assert not broken, "\n".join([complaint, *broken])


def assert_kept(before, now, example):
    assert example in before, "the earlier release's promises were not found"
    assert_only_corrected(before - now, "no longer true:")


def read_output(binary, *args):
    return subprocess.check_output([require_binary(binary), *args], text=True)


# -- openapi.json

def resolve_ref(api, item):
    while "$ref" in item:
        *_, kind, name = item["$ref"].split("/")
        item = api["components"][kind][name]
    return item


def list_schema(api, schema, where, parents=()):
    if not isinstance(schema, dict):
        return
    schema = resolve_ref(api, schema)
    if id(schema) in parents:
        return
    parents = (*parents, id(schema))
    yield where
    types = schema.get("type", [])
    yield from (f"{where} is {t}" for t in ([types] if isinstance(types, str) else types))
    yield from (f"{where} may be {json.dumps(value)}" for value in schema.get("enum", ()))
    yield from (f"{where}.{name} is required" for name in schema.get("required", ()))
    for form in schema.get("oneOf", ()):
        yield from list_schema(api, form, where, parents)
    for name, member in schema.get("properties", {}).items():
        yield from list_schema(api, member, f"{where}.{name}", parents)
    for key, step in ("items", "[]"), ("additionalProperties", ".*"):
        yield from list_schema(api, schema.get(key), where + step, parents)


def list_message(api, message, where):
    message = resolve_ref(api, message)
    yield where
    yield from (f"{where} header {name}" for name in message.get("headers", ()))
    for media, content in message.get("content", {}).items():
        yield from list_schema(api, content.get("schema", {}), f"{where} {media} ")


def list_operation(api, operation, route):
    yield f"{route} takes parameters is object"
    yield from list_message(api, operation.get("requestBody", {}), f"{route} takes")
    for parameter in (resolve_ref(api, p) for p in operation.get("parameters", ())):
        if parameter["in"] != "path":
            where = f"{route} takes parameters.{parameter['in']}:{parameter['name']}"
            yield from list_schema(api, parameter.get("schema", {}), where)
            if parameter.get("required"):
                yield f"{where} is required"
    for status, response in operation["responses"].items():
        yield from list_message(api, response, f"{route} answers {status}")


def list_api(node):
    """Returns what the API promises, and what it demands of requests."""
    api, lines = node.http("GET", "/openapi.json").json(), set()
    for path, methods in api["paths"].items():
        for method, operation in methods.items():
            route = f"{method.upper()} {re.sub(r'{.*?}', '*', path)}"
            lines.update(list_operation(api, operation, route))
    demands = {line for line in lines if re.search(" takes .* is required$", line)}
    return lines - demands, demands


def test_openapi(make_node):
    before, demanded = list_api(node_of(PREVIOUS, make_node))
    now, demands = list_api(make_node())
    assert_kept(before, now, 'GET /v1/runs/* answers 200 application/json .state may be "lost"')
    # Only a route or an object that is new may require something new.
    owners = {line: line.rpartition(".")[0] for line in demands - demanded}
    assert_only_corrected((line for line, owner in owners.items()
                           if f"{owner} is object" in before), "new:")


# -- the command line and the settings

def list_commands(binary):
    """Reads the completion script, which is printed from the parser's own tables."""
    script = re.sub(r"\$\(.*?\)", "", read_output(binary, "completion", "bash"))
    for command, flags, cases in re.findall(r"(?ms)^    ([\w-]+)\) opts='(.*?)'(.*?)esac", script):
        yield from (f"{command} {flag}" for flag in flags.split())
        for names, action in re.findall(r"(?m)^ {8}(\S+)\) (.*)", cases):
            words = " ".join(re.findall(r'words="(.*?)"', action)).split()
            for name in names.split("|"):
                yield from (f"{command} {name} {word}" for word in ("VALUE", *words))


def test_commands_and_flags():
    assert_kept(set(list_commands(PREVIOUS)), set(list_commands(CURRENT)), "runs --state lost")


def list_settings(binary):
    example = read_output(binary, "config", "example")
    for section, text in re.findall(r"(?ms)^\[(\w+)\]$(.*?)(?=^\[|\Z)", example):
        for takes, name in re.findall(r"(?ms)^# Takes: (.*?)\.$.*?^#(\w+) =", text):
            values = re.sub(r" \(.*?\)|\n#", "", takes).split(", ")
            yield from (f"{section}.{name} takes {value}" for value in values)


def test_settings():
    assert_kept(set(list_settings(PREVIOUS)), set(list_settings(CURRENT)), "log.format takes json")


# -- what a running node sends

def list_members(value, where):
    yield where
    if isinstance(value, dict):
        for name, member in value.items():
            yield from list_members(member, f"{where}.{name}")
    elif isinstance(value, list):
        for item in value:
            yield from list_members(item, f"{where}[]")
    elif value is not None:
        yield f"{where} is {'number' if type(value) in (int, float) else type(value).__name__}"


def list_metrics(node):
    text = node.http("GET", "/metrics").body.decode()
    yield from (f"{name} is a {kind}" for name, kind in re.findall(r"# TYPE (\w+) (\w+)", text))
    for name, labels in re.findall(r"(?m)^(\w+){(.*)}", text):
        yield from (f"{name} has the label {label}" for label in re.findall(r'(\w+)="', labels))


def list_responses(node, image_tar):
    """Runs a job, and then reads what the node says about the job, the run and itself."""
    node.cli("push", image_tar)
    faults.put_job(node, "j", faults.shell("cat", triggers={"schedules": [{"cron": "0 0 29 2 *"}]}))
    run = node.wait_run(faults.trigger(node, "j", b"payload"))["id"]
    wait_until("the job has a profile", lambda: node.http("GET", "/v1/profiles/j").status == 200)
    for path in ("status", "jobs", "jobs/j", "jobs/j/placement", "runs", "runs/*",
                 "runs/*/placement", "nodes", "members", "profiles", "profiles/j", "triggers",
                 "images", "jobs/unknown"):
        yield from list_members(node.http("GET", "/v1/" + path.replace("*", run)).json(),
                                f"/v1/{path} ")
    yield from list_metrics(node)


def test_responses_and_metrics_of_a_node(make_node, image_tar):
    before, now = (set(list_responses(node_of(binary, make_node, node__name="n"), image_tar))
                   for binary in (PREVIOUS, CURRENT))
    assert_kept(before, now, "agent_runs_total has the label job")


def test_names_of_metrics():
    """Some metrics appear only after a fault or with certain hardware, so this reads the binary."""
    require_binary(PREVIOUS)
    before, now = (set(re.findall(r"\bagent_[a-z0-9_]+", binary.read_text("latin-1"), re.ASCII))
                   for binary in (PREVIOUS, CURRENT))
    assert_kept(before, now, "agent_runs_total")
