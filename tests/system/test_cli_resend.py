"""Which requests the command line sends again when a kept-alive connection breaks."""
import http.server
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
