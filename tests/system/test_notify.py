"""Notifications: chat call-backs and the default receiver, against receivers on loopback."""
import json
import re

import pytest

import test_callbacks
import test_sensors
from conftest import TOP, free_port, wait_until
from faults import put_job
from members import cluster, key, key_file, metric
from python_image import PYTHON
from python_jobs import deploy
from test_callbacks import IMAGE, first_try, put, run
from test_problems import EXITS_WITH_INPUT, await_subjects, run_job

caller, receiver = test_callbacks.caller, test_callbacks.receiver  # fixtures
broker = test_sensors.broker

# The paths that the services hand out, and the member in which each wants the message.
SERVICES = {"/services/T0/B0/TOKEN": "text", "/hooks/TOKEN": "text", "/TOKEN?auth=x": "text",
            "/api/webhooks/1/TOKEN": "content", "/api/v10/webhooks/1/TOKEN?thread_id=2": "content",
            "/api/webhooks/1/TOKEN/slack?wait=true": "text"}


def find_lines(chat, part):
    return [line for _, _, body in chat.came for line in json.loads(body)["text"].splitlines()
            if part in line]


def await_line(chat, part):
    return wait_until(f"the chat has '{part}'", lambda: find_lines(chat, part), 90, 0.1)[0]


def read_notices(node):
    rows = node.http("GET", "/v1/table?type=notice&limit=1000").json()["rows"]
    return {row["key"]: row["value"] for row in rows}


def await_notice(node, name, **members):
    wait_until(f"{name} has {members}",
               lambda: members.items() <= read_notices(node).get(name, {}).items(), 60, 0.1)


def test_each_service_hears_of_a_failure_and_its_address_stays_secret(caller, receiver):
    node, chat = caller(log__level="debug"), receiver()
    for i, path in enumerate(SERVICES):
        node.http("PUT", f"/v1/secrets/chat{i}", chat.url(path).encode() + b"\r\n")
    put(node, "report", *({"url_secret": f"chat{i}", "format": "chat", "on": "failed"}
                          for i in range(len(SERVICES))), script="echo no database >&2; exit 3")
    failed = run(node, "report", want="failed")["id"]
    assert {path for path, _, _ in chat.wait(len(SERVICES))} == set(SERVICES)
    for path, headers, body in chat.came:
        assert headers["Content-Type"] == "application/json"
        assert (headers["X-Template"], headers["X-Message"]) == ("yes", "{{.text}}")
        assert json.loads(body)[SERVICES[path]].startswith(
            f"Job `report` failed with exit 3. See `agent inspect {failed}`")
    chat.answers.append(404)
    tested = node.cli("notify", "test", "report", check=False)
    assert tested.returncode == 1 and tested.stdout.count(b"delivered") == len(SERVICES) - 1
    assert b"callbacks[0]: the test message was not accepted: it answered 404" in tested.stdout

    closed = f"127.0.0.1:{free_port()}"
    node.cli("secret", "set", "closed", stdin=f"http://{closed}/TOKEN".encode())
    put(node, "other", {"url_secret": "closed"})
    assert first_try(node, run(node, "other"))["url"] == "secret:closed"
    shown = node.log() + "".join(node.http("GET", f"/v1/{path}").body.decode()
                                 for path in ("callbacks", "problems", "jobs", "table", "audit"))
    assert "TOKEN" not in shown and closed not in shown


def test_a_workers_exception_reaches_no_chat(caller, receiver, tmp_path):
    node, own, chat = caller(), receiver(), receiver()
    node.cli("notify", "set", stdin=chat.url().encode())
    deploy(node, tmp_path, command=[PYTHON, "-c", "import agentjobs; agentjobs.serve(int)"],
           callbacks=[{"url": own.url(), "format": "chat"}])
    assert "hunter2" in node.wait_run(node.submit("py", "-d", '"hunter2"'))["detail"]
    for each in own, chat:
        await_line(each, "failed with exit 1")
        assert not find_lines(each, "hunter2")


