"""Options of one run: what a call says beside the payload, on top of the job's document."""
import datetime
import json
import urllib.parse

import pytest

import faults
from conftest import wait_for
from members import cluster, wait_states
from test_auth import Keys, bearer
from test_triggers import ended_runs, put

pytestmark = pytest.mark.timeout(180)

SAYS = 'echo "$@"; echo "$Q $LEVEL $AGENT_MEMORY_BYTES $AGENT_CPUS"; cat'
BASE = {"command": ["sh", "-c", SAYS, "sh", "first"], "env": {"LEVEL": "info", "Q": "1"},
        "labels": {"team": "numbers"}, "memory": "64MiB"}


def ask(node, job, options, payload=b"", **kw):
    text = options if isinstance(options, str) else json.dumps(options)
    return node.http("POST", f"/v1/jobs/{job}/runs?spec={urllib.parse.quote(text)}", payload, **kw)


def start(node, job, options, payload=b""):
    r = ask(node, job, options, payload)
    assert r.status == 202, r.body
    return r.json()["id"]


def from_now(seconds):
    t = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(seconds=seconds)
    return t.isoformat().replace("+00:00", "Z")


def seconds_between(earlier, later):
    return (datetime.datetime.fromisoformat(later.replace("Z", "+00:00"))
            - datetime.datetime.fromisoformat(earlier.replace("Z", "+00:00"))).total_seconds()


@pytest.fixture
def node(node_with_image):
    node = node_with_image(node__slots=4)
    put(node, "says", **BASE)
    return node


def test_each_option_counts_for_its_run_only(node):
    options = {"args": ["-w", "a b"], "env": {"Q": "9"}, "labels": {"user": "7"}, "cpus": 0.5,
               "memory": "80MiB", "timeout": "5m", "priority": 80, "require": ["node.name"]}
    run = node.wait_run(start(node, "says", options, b"the payload"))
    assert run["state"] == "succeeded", run
    assert faults.output(node, run["id"]) == \
        b"first -w a b\n9 info %d 0.500\nthe payload" % (80 << 20)
    assert run["labels"] == {"team": "numbers", "user": "7"} and run["job"] == "says"
    limits = run["limits"]
    assert limits["memory_bytes"] == 80 << 20 and limits["memory_basis"] == "asked"
    assert limits["cpus"] == 0.5 and limits["timeout_seconds"] == 300
    assert run["command"][-3:] == ["first", "-w", "a b"]

    plain = node.wait_run(start(node, "says", {}))
    assert faults.output(node, plain["id"]).startswith(b"first\n1 info")
    assert plain["labels"] == {"team": "numbers"}
    whole = node.wait_run(start(node, "says", {"args": ["b"], "command": ["echo", "a"]}))
    assert faults.output(node, whole["id"]) == b"a b\n"


def test_the_command_line_has_them(node):
    done = node.cli("submit", "says", "--wait", "-e", "Q=9", "-m", "80MiB", "-t", "5m", "-l",
                    "user=7", "--priority", "80", "--cpus", "0.5", "-d", "in", "--", "-w", "800")
    assert done.stdout == b"first -w 800\n9 info %d 0.500\nin" % (80 << 20)
    run = node.run(node.submit("says", "--delay", "10m", "-l", "user=7"))
    assert run["state"] == "queued" and run["labels"]["user"] == "7"
    assert 590 < seconds_between(run["created_at"], run["retry_at"]) < 610
    run = node.run(node.submit("says", "--at", from_now(3600)[:16] + "Z"))
    assert run["state"] == "queued" and run["scheduled_at"] == run["retry_at"]
    refused = node.cli("submit", "says", "--workdir", "/tmp", check=False)
    assert refused.returncode == 2 and b"is for images" in refused.stderr


def test_a_delayed_run_begins_at_its_time_also_over_a_restart(node):
    put(node, "quick", "date +%s.%N", queue_timeout="1s")
    soon = start(node, "quick", {"delay": 2})
    assert node.run(soon)["state"] == "queued"
    later = start(node, "quick", {"at": from_now(9)})
    past = start(node, "quick", {"at": "2020-01-01T00:00:00Z"})
    assert node.wait_run(past)["state"] == "succeeded"
    run = node.wait_run(soon)
    assert run["state"] == "succeeded" and seconds_between(run["scheduled_at"],
                                                           run["started_at"]) >= 0
    node.kill()
    node.start()
    run = node.run(later)
    assert run["state"] == "queued" and run["retry_at"], run
    run = node.wait_run(later)
    assert run["state"] == "succeeded", run
    assert 0 <= seconds_between(run["scheduled_at"], run["started_at"]) < 5


