"""What README.md and the manual tell people to paste does what the text says."""
import contextlib
import gzip
import hashlib
import json
import os
import re
import shutil
import ssl
import subprocess
import urllib.request

import pytest

import mock_internet
import readme
from conftest import AGENT, Node, free_port, wait_for
from data_jobs import directory, finish, needs_loop
from dev_user import User
from test_devices import KIND, Vendor
from test_sensors import broker, pytestmark as needs_broker  # noqa: F401 (a fixture)
from test_tls import tls_ready

ROOT = os.path.join(os.path.dirname(__file__), "../..")


def blocks(name, after="", before="\0"):
    """The indented blocks of a page between two of its sentences."""
    with open(os.path.join(ROOT, name), encoding="utf-8") as f:
        text = f.read().partition(after)[2].partition(before)[0] if after else f.read()
    return readme.list_blocks(text)


@pytest.fixture
def paste(tmp_path):
    """Runs lines as a shell does that they are pasted into; any that fails fails all."""
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/agent").symlink_to(os.path.realpath(AGENT))

    def run(lines, **env):
        return subprocess.run(
            ["bash", "-e", "-o", "pipefail", "-c", lines], cwd=tmp_path, capture_output=True,
            env=dict(os.environ, PATH=f"{tmp_path}/bin:{os.environ['PATH']}", **env), timeout=60,
            stdin=subprocess.DEVNULL, check=False)
    return run


def test_the_readme_can_be_pasted(node, paste, tmp_path):
    if not os.path.exists("/bin/busybox"):
        pytest.skip("there is no /bin/busybox (busybox-static)")
    lines = "\n".join(blocks("README.md", "## Input, output", "A second machine"))
    assert "agent push" in lines and "agent trigger ls" in lines
    shutil.copy(os.path.join(ROOT, "README.md"), tmp_path)
    p = paste(lines, AGENT_ADDR=node.addr)
    out = p.stdout.decode()
    assert p.returncode == 0, p
    assert re.fullmatch(rb"(agent: folder .sum/.: .* left out: job.json\n){3}", p.stderr), p
    digest = hashlib.sha256((tmp_path / "README.md").read_bytes()).hexdigest()
    assert out.count(digest + "  -") == 2, out  # by --wait, and by 'agent output'
    assert out.count(digest + "  -\ndone\n") == 1, out  # after the edit
    assert "job/sum created" in out and "revision 3" in out and '"accepted":true' in out, out
    assert re.search(r"^sum +schedule .*Europe/Berlin", out, re.M), out


def test_the_login_timer_of_the_manual_sets_the_secret(node, paste, tmp_path):
    """The clouds' programs are stand-ins that print a password."""
    scripts = [b for b in blocks("packaging/manual/images.md") if b.startswith("#!/bin/sh")]
    assert len(scripts) == 2
    for script, program in zip(scripts, ("aws", "gcloud")):
        stand_in = tmp_path / "bin" / program
        stand_in.write_text("#!/bin/sh\nexit 1\n")
        stand_in.chmod(0o755)
        before = node.cli("secret", "ls", "-q").stdout.split()
        assert paste(script, AGENT_ADDR=node.addr).returncode != 0
        assert node.cli("secret", "ls", "-q").stdout.split() == before
        stand_in.write_text("#!/bin/sh\necho password\n")
        assert paste(script, AGENT_ADDR=node.addr).returncode == 0
        assert len(node.cli("secret", "ls", "-q").stdout.split()) == len(before) + 1


def test_the_documents_of_the_manual_are_taken(node, tmp_path):
    found = [block for page in ("jobs", "notifications", "secrets", "hooks")
             for block in blocks(f"packaging/manual/{page}.md")]
    whole = next(b for b in found if b.startswith('{ "name": "report"'))
    callbacks = next(b for b in found if b.startswith('"callbacks"'))
    secrets = next(b for b in found if b.startswith('"secrets"'))
    verify = next(b for b in found if '"kind": "hmac"' in b)
    hook = json.loads("{" + verify + "}") | {"name": "signed", "secret": "s"}
    rest = {"name": "b", "image": "x:1", "triggers": {"hooks": [hook]}} | json.loads(
        "{" + callbacks + "," + secrets + "}")
    for name, text in ("a.json", whole), ("b.json", json.dumps(rest)):
        (tmp_path / name).write_text(text, encoding="utf-8")
        assert b" created" in node.cli("apply", "-f", tmp_path / name).stdout


