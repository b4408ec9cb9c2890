"""`agent apply` looks for circles of `after` in the jobs as they will be."""
import json


def job(name, after=None, **fields):
    triggers = {"triggers": {"after": [{"job": after}]}} if after else {}
    return {"name": name, "image": "x:1", **triggers, **fields}


def apply(node, documents, *options):
    p = node.cli("apply", "-f", "-", *options, stdin=json.dumps(documents).encode(), check=False)
    return p.returncode, (p.stdout + p.stderr).decode()


def list_revisions(node):
    return {j["name"]: j["revision"] for j in node.http("GET", "/v1/jobs").json()["jobs"]}


def test_a_circle_changes_no_job(node):
    apply(node, [job("stays", "a")])
    tidy = {**job("b"), "triggers": {"after": [{"pipeline": "a"}]}}
    for last in job("b", "a"), job("b", ["absent", "stays"]), tidy:
        for options in ("--dry-run",), ():
            code, said = apply(node, [job("a", "b"), last], *options)
            assert code == 1 and "a cycle; no job was changed" in said
    assert list_revisions(node) == {"stays": 1}


def test_a_chain_can_be_turned_round(node):
    apply(node, [job("a"), job("b", "a"), job("c", "b")])
    turned = [job("a", "b"), job("b", "c"), job("c")]
    code, said = apply(node, turned, "--dry-run")
    assert code == 0 and said.count("would change") == 3 and "name:" not in said
    code, said = apply(node, [job("a", "b", callbacks=[{"url": "none"}]), *turned[1:]])
    assert code == 1 and "callbacks" in said
    assert list_revisions(node) == dict.fromkeys("abc", 1)
    assert apply(node, turned)[0] == 0
    assert list_revisions(node) == dict.fromkeys("abc", 2)
