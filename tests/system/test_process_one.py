"""Jobs whose program is process 1 itself, as s6-overlay's /init, tini and images with cron want it:
nothing else differs, neither what they reach nor what is kept of them."""
import os

import pytest

from test_sandbox import check_probe, run, sh, stop_after_adoption
from test_sandbox_rights import SECRETS, box, mode  # noqa: F401 (fixtures)
from test_sandbox_stop import CHILD, stop

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="the launcher needs root")


@pytest.mark.parametrize("user", ["", "app"])
@pytest.mark.parametrize("probe, least", [("probe_rights", 15), ("probe_calls", 100),
                                          ("probe_view", 100)])
def test_probes(box, mode, probe, least, user):  # noqa: F811
    """All answers are as in other jobs, but that init is not even seen."""
    spec = {"secrets": SECRETS} if probe == "probe_rights" else {}
    check_probe(box, probe, least, mode, user, process_one=True, **spec)


def test_it_is_process_one(box):  # noqa: F811
    """Alone in its /proc, and what is written to process 1's stdout is the run's output. No sandbox
    that is ready serves both kinds."""
    for user in ("", "app"):
        script = "echo $$ /proc/[0-9]*; sh -c 'echo cron > /proc/1/fd/1'"
        end, out, log = sh(box, script, user=user, process_one=True)
        assert (end["exit_code"], out) == (0, b"1 /proc/1\ncron\n"), (end, log)
        assert sh(box, "echo $$", user=user)[1] == b"2\n"


@pytest.mark.parametrize("script, reason, code", [
    ("exit 3", "exit", 3), ("sh -c 'kill -9 $$'; exit $?", "exit", 137),
    ("kill -TERM $$; exit 4", "exit", 4),  # the kernel keeps that from a process 1
    ("x=$(head -c 90m /dev/zero | tr '\\0' x)", "oom", 137)])
def test_ends(box, script, reason, code):  # noqa: F811
    end, _, _ = sh(box, script, memory_bytes=32 << 20, process_one=True)
    assert (end["reason"], end["exit_code"]) == (reason, code), end


def test_a_program_that_is_not_there(box):  # noqa: F811
    end, _, _ = run(box, "/bin/nope", process_one=True)
    assert (end["reason"], end["exit_code"]) == ("setup", 127) and "/bin/nope" in end["text"], end


def test_timeout(box):  # noqa: F811
    """Nothing handles the signal: the end of the grace is the end of all."""
    end, out, _ = sh(box, "sleep 60 & echo up; wait", timeout_ms=300, grace_ms=300,
                     process_one=True)
    assert (end["reason"], end["exit_code"], out) == ("timeout", 124, b"up\n"), end


def test_stop_with_a_trap(box):  # noqa: F811
    script = "trap 'echo end; exit 3' TERM; echo up; while :; do sleep 0.05; done"
    code, out, took = stop(box, script, 20000, process_one=True)
    assert (code, out) == (3, b"up\nend\n") and took < 9


def test_stop_without_a_trap(box):  # noqa: F811
    """The signal does not reach the shell; at half of the grace its child has it, and ends well."""
    code, out, took = stop(box, f"{CHILD}; echo shell; exit 5", 4000, process_one=True)
    assert (code, out) == (5, b"up\nchild\nshell\n") and took >= 1.9


def test_a_later_launcher_stops_it(box):  # noqa: F811
    """It outlives its launcher, and its init takes the next one's orders."""
    end = stop_after_adoption(
        box, ["sh", "-c", "trap 'exit 6' TERM; echo up; while :; do sleep 0.05; done"],
        says=b"up\n", process_one=True)
    assert (end["reason"], end["exit_code"]) == ("stopped", 6), end


def test_the_job_says_it(shared_node, image):
    """By a document or the command line; what is neither true nor false is refused."""
    node = shared_node
    for options, first in (([], "2"), (["--no-init"], "1")):
        got = node.cli("submit", "--wait", *options, image, "--", "sh", "-c", "echo $$").stdout
        assert got.decode() == first + "\n"
    r = node.http("POST", "/v1/runs", {"image": image, "init": "no"})
    assert r.status == 422 and r.json()["errors"][0] == {
        "field": "init", "detail": "must be true or false, not a string"}, r.body