def with_the_readmes_image(node, paste):
    image = next(b for b in blocks("README.md", "## Input, output") if "agent push" in b)
    assert paste(image.splitlines()[0], AGENT_ADDR=node.addr).returncode == 0
    return node


@pytest.fixture
def installed_node(nothing_left):
    net = mock_internet.Internet()
    node = Node(net, config=os.path.join(ROOT, "packaging/agent.conf"))
    try:
        yield node.start()
    finally:
        node.close()
        net.close()


@pytest.fixture
def newcomer(nothing_left):
    with contextlib.closing(mock_internet.Internet()) as net, \
            contextlib.closing(User(net, AGENT, 1_000_000 + 2 * os.getpid())) as user:
        user.skip_without_namespaces()
        yield user


@pytest.mark.not_sanitized("the binary is copied")
def test_the_tutorial_can_be_pasted(newcomer):
    first, *others = blocks("packaging/manual/tutorial.md")
    newcomer.start_dev(first)
    p = newcomer.sh("\necho ====\n".join(others))
    (_, applied, waited, later, by_curl, broken, debugged, fixed, scheduled, hooked, learned,
     _) = p.stdout.split("====\n")
    assert "job/words created" in applied
    for out in waited, later, by_curl, fixed, hooked:
        assert re.search(r"fish +3\ntwo +2\n", out), out
    assert "counting the top 3" in later
    assert "the run failed" in broken and "pritn" in debugged
    assert fixed.endswith("\ndone\n") and hooked.endswith("\ndone\n")
    assert scheduled.count("Europe/Berlin") == 5 and "words" in learned
    assert newcomer.sh("agent jobs -q").stdout == "" and newcomer.read_log() == ""


def test_the_page_on_the_api_runs(node, paste):
    page = "packaging/manual/calls.md"
    p = paste("\necho ====\n".join(blocks(page, "## The HTTP API", "## Batches")), AGENT_TOKEN="",
              NODE_URL=f"http://{with_the_readmes_image(node, paste).addr}")
    assert p.returncode == 0, p
    problems, job, waited, later, repeated, listed, error, _ = p.stdout.decode().split("====\n")
    assert "problems" in json.loads(problems) and json.loads(job)["revision"] == 1
    assert waited == "HELLO\n"
    record, *printed = later.splitlines()
    run = json.loads(record)
    assert run["state"] == "succeeded" and printed == ["LATER", "working"]
    assert "Idempotency-Replayed: true" in repeated and run["id"] in repeated
    assert [r["id"] for r in json.loads(listed)["runs"]] == [run["id"]]
    assert json.loads(listed)["next"]
    with open(os.path.join(ROOT, page), encoding="utf-8") as f:
        shown = json.loads(re.search(r"```json(.*?)```", f.read(), re.S)[1])
    assert shown.items() <= json.loads(error).items()
    assert node.cli("jobs", "-q").stdout == b""


def test_the_page_on_pipelines_runs(node, paste):
    lines = "\necho ====\n".join(blocks("packaging/manual/pipelines.md"))
    p = paste(lines, AGENT_ADDR=with_the_readmes_image(node, paste).addr)
    assert p.returncode == 0, p
    whole, retried = p.stdout.decode().split("====\n")
    assert whole.endswith("\nONE\nTWO\nTHREE\nFOUR\nFIVE\n5\n"), whole
    assert "exit code 130\n" in retried and "\nSIX\n1\n" in retried, retried
    assert re.search(r"^upper +split +succeeded +1 of 1 ", retried, re.M), retried

    def tidied():
        """each of the three ends has started the clean-up"""
        return node.cli("runs", "-j", "tidy", "-s", "succeeded", "--count", "-q").stdout == b"3\n"
    wait_for(tidied, every=0.2)


