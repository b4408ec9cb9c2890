"""The dashboard in a real browser, against real nodes. dashboard/scenarios.mjs says what a visitor
does; this file makes the clusters, and does for a scenario what is not done in a browser."""
import json
import re
import shutil
import subprocess
import sys
import tempfile
import time

import pytest

import faults
import members
from conftest import ENDED, TOP, let_in, wait_until
from faults import PAUSE, shell
from test_auth import bearer
from test_closed_cluster import NAMES, Closed

UI = TOP / "agent" / "ui"
SCRIPTS = TOP / "tests" / "system" / "dashboard"
CHROMIUM = shutil.which("chromium")
needs_browser = pytest.mark.skipif(not CHROMIUM, reason="chromium is not installed")

ANSWER = r"printf 'HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n'; cat > /dev/null"
JOBS = {
    "echo": shell("cat", triggers={
        "schedules": [{"cron": "0 3 * * *", "time_zone": "Europe/Berlin",
                       "start_at": "2099-01-01T00:00:00Z"}],
        "hooks": [{"name": "upload", "verify": "none", "when": "payload.n > 5"}]}),
    "fails": shell("echo '<img src=x>' >&2; exit 3", labels={"note": "<img src=x>"}),
    "waits": shell("echo 42 thinks > $AGENT_PROGRESS_FILE; sleep 600", grace="0s"),
    "talks": shell(f"exec 2> /dev/null; seq 5000; {PAUSE}; seq 5001 5100; {PAUSE}; seq 5101 5314; "
                   f"{PAUSE}; seq 5315 5400"),
    "odd": shell("[ $((AGENT_INDEX % 3)) != 1 ]"),
    "serves": shell('exec nc -ll -p $PORT -e sh -c "$ANSWER"', env={"ANSWER": ANSWER},
                    worker={"speaks": "http", "idle_timeout": "1h"}),
}


def visit(node_modules, scenario, origin, lab, token=""):
    """Runs a scenario, and answers each of its lines with the method of `lab` that it names."""
    with tempfile.TemporaryFile("w+") as errors, subprocess.Popen(
            [sys.executable, TOP / "tests/lib/steady_network.py", "node",
             SCRIPTS / "browser.mjs", scenario, node_modules, CHROMIUM, origin, token],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors, text=True) as browser:
        try:
            for line in browser.stdout:
                name, *words = json.loads(line)
                print(json.dumps(getattr(lab, name)(*words)), file=browser.stdin, flush=True)
        except BaseException:
            browser.terminate()
            raise
        browser.wait()
        errors.seek(0)
        assert browser.returncode == 0, errors.read()


class ClosedLab(Closed):
    """Three nodes with TLS and tokens."""

    def api(self, method, path, body=None):
        r = self.nodes["alpha"].http(method, f"/v1/{path}", body, bearer(self.admin),
                                     tls=self.authority.context())
        assert r.status < 300, (path, r.body)
        return r.json() if r.body.startswith(b"{") else r.body.decode()

    def ended(self, run):
        wait_until("the run ends", lambda: self.api("GET", f"runs/{run['id']}")["state"] in ENDED,
                   60)
        return run["id"]

    def ran(self, job):
        return self.ended(self.api("POST", f"jobs/{job}/runs"))

    def ran_batch(self):
        return self.ended(self.api("POST", "jobs/odd/batches", {"count": 6}))

    def go_on(self):
        faults.go_on(list(self.nodes.values()))

    def add_fired_jobs(self, first, end):
        """Each job has a schedule that has fired once."""
        for i in range(first, end):
            self.api("PUT", f"jobs/bulk-{i}", shell("true", triggers={
                "schedules": [{"cron": "* * * * * *", "run_times": 1}]}))
        wait_until("all have run", lambda: end == sum(
            r["job"].startswith("bulk-")
            for r in self.api("GET", "runs?state=succeeded&trigger=schedule")["runs"]), 60)
        wait_until("each schedule names its run", lambda: end == sum(
            t["job"].startswith("bulk-") and bool(t.get("last"))
            for t in self.api("GET", "triggers")["triggers"]))


@pytest.fixture(scope="module")
def closed(nothing_left, tmp_path_factory, image_tar):
    volume = let_in(tmp_path_factory.mktemp("volume"))
    lab = ClosedLab(tmp_path_factory.mktemp("closed"), volumes__data=f"{volume}, read-only")
    try:
        wait_until("all nodes are up", lambda: [
            n["state"] for n in lab.api("GET", "nodes")["nodes"]] == ["alive"] * len(NAMES), 60)
        lab.cli("alpha", "push", image_tar)
        for name, document in JOBS.items():
            lab.api("PUT", f"jobs/{name}", document)
        for job in ("echo", "echo", "fails"):
            lab.ran(job)
        yield lab
    finally:
        lab.close()


@needs_browser
@pytest.mark.timeout(900)
@pytest.mark.parametrize("scenario", ["updates_keep_focus_and_selection", "a_long_log",
                                      "by_keyboard", "addresses", "a_large_cluster", "every_page",
                                      "figures_that_were_not_measured", "an_empty_log",
                                      "a_rollback", "a_workers_log", "requests_for_many_jobs"])
def test_with_a_token(node_modules, closed, scenario):
    visit(node_modules, scenario, f"https://{closed.nodes['alpha'].addr}", closed, closed.admin)


