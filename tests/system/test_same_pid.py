"""In a container the launcher has the same process id after every start."""
import os
import signal

import pytest

from conftest import IMAGE, children, wait_until


@pytest.mark.not_sanitized("the test is about the launcher")
def test_the_spare_directories_of_a_killed_container_are_removed(node_with_image):
    node = node_with_image()
    node.stop()

    def start_container():
        node.inside = lambda *args: ("unshare", "--pid", "--kill-child", "--mount-proc", *args)
        node.start()
        del node.inside

    def signal_container(number):
        os.kill(children(node.process.pid)[0], number)
        node.process.wait(30)

    start_container()
    node.wait_run(node.submit(IMAGE, "--", "true"))
    wait_until("there are spare directories", lambda: list(node.data.glob("runs/.spare-*")))
    signal_container(signal.SIGKILL)
    left = list(node.data.glob("runs/.spare-*"))
    start_container()
    try:
        run = node.wait_run(node.submit(IMAGE, "--", "true"))
        assert (run["state"], run["attempt"]) == ("succeeded", 1)
        assert "File exists" not in node.log()
        wait_until("they are removed", lambda: not any(path.exists() for path in left))
    finally:
        signal_container(signal.SIGTERM)
