"""Files as people save them: documents, settings, secrets; and what a node then gets."""
import json
import urllib.parse
import re

import pytest

from conftest import IMAGE
from test_cli import agent, node, text  # noqa: F401 (a fixture)


def test_apply(node, tmp_path):
    f = tmp_path / "jobs.json"
    f.write_text('{"name":"a","image":"x:1"}\n---\n{"name":"b","image":"x:1"}'
                 '[{"name":"c","image":"x:1"}]')
    assert text(agent(node, "apply", "-f", str(f))) == \
        "job/a created\njob/b created\njob/c created\n"
    f.write_text('[{"name":"a","image":"x:2"},{"name":"b","image":"x:1"}]')
    link = tmp_path / "link.json"
    link.symlink_to(f)
    assert text(agent(node, "apply", "-f", str(link))) == \
        "job/a changed (revision 2)\njob/b unchanged\n"
    p = agent(node, "apply", "-f", "-", "-o", "name", input=b'{"name":"d","image":"x:1"}')
    assert text(p) == "job/d\n"
    p = agent(node, "apply", "-f", "-", "-o", "json", input=b'{"name":"d","image":"x:1"}')
    assert json.loads(p.stdout)[0]["name"] == "d"
    assert p.stderr == b""
    node.lacks = ["there is no secret 'k'", "no\x1b node"]
    p = agent(node, "apply", "-f", "-", input=b'{"name":"d","image":"x:1"}')
    assert p.returncode == 0 and text(p) == "job/d unchanged\n"
    assert p.stderr.decode() == "agent: warning: job 'd': there is no secret 'k'\n" \
        "agent: warning: job 'd': no\\x1b node\n"


@pytest.mark.parametrize("document,said", [
    (b'{"name":"a",', "stdin: line 1"),
    (b'{"image":"x:1"}', "\"name\""),
    (b'services: {web: {image: x}}', "a document describes one job"),
    (b'apiVersion: batch/v1\nkind: CronJob\nmetadata: {name: x}', "a document describes one job"),
    (b'', "no document"),
    (b'hello', "stdin: line 1, column 1: expected a job's document"),
    (b'name: a\ncron: */5 * * * *',
     "line 2, column 7: text that begins with '*' must be in quotes"),
    (b'{"name": "a", image: x}', "stdin: line 1, column 15: strings and names need double quotes"),
    (b'{"name":"a","imagee":"x"}', "job 'a': the document has mistakes; imagee: unknown field"),
    (b'{"name":"a","image":"x:1"} trailing', "not 't'"),
])
def test_apply_refuses(node, document, said):
    p = agent(node, "apply", "-f", "-", input=document)
    assert p.returncode == 1 and said in p.stderr.decode(), p


def test_one_bad_document_changes_nothing(node, tmp_path):
    f = tmp_path / "jobs.json"
    f.write_text('[{"name":"a","image":"x:1"},{"name":"b","imagee":"x:1"}]')
    p = agent(node, "apply", "-f", str(f))
    assert p.returncode == 1 and p.stdout == b"" and not node.jobs
    assert f"{f}: job 'b': " in p.stderr.decode() and b"no job was changed" in p.stderr
    g = tmp_path / "more.json"
    g.write_text('{"name":"c","image":"x:1"}\n{"name":"d",\n "image":}')
    p = agent(node, "apply", "-f", str(g))
    assert p.returncode == 1 and b"more.json: line 3, column 10" in p.stderr and not node.jobs


def test_apply_dry_run(node):
    node.jobs["a"] = {"name": "a", "image": "x:1", "revision": 1}
    node.jobs["b"] = {"name": "b", "image": "x:1", "revision": 1}
    documents = b'[{"name":"a","image":"x:1"},{"name":"b","image":"x:2"},' \
                b'{"name":"c","image":"x:1"}]'
    p = agent(node, "apply", "-f", "-", "--dry-run", input=documents)
    assert text(p) == "job/a would stay as it is\njob/b would change\n" \
        '  - image: "x:1"\n  + image: "x:2"\njob/c would be created\n'
    assert not [r for r in node.requests if r[0] == "PUT"]


