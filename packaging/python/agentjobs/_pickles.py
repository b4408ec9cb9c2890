"""What an Executor and its worker exchange.

    payload  {"agentjobs":1,"python":"cpython 3.12","function":"math.sqrt","pickle":"BASE64"}
             It is JSON so that a job's profile_key can point at "function". Large pickles follow
             the object after a newline instead. There are two: the function, and its arguments.
    output   the pickled list of results
    failure  Lambda's error object, with the exception in "pickle"
"""
import binascii
import functools
import importlib
import io
import json
import pickle
import re
import sys
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from . import _dask, _mark
from ._codec import Codec
from ._errors import Error, RemoteTraceback

PAYLOAD_START = re.compile(rb'\{"agentjobs":\d+,"python":"')
FORMAT = 1
PYTHON = f"{sys.implementation.name} {sys.version_info[0]}.{sys.version_info[1]}"
INLINE_MAX = 47 * 1024  # a profile_key is read from payloads of up to 64 KiB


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


class PickledFunction:
    """A function that is pickled once for any number of payloads."""

    def __init__(self, function: Callable[..., Any]) -> None:
        inner = function.func if isinstance(function, functools.partial) else function
        module = getattr(inner, "__module__", None) or "builtins"
        name = f"{module}.{getattr(inner, '__qualname__', type(inner).__name__)}"
        if find_pickler() is pickle and (module == "__main__" or "<" in name):
            raise Error(f"a worker cannot import {name}: move it to the top of a module of the "
                        "job, or install cloudpickle here and in the job")
        self._head = json.dumps({"agentjobs": FORMAT, "python": PYTHON, "function": name},
                                separators=(",", ":")).encode()[:-1]
        self._pickle = dump_value(function)
        self._is_of_dask = module.startswith("dask.")

    def build_payload(self, chunk: Sequence[tuple[Any, ...]], kwargs: Mapping[str, Any]) -> bytes:
        pickles = self._pickle + dump_value((chunk, kwargs))
        if self._is_of_dask:
            _dask.refuse_disk_shuffle(pickles)
        if len(pickles) > INLINE_MAX:
            return b"%s}\n%s" % (self._head, pickles)
        return b'%s,"pickle":"%s"}' % (self._head, binascii.b2a_base64(pickles, newline=False))


def execute_payload(payload: bytes) -> bytes:
    line, _, rest = payload.partition(b"\n")
    head = json.loads(line.decode())
    if head["agentjobs"] != FORMAT:
        raise Error("the caller has another version of agentjobs than the worker: use the same")
    if head["python"] != PYTHON:
        raise Error(f"the caller has {head['python']} and the worker {PYTHON}: use the same")
    pickles = io.BytesIO(rest or binascii.a2b_base64(head["pickle"]))
    function = pickle.load(pickles)
    chunk, kwargs = pickle.load(pickles)
    return dump_result([function(*args, **kwargs) for args in chunk])


def encode_exception(error: BaseException) -> str | None:
    try:
        return binascii.b2a_base64(dump_result(error), newline=False).decode()
    except Exception:  # the caller gets a RunError with the traceback
        return None


class ChunkCodec(Codec):
    def build_headers(self) -> dict[str, str]:
        return _mark.build_headers()

    def decode_output(self, output: bytes) -> Any:
        if not output.startswith(pickle.PROTO):
            raise Error("the output is no pickle: the job must call agentjobs.serve(pickles=True)")
        return pickle.loads(output)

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
