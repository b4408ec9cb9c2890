"""Calls that are submitted by one request: as a batch, or alone as a plain run. Each call is a run.
_dispatcher.py decides when these methods are called, and by which thread."""
import abc
import base64
import json
import time
import uuid
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from http.client import HTTPResponse
from typing import Any

from ._codec import Codec
from ._errors import ApiError, Error, OutputLost, RunError
from ._ids import compute_run_id, format_id, parse_id
from ._runs import (ENDED, POLL_S, Run, RunFuture, build_run_error, fetch_final_output,
                    fetch_written_output)
from ._transport import BROKEN, SILENCE_S, Request, Transport, format_query, read_json

LINES = "application/x-ndjson"
CANCELS_MAX = 32  # of single runs, before the other groups get their turn


class Withdrawn(Error):
    """The call's batch was cancelled for the sake of its other calls."""


@dataclass(eq=False, slots=True)
class Call:
    payload: bytes
    codec: Codec
    future: RunFuture[Any]
    submits: int = 0


@dataclass
class Target:
    """Where calls go, and who learns their ends: on_end(call, value, exception)."""
    transport: Transport
    job_path: str
    options: Mapping[str, Any]
    on_end: Callable[[Call, Any, BaseException | None], None]


def read_lines(response: HTTPResponse) -> Iterator[bytes]:
    """Unlike readline(), this raises an exception when the response breaks off."""
    rest = b""
    while piece := response.read1(1 << 20):
        *lines, rest = (rest + piece).split(b"\n")
        yield from lines


class Group(abc.ABC):
    def __init__(self, target: Target, calls: list[Call]) -> None:
        self.target = target
        self.calls = dict(enumerate(calls))  # those whose runs have not ended
        self.id = ""
        self.created = self.poll_at = time.monotonic()
        self._cancels_sent: set[int] = set()
        self._is_withdrawn = False

    @abc.abstractmethod
    def submit_calls(self, concurrency: int | None) -> None:
        """Sets `id`."""

    @abc.abstractmethod
    def follow_ends(self) -> None:
        """Reports each call's end when it comes, and returns after the last."""

    @abc.abstractmethod
    def poll_ends(self) -> None:
        """Reports the ends that have come."""

    def send_cancels(self) -> bool:
        """Cancels the runs of cancelled futures. Returns False if it has to be called again. It
        may run beside the other methods.

        A run can be cancelled only once its batch has created it, when it is about to start. So
        many cancels take the whole batch, if the calls that stay can be submitted again."""
        calls = self.calls.copy()
        wanted = {index for index, call in calls.items() if call.future.cancelled()}
        unsent = sorted(wanted - self._cancels_sent)
        staying = calls.keys() - wanted
        if not unsent:
            return True
        if not staying or (len(unsent) > CANCELS_MAX and not self._has_run(min(staying))):
            self._is_withdrawn = True
            Run(self.target.transport, self.id, Codec()).cancel()
            self._cancels_sent = set(calls)
            return True
        for index in unsent[:CANCELS_MAX]:
            path = f"/v1/runs/{compute_run_id(self.id, index)}/cancel"
            try:
                self.target.transport.send(Request("POST", path), HTTPResponse.read)
            except ApiError as error:
                if error.status == 404:
                    return False
                if error.status != 409:
                    raise
            self._cancels_sent.add(index)
        return len(unsent) <= CANCELS_MAX

    def _has_run(self, index: int) -> bool:
        try:
            self.target.transport.send(
                Request("GET", f"/v1/runs/{compute_run_id(self.id, index)}"), HTTPResponse.read)
        except ApiError as error:
            return error.status != 404
        return True

    def _report_end(self, index: int, value: Any, error: BaseException | None) -> None:
        call = self.calls.pop(index)
        is_cancelled = isinstance(error, RunError) and error.record["state"] == "cancelled"
        if self._is_withdrawn and is_cancelled and not call.future.cancelled():
            error = Withdrawn()
        self.target.on_end(call, value, error)

    def fail_calls(self, error: BaseException) -> None:
        for index in list(self.calls):
            self._report_end(index, None, error)

    def _post_body(self, below: str, body: bytes, headers: dict[str, str]) -> None:
        headers = {**self.calls[0].codec.build_headers(), **headers,
                   "Idempotency-Key": uuid.uuid4().hex}
        self.id = self.target.transport.send(
            Request("POST", self.target.job_path + below, body, headers), read_json)["id"]

    def _end_call(self, index: int, run_id: str, end: dict[str, Any], output: bytes | None) -> None:
        call, value, failure = self.calls[index], None, None
        try:
            if end["state"] == "succeeded" and output is not None:
                value = call.codec.decode_output(output)
            elif not call.future.cancelled():
                run = Run(self.target.transport, run_id, call.codec)
                value = fetch_result(run, call.codec, end, output)
        except Exception as error:
            failure = error
        self._report_end(index, value, failure)


