"""A fault that nobody mends: a further runner keeps crashing, and one job can run only there."""
import json
import time

from team_day.day import Day
from team_day.machines import PATIENCE_S, GaveUp
from team_day.projects import BASE
from team_day.record import Failure, LastingFault

JOB = "pinned"
RESTART_S = 2  # RestartSec of the service


class CrashingRunner:
    """Users send no commands to this runner, and no other outage happens to it."""

    def __init__(self, day: Day) -> None:
        self.day, self.office = day, day.office
        self.machine = self.office.add_machine(is_runner=True)
        self.office.listed = [m for m in self.office.listed if m is not self.machine]
        self.fault = day.record.lasting = LastingFault(self.machine.name, JOB)
        self.office.run_command("apply", "-f", "-", stdin=json.dumps({
            "name": JOB, "image": BASE,
            "command": ["python3", "-c", "import time; time.sleep(86400)"],
            "require": [f"node.name={self.machine.name}"]}))
        # The fault meets one run while that executes, and one before it is due.
        for delay in ("0s", "60s"):
            self.fault.runs.append(self.office.run_command(
                "submit", "--idempotency-key", f"{JOB}-{delay}", "--delay", delay, JOB
            ).stdout.strip())

    def keep_crashing(self) -> None:
        rng = self.day.make_random("crashes")
        self.day.log_event(f"{self.machine.name} keeps crashing")
        self.day.record.failures.append(
            Failure("a runner that keeps crashing", self.machine.name, time.time()))
        while not self.day.closes.wait(rng.uniform(1, 3)):
            self.machine.kill()
            time.sleep(RESTART_S)
            self.machine.start(wait=False)

    def list_problem_subjects(self, at) -> list[str]:
        return [p["subject"] for p in self.office.read_json("/v1/problems", at=at)["problems"]
                if p["severity"] != "info"]

    def await_problem(self) -> None:
        """From then on the runner gets no work, so its crashes excuse nothing."""
        end = time.monotonic() + PATIENCE_S
        while not any(p["code"] == "node_crashing"
                      for p in self.office.read_json("/v1/problems")["problems"]):
            if time.monotonic() > end:
                raise GaveUp(f"no problem says that {self.machine.name} keeps crashing")
            time.sleep(1)

    def record_outcome(self) -> None:
        for run in self.fault.runs:
            self.day.read_answer(JOB, run)
        self.fault.subjects = {machine.name: self.list_problem_subjects(machine)
                               for machine in self.office.list_machines(False)}
