"""Client and Job: the calls of any job, with JSON or bytes."""
import json
import os
import time
import uuid
from collections.abc import Generator, Iterable, Mapping, Sequence
from concurrent.futures import Future, as_completed
from http.client import HTTPResponse
from typing import Any

from ._codec import Codec, RawCodec
from ._dispatcher import PENDING_BYTES, Dispatcher
from ._errors import ApiError, LoginError, RunError
from ._login import Login, find_login
from ._runs import FAILED, POLL_S, Run, RunFuture, cancel_on_interrupt
from ._transport import (WAIT_S, Request, Transport, check_options, format_query, quote_name,
                         read_json)


class Client:
    """The way to a cluster. Threads may share it.

    Without `address` it uses AGENT_ADDR, AGENT_CA and AGENT_TOKEN, or the login that `agent login`
    has saved. `pin` is what `agent key show` prints. A request that no node serves is repeated for
    `retry_for` seconds."""

    def __init__(self, address: str | Sequence[str] | None = None, *, token: str | None = None,
                 pin: str | None = None, ca: str | os.PathLike[str] | None = None,
                 context: str | None = None, retry_for: float = 120,
                 token_file: str | os.PathLike[str] | None = None) -> None:
        for name, value in (("address", address), ("pin", pin), ("ca", ca),
                            ("token_file", token_file)):
            if value is not None and not value:
                raise LoginError(f"the argument '{name}' is empty")
        may_use_dev = token is None and not (ca or pin or token_file)
        login = find_login(context, may_use_dev) if address is None or context else Login()
        if address is not None:
            login.addresses = address if isinstance(address, str) else ",".join(address)
            login.members = ""
        login.token_file = os.fspath(token_file or "")
        login.token = login.token if token is None else token
        login.ca, login.pin = os.fspath(ca or login.ca), (pin or "").strip().lower()
        self._transport = Transport(login, retry_for)

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the idle connections."""
        self._transport.close()

    def job(self, name: str, *, raw: bool = False) -> "Job":
        """Payloads and outputs are JSON. With `raw`, text is sent as it is and outputs are bytes.
        """
        return Job(self._transport, name, RawCodec() if raw else Codec())

    def run(self, run_id: str, *, raw: bool = False) -> Run:
        """Looks up a run by its id."""
        record = self._transport.send(Request("GET", f"/v1/runs/{quote_name(run_id)}"), read_json)
        return Run(self._transport, record["id"], RawCodec() if raw else Codec())

    def apply(self, document: Mapping[str, Any], *, raw: bool = False) -> "Job":
        """Creates or updates a job whose image exists."""
        if "code" in document:
            raise ValueError("a document with 'code' needs the command 'agent apply'")
        job = self.job(document["name"], raw=raw)
        self._transport.send(Request("PUT", job._path, json.dumps(dict(document)).encode(),
                                     {"Content-Type": "application/json"}), HTTPResponse.read)
        return job


def read_reply(response: HTTPResponse) -> tuple[dict[str, Any], bytes | None]:
    """Returns what a submit's response says of the run, and the output if it has succeeded."""
    if not (run_id := response.getheader("Agent-Run")):
        return read_json(response), None
    state = response.getheader("Agent-State")
    record = {"id": run_id, "state": state}
    if code := response.getheader("Agent-Exit-Code"):
        record["exit_code"] = json.loads(code)
    # An output that begins during the run breaks off unless the run succeeds.
    return record, None if state in FAILED else response.read()


class Job:
    """Client.job() returns one. The `options` of its methods are those of a run, such as
    timeout="5m", priority=80 or labels={"user": "7"}."""

    def __init__(self, transport: Transport, name: str, codec: Codec) -> None:
        self.name, self._transport, self._codec = name, transport, codec
        self._path = f"/v1/jobs/{quote_name(name)}"

    def __repr__(self) -> str:
        return f"<Job {self.name}>"

    def submit(self, data: Any = b"", *, key: str | None = None, **options: Any) -> Run:
        """Returns when the run is durable. Submits with the same `key` give the same run."""
        return self._start_run(self._build_submit(data, key, options))

    def call(self, data: Any = b"", *, key: str | None = None, **options: Any) -> Any:
        """Returns the run's output, or raises RunError. Ctrl-C cancels the run."""
        submit = self._build_submit(data, key, options)
        waiting = Request("POST", submit.path, submit.body, {
            **submit.headers, "Prefer": f"wait={WAIT_S}", "Accept": "application/octet-stream"})
        while True:
            # Until the response comes, only a repeated submit can tell the run's id.
            with cancel_on_interrupt(lambda: self._start_run(submit).cancel()):
                record, output = self._transport.send(waiting, read_reply)
            if output is not None:
                return self._codec.decode_output(output)
            try:
                return Run(self._transport, record["id"], self._codec).result()
            except ApiError as error:
                if error.status != 403:
                    raise
            # A token with only the scope `call` reads no runs, and waits by repeating the submit.
            if record["state"] in FAILED:
                raise RunError(record)
            time.sleep(POLL_S)

    def map(self, items: Iterable[Any], *, ordered: bool = True, return_exceptions: bool = False,
            concurrency: int | None = None, max_pending_bytes: int = PENDING_BYTES,
            **options: Any) -> Generator[Any, None, None]:
        """Submits a run for each item now, and yields their outputs. It waits while the payloads of
        unfinished runs fill `max_pending_bytes`. An exception, Ctrl-C or leaving the iteration
        cancels the runs that are left."""
        dispatcher = self._build_dispatcher(options, concurrency, max_pending_bytes)
        futures = dispatcher.submit_payloads(map(self._codec.encode_value, items), self._codec)
        return yield_results(dispatcher, drain_list(futures) if ordered else as_completed(futures),
                             return_exceptions)

    def _build_dispatcher(self, options: Mapping[str, Any], concurrency: int | None,
                          max_pending_bytes: int) -> Dispatcher:
        return Dispatcher(self._transport, self._path, options, concurrency, max_pending_bytes)

    def _build_submit(self, data: Any, key: str | None, options: Mapping[str, Any]) -> Request:
        check_options(options)
        if key is not None and not key.isascii():
            raise ValueError("key takes 1 to 255 printable ASCII characters")
        return Request("POST", f"{self._path}/runs{format_query(spec=options)}",
                       self._codec.encode_value(data),
                       {"Idempotency-Key": uuid.uuid4().hex if key is None else key})

    def _start_run(self, submit: Request) -> Run:
        return Run(self._transport, self._transport.send(submit, read_json)["id"], self._codec)


def drain_list(futures: list[RunFuture[Any]]) -> Iterable[Future[Any]]:
    """Keeps no result alive that has been yielded."""
    futures.reverse()
    while futures:
        yield futures.pop()


def yield_results(dispatcher: Dispatcher, futures: Iterable[Future[Any]],
                  return_exceptions: bool) -> Generator[Any, None, None]:
    try:
        for future in futures:
            error = future.exception() if return_exceptions else None
            yield future.result() if error is None else error
    finally:
        dispatcher.cancel_calls()
