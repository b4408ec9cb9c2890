"""The judge of a team's day passes a right record, and fails each doctored one."""
import dataclasses
import json

import pytest

from team_day import judge
from team_day.record import (Answer, Deploy, Execution, Failure, Fault, LastingFault, Message,
                             Record, Request, read_ledger)

ORDER, TASK = {"key": "call-1", "number": 7}, {"key": "line-1", "number": 1}
PRICE = '{"key": "call-1", "price": 701}\n'
PLANNED = "2024-01-03T00:15:00"
# The run, job, pipeline, planned time, input and output of each execution.
EXECUTIONS = (
    ("O", "order", "O", "", json.dumps(ORDER), PRICE),
    ("R", "receipt", "O", "", PRICE, "receipt for call-1\n"),
    ("S", "simulate", "B", "", json.dumps(TASK), "line-1 1\n"),
    ("X", "traffic-extract", "X", PLANNED, "", '["blog", "docs", "shop"]\n'),
    ("C1", "traffic-count", "X", PLANNED, '"blog"', '{"site": "blog", "visits": 1}\n'),
    ("C2", "traffic-count", "X", PLANNED, '"docs"', '{"site": "docs", "visits": 2}\n'),
    ("C3", "traffic-count", "X", PLANNED, '"shop"', '{"site": "shop", "visits": 3}\n'),
    ("E", "traffic-errors", "X", PLANNED, "", "3\n"),
    ("T", "traffic-report", "X", PLANNED, "{}", "2024-01-02: blog 1, docs 2, shop 3; errors: 3\n"),
)


@pytest.fixture
def day():
    """All work is sent at second 100, and executed on n1 from 101 to 102."""
    return Record(
        executions=[Execution(run, 101, job, run, "n1", 1, payload, root, planned, 102, output)
                    for run, job, root, planned, payload, output in EXECUTIONS],
        requests=[Request("order", "call-1", 100, 100, "call", ["O"], ORDER),
                  Request("simulate", "line-1", 100, 100, "line", payload=TASK),
                  Request("traffic-extract", PLANNED, 100, 100, "backfill", ["X"])],
        deploys=[Deploy(job, 1, 0, 1) for job in {row[1] for row in EXECUTIONS}],
        answers=[*(Answer(row[0], row[1], 200, "succeeded", row[-1]) for row in EXECUTIONS),
                 Answer("B", "simulate", 200, "succeeded", "line-1 1\n")],
        batches={"B": ["line-1"]}, called_back=["O"])


def list_failed_checks(day):
    return sorted(judge.judge_day(day))


def repeat_execution(day, index, **changes):
    day.executions.append(dataclasses.replace(day.executions[index], began=130, ended=131,
                                              **{"node": "n2", **changes}))


def test_a_right_day_passes(day):
    assert judge.judge_day(day) == {}


@pytest.mark.parametrize("index", range(len(EXECUTIONS)))
def test_each_execution_is_needed_and_checked(day, index):
    execution = day.executions[index]
    execution.output += "1"
    assert "wrong results" in list_failed_checks(day)
    day.executions.remove(execution)
    assert "work not done" in list_failed_checks(day)


@pytest.mark.parametrize("index", range(len(EXECUTIONS) + 1))
def test_each_answer_is_needed_and_checked(day, index):
    day.answers[index].output = ""
    assert list_failed_checks(day) == ["wrong results"]
    day.answers[index].state = "answered with 404"
    assert list_failed_checks(day) == ["lost results"]


def test_a_success_stays_a_success(day):
    day.answers += [Answer("O", "order", 201, "running"), day.answers[0]]
    assert list_failed_checks(day) == ["lost results"]


def test_a_time_of_a_schedule_needs_a_run(day):
    day.requests.append(Request("report", PLANNED, 100, 100, "slot"))
    assert list_failed_checks(day) == ["work not done"]


def test_a_run_gets_the_input_that_was_sent(day):
    day.requests[0].payload = ORDER | {"number": 8}
    day.executions[1].payload = '{"key": "call-1"}'
    assert len(judge.judge_day(day)["wrong inputs"]) == 2


def test_a_call_back_is_needed(day):
    day.called_back.clear()
    assert list_failed_checks(day) == ["missing call-backs"]


@pytest.mark.parametrize("later, is_right", [
    ([(2, 90, 99)], False), ([(2, 90, 100.5)], True), ([(2, 50, 51), (1, 100.5, 103)], True),
    ([(2, 50, 51), (1, 102, 103)], False)])
def test_a_version_was_current_between_submit_and_start(day, later, is_right):
    day.deploys += [Deploy("order", *deploy) for deploy in later]
    assert list_failed_checks(day) == ([] if is_right else ["wrong versions"])


@pytest.mark.parametrize("job, fault, may_be_old", [
    ("order", Fault("cable", "n1", False, 94, 99), True),
    ("order", Fault("cable", "n2", False, 94, 99), False),
    ("order", Fault("cable", "n1", False, 60, 99), False),
    ("order", Fault("reboot", "n1", False, 94, 99), False),
    ("traffic-extract", Fault("cable", "n1", False, 60, 99), True)])
def test_a_node_that_was_cut_off_may_lack_a_deploy(day, job, fault, may_be_old):
    day.requests[0].node = "n1"
    day.deploys.append(Deploy(job, 2, 95, 97))
    day.faults.append(fault)
    assert list_failed_checks(day) == ([] if may_be_old else ["wrong versions"])