def test_a_delayed_run_can_be_cancelled(node):
    run = start(node, "says", {"delay": "89d"})
    node.cli("cancel", run)
    assert node.run(run)["state"] == "cancelled"


@pytest.mark.parametrize("options,status,said", [
    ('{"args": ', 400, "line 1"),
    ([], 400, "an object, not"),
    ({"args": "x"}, 400, "args: must be an array"),
    ({"env": {"AGENT_X": "1"}}, 400, "env.AGENT_X: is set by the agent"),
    ({"timeout": "soon"}, 400, "timeout: 'soon' is not a duration"),
    ({"priority": 101}, 400, "priority"),
    ({"delay": "91d"}, 400, "delay"),
    ({"at": "2999-01-01T00:00:00Z"}, 400, "at: must be at most 90 days from now"),
    ({"at": "2027-01-01T08:00"}, 400, "is not a time with its offset"),
    ({"delay": "1m", "at": "2027-01-01T08:00Z"}, 400, "delay, at: only one of them"),
    ({"image": "a:1"}, 400, "image: cannot be changed for one run"),
    ({"pids": 7}, 400, "pids: cannot be changed for one run"),
    ({"arg": ["x"]}, 400, 'did you mean "args"'),
    ({"labels": {str(n): "x" for n in range(16)}}, 400, "the job's labels there are 17 labels"),
    ({"env": {"A": "x" * 8192}}, 414, "longer than"),
])
def test_bad_options(node, options, status, said):
    r = ask(node, "says", options)
    assert r.status == status and said in r.json()["detail"], r.body
    assert node.http("GET", "/v1/runs?job=says").json()["runs"] == []


def test_a_repeated_call_is_one_run(node):
    key = {"headers": {"Idempotency-Key": "k1"}}
    first = ask(node, "says", {"args": ["a"]}, **key).json()["id"]
    assert ask(node, "says", {"args": ["a"]}, **key).json()["id"] == first
    assert ask(node, "says", {"args": ["b"]}, **key).status == 422


def test_a_second_node_runs_it_and_goes_on_with_it(make_node, image_tar):
    a, b, _ = cluster(make_node, 3, node__slots=4, gossip__profile="local")
    a.cli("push", image_tar)
    put(a, "says", **BASE)
    there = {"args": ["x"], "env": {"Q": "9"}, "require": ["node.name=n1"]}
    run = a.wait_run(start(a, "says", there))
    assert run["node"] == "n1" and faults.output(a, run["id"]).startswith(b"first x\n9 info")
    # Its owner dies before its time has come.
    later = start(a, "says", {"args": ["y"], "env": {"Q": "8"}, "delay": 12}, b"payload")
    planned = a.run(later)["scheduled_at"]
    faults.kill_both(a)
    wait_states(b, {"n0": "dead"})

    def taken():
        """another node has taken the run over"""
        r = b.http("GET", f"/v1/runs/{later}")
        return r.status == 200 and r.json()["epoch"] == 2 and r.json()
    assert wait_for(taken, 30)["scheduled_at"] == planned
    run = b.wait_run(later)
    assert run["state"] == "succeeded" and run["scheduled_at"] == planned
    assert 0 <= seconds_between(planned, run["started_at"]) < 10
    assert faults.output(b, later).startswith(b"first y\n8 info") and \
        faults.output(b, later).endswith(b"payload")


