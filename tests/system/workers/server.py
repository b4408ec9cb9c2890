"""A web server on $PORT. It follows orders.py, and these orders:

    status, headers  it answers with this status, and with these headers too
    once             with status: it does so only at a run's first attempt
    framing          "chunked", or "close": the answer has no length and ends with the connection
    stream           it sends these chunks; null among them is a pause
    hang_up          "before": it closes the connection without an answer; "midway": in the middle
                     of one; "after": behind a whole one, and does not say so"""
import http.server
import os
import socket

import orders


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *_):
        pass

    def do_POST(self):
        payload = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        told = orders.parse(payload)
        again = told.get("once") and self.headers["X-Agent-Attempt"] != "1"
        status = 200 if again else told.get("status", 200)
        try:
            body = orders.answer(payload, path=self.path, method=self.command,
                                 headers={k.lower(): v for k, v in self.headers.items()})
        except orders.Failure as e:
            status, body = 500, e.document()
        self.close_connection |= "hang_up" in told or told.get("framing") == "close"
        if told.get("hang_up") == "before":
            return
        self.send_response(status)
        for name, value in told.get("headers", {}).items():
            self.send_header(name, value)
        if "stream" in told or told.get("framing") == "chunked":
            self.send_chunks([p and p.encode() for p in told.get("stream", [])] or [body])
            return
        if told.get("framing") != "close" and status != 204:
            self.send_header("Content-Length", len(body) + (told.get("hang_up") == "midway"))
        self.end_headers()
        self.wfile.write(b"" if status == 204 else body)

    do_GET = do_POST

    def send_chunks(self, pieces):
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        for piece in [*pieces, b""]:
            if piece is None:
                orders.pause()
            else:
                self.wfile.write(b"%x\r\n%s\r\n" % (len(piece), piece))


class Server(http.server.ThreadingHTTPServer):
    def server_bind(self):
        """The base class would look up the machine's name."""
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, "NO_REUSE" not in os.environ)
        self.socket.bind(self.server_address)


orders.start()
Server(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
