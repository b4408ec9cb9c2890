"""What sets a job off besides a direct call: schedules, jobs after jobs, web hooks."""
import concurrent.futures
import hashlib
import hmac
import json
import os
import pathlib
import shutil
import signal
import sqlite3
import subprocess
import time

import pytest

from conftest import AGENT, SAN, proc_status, wait_for, wait_until
from faults import output, trigger

IMAGE = "lab/busybox:1"


@pytest.fixture
def busy(node_with_image):
    return node_with_image(node__slots=4)


def put(node, name, script="cat", status=(200, 201), **fields):
    r = node.http("PUT", f"/v1/jobs/{name}",
                  {"image": IMAGE, "command": ["sh", "-c", script], **fields})
    assert r.status in status, r.body
    return r.json()


def runs_of(node, job):
    return node.http("GET", f"/v1/runs?job={job}&limit=1000").json()["runs"]


def ended_runs(node, job, n, seconds=30):
    def enough():
        """the runs have ended"""
        runs = [r for r in runs_of(node, job) if r["ended_at"]]
        return runs if len(runs) >= n else None
    return wait_for(enough, seconds)


def test_a_schedule_fires_at_its_times(busy):
    put(busy, "tick", 'echo "$AGENT_TRIGGER $AGENT_TRIGGER_NAME $AGENT_SCHEDULED_AT"',
        triggers={"schedules": [{"name": "often", "cron": "* * * * * *"}]})
    runs = ended_runs(busy, "tick", 3)
    planned = [r["scheduled_at"] for r in runs]
    assert len(set(planned)) == len(planned), "one run for each planned time"
    for r in runs:
        assert r["trigger"] == "schedule" and r["state"] == "succeeded", r
        assert r["scheduled_at"].endswith(".000000Z")
        out = busy.http("GET", f"/v1/runs/{r['id']}/output").body.decode().split()
        assert out == ["schedule", "often", r["scheduled_at"]]
        assert r["cause"] == {"trigger": "often"}
    # Another revision without it: nothing more comes.
    put(busy, "tick", "true")
    time.sleep(1.2)
    n = len(runs_of(busy, "tick"))
    time.sleep(2.2)
    assert len(runs_of(busy, "tick")) == n


def test_nothing_is_doubled_by_a_restart(busy):
    put(busy, "tick", "true", triggers={"schedules": [{"cron": "* * * * * *"}]})
    ended_runs(busy, "tick", 2)
    busy.kill()
    busy.start()
    ended_runs(busy, "tick", 5)
    planned = [r["scheduled_at"] for r in runs_of(busy, "tick")]
    assert len(set(planned)) == len(planned)


def test_a_schedule_that_cannot_start_stores_few_runs(busy):
    r = busy.http("PUT", "/v1/jobs/tick", {"image": "lab/nosuch:1", "triggers":
                                           {"schedules": [{"cron": "* * * * * *"}]}})
    assert r.status == 201, r.body
    ended_runs(busy, "tick", 10)
    time.sleep(3)  # tried every second
    assert [r["reason"] for r in runs_of(busy, "tick")] == ["image"] * 10
    put(busy, "tick", "true", triggers={"schedules": [{"cron": "* * * * * *"}]})
    assert ended_runs(busy, "tick", 13)[0]["state"] == "succeeded"


def test_many_ask_for_one_document(busy):
    put(busy, "quiet", "true")
    busy.kill()
    busy.start()  # no document is in memory
    with concurrent.futures.ThreadPoolExecutor(16) as pool:
        for job, status in (("quiet", 202), ("nosuch", 404)):
            answers = pool.map(lambda _, j=job: busy.http("POST", f"/v1/jobs/{j}/runs", b""),
                               range(48))
            assert {r.status for r in answers} == {status}
    assert len(ended_runs(busy, "quiet", 48)) == 48


def test_overlap_forbid(busy):
    put(busy, "slow", "sleep 2.5", triggers={"schedules": [{"cron": "* * * * * *",
                                                            "overlap": "forbid"}]})
    ended_runs(busy, "slow", 2)
    runs = sorted(runs_of(busy, "slow"), key=lambda r: r["created_at"])
    for a, b in zip(runs, runs[1:]):
        assert a["ended_at"] and a["ended_at"] <= b["created_at"], (a, b)
    assert busy.http("GET", "/v1/triggers").json()["triggers"][0]["skipped"] >= 2


def test_overlap_forbid_outlives_a_restart(busy):
    put(busy, "slow", "sleep 6", triggers={"schedules": [{"name": "other", "cron": "0 0 1 1 *"},
                                                         {"cron": "* * * * * *",
                                                          "overlap": "forbid"}]})
    wait_for(lambda: [r for r in runs_of(busy, "slow") if r["started_at"]] or None, 20)
    busy.kill()
    busy.start()
    ended_runs(busy, "slow", 1)
    runs = sorted(runs_of(busy, "slow"), key=lambda r: r["created_at"])
    for a, b in zip(runs, runs[1:]):
        assert a["ended_at"] and a["ended_at"] <= b["created_at"], (a, b)


def test_overlap_replace(busy):
    put(busy, "slow", "sleep 30", triggers={"schedules": [{"cron": "*/2 * * * * *",
                                                           "overlap": "replace"}]})
    runs = ended_runs(busy, "slow", 2)
    assert all(r["state"] == "cancelled" for r in runs)


