"""Importing this module registers the joblib back end "agentjobs":

    with Executor("py") as executor, joblib.parallel_backend("agentjobs", executor=executor):
        joblib.Parallel()(joblib.delayed(f)(x) for x in items)
"""
import importlib
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

from ._executor import Executor

_parallel = importlib.import_module("joblib.parallel")  # joblib has no type annotations
_Batching: Any = _parallel.AutoBatchingMixin
_Base: Any = _parallel.ParallelBackendBase


class _Task:
    """joblib before 1.3 waits by get()."""

    def __init__(self, future: Future[Any]) -> None:
        self.get = future.result


class Backend(_Batching, _Base):  # type: ignore[misc]
    default_n_jobs = -1
    supports_timeout = True
    supports_retrieve_callback = True

    def __init__(self, executor: Executor, **kwargs: Any) -> None:
        super().__init__(**kwargs)
        self._executor = executor
        self._pending: set[Future[Any]] = set()

    def effective_n_jobs(self, n_jobs: int | None) -> int:
        if n_jobs == 0:
            raise ValueError("n_jobs must not be 0")
        if n_jobs is None or n_jobs < 0:
            return max(self._executor._max_workers, 2)  # with 1, joblib calls functions itself
        return n_jobs

    def submit(self, func: Callable[[], Any],
               callback: Callable[[Future[Any]], object] | None = None) -> _Task:
        try:
            future = self._executor.submit(func)
        except Exception as error:  # joblib also submits from callbacks, where it would be lost
            future = Future()
            future.set_exception(error)
        self._pending.add(future)
        future.add_done_callback(self._pending.discard)
        if callback is not None:
            future.add_done_callback(callback)
        return _Task(future)

    apply_async = submit  # its name before joblib 1.5

    def retrieve_result_callback(self, future: Future[Any]) -> Any:
        return future.result()

    def abort_everything(self, ensure_ready: bool = True) -> None:
        for future in self._pending.copy():
            future.cancel()

    def terminate(self) -> None:
        self.reset_batch_stats()


_parallel.register_parallel_backend("agentjobs", Backend)
