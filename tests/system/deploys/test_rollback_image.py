"""A rollback brings back the image that ran, also after its tag has moved."""
import contextlib

import pytest

import members
from conftest import IMAGE, Node, wait_until
from deploying import Upstream, apply, job, run


@pytest.fixture(scope="module")
def site(nothing_left, image_tar):
    with contextlib.ExitStack() as stack:
        def make_node(**settings):
            return stack.enter_context(contextlib.closing(Node(**settings))).start()
        upstream = stack.enter_context(contextlib.closing(Upstream()))
        nodes = members.cluster(make_node, 2, registry__upstreams=upstream.setting)
        nodes[0].cli("push", image_tar)
        yield nodes, upstream


class App:
    """A job on NAME:latest. It is deployed at one node, and rolled back at the other."""

    def __init__(self, nodes, name, folder):
        (self.node, self.other), self.name, self.folder = nodes, name, folder

    def push(self, word):
        (self.folder / "word").write_text(word)
        self.node.cli("push", self.folder, f"{self.name}:latest", "--from", IMAGE)

        def read_tags(node):
            return {(i["repository"], i["digest"])
                    for i in node.http("GET", "/v1/images").json()["images"] if i["tag"]}
        wait_until("both know the tag", lambda: read_tags(self.node) == read_tags(self.other))

    def apply(self, *options, **fields):
        document = {"name": self.name, "image": f"{self.name}:latest", "command": ["cat", "word"]}
        code, out, err = apply(self.node, {**document, **fields}, *options)
        assert code == 0, err
        return out

    def roll_back(self, *options):
        self.other.cli("rollback", self.name, *options)
        return run(self.other, self.name)


@pytest.fixture
def app(site, request, tmp_path):
    made = App(site[0], request.node.name[5:40].replace("_", "-").strip("-"), tmp_path)
    made.push("good")
    made.apply()
    return made


def test_a_revision_that_never_ran(app):
    app.push("bad")
    app.apply(env={"V": "2"})
    assert [app.roll_back(), app.roll_back(), app.roll_back("1")] == ["good", "bad", "good"]
    app.push("mended")
    app.apply()
    assert run(app.node, app.name) == "mended"


def test_only_the_image_changed(app):
    assert "unchanged" in app.apply() and "would stay" in app.apply("--dry-run")
    app.push("bad")
    assert "would change" in app.apply("--dry-run") and "changed (revision 2)" in app.apply()
    assert app.roll_back() == "good"


@pytest.mark.parametrize("choice, word", [("1", "good"), ("--force", "new")])
def test_a_run_between_push_and_apply(site, tmp_path, choice, word):
    """The push and the apply may be one deploy, or two."""
    app = App(site[0], f"between-{word}", tmp_path)
    app.push("good")
    app.apply()
    app.push("new")
    assert run(app.node, app.name) == "new"
    app.apply(env={"V": "2"})
    p = app.other.cli("rollback", app.name, check=False)
    assert p.returncode == 1 and f"'agent rollback {app.name} {choice}'".encode() in p.stderr
    assert app.roll_back(choice) == word
    assert not app.other.http("GET", f"/v1/jobs/{app.name}").json()["env"]


def test_a_push_without_an_apply(app):
    app.push("better")
    assert run(app.node, app.name) == "better"
    app.push("bad")
    app.apply(env={"V": "2"})
    assert app.roll_back() == "better"


def test_a_tag_that_stayed_is_followed(app):
    app.apply(env={"V": "2"})
    assert app.roll_back() == "good"
    app.push("next")
    assert run(app.other, app.name) == "next"


def test_an_image_that_nobody_recorded(site, tmp_path):
    app = App(site[0], "unknown", tmp_path)
    app.apply()
    app.push("good")
    assert "unchanged" in app.apply()
    app.push("bad")
    app.apply()
    p = app.other.cli("rollback", "unknown", check=False)
    assert p.returncode == 1 and b"was set after revision 1" in p.stderr
    assert app.roll_back("--force") == "bad"


def test_a_tag_of_an_upstream(site):
    (node, other), upstream = site
    for word in ("good", "bad"):
        upstream.publish("app:latest", word)
        assert apply(node, job("up", image="up/app:latest"))[0] == 0 and run(node, "up") == word
    other.cli("rollback", "up")
    assert run(other, "up") == "good"


def test_a_push_since_the_current_revision(app):
    app.push("bad")
    assert run(app.node, app.name) == "bad"
    assert b"keeps this image until its next apply" in app.other.cli("rollback", app.name).stdout
    assert run(app.other, app.name) == "good"


def test_a_push_since_the_second_revision(app):
    app.push("better")
    app.apply()
    app.push("bad")
    p = app.other.cli("rollback", app.name, check=False)
    assert p.returncode == 1 and f"'agent rollback {app.name} 2' undoes".encode() in p.stderr
    assert app.roll_back("2") == "better"


def test_each_push_ran_before_the_apply(app):
    for word in ("better", "bad"):
        app.push(word)
        assert run(app.node, app.name) == word
    app.apply()
    assert app.roll_back() == "better"


def test_a_push_that_was_undone_before_the_apply(app):
    for word in ("bad", "good"):
        app.push(word)
        assert run(app.node, app.name) == word
    app.apply(env={"V": "2"})
    assert app.roll_back() == "good"