@pytest.mark.parametrize("fault, is_cause", [
    (Fault("reboot", "n1", True, 101), True), (Fault("cable", "n3", False, 99), True),
    (Fault("death", "n4", True, 101), False), (Fault("leave", "n1", False, 101), False),
    (Fault("death", "n1", False, 120), False), (Fault("cable", "n1", False, 60), False)])
def test_a_second_execution_needs_a_cause(day, fault, is_cause):
    repeat_execution(day, 0)
    day.faults.append(fault)
    assert list_failed_checks(day) == ([] if is_cause else ["executed again without a cause"])


@pytest.mark.parametrize("index, kind, is_cause", [
    (0, "death", True), (0, "leave", False), (1, "cable", True), (1, "death", False),
    (3, "reboot", False)])
def test_a_second_run_needs_a_cause(day, index, kind, is_cause):
    repeat_execution(day, index, run="other")
    day.faults.append(Fault(kind, "n3", False, 100))
    assert list_failed_checks(day) == ([] if is_cause else ["second runs without a cause"])


def test_a_repeated_key_gets_the_same_run(day):
    day.requests[0].runs.append("other")
    assert "second runs without a cause" in list_failed_checks(day)


def test_one_pipeline_runs_at_a_time(day):
    day.executions.append(dataclasses.replace(
        day.executions[3], run="Y", pipeline="Y", planned="2020-01-01T00:15:00", output="[]"))
    assert list_failed_checks(day) == ["overlapping pipelines"]


def test_a_retry_hides_no_failure(day):
    day.failed_runs.append(Answer("O", "order", 150, "failed"))
    assert list_failed_checks(day) == ["failed without a cause"]
    next(d for d in day.deploys if d.job == "order").is_broken = True
    assert list_failed_checks(day) == []


@pytest.mark.parametrize("attempts, is_right", [(3, False), (4, True)])
def test_a_batch_may_fail_when_faults_have_used_up_the_retries(day, attempts, is_right):
    day.failed_runs.append(Answer("B", "simulate", 90, "failed"))
    for at in range(10, 10 + 20 * attempts, 20):
        day.executions.append(dataclasses.replace(day.executions[2], began=at, ended=None,
                                                  output=None))
        day.faults.append(Fault("reboot", "n1", False, at + 5, at + 6))
    assert (not list(judge.find_causeless_failures(day))) == is_right


@pytest.mark.parametrize("fault, is_right", [
    (Fault("cable", "n1", False, 15, 25), True), (Fault("cable", "n2", False, 15, 25), False),
    (Fault("cable", "n1", False, 12, 15), False), (Fault("cable", "n1", False, 22, 25), False)])
def test_an_attempt_that_ends_on_a_node_that_is_cut_off_is_lost(day, fault, is_right):
    day.failed_runs.append(Answer("B", "simulate", 90, "failed"))
    day.executions.append(dataclasses.replace(day.executions[2], began=10, ended=20))
    day.faults.append(fault)
    for at in (30, 50, 70):
        day.executions.append(dataclasses.replace(day.executions[2], began=at, ended=None,
                                                  output=None))
        day.faults.append(Fault("reboot", "n1", False, at + 5, at + 6))
    assert (not list(judge.find_causeless_failures(day))) == is_right


@pytest.mark.parametrize("chat, is_told", [
    ([], False), ([(419, "`n1` is gone")], True), ([(421, "`n1` is gone")], False),
    ([(310, "`n12` is gone")], False), ([(310, "Ended: `n1 is gone`")], False),
    ([(310, "n1 has a call-back that waits")], False),
    ([(10, "n1 is gone"), (50, "Ended: n1"), (60, "n1 is gone"), (90, "Ended: n1 ended twice")],
     True),
    ([(10, "n1 is gone"), (50, "Ended: n1"), (60, "n1 is gone"), (90, "Ended: n1 is waiting")],
     True),
    ([(10, "n1 is gone")], False), ([(10, "n1 is gone"), (50, "Ended: n1")], False),
    ([(10, "n1 is gone"), (50, "Ended: n1"), (90, "n1 is gone")], True)])
def test_a_lasting_failure_reaches_the_chat_in_two_minutes(day, chat, is_told):
    day.failures.append(Failure("a pulled cable", "n1", 300))
    day.chat = [Message(*message) for message in chat]
    assert list_failed_checks(day) == ([] if is_told else ["late or missing in the chat"])


def test_the_ledger_pairs_starts_and_ends(tmp_path):
    start = {"began": 1, "job": "order", "run": "O", "node": "n1", "version": 1}
    lines = [{"id": "a", **start}, {"id": "b", **start}, {"id": "b", "ended": 2, "output": "x"}]
    (tmp_path / "lines").write_text("".join(json.dumps(line) + "\n" for line in lines) + '{"id')
    assert [(e.ended, e.output) for e in read_ledger(tmp_path / "lines")] == [
        (None, None), (2, "x")]


@pytest.mark.parametrize("state, subjects, passes", [
    ("queued", ["n9"], True), ("queued", ["pinned"], True), ("failed", [], True),
    ("queued", ["n2"], False), ("answered with 404", ["n9"], False)])
def test_during_a_lasting_fault_a_run_ends_or_each_member_explains_it(day, state, subjects, passes):
    day.lasting = LastingFault("n9", "pinned", ["P"], {"n1": ["n9"], "n2": subjects})
    day.answers.append(Answer("P", "pinned", 200, state))
    assert list_failed_checks(day) == ([] if passes else ["waiting without a problem"])
