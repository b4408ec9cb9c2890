"""A body with a Content-Encoding is refused where the node reads it, and reaches the job as it came
where the node does not."""
import gzip
from typing import Any

import pytest
from conftest import Node
from faults import output
from iron_api import PROJECT
from test_triggers import ended_runs, put, runs_of

BODY = gzip.compress(b'{"c": "acme"}')
GZIP = {"Content-Type": "application/json", "Content-Encoding": "gzip"}
EVENT = {**GZIP, "ce-specversion": "1.0", "ce-source": "s", "ce-id": "1"}


@pytest.fixture
def node(shared_node: Node, image: str) -> Node:
    return shared_node


def put_job(node: Node, job: str, when: str = "", options: Any = None, **fields: Any) -> None:
    condition = {"when": when} if when else {}
    put(node, job, "cat", **fields,
        triggers={"hooks": [{"name": n, "verify": "none", **condition} for n in ("h", "url")],
                  "events": [{"type": job, **condition}]},
        trigger_options={"hook/url": {"format": "function_url", "reply": "id"}, **(options or {})})


def test_what_the_node_reads_is_refused(node: Node) -> None:
    put_job(node, "plain")
    put_job(node, "keyed", profile_key="/c", concurrency_per_key=1)
    put_job(node, "judged", "payload.c == 'acme'")
    put_job(node, "known", options={"hook/h": {"id_from": "/c"}})
    for method, path, headers in [
        ("POST", "/v1/jobs/plain/batches", {**GZIP, "Content-Type": "text/plain"}),
        ("POST", "/v1/events", {**GZIP, "Content-Type": "application/cloudevents+json"}),
        ("POST", "/v1/runs", GZIP),
        ("PUT", "/v1/jobs/plain", GZIP),
        ("PUT", "/v1/secrets/packed", GZIP),
        ("POST", f"/2/projects/{PROJECT}/tasks", {**GZIP, "Authorization": "OAuth any"}),
        ("POST", "/v1/jobs/keyed/runs", GZIP),
        ("POST", "/2015-03-31/functions/keyed/invocations", GZIP),
        ("POST", "/v1/triggers/fire/keyed/h", GZIP),
        ("POST", "/v1/hooks/known/h", GZIP),
        *(("POST", f"/v1/hooks/{job}/{hook}", GZIP)
          for job in ("keyed", "judged") for hook in ("h", "url")),
        *(("POST", "/v1/events", {**EVENT, "ce-type": job}) for job in ("keyed", "judged")),
    ]:
        r = node.http(method, path, BODY, headers)
        assert r.status == 415 and b"Content-Encoding" in r.body, (path, r.status, r.body)
    assert [runs_of(node, job) for job in ("plain", "keyed", "judged", "known")] == [[]] * 4
    for name in "Identity", "UTF-8":
        plain = {"Content-Type": "text/plain", "Content-Encoding": name}
        assert node.http("POST", "/v1/jobs/plain/batches", b"1\n", plain).status == 202


def test_what_only_passes_reaches_the_job(node: Node) -> None:
    put_job(node, "passes", "payload.c or true", profile_key="/c")
    for path, headers in [("/v1/jobs/passes/runs", GZIP), ("/v1/hooks/passes/h", GZIP),
                          ("/v1/events", {**EVENT, "ce-type": "passes"})]:
        assert node.http("POST", path, BODY, headers).status == 202, path
    assert [output(node, r["id"]) for r in ended_runs(node, "passes", 3)] == [BODY] * 3
    assert node.http("POST", "/v1/hooks/passes/url", BODY, GZIP).status == 202
