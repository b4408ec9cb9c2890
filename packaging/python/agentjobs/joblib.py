"""Importing this module registers the joblib back end "agentjobs":

    with Executor("py") as executor, joblib.parallel_backend("agentjobs", executor=executor):
        joblib.Parallel()(joblib.delayed(f)(x) for x in items)
"""
import contextlib
import importlib
from collections.abc import Callable
from concurrent.futures import Future, InvalidStateError, ThreadPoolExecutor
from typing import Any

from ._executor import Executor

_parallel = importlib.import_module("joblib.parallel")  # joblib has no type annotations
_Batching: Any = _parallel.AutoBatchingMixin
_Base: Any = _parallel.ParallelBackendBase


class _Task:
    """joblib before 1.3 waits by get()."""

    def __init__(self, future: Future[Any]) -> None:
        self.get = future.result


def copy_outcome(call: Future[Any], future: Future[Any]) -> None:
    with contextlib.suppress(InvalidStateError):  # joblib has cancelled the future
        if call.cancelled():
            future.cancel()
        elif (error := call.exception()) is not None:
            future.set_exception(error)
        else:
            future.set_result(call.result())


class Backend(_Batching, _Base):  # type: ignore[misc]
    default_n_jobs = -1
    supports_timeout = True
    supports_retrieve_callback = True

    def __init__(self, executor: Executor, **kwargs: Any) -> None:
        super().__init__(**kwargs)
        self._executor = executor
        self._pending: set[Future[Any]] = set()
        # joblib submits from callbacks and under a lock, so it cannot wait for max_pending_bytes.
        # This thread waits instead. Tasks are not pickled until then, and so share their data.
        self._feeder = ThreadPoolExecutor(1, "agentjobs")

    def effective_n_jobs(self, n_jobs: int | None) -> int:
        if n_jobs == 0:
            raise ValueError("n_jobs must not be 0")
        if n_jobs is None or n_jobs < 0:
            return max(self._executor._max_workers, 2)  # with 1, joblib calls functions itself
        return n_jobs

    def submit(self, func: Callable[[], Any],
               callback: Callable[[Future[Any]], object] | None = None) -> _Task:
        future: Future[Any] = Future()
        self._pending.add(future)
        future.add_done_callback(self._pending.discard)
        if callback is not None:
            future.add_done_callback(callback)
        self._feeder.submit(self._submit_task, func, future)
        return _Task(future)

    apply_async = submit  # its name before joblib 1.5

    def _submit_task(self, func: Callable[[], Any], future: Future[Any]) -> None:
        if future.cancelled():
            return
        call: Future[Any] = Future()
        try:
            call = self._executor.submit(func)
        except BaseException as error:
            call.set_exception(error)
        future.add_done_callback(lambda _: call.cancel())
        call.add_done_callback(lambda _: copy_outcome(call, future))

    def retrieve_result_callback(self, future: Future[Any]) -> Any:
        return future.result()

    def abort_everything(self, ensure_ready: bool = True) -> None:
        for future in self._pending.copy():
            future.cancel()

    def terminate(self) -> None:
        self.reset_batch_stats()


_parallel.register_parallel_backend("agentjobs", Backend)
