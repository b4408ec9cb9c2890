"""What the team does to its jobs: deploys, rollbacks, broken versions, and retries."""
import itertools
import json
import random
import re
import threading
import time

from team_day.day import Day
from team_day.machines import PATIENCE_S, GaveUp
from team_day.projects import BASE, Project
from team_day.record import Answer, Deploy, Failure, read_ledger

BREAKABLE = (("shop", "order"), ("quote", "quote"), ("pipeline", "traffic-errors"))


class Users:
    def __init__(self, day: Day, projects: dict[str, Project]) -> None:
        self.day, self.office, self.record, self.projects = day, day.office, day.record, projects
        self.versions = itertools.count(1)
        self.locks = {project: threading.Lock() for project in projects.values()}
        # The versions that each project has had, each with the revisions of its jobs.
        self.history: dict[Project, list[tuple[int, dict[str, int]]]] = {}
        self.broken_job: str | None = None

    def change_jobs(self, deploys: list[Deploy], *command: object) -> dict[str, int]:
        """Returns the jobs' new revisions. The command warns of the nodes that lack the change. If
        those are several full members, its node may be cut off, and the user repeats it."""
        self.record.deploys += deploys
        end = time.monotonic() + PATIENCE_S
        while True:
            p = self.office.run_command(*command, "-o", "json")
            named = set(re.findall(r"\w+", p.stderr))
            if sum(m.name in named for m in self.office.list_machines(False)) < 2:
                break
            if time.monotonic() > end:
                raise GaveUp(f"agent {command[0]} kept warning: {p.stderr}")
        for deploy in deploys:
            deploy.confirmed = time.time()
            self.day.log_event(f"{deploy.kind} of {deploy.job}: version {deploy.version}"
                               + ", broken" * deploy.is_broken)
        printed = json.loads(p.stdout)
        return {job["name"]: job["revision"]
                for job in ([printed["job"]] if command[0] == "rollback" else printed)}

    def deploy_version(self, project: Project, broken_job: str | None = None) -> int:
        version = next(self.versions)
        project.write_version(version, broken_job)
        deploys = [Deploy(job, version, time.time(), is_broken=job == broken_job)
                   for job in project.jobs]
        revisions = self.change_jobs(deploys, "apply", "-f", project.folder / "job.yaml")
        self.history.setdefault(project, []).append((version, revisions))
        return version

    def roll_back(self, project: Project) -> None:
        """Names the revision, because the command may have to be repeated."""
        version, revisions = self.history[project][-2]
        restored = {}
        for job in project.jobs:
            restored |= self.change_jobs([Deploy(job, version, time.time(), kind="rollback")],
                                         "rollback", job, revisions[job])
        self.history[project].append((version, restored))

    def keep_deploying(self) -> None:
        """A third of the versions are rolled back. A project that is broken stays as it is."""
        rng = self.day.make_random("deploys")
        for project in self.day.draw_events(list(self.projects.values()), rng):
            pause, regret_after = rng.uniform(5, 25), rng.choice((0, 0, rng.uniform(1, 20)))
            time.sleep(pause)
            if self.locks[project].acquire(blocking=False):
                try:
                    self.deploy_version(project)
                    if regret_after:
                        time.sleep(regret_after)
                        self.roll_back(project)
                finally:
                    self.locks[project].release()

    def await_failure(self, job: str, version: int) -> float:
        """Returns the time at which that version first failed."""
        end = time.monotonic() + 2 * PATIENCE_S
        while time.monotonic() < end:
            time.sleep(5)
            for e in read_ledger(self.office.ledger):
                if (e.job, e.version) == (job, version) and e.ended:
                    return e.ended
        raise GaveUp(f"version {version} of {job} was never executed")

    def deploy_broken_version(self, rng: random.Random) -> None:
        name, job = rng.choice(BREAKABLE)
        project = self.projects[name]
        with self.locks[project]:
            self.broken_job = job
            try:
                began = self.await_failure(job, self.deploy_version(project, job))
                self.day.await_chat(Failure("a broken deploy", job, began))
                time.sleep(rng.uniform(0, 15))
            finally:
                rng.choice((self.roll_back, self.roll_back, self.deploy_version))(project)
                self.broken_job = None

    def add_failing_job(self, rng: random.Random) -> None:
        """A new job fails at each time of its schedule, until it is deleted."""
        name, began = f"sync-{rng.randrange(10**6)}", time.time()
        self.office.run_command("apply", "-f", "-", stdin=json.dumps({
            "name": name, "image": BASE, "command": ["python3", "-c", "raise SystemExit(3)"],
            "triggers": {"schedules": [{"run_every": "10s"}]}}))
        self.day.log_event(f"{name} keeps failing")
        self.day.await_chat(Failure("a job that keeps failing", name, began))
        self.office.send_request("DELETE", f"/v1/jobs/{name}")

    def keep_breaking(self) -> None:
        rng = self.day.make_random("breaks")
        for act in self.day.draw_events([self.deploy_broken_version, self.add_failing_job], rng):
            time.sleep(rng.uniform(20, 80))
            act(rng)

    def retry_failed_runs(self) -> None:
        """Retries each failed run with the current code, once its job is mended. A retry that is
        refused is repeated in the next round."""
        jobs = {job for project in self.projects.values() for job in project.jobs}
        while not self.day.closes.wait(8):
            listed = self.office.read_json("/v1/runs?state=failed,lost,timed_out&limit=1000")
            for run in listed["runs"]:
                if run["job"] not in jobs or run["job"] == self.broken_job:
                    continue
                self.record.failed_runs.append(Answer(
                    run["id"], run["job"], time.time(), run["state"], reason=run.get("reason", "")))
                whole = ["--pipeline"] if run["job"].startswith("traffic-") else []
                if self.office.try_command("retry", "--current", *whole, run["id"],
                                           timeout=10).returncode == 0:
                    self.record.retried.append(run["id"])
