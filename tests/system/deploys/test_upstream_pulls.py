"""`agent apply` waits for a tag that has moved upstream, and the node forgets no failure."""
import contextlib
import json

import pytest

import members
from conftest import Node, wait_until
from deploying import Apply, Upstream, apply, job, list_problems, run


@pytest.fixture(scope="module")
def site(nothing_left):
    with contextlib.closing(Upstream()) as upstream, \
            contextlib.closing(Node(registry__upstreams=upstream.setting).start()) as node:
        yield node, upstream


@pytest.fixture(params=["image", "code"])
def deployed(site, request, tmp_path):
    """(node, upstream, the tag, the document) of a job that has run the tag's image "one"."""
    node, upstream = site
    tag = f"{request.node.originalname[-20:].strip('_')}-{request.param}:prod"
    (tmp_path / "main").write_text("")
    source = {"image": f"up/{tag}"} if request.param == "image" else \
        {"code": {"from": f"up/{tag}", "dir": str(tmp_path)}}
    upstream.publish(tag, "one")
    assert apply(node, job("j", **source))[0] == 0 and run(node, "j") == "one"
    yield node, upstream, tag, job("j", **source)
    upstream.refuses = lambda method, path: False


def test_apply_waits_with_progress(deployed):
    node, upstream, tag, document = deployed
    upstream.publish(tag, "two " + tag)
    upstream.asked.clear()
    with upstream.hold("/blobs/"):
        applying = Apply(node, [document, {**document, "name": "k"}])
        line = next(line for line in applying.process.stderr if " B of " in line)
        assert line.startswith(f"agent: pulling the newer up/{tag}: 0 B of ")
        assert run(node, "j") == "one" and applying.process.poll() is None
    code, _, err = applying.end()
    assert code == 0 and "warning" not in err
    assert run(node, "j") == "two " + tag
    by_tag = "/v2/" + tag.replace(":", "/manifests/")
    assert [method for method, path, _ in upstream.asked if path == by_tag] == ["HEAD"]


def test_a_pull_that_fails(deployed):
    node, upstream, tag, document = deployed
    before = node.http("GET", "/v1/jobs/j").json()
    upstream.publish(tag, "two")
    upstream.refuses = lambda method, path: method == "GET"
    code, out, err = apply(node, {**document, "priority": 1})
    assert (code, out) == (1, "") and "could not be pulled" in err and "429" in err, err
    assert node.http("GET", "/v1/jobs/j").json() == before
    assert [p["part"] for p in list_problems(node, "image_outdated")] == [f"up/{tag}"]
    upstream.refuses = lambda method, path: False
    assert apply(node, document)[0] == 0 and run(node, "j") == "two"
    assert not list_problems(node, "image_outdated")


def test_a_registry_that_refuses(deployed):
    node, upstream, tag, document = deployed
    upstream.publish(tag, "two")
    upstream.refuses = lambda method, path: True
    code, _, err = apply(node, document)
    assert code == 0 and err.count("since its upstream failed") == 1, err
    assert run(node, "j") == "one"
    assert f"up/{tag}" in node.cli("status", check=False).stdout.decode()
    if "code" in document:
        assert node.cli("images", "rm", f"up/{tag}") and not list_problems(node, "image_outdated")
        return
    upstream.refuses = lambda method, path: False
    wait_until("the node has tried again", lambda: not list_problems(node, "image_outdated"))
    assert run(node, "j") == "two"


def test_a_tag_that_moves_during_the_pull(site):
    node, upstream = site
    upstream.publish("twice:1", "one")
    assert apply(node, job("j", image="up/twice:1"))[0] == 0 and run(node, "j") == "one"
    upstream.publish("twice:1", "second")
    with upstream.hold("/blobs/") as is_pulling:
        node.http("PUT", "/v1/jobs/j", job("j", image="up/twice:1"))
        assert is_pulling.wait(20)
        upstream.publish("twice:1", "third")
        applying = Apply(node, job("j", image="up/twice:1"))
        assert "pulling" in applying.process.stderr.readline()
    assert applying.end()[0] == 0 and run(node, "j") == "third"


def test_push_from_waits_and_fails_too(site, tmp_path):
    node, upstream = site

    def push():
        return node.cli("push", tmp_path, "made:1", "--from", "up/base:1", check=False)
    (tmp_path / "main").write_text("")
    upstream.publish("base:1", "one")
    assert push().returncode == 0
    upstream.publish("base:1", "newer base")
    upstream.refuses = lambda method, path: True
    assert b"warning: base image 'up/base:1'" in push().stderr
    upstream.refuses = lambda method, path: method == "GET"
    assert push().returncode == 1
    upstream.refuses = lambda method, path: False
    assert push().returncode == 0
    assert node.cli("submit", "--wait", "made:1", "--", "cat", "/word").stdout == b"newer base"


def test_the_api_names_the_outcome(site):
    node, upstream = site

    def refresh(**fields):
        answer = node.http("POST", "/v1/jobs/j/refresh", job("j", image="up/api:1", **fields))
        return answer.status, json.loads(answer.body.splitlines()[-1]).get("state")
    upstream.publish("api:1", "one")
    assert apply(node, job("j", image="up/api:1"))[0] == 0 and run(node, "j") == "one"
    upstream.publish("api:1", "two")
    assert refresh(memroy=1) == (422, None) and run(node, "j") == "one"
    assert refresh() == (200, "current") and run(node, "j") == "two"


def test_every_node_has_the_tag_when_apply_ends(make_node, site):
    _, upstream = site
    a, b = members.cluster(make_node, 2, registry__upstreams=upstream.setting)
    for word in "first", "second", "third":
        upstream.publish("all:1", word)
        assert apply(a, job("j", image="up/all:1"))[0] == 0 and run(b, "j") == word


def test_a_node_that_stops_fails_the_apply(make_node, site):
    _, upstream = site
    node = make_node(registry__upstreams=upstream.setting)
    upstream.publish("stop:1", "one")
    assert apply(node, job("j", image="up/stop:1"))[0] == 0 and run(node, "j") == "one"
    upstream.publish("stop:1", "never")
    with upstream.hold("/blobs/") as is_pulling:
        applying = Apply(node, job("j", image="up/stop:1"))
        assert is_pulling.wait(20) and node.stop() == 0
        assert applying.end()[:2] == (1, "")


def test_a_restart_does_not_end_the_tries(make_node):
    with contextlib.closing(Upstream()) as upstream:
        node = make_node(registry__upstreams=upstream.setting)
        upstream.publish("app:1", "one")
        assert apply(node, job("j", image="up/app:1"))[0] == 0 and run(node, "j") == "one"
        upstream.publish("app:1", "two")
        upstream.refuses = lambda method, path: True
        assert apply(node, job("j", image="up/app:1"))[0] == 0
        node.stop()
        upstream.refuses = lambda method, path: False
        node.start()
        wait_until("the new image runs", lambda: run(node, "j") == "two", 5, every=0.2)
        wait_until("the record goes",
                   lambda: b"refresh:" not in node.http("GET", "/v1/table?type=decision").body)