def test_schedules_have_payloads(busy):
    options = {"schedule/often": {"payload": '{"full":true}'}}
    schedules = [{"name": "often", "cron": "* * * * * *"}, {"name": "never", "cron": "0 0 1 1 *"}]
    put(busy, "report", "cat", triggers={"schedules": schedules}, trigger_options=options)
    for run in ended_runs(busy, "report", 1):
        assert busy.http("GET", f"/v1/runs/{run['id']}/output").body == b'{"full":true}'
    assert busy.http("GET", "/v1/jobs/report").json()["trigger_options"] == options
    listed = busy.http("GET", "/v1/triggers?job=report").json()["triggers"]
    assert [t.get("options") for t in listed] == [options["schedule/often"], None]
    r = put(busy, "report", "cat", triggers={"schedules": schedules}, status=(422,),
            trigger_options={"schedule/oftn": {}})
    assert r["errors"][0]["field"] == "trigger_options.schedule/oftn", r


def test_schedules_of_elsewhere_are_kept_as_every_release_reads_them(busy):
    lines = {"0\t12 ? * MON\r": "0 12 * * MON", "0/5 14 * * *": "0-59/5 14 * * *",
             "cron(0 10 ? * 7-1 *)": "0 10 * * SAT,SUN", "rate(5 minutes)": "@every 5m",
             "30  2 * * *": "30  2 * * *"}
    schedules = [{"cron": line} for line in lines]
    schedules += [{"cron": "@daily", "time_zone": "Europe/Berlin", "start_at": "2030-01-01T10:00",
                   "end_at": "2031-01-01T10:00:00+0200"},
                  {"start_at": "2030-07-01 10:00", "time_zone": "Europe/Berlin"}]
    kept = put(busy, "report", triggers={"schedules": schedules})["triggers"]["schedules"]
    assert [s["cron"] for s in kept[:5]] == list(lines.values())
    assert kept[5]["start_at"] == "2030-01-01T09:00:00.000000Z"
    assert kept[5]["end_at"] == "2031-01-01T08:00:00.000000Z"
    listed = busy.http("GET", "/v1/triggers?job=report").json()["triggers"]
    assert listed[6]["next"] == [{"at": "2030-07-01T08:00:00.000000Z",
                                  "local": "2030-07-01T10:00:00+02:00"}]
    r = put(busy, "report", triggers={"schedules": [{"cron": "0 0 * * * /bin/x"}]}, status=(422,))
    assert "the program goes into `command`" in r["detail"], r


def test_lines_of_everyday_crontabs(node):
    lines = {"17 *\t* * *": "02-01T00:17", "47 6\t* * 7": "02-01T06:47",
             "09,39 *     * * *": "02-01T00:09", "5-55/10 * * * *": "02-01T00:05",
             "30 7-23 * * 1-5": "02-02T07:30", "0 */12 * * *": "02-01T12:00",
             "*/5 14 * * *": "02-01T14:00", "0 0 31 * *": "03-31T00:00"}
    for line, first in lines.items():  # from a Sunday on
        put(node, "t", triggers={"schedules": [{"cron": line, "start_at": "2099-02-01T00:01:00Z"}]})
        (listed,) = node.http("GET", "/v1/triggers?job=t").json()["triggers"]
        assert listed["next"][0]["at"].startswith(f"2099-{first}:00"), line


def test_schedules_that_are_hardly_meant_so_are_warned_of(busy, tmp_path):
    schedules = [{"cron": "* */15 * * * *"}, {"cron": "*/90 * * * *"}, {"cron": "@daily"},
                 {"cron": "@at 2026-01-01T00:00:00Z"}, {"start_at": "2026-01-01T00:00:00Z"},
                 {"cron": "@daily", "end_at": "2026-01-01T00:00:00Z"},
                 {"cron": "@daily", "start_at": "2026-01-01T00:00:00Z"}]
    (tmp_path / "j.json").write_text(json.dumps({"name": "traps", "image": IMAGE,
                                                 "triggers": {"schedules": schedules}}))
    said = busy.cli("apply", "-f", str(tmp_path / "j.json")).stderr.decode()
    for i, text in enumerate(["60 runs", "@every 90m", None, *3 * ["times are past"], None]):
        assert (f"schedule '{i}'" in said) == (text is not None), said
        assert text is None or text in said


def test_a_job_after_another_gets_its_output(busy):
    put(busy, "extract", "echo from extract; exit $(cat)")
    put(busy, "load", "cat; echo loaded",
        triggers={"after": [{"job": "extract", "payload": "output"}]})
    put(busy, "alarm", "env | grep ^AGENT_CAUSE_ | sort",
        triggers={"after": [{"job": "extract", "on": "failed"}]})
    put(busy, "both", "echo both", triggers={"after": [{"jobs": ["load", "extract"]}]})
    trigger(busy, "extract", b"0")
    (run,) = ended_runs(busy, "load", 1)
    assert run["trigger"] == "after"
    assert busy.http("GET", f"/v1/runs/{run['id']}/output").body == b"from extract\nloaded\n"
    ended_runs(busy, "both", 1)
    assert runs_of(busy, "alarm") == []
    failed = trigger(busy, "extract", b"3")
    (run,) = ended_runs(busy, "alarm", 1)
    assert run["cause"].pop("traceparent")[3:35] == hashlib.sha256(failed.encode()).hexdigest()[:32]
    assert run["cause"] == {"trigger": "extract", "run": failed, "job": "extract",
                            "state": "failed", "exit_code": 3,
                            "root": failed, "origin": "extract", "after": 0, "inputs": [failed]}
    assert busy.http("GET", f"/v1/runs/{run['id']}/output").body.decode().split() == [
        "AGENT_CAUSE_EXIT_CODE=3", "AGENT_CAUSE_JOB=extract", f"AGENT_CAUSE_RUN={failed}",
        "AGENT_CAUSE_STATE=failed"]
    assert len(runs_of(busy, "load")) == 1


