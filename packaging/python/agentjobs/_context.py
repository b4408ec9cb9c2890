"""What a worker knows of the run that it executes."""
import json
import os
import re
import time
import types

from . import _mark
from ._ids import format_id

CONTEXT = re.compile(rb"\nLambda-Runtime-Client-Context: ([^\r]+)")
DEADLINE = re.compile(rb"\nLambda-Runtime-Deadline-Ms: (\d+)")
ARN = re.compile(rb"\nLambda-Runtime-Invoked-Function-Arn: (\S+)")

replaced: dict[bytes, bytes | None] = {}  # what os.environ had before the current run's variables


def read_sent_variables(head: bytes) -> dict[str, str]:
    """The node sends none with the first attempt of a plain call."""
    return dict(json.loads(found[1])["custom"]) if (found := CONTEXT.search(head)) else {}


def read_deadline_ms(head: bytes) -> int:
    return int(found[1]) if (found := DEADLINE.search(head)) else 0


def build_variables(head: bytes, request_id: bytes) -> dict[str, str]:
    """Returns all variables of the run. An Executor's mark is left out, or else the runs that the
    handler submits would inherit it."""
    run_id = format_id(int(request_id.replace(b"-", b""), 16))
    seconds, ms = divmod(read_deadline_ms(head), 1000)
    deadline = time.strftime(f"%Y-%m-%dT%H:%M:%S.{ms:03}000Z", time.gmtime(seconds))
    return {"AGENT_RUN_ID": run_id, "AGENT_PIPELINE_ID": run_id, "AGENT_ATTEMPT": "1",
            "AGENT_TRIGGER": "api", "AGENT_DEADLINE": deadline,
            **_mark.remove_mark(read_sent_variables(head))}


def build_lambda_context(head: bytes, request_id: bytes) -> object:
    """Returns the second argument of a handler that was written for AWS Lambda."""
    deadline_ms, arn = read_deadline_ms(head), ARN.search(head)
    return types.SimpleNamespace(
        aws_request_id=request_id.decode(), invoked_function_arn=arn and arn[1].decode(),
        function_name=os.getenv("AWS_LAMBDA_FUNCTION_NAME"),
        function_version=os.getenv("AWS_LAMBDA_FUNCTION_VERSION"),
        memory_limit_in_mb=os.getenv("AWS_LAMBDA_FUNCTION_MEMORY_SIZE"),
        log_group_name=os.getenv("AWS_LAMBDA_LOG_GROUP_NAME"),
        log_stream_name=os.getenv("AWS_LAMBDA_LOG_STREAM_NAME"), identity=None,
        client_context=types.SimpleNamespace(custom=build_variables(head, request_id)),
        get_remaining_time_in_millis=lambda: max(deadline_ms - time.time_ns() // 1_000_000, 0))


def takes_lambda_context(handler: object) -> bool:
    """Whether the handler is a function or method that cannot be called with one argument.
    Importing `inspect` would slow a worker's start."""
    function = getattr(handler, "__func__", handler)
    if not isinstance(function, types.FunctionType):
        return False
    required = function.__code__.co_argcount - len(function.__defaults__ or ())
    return required - (function is not handler) == 2


def set_variables(variables: dict[str, str]) -> None:
    """Puts a run's variables into os.environ, in place of the previous run's."""
    wanted = {name.encode(): value.encode() for name, value in variables.items()}
    for name in replaced.keys() - wanted.keys():
        if (own := replaced.pop(name)) is None:
            os.environb.pop(name, None)
        else:
            os.environb[name] = own
    for name, value in wanted.items():
        replaced.setdefault(name, current := os.environb.get(name))
        if value != current:
            os.environb[name] = value