def test_callers_set_what_the_job_lets_them(node):
    """A token that may apply jobs sets all options, one that may only submit what "callers" has."""
    keys = Keys(node.dir / "tokens")
    caller, owner = (bearer(keys.add(name, scope)) for name, scope in
                     (("caller", "submit,read"), ("owner", "submit,read,apply")))
    node.stop()
    node.settings["auth.tokens_file"] = keys.path
    node.start()

    def answer(who, options):
        r = ask(node, "says", options, headers=who)
        return r.status, r.json().get("detail")

    everything = {"args": ["x"], "command": ["echo"], "env": {"PATH": "/bin"}, "memory": "64MiB"}
    assert answer(owner, everything) == (202, None)
    assert answer(caller, {"labels": {"user": "7"}, "delay": "1h"}) == (202, None)
    assert answer(caller, {"args": ["x"]}) == (
        403, "job 'says' does not let callers set args; they may set labels, delay, at")
    document = {"image": "lab/busybox:1", **BASE, "callers": ["args", "env.Q", "timeout"]}
    assert node.http("PUT", "/v1/jobs/says", document, owner).status == 200
    assert node.http("GET", "/v1/jobs/says", headers=owner).json()["callers"] == \
        document["callers"]
    assert answer(caller, {"args": ["x"], "env": {"Q": "9"}, "timeout": 9}) == (202, None)
    assert answer(caller, {"env": {"Q": "9", "PATH": "/"}}) == (
        403, "job 'says' does not let callers set env.PATH; they may set args, env.Q, timeout")
    assert answer(caller, {"delay": "1h"})[0] == 403
    assert answer(owner, everything) == (202, None)


def test_triggers_have_options_for_their_runs(node):
    triggers = {"schedules": [{"name": "often", "cron": "* * * * * *"},
                              {"name": "never", "cron": "0 0 1 1 *"}],
                "hooks": [{"name": "push", "verify": "none", "headers": ["X-Kind"]}]}
    options = {"schedule/often": {"args": ["--full"], "payload": "{}", "labels": {"by": "clock"}},
               "schedule/never": {"env": {"Q": "9"}},
               "hook/push": {"args": ["pushed"], "env": {"Q": "8"}, "delay": 1}}
    script = 'echo "$@ $Q $HOOK_X_KIND"; cat'
    document = {**BASE, "command": ["sh", "-c", script, "sh"], "triggers": triggers}
    put(node, "says", **document, trigger_options=options)

    run = ended_runs(node, "says", 1)[0]
    assert faults.output(node, run["id"]) == b"--full 1 \n{}"
    assert run["labels"] == {"by": "clock", "team": "numbers"}
    r = node.http("POST", "/v1/hooks/says/push", b"body", {"X-Kind": "tag"})
    assert r.status == 202, r.body
    run = node.wait_run(r.json()["id"])
    assert faults.output(node, run["id"]) == b"pushed 8 tag\nbody"
    assert seconds_between(run["created_at"], run["started_at"]) >= 1
    fired = node.cli("trigger", "fire", "says/never").stdout.decode().split()[0]
    assert faults.output(node, node.wait_run(fired)["id"]).startswith(b" 9 ")

    for wrong, field in (({"hook/push": {"timeout": "soon"}}, "hook/push.timeout"),
                         ({"schedule/often": {"delay": 1}}, "schedule/often.delay"),
                         ({"schedule/often": {"env": {"TASK_ID": ""}}},
                          "schedule/often.env.TASK_ID")):
        r = put(node, "says", **document, trigger_options=wrong, status=(422,))
        assert r["errors"][0]["field"] == f"trigger_options.{field}", r


def test_a_call_states_the_size_of_its_input(node_with_image):
    node = node_with_image()
    faults.put_job(node, "fetch", faults.shell("cat"))
    stated = node.wait_run(node.submit("fetch", "--size", "3GiB", "-d", "s3://a/b"))
    assert (stated["size"], stated["payload_bytes"]) == (3 << 30, 8)
    assert "for an input of 3 GiB" in node.cli("inspect", stated["id"]).stdout.decode()
    assert node.http("POST", f"/v1/runs/{stated['id']}/again", b"").json()["size"] == 3 << 30
    one_off = node.submit("lab/busybox:1", "--size", "1kB", "--", "true")
    assert node.wait_run(one_off)["size"] == 1000
    assert "size" not in node.wait_run(start(node, "fetch", {}))
    for bad in -1, "much", 1.5, [], "99999999TiB":
        r = ask(node, "fetch", {"size": bad})
        assert r.status in (400, 422) and b"size" in r.body, (bad, r.body)
    assert node.http("PUT", "/v1/jobs/sized", faults.shell("cat", size=5)).status in (400, 422)
    r = node.http("POST", "/v1/jobs/fetch/batches", b'{"size": 7}\n{}\n{"size": "1MiB"}\n',
                  {"Content-Type": "application/x-ndjson"})
    batch = node.wait_run(r.json()["id"])
    runs = node.http("GET", f"/v1/runs?batch={batch['id']}").json()["runs"]
    assert {r["batch"]["index"]: r.get("size") for r in runs} == {0: 7, 1: None, 2: 1 << 20}
