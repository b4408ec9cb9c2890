"""Three machines from `agent init` and `agent join`, with default settings, of which one is cut off
or is the only one left."""
import datetime
import itertools
import json
import signal
import subprocess
import sys

import pytest

from conftest import AGENT, IMAGE, wait_until
from managed import NET, Site

CHAT = f"""
import http.server, sys
class Chat(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        with open(sys.argv[1], "ab") as out:
            out.write(self.rfile.read(int(self.headers["Content-Length"])).strip() + b"\\n")
        self.send_response(204)
        self.end_headers()
server = http.server.HTTPServer(("{NET}.254", 8080), Chat)
print("ready", flush=True)
server.serve_forever()
"""


@pytest.fixture
def site(image_tar):
    s = Site()
    try:
        s.found(callbacks__allow_private="yes")
        for _ in range(2):
            s.join(callbacks__allow_private="yes")
        s.await_members(s.machines)
        for machine in s.machines:  # one that is cut off cannot fetch the image
            machine.cli("push", image_tar, IMAGE)
        yield s
    finally:
        s.close()


def apply_job(machine, name, script, **more):
    job = {"name": name, "image": IMAGE, "command": ["sh", "-c", script], **more}
    machine.cli("apply", "-f", "-", stdin=json.dumps(job).encode())


def submit_run(machine, job, *options):
    return machine.cli("submit", *options, job).stdout.decode().strip()


def is_waiting(machine):
    return b"as a minority (1 of 3 nodes)" in machine.cli("status", check=False).stdout


def read_end(machine, run):
    record = machine.json("inspect", run)
    return record["attempt"], record["state"]


def read_doctor_row(machine):
    p = machine.cli("doctor", "--config", machine.config, check=False)
    return next(line for line in p.stdout.decode().splitlines() if "network splits" in line)


def test_a_pulled_cable_costs_the_other_machines_nothing(site):
    a, b, c = site.machines
    apply_job(a, "render", "sleep 20; echo rendered", retries={"max": 0},
              require=[f"node.name={b.name}"])
    apply_job(a, "charge", "echo charged")
    running = [submit_run(a, "render") for _ in range(8)]
    delayed = [submit_run(a, "charge", "--delay", "8s") for _ in range(8)]
    site.switch.run("ip", "link", "set", c.name, "nomaster")

    wait_until("the third machine waits", lambda: is_waiting(c), 60, 0.3)
    assert b"cannot be reached" in c.cli("submit", "--idempotency-key", "k", "charge",
                                         check=False).stderr
    assert b"changes no job" in c.cli("jobs", "rm", "charge", check=False).stderr
    stored = submit_run(c, "charge")
    wait_until("it takes the others for dead", lambda: c.log().count(") died") >= 2, 120, 0.3)
    for run in delayed:
        assert a.cli("wait", run).stdout == b"charged\n"
    site.switch.run("ip", "link", "set", c.name, "master", "br0")

    assert c.cli("wait", stored).stdout == b"charged\n"
    for run in running:
        assert a.cli("wait", run).stdout == b"rendered\n"
    site.await_members(site.machines)
    for machine in (a, c):
        assert [read_end(machine, run) for run in running + delayed] == [(1, "succeeded")] * 16
    assert "has taken over" not in c.log()


def stop_waiting(machine):
    """A minority that waits refuses applies."""
    (machine.config.parent / "conf.d/edge.conf").write_text("[cluster]\nminority_wait = 0s\n")
    machine.reload()


def test_a_rollback_at_a_machine_that_missed_the_deploy_stands(site):
    a, _, c = site.machines
    stop_waiting(c)
    apply_job(a, "hello", "echo good", require=[f"node.name={c.name}"])
    a.cli("submit", "--wait", "hello")  # so the third machine has revision 1
    site.switch.run("ip", "link", "set", c.name, "nomaster")
    apply_job(a, "hello", "echo bad")
    c.cli("rollback", "hello", "1")
    site.switch.run("ip", "link", "set", c.name, "master", "br0")

    site.await_members(site.machines)
    wait_until("the rollback has arrived",
               lambda: a.json("inspect", "hello")["revision"] == 4, 60, 0.3)
    assert "echo bad" in c.cli("inspect", "hello", "--revision", "3", "-o", "json").stdout.decode()
    for machine in site.machines:
        assert machine.cli("submit", "--wait", "hello").stdout == b"good\n"


