"""The team's machines, and the computer from which its users reach them."""
import ctypes
import http.client
import json
import os
import pathlib
import random
import shutil
import ssl
import subprocess
import threading
import time

from conftest import AGENT
from managed import NET, Machine, Site

import cgroups
from sandbox_client import group_name
from team_day.record import Record

OFFICE_IP = f"{NET}.254"
LEDGER_OWNER = 5000
PATIENCE_S = 180  # a user repeats a command or a request for this long
CLONE_NEWNET = 0x40000000


class GaveUp(Exception):
    """The cluster did not do what a user or the operator asked."""


class Office(Site):
    """The calling thread moves into the switch's network namespace, and so do the threads and
    programs that it starts later. They can reach the machines and nothing else."""

    def __init__(self, folder: pathlib.Path, record: Record) -> None:
        super().__init__()
        self.folder, self.record, self.lock = folder, record, threading.Lock()
        self.listed: list[Machine] = []  # what users know of; some may be cut off or dead
        self.ledger = folder / "ledger/lines"
        self.ledger.parent.mkdir()
        self.ledger.touch()
        for path in (self.ledger, self.ledger.parent):
            os.chown(path, LEDGER_OWNER, LEDGER_OWNER)
        self.settings = {
            "callbacks__allow_private": "yes",
            "volumes__ledger": f"{self.ledger.parent}, owner={LEDGER_OWNER}:{LEDGER_OWNER}, shared"}
        # Without an address of its own the bridge takes a port's, and changes it when that goes.
        self.switch.sh("ip link set br0 address 02:00:00:00:00:fe; "
                       f"ip addr add {OFFICE_IP}/24 dev br0")
        with open(f"/proc/{self.switch.holder.pid}/ns/net", "rb") as namespace:
            if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), CLONE_NEWNET) != 0:
                raise OSError(ctypes.get_errno(), "setns")

    def found_cluster(self) -> None:
        first = self.found(**self.settings)
        first.is_runner, first.is_away = False, False
        self.listed = [first]
        self.tls = ssl.create_default_context(cafile=self.ca_file())

    def list_machines(self, is_runner: bool) -> list[Machine]:
        return [m for m in self.listed if m.is_runner == is_runner]

    def add_machine(self, is_runner: bool) -> Machine:
        with self.lock:
            new = self.machine(**self.settings, **({"node__role": "runner"} if is_runner else {}))
        new.is_runner, new.is_away = is_runner, False
        end = time.monotonic() + PATIENCE_S
        while (p := new.setup(
                "join", random.choice([m for m in self.list_machines(False) if not m.is_away]).addr,
                "--token", self.made["join_token"], check=False)).returncode != 0:
            if time.monotonic() > end:
                raise GaveUp(f"{new.name} could not join: {p.stderr.decode()}")
            time.sleep(2)
        new.start()
        with self.lock:
            self.listed = [*self.listed, new]
        return new

    def pull_cable(self, machine: Machine) -> None:
        machine.is_away = True
        self.switch.run("ip", "link", "set", machine.name, "nomaster")

    def plug_cable(self, machine: Machine) -> None:
        self.switch.run("ip", "link", "set", machine.name, "master", "br0")
        machine.is_away = False

    def cut_power(self, machine: Machine) -> None:
        """The cable goes first, because a machine without power closes no connection."""
        self.pull_cable(machine)
        groups = cgroups.find_groups(group_name(machine.data, machine.data / "lock"))
        machine.kill()
        cgroups.remove_groups(groups)

    def discard_machine(self, machine: Machine) -> None:
        """Deletes the machine and its disk, and keeps its log."""
        with self.lock:
            self.listed = [m for m in self.listed if m is not machine]
            self.machines.remove(machine)
        if machine.log_path.exists():
            shutil.copy(machine.log_path, self.folder / f"{machine.name}.log")
        try:
            machine.close()
        except AssertionError as crash:
            self.record.complaints.append(f"{machine.name} has crashed: {str(crash)[-500:]}")

    def close(self) -> None:
        for machine in list(self.machines):
            if machine.process is not None and machine.process.poll() is None:
                self.cut_power(machine)
            self.discard_machine(machine)
        super().close()

    def try_command(self, *args: object, stdin: str = "", at: Machine | None = None,
                    timeout: float = 60) -> subprocess.CompletedProcess:
        """Runs `agent` with the login that `agent init` has saved, by default at any node."""
        at = at or random.choice(self.listed)
        words = [AGENT, args[0], "--context", "cluster", "--node", at.addr, *map(str, args[1:])]
        began = time.time()
        try:
            p = subprocess.run(words, input=stdin, capture_output=True, text=True, env=self.env,
                               timeout=timeout, check=False)
        except subprocess.TimeoutExpired as e:
            p = subprocess.CompletedProcess(words, -1, (e.stdout or b"").decode(), "no answer")
        with open(self.folder / "commands.log", "a", encoding="utf-8") as log:
            log.write(f"{time.strftime('%T', time.gmtime(began))} {time.time() - began:.1f} s at "
                      f"{at.name}: {' '.join(map(str, args))}: exit {p.returncode} {p.stderr!r}\n")
        return p

    def run_command(self, *args: object, stdin: str = "") -> subprocess.CompletedProcess:
        """Repeats the command at any node until it succeeds."""
        end = time.monotonic() + PATIENCE_S
        while (p := self.try_command(*args, stdin=stdin)).returncode != 0:
            if time.monotonic() > end:
                raise GaveUp(f"agent {' '.join(map(str, args))} kept failing: {p.stderr}")
            time.sleep(1)
        return p

    def send_request(self, method: str, path: str, body: str | None = None,
                     headers: dict[str, str] | None = None, at: Machine | None = None):
        """Repeats the request at any node for as long as the manual says to repeat it. Returns the
        response, with the name of the full member that answered in `node`."""
        headers = {"Authorization": f"Bearer {self.made['admin_token']}", **(headers or {})}
        end = time.monotonic() + PATIENCE_S
        while True:
            machine = at or random.choice(self.listed)
            connection = http.client.HTTPSConnection(machine.addr, timeout=3, context=self.tls)
            try:
                connection.connect()
                connection.sock.settimeout(15)
                connection.request(method, path, body, headers)
                r = connection.getresponse()
                r.text, r.node = r.read().decode(), r.headers.get("Agent-Answered-By", machine.name)
                if r.status < 500 and r.status not in (409, 429):
                    return r
                problem = f"{r.status} {r.text}"
            except (OSError, http.client.HTTPException) as e:
                problem = repr(e)
            finally:
                connection.close()
            if time.monotonic() > end:
                raise GaveUp(f"{method} {path} kept failing, last at {machine.name}: {problem}")
            time.sleep(0.3)

    def read_json(self, path: str, at: Machine | None = None):
        r = self.send_request("GET", path, at=at)
        if r.status != 200:
            raise GaveUp(f"GET {path} at {r.node}: {r.status} {r.text}")
        return json.loads(r.text)
