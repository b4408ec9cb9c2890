"""An ordinary user who runs `agent dev` and other commands. The id has no account.

    user = User(namespace, AGENT, 47110)     namespace: has enter(), as netlab.Namespace does
    user.start_dev()                         returns what the command has printed
    user.sh("agent jobs")
    user.close()
"""
import os
import pathlib
import shutil
import signal
import subprocess
import tempfile
from typing import Any

import pytest


class User:
    def __init__(self, namespace: Any, agent: str, uid: int) -> None:
        self.namespace, self.uid = namespace, uid
        self.top = pathlib.Path(tempfile.mkdtemp(prefix="agent-user-"))
        self.top.chmod(0o755)
        self.home = self.top / "home"
        self.home.mkdir(0o755)
        os.chown(self.home, uid, uid)
        shutil.copy(agent, self.top / "agent")  # the checkout may be closed to this user
        self.token_file = self.home / ".config/agent/dev.env"
        self.data = self.home / ".cache/agent/dev"
        self.log = self.top / "log"
        self.dev: subprocess.Popen[str] | None = None

    def enter(self, *argv: object) -> list[str]:
        return list(self.namespace.enter(
            "setpriv", f"--reuid={self.uid}", f"--regid={self.uid}", "--clear-groups", "env", "-i",
            "-C", self.home, f"HOME={self.home}", f"PATH={self.top}:/usr/bin:/bin", *argv))

    def sh(self, script: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        p = subprocess.run(self.enter("bash", "-eo", "pipefail", "-c", script), text=True,
                           stdin=subprocess.DEVNULL, capture_output=True, timeout=120, check=False)
        assert not check or p.returncode == 0, (p, self.read_log())
        return p

    def skip_without_namespaces(self) -> None:
        if self.sh("unshare -rpfm --mount-proc true", check=False).returncode != 0:
            pytest.skip("an ordinary user may not use user namespaces here")

    def read_log(self) -> str:
        return self.log.read_text() if self.log.exists() else ""

    def start_dev(self, line: str = "agent dev") -> str:
        with self.log.open("w") as log:
            self.dev = subprocess.Popen(self.enter("env", *line.split()), stdin=subprocess.DEVNULL,
                                        stdout=subprocess.PIPE, stderr=log, text=True)
        assert self.dev.stdout is not None
        printed = ""
        while "volumes" not in printed:
            more = self.dev.stdout.readline()
            assert more, self.read_log()
            printed += more
        return printed

    def stop_dev(self, number: int = signal.SIGINT) -> int:
        assert self.dev is not None
        self.dev.send_signal(number)
        self.dev.communicate(timeout=60)
        return self.dev.returncode

    def list_processes(self) -> list[str]:
        """The command lines of the user's processes, except zombies."""
        found = []
        for folder in pathlib.Path("/proc").glob("[0-9]*"):
            try:
                if f"\nUid:\t{self.uid}\t" in (folder / "status").read_text():
                    found.append((folder / "cmdline").read_text().replace("\0", " ").strip())
            except OSError:
                continue
        return [line for line in found if line]

    def close(self) -> None:
        if self.dev is not None and self.dev.poll() is None:
            self.stop_dev()
        shutil.rmtree(self.top)
