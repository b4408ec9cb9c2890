"""Of two applies that overlap, the one that began later wins."""
import contextlib
import time

import pytest

import members
from conftest import Node
from deploying import Apply, Upstream, apply, job, run

OVERTAKEN = "a newer apply or change of the job has overtaken this one"
PRUNE = "--prune", "-l", "app=x"
# A node infers an apply's start from the age in a request, so that start is late by the request's
# time in transit. The newer change begins this much later, which is more than any such time.
HEAD_START_S = 1


@pytest.fixture(scope="module")
def site(nothing_left):
    """Three nodes that have the tags a, b and c, so an apply of one asks the upstream first."""
    with contextlib.ExitStack() as stack:
        def make_node(**settings):
            return stack.enter_context(contextlib.closing(Node(**settings))).start()
        upstream = stack.enter_context(contextlib.closing(Upstream()))
        nodes = members.cluster(make_node, 3, registry__upstreams=upstream.setting)
        for tag in "abc":
            upstream.publish(f"app:{tag}", tag)
            assert apply(nodes[0], version("first", tag))[0] == 0 and run(nodes[0], "first") == tag
        assert nodes[0].http("DELETE", "/v1/jobs/first").status == 204
        yield nodes, upstream


def version(name, tag, **fields):
    return job(name, image=f"up/app:{tag}", **fields)


def overtake(site, documents, newer, *options):
    """Calls `newer` while an apply of the documents, which name the tag b, is held."""
    nodes, upstream = site
    with upstream.hold("/manifests/b") as has_begun:
        older = Apply(nodes[0], documents, *options)
        assert has_begun.wait(20)
        time.sleep(HEAD_START_S)
        newer(nodes[1])
    return older.end()


def read_tag(site, name):
    return site[0][2].http("GET", f"/v1/jobs/{name}").json().get("image", ":").partition(":")[2]


@pytest.mark.parametrize("name, before, newer, after", [
    ("changed", "a", lambda node: apply(node, version("changed", "c")), "c"),
    ("created", None, lambda node: apply(node, version("created", "c")), "c"),
    ("reverted", "a", lambda node: apply(node, version("reverted", "a")), "a"),
    ("deleted", "a", lambda node: node.cli("jobs", "rm", "deleted"), ""),
    ("put", "a", lambda node: node.http("PUT", "/v1/jobs/put", version("put", "c")), "c")])
def test_the_older_apply_fails(site, name, before, newer, after):
    assert before is None or apply(site[0][2], version(name, before))[0] == 0
    code, out, err = overtake(site, version(name, "b"), newer)
    assert (code, out) == (1, "") and OVERTAKEN in err, err
    assert read_tag(site, name) == after
    assert apply(site[0][0], version(name, "b"))[::2] == (0, "") and read_tag(site, name) == "b"


def test_the_same_document_is_no_conflict(site):
    code, _, err = overtake(site, [version("same", "c"), version("own", "b")],
                            lambda node: apply(node, version("same", "c")))
    assert (code, err) == (0, "")


@pytest.mark.parametrize("word, status", [("older", 0), ("newer", 1)])
def test_installs_of_the_same_files_are_no_conflict(site, tmp_path, word, status):
    def coded(word):
        (tmp_path / "word").write_text(word)
        install = {"command": "cat /proc/sys/kernel/random/uuid >/made", "network": "none"}
        return job(f"code{status}",
                   code={"from": "up/app:a", "dir": str(tmp_path), "install": install})

    def newer(node):
        assert apply(node, coded(word), "--reinstall")[0] == 0
    code, _, err = overtake(site, [coded("older"), version("own", "b")], newer, "--reinstall")
    assert code == status and (OVERTAKEN in err) == bool(status), err


def test_the_older_apply_prunes_nothing_of_the_newer(site):
    kept = version("kept", "a", labels={"app": "x"})
    apply(site[0][0], kept)
    code, _, err = overtake(site, version("other", "b", labels={"app": "x"}),
                            lambda node: apply(node, kept), *PRUNE)
    assert code == 1 and "stopped at job 'kept'" in err and read_tag(site, "kept") == "a"


def test_the_newer_apply_wins_if_it_ends_last(site):
    nodes, upstream = site
    apply(nodes[0], version("race", "a"))
    with upstream.hold("/manifests/c") as newer_has_begun:
        with upstream.hold("/manifests/b") as older_has_begun:
            older = Apply(nodes[0], version("race", "b"))
            assert older_has_begun.wait(20)
            time.sleep(HEAD_START_S)
            newer = Apply(nodes[1], version("race", "c"))
            assert newer_has_begun.wait(20)
        assert older.end()[0] == 0
    code, _, err = newer.end()
    assert code == 0 and "also changed while this apply ran" in err
    assert read_tag(site, "race") == "c"


@pytest.mark.parametrize("method", ["PUT", "DELETE"])
def test_a_restart_keeps_the_order(make_node, method):
    node = make_node()
    began = time.monotonic() - HEAD_START_S
    for step in ("PUT", method):
        body = version("j", "new") if step == "PUT" else None
        assert node.http(step, "/v1/jobs/j", body).status // 100 == 2
    node.stop()
    node.start()
    age = {"Agent-Deploy-Age": str(int((time.monotonic() - began) * 1000))}
    answer = node.http("PUT", "/v1/jobs/j", version("j", "old"), age)
    assert answer.status == 412 and OVERTAKEN in answer.json()["detail"]
    answer = node.http("PUT", "/v1/jobs/j", version("j", "old"), {"Agent-Deploy-Age": "0"})
    assert answer.status // 100 == 2


@pytest.mark.parametrize("age", ["soon", "-1", "4294967296"])
def test_a_bad_age(site, age):
    answer = site[0][0].http("PUT", "/v1/jobs/bad", version("bad", "a"), {"Agent-Deploy-Age": age})
    assert answer.status == 400 and "Agent-Deploy-Age" in answer.json()["detail"]