def unread(port):
    """Connections to that port whose request nobody has read yet."""
    with open("/proc/net/tcp") as f:
        rows = [line.split() for line in f]
    return sum(local.endswith(f":{port:04X}") and state == "01" and not queues.endswith(":00000000")
               for _, local, _, state, queues, *_ in rows[1:])


def test_a_circle_of_two_that_came_at_once_does_not_run_for_ever(busy):
    """Neither document knows the other one when it is checked."""
    os.kill(busy.agent_pid(), signal.SIGSTOP)
    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        for job, prior in (("hen", "egg"), ("egg", "hen")):
            pool.submit(put, busy, job, "true", triggers={"after": [{"job": prior}]})
        wait_until("both documents are there to be read", lambda: unread(busy.port) == 2)
        os.kill(busy.agent_pid(), signal.SIGCONT)
    assert {j["name"] for j in busy.http("GET", "/v1/jobs").json()["jobs"]} == {"hen", "egg"}
    trigger(busy, "hen")
    ended_runs(busy, "hen", 1)
    wait_until("the circle is noticed", lambda: b"form a cycle" in busy.cli("status").stdout)
    time.sleep(1)
    assert len(runs_of(busy, "hen") + runs_of(busy, "egg")) == 1


def test_triggers_that_could_not_be_read_at_the_start(busy):
    """As when the disk fails a read: they are on as soon as it does not."""
    put(busy, "first", "true")
    put(busy, "then", "true", triggers={"after": [{"job": "first"}]})
    put(busy, "tick", "true", triggers={"schedules": [{"cron": "* * * * * *"}]})
    busy.stop()

    def rename(table, old, new):
        with sqlite3.connect(busy.data / "db" / "agent.db", timeout=10) as db:
            db.execute(f"ALTER TABLE {table} RENAME COLUMN {old} TO {new}")
    rename("job", "created", "gone")
    busy.start()
    wait_for(lambda: "the triggers of the jobs could not be read" in busy.log())
    ticks = len(runs_of(busy, "tick"))
    rename("job", "gone", "created")
    ended_runs(busy, "tick", ticks + 1)
    trigger(busy, "first")
    ended_runs(busy, "then", 1)
    busy.cli("images", "prune")
    assert busy.http("HEAD", "/v2/lab/busybox/manifests/1").status == 200, "the jobs keep it"


def test_large_outputs_are_handed_on_without_memory(busy):
    size, jobs = 16 << 20, 16
    put(busy, "first", f"head -c {size} /dev/zero")
    for n in range(jobs):
        put(busy, f"then-{n}", "wc -c",
            triggers={"after": [{"job": "first", "payload": "output"}]})

    def peak():
        return int(proc_status(busy.agent_pid())["VmHWM"].split()[0]) << 10
    before = peak()
    trigger(busy, "first")
    for n in range(jobs):
        run, = ended_runs(busy, f"then-{n}", 1, 60)
        assert output(busy, run["id"]) == b"%d\n" % size
    assert SAN or peak() - before < 4 * size
    runs = {r["id"] for n in range(jobs) for r in runs_of(busy, f"then-{n}")}
    assert {p.name for p in (busy.data / "spool").iterdir()} <= runs


def test_documents_that_cannot_be(busy):
    def problems(**triggers):
        r = put(busy, "bad", status=(422,), triggers=triggers)
        return {e["field"]: e["detail"] for e in r["errors"]}
    assert "29 days" in problems(schedules=[{"cron": "30 2 31 2 *"}])["triggers.schedules[0].cron"]
    assert "64 triggers" in problems(schedules=[{"cron": "@daily"}] * 65)["triggers.schedules"]
    zone = problems(schedules=[{"cron": "@daily", "time_zone": "Europe/Berlim"}])
    assert "Europe/Berlin" in zone["triggers.schedules[0].time_zone"]
    for meant, written in (("Europe/Berlin", "europe/berlin"), ("Europe/Berlin", "Berlin"),
                           ("America/New_York", "America/new_york")):
        zone = problems(schedules=[{"cron": "@daily", "time_zone": written}])
        assert f"did you mean {meant}" in zone["triggers.schedules[0].time_zone"]
    for written, said in (("PST", "America/Los_Angeles"), ("UTC+2", "Etc/GMT-2"),
                          ("+05:30", "Europe/Berlin"), ("local", "Europe/Berlin")):
        zone = problems(schedules=[{"cron": "@daily", "time_zone": written}])
        assert said in zone["triggers.schedules[0].time_zone"], zone
    assert '"schedules"' in problems(cron="@daily")["triggers.cron"]
    for written, meant in ("timezone", "time_zone"), ("schedule", "cron"):  # as Dkron has them
        said = problems(schedules=[{written: "x"}])[f"triggers.schedules[0].{written}"]
        assert f'did you mean "{meant}"' in said
    for name in "Europe/Kiev", "Europe/Kyiv":  # the older name of a zone goes on
        put(busy, "good", triggers={"schedules": [{"cron": "@daily", "time_zone": name}]})
    put(busy, "first", triggers={"after": [{"job": "second"}]})
    r = put(busy, "second", status=(422,), triggers={"after": [{"job": "first"}]})
    assert "cycle" in r["errors"][0]["detail"]
    # As long as you like, and with two ways from each job to the next: 2^80 in all.
    for i in range(1, 81):
        put(busy, f"link{i}", triggers={"after": [{"job": f"link{i - 1}"},
                                                  {"job": f"link{i - 1}", "on": "failed"}]})
    r = put(busy, "link0", status=(422,), triggers={"after": [{"job": "link80"}]})
    assert "cycle" in r["errors"][0]["detail"]


