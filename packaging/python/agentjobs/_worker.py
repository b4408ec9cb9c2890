"""serve(): the program of a job with "worker": "lambda"."""
import json
import os
import re
import socket
import sys
import time
from collections.abc import Callable
from typing import IO, Any, NoReturn

from . import _context, _mark, _pickles, _subworker
from ._errors import Error

PATH = b"/2018-06-01/runtime/invocation/"
NEXT = b"GET %snext HTTP/1.1\r\nHost: agent\r\n\r\n" % PATH
ANSWER = b"POST %s%%s/%%s HTTP/1.1\r\nHost: agent\r\nContent-Length: %%d\r\n\r\n%%s" % PATH
LENGTH = re.compile(rb"\nContent-Length: (\d{1,13})\r")
REQUEST_ID = re.compile(rb"\nLambda-Runtime-Aws-Request-Id: (\S+)")
RECONNECTS = 600
RECONNECT_S = 0.1


def read_response(stream: IO[bytes]) -> tuple[bytes, bytes]:
    """Returns the head and the body. Only the node answers here, and always with a length;
    http.client would take more processor time than all the rest of a short run."""
    head = b""
    while (line := stream.readline()) not in (b"\r\n", b""):
        head += line
    length = LENGTH.search(head)
    if line and length and len(body := stream.read(int(length[1]))) == int(length[1]):
        return head, body
    raise ConnectionError("the node's response is incomplete")


class Runtime:
    """The connection to the node's runtime API. It outlives a restart of the agent."""

    def __init__(self, address: str) -> None:
        host, _, port = address.rpartition(":")
        self._address = (host, int(port))
        self._open: tuple[socket.socket, IO[bytes]] | None = None

    def fetch_next(self, answer: bytearray) -> tuple[bytes, bytes]:
        """Sends the request with the last run's answer, if any, in one write with NEXT. Empties
        `answer` once the node has it."""
        for _ in range(RECONNECTS):
            try:
                if self._open is None:
                    connection = socket.socket()
                    self._open = connection, connection.makefile("rb")
                    connection.settimeout(None)  # whatever default the handler's code has set
                    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    connection.connect(self._address)
                self._open[0].sendall(answer + NEXT)
                if answer:
                    read_response(self._open[1])
                    answer.clear()
                return read_response(self._open[1])
            except OSError:
                if self._open is not None:
                    self._open[1].close()
                    self._open[0].close()
                    self._open = None
                time.sleep(RECONNECT_S)
        raise Error("the node's runtime API does not answer")


def report_failure(error: BaseException, pickled: bool) -> bytes:
    """Logs the traceback, and returns Lambda's error object."""
    import traceback  # here, because it makes a worker's start slower
    lines = traceback.format_exception(error)
    sys.stderr.write("".join(lines))
    failure = {"errorType": type(error).__name__, "errorMessage": str(error), "stackTrace": lines}
    if pickled and (exception := _pickles.encode_exception(error)):
        failure["pickle"] = exception
    return json.dumps(failure).encode()


def should_unpickle(head: bytes, payload: bytes, has_handler: bool, pickles: bool) -> bool:
    """Raises Error for a payload in an Executor's format that this worker must not execute."""
    if not _pickles.PAYLOAD_START.match(payload):
        return False
    context = _context.read_sent_variables(head)
    if has_handler and _mark.is_triggered(context):
        return False
    if not pickles:
        raise Error("this job takes no pickles: an Executor needs serve(pickles=True)")
    if not _mark.is_direct_call(context):
        raise Error("this job takes pickles only from an Executor's own call, not from a trigger "
                    "or the repetition of a run")
    if has_handler and not _mark.has_mark(context):
        raise Error("this call lacks an Executor's mark: upgrade the client's agentjobs to 0.6.0 "
                    "or later, and let proxies pass the header tracestate")
    return True


def answer_payload(head: bytes, request_id: bytes, payload: bytes,
                   handler: Callable[..., Any] | None, pickles: bool,
                   is_subworker: bool = False) -> tuple[bytes, bytes]:
    """Returns the last segment of the answer's path, and its body."""
    is_pickle = False
    try:
        _context.set_variables(_context.build_variables(head, request_id))
        is_pickle = should_unpickle(head, payload, handler is not None, pickles)
        if is_pickle and not is_subworker and (executor := _pickles.read_executor(payload)):
            return _subworker.find_subworker(executor).pass_call(head, request_id, payload)
        if is_pickle:
            return b"response", _pickles.execute_payload(payload)
        if handler is None:
            raise Error("this job has no handler for JSON: call it through an Executor")
        args = [json.loads(payload)]
        if _context.takes_lambda_context(handler):
            args.append(_context.build_lambda_context(head, request_id))
        return b"response", json.dumps(handler(*args)).encode()
    except Exception as error:
        return b"error", report_failure(error, is_pickle)
    finally:
        for stream in sys.stdout, sys.stderr:
            if not getattr(stream, "closed", False):
                stream.flush()  # what is printed after the answer may miss the run's log


def serve(handler: Callable[..., Any] | None = None, *, pickles: bool = False) -> NoReturn:
    """Calls `handler` with each run's payload, parsed as JSON. Its result, as JSON, is the output,
    and an exception fails the run. The run's variables are in os.environ. A handler with two
    required parameters also gets a context like AWS Lambda's.

    With `pickles` the worker also executes the calls of an Executor. Whoever may call the job can
    then run any code with the job's secrets. Data for `handler` is never executed."""
    if handler is None and not pickles:
        raise TypeError("serve() needs a handler, or pickles=True")
    if "AWS_LAMBDA_RUNTIME_API" not in os.environ:
        raise Error('serve() works only in a job with "worker": "lambda"')
    runtime = Runtime(os.environ["AWS_LAMBDA_RUNTIME_API"])
    if _subworker.VARIABLE in os.environ:
        _subworker.answer_calls(lambda head, request_id, payload: answer_payload(
            head, request_id, payload, handler, pickles, is_subworker=True))
    answer = bytearray()
    while True:
        head, payload = runtime.fetch_next(answer)
        if not (request_id := REQUEST_ID.search(head)):
            raise Error(f"the node gives this worker no run: {payload[:200]!r}")
        kind, body = answer_payload(head, request_id[1], payload, handler, pickles)
        answer += ANSWER % (request_id[1], kind, len(body), body)
        del payload, body  # an idle worker's memory counts