def test_a_retry_keeps_the_document_of_a_deploy_that_lost_a_split(site):
    """Both deploys get revision 2, and after the repair 3 and 4."""
    a, _, c = site.machines
    stop_waiting(c)

    def deploy(machine, version):
        apply_job(machine, "hello", f"echo {version} $FROM $MINE; exit 1", env={"FROM": version})

    def retry(run, *options):
        run = a.cli("retry", "-q", *options, run).stdout.decode().strip() or run
        wait_until("the retry has failed", lambda: read_end(a, run)[1] == "failed", 60, 0.1)
        return a.cli("output", run, check=False).stdout.decode().strip()

    deploy(a, "first")
    wait_until("all have the job", lambda: c.cli("inspect", "hello", check=False).returncode == 0)
    site.switch.run("ip", "link", "set", c.name, "nomaster")
    deploy(a, "lost")
    plain, own = submit_run(a, "hello"), submit_run(a, "hello", "-e", "MINE=mine")
    moved = [submit_run(a, "hello", "--count", "2", *more) for more in ([], ["-e", "MINE=mine"])]
    wait_until("all have failed", lambda: all(read_end(a, run)[1] == "failed"
                                              for run in (plain, own, *moved)), 60, 0.3)
    a.cli("pause", "hello")
    batch = submit_run(a, "hello", "--count", "1")  # creates its run after the repair
    deploy(c, "won")
    site.switch.run("ip", "link", "set", c.name, "master", "br0")
    site.await_members(site.machines)
    wait_until("the later deploy has arrived",
               lambda: a.json("inspect", "hello")["env"] == {"FROM": "won"}, 60, 0.3)
    assert a.json("inspect", "hello")["revision"] == 4
    a.cli("resume", "hello")
    wait_until("the batch has ended", lambda: a.json("inspect", batch)["state"] == "failed", 60)
    item = a.cli("runs", "-q", "--batch", batch).stdout.decode().strip()

    assert [retry(run) for run in (plain, item)] == ["lost lost"] * 2
    assert retry(plain, "--new") == "lost lost"
    assert retry(own, "--new", "--current") == "won won mine"
    assert retry(plain, "--current") == "won won"
    assert retry(plain) == "won won"
    assert retry(moved[1]).split("\n") == ["lost lost mine"] * 2
    assert retry(moved[0], "--current").split("\n") == ["won won"] * 2
    assert retry(moved[1], "--current").split("\n") == ["won won mine"] * 2
    deploy(a, "next")
    assert retry(own, "--current") == "next next mine"


def test_a_cut_off_machine_does_not_deny_a_batch_that_it_cannot_pause(site):
    a, _, c = site.machines
    apply_job(a, "slow", "sleep 600", require=[f"node.name={a.name}"])
    batches = [submit_run(a, "slow", "--count", "2", "-j", "1") for _ in range(6)]
    wait_until("all have begun",
               lambda: {a.json("inspect", batch)["state"] for batch in batches} == {"running"})
    a.cli("pause", batches[0])
    states = {line.split()[0]: line.split()[2]
              for line in a.cli("batches").stdout.decode().splitlines()}
    assert [states[batch] for batch in batches] == ["paused"] + ["running"] * 5
    site.switch.run("ip", "link", "set", c.name, "nomaster")
    wait_until("it takes the others for dead", lambda: c.log().count(") died") >= 2, 120, 0.3)
    for batch in batches:  # of some it has a replica
        assert b"(503)" in c.cli("pause", batch, check=False).stderr


def test_the_survivor_tells_a_person_how_to_go_on(site, tmp_path):
    a, b, c = site.machines
    heard = tmp_path / "chat"
    heard.touch()
    site.switch.run("ip", "addr", "add", f"{NET}.254/24", "dev", "br0")
    chat = site.switch.popen(sys.executable, "-c", CHAT, heard, stdout=subprocess.PIPE)
    assert chat.stdout.readline() == b"ready\n"
    a.cli("notify", "set", stdin=f"http://{NET}.254:8080/".encode())
    apply_job(a, "hello", "echo hello", require=[f"node.name={c.name}"])
    assert c.cli("submit", "--wait", "hello").stdout == b"hello\n"
    assert "a minority waits for ever" in read_doctor_row(c)
    a.kill()
    b.kill()

    wait_until("the chat hears of it", lambda: b"as a minority" in heard.read_bytes(), 90, 0.3)
    assert f"agent nodes activate {c.name}" in heard.read_text()
    run = submit_run(c, "hello")
    assert "as a minority" in c.json("inspect", run)["detail"]
    waiter = subprocess.Popen(
        c.inside(AGENT, "wait", "--context", "cluster", "--node", c.addr, "--progress", "always",
                 run), stdout=subprocess.PIPE, stderr=subprocess.PIPE, env=site.env)
    assert any(b"as a minority" in line for line in itertools.islice(waiter.stderr, 60))
    refusal = c.namespace.run("curl", "-s", "--noproxy", "*", "--cacert", site.ca_file(),
                              "-X", "POST", f"https://{c.addr}/v1/join").stdout
    assert "too few of its cluster's nodes" in refusal
    c.cli("nodes", "activate", c.name)
    assert waiter.communicate(timeout=120)[0] == b"hello\n" and waiter.returncode == 0
    wait_until("the chat hears the end",
               lambda: f"Ended: `{c.name} is waiting`" in heard.read_text(), 60, 0.3)
    assert heard.read_text().count("as a minority") == 1

    (c.config.parent / "conf.d/edge.conf").write_text("[cluster]\nminority_wait = 0s\n")
    assert "a minority does not wait" in read_doctor_row(c)


