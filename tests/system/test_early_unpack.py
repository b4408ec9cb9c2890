"""A layer is unpacked while the other layers of its image are still being fetched."""
import contextlib
import gzip
import socket
import threading

import pytest

import lab_image
from conftest import free_port, wait_until
from lab_image import entry, layer, sha
from members import wait_states
from mock_registry import Registry

# More layers than blobs are fetched at a time.
LAYERS = [lab_image.base_layer()] + [layer(entry("file", f"f{i}", str(i))) for i in range(8)]
SCRIPT = ["--", "sh", "-c", "cat /f?"]


class Gate:
    """A TCP proxy that holds back the request for the last layer until `open` is set."""

    def __init__(self, port):
        self.port, self.open = port, threading.Event()
        self.held = sha(gzip.compress(LAYERS[-1], 1, mtime=0)).encode()
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.addr = f"127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self):
        while True:
            try:
                client, _ = self.listener.accept()
            except OSError:
                return
            threading.Thread(target=self.connect, args=(client,), daemon=True).start()

    def connect(self, client):
        with client, contextlib.suppress(OSError), \
                socket.create_connection(("127.0.0.1", self.port)) as server:
            back = threading.Thread(target=self.copy, args=(server, client), daemon=True)
            back.start()
            self.copy(client, server)
            back.join()

    def copy(self, source, to):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                if b"/blobs/" + self.held in data:
                    self.open.wait()
                to.sendall(data)
            to.shutdown(socket.SHUT_WR)

    def close(self):
        self.open.set()
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()


def unpacked(node):
    return {f"sha256:{p.name}" for p in (node.data / "layers").iterdir() if len(p.name) == 64}


def open_after_the_other_layers(gate, node):
    wait_until("all layers but the last are unpacked",
               lambda: unpacked(node) == {sha(x) for x in LAYERS[:-1]})
    gate.open.set()


@pytest.fixture
def upstream(make_node):
    """A registry, the gate before it, and a node that pulls through the gate."""
    with contextlib.closing(Registry()) as registry, \
            contextlib.closing(Gate(registry.server_port)) as gate:
        yield registry, gate, make_node(registry__upstreams=f"hub=http://{gate.addr}")


def submit_in_background(node, *args):
    """A function that waits for the client's end, and returns the process."""
    ended = []
    thread = threading.Thread(
        target=lambda: ended.append(node.cli("submit", "--wait", *args, check=False)))
    thread.start()
    return lambda: thread.join() or ended[0]


def test_from_an_upstream(upstream):
    registry, gate, node = upstream
    lab_image.push(registry, "x/y:1", LAYERS)
    client = submit_in_background(node, "hub/x/y:1", *SCRIPT)
    open_after_the_other_layers(gate, node)
    assert client().stdout == b"01234567"


def test_a_sweep_leaves_the_layers_of_a_fetch(upstream):
    registry, gate, node = upstream
    early, other = {sha(x) for x in LAYERS[:-1]}, layer(entry("file", "other", "x"))
    lab_image.push(node, "other:1", [LAYERS[0], other])
    node.cli("submit", "--wait", "other:1", "--", "true")
    lab_image.push(registry, "x/y:1", LAYERS)
    client = submit_in_background(node, "hub/x/y:1", *SCRIPT)
    wait_until("the layers are unpacked", lambda: unpacked(node) == early | {sha(other)})
    node.cli("images", "rm", "other:1")
    wait_until("the sweep has removed the unused layer", lambda: sha(other) not in unpacked(node))
    assert unpacked(node) == early
    gate.open.set()
    assert client().stdout == b"01234567"
    node.cli("images", "rm", "hub/x/y:1")
    wait_until("a deleted image's layers go", lambda: not unpacked(node))


def test_a_layer_that_is_not_what_the_config_says(upstream):
    registry, gate, node = upstream
    wrong = sha(b"another layer")
    lab_image.push(registry, "x/y:1", LAYERS, diff_ids=[wrong] + [sha(x) for x in LAYERS[1:]])
    client = submit_in_background(node, "hub/x/y:1", *SCRIPT)
    wait_until("the good layers are unpacked", lambda: len(unpacked(node)) >= len(LAYERS) - 2)
    gate.open.set()
    ended = client()
    assert ended.returncode == 125 and b"diff_id" in ended.stderr, ended
    assert wrong not in unpacked(node)


@pytest.mark.parametrize("replicas", [1, 2], ids=["for a run", "for a copy"])
def test_from_a_member(make_node, replicas):
    seed = f"127.0.0.1:{free_port()}"
    a = make_node(start=False, node__name="a", gossip__listen=seed, store__replicas=replicas)
    with contextlib.closing(Gate(a.port)) as gate:
        a.settings["http.advertise"] = gate.addr
        a.start()
        b = make_node(node__name="b", gossip__join=seed, store__replicas=replicas,
                      node__labels="place=b")
        for node in (a, b):
            wait_states(node, {"a": "alive", "b": "alive"})
        lab_image.push(a, "x/y:1", LAYERS)
        if replicas == 2:
            open_after_the_other_layers(gate, b)
        client = submit_in_background(a, "x/y:1", "--require", "place=b", *SCRIPT)
        if replicas == 1:
            open_after_the_other_layers(gate, b)
        assert client().stdout == b"01234567"