# ---- secrets, web hooks, events ----

SECRET = "It's a Secret to Everybody"


@pytest.fixture
def hooked(busy):
    busy.cli("secret", "set", "gh-hook", stdin=SECRET.encode() + b"\n")
    put(busy, "deploy", 'echo "$AGENT_TRIGGER $HOOK_X_GITHUB_EVENT"; cat',
        triggers={"hooks": [{"name": "github", "verify": "github", "secret": "gh-hook",
                             "when": "payload.ref == 'refs/heads/main'",
                             "headers": ["X-GitHub-Event"]},
                            {"name": "slack", "verify": "slack", "secret": "gh-hook"},
                            {"name": "open", "verify": "none"}]})
    return busy


def github(node, body, delivery, secret=SECRET, hook="deploy/github"):
    sign = hmac.new(secret.encode(), body, hashlib.sha256).hexdigest()
    return node.http("POST", f"/v1/hooks/{hook}", body,
                     {"X-Hub-Signature-256": f"sha256={sign}", "X-GitHub-Delivery": delivery,
                      "X-GitHub-Event": "push", "Content-Type": "application/json"})


def test_a_web_hook_sets_a_run_off(hooked):
    body = json.dumps({"ref": "refs/heads/main", "commits": [{"id": "a1"}]}).encode()
    r = github(hooked, body, "72d3162e")
    assert r.status == 202, r.body
    run = hooked.wait_run(r.json()["id"])
    assert r.headers["Location"] == f"/v1/runs/{run['id']}"
    assert run["trigger"] == "hook" and run["state"] == "succeeded", run
    out = hooked.http("GET", f"/v1/runs/{run['id']}/output").body
    assert out == b"hook push\n" + body
    # The same delivery again is the same run; another one is another.
    again = github(hooked, body, "72d3162e")
    assert again.status == 202 and again.json()["id"] == run["id"]
    assert again.headers["Idempotency-Replayed"] == "true"
    assert github(hooked, body, "72d3162f").json()["id"] != run["id"]


def test_hooks_that_are_not_genuine(hooked):
    body = b'{"ref":"refs/heads/main"}'
    refused = [github(hooked, body, "1", secret="wrong"),
               github(hooked, body, "1", hook="deploy/none"),
               github(hooked, body, "1", hook="nothing/github"),
               hooked.http("POST", "/v1/hooks/deploy/github", body)]
    assert {r.status for r in refused} == {401}
    # Whatever was wrong, the answer is the same.
    assert len({r.json()["detail"] for r in refused}) == 1
    assert github(hooked, b'{"ref":"refs/heads/dev"}', "2").json()["accepted"] is False
    assert github(hooked, b"no json", "3").status == 422
    assert hooked.http("POST", "/v1/hooks/deploy", b"").status == 404
    stamp = str(int(time.time()) - 3600)
    sign = hmac.new(SECRET.encode(), f"v0:{stamp}:x".encode(), hashlib.sha256).hexdigest()
    r = hooked.http("POST", "/v1/hooks/deploy/slack", b"x",
                    {"X-Slack-Request-Timestamp": stamp, "X-Slack-Signature": f"v0={sign}"})
    assert r.status == 409 and r.json()["code"] == "replayed"
    assert hooked.http("POST", "/v1/hooks/deploy/open", b"x" * (1 << 20)).status == 202
    long = f"POST /v1/hooks/deploy/open HTTP/1.1\r\nHost: {hooked.addr}\r\nContent-Length: "
    got = hooked.raw(f"{long}{(25 << 20) + 1}\r\n\r\n".encode())
    assert got.startswith(b"HTTP/1.1 413") and b"http.max_event_bytes" in got, got
    assert {r["trigger"] for r in runs_of(hooked, "deploy")} == {"hook"}
    assert len(runs_of(hooked, "deploy")) == 1
    for _ in range(100):  # whoever knocks does not fill the log
        assert github(hooked, body, "4", secret="wrong").status == 401
    assert 1 < hooked.log().count("hook 'github' of job 'deploy' was refused") < 60


def test_hook_test_prints_what_the_sender_would_do(hooked):
    import subprocess
    body = b'{"ref":"refs/heads/main","it\'s":1}'
    line = hooked.cli("hook", "test", "deploy", "github", "-p", "-", stdin=body).stdout.decode()
    assert line.startswith("curl ") and SECRET not in line
    out = subprocess.run(["sh", "-c", line], capture_output=True, check=True).stdout
    assert json.loads(out)["accepted"] is True
    line = hooked.cli("hook", "test", "deploy/slack", "-p", "-", stdin=b"@/etc/passwd").stdout
    got = subprocess.run(["sh", "-c", line.decode()], capture_output=True, check=True).stdout
    assert json.loads(got)["accepted"] is True  # it was these words that were signed
    assert b" -H 'X-A: it'\\''s' -H 'X-B: 2' " in hooked.cli(
        "hook", "test", "deploy/github", "-H", "X-A: it's", "-H", "X-B: 2").stdout
    p = hooked.cli("hook", "test", "deploy/github", "-H", "@file", check=False)
    assert p.returncode == 2 and b"'@file' is not a header" in p.stderr


