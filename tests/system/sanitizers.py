"""Collects what the sanitizers of `make system SAN=...` report, from every agent process that this
test process starts, with or without a Node."""
import os
import pathlib
import shutil
import tempfile

import pytest


class Reports:
    """A pytest plugin: a report fails the test during which it was written."""

    def __init__(self):
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix="agent-sanitizers-"))
        self.dir.chmod(0o1777)  # the agent process is not root
        self.shown = {}  # file: how many of its bytes
        for name in "ASAN_OPTIONS", "UBSAN_OPTIONS", "TSAN_OPTIONS":
            os.environ[name] = f"{os.environ.get(name, '')}:log_path={self.dir}/report"

    def new_text(self):
        text = b""
        for path in sorted(self.dir.iterdir()):
            whole = path.read_bytes()
            text += whole[self.shown.get(path, 0):]
            self.shown[path] = len(whole)
        return text.decode(errors="replace")

    @pytest.hookimpl(hookwrapper=True, trylast=True)
    def pytest_runtest_makereport(self):
        report = (yield).get_result()
        if text := self.new_text():
            besides = f"\n\n{report.longrepr}" if report.failed else ""
            report.outcome = "failed"
            report.longrepr = f"a sanitizer reported:\n{text}{besides}"

    def pytest_unconfigure(self):
        shutil.rmtree(self.dir, ignore_errors=True)
