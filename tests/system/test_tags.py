"""A tag is the cluster's: it names one image on every node, whichever nodes are away."""
import sqlite3
import time

import pytest

import faults
import lab_image
from conftest import wait_until
from lab_image import entry, layer
from members import wait_states

TAG = "team/app:live"
MANIFEST = "/v2/team/app/manifests/live"
SAY = {"image": TAG, "command": ["cat", "/version"]}


def push(node, version, name=TAG):
    return lab_image.push(node, name, [lab_image.base_layer(),
                                       layer(entry("file", "version", version.encode()))])


def served(node, path=MANIFEST):
    """The digest that docker pull would get from the node."""
    return node.http("GET", path).headers["Docker-Content-Digest"]


def row(node, key=TAG):
    rows = node.http("GET", "/v1/table?type=tag&limit=1000").json()["rows"]
    return next((r["value"] for r in rows if r["key"] == key), None)


def all_know(nodes, digest):
    wait_until(f"all rows name {digest}", lambda: all(
        row(n) is not None and row(n).get("digest") == digest for n in nodes))


def runs(node, **fields):
    """What the tag's program says, or the refusal."""
    r = node.http("POST", "/v1/runs", {**SAY, **fields})
    if r.status != 202:
        return r.status, r.json()["detail"]
    record = node.wait_run(r.json()["id"])
    assert record["state"] == "succeeded", record
    return faults.output(node, record["id"]).decode()


def here(node):
    return {"require": [f"node.name={node.settings['node.name']}"]}


def forget(nodes, gone):
    """Stops the node. The others restart, so that they have none of its own rows, as they would not
    half a minute later."""
    for node in [gone, *nodes]:
        node.stop()
    for node in nodes:
        node.settings["gossip.join"] = ",".join(n.settings["gossip.listen"] for n in nodes)
        node.start()


@pytest.fixture
def nodes(make_node):
    """They have run before: a cluster's first minute is spent on finding that all are new."""
    def make(count, **settings):
        made = [make_node(node__name=f"n{i}", gossip__profile="local", **settings)
                for i in range(count)]
        for node in made:
            node.stop()
        for node in made:
            node.settings["gossip.join"] = made[0].settings["gossip.listen"]
            node.start()
        for node in made:
            wait_states(node, {f"n{i}": "alive" for i in range(count)})
        return made
    return make


def test_a_tag_outlives_the_node_it_was_pushed_to(nodes):
    a, *rest = nodes(3, store__replicas=2, cluster__repair_after="1s")
    digest = push(a, "one")
    all_know(rest, digest)
    wait_until("another node has a copy", lambda: digest in [served(n) for n in rest])
    forget(rest, a)
    wait_until("both nodes have a copy", lambda: all(served(n) == digest for n in rest))
    for node in rest:
        assert runs(node, **here(node)) == "one"


def test_an_older_push_never_runs_again(nodes):
    a, b = nodes(2, store__replicas=1)
    push(a, "old")
    assert [runs(a, **here(a)) for _ in range(3)] == ["old"] * 3  # the node remembers the answer
    digest = push(b, "new")
    all_know([a], digest)
    assert runs(a, **here(b)) == "new"
    wait_until("the registry serves the old push no longer", lambda: served(a) is None)
    forget([a], b)
    status, detail = runs(a)
    assert status == 503 and f"names {digest}, which no reachable node holds" in detail
    b.start()
    wait_until("it runs again", lambda: runs(a, **here(a)) == "new")
    wait_until("the fetched image has its tag", lambda: served(a) == digest)


@pytest.mark.parametrize("path", ["/v1/images/team/app?tag=live", "/v1/images/team/app", MANIFEST,
                                  "/v2/team/app/manifests/{digest}"])
