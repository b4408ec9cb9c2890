"""Every field of a job document is the same on each node, and its runs outlive their owner.

The fields come from the product's own tables, so a new one fails here until it has a value below.
"""
import json
import pathlib
import re

import pytest

import faults
from conftest import ENDED, TOP, wait_for
from members import cluster, wait_states
from test_devices import Vendor
from test_triggers_cluster import key_file  # noqa: F401 (a fixture)
from test_workers_api import ECHO

IMAGE = "lab/busybox:1"
PLAIN = {"image": IMAGE, "command": ["sh", "-c", "sleep 3; cat"]}
# For each field a value that is not its default, and what a document with it needs besides.
REGISTERED = {
    "name": ("name", {}),
    "description": ("Sums orders.\nhttps://example.org/runbook", {}),
    "image": (IMAGE, {}),
    "entrypoint": (["sh", "-c"], {"command": ["sleep 3"]}),
    "command": (["sleep", "3"], {}),
    "env": ({"LEVEL": "info"}, {}),
    "workdir": ("/tmp", {}),
    "user": ("1000:1000", {}),
    "stop_signal": ("SIGINT", {}),
    "init": (False, {}),
    "network": ("nat", {"wait_for_node": True}),
    "egress": (["127.0.0.1:9"], {"network": "nat", "wait_for_node": True}),
    "secrets": ({"fields-secret": {"at": "~/secret", "mode": "0640"}}, {}),
    "hostname": ("fixed", {}),
    "submits": (["plain"], {}),
    "services": (["db"], {}),
    "timeout": ("77s", {}),
    "grace": ("3s", {}),
    "queue_timeout": ("1h", {}),
    "memory": ("60MiB", {}),
    "cpus": (0.5, {}),
    "pids": (55, {}),
    "disk": ("44MiB", {}),
    "shm": ("8MiB", {}),
    "mounts": ([{"volume": "data", "at": "/data", "path": "a", "optional": True},
                {"cache": "pip", "at": "/pip", "size": "2MiB"}], {}),
    "devices": ({"example.com/card": 1}, {}),
    "files": ("/out", {}),
    "output_overflow": ("truncate", {}),
    "isolate": (True, {}),
    "nice": (10, {}),
    "retries": ({"max": 3, "delay": "1s", "backoff": 3, "jitter": 0.1, "max_delay": "9s",
                 "budget": 0.5, "exit_codes": {"1": "fail"}}, {}),
    "concurrency": (2, {}),
    "concurrency_per_key": (1, {"profile_key": "/who"}),
    "rate": ("10/m", {}),
    "rate_per_key": ("5/30s", {"profile_key": "/who"}),
    "output_type": ("image/png", {}),
    "priority": (70, {}),
    "prefer": (["node.name=n1"], {}),
    "wait_for_node": (True, {}),
    "require": (["node.name in (n0, n1)"], {}),
    "labels": ({"team": "numbers"}, {}),
    "profile_key": ("/who", {}),
    "triggers": ({"schedules": [{"cron": "0 0 1 1 *"}],
                  "hooks": [{"name": "push", "verify": "github", "secret": "fields-secret"}],
                  "events": [{"type": "org.example.*"}],
                  "sensors": [{"name": "hot", "mqtt": "plant/+/heat", "when": "value > 80"}],
                  "after": [{"job": "plain", "on": "failed"}]}, {}),
    "trigger_options": ({"schedule/yearly": {"payload": "{}"}}, {
        "triggers": {"schedules": [{"name": "yearly", "cron": "0 0 1 1 *"}]}}),
    "callers": (["args", "env.LEVEL"], {}),
    "iron": ({"project": "p", "name": "a/b", "config": "one\ntwo"}, {}),
    "callbacks": ([{"url": "https://127.0.0.1:9/", "on": ["failed"]}], {}),
}
# A worker needs a program of another kind, so it has a test of its own.
WORKER = {"speaks": "http", "max_runs": 9, "idle_timeout": 77, "init_timeout": 33, "per_key": True,
          "concurrency": 2, "port": 8081, "path": "/invoke", "extensions": False}
SUBMITTED = {"payload": "words", "payload_base64": "d29yZHM="}
# Options of one run; tests/system/test_run_options.py has more.
WHEN = {"delay": "3s", "at": "2027-01-01T08:00:00Z", "size": "3GiB"}
PAYLOAD = b'{"who": "a"}'
NODE = {"node__slots": 8, "gossip__profile": "local", "callbacks__allow_private": "yes",
        "sandbox__allow_nat": "yes", "services__db": "127.0.0.1:9"}