@pytest.mark.fast_clock
@test_sensors.pytestmark
def test_a_sensors_message_reaches_no_chat(caller, receiver, broker):
    node, chat = caller(mqtt__url=f"mqtt://127.0.0.1:{broker.port}"), receiver()
    node.cli("notify", "set", stdin=chat.url().encode())
    put_job(node, "hot", {"image": IMAGE,
                          "triggers": {"sensors": [{"mqtt": "room/+", "when": "value > 80"}]}})
    test_sensors.subscribed(node, "room/+")
    broker.publish("room/hunter2", '"hunter2"')
    assert "hunter2" not in await_line(chat, "its condition cannot be evaluated")
    assert b"hunter2" in node.cli("status").stdout


def test_bad_documents_and_addresses_are_refused(node_with_image, receiver):
    node, chat = node_with_image(), receiver()
    for more, field in ("headers", ""), ("url_secret", ".url_secret"), ("format", ".format"):
        refused = put(node, "j", {"url": chat.url(), more: "x"}, status=(422,))
        assert [e["field"] for e in refused["errors"]] == ["callbacks[0]" + field]
    put(node, "j", {"url_secret": "_notify"}, status=(422,))
    put(node, "j", {"url_secret": "chat"})
    assert "no secret 'chat'" in node.http("GET", "/v1/jobs/j/lacks").json()["lacks"][0]
    for address, reason in (chat.url("/TOKEN"), "allow_private"), ("TOKEN", "https://"):
        node.cli("secret", "set", "chat", stdin=address.encode())
        refused = node.cli("notify", "set", stdin=address.encode(), check=False)
        for said in first_try(node, run(node, "j"))["detail"], refused.stderr.decode():
            assert reason in said and "TOKEN" not in said and "127.0.0.1" not in said
    assert b"no default receiver" in node.cli("notify", "test", check=False).stderr
    assert not chat.came and not read_notices(node)


def test_a_job_that_keeps_failing_sends_one_message_by_each_path(caller, receiver):
    node, own, chat = caller(), receiver(), receiver()
    put_job(node, "j", {**EXITS_WITH_INPUT,
                        "callbacks": [{"url": own.url(), "format": "chat", "on": "failed"}]})
    node.cli("notify", "set", stdin=chat.url().encode() + b"\n")
    node.cli("notify", "test")
    assert find_lines(chat, "This is a test")
    assert run_job(node, "j", 3) in await_line(chat, "Problem: `j failed with exit 3`")
    await_notice(node, "job_failed/j/", start_unsent=False)
    node.stop()
    node.start()
    for _ in range(5):
        run_job(node, "j", 3)
    assert metric(node, 'agent_callbacks_total{state="suppressed"}') == 5
    run_job(node, "j")
    await_line(chat, "Ended: `j failed with exit 3`")
    assert len(find_lines(chat, "`j failed")) == 2 and len(own.came) == 1
    run_job(node, "j", 4)
    await_line(own, "exit 4")
    await_line(chat, "exit 4")
    new = receiver("hang")  # a new address gets the open problems, also if the node stops meanwhile
    node.cli("notify", "set", stdin=new.url().encode())
    new.wait(1)
    assert node.stop() == 0
    node.start()
    assert b"j failed with exit 4" in new.wait(2)[1][2]
    node.cli("notify", "rm")
    assert b"no default receiver" in node.cli("notify").stdout and not read_notices(node)


def test_a_schedule_that_cannot_start_sends_one_message_by_each_path(caller, receiver):
    node, own, chat = caller(), receiver(), receiver()
    node.cli("notify", "set", stdin=chat.url().encode())
    put_job(node, "j", {"image": "gone:1", "triggers": {"schedules": [{"run_every": "1s"}]},
                        "callbacks": [{"url": own.url(), "format": "chat"}]})
    await_line(own, "Job `j` failed (image): `")
    await_line(chat, "Problem: `j failed (image)`")
    wait_until("more runs have failed",
               lambda: metric(node, 'agent_callbacks_total{state="suppressed"}') >= 3, 30, 0.2)
    assert len(own.came) == len(find_lines(chat, "`j failed")) == 1