def test_a_deletion_at_any_node_holds_for_a_node_that_was_away(nodes, path):
    a, b = nodes(2, store__replicas=1)
    other = push(a, "other", "team/app2:live")
    digest = push(a, "one")
    all_know([b], digest)
    a.stop()
    assert b.http("DELETE", path.format(digest=digest)).status in (200, 202)
    assert b.http("DELETE", path.format(digest=digest)).status in (404, 422)
    a.settings["gossip.join"] = b.settings["gossip.listen"]
    a.start()
    wait_until("the tag goes there, too", lambda: served(a) is None)
    assert [runs(n)[0] for n in (a, b)] == [422] * 2
    assert row(b, "team/app2:live")["digest"] == other
    all_know([a, b], push(b, "again"))
    assert runs(a) == "again"


def test_a_waiting_run_keeps_its_image_when_the_tag_is_deleted(nodes):
    a, b = nodes(2)
    digest = push(a, "one")
    wait_until("the copy has the tag", lambda: served(b) == digest)
    run = b.http("POST", "/v1/runs", {**SAY, **here(a), "delay": "2s"}).json()["id"]
    a.cli("images", "rm", TAG)
    assert b.wait_run(run)["state"] == "succeeded" and faults.output(b, run) == b"one"
    assert served(b) is None


def test_a_job_keeps_its_image_at_the_node_that_has_it(nodes):
    a, b = nodes(2, store__replicas=1)
    all_know([b], push(a, "one"))
    faults.put_job(b, "j", SAY)
    wait_until("the image is pinned",
               lambda: a.http("GET", "/v1/images").json()["images"][0]["kept"])


def test_a_stored_tag_does_not_overrule_a_later_push(nodes):
    """As after an upgrade: the store has a tag, and its node has not heard of the tag's row."""
    a, b = nodes(2, store__replicas=1)
    push(a, "old", "team/app:first")
    a.stop()
    with sqlite3.connect(a.data / "db/images.db") as db:
        db.execute("UPDATE tags SET tag = 'live'")
    digest = push(b, "new")
    b.stop()
    a.start()
    wait_until("it has written its own row", lambda: row(a))
    b.start()
    all_know([a, b], digest)
    assert runs(a) == runs(b) == "new"


def test_a_push_wins_over_one_from_a_clock_that_is_ahead(node):
    push(node, "ahead")
    node.stop()
    with sqlite3.connect(node.data / "db/images.db") as db:
        db.execute("UPDATE tags SET pushed = pushed + 3600e6")
    node.start()
    wait_until("the row has that time", lambda: row(node)["since_us"] > (time.time() + 60) * 1e6)
    digest = push(node, "now")
    assert runs(node) == "now" and row(node)["digest"] == served(node) == digest


def test_deletions_are_forgotten(make_node):
    node = make_node(table__tombstone="1h")
    push(node, "one")
    node.cli("images", "rm", TAG)
    assert list(row(node)) == ["since_us"]
    node.stop()
    with sqlite3.connect(node.data / "db/table.db") as db:
        db.execute("UPDATE row SET clock = clock - (7200000 << 16) WHERE type = 22")
    node.start()
    wait_until("the row has gone", lambda: row(node) is None)


def fill_with_tags(http, repository, manifest):
    """Pushes long tags until that is refused; the refusal and how many were taken."""
    kind = {"Content-Type": manifest.headers["Content-Type"]}
    path = f"/v2/{repository}/manifests/{manifest.headers['Docker-Content-Digest']}?"
    for i in range(0, 50_000, 32):
        r = http("PUT", path + "&".join(f"tag={k:0120}" for k in range(i, i + 32)), manifest.body,
                 kind)
        if r.status != 201:
            break
    return r, i


def test_the_budget_for_tags_is_refused_by_name(node):
    repository = "r" * 130
    push(node, "one", f"{repository}:1")
    manifest = node.http("GET", f"/v2/{repository}/manifests/1")
    r, count = fill_with_tags(node.http, repository, manifest)
    assert r.status == 507 and b"tags has reached its limit of 6 MiB" in r.body and count > 17_000
    digest = push(node, "two", f"{repository}:1")  # a tag still moves
    assert runs(node, image=f"{repository}:1") == "two"
    assert node.http("DELETE", f"/v1/images/{repository}").status == 200
    assert push(node, "two") == digest