def test_secrets_are_never_shown(hooked):
    hooked.cli("secret", "set", "other", stdin=b"xyzzy-plugh")
    assert b"gh-hook" in hooked.cli("secret", "ls").stdout
    for path in ("/v1/secrets", "/v1/status", "/v1/triggers", "/v1/table?type=secret", "/metrics"):
        assert b"xyzzy" not in hooked.http("GET", path).body
    # grep, because files may go while they are read: a layer is being unpacked.
    found = subprocess.run(["grep", "-rlsaF", "xyzzy-plugh", hooked.data], capture_output=True)
    assert found.stdout == b""
    assert "xyzzy" not in hooked.log()
    hooked.kill()
    hooked.start()
    body = b'{"ref":"refs/heads/main"}'
    assert github(hooked, body, "9").status == 202
    hooked.cli("secret", "rm", "gh-hook")
    assert github(hooked, body, "10").status == 401
    assert hooked.http("DELETE", "/v1/secrets/gh-hook").status == 404
    assert hooked.http("PUT", "/v1/secrets/a%20b", b"x").status == 422
    assert hooked.http("PUT", "/v1/secrets/big", b"x" * 65537).status == 413


def event(**more):
    return {"specversion": "1.0", "id": "1", "source": "/plant/7", "type": "org.example.hot",
            **more}


def test_events_find_their_jobs(busy):
    put(busy, "cool", 'echo "$CE_TYPE $CE_SOURCE $CE_ID"; cat',
        triggers={"events": [{"type": "org.example.*", "when": "payload.celsius > 80"}]})
    put(busy, "log", "cat", triggers={"events": [{"source": "/plant/7"}]})
    structured = {"Content-Type": "application/cloudevents+json; charset=utf-8"}
    r = busy.http("POST", "/v1/events", json.dumps(event(data={"celsius": 81})), structured)
    assert r.status == 202 and r.json()["matched"] == 2, r.body
    (run,) = ended_runs(busy, "cool", 1)
    assert run["trigger"] == "event"
    assert run["cause"] == {"trigger": "0", "content_type": "application/json"}
    out = busy.http("GET", f"/v1/runs/{run['id']}/output").body
    assert out == b'org.example.hot /plant/7 1\n{"celsius":81}'
    # The same event again: the same runs.
    r = busy.http("POST", "/v1/events", json.dumps(event(data={"celsius": 81})), structured)
    assert all(x["replayed"] for x in r.json()["runs"])
    # Binary mode, and a batch.
    r = busy.http("POST", "/v1/events", b'{"celsius": 5}',
                  {"ce-specversion": "1.0", "ce-id": "2", "ce-source": "/plant/7",
                   "ce-type": "org.example.hot", "Content-Type": "application/json"})
    assert r.json()["matched"] == 1
    batch = [event(id="3", data={"celsius": 90}), event(id="4", source="/x", data_base64="AAE=")]
    r = busy.http("POST", "/v1/events", json.dumps(batch),
                  {"Content-Type": "application/cloudevents-batch+json"})
    assert (r.status, r.json()["code"]) == (422, "unreadable_payload")
    assert "2 other runs are stored" in r.json()["detail"]
    for bad in (event(specversion="0.3"), {"specversion": "1.0"},
                event(data=1, data_base64="AA=="),
                event(**{f"x{i}": "\x01" * 1024 for i in range(25)})):
        r = busy.http("POST", "/v1/events", json.dumps(bad), structured)
        assert r.status == 400 and r.json()["code"] == "bad_event", r.body


def test_events_of_every_size_and_form(busy):
    """Quoted header values, long attributes, and data that goes on as it came."""
    put(busy, "take", 'printf "%s|%s\\n" "$CE_SUBJECT" "${#CE_DATAREF}"; cat',
        triggers={"events": [{"subject": "a b"}]})
    binary = {"ce-specversion": "1.0", "ce-id": "1", "ce-source": "/x", "ce-type": "t",
              "ce-subject": '"a b"', "ce-dataref": "https://x/?sign=" + "s" * 4000}
    data = "[18446744073709551615,1234567890.12345678901," + "[" * 60 + "]" * 60 + "]"
    whole = json.dumps(event(id="2", subject="a b", dataref="y" * 60000))[:-1] + f',"data":{data}}}'
    kinds = {"Content-Type": "application/cloudevents+json"}
    for body, headers, size in ((data, binary, 4016), (whole, kinds, 60000)):
        r = busy.http("POST", "/v1/events", body, headers)
        assert r.status == 202 and r.json()["matched"] == 1, r.body
        run = busy.wait_run(r.json()["runs"][0]["id"])
        out = busy.http("GET", f"/v1/runs/{run['id']}/output").body.decode()
        assert out == f"a b|{size}\n{data}", run
    r = busy.http("POST", "/v1/events", whole, {"Content-Type": "application/json"})
    assert r.status == 400 and "application/cloudevents+json" in r.json()["detail"]
    r = busy.http("POST", "/v1/events", "<event/>", {"Content-Type": "application/cloudevents+xml"})
    assert r.status == 415 and "application/cloudevents+json" in r.json()["detail"]


def test_an_events_token_stands_in_its_header(make_node, tmp_path):
    """CloudEvents allows one in the address, too; but addresses are written to logs."""
    tokens = tmp_path / "tokens"
    node = make_node(start=False, auth__tokens_file=tokens)
    token = node.cli("token", "new", "--name", "a", "--scope", "submit", "--append",
                     tokens).stdout.decode().strip()
    tokens.chmod(0o644)
    node.start()
    headers = {f"ce-{k}": v for k, v in event().items()}
    assert node.http("POST", f"/v1/events?access_token={token}", b"", headers).status == 401
    headers["Authorization"] = f"Bearer {token}"
    assert node.http("POST", "/v1/events", b"", headers).status == 202
    assert token not in node.log()


