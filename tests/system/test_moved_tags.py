"""Applying a job has its upstream asked whether the image's tag has moved."""
import json
import socket

import pytest

import lab_image
import members
from conftest import wait_until
from lab_image import entry, layer
from mock_registry import Registry


def publish(to, name, version):
    lab_image.push(to, name, [lab_image.base_layer(), layer(entry("file", "version", version))])


def apply(node, image):
    document = {"name": "j", "image": image, "command": ["cat", "/version"],
                "require": [f"node.name={node.settings['node.name']}"]}
    return node.cli("apply", "-f", "-", stdin=json.dumps(document).encode())


def version(node):
    return node.cli("submit", "--wait", "j").stdout


@pytest.fixture
def upstream():
    registry = Registry()
    publish(registry, "app:1", "one")
    yield registry
    registry.close()


@pytest.mark.parametrize("names_digests", [True, False])
def test_apply_follows_the_upstream(make_node, upstream, names_digests):
    upstream.names_digests = names_digests
    a, b = members.cluster(make_node, 2, registry__upstreams=f"up=http://{upstream.addr}")
    apply(a, "up/app:1")
    assert version(a) == b"one"
    upstream.asked.clear()
    assert apply(a, "up/app:1").stdout == b"job/j unchanged\n"
    want = ["HEAD"] if names_digests else ["HEAD", "GET"]  # only a GET counts against rate limits
    wait_until("the upstream is asked", lambda: [q[0] for q in upstream.asked] == want)

    publish(upstream, "app:1", "two")
    assert version(a) == b"one"  # a run asks nobody
    wait_until("the new image runs", lambda: apply(a, "up/app:1") and version(a) == b"two")
    publish(upstream, "app:1", "three")
    wait_until("another node moves it", lambda: apply(b, "up/app:1") and version(b) == b"three")


@pytest.mark.fast_clock
def test_an_upstream_that_fails_or_hangs_only_gives_a_warning(make_node, upstream):
    node = make_node(node__name="n", registry__upstreams=f"up=http://{upstream.addr}")
    apply(node, "up/app:1")
    assert version(node) == b"one"
    upstream.refusal = 403, {}, b""
    wait_until("apply tells the refusal", lambda: b"answered 403" in apply(node, "up/app:1").stderr)
    assert version(node) == b"one"

    with socket.create_server(("127.0.0.1", 0)) as silent:
        node.stop()
        node.settings["registry.upstreams"] = f"up=http://127.0.0.1:{silent.getsockname()[1]}"
        node.start()
        assert b"until its upstream answers" in apply(node, "up/app:1").stderr
        assert version(node) == b"one"
        assert node.stop() == 0


def test_a_pushed_tag_is_never_replaced(make_node, upstream):
    node = make_node(node__name="n")
    publish(node, "app:1", "pushed before there was an upstream")
    node.stop()
    node.settings["registry.upstreams"] = f"*=http://{upstream.addr}"
    node.start()
    for said in b"pushed before there was an upstream", b"pushed again":
        assert apply(node, "app:1").stderr == b""
        assert version(node) == said and upstream.asked == []
        publish(node, "app:1", "pushed again")