def test_the_line_of_a_crontab_becomes_a_job(node, paste):
    _, lines = blocks("packaging/manual/from-cron.md")
    p = paste(lines, AGENT_ADDR=with_the_readmes_image(node, paste).addr)
    assert p.returncode == 0 and p.stdout.endswith(b"\nreport for eu\n"), p
    assert p.stdout.count(b"03:15") == 5


def test_the_page_on_schedules_runs(node, paste):
    p = paste("\n".join(blocks("packaging/manual/schedules.md", "# Schedules", "## Backfill")),
              AGENT_ADDR=with_the_readmes_image(node, paste).addr)
    assert p.returncode == 0 and b"\nnight report for 2" in p.stdout, p
    assert b"job/report-gap created" in p.stdout


def test_the_recipes_of_the_manual_run(node, paste, tmp_path):
    with_the_readmes_image(node, paste)
    done = [paste(lines, AGENT_ADDR=node.addr)
            for lines in blocks("packaging/manual/recipes.md", "## An MQTT", "## Recipes with")]
    assert [p for p in done if p.returncode != 0] == []
    alarm, chain, _ = (p.stdout.decode() for p in done)
    assert "\nyes: " in alarm
    assert chain.endswith("\n5050\n"), chain
    assert gzip.decompress((tmp_path / "numbers.txt.gz").read_bytes()).endswith(b"\n100000\n")


@needs_broker
def test_the_alarm_of_the_manual_goes_off(make_node, broker, paste):  # noqa: F811 (a fixture)
    node = with_the_readmes_image(make_node(mqtt__url=f"mqtt://127.0.0.1:{broker.port}"), paste)
    (lines,) = blocks("packaging/manual/recipes.md", "## An MQTT alarm", "## One job after")
    assert paste(lines, AGENT_ADDR=node.addr).returncode == 0

    def gone_off():
        """the sensor has started a run"""
        broker.publish("plant/7/temperature", 85)  # the first ones may come before the node listens
        return node.cli("runs", "-q", "-j", "alarm").stdout
    wait_for(gone_off, every=0.2)
    assert node.cli("output", "-f", "alarm").stdout == b"plant 7 is at 85 degrees\n"


def test_the_calls_of_the_manual_run(node_with_image, paste, tmp_path):
    node = node_with_image()
    calls = next(b for b in blocks("packaging/manual/calls.md") if "agent submit resize" in b)
    (tmp_path / "a.jpg").write_bytes(b"picture")
    for job in "resize", "report":
        r = node.http("PUT", f"/v1/jobs/{job}", {
            "image": "lab/busybox:1", "command": ["sh", "-c", 'echo "$Q $*"; cat', "resize"]})
        assert r.status == 201, r.body
    p = paste(calls.replace("…", node.addr), AGENT_ADDR=node.addr)
    assert p.returncode == 0, p
    first, later, by_curl = re.findall(r"01[0-9A-Z]{24}", p.stdout.decode())[:3]
    for run in first, by_curl:
        assert node.wait_run(run)["state"] == "succeeded"
        assert node.http("GET", f"/v1/runs/{run}/output").body == b"9 -w 800\npicture"
    assert node.run(later)["state"] == "queued" and node.run(later)["scheduled_at"]


@needs_loop
def test_the_data_examples_of_the_manual_run(make_node, paste, tmp_path):
    conf, *examples = sorted(blocks("packaging/manual/data.md")
                             + blocks("packaging/manual/resources.md", "## Devices"),
                             key=lambda b: not b.startswith("[volumes]"))
    (directory(tmp_path / "srv/data") / "a-data-set").touch()
    directory(tmp_path / "srv/shared", 5000)
    (tmp_path / "agent.conf").write_text(conf.replace("/srv", f"{tmp_path}/srv") + "\n")
    vendor = Vendor(tmp_path)
    vendor.file.write_text(vendor.file.read_text().replace(KIND, "nvidia.com/gpu"))
    node = make_node(config=tmp_path / "agent.conf", **vendor.settings)
    with_the_readmes_image(node, paste)
    done = [paste(lines, AGENT_ADDR=node.addr) for lines in examples]
    assert [p for p in done if p.returncode != 0] == []
    disk, volume, cache, files, devices = (p.stdout.decode() for p in done)
    assert re.search(r"^disk +peak 200(\.\d)? MiB of 2 GiB", disk, re.M), disk
    assert "a-data-set" in volume
    assert "\n1\n2\nCACHE " in cache
    wait_for(lambda: b"count/seen" in node.cli("cache", "ls").stdout)  # a survey finds it
    assert "answer.txt\n42\n" in files and (tmp_path / "results/answer.txt").read_text() == "42\n"
    used = wait_for(lambda: node.cli("runs", "-q", "-j", "use").stdout.decode().strip())
    assert finish(node, used)["said"] == "42\n"
    assert finish(node, re.search(r"01\w{24}", devices)[0])["said"].startswith("nvidia.com/gpu=")


