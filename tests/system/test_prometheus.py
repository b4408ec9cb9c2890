"""The metrics of jobs and schedules, and what packaging/ has for Prometheus and Grafana."""
import contextlib
import datetime
import json
import pathlib
import re
import shutil
import ssl
import subprocess
import urllib.error
import urllib.parse
import urllib.request

import pytest

from conftest import AGENT, IMAGE, free_port, wait_for, wait_until
from members import cluster
from test_callbacks import receiver  # noqa: F401 (a fixture)

ROOT = pathlib.Path(__file__).resolve().parents[2]
SHIPPED = ROOT / "packaging/prometheus"
SUCCESS = "agent_job_last_success_timestamp_seconds"
LAST = "agent_schedule_last_timestamp_seconds"
NEXT = "agent_schedule_next_timestamp_seconds"
MISSED = "agent_schedule_missed_total"

needs_prometheus = pytest.mark.skipif(
    not (shutil.which("prometheus") and shutil.which("promtool")),
    reason="prometheus and promtool are not installed (packaging/deps test)")


def value(node, name, job, schedule=None):
    """The value of a job's or a schedule's series, or None."""
    labels = f'job="{job}",job_name="{job}"' + (f',schedule="{schedule}"' if schedule else "")
    text = node.http("GET", "/metrics").body.decode()
    found = re.search(rf"^{name}{{{labels}}} (\S+)$", text, re.M)
    return float(found[1]) if found else None


def seconds(text):
    return datetime.datetime.fromisoformat(text.replace("Z", "+00:00")).timestamp()


def document(script, *schedules):
    more = {"triggers": {"schedules": list(schedules)}} if schedules else {}
    return {"image": IMAGE, "command": ["busybox", "sh", "-c", script], **more}


def put(node, job, *what):
    r = node.http("PUT", f"/v1/jobs/{job}", document(*what))
    assert r.status in (200, 201), r.body


def run_once(node, job):
    return node.wait_run(node.http("POST", f"/v1/jobs/{job}/runs").json()["id"])


# Its first run stays, so all of its later times are missed.
STUCK = "sleep 600", {"name": "s", "cron": "@every 1s", "overlap": "forbid"}


def cancel_all(node, **how):
    for run in node.http("GET", "/v1/runs", **how).json()["runs"]:
        node.http("POST", f"/v1/runs/{run['id']}/cancel", **how)


# -- the metrics

def test_last_success_outlives_failures_and_restarts(node_with_image):
    node = node_with_image()
    for i in range(60):  # a new process reads the jobs in pages, and "work" is not on the first
        put(node, f"idle{i}", "true")
    put(node, "work", "true")
    assert value(node, SUCCESS, "work") == 0
    run_once(node, "work")
    ended = pytest.approx(seconds(run_once(node, "work")["ended_at"]), abs=0.001, rel=0)
    wait_for(lambda: value(node, SUCCESS, "work") == ended)
    put(node, "work", "false")
    assert run_once(node, "work")["state"] == "failed"
    assert value(node, SUCCESS, "work") == ended
    node.stop()
    node.start()
    wait_for(lambda: value(node, SUCCESS, "work") == ended)
    assert value(node, SUCCESS, "idle59") == 0
    node.http("DELETE", "/v1/jobs/work")
    assert value(node, SUCCESS, "work") is None


def test_jobs_without_a_label_of_their_own_add_up(node_with_image):
    node = node_with_image()
    later = urllib.parse.urlencode({"spec": json.dumps({"delay": "1h"})})
    for i in range(203):
        put(node, f"j{i}", "true")
        assert node.http("POST", f"/v1/jobs/j{i}/runs?{later}").status == 202
    assert value(node, "agent_queue_depth", "other") == 3


def test_next_firing(node):
    put(node, "later", "true", {"name": "s", "cron": "@at 2090-01-01T00:00:00Z"})
    assert value(node, NEXT, "later", "s") == seconds("2090-01-01T00:00:00Z")
    assert value(node, LAST, "later", "s") is None
    assert value(node, MISSED, "later", "s") == 0
    node.cli("trigger", "pause", "later")
    assert value(node, NEXT, "later", "s") is None
    node.http("DELETE", "/v1/jobs/later")
    assert value(node, MISSED, "later", "s") is None


