"""Images are kept on store.replicas nodes, whichever machines come and go."""
import contextlib
import shutil

import pytest

import faults
import lab_image
from cluster import Cluster
from conftest import wait_until
from lab_image import entry, layer


def push(node, name, version, **more):
    return lab_image.push(node, name, [lab_image.base_layer(),
                                       layer(entry("file", "version", version.encode()))], **more)


def holds(node, repository, digest):
    return node.http("GET", f"/v2/{repository}/manifests/{digest}").status == 200


def lacking(node):
    """Images that lack replicas, by what the nodes tell each other."""
    rows = node.http("GET", "/v1/table?type=runs").json()["rows"]
    live = [m["name"] for m in node.http("GET", "/v1/members").json()["members"]
            if m["state"] == "alive"]
    return sum(r["value"].get("lacking", [0, 0])[1] for r in rows
               if r["key"] == "" and r["owner"] in live)


@pytest.fixture
def bare_cluster():
    with contextlib.ExitStack() as made:
        yield lambda *names, **settings: made.enter_context(
            contextlib.closing(Cluster(names, **settings)))


def test_jobs_start_after_every_first_node_was_replaced(bare_cluster):
    settings = {"cluster__repair_after": "1s"}
    c = bare_cluster("old0", "old1", **settings)
    first = c["old1"]  # after the death of old0, the other node would wait as the second half
    pinned = push(first, "app:live", "pinned")
    foreign = push(first, "multi:", "foreign", document={"architecture": "s390x"})
    platforms = [({"os": "linux", "architecture": "s390x"}, foreign)]
    native = push(first, "multi:", "native")
    images = [("app", pinned), ("app", push(first, "app:live", "tagged")),
              ("multi", foreign), ("multi", native),
              ("multi", lab_image.push_index(first, "multi:foreign", platforms)),
              ("multi", lab_image.push_index(first, "multi:both", platforms + [
                  ({"os": "linux", "architecture": a}, native) for a in ("amd64", "arm64")]))]
    unnamed = push(first, "app:", "unnamed")
    jobs = {"pinned": f"app@{pinned}", "tagged": "app:live", "native": "multi:both"}
    for name, image in jobs.items():
        faults.put_job(first, name, {"image": image, "command": ["cat", "/version"]})

    def replicated():
        wait_until("both nodes hold every image", lambda: all(
            holds(node, *image) for node in c for image in images), 40, 0.1)
    replicated()
    assert not holds(c["old0"], "app", unnamed)
    faults.kill_launcher(first)
    c.nodes.pop("old1").close()
    c.add("new0", **settings)
    replicated()
    c.add("new1", **settings)
    c.whole()
    c["new0"].cli("leave", "old0", "--wait")
    c.nodes.pop("old0").close()
    assert all(holds(node, *image) for node in c for image in images)
    third = c.add("third", **settings)
    c.knows("native")
    for node in c:
        for name in jobs:
            wait_until(f"{name} starts", lambda: name.encode() == node.cli(
                "submit", name, "--wait", check=False).stdout)
    wait_until("no image lacks a replica", lambda: lacking(third) == 0)


def push_replicated_images(c):
    c.whole()
    images = [("app", push(c["a"], f"app:{i}", str(i))) for i in range(12)]
    await_two_copies(c, images)
    return images


def await_two_copies(c, images):
    wait_until("two live nodes hold each image", lambda: all(
        sum(holds(node, *image) for node in c) >= 2 for image in images), 40, 0.2)


def stop_for_good(c, name):
    assert c[name].stop() == 0
    c.nodes.pop(name).close()


def test_images_outlast_machines_that_stop_without_a_leave(bare_cluster):
    c = bare_cluster("a", "b", "c", base={})
    images = push_replicated_images(c)
    for name in "abc":
        c.add(f"new-{name}")
        stop_for_good(c, name)
        await_two_copies(c, images)


def test_nodes_leave_while_another_is_missing(bare_cluster):
    c = bare_cluster("a", "b", "c", "d", base={})
    images = push_replicated_images(c)
    stop_for_good(c, "d")
    for name in "ab":
        c["c"].cli("leave", name, "--deadline", "45s")
    assert all(holds(c["c"], *image) for image in images)


