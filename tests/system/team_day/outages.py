"""What happens to the machines. Full members fail one at a time, as the manual asks. Runners fail
beside that."""
import contextlib
import random
import time
from collections.abc import Iterator

from managed import Machine

from team_day.day import Day
from team_day.machines import GaveUp
from team_day.record import Failure, Fault

REPAIR_S = 420  # longer than cluster.repair_after
UNREPAIRED = ("node_missing", "node_catching_up", "replicas_lacking")


class Outages:
    """The faults of either the full members or the runners."""

    def __init__(self, day: Day, of_runners: bool) -> None:
        self.day, self.office, self.of_runners = day, day.office, of_runners
        self.rng: random.Random = day.make_random(f"outages {of_runners}")

    @contextlib.contextmanager
    def record_fault(self, kind: str, machine: Machine) -> Iterator[Fault]:
        fault = Fault(kind, machine.name, self.of_runners, time.time())
        self.day.record.faults.append(fault)
        self.day.log_event(f"{kind} of {'runner ' * self.of_runners}{machine.name} begins")
        yield fault
        fault.ended = time.time()
        self.day.log_event(f"{kind} of {machine.name} has ended")

    def pull_cable_briefly(self, machine: Machine) -> None:
        with self.record_fault("cable", machine):
            self.office.pull_cable(machine)
            time.sleep(self.rng.uniform(2, 15))
            self.office.plug_cable(machine)

    def pull_cable_for_long(self, machine: Machine) -> None:
        with self.record_fault("cable", machine) as fault:
            self.office.pull_cable(machine)
            if not self.of_runners:
                self.day.await_chat(Failure("a pulled cable", machine.name, fault.began))
            time.sleep(max(0, fault.began + self.rng.uniform(30, 90) - time.time()))
            self.office.plug_cable(machine)

    def reboot_machine(self, machine: Machine) -> None:
        with self.record_fault("reboot", machine):
            self.office.cut_power(machine)
            time.sleep(self.rng.uniform(3, 25))
            self.office.plug_cable(machine)
            machine.start()

    def replace_by_leave(self, machine: Machine) -> None:
        self.office.add_machine(self.of_runners)
        with self.record_fault("leave", machine):
            machine.is_away = True
            p = self.office.try_command("leave", machine.name, "--wait", at=machine, timeout=600)
            if p.returncode != 0 or machine.process.wait(60) != 0:
                raise GaveUp(f"agent leave {machine.name} --wait failed: {p.stderr}")
            self.office.discard_machine(machine)

    def replace_after_death(self, machine: Machine) -> None:
        with self.record_fault("death", machine) as fault:
            self.office.cut_power(machine)
            if self.of_runners:
                time.sleep(self.rng.uniform(5, 30))
            else:
                self.day.await_chat(Failure("a dead machine", machine.name, fault.began))
            self.office.discard_machine(machine)
            self.office.add_machine(self.of_runners)
            if not self.of_runners:
                self.office.run_command("nodes", "rm", machine.name)

    def await_repair(self) -> None:
        """Returns when no full member's status speaks against taking another node away."""
        end = time.monotonic() + REPAIR_S
        while problems := [
                problem for machine in self.office.list_machines(False)
                for problem in self.office.read_json("/v1/problems", at=machine)["problems"]
                if problem["code"] in UNREPAIRED]:
            if time.monotonic() > end:
                raise GaveUp(f"the cluster was not repaired within {REPAIR_S} s: {problems[0]}")
            time.sleep(2)

    def cause_faults(self) -> None:
        """A replacement takes the oldest machine, so that soon none of the first ones is left."""
        replacements = [self.replace_by_leave, self.replace_after_death]
        kinds = [self.pull_cable_briefly, self.pull_cable_for_long, self.reboot_machine]
        for cause_fault in self.day.draw_events(kinds + replacements, self.rng):
            time.sleep(self.rng.uniform(15, 35))
            machines = self.office.list_machines(self.of_runners)
            cause_fault(machines[0] if cause_fault in replacements else self.rng.choice(machines))
            if not self.of_runners:
                self.await_repair()