def test_every_node_tells_the_same_of_a_schedule(make_node, image_tar):
    a, b = cluster(make_node, 2)
    for node in a, b:
        node.cli("push", image_tar)

    def figures(node):
        return value(node, MISSED, "stuck", "s"), value(node, LAST, "stuck", "s")

    put(a, "stuck", *STUCK)
    wait_for(lambda: value(a, MISSED, "stuck", "s"))
    a.cli("trigger", "pause", "stuck")
    wait_for(lambda: not any(value(node, NEXT, "stuck", "s") for node in (a, b)))
    wait_for(lambda: figures(a) == figures(b))
    before = figures(a)
    assert before[0] >= 1 and before[1] > 0
    for node in a, b:
        cancel_all(node)
    for node in a, b:
        node.stop()
    a.start()
    wait_for(lambda: figures(a) == before)


# -- Prometheus

def promtool(*args, **more):
    p = subprocess.run(["promtool", *args], capture_output=True, timeout=120, **more)
    assert p.returncode == 0, (p.stdout + p.stderr).decode()


@needs_prometheus
def test_rules_fire_when_they_should():
    cases = ROOT / "tests/prometheus/rules.yml"
    promtool("check", "rules", "--lint-fatal", SHIPPED / "agent-rules.yml")
    promtool("test", "rules", cases)
    for alert in re.findall(r"- alert: (\w+)", (SHIPPED / "agent-rules.yml").read_text()):
        assert f'"{alert}"' in cases.read_text(), f"{alert} has no test"


def agent(*args):
    return subprocess.run([AGENT, *args], capture_output=True, check=True, text=True).stdout


@pytest.fixture
def closed_node(receiver, make_node, image_tar, tmp_path):
    """A node with TLS and tokens, and what a request to it needs. tmp_path gets the two files that
    the manual has its reader make."""
    ca = tmp_path / "ca"
    agent("ca", "init", "--dir", ca)
    agent("ca", "issue", "n", "127.0.0.1", "--dir", ca, "--out", tmp_path)
    admin = agent("token", "new", "--name", "root", "--scope", "admin", "--append",
                  tmp_path / "tokens").strip()
    (tmp_path / "tokens").chmod(0o644)
    node = make_node(start=False, node__name="n", auth__tokens_file=tmp_path / "tokens",
                     otlp__endpoint=receiver().url(""),
                     http__tls_cert=tmp_path / "n.pem", http__tls_key=tmp_path / "n.key",
                     http__tls_client_ca=ca / "ca.pem").start(wait=False)
    how = {"tls": ssl.create_default_context(cafile=ca / "ca.pem"),
           "headers": {"Authorization": f"Bearer {admin}"}}

    def ready():
        """the node answers over TLS"""
        assert node.process.poll() is None, node.log()
        with contextlib.suppress(OSError):
            return node.http("GET", "/readyz", **how).status == 200
    wait_for(ready)
    env = {"AGENT_CA": str(ca / "ca.pem"), "AGENT_TOKEN": admin}
    node.cli("push", image_tar, env=env)
    token = node.cli("token", "create", "--name", "prometheus", "--scope", "read", env=env).stdout
    (tmp_path / "agent-token").write_bytes(token)
    shutil.copy(ca / "ca.pem", tmp_path / "agent-ca.pem")
    yield node, how
    node.cli("trigger", "pause", "stuck", env=env, check=False)
    cancel_all(node, **how)