def test_of_two_machines_only_the_first_executes_a_schedule(image_tar, tmp_path):
    repair_s = 5
    site = Site()
    try:
        settings = {"cluster__repair_after": f"{repair_s}s", "cluster__lease": "2s",
                    "callbacks__allow_private": "yes"}
        a, b = site.found(**settings), site.join(**settings)
        site.await_members(site.machines)
        heard = tmp_path / "chat"
        heard.touch()
        site.switch.run("ip", "addr", "add", f"{NET}.254/24", "dev", "br0")
        chat = site.switch.popen(sys.executable, "-c", CHAT, heard, stdout=subprocess.PIPE)
        assert chat.stdout.readline() == b"ready\n"
        a.cli("notify", "set", stdin=f"http://{NET}.254:8080/".encode())
        a.cli("push", image_tar, IMAGE)
        apply_job(a, "free", "echo free", require=[f"node.name={b.name}"])
        b.cli("submit", "--wait", "free")
        jobs = "bill", "mail", "sweep"  # so that each machine fires some
        for job in jobs:
            apply_job(a, job, "true",
                      triggers={"schedules": [{"run_every": "2s", "overlap": "forbid"}]})
        a.namespace.run("ip", "route", "add", "blackhole", b.ip)
        b.namespace.run("ip", "route", "add", "blackhole", a.ip)
        cut = datetime.datetime.now(datetime.timezone.utc)  # a run under way now may be repeated

        def list_times(machine, job):
            listed = machine.cli("runs", "-j", job, "-n", "500", "-o", "json", check=False).stdout
            return [run["scheduled_at"] for run in json.loads(listed)["runs"]
                    if run.get("started_at")
                    and datetime.datetime.fromisoformat(run["scheduled_at"]) > cut]

        wait_until("the first has fired for three times repair_after",
                   lambda: all(2 * len(list_times(a, job)) > 3 * repair_s for job in jobs), 90, 1)
        assert [list_times(b, job) for job in jobs] == [[]] * len(jobs)
        assert b.cli("submit", "--wait", "free").stdout == b"free\n"
        wait_until("the chat hears of it", lambda: "two equal halves" in heard.read_text(), 90, 0.3)
        assert f"agent nodes activate {b.name}" in heard.read_text()
        assert "admits no other node" in b.namespace.run(
            "curl", "-s", "--noproxy", "*", "--cacert", site.ca_file(), "--json", '{"name":"new"}',
            "--oauth2-bearer", site.made["join_token"].partition(".")[0],
            f"https://{b.addr}/v1/join").stdout
        for machine, other in (a, b), (b, a):
            machine.namespace.run("ip", "route", "del", "blackhole", other.ip)
        site.await_members(site.machines)
        wait_until("the second is back", lambda: b"node_second_half" not in b.cli(
            "status", check=False).stdout)
        for job in jobs:
            times = list_times(b, job)
            assert len(times) == len(set(times)) > 0
            a.cli("jobs", "rm", job)

        deaths = b.log().count(") died")
        a.process.send_signal(signal.SIGQUIT)  # as a reboot does
        wait_until("the first is missing", lambda: b.log().count(") died") > deaths, 60, 0.3)
        apply_job(b, "once", "echo once", retries={"max": 0}, concurrency=1)
        assert b.cli("submit", "--wait", "once").stdout == b"once\n"
    finally:
        site.close()


def test_drained_nodes_that_are_stopped_leave_no_minority_behind(site):
    a, b, c = site.machines
    apply_job(a, "hello", "echo hello", require=[f"node.name={c.name}"])
    c.cli("submit", "--wait", "hello")  # a stop, unlike a leave, hands no image over
    for machine in (a, b):
        machine.cli("drain", machine.name)
        machine.process.send_signal(signal.SIGQUIT)  # as `systemctl stop agent` does
        assert machine.process.wait(30) == 0
    wait_until("both have said good-bye", lambda: c.log().count(") left") == 2, 30, 0.3)
    assert c.cli("submit", "--wait", "hello").stdout == b"hello\n"
    assert "as a minority" not in c.log()