def test_events_as_npm_sends_them(busy):
    """The package cloudevents encodes nothing in headers, and node.js writes them as Latin-1."""
    put(busy, "shop", 'echo "$CE_SUBJECT|$CE_SOURCE"; cat',
        triggers={"events": [{"type": "org.example.*", "when": "payload.price > 10"}]})
    attributes = {"id": "1", "time": "2026-12-23T08:01:23.169Z", "type": "org.example.order",
                  "source": "https://example.com/x%20y?a=1", "specversion": "1.0",
                  "subject": 'order "7" \xfcber 100%'}
    body = '{"price":12.5,"name":"K\xe4se"}'
    binary = {"content-type": "application/json; charset=utf-8",
              **{f"ce-{k}": v for k, v in attributes.items()}}
    whole = json.dumps({**attributes, "id": "2", "datacontenttype": "application/json"},
                       ensure_ascii=False)[:-1] + f',"data":{body}}}'
    for text, headers, source in (
            (body, binary, "https://example.com/x y?a=1"),
            (whole, {"content-type": "application/cloudevents+json; charset=utf-8"},
             attributes["source"])):
        r = busy.http("POST", "/v1/events", text.encode(), headers)
        assert r.status == 202 and r.json()["matched"] == 1, r.body
        run = busy.wait_run(r.json()["runs"][0]["id"])
        out = busy.http("GET", f"/v1/runs/{run['id']}/output").body.decode()
        assert out == f"{attributes['subject']}|{source}\n{body}"


def test_new_time_zones_count_without_a_restart(make_node, image_tar, tmp_path):
    zones, agent = tmp_path / "zoneinfo", tmp_path / "agent"
    (zones / "Europe").mkdir(parents=True)
    host = pathlib.Path("/usr/share/zoneinfo")
    shutil.copy(host / "Europe/Berlin", zones / "Europe/Berlin")
    agent.write_text(f"""#!/bin/sh
exec unshare -m sh -c 'mount --bind {zones} {host} && exec "$@"' sh {AGENT} "$@"
""")
    agent.chmod(0o755)
    node = make_node(start=False)
    node.binary = agent
    node.start()
    node.cli("push", image_tar)

    def next_times():
        listed = node.http("GET", "/v1/triggers?job=noon").json()["triggers"]
        return {t["next"][0]["at"][11:19] for t in listed}

    noon = {"cron": "0 12 1 7 *", "time_zone": "Europe/Berlin"}
    put(node, "noon", triggers={"schedules": [noon]})
    assert next_times() == {"10:00:00"}
    shutil.copy(host / "Asia/Tokyo", zones / "new")  # as a package manager does it
    (zones / "new").rename(zones / "Europe/Berlin")
    node.reload()
    wait_for(lambda: next_times() == {"03:00:00"}, 20)
    shutil.copy(host / "Europe/Berlin", zones / "new")
    (zones / "new").rename(zones / "Europe/Berlin")
    put(node, "other", triggers={"schedules": [noon]})
    assert next_times() == {"10:00:00"}
    r = put(node, "noon", status=(422,),
            triggers={"schedules": [{**noon, "time_zone": "right/Europe/Berlin"}]})
    assert "write 'Europe/Berlin'" in r["detail"], r


def test_trigger_ls_and_schedule_next(busy):
    put(busy, "report", triggers={"schedules": [{"name": "night", "cron": "30 2 * * *",
                                                 "time_zone": "Europe/Berlin"}]})
    assert b"night" in busy.cli("trigger", "ls").stdout
    p = busy.cli("schedule", "next", "nosuch", check=False)
    assert p.returncode == 1 and b"no job 'nosuch' with a schedule" in p.stderr
    lines = busy.cli("schedule", "next", "report", "--no-headers").stdout.decode().splitlines()
    assert len(lines) == 5
    assert all("T02:30:00+0" in line for line in lines), lines
    put(busy, "report", triggers={"schedules": [{"start_at": "2099-01-01T00:00:00Z",
                                                 "run_every": "1h", "run_times": 2}]})
    out = busy.cli("schedule", "next", "report", "--no-headers").stdout
    assert out.count(b"\n") == 2, out


# ---- tested, set off by hand, paused ----

@pytest.fixture
def many(busy):
    put(busy, "extract", "true")
    put(busy, "report", 'echo "$AGENT_TRIGGER"; cat', triggers={
        "schedules": [{"name": "often", "cron": "* * * * * *"},
                      {"name": "never", "cron": "0 0 1 1 *"}],
        "hooks": [{"name": "open", "verify": "none",
                   "when": "payload.ref == 'main' && headers['x-kind'] == 'push'"},
                  {"name": "long", "verify": "none", "when": "payload.id == 9007199254740993"}],
        "sensors": [{"name": "hot", "mqtt": "plant/+/t", "when": "value > 80"},
                    {"name": "busy", "node": "runs.running", "when": "value > 1000"}],
        "events": [{"name": "made", "type": "com.example.*", "when": "payload.n > 1"}],
        "after": [{"job": "extract", "on": "failed"}]})
    return busy