def test_a_single_copy_moves_only_when_its_node_leaves(bare_cluster):
    c = bare_cluster("a", "b", store__replicas=1)
    c.whole()
    a, b = c
    images = [("app", push(a, f"app:{i}", str(i))) for i in range(6)]
    wait_until("b has heard which images a holds", lambda: 16 * len(images) == sum(
        len(str(row["value"])) for row in b.http("GET", "/v1/table?type=held").json()["rows"]))
    assert not any(holds(b, *image) for image in images)
    b.cli("leave", "a", "--wait")
    assert all(holds(b, *image) for image in images)
    left = b.cli("leave", "--deadline", "60s", check=False)
    assert left.returncode == 1 and b"6 images" in left.stderr, left.stderr


def test_the_rate_of_repairs_does_not_hold_up_a_leave(bare_cluster):
    c = bare_cluster("a", "b", cluster__repair_bytes_per_s=1000)
    c.whole()
    a, b = c
    first = push(a, "app:1", "1")  # it uses up many minutes of that rate
    wait_until("b has the first image", lambda: holds(b, "app", first))
    later = [push(a, f"app:{i}", str(i)) for i in (2, 3)]
    wait_until("two images lack a replica", lambda: lacking(b) == 2)
    assert not any(holds(b, "app", digest) for digest in later)
    b.cli("leave", "a", "--wait")
    assert all(holds(b, "app", digest) for digest in later)


def test_replicas_are_in_different_zones_and_follow_a_new_disk(bare_cluster):
    c = bare_cluster("a0", "a1", "a2", node__labels="zone=a")
    other = c.add("b0", node__labels="zone=b")
    c.whole()
    wait_until("every node knows the zones", lambda: all(
        sum("zone" in row["value"] for row in node.http(
            "GET", "/v1/table?type=roster").json()["rows"]) == 4 for node in c))
    images = [("app", push(c["a0"], f"app:{i}", str(i))) for i in range(8)]

    def replicated():
        wait_until("the other zone holds every image",
                   lambda: all(holds(other, *image) for image in images), 40, 0.1)
    replicated()
    wait_until("no image lacks a replica", lambda: lacking(other) == 0)
    for image in images:  # one replica in each zone, and the node that was pushed to
        assert not (holds(c["a1"], *image) and holds(c["a2"], *image))
    assert other.stop() == 0
    shutil.rmtree(other.data)
    other.start()
    replicated()


def test_an_image_without_room_at_its_replica_is_counted_once(bare_cluster):
    c = bare_cluster("a", "b", store__replicas=3)
    full = c.add("full", store__replicas=3, image__max_bytes="1MiB")
    c.whole()
    large = layer(entry("file", "f", bytes(2 << 20)))
    digest = lab_image.push(c["a"], "large:1", [large], blobs=[large])
    wait_until("one image lacks a replica, and the log says which", lambda: (
        holds(c["b"], "large", digest) and lacking(c["a"]) == 1
        and f"cannot copy image large:1@{digest} to this node" in full.log()))
    c["a"].cli("images", "rm", "large:1")
    wait_until("none does", lambda: lacking(c["a"]) == 0)


def test_a_push_is_told_from_a_pull_through_an_upstream(make_node):
    """Only an image that can be pulled again may be evicted."""
    upstream = make_node()
    push(upstream, "pulled:1", "theirs")
    node = make_node(registry__upstreams=f"*=http://{upstream.addr}")
    push(node, "pushed:1", "ours")
    node.cli("submit", "pulled:1", "--wait", "--", "true")
    wait_until("the rows tell them apart", lambda: {
        r["key"]: r["value"].get("pushed", False)
        for r in node.http("GET", "/v1/table?type=tag").json()["rows"]
    } == {"pulled:1": False, "pushed:1": True})


def test_a_run_waits_while_only_a_missing_node_has_its_image(bare_cluster):
    c = bare_cluster("holder", "owner", store__replicas=1)
    holder, owner = c["holder"], c["owner"]
    digest = push(holder, "app:1", "app")
    faults.put_job(holder, "app", {"image": "app:1", "command": ["cat", "/version"]})
    c.knows("app")
    owner.cli("pause", "app")
    run = wait_until("the image is known", lambda: owner.cli(
        "submit", "app", check=False).stdout.decode().strip())
    holder.stop()
    wait_until("the holder is missing", lambda: b"node_missing" in owner.cli("status").stdout)
    assert b"holder" in owner.cli("audit", check=False).stderr
    assert not holds(owner, "app", digest)
    owner.cli("resume", "app")
    wait_until("the run says why", lambda: b"for its image" in owner.cli("explain", run).stdout)
    holder.start()
    assert owner.cli("output", "-f", run).stdout == b"app"
