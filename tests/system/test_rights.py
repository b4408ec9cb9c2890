"""Rights are judged where an act is done, and can be taken back."""
import json
import os
import pty
import subprocess

import pytest

from conftest import AGENT, wait_until
from guards import job, site, token
from test_terminal import all_of

WAIT = {"Prefer": "wait=60", "Accept": "text/plain"}


@pytest.fixture(scope="module")
def world(nothing_left, tmp_path_factory):
    with site(tmp_path_factory.mktemp("rights")) as w:
        yield w


@pytest.mark.parametrize("how", ["changed", "deleted"])
def test_a_withdrawn_secret_reaches_no_old_run(world, how):
    admin, red, name = world.admin, world.red, f"red-{how}"
    admin.ok("PUT", "/v1/secrets/prod", "old")
    admin.apply(name, **job("cat $AGENT_SECRETS_DIR/prod; false", secrets=["prod"]))
    run = red.ended(red.submit(name))["id"]
    batch = red.ended(red.ok("POST", f"/v1/jobs/{name}/batches", {"count": 1})["id"])["id"]
    again = red.ended(red.ok("POST", f"/v1/runs/{run}/again")["id"])  # the job still has it
    assert again["cause"]["token"] == "red-token"
    if how == "changed":
        admin.apply(name, **job("true"))
    else:
        admin.ok("DELETE", f"/v1/jobs/{name}")
    admin.ok("PUT", "/v1/secrets/prod", "new")
    for path in f"runs/{run}/again", f"runs/{run}/retry", f"batches/{batch}/retry", \
            f"runs/{batch}/again":
        for at in 0, 1:
            answer = red.http("POST", f"/v1/{path}", at=at)
            assert answer.status == 409 and "the secret 'prod'" in answer.json()["detail"], path
    repeated = admin.ended(admin.ok("POST", f"/v1/runs/{run}/again")["id"])["id"]
    assert admin.http("GET", f"/v1/runs/{repeated}/output").body == b"new"


def test_a_withdrawn_image_reaches_no_old_run(world):
    world.admin.push(world.directory, "private:1")
    world.admin.apply("red-image", **job("false", image="private:1"))
    run = world.red.ended(world.red.submit("red-image"))["id"]
    world.admin.apply("red-image", **job("false"))
    answer = world.red.http("POST", f"/v1/runs/{run}/retry")
    assert answer.status == 409 and "the image 'private:1'" in answer.json()["detail"]


def test_the_scope_call_only_starts_registered_jobs(world):
    app = token(world, "app", "call")
    world.admin.apply("echo", **job("cat", triggers={"events": [{"type": "t"}]}))
    assert app.http("POST", "/v1/jobs/echo/runs", "a", WAIT).body == b"a"
    assert app.http("POST", "/2015-03-31/functions/echo/invocations", "{}").body == b"{}"
    assert app.ok("POST", "/v1/jobs/echo/batches", {"count": 1})["cause"]["token"] == "app"
    run = app.ok("POST", "/v1/events", {}, {"ce-specversion": "1.0", "ce-id": "1", "ce-type": "t",
                                            "ce-source": "s"})["runs"][0]["id"]
    assert world.admin.ended(run)["cause"]["token"] == "app"
    for path, body, headers in (
            ("/v1/runs", job("true"), {}), (f"/v1/runs/{run}/again", None, {}),
            (f"/v1/runs/{run}/cancel", None, {}), ("/v1/jobs/echo/cancel", None, {}),
            ('/v1/jobs/echo/runs?spec={"command":["id"]}', None, {}),
            ("/v1/jobs/echo/runs", None, {"X-Callback-Secret": "prod"})):
        assert app.http("POST", path, body, headers).status == 403, path
    assert app.http("GET", f"/v1/runs/{run}").status == 403


def test_a_prefix_that_is_no_tenants_starts_no_other_job_after_a_batch(world):
    old = token(world, "old", "submit", prefix="old-", tenant=False)
    for name in "old-job", "other":
        world.admin.apply(name, **job("true"))
    answer = old.http("POST", '/v1/jobs/old-job/batches?batch={"then":"other"}', {"count": 1})
    assert answer.status == 403 and "batch.then" in answer.json()["detail"]


