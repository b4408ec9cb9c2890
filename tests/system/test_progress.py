"""What a job says while it runs: its progress, the head of its answer, the times of its log."""
import datetime
import re

import pytest

import faults
from conftest import wait_until
from faults import PAUSE
from test_chains import call
from test_cluster import own_cluster  # noqa: F401 (a fixture)
from test_result import call as ask
from test_triggers import put

FILE = "$AGENT_PROGRESS_FILE"


def said(record):
    return tuple(record["progress"][k] for k in ("percent", "text")) \
        if "progress" in record else None


@pytest.mark.parametrize("script, expected", [
    (f"echo 42 > {FILE}", (42, "")),
    (f"seq 100 >> {FILE}; printf '1\\r7.5%% of ä\\r\\n' >> {FILE}", (7, "of ä")),
    (f"echo 5 moved > /tmp/p; mv /tmp/p {FILE}", (5, "moved")),
    (f"echo 101 > {FILE}", None),
    (f"echo 7/19 > {FILE}", None),
    (f"echo 5 > /tmp/p; ln -sf /tmp/p {FILE}", None),
    (f"rm {FILE}; mkfifo {FILE}", None),
    (f"[ ! -s {FILE} ]", None)])
def test_what_counts_as_progress(shared_node, image, script, expected):
    put(shared_node, "far", script)
    run = call(shared_node, "far")
    assert (run["state"], said(run)) == ("succeeded", expected)


def test_progress_is_seen_everywhere_and_by_the_heir(own_cluster):
    a, b, g = c = own_cluster()
    put(g, "j", f"echo 42 page 7 > {FILE}; {PAUSE}; echo 99 > {FILE}", user="1000",
        require=["node.name=beta"])
    c.knows("j")
    runs = [faults.trigger(node, "j") for node in (g, b)]

    def shown():
        return [said(r) for r in a.http("GET", "/v1/runs?job=j").json()["runs"]] == \
            [(42, "page 7")] * 2
    wait_until("lists show it", shown)
    assert b"42%" in a.cli("runs").stdout
    assert b"42% page 7" in a.cli("inspect", runs[0]).stdout and b"page 7" in a.cli("top").stdout
    c.kill("gamma")
    wait_until("the heir shows it", shown)
    faults.go_on([b], 2)
    assert [said(a.wait_run(run)) for run in runs] == [(99, "")] * 2


def test_a_job_says_the_head_of_its_answer(own_cluster):
    a, b, _ = c = own_cluster()
    put(a, "web", 'printf "$(cat)" > $AGENT_RESPONSE_FILE; eval "$0"', output_type="text/csv",
        require=["node.name=beta"], retries={"max": 0})
    c.knows("web")
    c.kill("gamma")

    def answer(node, head, script):
        target = f'/v1/jobs/web/runs?spec={{"args":["{script}"]}}'.replace(" ", "+")
        return node.http("POST", target, head, {"Prefer": "wait=30", "Accept": "text/*"})
    for node in a, b:
        r = answer(node, "status: 302 Found\r\nLocation: /x\nSet-Cookie: a=b\n", "true")
        assert (r.status, r.headers["Location"], r.headers["Set-Cookie"]) == (302, "/x", None)
        r = answer(node, "Status: 201\nContent-Type: text/html\nCache-Control: max-age=9",
                   "seq 99999")
        assert (r.status, r.headers["Content-Type"], len(r.body.split())) == \
            (201, "text/html", 99999)
        assert r.headers.get_all("Cache-Control") == ["max-age=9"]
        assert r.headers["Content-Security-Policy"].startswith("sandbox")
    r = answer(b, "Status: 200\nContent-Type: a/b\rX: y\nCache-Control: max-age=9", "false")
    assert (r.status, r.headers["Content-Type"], r.headers["Cache-Control"]) == \
        (500, "text/csv", "no-store")
    assert answer(b, "Status: 404", "false").status == 404
    assert answer(b, "Status: 204", "seq 99999").body == b""
    assert ask(b, "web").status == 200


def test_lines_of_a_log_with_their_times(shared_node, image):
    put(shared_node, "talk", f"printf 'a\\nb' >&2; echo out; {PAUSE}; printf 'c\\nd\\n' >&2")
    run = faults.trigger(shared_node, "talk")
    wait_until("it has begun", lambda: faults.log_of(shared_node, run) == b"a\nb")
    between = datetime.datetime.now(datetime.UTC) + datetime.timedelta(milliseconds=200)
    wait_until("a later time", lambda: datetime.datetime.now(datetime.UTC) > between)
    faults.go_on([shared_node])
    shared_node.wait_run(run)

    def lines(*options):
        text = shared_node.cli("logs", "--times", *options, run).stdout.decode()
        return [(datetime.datetime.fromisoformat(t) > between, rest[0])
                for t, rest in re.findall(r"^(\S+) (.+)$", text, re.M)]
    assert lines()[:2] == [(False, "a"), (False, "b")] and lines("-f") == lines()
    assert lines("--tail", 1) == lines("--both", "--tail", 1) == [(True, "d")]
    assert lines("--stdout") == [(False, "o")]
