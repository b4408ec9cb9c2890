"""Retries: what an exit code means, what the job asks for, the budget, and what failed for good."""
import os
import subprocess
import time

import faults
import patience
from conftest import AGENT, IMAGE, wait_for
from test_triggers import busy, put, runs_of  # noqa: F401 (a fixture)


def submit(node, job):
    return node.http("POST", f"/v1/jobs/{job}/runs", b"").json()["id"]


def end_of(node, job):
    return node.wait_run(submit(node, job))


FAST = {"max": 3, "delay": "10ms", "jitter": 0}


def test_exit_codes(busy):  # noqa: F811
    put(busy, "rules", 'exit $((AGENT_ATTEMPT == 1 ? 71 : 3))',
        retries={**FAST, "exit_codes": {"70-79": "retry", "3": "fail"}})
    run = end_of(busy, "rules")
    assert (run["state"], run["attempt"], run["exit_code"]) == ("failed", 2, 3), run
    put(busy, "all", "exit 9", retries={**FAST, "exit_codes": {"*": "fail"}})
    assert end_of(busy, "all")["attempt"] == 1
    put(busy, "none", "exit 9", retries=FAST)
    assert end_of(busy, "none")["attempt"] == 4
    put(busy, "asks", "exit 75", retries={"delay": "10ms"})
    assert end_of(busy, "asks")["attempt"] == 4
    put(busy, "asks-not", "exit 75", retries={"delay": "10ms", "exit_codes": {"75": "fail"}})
    assert end_of(busy, "asks-not")["attempt"] == 1


def test_the_job_says_when(busy):  # noqa: F811
    """Longer than the document's delay, and shorter; a date; by a user without any right."""
    put(busy, "later", '[ $AGENT_ATTEMPT = 2 ] || { echo 2 > $AGENT_RETRY_AFTER_FILE; exit 75; }',
        retries={"max": 1, "delay": "1ms"}, user="1000")
    run = end_of(busy, "later")
    assert (run["state"], run["attempt"]) == ("succeeded", 2), run
    assert run["started_at"] > run["created_at"]
    begun = time.time()
    put(busy, "sooner", '[ $AGENT_ATTEMPT = 2 ] || { echo 1 > $AGENT_RETRY_AFTER_FILE; exit 75; }',
        retries={"max": 1, "delay": "1h"})
    run = end_of(busy, "sooner")
    assert run["state"] == "succeeded" and 0.9 < time.time() - begun < 60
    at = time.strftime("%a, %d %b %Y %H:%M:%S GMT", time.gmtime(time.time() + 3600))
    put(busy, "date", f"echo '{at}' > $AGENT_RETRY_AFTER_FILE; exit 75",
        retries={"max": 1, "delay": "1ms"})
    run = submit(busy, "date")

    def waits():
        """it waits for its retry"""
        r = busy.run(run)
        return r if r["state"] == "queued" and r["attempt"] == 2 else None
    r = wait_for(waits, 20)
    left = r["retry_at"]
    assert left >= time.strftime("%Y-%m-%dT%H:%M", time.gmtime(time.time() + 3500)), r
    # Rubbish, and a file put in its place, are as if there were none.
    put(busy, "rubbish", "rm -f $AGENT_RETRY_AFTER_FILE; echo 3600 > $AGENT_RETRY_AFTER_FILE; "
        "[ $AGENT_ATTEMPT = 2 ] || exit 75", retries={"max": 1, "delay": "1ms"})
    assert end_of(busy, "rubbish")["state"] == "succeeded"


def test_wait_gives_one_attempt(busy, tmp_path):  # noqa: F811
    """A failed attempt's output is taken back, or fails the command; nobody else's ever goes."""
    put(busy, "twice", 'cat; echo "attempt $AGENT_ATTEMPT"; [ $AGENT_ATTEMPT = 3 ] || exit 75',
        retries={"max": 2, "delay": "200ms", "jitter": 0})
    put(busy, "quick", 'cat; echo "attempt $AGENT_ATTEMPT"; [ $AGENT_ATTEMPT = 3 ] || exit 75',
        retries={"max": 2, "delay": "1ms", "jitter": 0})
    out, env = tmp_path / "out", {**os.environ, "AGENT_ADDR": busy.addr}
    for job in ["twice", "quick"] * 3:
        with open(out, "wb") as f:
            f.write(b"heading\n")
            f.flush()
            p = subprocess.run([AGENT, "submit", job, "--wait"], input=b"payload\n", stdout=f,
                               stderr=subprocess.PIPE, env=env)
        assert (p.returncode, p.stderr) == (0, b"")
        assert out.read_bytes() == b"heading\npayload\nattempt 3\n"
    out.write_bytes(b"kept\n")
    with open(out, "ab") as f:
        p = subprocess.run([AGENT, "submit", "twice", "--wait"], input=b"", stdout=f,
                           stderr=subprocess.PIPE, env=env)
    # An attempt that was over before the client looked is passed over.
    outcomes = {b"attempt 1\n": 125, b"attempt 2\n": 125, b"attempt 3\n": 0}
    assert out.read_bytes()[:5] == b"kept\n" and outcomes[out.read_bytes()[5:]] == p.returncode
    p = busy.cli("submit", "twice", "--wait", check=False)
    assert outcomes[p.stdout] == p.returncode


