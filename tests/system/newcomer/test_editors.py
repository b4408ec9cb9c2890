"""What editors and generated clients send, and commands that newcomers guess."""
import json
import re

from conftest import IMAGE, TOP


def test_the_schema_has_the_fields_of_the_api_and_of_apply(shared_node):
    text = shared_node.cli("help", "--job-schema").stdout.decode()
    schema = json.loads(text)
    api = json.loads((TOP / "agent/api/openapi.json").read_text())["components"]["schemas"]
    api = json.loads(json.dumps(api).replace("#/components/schemas/", "#/$defs/"))
    assert schema["properties"] == api["JobDocument"]["properties"] | {
        "code": {"$ref": "#/$defs/JobCode"}}
    assert schema["$defs"] == {name: api[name] for name in re.findall(r'#/\$defs/(\w+)', text)}
    for code, name, pattern in (({"x": 1}, "JobCode", "code has (.*)"),
                                ({"from": IMAGE, "install": {"x": 1}}, "JobInstall", "are: (.*)")):
        p = shared_node.cli("apply", "-f", "-", check=False,
                            stdin=json.dumps({"name": "a", "code": code}).encode())
        known = set(re.findall(r"\w+", re.search(pattern, p.stderr.decode())[1])) - {"and"}
        assert known == set(api[name]["properties"])


def test_a_document_may_name_its_schema(shared_node, image):
    job = {"name": "edited", "image": image}
    shared_node.cli("apply", "-f", "-", stdin=json.dumps(job).encode())
    named = json.dumps({"$schema": "job.schema.json"} | job).encode()
    for more, said in ([], b"unchanged"), (["--dry-run"], b"would stay as it is"):
        assert said in shared_node.cli("apply", "-f", "-", *more, stdin=named).stdout


def test_a_secret_as_a_json_string(shared_node, image):
    bodies = {"text": ("application/json", b'"a\\nb"'), "object": ("application/json", b'{"a":1}'),
              "bytes": ("application/octet-stream", b'"c"')}
    for name, (kind, body) in bodies.items():
        r = shared_node.http("PUT", f"/v1/secrets/{name}", body, {"Content-Type": kind})
        assert r.status == 200
    shared_node.cli("secret", "set", "typed", stdin=b'"d"')
    shared_node.http("PUT", "/v1/jobs/reads", {
        "image": image, "secrets": [*bodies, "typed"], "workdir": "/run/agent/secrets",
        "command": ["cat", *bodies, "typed"]})
    assert shared_node.cli("submit", "--wait", "reads").stdout == b'a\nb{"a":1}"c""d"'


def test_guessed_commands(shared_node):
    for word, meant in ("edit", "apply"), ("new", "apply"), ("jbos", "jobs"), ("tag", None):
        said = shared_node.cli(word, check=False).stderr.decode()
        assert re.findall(r"did you mean 'agent (\w+)'", said) == ([meant] if meant else [])
    assert shared_node.cli("nodes", "ls", "-q").stdout == shared_node.cli("nodes", "-q").stdout
