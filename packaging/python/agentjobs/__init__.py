"""Calls the jobs of an `agent` cluster like functions. The manual's python.md describes it."""
import importlib
from typing import TYPE_CHECKING

from . import _dask, _sources
from ._errors import ApiError, Error, LoginError, RemoteTraceback, RunError, Unavailable
from ._worker import serve

__version__ = "0.7.0.dev0"
__all__ = ["ApiError", "Client", "Error", "Executor", "Job", "LoginError", "Pipeline",
           "RemoteTraceback", "Run", "RunError", "RunFuture", "Unavailable", "serve"]

_dask.configure_dask()
_sources.watch_imports()

if TYPE_CHECKING:
    from ._client import Client, Job
    from ._executor import Executor
    from ._runs import Pipeline, Run, RunFuture
else:
    _MODULES = {"Client": "._client", "Job": "._client", "Executor": "._executor",
                "Pipeline": "._runs", "Run": "._runs", "RunFuture": "._runs"}

    def __getattr__(name: str) -> object:
        """Loads the client at its first use, so that a worker starts without ssl and http."""
        if name not in _MODULES:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(importlib.import_module(_MODULES[name], __name__), name)

    def __dir__() -> list[str]:
        return __all__
