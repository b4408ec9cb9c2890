"""Holds a day's record against packaging/manual/guarantees.md. Each check yields a sentence for
each violation."""
import collections
import itertools
import json
import math
import re
import time
from collections.abc import Iterator

from conftest import ENDED

from team_day import results
from team_day.record import Answer, Execution, Failure, Fault, Message, Record, Request

CHAT_S = 120
# A node that is cut off starts runs for some seconds more, and an end takes a moment to reach a
# replica. This bounds both on a busy machine.
NEAR_S = 10
REUNION_S = 15  # the sides of a split find each other within this time after the repair
LOST_RETRIES = 3
UNFINISHED = ("queued", "preparing", "running")
STEPS = ("receipt", "traffic-count", "traffic-errors", "traffic-report")


def format_time(at: float) -> str:
    """In UTC, as in the nodes' logs."""
    return time.strftime("%H:%M:%S", time.gmtime(at)) + f".{int(at % 1 * 10)}"


def describe_execution(e: Execution) -> str:
    return f"{e.job} {e.run} (version {e.version}, on {e.node} at {format_time(e.began)})"


def parse_payload(e: Execution):
    try:
        return json.loads(e.payload)
    except ValueError:
        return {"key": f"of {e.run}, whose input is no JSON"}


def identify_work(e: Execution) -> tuple[str, str]:
    """Returns the job and a key. Executions with the same pair did the same work."""
    if e.job in STEPS:
        return e.job, e.pipeline + (f" {parse_payload(e)}" if e.job == "traffic-count" else "")
    return e.job, e.planned[:19] if e.planned else parse_payload(e)["key"]


def group_by(items, find_key) -> dict:
    groups = collections.defaultdict(list)
    for item in items:
        groups[find_key(item)].append(item)
    return groups


def list_due_work(record: Record) -> Iterator[tuple[str, str]]:
    """Yields the requests, and the steps that have to follow their runs."""
    by_work = group_by(record.executions, identify_work)
    for request in list(record.requests):
        yield request.job, request.key
        for root in request.runs or [e.run for e in by_work[request.job, request.key][-1:]]:
            if request.job == "order":
                yield "receipt", root
            if request.job == "traffic-extract":
                sites = results.count_visits(results.find_reported_day(request.key))
                yield from (("traffic-count", f"{root} {site}") for site in sites)
                yield from (("traffic-errors", root), ("traffic-report", root))


def find_undone_work(record: Record) -> Iterator[str]:
    done = {identify_work(e) for e in record.executions if e.output is not None}
    for job, key in list_due_work(record):
        if (job, key) not in done:
            yield f"{job} {key} was due, and no execution of it has succeeded"


def find_missing_call_backs(record: Record) -> Iterator[str]:
    delivered = set(record.called_back)
    for request in list(record.requests):
        if request.kind == "call" and request.runs[0] not in delivered:
            yield f"no call-back told of the success of {request.job} {request.runs[0]}"


def find_lost_results(record: Record) -> Iterator[str]:
    """The cluster must still have the success of all work, under each id that a user was given."""
    last = {answer.run: answer for answer in record.answers}
    by_work = group_by(record.executions, identify_work)
    given = {(r.job, r.key): r.runs[:1] for r in record.requests}
    wanted = [given.get(work) or [e.run for e in by_work[work]] for work in list_due_work(record)]
    for runs in filter(None, wanted + [[batch] for batch in record.batches]):
        if not any(run in last and last[run].state == "succeeded" for run in runs):
            yield f"{runs[0]} has not succeeded; the cluster's last answer: {last.get(runs[0])}"
    succeeded = set()
    for answer in record.answers:
        if answer.state == "succeeded":
            succeeded.add(answer.run)
        elif answer.run in succeeded:
            yield f"{answer.job} {answer.run} had succeeded, and then was {answer.state}"


def find_wrong_inputs(record: Record) -> Iterator[str]:
    """A receipt gets its order's output. Each other step's input shows in the pipeline's result."""
    payloads = {(r.job, r.key): r.payload for r in record.requests}
    by_run = group_by(record.executions, lambda e: e.run)
    for e in record.executions:
        if e.job == "receipt":
            is_right = any(e.payload == order.output for order in by_run[e.pipeline])
        else:
            sent = payloads.get(identify_work(e))
            is_right = sent is None or sent == parse_payload(e)
        if not is_right:
            yield f"{describe_execution(e)} got the input {e.payload!r}"


