"""Runs an Executor's initializer, in a process that serves only that Executor (_subworker.py).

cloudpickle gives the functions of a script new globals in each pickle, with the caller's values.
What the initializer has left in its own globals is therefore copied into those of each call."""
import io
import pickle
import types
from collections.abc import Callable
from typing import Any

# The initializer cannot have changed such a value in place, so the caller's current one counts.
CONSTANTS = (types.FunctionType, type, types.NoneType, int, float, complex, str, bytes, frozenset)

Globals = dict[str, Any]


class Unpickler(pickle.Unpickler):
    """Tells `on_globals` of each function that was sent whole."""

    def __init__(self, file: io.BytesIO, on_globals: Callable[[Globals], object]) -> None:
        super().__init__(file)
        self._on_globals = on_globals

    def find_class(self, module: str, name: str) -> Any:
        found = super().find_class(module, name)
        if name != "_function_setstate" or "cloudpickle" not in module:
            return found

        def set_state(function: types.FunctionType, state: object) -> None:
            found(function, state)
            on_globals(function.__globals__)
        on_globals = self._on_globals
        return set_state


class Initialized:
    """What the initializer has left in this process."""

    def __init__(self) -> None:
        self._is_done = False
        self._globals: dict[str, Globals] = {}  # by the name of the module

    def run_initializer(self, pickled: bytes, check: Callable[[], object]) -> None:
        """Does nothing once it has succeeded. Calls `check` before the initializer."""
        if self._is_done:
            return
        spaces: dict[int, Globals] = {}
        initializer, args = Unpickler(io.BytesIO(pickled),
                                      lambda space: spaces.setdefault(id(space), space)).load()
        check()
        before = {key: dict(space) for key, space in spaces.items()}
        initializer(*args)
        for key, space in spaces.items():
            self._globals.setdefault(space.get("__name__", ""), {}).update(
                (name, value) for name, value in space.items()
                if before[key].get(name, before) is not value or not isinstance(value, CONSTANTS))
        self._is_done = True

    def load_pickle(self, file: io.BytesIO) -> Any:
        return Unpickler(
            file, lambda space: space.update(self._globals.get(space.get("__name__", ""), {}))
        ).load()


initialized = Initialized()
