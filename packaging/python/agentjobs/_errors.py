"""The package's exceptions. All can be pickled, since a worker may be a client too."""
from typing import Any


class Error(Exception):
    """The base of this package's exceptions."""


class LoginError(Error):
    """The address, token, pin or saved login is not valid, or no node has proved its identity."""


class Unavailable(Error):
    """No node has served the request. A submit may have been accepted nevertheless."""


class ApiError(Error):
    """A node has refused the request. `code` is stable, such as "unknown_job"."""

    def __init__(self, status: int, code: str, detail: str) -> None:
        super().__init__(status, code, detail)
        self.status, self.code, self.detail = status, code, detail

    def __str__(self) -> str:
        return f"{self.detail} ({self.status} {self.code})"


class OutputLost(Error):
    """A run has succeeded, but its output is on no live node."""


class RunError(Error):
    """A run, batch or pipeline has not succeeded. `log` is the end of the run's log. `partial` is
    what output(), files() or read_file() has read, if one of them raised this."""

    def __init__(self, record: dict[str, Any], log: str = "") -> None:
        super().__init__(record, log)
        self.record, self.log = record, log
        self.partial: Any = None

    def __repr__(self) -> str:
        return f"RunError({str(self).splitlines()[0]!r})"

    def __str__(self) -> str:
        code = self.record.get("exit_code")
        why = self.record.get("detail") or (code and f"exit code {code}")
        summary = f"run {self.record['id']} {self.record['state']}" + (f": {why}" if why else "")
        return f"{summary}\n{self.log}".rstrip()


class RemoteTraceback(Error):
    """The `__cause__` of an exception that was raised in a worker: its run and traceback."""
