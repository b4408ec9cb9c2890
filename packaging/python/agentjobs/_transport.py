"""Requests to a cluster over kept-alive connections. A request that a node cannot serve goes to
the next node, so every request must be safe to repeat. Threads may share a Transport."""
import collections
import contextlib
import http.client
import json
import math
import os
import random
import ssl
import time
import urllib.parse
import weakref
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPResponse, HTTPSConnection
from typing import Any, TypeVar

from ._errors import ApiError, LoginError, Unavailable
from ._login import Address, Login, parse_address
from ._tls import Trust

T = TypeVar("T")
BROKEN = (OSError, http.client.HTTPException)
CONNECT_S = 5.0
WAIT_S = 15  # the longest "Prefer: wait"
SILENCE_S = 30.0  # a node that sends nothing for so long has failed
DISCOVERY_S = 300.0  # how often the list of nodes is read
IDLE_MAX = 32  # connections
UPLOAD_BYTES = 256 * 1024


@dataclass
class Request:
    method: str
    path: str
    body: bytes | None = None
    headers: Mapping[str, str] = field(default_factory=dict)
    # The path names a run that is known to exist, so "unknown_run" means that it is failing over.
    run_exists: bool = False
    deadline: float = math.inf  # by time.monotonic(); the request is not repeated after it


def quote_name(name: str) -> str:
    return urllib.parse.quote(name, safe="")


def check_options(options: Mapping[str, Any]) -> None:
    for name, value in options.items():
        try:
            json.dumps(value)
        except TypeError:
            raise TypeError(f"'{name}' is no option of a run, or its value is not JSON") from None


def format_query(**documents: Mapping[str, Any]) -> str:
    query = urllib.parse.urlencode({name: json.dumps(value) for name, value in documents.items()
                                    if value}, quote_via=urllib.parse.quote)
    return query and f"?{query}"


def read_json(response: HTTPResponse) -> dict[str, Any]:
    return dict(json.loads(response.read()))


def read_problem(response: HTTPResponse) -> ApiError:
    try:
        problem = read_json(response)
    except (ValueError, TypeError):  # the page of a proxy
        problem = {}
    detail = problem.get("detail", response.reason)
    more = [f"{each['field']}: {each['detail']}" for each in problem.get("errors", [])
            if each["detail"] not in detail]
    return ApiError(response.status, problem.get("code", "http"), "; ".join([detail, *more]))


def is_temporary(error: ApiError, request: Request) -> bool:
    return error.status in (408, 429, 502, 503, 504, 507) or \
        error.code == "idempotency_in_flight" or \
        (error.code == "unknown_run" and request.run_exists)


def close_connections(idle: collections.deque[tuple[Address, int, HTTPConnection]]) -> None:
    with contextlib.suppress(IndexError):
        while True:
            idle.pop()[2].close()