def known(table):
    """{field: modes} of a table of the parser."""
    sources = "".join(p.read_text() for p in sorted((TOP / "agent/jobs").rglob("job_*.c")))
    body = re.search(rf"struct job_field {table}\[\] = {{\n(.*?)\n}};", sources, re.S)
    assert body, f"agent/jobs/job_*.c has no table {table}"
    rows = re.findall(r'^    { (\w+)\([^"]*"(\w+)"(.*?) },$', body[1], re.S | re.M)
    in_macro = {"POLICY": ["M_ALL"], "WORKER": ["M_JOB"]}
    modes = [(name, in_macro.get(macro) or re.findall(r"\bM_\w+", rest))
             for macro, name, rest in rows]
    return {name: found[0] for name, found in modes if found}


def limits():
    """The rows of common/limits.h: their columns that are a text or a number, and the words."""
    table = (TOP / "common/limits.h").read_text().split("#define LIMITS(", 1)[1].split("\n\n")[0]
    for row in re.split(r"\b(?:OPTION|OTHER)\(", table)[1:]:
        option = re.match(r'\w+, \w+, "(\w+)"', row)
        words = re.search(r"\.words = {(.*?)}", row, re.S)
        yield {"document": option and option[1],
               **dict(re.findall(r'\.(\w+) = "?(\w+)"?[,)]', row)),
               "words": set(re.findall(r'"(\w+)"', words[1]) if words else ())}


def test_no_field_is_forgotten_here():
    fields = known("job_fields") | {r["document"]: "M_ALL" for r in limits() if r["document"]}
    submitted = {f for f, modes in fields.items() if modes == "M_RUN"}
    assert submitted == set(SUBMITTED) | set(WHEN)
    assert set(fields) - submitted == set(REGISTERED) | {"args", "worker", "step"}
    assert fields["step"] == "M_ONCE"  # workflows/test_steps.py
    assert fields["args"] == "M_OVER" and set(known("job_worker_fields")) == set(WORKER)
    assert set(known("job_retries_fields")) == set(REGISTERED["retries"][0])


def test_openapi_has_every_limit():
    """With the words and the range of its row."""
    schemas = json.loads((TOP / "agent/api/openapi.json").read_text())["components"]["schemas"]
    for row in (r for r in limits() if r["document"]):
        assert all(row["document"] in schemas[s]["properties"] for s in ("JobDocument", "OneOff"))
        said = schemas["Job"]["properties"][row["document"]]
        said = schemas[said["$ref"].rpartition("/")[2]] if "$ref" in said else said
        assert set(said.get("enum", ())) == row["words"], row
        if said.get("type") == "integer":
            assert said["minimum"] == int(row.get("min", 0)), row
            assert said.get("maximum", int(row["max"])) == int(row["max"]), row
    record = schemas["Run"]["properties"]["limits"]
    # Only placement reads cpus_reserved, so it is no row: those reach the sandbox.
    assert {r["record"]: r["words"] for r in limits()} | {"cpus_reserved": set()} == {
        name: set(said.get("enum", ())) for name, said in record["properties"].items()}
    assert not set(record["required"]) & {r["record"] for r in limits() if "optional" in r}


def test_openapi_has_every_member_of_a_trigger():
    """Those that the parser knows, and no others."""
    schemas = json.loads((TOP / "agent/api/openapi.json").read_text())["components"]["schemas"]
    source = (TOP / "agent/triggers/triggers.c").read_text()
    rules = (TOP / "agent/triggers/hooks/hook_rule.c").read_text()
    for name, text, function in (("ScheduleTrigger", source, "read_schedule_field"),
                                 ("HookTrigger", source, "trigger_read_hook"),
                                 ("SensorTrigger", source, "trigger_read_sensor"),
                                 ("EventTrigger", source, "trigger_read_event"),
                                 ("AfterTrigger", source, "trigger_read_after_trigger"),
                                 ("HookRule", rules, "read_hmac_option|trigger_hook_rule_parse")):
        bodies = re.findall(rf"^\w[^;\n]*\b(?:{function})\([^;{{]*\n{{\n(.*?)^}}", text,
                            re.M | re.S)
        known = set(re.findall(r'str_eqs\(m->key, "(\w+)"\)', "".join(bodies)))
        assert known and known == set(schemas[name]["properties"]), name
        # With a default a member is one that generated clients have to give.
        assert not any("default" in m for m in schemas[name]["properties"].values()), name
    kinds = re.search(r"\bkinds\[\] = {(.*?)};", rules, re.S)[1]
    assert re.findall(r'"(\w+)"', kinds) == schemas["HookKind"]["enum"]


