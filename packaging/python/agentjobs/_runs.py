"""Handles of a run and of its pipeline. They hold no thread and no connection."""
import contextlib
import math
import time
import urllib.parse
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from http.client import HTTPResponse
from typing import Any, TypeVar

from ._codec import Codec
from ._errors import ApiError, Error, OutputLost, RunError, Unavailable
from ._files import list_readable_paths
from ._transport import WAIT_S, Request, Transport, quote_name, read_json

T = TypeVar("T")
FAILED = ("failed", "timed_out", "cancelled", "lost")
ENDED = ("succeeded", *FAILED)
LOG_LINES = 40
POLL_S = 0.1
OUTPUT_TRIES = 5


@contextlib.contextmanager
def cancel_on_interrupt(cancel: Callable[[], object]) -> Iterator[None]:
    try:
        yield
    except KeyboardInterrupt as interrupt:
        try:
            cancel()
        except Error as error:
            raise interrupt from error
        raise


class Resource:
    """What runs and pipelines have in common: a record with a state, which ends."""

    def __init__(self, transport: Transport, path: str) -> None:
        self._transport, self._path = transport, path

    def record(self) -> dict[str, Any]:
        """Reads the current record."""
        return self._fetch_json("GET", "")

    def cancel(self) -> bool:
        """Asks for a cancel. Returns False if the end has come first."""
        try:
            self._fetch_json("POST", "/cancel")
        except ApiError as error:
            if error.status != 409:
                raise
            return False
        return True

    def _fetch_json(self, method: str, below: str) -> dict[str, Any]:
        return self._transport.send(Request(method, self._path + below, run_exists=True), read_json)

    def _await_end(self, timeout: float | None) -> dict[str, Any]:
        deadline = math.inf if timeout is None else time.monotonic() + timeout
        while True:
            wait_s = int(max(min(deadline - time.monotonic(), WAIT_S), 0))
            try:
                record = self._transport.send(
                    Request("GET", self._path, None, {"Prefer": f"wait={wait_s}"},
                            run_exists=True, deadline=deadline), read_json)
            except Unavailable as error:
                if time.monotonic() < deadline:
                    raise
                raise TimeoutError(str(error)) from error
            if record["state"] in ENDED:
                return record
            if (left := deadline - time.monotonic()) <= 0:
                raise TimeoutError(f"{record['id']} is still {record['state']} after {timeout} s")
            time.sleep(min(left, POLL_S))  # a node may answer without waiting


class Pipeline(Resource):
    """A run and the steps that follow it."""

    def wait(self, timeout: float | None = None) -> dict[str, Any]:
        """Returns the record with all steps, or raises RunError. Ctrl-C cancels the pipeline."""
        with cancel_on_interrupt(self.cancel):
            record = self._await_end(timeout)
        if record["state"] != "succeeded":
            raise RunError(record)
        return record

    def retry(self, *, current: bool = False) -> None:
        """Retries the steps that did not succeed; with `current`, by today's documents."""
        self._fetch_json("POST", "/retry?current=true" if current else "/retry")


