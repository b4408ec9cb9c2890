"""Which requests the command line sends again after a broken connection or a short response."""
import http.server
import json
import subprocess
import threading

import pytest

from conftest import AGENT


class CrashingNode(http.server.BaseHTTPRequestHandler):
    """Accepts each batch, but closes the connection before it has answered the second."""
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        self.server.bodies.append(self.rfile.read(int(self.headers["Content-Length"])))
        self.close_connection = len(self.server.bodies) == 2
        if not self.close_connection:
            self.wfile.write(b'HTTP/1.1 202 Accepted\r\nContent-Length: 10\r\n\r\n{"id":"b"}')


@pytest.mark.parametrize("options, sent, exit_code", [([], 1, 1), (["--idempotency-key=k"], 2, 0)])
def test_a_batch_is_sent_again_only_with_a_key(options, sent, exit_code):
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), CrashingNode) as server:
        server.bodies = []
        threading.Thread(target=server.serve_forever, daemon=True).start()
        p = subprocess.run([AGENT, "submit", "job", "--each", *options,
                            "--node", f"127.0.0.1:{server.server_port}"],
                           input=b"x\n" * 100000 + b"last\n", capture_output=True, check=False)
        server.shutdown()
    assert (server.bodies.count(b"last\n"), p.returncode) == (sent, exit_code), p.stderr


class NodeWithShortOutput(http.server.BaseHTTPRequestHandler):
    """Has a run that wrote 4 bytes. Requests for its output get server.outputs in turn, and
    then the last of them."""
    protocol_version = "HTTP/1.1"
    run = {"id": "0" * 26, "attempt": 1, "state": "succeeded", "reason": "exit", "exit_code": 0,
           "output_bytes": 4}

    def respond(self, status, body):
        self.wfile.write(b"HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n" % (status, len(body)))
        self.wfile.write(body)

    def do_POST(self):
        self.respond(202, json.dumps({**self.run, "state": "queued"}).encode())

    def do_GET(self):
        if "/output" in self.path:
            outputs = self.server.outputs
            self.respond(*(outputs.pop(0) if len(outputs) > 1 else outputs[0]))
        else:
            self.respond(200, b"" if "/logs" in self.path else json.dumps(self.run).encode())


@pytest.mark.parametrize("outputs, written, exit_code", [
    ([(200, b"hu"), (200, b"hush")], b"hush", 0),
    ([(503, b"{}"), (200, b"hush")], b"hush", 0),
    ([(200, b"hu")], b"hu", 125),
    ([(410, b"{}")], b"", 125)])
def test_wait_succeeds_only_with_the_whole_output(outputs, written, exit_code):
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), NodeWithShortOutput) as server:
        server.outputs = list(outputs)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        p = subprocess.run([AGENT, "submit", "job", "--wait",
                            "--node", f"127.0.0.1:{server.server_port}"],
                           stdin=subprocess.DEVNULL, capture_output=True, check=False)
        server.shutdown()
    assert (p.stdout, p.returncode) == (written, exit_code), p.stderr
    assert (b"of its 4 bytes" in p.stderr) == (exit_code != 0)