@pytest.mark.parametrize("kind", ["bearer", "basic", "gitlab"])
def test_a_hooks_secret_and_body_show_only_with_their_scopes(world, kind):
    admin, name = world.admin, f"hook-{kind}"
    admin.ok("PUT", "/v1/secrets/hook", "hush-hush")
    admin.apply(name, **job("true", triggers={"hooks": [
        {"name": "h", "verify": kind, "secret": "hook", "when": "payload.a == 'private'"}]}))
    body = '{"a": "private"}'
    lines = admin.ok("POST", f"/v1/triggers/sign/{name}/h", body)["headers"]
    assert "hush" not in str(lines) and "Authorization" not in str(lines)
    headers = dict(line.split(": ", 1) for line in lines)
    node = world.nodes[0]
    assert node.http("POST", f"/v1/hooks/{name}/h", "{}", headers, tls=node.tls).status == 401
    run = node.http("POST", f"/v1/hooks/{name}/h", body, headers, tls=node.tls).json()["id"]
    assert admin.ok("GET", f"/v1/deliveries/{run}")["body"] == body
    reader, sender = token(world, f"r-{kind}", "read"), token(world, f"s-{kind}", "submit")
    assert "private" not in str(reader.ok("GET", f"/v1/deliveries/{run}"))
    assert "private" not in str(sender.ok("POST", f"/v1/triggers/test/{name}/h", {"a": 1}))
    for path in f"deliveries/{run}/redeliver", f"triggers/fire/{name}/h":
        assert admin.ended(sender.ok("POST", f"/v1/{path}")["id"])["cause"]["token"] == f"s-{kind}"


@pytest.mark.parametrize("prefix", ["public", "public/", "registry-", "re", "registry-docker."])
def test_no_tenant_owns_what_all_share(world, prefix):
    answer = world.admin.http("POST", "/v1/tokens", {"name": "t", "scopes": ["read"],
                                                     "prefix": prefix})
    assert answer.status == 409 and "would own" in answer.json()["detail"]


def test_the_most_pids_of_the_manual_work(world):
    world.admin.apply("many", **job("true", pids=4194304))
    assert world.admin.ended(world.admin.submit("many"))["state"] == "succeeded"


def test_results_do_not_lead_into_proc(world):
    world.admin.apply("link", **job("rmdir /tmp/out && ln -s /proc/sys/fs /tmp/out",
                                    files="/tmp/out"))
    run = world.admin.ended(world.admin.submit("link"))
    assert run["state"] == "failed" and "a link into /proc" in run["detail"], run


def test_a_jobs_log_gives_the_terminal_no_commands(world):
    world.red.apply("red-esc", **job(r"printf '\033[31mred\033]0;title\007' >&2"))
    run = world.red.ended(world.red.submit("red-esc"))["id"]
    master, slave = pty.openpty()
    subprocess.run([AGENT, "logs", run], stdout=slave, check=True, env={
        "AGENT_ADDR": world.nodes[0].addr, "AGENT_CA": world.nodes[0].ca,
        "AGENT_TOKEN": world.admin.token})
    os.close(slave)
    assert all_of(master) == b"\033[31mred^[]0;title^G"
    assert world.admin.cli("logs", run).stdout == b"\033[31mred\033]0;title\007"


def test_a_volume_with_set_uid_files_for_local_users_is_named(make_node):
    node = make_node(start=False)
    if os.statvfs(node.dir).f_flag & os.ST_NOSUID:
        pytest.skip("the tests' folder is mounted nosuid")
    for name, mode in ("open", 0o711), ("closed", 0o700):
        (node.dir / name / "v").mkdir(parents=True)
        (node.dir / name).chmod(mode)
        node.settings[f"volumes.{name}"] = node.dir / name / "v"
    node.start()
    volumes = wait_until("the volumes are known", lambda: json.loads(
        node.cli("nodes", "-o", "json").stdout)["nodes"][0]["volumes"])
    assert {v["name"]: "warning" in v for v in volumes} == {"open": True, "closed": False}
    assert b"volume open: local users can run set-uid files" in node.cli("nodes").stdout
    for name in "open", "closed":
        said = node.cli("doctor", f"--volumes.v={node.dir / name / 'v'}", check=False).stdout
        assert (b"local users can access the volume 'v'" in said) == (name == "open")