def find_wrong_results(record: Record) -> Iterator[str]:
    finished = [e for e in record.executions if e.output is not None]
    for e in finished:
        if not results.is_right_output(e, e.output):
            yield f"{describe_execution(e)} wrote {e.output!r}, not {results.compute_output(e)!r}"
    by_run, by_work = group_by(finished, lambda e: e.run), group_by(finished, identify_work)
    given = {r.runs[0]: (r.job, r.key) for r in record.requests if r.runs}
    for answer in (a for a in record.answers if a.state == "succeeded"):
        if answer.run in record.batches:
            sources = [by_work[answer.job, key] for key in record.batches[answer.run]]
            outputs = (answer.output or "").splitlines()
        else:
            sources = [[e for e in by_run[answer.run]
                        if given.get(e.run) in (None, identify_work(e))]]
            outputs = [answer.output]
        if len(sources) != len(outputs) or not all(
                any(results.is_right_output(e, output) for e in executions)
                for executions, output in zip(sources, outputs)):
            yield (f"the cluster gave {answer.output!r} as the output of {answer.job} "
                   f"{answer.run}, which no execution of that request wrote")


def find_oldest_view(record: Record, request: Request) -> float:
    """Returns the time after which the node that took the request may have missed deploys. A node
    that is cut off stores a backfill, which has no key. It accepts a key with an outdated job only
    if the cable was back before the node noticed."""
    cuts = [f for f in record.faults if f.kind == "cable" and not f.is_runner
            and f.began <= request.accepted and request.sent <= f.ended + REUNION_S
            and request.node in ("", f.node)
            and (request.kind == "backfill" or f.ended - f.began < NEAR_S)]
    return min([request.sent, *(f.began for f in cuts)])


def find_wrong_versions(record: Record) -> Iterator[str]:
    sent = {(r.job, r.key): r.sent if r.kind == "slot" else find_oldest_view(record, r)
            for r in record.requests}
    nodes = {(r.job, r.key): f" at {r.node}" for r in record.requests if r.node}
    deploys = group_by(record.deploys, lambda d: d.job)
    by_run = group_by(record.executions, lambda e: e.run)
    for e in record.executions:
        work = identify_work(e)
        # A step is submitted after the start of its pipeline.
        since = by_run[e.pipeline][0].began if e.job in STEPS and by_run[e.pipeline] \
            else sent.get(work, 0)
        replaced = [d.confirmed for d in deploys[e.job][1:]] + [math.inf]
        current = [d.version for d, until in zip(deploys[e.job], replaced)
                   if d.began <= e.began and since <= until]
        if e.version not in current:
            yield (f"{describe_execution(e)} was submitted{nodes.get(work, '')} at "
                   f"{format_time(since)}; only the versions {current} were current since then")


def list_faults(record: Record, since: float, until: float) -> list[Fault]:
    """Returns the faults that began near that time. A leave in good order excuses nothing."""
    return [f for f in record.faults
            if f.kind != "leave" and since - NEAR_S <= f.began <= until + NEAR_S]


def may_execute_again(record: Record, first: Execution, second: Execution) -> bool:
    """Any full member may have been the run's owner. A runner matters only to what it executed."""
    if first.ended is not None and first.output is None:
        return True  # the program failed, and a retry is due
    return any(f.began <= second.began and (f.node == first.node or not f.is_runner)
               for f in list_faults(record, first.began, first.ended or second.began))


def find_repeated_executions(record: Record) -> Iterator[str]:
    for executions in group_by(record.executions, lambda e: e.run).values():
        for first, second in itertools.pairwise(executions):
            if not may_execute_again(record, first, second):
                yield (f"{describe_execution(first)} was executed again on {second.node} at "
                       f"{format_time(second.began)}, and no fault was near")


def find_second_runs(record: Record) -> Iterator[str]:
    """A key may get a second run if a full member fails during the submit. A firing or a step may
    get one only in the first seconds of a split."""
    requests = {(r.job, r.key): r for r in record.requests}
    for work, executions in group_by(record.executions, identify_work).items():
        request = requests.get(work)
        runs = {e.run for e in executions} | set(request.runs if request else ())
        if len(runs) <= (request.tries if request else 1):
            continue
        if request and request.kind in ("call", "line"):
            faults = list_faults(record, request.sent, request.accepted)
        else:
            faults = [f for f in list_faults(record, request.sent if request else
                                             executions[0].began, executions[0].began)
                      if f.kind == "cable"]
        if all(f.is_runner for f in faults):
            yield f"{' '.join(work)} has the runs {sorted(runs)}, and no fault allows that"


def find_overlapping_pipelines(record: Record) -> Iterator[str]:
    """The example's schedule lets one pipeline run at a time, except for steps that are retried."""
    steps = [e for e in record.executions if e.job.startswith("traffic-")]
    pipelines = [p for p in group_by(steps, lambda e: e.pipeline).values()
                 if len({e.run for e in p}) == len(p) and all(e.output is not None for e in p)]
    for earlier, later in itertools.pairwise(pipelines):
        if later[0].began < max(e.ended for e in earlier):
            yield f"{describe_execution(later[0])} began before {earlier[0].pipeline} had ended"