@pytest.fixture
def prometheus(closed_node, tmp_path):
    """Runs the shipped example with other targets and a shorter interval; a function that asks its
    API."""
    text = (SHIPPED / "prometheus.yml").read_text()
    text, n = re.subn(r"targets: \[.*\]", f'targets: ["{closed_node[0].addr}"]', text)
    assert n == 1
    config = tmp_path / "prometheus.yml"
    config.write_text(text.replace("scrape_interval: 30s", "scrape_interval: 1s"))
    shutil.copy(SHIPPED / "agent-rules.yml", tmp_path)
    promtool("check", "config", config)
    addr = f"127.0.0.1:{free_port()}"
    log = tmp_path / "prometheus.log"
    with open(log, "wb") as out:
        process = subprocess.Popen(
            ["prometheus", f"--config.file={config}", f"--web.listen-address={addr}",
             f"--storage.tsdb.path={tmp_path / 'tsdb'}"], stdout=out, stderr=out)
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def ask(path, **query):
        url = f"http://{addr}/api/v1/{path}?{urllib.parse.urlencode(query)}"
        try:
            with direct.open(url, timeout=60) as answer:
                return json.load(answer)["data"]
        except urllib.error.HTTPError as e:
            raise AssertionError(f"{query}: {e.read().decode()}") from e

    def ready():
        """Prometheus is ready"""
        assert process.poll() is None, log.read_text()
        with contextlib.suppress(OSError), direct.open(f"http://{addr}/-/ready", timeout=60):
            return True
    try:
        wait_for(ready, 60)
        yield ask
    finally:
        process.kill()
        process.wait()


def dashboard_expressions():
    """With the variables filled in as Grafana does."""
    board = json.loads((ROOT / "packaging/grafana/agent.json").read_text())
    found = [t["expr"] for panel in board["panels"] for t in panel.get("targets", [])]
    found += [re.fullmatch(r"label_values\((.*), \w+\)", v["query"])[1]
              for v in board["templating"]["list"] if v["type"] == "query"]
    values = {"cluster": "agent", "job_name": ".*", "__range": "21600s", "__rate_interval": "2m"}
    return [re.sub(r"\$(\w+)", lambda m: values[m[1]], e) for e in found]


def metric_names(expression):
    """The words that remain without labels, durations, functions and operators."""
    rest = re.sub(r"\{.*?\}|\[.*?\]|\bby \(.*?\)|\boffset \w+", "", expression)
    return set(re.findall(r"\b[A-Za-z_]\w*\b(?!\s*\()", rest)) - {"and", "or", "unless"}


@needs_prometheus
def test_prometheus_scrapes_and_takes_every_expression(closed_node, prometheus):
    node, how = closed_node
    for job, what in {"good": ["true"], "bad": ["false"], "stuck": STUCK}.items():
        assert node.http("PUT", f"/v1/jobs/{job}", document(*what), **how).status == 201
    for job in "good", "bad":
        node.http("POST", f"/v1/jobs/{job}/runs", **how)
    assert node.http("GET", "/metrics", tls=how["tls"]).status == 401

    def query(expression):
        return prometheus("query", query=expression)["result"]

    for expression in (f'{SUCCESS}{{job_name="good"}} > 0', f"{MISSED} > 0",
                       'rate(agent_runs_total{state="failed"}[1m])',
                       'rate(agent_runs_total{state="succeeded"}[1m])',
                       'agent_problem{code="job_failed",subject="bad"}',
                       "container_memory_working_set_bytes"):
        wait_for(lambda: query(expression), 60, every=0.1)
    assert wait_for(lambda: query(MISSED), 60, every=0.1)[0]["metric"] == {
        "__name__": MISSED, "job": "agent", "job_name": "stuck", "instance": node.addr,
        "schedule": "s"}
    promtool("check", "metrics", input=node.http("GET", "/metrics", **how).body)

    rules = [r for group in prometheus("rules")["groups"] for r in group["rules"]]
    assert rules and all({"summary", "description"} <= set(r["annotations"]) for r in rules)
    written = set(prometheus("label/__name__/values")) | {"ALERTS"}
    # A node writes these only when it has a broker, or when its disk was full or a run refused.
    for name in "agent_mqtt_connected", "agent_disk_refused_total", "agent_schedule_refused":
        assert name.encode() in pathlib.Path(AGENT).read_bytes()
        written.add(name)
    for expression in [r["query"] for r in rules] + dashboard_expressions():
        query(expression)
        names = metric_names(expression)
        assert names and names <= written, expression
    for expression in dashboard_expressions():
        if "ALERTS" not in expression:  # on a busy machine a scrape can fail
            wait_until(f"there is data for {expression}", lambda: query(expression), 60, 0.1)
