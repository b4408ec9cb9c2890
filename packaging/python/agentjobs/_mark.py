"""The mark by which a worker tells an Executor's call from data that looks like one.

The mark is in the request's headers, so no payload can set it, and it needs no entry in `callers`:

    tracestate: Agentjobs=PARENT           a node of 0.5.0 passes only a trace to a batch's runs
    Content-Type: application/x-agentjobs  in addition, for a run that is submitted alone

Later nodes give the mark only to that run's worker (agent/jobs/run_mark.h). A node of 0.5.0 takes
it for a trace, which a hook may send, and which later steps and `agent submit` in a job inherit. So
the worker also checks the run's trigger, and that PARENT is the id of the run that submitted it, if
any. The capital makes the key invalid in W3C's syntax, so that tracing libraries do not pass it on.
"""
import os
from collections.abc import Mapping

KEY = "Agentjobs="
TYPE = "application/x-agentjobs"


def build_headers() -> dict[str, str]:
    """A node ignores a tracestate that comes without a traceparent."""
    return {"traceparent": f"00-{os.urandom(16).hex()}-{os.urandom(8).hex()}-01",
            "tracestate": KEY + os.environ.get("AGENT_RUN_ID", "none"), "Content-Type": TYPE}


def is_triggered(context: Mapping[str, str]) -> bool:
    """`context` has the run's variables. The node sends none with a plain call."""
    return bool(context) and context.get("AGENT_TRIGGER") != "api"


def is_direct_call(context: Mapping[str, str]) -> bool:
    """A repetition counts as a call of the API, although its payload may be a hook's. Its cause is
    a run of the same job, while the calls that a worker makes name no run."""
    is_repetition = ("AGENT_CAUSE_RUN" in context
                     and context.get("AGENT_CAUSE_JOB", "") == os.environ.get("AGENT_JOB", ""))
    return not is_triggered(context) and not is_repetition


def has_mark(context: Mapping[str, str]) -> bool:
    mark = KEY + context.get("AGENT_CAUSE_RUN", "")
    members = context.get("TRACESTATE", "").split(",")  # a proxy may add its own
    return (any(member.strip().startswith(mark) for member in members)
            and ("AGENT_BATCH_ID" in context or context.get("AGENT_PAYLOAD_TYPE") == TYPE))


def remove_mark(context: Mapping[str, str]) -> dict[str, str]:
    """Returns the run's variables without those that carry a mark."""
    hidden = ["TRACEPARENT", "TRACESTATE"] if KEY in context.get("TRACESTATE", "") else []
    if context.get("AGENT_PAYLOAD_TYPE") == TYPE:
        hidden.append("AGENT_PAYLOAD_TYPE")
    return {name: value for name, value in context.items() if name not in hidden}