@pytest.mark.parametrize("saved", [
    b'\xef\xbb\xbf{"name":"a","image":"x:1"}',
    '{"name":"a","image":"x:1"}'.encode("utf-16"),
    '\ufeff{"name":"a","image":"x:1"}'.encode("utf-16-be"),
    b'// a job\n{"name":"a", # its name\n "image":"x:1", /* and\n image */ }\n',
    b'{\r\n"name":"a",\r\n"image":"x:1",\r\n}\r\n',
    b'\t{\r"im\\u0061ge" : "x\\u003a1",\r\t"name": "a"}',
])
def test_documents_as_people_save_them(node, saved):
    agent(node, "apply", "-f", "-", input=saved, check=True)
    assert json.loads([r for r in node.requests if r[0] == "PUT"][0][3]) == \
        {"name": "a", "image": "x:1"}


def test_yaml(node, tmp_path):
    f = tmp_path / "job.yaml"
    f.write_text("""# a job
name: report
image: &image team/report:1
command: [report, --daily, yes]
triggers:
  schedules:
    - cron: "0 3 * * *"
      jitter: 5 min
---
- {name: other, image: team/report:2}
""")
    assert text(agent(node, "apply", "-f", str(f))) == "job/report created\njob/other created\n"
    assert json.loads([r for r in node.requests if r[0] == "PUT"][0][3]) == {
        "name": "report", "image": "team/report:1", "command": ["report", "--daily", "yes"],
        "triggers": {"schedules": [{"cron": "0 3 * * *", "jitter": "5m"}]}}
    agent(node, "apply", "-f", "-", input="name: ü\nimage: x:1".encode("utf-16"), check=True)
    assert "ü" in node.jobs
    f.write_text('{name: flow, image: "x:1"}')  # no JSON, but the file's name says what it is
    agent(node, "apply", "-f", str(f), check=True)
    assert node.jobs["flow"]["image"] == "x:1"


def test_older_nodes_get_their_words(node):
    document = {"name": "a", "image": "x:1", "timeout": "5 min", "env": {"T": "5 min"},
                "triggers": {"schedules": [{"cron": "@every 1 hour", "jitter": "1 w"}]}}
    agent(node, "apply", "-f", "-", input=json.dumps(document).encode(), check=True)
    document.update(timeout="5m", triggers={"schedules": [{"cron": "@every 1h", "jitter": "7d"}]})
    assert json.loads([r for r in node.requests if r[0] == "PUT"][0][3]) == document
    agent(node, "submit", "x:1", "-t", "5 min", "--retries", "1", "--retry-delay",
          "10 s", check=True)
    sent = json.loads(node.requests[-1][3])
    assert sent["timeout"] == "5m" and sent["retries"] == {"max": 1, "delay": "10s"}


@pytest.mark.parametrize("saved", [b"\xef\xbb\xbfhunter2\n", "hunter2\n".encode("utf-16"),
                                   b"hunter2\n"])
def test_secrets_and_tokens_as_people_save_them(node, tmp_path, saved):
    agent(node, "secret", "set", "s", input=saved)
    assert node.requests[-1][:2] == ("PUT", "/v1/secrets/s") and node.requests[-1][3] == b"hunter2"
    token = re.search(rb"agt_\S+", agent(None, "token", "new", "--name", "a", "--scope", "read")
                      .stdout)[0]
    (tmp_path / "token").write_bytes(saved.replace(b"hunter2", token))
    if b"\0" not in saved:
        agent(node, "runs", "--token-file", str(tmp_path / "token"), check=True)
        assert node.requests[-1][2]["authorization"] == f"Bearer {token.decode()}"


