"""Keeps Dask from shuffling through a local directory. Each worker has its own, so a merge or a
groupby would lose rows without an error."""
import sys
from collections.abc import Sequence
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any

from ._errors import Error

# How a pickle names what creates that directory, for bags and for data frames: an opcode, a length,
# and the name.
DISK_NAMES = (b"\x8c\x0apartd.file", b"\x8c\x14maybe_buffered_partd")


def find_shuffle_key(dask: ModuleType) -> str:
    known = dask.config.get("dataframe.shuffle", {})
    return next((f"dataframe.shuffle.{name}" for name in ("method", "algorithm") if name in known),
                "shuffle")


def set_default_shuffle(dask: ModuleType) -> None:
    if hasattr(dask, "config") and not dask.config.get(key := find_shuffle_key(dask), None):
        dask.config.set({key: "tasks"})


class ImportHook:
    """Calls set_default_shuffle() once Dask has been imported."""
    _is_searching = False

    def find_spec(self, name: str, path: Sequence[str] | None,
                  target: ModuleType | None = None) -> ModuleSpec | None:
        if name != "dask" or self._is_searching:
            return None
        import importlib.util
        self._is_searching = True
        try:
            spec = importlib.util.find_spec(name)
        finally:
            self._is_searching = False
        loader: Any = spec and spec.loader
        if not hasattr(loader, "exec_module"):
            return spec
        execute = loader.exec_module

        def execute_and_configure(module: ModuleType) -> None:
            execute(module)
            if module.__name__ == name:  # an archive has one loader for all of its modules
                set_default_shuffle(module)
        loader.exec_module = execute_and_configure
        return spec


def configure_dask() -> None:
    """Dask chooses the method when it builds a graph, which may be before an Executor exists.
    Importing Dask here would slow every start, and a variable would override the user's files."""
    if dask := sys.modules.get("dask"):
        set_default_shuffle(dask)
    else:
        sys.meta_path.insert(0, ImportHook())


def refuse_disk_shuffle(pickles: bytes) -> None:
    """Checks a task of Dask. The user may have chosen "disk", or built the graph earlier."""
    if any(name in pickles for name in DISK_NAMES):
        key = find_shuffle_key(sys.modules["dask"])
        raise Error("Dask's shuffle method 'disk' would lose rows, since workers share no "
                    f"directory: call dask.config.set({{'{key}': 'tasks'}}) before you build the "
                    "graph, and pass 'disk' to no operation")