def test_would_it_go_off(many):
    def ask(trigger, body=b"", query="", headers=None):
        r = many.http("POST", f"/v1/triggers/test/report/{trigger}{query}", body, headers)
        assert r.status == 200, r.body
        return r.json()["would_fire"]
    push = {"X-Kind": "push"}
    assert ask("hook/open", b'{"ref":"main"}', headers=push)
    assert not ask("open", b'{"ref":"dev"}', headers=push)
    assert not ask("open", b'{"ref":"main"}')
    # Numbers of more than 64 bits, as of amounts and traces, hide nothing.
    assert ask("open", b'{"ref":"main","wei":18446744073709551616}', headers=push)
    assert ask("hot", b"18446744073709551616")
    # Ids of chats are longer than a double.
    assert ask("long", b'{"id":9007199254740993}') and not ask("long", b'{"id":9007199254740992}')
    assert ask("hot", b"81") and not ask("hot", b"80") and not ask("hot", b"warm")
    assert ask("hot", b"81", "?topic=plant/a/t") and not ask("hot", b"81", "?topic=plant/a/b/t")
    event = {"specversion": "1.0", "id": "1", "source": "/x", "type": "com.example.made"}
    assert ask("made", json.dumps({**event, "data": {"n": 2}}).encode())
    assert not ask("made", json.dumps({**event, "data": {"n": 1}}).encode())
    assert not ask("made", json.dumps({**event, "type": "org.x", "data": {"n": 2}}).encode())
    assert not ask("made", b"no event")
    assert ask("after/extract", b'{"state":"failed"}')
    assert not ask("after/extract", b'{"state":"succeeded"}')
    r = many.http("POST", "/v1/triggers/test/report/never", b"").json()
    assert r["would_fire"] and len(r["next"]) == 5
    assert many.cli("trigger", "test", "report/hot", "-p", "-", stdin=b"99").stdout[:3] == b"yes"
    assert many.cli("trigger", "test", "report", "hot", "-p", "-", stdin=b"99").stdout[:3] == b"yes"
    assert many.cli("trigger", "test", "report/hot", "-d", "99").stdout[:3] == b"yes"
    assert b"--data-raw '7'" in many.cli("hook", "test", "report/open", "-d", "7").stdout
    assert many.cli("trigger", "test", "report/hot", check=False).returncode == 1
    assert not [r for r in runs_of(many, "report") if r["trigger"] != "schedule"]


def test_a_test_shows_what_each_part_met(many):
    put(many, "t", triggers={
        "hooks": [{"name": "h", "verify": "none",
                   "when": "headers.X-GitHub-Event == 'push' and payload.ref == 'refs/heads/main'"},
                  {"name": "n", "verify": "none", "when": "query.n > 4 or payload.missing"},
                  {"name": "ua", "verify": "none", "when": "headers.user-agent == 'GitHub'"}],
        "events": [{"name": "e", "type": "t", "when": "payload.price > 10"}]})

    def ask(trigger, *args, body=b""):
        p = many.cli("trigger", "test", f"t/{trigger}", "-p", "-", *args, stdin=body, check=False)
        return p.returncode, p.stdout.decode()
    push = ("-H", "X-GitHub-Event: push")
    main = b'{"ref":"refs/heads/main"}'
    assert ask("h", *push, body=main)[0] == 0
    code, out = ask("h", *push, body=b'{"ref":"refs/heads/dev"}')
    assert code == 1 and out.splitlines() == [
        "no: its condition does not hold",
        "  yes  headers.X-GitHub-Event == 'push': headers.X-GitHub-Event is 'push'",
        "  no   payload.ref == 'refs/heads/main': payload.ref is 'refs/heads/dev'"]
    assert "there is no such member" in ask("h", body=main)[1]
    assert ask("h", *push, body=b"payload=%7B%22ref%22%3A%22refs%2Fheads%2Fmain%22%7D")[0] == 0
    assert "payload is not JSON: line 2, column 1" in ask("h", *push, body=b'{"ref":1,\n}')[1]
    assert "the text is UTF-16" in ask("h", *push, body='{"ref":1}'.encode("utf-16"))[1]
    assert ask("h", *push, body=b"\xef\xbb\xbf" + main)[0] == 0
    assert ask("n", "--query", "n=5&user=ann lee")[0] == 0
    assert "payload.missing: there is no such member" in ask("n", "--query", "n=4", body=b"{}")[1]
    assert ask("ua", "-H", "User-Agent: GitHub")[0] == 0
    assert ask("e", body=json.dumps(event(type="t", data={"price": "19.99"})).encode())[0] == 0
    binary = [x for n in ("specversion: 1.0", "id: 1", "source: /x", "type: t")
              for x in ("-H", f"ce-{n}")]
    assert ask("e", *binary, body=b'{"price":9}')[1].endswith("payload.price is 9\n")
    p = many.cli("trigger", "test", "t/h", "-H", "no header", check=False)
    assert p.returncode == 1 and b"'no header' is not a header" in p.stderr


def test_a_missing_member_is_neither_equal_nor_unequal(node):
    for when, code in (("payload.a != 'x'", 1), ("payload.a == null", 1),
                       ("not (payload.a == 'x')", 0)):
        put(node, "t", triggers={"hooks": [{"name": "h", "verify": "none", "when": when}]})
        p = node.cli("trigger", "test", "t/h", "-d", "{}", check=False)
        assert p.returncode == code and b"there is no such member" in p.stdout, p


def test_senders_hear_which_part_did_not_hold(many):
    """But neither the value nor what it is compared with."""
    put(many, "t", triggers={
        "hooks": [{"name": "h", "verify": "none",
                   "when": "query.key == 's3cret' and payload['a \"b\"'] == 1"}],
        "events": [{"name": "e", "type": "t", "when": "payload.n > 1"}]})
    r = many.http("POST", "/v1/hooks/t/h?key=wrong", b"{}")
    assert r.status == 200 and r.json() == {
        "accepted": False,
        "detail": "the condition does not hold: query.key does not have the required value"}
    r = many.http("POST", "/v1/hooks/t/h?key=s3cret", b"{}")
    assert 'payload[\'a "b"\']' in r.json()["detail"]
    r = many.http("POST", "/v1/events", json.dumps(event(type="t", data={"n": 1})),
                  {"Content-Type": "application/cloudevents+json"})
    assert r.json() == {"runs": [], "matched": 0, "ignored": [{
        "job": "t", "name": "e",
        "detail": "the condition does not hold: payload.n does not have the required value"}]}


