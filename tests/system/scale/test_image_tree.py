"""A holder sends a large blob to three members at a time, and the others find another holder."""
import contextlib
import gzip
import http.client
import json
import os
import socket
import socketserver
import threading
import time

import lab_image
import sandbox_client as sc
from cluster import Cluster
from conftest import wait_until
from lab_image import entry, layer, sha
from mock_registry import Registry
from test_sandbox import fresh  # noqa: F401 (a fixture)

SENT, REFUSALS = "agent_image_download_bytes_total", 'agent_http_responses_total{class="4xx"}'


def begin_download(stack, node, blob, member=None):
    """Returns the status. Nothing reads the body, so a large download stalls."""
    link = stack.enter_context(contextlib.closing(http.client.HTTPConnection(node.addr)))
    link.request("GET", f"/v2/big/blobs/{sha(blob)}",
                 headers={"Agent-Node": member, "Agent-Can-Wait": "yes"} if member else {})
    return link.getresponse().status


@contextlib.contextmanager
def keep_slots(node, blob, members):
    """A stalled download loses its slot, so these members ask again and again."""
    has_ended = threading.Event()

    def ask():
        with contextlib.ExitStack() as stack:
            while not has_ended.wait(1):
                for member in members:
                    begin_download(stack, node, blob, member)

    thread = threading.Thread(target=ask)
    thread.start()
    try:
        yield
    finally:
        has_ended.set()
        thread.join()


def sum_metric(node, name):
    return sum(float(line.split()[-1]) for line in
               node.http("GET", "/metrics").body.decode().splitlines()
               if line.startswith(name))


def test_a_refused_member_gets_the_image_from_a_new_holder():
    small, large = lab_image.base_layer(), layer(entry("file", "large", os.urandom(16 << 20)))
    with contextlib.ExitStack() as stack:
        busy, waiting, new = stack.enter_context(
            contextlib.closing(Cluster(("busy", "waiting", "new"), store__replicas=1)))
        lab_image.push(busy, "big:1", [small, large], blobs=[small, large])
        assert [begin_download(stack, busy, large, m) for m in "abcd"] == [200, 200, 200, 429]
        assert begin_download(stack, busy, large) == 200, "docker pull, or an older member"
        assert begin_download(stack, busy, small, "d") == 200
        refusals = sum_metric(busy, REFUSALS)
        stack.enter_context(keep_slots(busy, large, "abc"))

        run = busy.submit("--require", "node.name=waiting", "big:1", "--", "test", "-s", "/large")
        wait_until("the member was refused twice",
                   lambda: sum_metric(busy, REFUSALS) >= refusals + 2)
        lab_image.push(new, "big:1", [small, large], blobs=[small, large])
        ended = busy.wait_run(run)
        assert (ended["state"], ended["attempt"]) == ("succeeded", 1), json.dumps(ended)
        assert sum_metric(new, SENT) >= len(large)


def test_stalled_receivers_lose_their_slots():
    small, large = lab_image.base_layer(), layer(entry("file", "large", os.urandom(16 << 20)))
    with contextlib.ExitStack() as stack:
        holder, _ = stack.enter_context(
            contextlib.closing(Cluster(("holder", "waiting"), store__replicas=1)))
        lab_image.push(holder, "big:1", [small, large], blobs=[small, large])
        assert [begin_download(stack, holder, large, m) for m in "abcd"] == [200, 200, 200, 429]
        run = holder.submit("--require", "node.name=waiting", "big:1", "--", "test", "-s", "/large")
        assert holder.wait_run(run)["state"] == "succeeded"
        assert sum_metric(holder, REFUSALS) <= 15


class SlowLine(socketserver.ThreadingTCPServer):
    """Passes connections to the port `to`. The responses for `blob` flow at 50 kB/s."""
    daemon_threads = True

    def __init__(self, blob):
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.to, self.path, self.slow_bytes = 0, f"/blobs/{sha(blob)}".encode(), 0
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, request, client_address):
        is_slow = threading.Event()

        def pass_requests():
            with contextlib.suppress(OSError):
                while data := request.recv(65536):
                    if self.path in data:
                        is_slow.set()
                    node.sendall(data)
                node.shutdown(socket.SHUT_RDWR)

        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.to)) as node:
            threading.Thread(target=pass_requests, daemon=True).start()
            while data := node.recv(5000):
                request.sendall(data)
                if is_slow.is_set():
                    self.slow_bytes += len(data)
                    time.sleep(0.1)


def test_a_download_leaves_a_slow_holder():
    small, large = lab_image.base_layer(), layer(entry("file", "large", os.urandom(16 << 20)))
    with SlowLine(large) as line, contextlib.closing(
            Cluster(("fast", "new"), store__replicas=1)) as cluster:
        slow = cluster.add("slow", store__replicas=1,
                           http__advertise=f"127.0.0.1:{line.server_address[1]}")
        line.to = slow.port
        cluster.whole()
        lab_image.push(slow, "big:1", [small, large], blobs=[small, large])
        run = slow.submit("--require", "node.name=new", "big:1", "--", "test", "-s", "/large")
        wait_until("the download has begun", lambda: line.slow_bytes > 0)
        lab_image.push(cluster["fast"], "big:1", [small, large], blobs=[small, large])
        ended = slow.wait_run(run)
        assert (ended["state"], ended["attempt"]) == ("succeeded", 1), json.dumps(ended)
        assert line.slow_bytes < len(large) / 8
        line.shutdown()


def test_an_upstream_sends_one_copy():
    layers = [lab_image.base_layer(), layer(entry("file", "new", "1"))]
    with contextlib.closing(Registry()) as registry, contextlib.closing(Cluster(
            ("owner", "b"), store__replicas=1,
            registry__upstreams=f"hub=http://127.0.0.1:{registry.server_port}")) as cluster:
        cluster.whole()
        lab_image.push(registry, "x/y:1", layers, blobs=layers)
        cluster["owner"].cli("submit", "--wait", "--require", "node.name=b", "hub/x/y:1", "true")
        assert sum(sha(layers[1]) in str(request) for request in registry.asked) == 1


def test_the_launcher_does_not_hash_a_verified_blob_again(fresh):  # noqa: F811
    box = fresh()
    (box.dir / "blob").write_bytes(b"bytes with another digest")
    for is_verified in False, True:
        with open(box.dir / "blob", "rb") as blob:
            box.send(sc.encode(sc.UNPACK, digest=b"\5" * 32, value=is_verified), [blob.fileno()])
        assert (box.wait("unpacked")["rc"] == 0) == is_verified


def test_a_compressed_blob_cannot_pass_for_its_own_diff_id(make_node):
    """An uncompressed layer is hashed only by its download, since its digest is its diff_id."""
    blob = gzip.compress(lab_image.base_layer(), 1)
    with contextlib.closing(Registry()) as registry:
        node = make_node(registry__upstreams=f"hub=http://127.0.0.1:{registry.server_port}")
        lab_image.push(registry, "x/y:1", [blob], blobs=[blob])
        ended = node.cli("submit", "--wait", "hub/x/y:1", "--", "true", check=False)
    assert ended.returncode == 125 and b"diff_id" in ended.stderr, ended
    assert not (node.data / "layers" / sha(blob).split(":")[1]).exists()
