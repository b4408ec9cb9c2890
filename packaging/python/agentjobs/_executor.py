"""A concurrent.futures.Executor whose calls are runs of a job."""
import collections
import concurrent.futures
import itertools
import math
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Literal, ParamSpec, TypeVar

from ._client import Client
from ._dispatcher import PENDING_BYTES
from ._manifest import Manifest, warn_once
from ._pickles import ChunkCodec, PickledFunction, PickledInitializer, ValueCodec
from ._runs import RunFuture

P = ParamSpec("P")
T = TypeVar("T")


class Executor(concurrent.futures.Executor):
    """Runs functions in the workers of `job`, whose program calls serve(pickles=True). The results
    are unpickled here, so the job has to be trusted.

    `max_workers` limits the calls that run at a time; without it the cluster decides. A worker
    calls initializer(*initargs) before its first call. With `check_code`, it refuses a call if one
    of its modules differs from the user's module of that name here. Submits wait while the
    pickles of pending calls fill `max_pending_bytes`. `options` are those of each run, such as
    timeout="5m"."""

    def __init__(self, job: str, client: Client | None = None, *, max_workers: int | None = None,
                 initializer: Callable[..., object] | None = None, initargs: Iterable[Any] = (),
                 check_code: bool = True, max_pending_bytes: int = PENDING_BYTES,
                 **options: Any) -> None:
        if not isinstance(job, str) or not isinstance(client, Client | None):
            raise TypeError("Executor() takes a job's name, a Client, and max_workers= by keyword")
        if initializer is not None and not callable(initializer):
            raise TypeError("initializer must be a callable")
        self._initializer = (None if initializer is None
                             else PickledInitializer(initializer, initargs))
        self._encode_manifest: Callable[[], bytes] = bytes
        self._warn: Callable[[str], None] | None = None
        if check_code:
            self._encode_manifest = Manifest().encode_members
            self._warn = lambda rest: warn_once(f"job '{job}' {rest}")
        self._dispatcher = (client or Client()).job(job)._build_dispatcher(options, max_workers,
                                                                           max_pending_bytes)
        self._max_workers = max_workers or 128  # Dask and joblib keep so many calls pending

    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> RunFuture[T]:
        """The future can be cancelled until it has its result, which cancels the run."""
        payload = self._pickle_function(fn).build_payload([args], kwargs)
        return self._dispatcher.submit_payloads([payload], ValueCodec(self._warn))[0]

    def map(self, fn: Callable[..., T], *iterables: Iterable[Any], timeout: float | None = None,
            chunksize: int = 1, buffersize: int | None = None) -> Iterator[T]:
        """Each run takes `chunksize` items. With `buffersize`, only so many runs are submitted
        ahead of the results that have been yielded."""
        if chunksize < 1 or (buffersize is not None and buffersize < 1):
            raise ValueError("chunksize and buffersize must be at least 1")
        deadline = None if timeout is None else time.monotonic() + timeout
        function, items, codec = self._pickle_function(fn), zip(*iterables), ChunkCodec(self._warn)
        payloads = (function.build_payload(chunk, {})
                    for chunk in iter(lambda: list(itertools.islice(items, chunksize)), []))

        def submit_chunks(chunks: Iterable[bytes]) -> list[RunFuture[Any]]:
            return self._dispatcher.submit_payloads(chunks, codec, deadline or math.inf)
        futures = collections.deque(submit_chunks(itertools.islice(payloads, buffersize)))

        def yield_values() -> Iterator[T]:
            try:
                while futures:
                    values = futures[0].result(deadline and deadline - time.monotonic())
                    futures.popleft()
                    if payload := next(payloads, None):
                        futures.extend(submit_chunks([payload]))
                    yield from values
            finally:
                for future in futures:
                    future.cancel()
        return yield_values()

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """`cancel_futures` also cancels the calls that are running."""
        self._dispatcher.is_shut_down = True
        if cancel_futures:
            self._dispatcher.cancel_calls()
        if wait:
            self._dispatcher.await_calls()

    def __exit__(self, exc_type: object, exc_val: object, exc_tb: object) -> Literal[False]:
        self.shutdown(cancel_futures=isinstance(exc_val, KeyboardInterrupt))
        return False

    def _pickle_function(self, function: Callable[..., Any]) -> PickledFunction:
        return PickledFunction(function, self._initializer, self._encode_manifest)