def test_followers_see_every_attempt(busy):  # noqa: F811
    """And none twice or in part, when the node's agent dies in the second one. The output is a
    result, so it has one attempt."""
    put(busy, "steps", 'for i in 1 2 3 4 5 6; do echo $AGENT_ATTEMPT $i; echo $AGENT_ATTEMPT $i '
        f'>&2; [ $i != 2 ] || {{ {faults.PAUSE}; }} 2>/dev/null; sleep 0.3; done; '
        '[ $AGENT_ATTEMPT = 2 ] || exit 75',
        retries={"max": 1, "delay": "100ms", "jitter": 0})
    run = submit(busy, "steps")
    env = {**os.environ, "AGENT_ADDR": busy.addr}
    followers = [subprocess.Popen([AGENT, *words, run], stdout=subprocess.PIPE, env=env,
                                  stderr=subprocess.DEVNULL)
                 for words in (("output", "-f"), ("logs", "-f"), ("logs", "-f", "--stdout"))]
    wait_for(lambda: all(patience.is_readable(p.stdout) for p in followers))
    faults.go_on([busy])
    wait_for(lambda: busy.run(run)["attempt"] == 2 and busy.run(run)["state"] == "running", 20)
    wait_for(lambda: faults.pausing([busy]))
    assert faults.kill_agent(busy)
    faults.go_on([busy])
    for p, attempts, code in zip(followers, [(1,), (1, 2), (1, 2)], [1, 0, 0]):
        assert p.communicate(timeout=60)[0] == \
            b"".join(b"%d %d\n" % (a, i) for a in attempts for i in range(1, 7))
        assert p.returncode == code


def test_a_budget(busy):  # noqa: F811
    put(busy, "storm", "exit 1", retries={"max": 5, "delay": "1ms", "budget": 0.1})
    ids = [submit(busy, "storm") for _ in range(30)]
    runs = [busy.wait_run(i) for i in ids]
    retries = sum(r["attempt"] - 1 for r in runs)
    assert 1 <= retries <= 30 * 0.1 + 10 + 1, retries
    assert any("retries.budget" in (r["detail"] or "") for r in runs)


def test_what_failed_for_good(busy):  # noqa: F811
    put(busy, "breaks", "exit 1", retries={"max": 1, "delay": "1ms"})
    put(busy, "other", "exit 1")
    put(busy, "works", "true")
    ids = {busy.wait_run(submit(busy, "breaks"))["id"] for _ in range(3)}
    other = end_of(busy, "other")["id"]
    good = end_of(busy, "works")["id"]
    listed = busy.cli("failed", "ls", "-n", "0").stdout.decode()
    assert all(i in listed for i in ids | {other}) and good not in listed
    assert other not in busy.cli("failed", "ls", "--job", "breaks").stdout.decode()
    # The cause is not mended: they come back. One by one, then all of a job.
    one = sorted(ids)[0]
    assert busy.cli("failed", "retry", one).stdout == f"{one} queued\n".encode()

    def again():
        """it has failed again, with a retry of its own"""
        r = busy.run(one)
        return r if r["ended_at"] and r["attempt"] == 4 else None
    wait_for(again, 20)
    out = busy.cli("failed", "retry", "--all", "--job", "breaks").stdout.decode()
    assert {line.split()[0] for line in out.splitlines()} == ids
    assert busy.run(other)["attempt"] == 1
    assert busy.cli("failed", "retry", check=False).returncode == 2
    assert busy.cli("failed", "retry", "--all", one, check=False).returncode == 2
    assert busy.cli("failed", "retry", good, check=False).returncode in (0, 1)


def test_wait_tells_programs_that_do_not_start(busy):  # noqa: F811
    """As Docker: 127 not there, 126 not executable, and the program's own codes without a word."""
    for words, code, said in ((["nosuch"], 127, b"could not be started: run 'nosuch'"),
                              (["/etc"], 126, b"could not be started: run '/etc'"),
                              (["sh", "-c", "exit 127"], 127, b"")):
        p = busy.cli("submit", IMAGE, "--wait", "--", *words, check=False)
        assert p.returncode == code and said in p.stderr and bool(p.stderr) == bool(said), p