def fetch_result(run: Run, codec: Codec, end: dict[str, Any], output: bytes | None) -> Any:
    """Returns the value of a run that has ended, or raises its exception. `end` is the run's
    record, or its line of a batch's output."""
    state = end["state"]
    try:
        if state == "succeeded":
            output = fetch_final_output(run, end if "output_bytes" in end else run.record())
        elif output is None:
            output = fetch_written_output(run)
    except ApiError as error:
        if error.status != 410:
            raise
        if state == "succeeded":
            raise OutputLost(f"run {run.id}: {error}") from None
        output = b""
    if state == "succeeded":
        return codec.decode_output(output)
    failure = codec.decode_failure(run.id, output)
    raise build_run_error(run, run.record()) if failure is None else failure


class Single(Group):
    def submit_calls(self, concurrency: int | None) -> None:
        self._post_body("/runs" + format_query(spec=self.target.options), self.calls[0].payload, {})
        self._run = Run(self.target.transport, self.id, self.calls[0].codec)
        self.calls[0].future.run = self._run

    def follow_ends(self) -> None:
        self._end_call(0, self.id, self._run.wait(), None)

    def poll_ends(self) -> None:
        if (record := self._run.record())["state"] in ENDED:
            self._end_call(0, self.id, record, None)


class Batch(Group):
    _polled_ends = 0

    def submit_calls(self, concurrency: int | None) -> None:
        rules = {"concurrency": concurrency} if concurrency else {}
        body = b"".join(b'{"payload_base64":"%s"}\n' % base64.b64encode(call.payload)
                        for call in self.calls.values())
        self._post_body("/batches" + format_query(spec=self.target.options, batch=rules), body,
                        {"Content-Type": LINES})
        first = parse_id(self.id) + 1
        for index, call in self.calls.items():
            call.future.run = Run(self.target.transport, format_id(first + index), call.codec)

    def follow_ends(self) -> None:
        while not self._fetch_ends(follow=True) and self.calls:
            time.sleep(POLL_S)
        if self.calls:  # the batch has ended before it created these runs
            self.fail_calls(RunError(self._fetch_record()))

    def poll_ends(self) -> None:
        record = self._fetch_record()
        ends = sum(record["counts"][state] for state in ENDED)
        if record["state"] in ENDED:
            self.follow_ends()
        elif ends != self._polled_ends and self._fetch_ends(follow=False):
            self._polled_ends = ends

    def _fetch_record(self) -> dict[str, Any]:
        return self.target.transport.send(
            Request("GET", f"/v1/batches/{self.id}", run_exists=True), read_json)

    def _fetch_ends(self, follow: bool) -> bool:
        """Returns whether the response was complete."""
        first = min(self.calls)
        path = f"/v1/batches/{self.id}/output?order=ended&follow={json.dumps(follow)}"
        request = Request("GET", path + (f"&from={first}" if first else ""), None,
                          {"Accept": LINES}, run_exists=True)
        return self.target.transport.send(request, lambda got: self._read_ends(got, follow))

    def _read_ends(self, response: HTTPResponse, follow: bool) -> bool:
        began, pending = time.monotonic(), len(self.calls)
        try:
            for line in read_lines(response):
                end = json.loads(line.decode())
                # Until the batch is over, a run without a record may be one that is failing over.
                if end["index"] in self.calls and (follow or "state" in end):
                    self._take_line(end)
        except BROKEN:
            # Only a stream that breaks soon and brings nothing counts as a failure of its node.
            if len(self.calls) == pending and time.monotonic() - began < SILENCE_S / 2:
                raise
            return False
        return True

    def _take_line(self, end: dict[str, Any]) -> None:
        if "state" not in end:
            lost = OutputLost(f"run {end['run']}: its record is gone (store.retention)")
            self._report_end(end["index"], None, lost)
            return
        output = end["output"].encode() if "output" in end else None
        if "output_base64" in end:
            output = base64.b64decode(end["output_base64"])
        self._end_call(end["index"], end["run"], end, output)