def test_the_workers_of_the_manual_run(node, paste):
    python, shell = blocks("packaging/manual/workers.md")[:2]
    with open(os.path.join(ROOT, "tests/system/workers/loop.py"), encoding="utf-8") as f:
        assert python in f.read()  # test_workers.py runs that file
    p = paste(shell, AGENT_ADDR=with_the_readmes_image(node, paste).addr)
    assert p.returncode == 0 and b"HELLOAGAIN" in p.stdout, p
    assert [w["runs"] for w in node.http("GET", "/v1/workers").json()["workers"]] == [2]


def test_the_manual_closes_a_cluster(paste, tmp_path):
    commands, conf = blocks("packaging/manual/access.md", "### Certificates and keys in files")[:2]
    made = paste(commands)
    assert made.returncode == 0 and made.stderr == b"" and b"\nagt_" in made.stdout, made
    for name in "ca.pem", "crl.pem":
        shutil.copy(tmp_path / "ca" / name, tmp_path)
    conf = conf.replace("/etc/agent", str(tmp_path))
    (tmp_path / "agent.conf").write_text(conf + f"\n[node]\nuser = {os.getuid() or 1}:1\n",
                                         encoding="utf-8")
    if os.getuid() == 0:
        for name in "tokens", "secrets.key":
            os.chown(tmp_path / name, 1, 1)
        tmp_path.chmod(0o711)
    checked = paste("agent config check agent.conf")
    assert checked.returncode == 0 and checked.stdout == b"agent.conf: ok\n", checked


def test_a_browser_reaches_a_closed_cluster(make_node, paste, tmp_path):
    """By the tunnel of the manual, and directly once it trusts the authority."""
    if not shutil.which("socat"):
        pytest.skip("there is no socat")
    commands = blocks("packaging/manual/access.md", "### Certificates and keys in files")[0]
    (tunnel,) = blocks("packaging/manual/access.md", "## The dashboard", "## Tokens")
    token = re.search(r"^agt_\w+$", paste(commands).stdout.decode(), re.M)[0]
    ca, tokens = tmp_path / "ca/ca.pem", tmp_path / "tokens"
    tokens.chmod(0o644)
    node = make_node(start=False, node__name="node1", http__tls_cert=tmp_path / "node1.pem",
                     http__tls_key=tmp_path / "node1.key", http__tls_client_ca=ca,
                     auth__tokens_file=tokens)
    node.start(wait=False)
    tls_ready(node, ssl.create_default_context(cafile=ca))
    port = free_port()
    tunnel = tunnel.replace("10.0.0.1:7575", node.addr).replace("7500", str(port))
    page = f"http://127.0.0.1:{port}"
    with subprocess.Popen(["sh", "-c", f"exec {tunnel}"], cwd=tmp_path) as socat:
        def answer():
            """the dashboard comes through the tunnel"""
            try:
                return urllib.request.urlopen(page, timeout=10).read()
            except OSError:
                return None
        try:
            assert b"<title>agent</title>" in wait_for(answer)
            change = urllib.request.Request(
                f"{page}/v1/secrets/s", b"x", method="PUT",
                headers={"Origin": page, "Authorization": f"Bearer {token}"})
            assert urllib.request.urlopen(change, timeout=10).status == 200
        finally:
            socat.terminate()
