"""What an Executor and its worker exchange.

    payload  {"agentjobs":1,"python":"cpython 3.12","function":"math.sqrt","pickle":"BASE64"}
             It is JSON so that a job's profile_key can point at "function". Large pickles follow
             the object after a newline instead. There are two: the function, and its arguments.
             "modules" and "libraries" describe the caller's code (_sources.py); a worker of 0.5.0
             ignores them. The format is 2 only with "initializer": [EXECUTOR, BYTES], whose pickle
             comes first, so that such a worker refuses the call.
    output   the pickled list of results; after "modules", also a JSON list of warnings
    failure  Lambda's error object, with the exception in "pickle"
"""
import binascii
import functools
import importlib
import io
import json
import os
import pickle
import re
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from . import _dask, _mark, _sources
from ._codec import Codec
from ._errors import Error, RemoteTraceback
from ._initializer import initialized

PAYLOAD_START = re.compile(rb'\{"agentjobs":\d+,"python":"')
FORMAT, FORMAT_WITH_INITIALIZER = 1, 2
PYTHON = f"{sys.implementation.name} {sys.version_info[0]}.{sys.version_info[1]}"
INLINE_MAX = 47 * 1024  # learning reads a profile_key from payloads of up to 64 KiB
NOT_COMPARED = ("may run other code than the caller has loaded: upgrade its agentjobs to 0.6.0 or "
                "later, which compares the two")


@functools.cache
def find_pickler() -> Any:
    try:
        return importlib.import_module("cloudpickle")
    except ImportError:
        return pickle


def dump_value(value: object) -> bytes:
    return bytes(find_pickler().dumps(value, pickle.HIGHEST_PROTOCOL))


def dump_result(value: object) -> bytes:
    """Importing cloudpickle makes a worker's first run slow, and few results need it."""
    try:
        return pickle.dumps(value, pickle.HIGHEST_PROTOCOL)
    except Exception:
        return dump_value(value)


def name_function(function: Callable[..., Any]) -> str:
    """Raises Error if a worker cannot get the function."""
    inner = function.func if isinstance(function, functools.partial) else function
    module = getattr(inner, "__module__", None) or "builtins"
    name = f"{module}.{getattr(inner, '__qualname__', type(inner).__name__)}"
    if find_pickler() is pickle and (module == "__main__" or "<" in name):
        raise Error(f"a worker cannot import {name}: move it to the top of a module of the "
                    "job, or install cloudpickle here and in the job")
    return name


class PickledInitializer:
    def __init__(self, function: Callable[..., object], args: Iterable[Any]) -> None:
        name_function(function)
        self.pickle = dump_value((function, tuple(args)))
        self.member = [os.urandom(16).hex(), len(self.pickle)]


class PickledFunction:
    """A function that is pickled once for any number of payloads."""

    def __init__(self, function: Callable[..., Any], initializer: PickledInitializer | None = None,
                 encode_manifest: Callable[[], bytes] = bytes) -> None:
        name = name_function(function)
        head = {"agentjobs": FORMAT, "python": PYTHON, "function": name}
        if initializer:
            head |= {"agentjobs": FORMAT_WITH_INITIALIZER, "initializer": initializer.member}
        self._head = json.dumps(head, separators=(",", ":")).encode()[:-1]
        self._pickle = (initializer.pickle if initializer else b"") + dump_value(function)
        self._encode_manifest = encode_manifest
        self._is_of_dask = name.startswith("dask.")

    def build_payload(self, chunk: Sequence[tuple[Any, ...]], kwargs: Mapping[str, Any]) -> bytes:
        pickles = self._pickle + dump_value((chunk, kwargs))
        if self._is_of_dask:
            _dask.refuse_disk_shuffle(pickles)
        manifest = self._encode_manifest()
        if len(pickles) + len(manifest) > INLINE_MAX:
            return b"%s%s}\n%s" % (self._head, manifest, pickles)
        return b'%s%s,"pickle":"%s"}' % (self._head, manifest,
                                         binascii.b2a_base64(pickles, newline=False))


def read_executor(payload: bytes) -> str | None:
    """Returns the id of the Executor if it has an initializer."""
    if not payload.startswith(b'{"agentjobs":%d,' % FORMAT_WITH_INITIALIZER):
        return None
    return str(json.loads(io.BytesIO(payload).readline())["initializer"][0])


def execute_payload(payload: bytes) -> bytes:
    line, _, rest = payload.partition(b"\n")
    head = json.loads(line.decode())
    if head["agentjobs"] not in (FORMAT, FORMAT_WITH_INITIALIZER):
        raise Error("the caller has another version of agentjobs than the worker: use the same")
    if head["python"] != PYTHON:
        raise Error(f"the caller has {head['python']} and the worker {PYTHON}: use the same")
    pickles = io.BytesIO(rest or binascii.a2b_base64(head["pickle"]))
    compare_modules = functools.partial(_sources.compare_modules, head.get("modules", {}))
    load: Callable[[io.BytesIO], Any] = pickle.load
    try:
        if "initializer" in head:
            initialized.run_initializer(pickles.read(head["initializer"][1]), compare_modules)
            load = initialized.load_pickle
        function, (chunk, kwargs) = load(pickles), load(pickles)
        compare_modules()
        output = dump_result([function(*args, **kwargs) for args in chunk])
    finally:  # the call may have imported more, and other code may be the cause of its exception
        warnings = compare_modules()
    if "modules" not in head:
        return output
    return output + json.dumps(warnings + _sources.compare_libraries(head["libraries"])).encode()


def encode_exception(error: BaseException) -> str | None:
    try:
        return binascii.b2a_base64(dump_result(error), newline=False).decode()
    except Exception:  # the caller gets a RunError with the traceback
        return None


class ChunkCodec(Codec):
    """`warn` gets what the worker has found in comparing its code, as the rest of a sentence that
    begins with the job. It is None if the payloads do not describe the caller's code."""

    def __init__(self, warn: Callable[[str], None] | None) -> None:
        self._warn = warn

    def build_headers(self) -> dict[str, str]:
        return _mark.build_headers()

    def decode_output(self, output: bytes) -> Any:
        if not output.startswith(pickle.PROTO):
            raise Error("the output is no pickle: the job must call agentjobs.serve(pickles=True)")
        results = pickle.load(stream := io.BytesIO(output))
        if self._warn:
            for warning in json.loads(rest) if (rest := stream.read()) else [NOT_COMPARED]:
                self._warn(warning)
        return results

    def decode_failure(self, run_id: str, output: bytes) -> BaseException | None:
        try:
            failure = json.loads(output)
            error: BaseException = pickle.loads(binascii.a2b_base64(failure["pickle"]))
            error.__cause__ = RemoteTraceback(f"run {run_id}\n" + "".join(failure["stackTrace"]))
            return error
        except Exception:  # the worker has died, or its exception cannot be rebuilt here
            return None


class ValueCodec(ChunkCodec):
    """For a chunk of one call."""

    def decode_output(self, output: bytes) -> Any:
        return super().decode_output(output)[0]
