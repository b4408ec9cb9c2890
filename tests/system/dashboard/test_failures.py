"""From an alert to the error: in `agent inspect`, and in the dashboard (failures.mjs)."""
from urllib.parse import quote

import pytest

import faults
import members
from conftest import ENDED, wait_until
from faults import shell
from test_auth import bearer, new_token
from test_cli import agent, finished, node  # noqa: F401 (a fixture)
from test_dashboard import needs_browser, visit


class Lab:
    """One node with tokens."""

    def __init__(self, make_node, image_tar, folder):
        self.admin, line = new_token("root", "admin")
        self.node = make_node(auth__tokens_file=members.key_file(folder, "tokens", line))
        self.node.cli("push", image_tar, env={"AGENT_TOKEN": self.admin})

    def api(self, method, path, body=None):
        r = self.node.http(method, f"/v1/{path}", body, bearer(self.admin))
        assert r.status < 300, (path, r.body)
        return r.json() if r.headers["Content-Type"] == "application/json" else r.body.hex()

    def put(self, job, script, fields=None):
        self.api("PUT", f"jobs/{job}", shell(script, **fields or {}))

    def ran(self, job, payload="", spec="", times=1):
        """Returns the id of the last run. A payload's characters are its bytes."""
        path = f"jobs/{job}/runs" + (spec and f"?spec={spec}")
        ids = [self.api("POST", path, payload.encode("latin-1"))["id"] for _ in range(times)]
        return [self.ended(run) for run in ids][-1]

    def ran_file(self, job, payload, name):
        named = {"Content-Disposition": f"attachment; filename*=UTF-8''{quote(name)}"}
        return self.ended(self.node.http("POST", f"/v1/jobs/{job}/runs", payload.encode("latin-1"),
                                         {**bearer(self.admin), **named}).json()["id"])

    def ended(self, run):
        wait_until("the run ends", lambda: self.api("GET", f"runs/{run}")["state"] in ENDED, 60)
        return run


@needs_browser
@pytest.mark.parametrize("scenario", [
    "an_error_in_one_step", "failures_before_a_success", "which_jobs_failed", "a_run_by_its_label",
    "the_jobs_of_one_team", "a_changed_payload", "binary_output", "memory_that_was_asked_for",
    "a_link_and_an_expired_token", "an_acknowledged_failure", "the_page_of_a_failed_batch",
    "logs_that_hide_their_error", "a_cancelled_retry"])
def test_in_the_dashboard(node_modules, make_node, image_tar, tmp_path, scenario):
    lab = Lab(make_node, image_tar, tmp_path)
    visit(node_modules, scenario, f"http://{lab.node.addr}", lab, lab.admin)


def inspect_run(at, script, *options, **fields):
    faults.put_job(at, "inspected", shell(script, **fields))
    run = at.wait_run(faults.trigger(at, "inspected"))
    return at.cli("inspect", run["id"], *options).stdout.decode()


def test_inspect_ends_with_the_description_and_the_log(shared_node, image):
    script = r"echo out; exec >&2; seq 30; printf '1%%\r\033[31mno\tdb\033[0m\033[2J\r\n'; exit 3"
    text = inspect_run(shared_node, script, description="Sums.\nAsk Ann.")
    assert text.split("\n\n")[-1].splitlines() == [
        "description     Sums.", "                Ask Ann.", "end of log      22",
        *(f"{'':16}{n}" for n in range(23, 31)), rf"{'':16}no db\x1b[2J"]
    assert "Ann" not in inspect_run(shared_node, script, "-o", "json", description="Ann")


@pytest.mark.parametrize("script, end", [
    ("echo no db; exit 1", "\n\nend of output   no db\n"),
    ("printf a%0900dz 0 >&2; exit 1", f"\n\nend of log      a{'0' * 149}...{'0' * 149}z\n"),
    ("printf a%05000000dz 0 >&2; exit 1", f"\n\nend of log      a{'0' * 149}...{'0' * 149}z\n"),
    (f"echo a{'ö' * 200}z; exit 1", f"\n\nend of output   a{'ö' * 74}...{'ö' * 74}z\n"),
    (r"seq 700000 | tr '\n' '\r' >&2; echo no db >&2; exit 1", "\n\nend of log      no db\n"),
    ("exec >&2; echo no db; yes '' | head -n 12; exit 1", "\n\nend of log      no db\n"),
    ("echo no db; echo >&2; exit 1", "\n\nend of output   no db\n"),
    ("head -c 900 /bin/sh; exit 1", None), ("exit 1", None), ("echo fine >&2", None)],
    ids=["stdout", "long", "huge", "utf8", "progress", "blank_end", "blank", "binary", "silent",
         "success"])
def test_inspect_of_other_logs(shared_node, image, script, end):
    text = inspect_run(shared_node, script)
    assert text.endswith(end) if end else "end of" not in text, text


def test_inspect_of_a_batch_shows_a_run_that_failed(shared_node, image):
    faults.put_job(shared_node, "odd", shell("echo line $AGENT_INDEX >&2; [ $AGENT_INDEX != 1 ]"))
    batch = shared_node.http("POST", "/v1/jobs/odd/batches", {"count": 3}).json()["id"]
    shared_node.wait_run(batch)
    [run] = shared_node.http("GET", f"/v1/runs?batch={batch}&state=failed").json()["runs"]
    assert shared_node.cli("inspect", batch).stdout.decode().endswith(
        f"\n\nfailed run      {run['id']}\nend of log      line 1\n")


def test_inspect_of_a_batch_whose_run_timed_out(shared_node, image):
    faults.put_job(shared_node, "slow", shell("sleep 60", timeout="1s", grace="0s"))
    batch = shared_node.http("POST", "/v1/jobs/slow/batches", {"count": 1}).json()["id"]
    shared_node.wait_run(batch)
    text = shared_node.cli("inspect", batch).stdout.decode()
    assert "time 0 us" not in text and "\nits state       timed_out (timeout" in text, text


def test_inspect_after_a_cancelled_retry(shared_node, image):
    faults.put_job(shared_node, "held", shell("echo no db; exit 1"))
    run = shared_node.wait_run(faults.trigger(shared_node, "held"))["id"]
    for path in "jobs/held/pause", f"runs/{run}/retry", f"runs/{run}/cancel":
        assert shared_node.http("POST", f"/v1/{path}").status < 300
    assert shared_node.wait_run(run)["state"] == "cancelled"
    assert shared_node.cli("inspect", run).stdout.decode().endswith(
        "\n\nfailed attempt  1\nend of output   no db\n")


def test_inspect_of_a_log_that_the_token_may_not_read(node):  # noqa: F811
    node.script = lambda run: (run.write(err=b"secret\n"), run.end("failed", "exit", 3))
    node.stream = lambda conn, *_: node.problem(conn, 403, "forbidden", "no right to logs")
    finished(node, 1)
    p = agent(node, "inspect", "last")
    assert (p.returncode, p.stderr) == (0, b"") and b"exit code 3" in p.stdout
    assert b"\n\nend of log      cannot be shown: no right to logs" in p.stdout