def test_agent_conf_as_people_save_it(tmp_path):
    conf = tmp_path / "agent.conf"
    conf.write_bytes(b'\xef\xbb\xbf[node]\r\nlabels = zone=a, "disk=ssd"   # rack 7\r\n'
                     b'[mqtt]\r\nusername = bob #1\r\n')
    p = agent(None, "config", "check", str(conf))
    assert p.returncode == 0 and text(p) == f"{conf}: ok\n"
    assert p.stderr.decode().startswith(f"agent: warning: {conf}:4: mqtt.username: the '#'")
    conf.write_bytes("[node]\n".encode("utf-16"))
    p = agent(None, "config", "check", str(conf))
    assert p.returncode == 1 and b"the file is UTF-16" in p.stderr


def test_a_tokens_file_as_people_save_it(make_node, tmp_path):
    made = json.loads(agent(None, "token", "new", "--name", "a", "--scope", "read", "-o", "json")
                      .stdout)
    tokens = tmp_path / "tokens"
    tokens.write_bytes(f"\ufeff{made['line']}\r\n".encode())
    tokens.chmod(0o644)
    closed = make_node(auth__tokens_file=tokens)
    closed.cli("runs", env={"AGENT_TOKEN": made["token"]})
    assert closed.http("GET", "/v1/runs").status == 401


def test_a_path_with_blanks_and_letters_in_two_parts(node, tmp_path):
    """macOS writes an umlaut as a letter and a mark (NFD); the job gets the same bytes."""
    f = tmp_path / "my jo\u0308bs (1).json"
    f.write_bytes('{"name": "a", "image": "x:1", "env": {"A": "o\u0308"}}'.encode())
    agent(node, "apply", "-f", str(f), check=True)
    assert node.jobs["a"]["env"] == {"A": "o\u0308"}


def test_values_as_other_tools_take_them(make_node):
    real = make_node()

    def apply(**fields):
        document = json.dumps({"name": "a", "image": "x:1", **fields}).encode()
        return real.cli("apply", "-f", "-", "-o", "json", stdin=document, check=False)
    for written, kept in (("512Mi", "512MiB"), ("512M", "512MiB"), ("0.5g", "512MiB"),
                          ("512 MB", "512000000"), ("512mb", "512000000"),
                          ("512MiB", "512MiB"), (268435456, "268435456")):
        assert str(json.loads(apply(memory=written).stdout)[0]["memory"]) == kept
    for field, value, said in (("memory", "1,5GB", 'such as "512MiB"'),
                               ("command", "a b", "must be an array of strings"),
                               ("cpus", "0,5", "must be a number")):
        p = apply(**{field: value})
        assert p.returncode == 1 and said in p.stderr.decode(), p


def test_variables_and_cpus_as_compose_and_kubernetes_have_them(shared_node, image):
    yaml = f"""name: spelt\nimage: {image}\ncommand: [env]\ncpus: 500m
env: {{A: 1.10, B: 010, C: True, D: 0x1F, E: 123456789012345678901234567890, F: 8080}}
priority: 010
triggers: {{schedules: [{{name: s, cron: "30\u00a02 *\u202f* *\u00a0"}}]}}
trigger_options: {{schedule/s: {{env: {{G: 2.50}}, cpus: "1.5"}}}}"""
    applied = shared_node.cli("apply", "-f", "-", "-o", "json", stdin=yaml.encode())
    (job,) = json.loads(applied.stdout)
    assert job["env"] == {"A": "1.10", "B": "010", "C": "True", "D": "0x1F", "F": "8080",
                          "E": "123456789012345678901234567890"}
    assert (job["cpus"], job["priority"]) == (0.5, 10)
    assert job["trigger_options"] == {"schedule/s": {"env": {"G": "2.50"}, "cpus": 1.5}}
    assert job["triggers"]["schedules"][0]["cron"].split(" ")[:5] == ["30", "2", "*", "*", "*"]
    assert job["triggers"]["schedules"][0]["cron"].isascii()

    def put(more):
        return shared_node.http("PUT", "/v1/jobs/spelt", f'{{"image": "{image}", {more}}}',
                                {"Content-Type": "application/json"})
    job = put("""
        "command": ["env"], "env": {"A": 1.10, "B": false, "C": -3}, "cpus": "1.5",
        "triggers": {"hooks": [{"name": "h", "verify": "none"}]},
        "trigger_options": {"hook/h": {"env": {"N": 4}, "cpus": "250m"}}""").json()
    assert (job["env"], job["cpus"]) == ({"A": "1.10", "B": "false", "C": "-3"}, 1.5)
    assert job["trigger_options"] == {"hook/h": {"env": {"N": "4"}, "cpus": 0.25}}
    for bad in "m", "1.5m", "-1", "1.", "", "1e3", "0.0001", "2000":
        assert put(f'"cpus": "{bad}"').status == 422, bad

    spec = urllib.parse.quote('{"cpus":"250m","env":{"V":3.10}}')
    by_api = shared_node.http("POST", f"/v1/jobs/spelt/runs?spec={spec}").json()["id"]
    for run in by_api, shared_node.submit("spelt", "--cpus", "250m"):
        assert shared_node.wait_run(run)["limits"]["cpus"] == 0.25
    assert b"V=3.10\n" in shared_node.cli("output", by_api).stdout
    shared_node.cli("jobs", "rm", "spelt")