def test_names_that_are_not_clear(many):
    put(many, "twice", triggers={"schedules": [{"name": "a", "cron": "@daily"}],
                                 "hooks": [{"name": "a", "verify": "none"}]})
    for path, status in (("twice", 409), ("twice/a", 409), ("twice/b", 404), ("nothing/a", 404),
                         ("twice/sensor/a", 404), ("twice/hook/a", 200),
                         ("twice%2Fhook%2Fa", 200)):  # as generated clients write it
        r = many.http("POST", f"/v1/triggers/test/{path}", b"")
        assert r.status == status, (path, r.body)
    assert many.http("POST", "/v1/hooks/twice%2Fa", b"").status == 202
    assert many.http("POST", "/v1/triggers/pause/twice/a").json()["code"] == "ambiguous"
    assert many.http("POST", "/v1/triggers/pause/nothing").json()["code"] == "unknown_trigger"


def test_fired_by_hand(many):
    run = many.cli("trigger", "fire", "report/hot", "-p", "-", stdin=b"81").stdout.decode().strip()
    end = many.wait_run(run)
    assert end["trigger"] == "sensor" and end["state"] == "succeeded", end
    assert many.http("GET", f"/v1/runs/{run}/output").body == b"sensor\n81"
    many.cli("trigger", "pause", "report")
    run = many.cli("trigger", "fire", "report/never").stdout.decode().strip()
    assert many.wait_run(run)["scheduled_at"]
    assert many.cli("trigger", "fire", "report/none", check=False).returncode == 1


def paused_of(node, job):
    """After a start the node is ready a little before it has read what its jobs say."""
    triggers = wait_until("the job's triggers are listed", lambda: node.http(
        "GET", f"/v1/triggers?job={job}").json()["triggers"])
    return {f"{t['kind']}/{t['name']}" for t in triggers if t["paused"]}


def test_paused_until_resumed(many):
    ended_runs(many, "report", 1)
    assert many.cli("trigger", "pause", "report/often").stdout == b"trigger/report/often paused\n"
    assert paused_of(many, "report") == {"schedule/often"}
    assert b"paused" in many.cli("trigger", "ls", "report").stdout
    time.sleep(1.1)
    n = len(runs_of(many, "report"))
    many.cli("trigger", "pause", "report/after/extract")
    many.kill()
    many.start()
    assert paused_of(many, "report") == {"schedule/often", "after/extract"}
    time.sleep(3)
    assert len(runs_of(many, "report")) == n
    # All of a job; then what was paused by itself still is.
    many.cli("trigger", "pause", "report")
    assert len(paused_of(many, "report")) == 8
    r = many.http("POST", "/v1/hooks/report/open", b'{"ref":"main"}', {"X-Kind": "push"})
    assert r.status == 200 and r.json() == {"accepted": False, "detail": "the hook is paused"}
    event = {"specversion": "1.0", "id": "1", "source": "/x", "type": "com.example.made",
             "data": {"n": 2}}
    post = ("POST", "/v1/events", json.dumps(event).encode(),
            {"Content-Type": "application/cloudevents+json"})
    assert many.http(*post).json()["matched"] == 0
    many.cli("trigger", "resume", "report")
    assert paused_of(many, "report") == {"schedule/often", "after/extract"}
    assert many.http(*post).json()["matched"] == 1
    r = many.http("POST", "/v1/hooks/report/open", b'{"ref":"main"}', {"X-Kind": "push"})
    assert r.status == 202, r.body
    # Resumed: from now on, and nothing of the time between.
    before = {r["id"] for r in runs_of(many, "report") if r["scheduled_at"]}
    at = time.time()
    many.cli("trigger", "resume", "report/often")

    def again():
        """it fires again"""
        runs = [r for r in runs_of(many, "report") if r["scheduled_at"] and r["id"] not in before]
        return runs if len(runs) >= 2 else None
    runs = wait_for(again, 20)
    first = min(r["scheduled_at"] for r in runs)
    assert first >= time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(at)), (first, at)
    # The job's end is the pause's end, and its schedules'.
    many.cli("trigger", "pause", "report")
    assert many.http("DELETE", "/v1/jobs/report").status in (200, 204)
    for kind in ("schedule", "pause"):
        assert many.http("GET", f"/v1/table?type={kind}").json()["rows"] == []
    time.sleep(2.2)
    assert "waits to be started" not in many.log()
    put(many, "report", triggers={"hooks": [{"name": "open", "verify": "none"}]})
    assert paused_of(many, "report") == set()


def test_a_starting_node_never_denies_its_triggers(busy):
    """Until it has read them it answers 503, and does not say that it is ready."""
    put(busy, "j", triggers={"hooks": [{"name": "h", "verify": "none"}]})
    for _ in range(3):
        busy.stop()
        busy.start(wait=False)
        ready = False
        while not ready:
            assert busy.process.poll() is None, busy.log()
            try:
                ready = busy.http("GET", "/readyz").status == 200
                listed = busy.http("GET", "/v1/triggers")
                tested = busy.http("POST", "/v1/triggers/test/j/h", {})
            except OSError:
                continue
            assert {listed.status, tested.status} <= ({200} if ready else {200, 503}), tested.body
            assert listed.status == 503 or len(listed.json()["triggers"]) == 1