def test_a_receiver_that_refused_gets_all_problems_in_one_message(caller, receiver):
    node, chat = caller(), receiver(*[503] * 100)
    for i in range(30):
        put_job(node, f"j{i}", EXITS_WITH_INPUT)
        run_job(node, f"j{i}", 1)
    node.cli("notify", "set", stdin=chat.url().encode())
    assert "503" in await_subjects([node], "notify_refused", "")[""]["detail"]
    run_job(node, "j0")
    await_notice(node, "job_failed/j0/", open=False)
    chat.answers.clear()
    await_subjects([node], "notify_refused")
    text = json.loads(chat.came[-1][2])["text"]
    more = re.search(r"More problems: (\d+) new, 1 ended", text)
    opened = [name for name, notice in read_notices(node).items() if notice.get("open")]
    assert len(text) <= 2000 and text.count("Problem: ") + int(more[1]) == len(opened) >= 29


def test_a_cluster_sends_once_and_outlives_its_sender(make_node, image_tar, receiver, tmp_path):
    chat = receiver()
    nodes = cluster(make_node, 2, callbacks__allow_private="yes", gossip__profile="local",
                    store__replicas=1,
                    secrets__key_file=key_file(tmp_path, "key", key()))
    nodes[0].cli("notify", "set", stdin=chat.url().encode())
    name = nodes[0].http("GET", "/v1/notify").json()["sender"]
    sender, other = nodes if name == "n0" else nodes[::-1]
    for node, job in (sender, "a"), (other, "b"):  # only its own node knows of a call-back
        node.cli("push", image_tar)
        put_job(node, job, {**EXITS_WITH_INPUT, "callbacks": [{"url": receiver(410).url()}]})
        run_job(node, job, 1)
    for job in "ab":
        await_notice(other, f"callback_refused/{job}/0", open=True, start_unsent=False)
    sender.kill()
    await_line(chat, f"Problem: `{name} is missing`")
    for part in "`a failed", "`b failed", "`a has a call-back", "`b has a call-back":
        assert len(find_lines(chat, part)) == 1
    await_notice(other, "callback_refused/a/0", open=True, differs_s=0)
    assert not find_lines(chat, f"Ended: `{name}")
    # The second of two nodes starts no run with retries.max 0.
    other.cli("nodes", "activate", other.settings["node.name"])
    run_job(other, "b")
    await_line(chat, "Ended: `b failed")


def test_the_manuals_recipes_apply_and_a_backup_has_the_receiver(caller, receiver, tmp_path):
    shared = key_file(tmp_path, "key", key())
    node, chat, switch = caller(secrets__key_file=shared), receiver(), receiver()
    page = (TOP / "packaging/manual/notifications.md").read_text()
    for text in re.findall(r'^    (\{ "name".*?)\n\n', page, re.M | re.S):
        document = {**json.loads(text), "image": IMAGE}
        put_job(node, document["name"], document)
    node.cli("secret", "set", "heartbeat", stdin=switch.url().encode())
    run(node, "heartbeat")
    assert json.loads(switch.wait(1)[0][2])["type"] == "agent.run.succeeded"
    node.cli("notify", "set", stdin=chat.url().encode())
    node.cli("backup", "--cluster", tmp_path / "backup", "--no-key")
    restored = caller(secrets__key_file=shared)
    restored.cli("restore", tmp_path / "backup")
    restored.cli("notify", "test")


def test_a_failure_that_a_success_follows_at_once_is_sent(caller, receiver):
    node, chat = caller(), receiver()
    node.cli("notify", "set", stdin=chat.url().encode())
    for job in "abc":
        put_job(node, job, EXITS_WITH_INPUT)
        run_job(node, job, 3)
        run_job(node, job)
    for job in "abc":
        await_line(chat, f"Problem: `{job} failed with exit 3`")


def test_a_new_address_in_the_secret_replaces_a_revoked_address(caller, receiver):
    node, revoked, chat = caller(), receiver(410), receiver()
    node.cli("secret", "set", "chat", stdin=revoked.url().encode())
    put(node, "j", {"url_secret": "chat", "format": "chat"}, script="exit 3")
    first_try(node, run(node, "j", want="failed"))
    node.cli("secret", "set", "chat", stdin=chat.url().encode())
    await_line(chat, run(node, "j", want="failed")["id"])