def test_older_nodes_get_variables_as_strings(node):
    agent(node, "apply", "-f", "-", check=True,
          input=b'{"name": "a", "image": "x:1", "env": {"A": 1.10, "B": true}, "cpus": "500m"}')
    (sent,) = (json.loads(r[3]) for r in node.requests if r[0] == "PUT")
    assert (sent["env"], sent["cpus"]) == ({"A": "1.10", "B": "true"}, 0.5)


def test_a_job_goes_out_as_yaml_and_comes_back_as_it_was(node_with_image):
    yaml = pytest.importorskip("yaml", reason="PyYAML (python3-yaml) is the reader of YAML 1.1")
    real = node_with_image()
    document = {"name": "a", "image": IMAGE, "command": ["sh", "-c", "echo a: b\nexit 3\n"],
                "env": {"ON": "on", "MODE": "0755", "AT": "12:30", "EMPTY": "", "WHO": "Zoë #1"},
                "retries": {"max": 0}, "triggers": {"schedules": [{"cron": "0 3 29 2 *"}]}}
    agent(real, "apply", "-f", "-", input=json.dumps(document).encode(), check=True)
    assert text(agent(real, "status")).count("job_failed") == 0
    assert agent(real, "submit", "a", "--wait").returncode == 3
    for command in ("inspect", "a"), ("inspect", "last"), ("runs",), ("jobs",), ("version",):
        assert yaml.safe_load(agent(real, *command, "-o", "yaml").stdout) == \
            json.loads(agent(real, *command, "-o", "json").stdout), command
    saved = agent(real, "inspect", "a", "-o", "yaml").stdout
    assert text(agent(real, "apply", "-f", "-", input=saved)) == "job/a unchanged\n"
    edited = saved.replace(b"0 3 29", b"0 4 29")
    assert text(agent(real, "apply", "-f", "-", "--dry-run", input=edited)) == \
        'job/a would change\n  - triggers.schedules[0].cron: "0 3 29 2 *"\n' \
        '  + triggers.schedules[0].cron: "0 4 29 2 *"\n'
    status = json.loads(agent(real, "status", "-o", "json").stdout)
    assert status["jobs"][0]["last_run"] <= status["failures"][0]["created_at"]
    assert re.search(r"needs? a look\njob_failed +a failed with exit 3: agent inspect "
                     + status["failures"][0]["id"], text(agent(real, "status")))


def test_events_as_yaml_are_a_document_each(node):
    event = "time: t\ntype: agent.run.queued\n"
    assert text(agent(node, "events", "-n", "2", "-o", "yaml")) == f"{event}---\n{event}"