def has_ended_behind_split(record: Record, e: Execution) -> bool:
    """The other nodes treat a node that is cut off as crashed, and retry its attempts."""
    return any(f.kind == "cable" and f.node == e.node and f.began <= e.ended <= f.ended
               for f in record.faults)


def is_line_lost(record: Record, batch: Answer, key: str) -> bool:
    """Have faults cut off every attempt of the batch's line, until it had no retry left?"""
    attempts = [e for e in record.executions
                if identify_work(e) == (batch.job, key) and e.began < batch.at]
    ends = [e.began for e in attempts[1:]] + [batch.at]
    return len(attempts) > LOST_RETRIES and all(
        list_faults(record, e.began, end) if e.ended is None else has_ended_behind_split(record, e)
        for e, end in zip(attempts, ends))


def find_causeless_failures(record: Record) -> Iterator[str]:
    """Users retry every failed run, which would hide a failure that the cluster has caused."""
    broken = {(d.job, d.version) for d in record.deploys if d.is_broken}
    by_run = group_by(record.executions, lambda e: e.run)
    for answer in {(a.run, a.state, a.reason): a for a in record.failed_runs}.values():
        executions = by_run[answer.run] or [
            e for key in record.batches.get(answer.run, ()) for e in record.executions
            if identify_work(e) == (answer.job, key)]
        if any((e.job, e.version) in broken for e in executions):
            continue
        if answer.state == "lost" and any(list_faults(record, e.began, e.ended or answer.at)
                                          for e in executions):
            continue
        if any(is_line_lost(record, answer, key) for key in record.batches.get(answer.run, ())):
            continue
        # An image is lost if the node that took its push dies before it has replicas.
        if answer.reason == "image" and any(
                f.kind == "death" and not f.is_runner for d in record.deploys if d.job == answer.job
                for f in list_faults(record, d.began, d.confirmed)):
            continue
        yield (f"{answer.job} {answer.run} was {answer.state} ({answer.reason}) at "
               f"{format_time(answer.at)}, though its code was not broken")


def measure_chat_delay(chat: list[Message], failure: Failure) -> float:
    """Returns the seconds until a line of the chat named the failure's job or node as a problem.
    That is 0 if an earlier such line still stood: a problem that keeps returning is sent once.
    Lines about call-backs, runs that ended twice or a minority's wait do not count."""
    name = re.compile(rf"(?<![\w-]){re.escape(failure.name)}(?![\w-])")
    lines = [(m.at, bool(re.match(r"\W*Ended", line))) for m in list(chat)
             for line in m.text.splitlines()
             if name.search(line) and not re.search("call-back|ended twice|is waiting", line)]
    earlier = [is_end for at, is_end in lines if at < failure.began]
    if any(earlier) and not earlier[-1]:
        return 0
    return min((at - failure.began for at, is_end in lines if at >= failure.began and not is_end),
               default=math.inf)


def find_untold_failures(record: Record) -> Iterator[str]:
    for failure in record.failures:
        delay = measure_chat_delay(record.chat, failure)
        if delay > CHAT_S:
            yield (f"{failure.kind}, {failure.name}, from {format_time(failure.began)}: the chat "
                   + ("never named it" if delay == math.inf else f"named it after {delay:.0f} s"))


def find_unexplained_waits(record: Record) -> Iterator[str]:
    """While a fault lasts, each run ends, or every full member names its node or its job."""
    fault, states = record.lasting, {answer.run: answer.state for answer in record.answers}
    for run in fault.runs if fault else ():
        state = states.get(run, "never read")
        if state in ENDED:
            continue
        if state not in UNFINISHED:
            yield f"{fault.job} {run} was accepted, and then was {state}"
        for member, subjects in fault.subjects.items():
            if not {fault.node, fault.job} & set(subjects):
                yield f"{fault.job} {run} is {state}, and no problem at {member} explains that"


CHECKS = {
    "work not done": find_undone_work,
    "lost results": find_lost_results,
    "wrong inputs": find_wrong_inputs,
    "wrong results": find_wrong_results,
    "wrong versions": find_wrong_versions,
    "executed again without a cause": find_repeated_executions,
    "second runs without a cause": find_second_runs,
    "overlapping pipelines": find_overlapping_pipelines,
    "failed without a cause": find_causeless_failures,
    "missing call-backs": find_missing_call_backs,
    "late or missing in the chat": find_untold_failures,
    "waiting without a problem": find_unexplained_waits,
    "commands and nodes that failed": lambda record: record.complaints,
}


def judge_day(record: Record) -> dict[str, list[str]]:
    """Returns the violations by the name of their check."""
    return {name: found for name, check in CHECKS.items() if (found := list(check(record)))}
