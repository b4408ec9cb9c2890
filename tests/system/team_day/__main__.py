"""A team's day on a cluster from `agent init`, judged from outside. README.md describes it."""
import argparse
import collections
import pathlib
import shutil
import signal
import sys
import tempfile
import time

sys.path[0] = str(pathlib.Path(__file__).resolve().parents[1])
from conftest import ENDED  # noqa: E402

from team_day import judge, load, projects, receivers  # noqa: E402
from team_day.day import Day  # noqa: E402
from team_day.lasting import CrashingRunner  # noqa: E402
from team_day.machines import OFFICE_IP, GaveUp, Office  # noqa: E402
from team_day.outages import Outages  # noqa: E402
from team_day.record import Record, read_ledger  # noqa: E402
from team_day.users import Users  # noqa: E402

FULL_MEMBERS, RUNNERS = 3, 2
SETTLE_S = 420  # a call-back's third try, and a retry of the report, come after five minutes
SHOWN = 10  # violations of each kind


def set_up_cluster(office: Office) -> dict[str, projects.Project]:
    office.found_cluster()
    for _ in range(FULL_MEMBERS - 1):
        office.add_machine(is_runner=False)
    office.await_members(office.listed)
    for _ in range(RUNNERS):
        office.add_machine(is_runner=True)
    url = receivers.Receivers(OFFICE_IP, office.record).url
    office.run_command("notify", "set", stdin=url + receivers.CHAT_PATH)
    office.listed[0].cli("push", "-", projects.BASE, stdin=projects.make_base_layer())
    return projects.make_projects(office.folder / "projects", url + receivers.CALL_BACK_PATH)


def await_open_work(day: Day) -> None:
    """Waits for the ledger and the call-backs, and then asks the cluster for every result."""
    record, end = day.record, time.monotonic() + SETTLE_S
    while True:
        record.executions = read_ledger(day.office.ledger)
        if time.monotonic() > end or not (any(judge.find_undone_work(record))
                                          or any(judge.find_missing_call_backs(record))):
            break
        time.sleep(3)
    jobs = {e.run: e.job for e in record.executions} | dict.fromkeys(record.batches, "simulate")
    jobs |= {request.runs[0]: request.job for request in record.requests if request.runs}
    end = max(end, time.monotonic() + 120)
    for run, job in jobs.items():
        while (state := day.read_answer(job, run).state) != "succeeded" \
                and not state.startswith("answered") and time.monotonic() < end:
            time.sleep(5 if state in ENDED else 1)


def play_work(day: Day, made: dict[str, projects.Project], runner: CrashingRunner) -> None:
    users = Users(day, made)
    for project in made.values():
        users.deploy_version(project)
    runner.await_problem()
    began = time.time()
    day.start_thread(users.retry_failed_runs)
    loads = [day.start_thread(act, day)
             for act in (load.make_calls, load.submit_batches, load.backfill_schedules)]
    for thread in [day.start_thread(act) for act in (
            users.keep_deploying, users.keep_breaking, Outages(day, of_runners=False).cause_faults,
            Outages(day, of_runners=True).cause_faults)]:
        thread.join()
    day.load_ends.set()
    load.expect_slots(day, began, time.time())
    for thread in loads:
        thread.join()
    day.log_event("the load has ended")
    await_open_work(day)
    runner.record_outcome()


def play_day(office: Office, seed: int, seconds: float) -> None:
    made = set_up_cluster(office)
    day = Day(office, seed, seconds)
    runner = CrashingRunner(day)
    crashes = day.start_thread(runner.keep_crashing)
    try:
        play_work(day, made, runner)
    finally:
        day.closes.set()
        crashes.join()
    for machine in office.listed:
        if machine.process.poll() is not None:
            day.record.complaints.append(f"the node {machine.name} is not running")


def count_events(record: Record) -> dict[str, object]:
    def format_counts(names) -> str:
        return ", ".join(f"{name} {n}" for name, n in sorted(collections.Counter(names).items()))
    delays = [judge.measure_chat_delay(record.chat, failure) for failure in record.failures]
    return {
        "requests": format_counts(r.kind for r in record.requests),
        "executions": len(record.executions),
        "of those, repeated": len(record.executions) - len({e.run for e in record.executions}),
        "changes of jobs": format_counts("broken" if d.is_broken else d.kind
                                         for d in record.deploys),
        "retries by users": len(record.retried),
        "faults of full members": format_counts(f.kind for f in record.faults if not f.is_runner),
        "faults of runners": format_counts(f.kind for f in record.faults if f.is_runner),
        "runs that need the crashing runner": format_counts(
            a.state for a in record.answers if record.lasting and a.run in record.lasting.runs),
        "messages in the chat": len(record.chat),
        "seconds until the chat had each lasting failure": " ".join(f"{d:.0f}" for d in delays),
    }


def print_verdict(seed: int, record: Record, violations: dict[str, list[str]]) -> None:
    rows = count_events(record) | {f"BAD: {name}": len(found) for name, found in violations.items()}
    print(f"a team's day, seed {seed}: {'FAILED' if violations else 'passed'}",
          *(f"| {name} | {value} |" for name, value in rows.items()),
          *(f"{name}: {text}" for name, found in violations.items() for text in found[:SHOWN]),
          sep="\n", flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=5)
    parser.add_argument("--seed", type=int, default=int(time.time()))
    parser.add_argument("--logs", type=pathlib.Path, help="where a day that fails leaves its files")
    args = parser.parse_args()
    print(f"a team's day, seed {args.seed}", flush=True)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    folder, record = pathlib.Path(tempfile.mkdtemp(prefix="agent-day-")), Record()
    folder.chmod(0o711)
    office = Office(folder, record)
    try:
        play_day(office, args.seed, args.minutes * 60)
    except (GaveUp, AssertionError, KeyboardInterrupt) as e:
        record.complaints.append(f"the day was broken off: {e!r}")
    finally:
        office.close()
    record.executions = read_ledger(office.ledger)
    record.save(folder / "record.json")
    violations = judge.judge_day(record)
    print_verdict(args.seed, record, violations)
    if violations and not args.logs:
        print(f"The logs and the ledger are in {folder}")
        return 1
    if violations:
        kept = shutil.copytree(folder, args.logs / f"day-{args.seed}", dirs_exist_ok=True)
        print(f"The logs and the ledger are in {kept}")
    shutil.rmtree(folder)
    return 1 if violations else 0


if __name__ == "__main__":
    sys.exit(main())