class Transport:
    def __init__(self, login: Login, retry_for: float) -> None:
        self._given = login.list_addresses()
        self._addresses = list(dict.fromkeys(self._given + login.list_members()))
        self._current = self._given[0]
        self._headers = login.build_headers()
        self._login = login
        self._trust = Trust(login.ca, login.pin)
        self._retry_for = retry_for
        self._was_answered = False
        # Only a cluster's own CA proves that a listed address belongs to it, as seen from here.
        self._discover_at = -math.inf if self._current.tls and (login.ca or login.pin) else math.inf
        # With the process id, because a forked child must not use its parent's connections.
        self._idle: collections.deque[tuple[Address, int, HTTPConnection]] = collections.deque()
        weakref.finalize(self, close_connections, self._idle)

    def close(self) -> None:
        close_connections(self._idle)

    def send(self, request: Request, read: Callable[[HTTPResponse], T]) -> T:
        """Returns what `read` makes of the response. If the connection breaks under `read`, it is
        called again with another node's response."""
        failures: dict[Address, Exception] = {}
        give_up_at, pause = request.deadline, 0.02
        while True:
            addresses, full = self._addresses, None
            first = addresses.index(current) if (current := self._current) in addresses else 0
            for address in addresses[first:] + addresses[:first]:
                try:
                    self._discover_nodes(address)
                    return self._ask_node(address, request, read)
                except ApiError as error:
                    if not is_temporary(error, request):
                        raise
                    failures[address] = error
                    full = error if error.code == "job_queue_full" else None
                except BROKEN as error:
                    failures[address] = error
                give_up_at = min(give_up_at, time.monotonic() + self._retry_for)
                if full:  # another node would accept the run only until it hears of this queue
                    break
            reasons = "; ".join(f"{address}: {why}" for address, why in failures.items())
            if all(isinstance(why, ssl.SSLCertVerificationError) for why in failures.values()):
                raise LoginError(f"no node has proved its identity; check the pin or CA: {reasons}")
            if not self._was_answered or time.monotonic() >= give_up_at:
                raise full or Unavailable(f"no node serves the request: {reasons}")
            time.sleep(pause * random.SystemRandom().uniform(0.5, 1))
            pause = min(2 * pause, 1.0)

    def _discover_nodes(self, address: Address) -> None:
        if time.monotonic() < self._discover_at:
            return
        try:
            nodes = self._ask_node(address, Request("GET", "/v1/nodes"), read_json)["nodes"]
        except ApiError as error:
            if error.status != 403:  # a token that may not read keeps the addresses that it has
                raise
            nodes = []
        listed = [parse_address(node["address"], True) for node in nodes
                  if node.get("address") and node["state"] != "left"]
        if listed:
            self._addresses = list(dict.fromkeys(self._given + listed))
        self._discover_at = time.monotonic() + DISCOVERY_S

    def _ask_node(self, address: Address, request: Request, read: Callable[[HTTPResponse], T]) -> T:
        sent = self._headers
        try:
            return self._ask_once(address, request, read)
        except ApiError as error:
            if error.status == 401:  # the token file may have been renewed
                self._headers = self._login.build_headers() or sent
            if error.status != 401 or self._headers == sent:
                raise
        return self._ask_once(address, request, read)

    def _ask_once(self, address: Address, request: Request, read: Callable[[HTTPResponse], T]) -> T:
        response = None
        if connection := self._take_idle(address):
            with contextlib.suppress(ConnectionError, ssl.SSLError):  # closed while it was idle
                response = self._begin_exchange(connection, request)
        if connection is None or response is None:
            connection = self._open_connection(address)
            response = self._begin_exchange(connection, request)
        self._was_answered = True
        is_reusable = False
        try:
            # With Agent-Run the body is a run's output, and the status may be the job's choice.
            if response.status >= 300 and not response.getheader("Agent-Run"):
                raise read_problem(response)
            self._current = address
            result = read(response)
            is_reusable = response.isclosed() and not response.will_close
            return result
        finally:
            if is_reusable and len(self._idle) < IDLE_MAX:
                self._idle.append((address, os.getpid(), connection))
            else:
                response.close()
                connection.close()

    def _take_idle(self, address: Address) -> HTTPConnection | None:
        with contextlib.suppress(IndexError):
            while True:
                peer, pid, connection = self._idle.pop()
                if (peer, pid) == (address, os.getpid()):
                    return connection
                connection.close()
        return None

    def _open_connection(self, address: Address) -> HTTPConnection:
        connection = HTTPConnection(address.host, address.port, timeout=CONNECT_S)
        if address.tls:
            connection = HTTPSConnection(address.host, address.port, timeout=CONNECT_S,
                                         context=self._trust.get_context(address, CONNECT_S))
            connection.sock = self._trust.open_socket(address, CONNECT_S)
        else:
            connection.connect()
            if self._login.has_ended():
                connection.close()
                raise LoginError("the node of 'agent dev' has ended")
        connection.sock.settimeout(SILENCE_S)
        return connection

    def _begin_exchange(self, connection: HTTPConnection, request: Request) -> HTTPResponse:
        headers = {**self._headers, **request.headers}
        body = memoryview(request.body or b"")
        if request.method != "GET":
            headers["Content-Length"] = str(len(body))
        try:
            connection.request(request.method, request.path, None, headers)
            # A node that refuses a request may close before the body's end, and still says why.
            with contextlib.suppress(ConnectionError, ssl.SSLEOFError):
                for at in range(0, len(body), UPLOAD_BYTES):  # the timeout is for one piece
                    connection.send(body[at:at + UPLOAD_BYTES])
            return connection.getresponse()
        except BaseException:
            connection.close()
            raise