class Run(Resource):
    """A run that a node has accepted. Job.submit() and Client.run() return one."""

    def __init__(self, transport: Transport, run_id: str, codec: Codec) -> None:
        super().__init__(transport, f"/v1/runs/{quote_name(run_id)}")
        self.id, self._codec = run_id, codec
        self.pipeline = Pipeline(transport, f"{self._path}/pipeline")

    def __repr__(self) -> str:
        return f"<Run {self.id}>"

    def wait(self, timeout: float | None = None) -> dict[str, Any]:
        """Returns the record once the run has ended, in whichever state. Cancels nothing."""
        return self._await_end(timeout)

    def result(self, timeout: float | None = None) -> Any:
        """Returns the output, or raises RunError. Ctrl-C cancels the run; a timeout does not."""
        deadline = math.inf if timeout is None else time.monotonic() + timeout
        for _ in range(OUTPUT_TRIES - 1):
            with contextlib.suppress(OutputLost):
                return self._await_result(timeout)
            time.sleep(POLL_S)
            timeout = max(deadline - time.monotonic(), 0)
        return self._await_result(timeout)

    def _await_result(self, timeout: float | None) -> Any:
        with cancel_on_interrupt(self.cancel):
            record = self.wait(timeout)
        if record["state"] != "succeeded":
            raise build_run_error(self, record)
        return self._codec.decode_output(fetch_final_output(self, record))

    def output(self, *, attempt: int | None = None) -> bytes:
        """Returns the output of a run that has succeeded, or raises RunError. It does not wait.
        With `attempt` it returns what that attempt has written so far, in whichever state."""
        if attempt is not None:
            return self._fetch_bytes(f"/output?attempt={attempt}")
        record = self.record()
        if record["state"] != "succeeded":
            raise self._build_partial_error(record, lambda number: self.output(attempt=number))
        return fetch_final_output(self, record)

    def logs(self, tail: int | None = None) -> str:
        """Returns the log so far, or its last `tail` lines."""
        query = "" if tail is None else f"?tail={tail}"
        return self._fetch_bytes(f"/logs{query}").decode(errors="replace")

    def files(self, *, attempt: int | None = None) -> list[str]:
        """Returns the paths of the result files, and of links to them. Without `attempt` it raises
        RunError unless the run has succeeded."""
        return self._read_attempt(attempt, lambda number: list_readable_paths(
            self._fetch_json("GET", f"/files?attempt={number}")["files"]))

    def read_file(self, path: str, *, attempt: int | None = None) -> bytes:
        """Returns the content of a result file. `attempt` is as for files()."""
        quoted = urllib.parse.quote(path, errors="surrogateescape")
        return self._read_attempt(
            attempt, lambda number: self._fetch_bytes(f"/files/{quoted}?attempt={number}"))

    def retry(self, *, current: bool = False) -> "Run":
        """Retries a run that did not succeed; with `current`, by the job's current document."""
        record = self._fetch_json("POST", "/retry/current" if current else "/retry")
        return Run(self._transport, record["id"], self._codec)

    def _read_attempt(self, attempt: int | None, read: Callable[[int], T]) -> T:
        if attempt is not None:
            return read(attempt)
        record = self.record()
        if record["state"] != "succeeded":
            raise self._build_partial_error(record, read)
        return read(record["attempt"])

    def _build_partial_error(self, record: dict[str, Any], read: Callable[[int], Any]) -> RunError:
        error = build_run_error(self, record)
        with contextlib.suppress(ApiError):  # the attempt has left no such data
            error.partial = read(record["attempt"])
        return error

    def _fetch_bytes(self, below: str) -> bytes:
        return self._transport.send(Request("GET", self._path + below, run_exists=True),
                                    HTTPResponse.read)


class RunFuture(Future[T]):
    """Executor.submit() returns one. `run` is None until a node has accepted the call."""
    run: Run | None = None

    def __repr__(self) -> str:
        return super().__repr__()[:-1] + (f" run={self.run.id}>" if self.run else ">")


def fetch_written_output(run: Run) -> bytes:
    """Returns what the latest attempt has written, in whichever state."""
    return run._fetch_bytes("/output?follow=false")


def fetch_final_output(run: Run, record: dict[str, Any]) -> bytes:
    """Returns the output of a run that was seen to succeed. If its owner has died since, before a
    replica had that end, the run is executed again, and a node sends what is written so far."""
    if record["state"] != "succeeded":
        raise OutputLost(f"run {run.id}: its success was lost with its node")
    output, expected = fetch_written_output(run), record["output_bytes"]
    if expected not in (0, len(output)):  # a batch's record does not count its runs' outputs
        raise OutputLost(f"run {run.id} has succeeded, but the node sent {len(output)} bytes of "
                         f"output instead of {expected}")
    return output


def build_run_error(run: Run, record: dict[str, Any]) -> RunError:
    try:
        return RunError(record, run.logs(LOG_LINES))
    except ApiError as error:
        return RunError(record, f"the log cannot be read: {error}")