@needs_browser
def test_the_graph_of_a_pipeline(node_modules, closed):
    def follow(job, script, **after):
        return shell(script, grace="0s", triggers={"after": [{"job": job, **after}]})
    jobs = {"split": shell("seq 4"),
            "encode": follow("split", f"[ $AGENT_INDEX != 3 ] || {PAUSE}; true", each="line"),
            "subtitles": follow("split", "echo no audio >&2; [ $AGENT_ATTEMPT != 1 ]"),
            "publish": follow(["split", "encode", "subtitles"],
                              f"[ $AGENT_ATTEMPT != 1 ] || {PAUSE}")}
    for name, document in jobs.items():
        closed.api("PUT", f"jobs/{name}", document)
    visit(node_modules, "a_pipeline", f"https://{closed.nodes['alpha'].addr}", closed, closed.admin)
    for name in reversed(jobs):
        closed.api("DELETE", f"jobs/{name}")


@needs_browser
def test_a_run_from_start_to_deletion(node_modules, closed):
    closed.api("PUT", "jobs/report", shell(
        'echo "$0|$1|$WORD"; seq 6000; cd /out; mkdir pages; seq 9 > sums.csv; '
        'echo "$WORD" > "pages/a #1.html"', files="/out"))
    visit(node_modules, "a_run_from_start_to_deletion", f"https://{closed.nodes['alpha'].addr}",
          closed, closed.admin)
    closed.api("DELETE", "jobs/report")


@needs_browser
def test_a_token_that_may_only_read(node_modules, closed):
    token = closed.api("POST", "tokens", {"name": "guest", "scopes": ["read"]})["token"]
    visit(node_modules, "a_reader", f"https://{closed.nodes['alpha'].addr}", closed, token)


@needs_browser
@pytest.mark.parametrize("scenario", ["nothing_outlives_a_sign_in", "a_proxy_changes_the_login"])
def test_a_change_of_identity(node_modules, closed, scenario):
    visit(node_modules, scenario, f"https://{closed.nodes['alpha'].addr}", closed, closed.admin)


@needs_browser
def test_a_tenant(node_modules, closed):
    token = closed.api("POST", "tokens", {"name": "team", "scopes": ["read"], "prefix": "fail"})
    closed.api("PUT", "quotas/fail", {"runs": 4, "memory": "1GiB"})
    visit(node_modules, "a_tenant", f"https://{closed.nodes['alpha'].addr}", closed, token["token"])


@needs_browser
def test_a_new_tenants_first_steps(node_modules, closed):
    token = closed.api("POST", "tokens", {"name": "new", "scopes": ["read"], "prefix": "new-"})
    visit(node_modules, "a_new_tenant", f"https://{closed.nodes['alpha'].addr}", closed,
          token["token"])


@needs_browser
def test_health_and_what_became_of_due_times(node_modules, node_with_image):
    def put_scheduled(job, script, **schedule):
        faults.put_job(node, job, shell(script, grace="0s", triggers={"schedules": [schedule]}))
    node = node_with_image()
    due = time.time() + 4
    put_scheduled("late", "true", cron=time.strftime("@at %FT%TZ", time.gmtime(due)),
                  start_deadline="1s", catch_up="none")
    node.kill()
    wait_until("the deadline has passed", lambda: time.time() > due + 1.5)
    node.start()
    put_scheduled("hangs", "sleep 600", run_every="1s", overlap="forbid")
    put_scheduled("report", "exit 3", cron="30 2 * * *", start_at="2099-01-01T00:00:00Z")
    faults.put_job(node, "both", shell("true", triggers={"after": [{"job": ["report", "late"]}]}))
    node.wait_run(node.cli("trigger", "fire", "report").stdout.decode().strip())
    node.cli("debug", "report", "--", "true")
    for line in rb"late .* UTC +1 +0 ", rb"hangs .* UTC +0 +[1-9]", b"report and late succeeded":
        wait_until(f"the list has {line}",
                   lambda: re.search(line, node.cli("trigger", "ls").stdout), every=0.2)
    visit(node_modules, "the_health_of_jobs", f"http://{node.addr}", None)


class OpenLab:
    """Three nodes without tokens, of two kinds."""

    def __init__(self, make_node, image_tar):
        self.image_tar = image_tar
        # Until they are repaired, the replicas of a dead node are further things to look at.
        quick = {"gossip__profile": "local", "cluster__repair_after": "1s"}
        self.nodes = members.cluster(make_node, 2, **quick)
        self.nodes.append(make_node(node__name="n2", node__capabilities_mask="-AESNI,-AES", **quick,
                                    gossip__join=self.nodes[0].settings["gossip.listen"]))
        members.wait_states(self.nodes[0], {"n2": "alive"})

    def push(self):
        self.nodes[0].cli("push", self.image_tar)

    def work(self):
        """Each node takes in two runs, so that a node that dies takes some records with it."""
        faults.put_job(self.nodes[0], "echo", shell("cat"))
        for node in self.nodes:
            wait_until("the job is known", lambda: node.http("GET", "/v1/jobs/echo").status == 200)
            for _ in range(2):
                node.wait_run(faults.trigger(node, "echo"))

    def kill(self, i):
        faults.kill_all_but_sandboxes(self.nodes[i])

    def start(self, i):
        self.nodes[i].start()


@needs_browser
def test_first_steps_and_nodes_that_die(node_modules, make_node, image_tar):
    lab = OpenLab(make_node, image_tar)
    visit(node_modules, "nodes_come_and_go", f"http://{lab.nodes[0].addr}", lab)
    lab.start(2)  # it clears away what the kill has left


def test_the_size_budget():
    assert sum(f.stat().st_size for f in UI.iterdir()
               if f.suffix in (".html", ".css", ".js", ".svg")) <= 256 * 1024


def test_the_linter_finds_nothing(node_modules):
    p = subprocess.run([node_modules / ".bin" / "oxlint", "--deny-warnings", "--config",
                        SCRIPTS / "oxlint.json", UI, SCRIPTS],
                       capture_output=True, text=True)
    assert p.returncode == 0, p.stdout + p.stderr
