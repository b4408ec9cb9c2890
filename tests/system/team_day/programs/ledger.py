"""Writes each execution's start and end into the ledger, a file outside of the cluster.

As a program, `python3 -m ledger MODULE` executes that module, with the run's input and output."""
import io
import json
import os
import runpy
import sys
import time

from release import BROKEN_JOB, VERSION


def write_line(**members):
    """One write to a file that is open for appending does not mix with other writes."""
    with open("/ledger/lines", "ab", buffering=0) as ledger:
        ledger.write(json.dumps(members).encode() + b"\n")


def record_execution(payload, compute_output):
    env, execution = os.environ, os.urandom(8).hex()
    write_line(id=execution, began=time.time(), job=env["AGENT_JOB"], run=env["AGENT_RUN_ID"],
               node=env["AGENT_NODE"], version=VERSION, payload=payload,
               pipeline=env.get("AGENT_PIPELINE_ID", ""), planned=env.get("AGENT_SCHEDULED_AT", ""))
    if env["AGENT_JOB"] == BROKEN_JOB:
        write_line(id=execution, ended=time.time())
        raise RuntimeError(f"version {VERSION} is broken")
    output = compute_output()
    write_line(id=execution, ended=time.time(), output=output)
    return output


def run_module(name, payload):
    sys.stdin, sys.stdout = io.StringIO(payload), io.StringIO()
    try:
        runpy.run_module(name, run_name="__main__")
        return sys.stdout.getvalue()
    finally:
        sys.stdout = sys.__stdout__


if __name__ == "__main__":
    text = sys.stdin.read()
    sys.stdout.write(record_execution(text, lambda: run_module(sys.argv[1], text)))
