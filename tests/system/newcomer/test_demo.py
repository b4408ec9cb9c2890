"""`make demo` shows the product on two screens, and leaves nothing behind."""
import pathlib
import re
import signal
import subprocess
import sys
import urllib.request

import pytest

from conftest import AGENT, TOP, children

DEMO = [sys.executable, TOP / "tests/demo/demo.py", "--agent", AGENT]
pytestmark = [pytest.mark.speed, pytest.mark.not_sanitized("its nodes get no sanitizer's options")]


def test_the_runs_move_and_the_nodes_can_be_kept():
    if "pclmulqdq" not in pathlib.Path("/proc/cpuinfo").read_text():
        pytest.skip("this processor has no AES instructions that a mask hides")
    shown = ""
    with subprocess.Popen([*DEMO, "--keep", "--more-jobs"], stdout=subprocess.PIPE, text=True,
                          env={"AGENT_CONTEXT": "production"}) as demo:
        try:
            while "curl" not in shown and (line := demo.stdout.readline()):
                shown += line
            assert re.findall(r"^(\S+) .* aes\b", shown, re.M) == ["new"], shown
            assert "not_joined" not in shown and "replicas_lacking" not in shown, shown
            assert set(re.findall(r"^ +\d+  (.+?)  .* right ", shown, re.M)) == {
                "call", "web hook", "schedule"}
            assert "% less processor time" in shown and len(shown.splitlines()) <= 70, shown
            assert b"<title>" in urllib.request.urlopen(re.search(r"http://\S+", shown)[0]).read()
            nodes = [pathlib.Path(f"/proc/{pid}") for pid in children(demo.pid)]
            data = re.search("data_dir=([^\0]+)", (nodes[0] / "cmdline").read_text())[1]
        finally:
            demo.send_signal(signal.SIGINT)
    assert demo.returncode == 0 and len(nodes) == 3
    assert [path for path in (*nodes, pathlib.Path(data).parent) if path.exists()] == []


def test_a_mask_that_changes_nothing_is_named():
    shown = subprocess.check_output([*DEMO, "--mask=-SVE"], text=True)
    assert "The mask changes little or nothing" in shown and "% less" not in shown, shown