def test_openapi_refers_to_names():
    """Many generators take the last word of a reference for the name of a type."""
    text = (TOP / "agent/api/openapi.json").read_text()
    places = set(re.findall(r'"\$ref": "#/components/([^"]*)"', text))
    components = json.loads(text)["components"]
    assert places <= {f"{kind}/{name}" for kind, names in components.items() for name in names}


@pytest.fixture
def pair(make_node, image_tar, key_file, tmp_path):  # noqa: F811
    a, b = cluster(make_node, 2, secrets__key_file=key_file, **NODE,
                   devices__dirs=Vendor(tmp_path).file.parent)
    a.cli("push", image_tar, IMAGE)
    a.cli("secret", "set", "fields-secret", stdin=b"0123456789abcdef")
    faults.put_job(a, "plain", PLAIN)
    for field, (value, needs) in REGISTERED.items():
        faults.put_job(a, field, {**PLAIN, **needs, field: value})
    return a, b


def document(node, job):
    r = node.http("GET", f"/v1/jobs/{job}")
    return r.json() if r.status == 200 else None


def test_every_field_arrives_and_its_runs_outlive_their_owner(pair):
    a, b = pair
    plain = document(a, "plain")
    for field in REGISTERED:
        here = document(a, field)
        assert field in here and (here[field] != plain.get(field) or field == "image"), here

        def there(field=field, here=here):
            return document(b, field) == here
        there.__doc__ = f"the other node has the job with '{field}' as it was applied"
        wait_for(there)

    fields = set(REGISTERED)
    refused = [r.json()["code"] for n in pair
               if (r := n.http("POST", "/v1/jobs/isolate/runs", PAYLOAD)).status != 202]
    if refused:  # this machine cannot isolate, and both nodes say so
        assert len(refused) == 2 and set(refused) <= {"no_match", "starting"}, refused
        fields.remove("isolate")
    runs = {field: faults.trigger(a, field, PAYLOAD) for field in fields}
    for field, value in SUBMITTED.items():
        once = a.http("POST", "/v1/runs", {**PLAIN, field: value})
        assert once.status == 202, once.body
        runs[field] = once.json()["id"]
    faults.kill_both(a)
    wait_states(b, {"n0": "dead"})
    b.cli("nodes", "activate", "n1")  # as the second of two, it starts no run with a limit
    if pathlib.Path("/proc/sys/net/ipv4/ip_forward").read_text() == "0\n":
        for run in runs.pop("network"), runs.pop("egress"):  # they wait for a node with nat
            wait_for(lambda: b.http("GET", f"/v1/runs/{run}").json().get("epoch") == 2)
            assert (b.run(run)["state"], b.run(run)["limits"]["network"]) == ("queued", "nat")

    def ended():
        """all runs have ended at the other node"""
        return all(r.status == 200 and r.json()["state"] in ENDED
                   for r in (b.http("GET", f"/v1/runs/{run}") for run in runs.values()))
    wait_for(ended, 60)
    records = {field: b.run(run) for field, run in runs.items()}
    assert [r for r in records.values() if r["state"] != "succeeded"] == []
    for field in SUBMITTED:
        assert faults.output(b, runs[field]) == b"words"


def test_a_worker_arrives_and_its_runs_outlive_their_owner(make_node, image_tar):
    a, b = cluster(make_node, 2, **NODE)
    for node in a, b:
        node.cli("push", image_tar, IMAGE)
    faults.put_job(a, "all", {**PLAIN, "profile_key": "/who", "worker": WORKER})
    faults.put_job(a, "echo", {**ECHO, "require": ["node.name=n1"]})
    wait_for(lambda: document(b, "all") and document(b, "echo"))
    assert document(b, "all") == document(a, "all") and document(b, "all")["worker"] == WORKER
    schemas = a.http("GET", "/openapi.json").json()["components"]["schemas"]
    assert set(schemas["JobWorker"]["properties"]) == set(WORKER)

    run = faults.trigger(a, "echo", b'"slow"')
    faults.kill_both(a)
    wait_states(b, {"n0": "dead"})

    def ended():
        """the run has ended under its new owner"""
        now = b.http("GET", f"/v1/runs/{run}").json()
        return now if now.get("epoch") == 2 and now["state"] in ENDED else None
    record = wait_for(ended, 60)
    assert (record["state"], record["start_kind"]) == ("succeeded", "worker"), record
    assert faults.output(b, run) == b'"slow"'
