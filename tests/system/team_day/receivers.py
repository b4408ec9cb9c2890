"""The servers to which the cluster sends: a chat with Discord's limits, and a receiver of
call-backs."""
import http.server
import json
import math
import threading
import time

from team_day.record import Message, Record

CHAT_PATH, CALL_BACK_PATH = "/api/webhooks/1/TOKEN", "/done"
CHAT_LIMITS = ((5, 2), (30, 60))  # so many messages in so many seconds
CHAT_CHARACTERS = 2000


class Handler(http.server.BaseHTTPRequestHandler):
    timeout = 30  # a sender's cable may be pulled in the middle of a request

    def do_POST(self) -> None:
        length = int(self.headers["Content-Length"])
        body = self.rfile.read(length)
        if len(body) < length:
            return
        with self.server.lock:
            status, wait = self.server.take_message(json.loads(body)) if self.path == CHAT_PATH \
                else self.server.take_call_back(self.headers["webhook-id"], json.loads(body))
        self.send_response(status)
        if wait:
            self.send_header("Retry-After", str(wait))
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


class Receivers(http.server.ThreadingHTTPServer):
    """Both take_ methods return a status, and the seconds for Retry-After or 0."""
    request_queue_size = 128

    def __init__(self, ip: str, record: Record) -> None:
        super().__init__((ip, 0), Handler)
        self.url = f"http://{ip}:{self.server_address[1]}"
        self.record, self.lock = record, threading.Lock()
        self.seen: set[str] = set()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def take_message(self, body: dict) -> tuple[int, int]:
        now, chat = time.time(), self.record.chat
        if not 0 < len(body.get("content", "")) <= CHAT_CHARACTERS:
            return 400, 0
        for count, seconds in CHAT_LIMITS:
            if len(chat) >= count and chat[-count].at + seconds > now:
                return 429, math.ceil(chat[-count].at + seconds - now)
        chat.append(Message(now, body["content"]))
        return 204, 0

    def take_call_back(self, delivery: str, event: dict) -> tuple[int, int]:
        """Refuses the first try of each third call-back, so that faults find some waiting."""
        if delivery not in self.seen:
            self.seen.add(delivery)
            if len(self.seen) % 3 == 0:
                return 503, 0
        if event["type"] == "agent.run.succeeded":
            self.record.called_back.append(event["data"]["id"])
        return 204, 0
