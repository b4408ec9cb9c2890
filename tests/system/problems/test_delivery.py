"""A message reaches the chat although a node cannot send, the chat limits its rate, or jobs are
noisy. It links to the dashboard."""
import json

import pytest
import test_callbacks
from conftest import wait_until
from faults import put_job
from members import cluster, key, key_file
from tenants import Caller, Cluster
from test_callbacks import listed, put, run
from test_notify import await_line, await_notice, find_lines, read_notices
from test_problems import EXITS_WITH_INPUT, await_subjects, run_job

caller, receiver = test_callbacks.caller, test_callbacks.receiver  # fixtures


@pytest.mark.parametrize("url", ["", "https://jobs.example.org/agent/"])
def test_a_message_links_to_the_run(caller, receiver, url):
    node, own, chat = caller(http__dashboard_url=url), receiver(), receiver()
    node.cli("notify", "set", stdin=chat.url().encode())
    put(node, "j", {"url": own.url(), "format": "chat"}, script="exit 3")
    failed = run(node, "j", want="failed")["id"]
    link = f"{url or f'http://127.0.0.1:{node.port}/'}#/runs/{failed}"
    for each in own, chat:
        assert await_line(each, "failed with exit 3").endswith(" " + link)


def test_another_node_sends_when_the_sender_cannot(make_node, image_tar, receiver, tmp_path):
    chat = receiver()
    nodes = cluster(make_node, 3, callbacks__allow_private="yes", gossip__profile="local",
                    secrets__key_file=key_file(tmp_path, "key", key()))
    nodes[0].cli("push", image_tar)
    nodes[0].cli("notify", "set", stdin=chat.url().encode())
    name = nodes[0].http("GET", "/v1/notify").json()["sender"]
    cut = nodes.pop(int(name[1:]))
    cut.stop()
    cut.settings["callbacks.allow_private"] = "no"
    cut.start()
    wait_until("the node is the sender again",
               lambda: nodes[0].http("GET", "/v1/notify").json()["sender"] == name, 30, 0.1)
    put_job(nodes[0], "nightly", EXITS_WITH_INPUT)
    run_job(nodes[0], "nightly", 3)
    assert f"sent by {name}" in await_subjects(nodes[:1], "notify_refused", "")[""]["detail"]
    await_line(chat, "Problem: `nightly failed with exit 3`")
    await_subjects(nodes, "notify_refused")
    assert cut.http("GET", "/v1/notify").json()["sender"] != name
    assert len(find_lines(chat, "nightly")) == 1


@pytest.mark.fast_clock
def test_a_rate_limit_delays_a_message_by_seconds(caller, receiver):
    limited = 429, {"Retry-After": "2000"}, b""  # milliseconds, as from Discord
    node, own, chat = caller(), receiver(*[limited] * 12), receiver(limited)
    node.cli("notify", "set", stdin=chat.url().encode())
    for i in range(12):
        put(node, f"j{i}", {"url": own.url(), "format": "chat"}, script="exit 3")
        run(node, f"j{i}", want="failed")
    own.wait(24, 60)
    wait_until("all are delivered", lambda: len(listed(node, state="delivered")) == 12)
    assert "`j0 failed" in json.loads(chat.wait(2, 60)[1][2])["text"]


def test_a_tenants_failures_do_not_fill_the_message(tmp_path, image_tar, receiver):
    chat = receiver()
    with Cluster(tmp_path, 1, callbacks__allow_private="yes") as site:
        admin = site.admin
        admin.cli("push", image_tar)
        site.tenant("lab-")
        site.tenant("shop-")
        names = [f"lab-{i}" for i in range(20)] + ["shop-orders", "wages"]
        for name in names:
            admin.ok("PUT", f"/v1/jobs/{name}", EXITS_WITH_INPUT)
            admin.ended(admin.submit(name, b"1\n"))
        wait_until("all are listed", lambda: len(names) == sum(
            p["code"] == "job_failed" for p in admin.ok("GET", "/v1/problems")["problems"]))
        admin.cli("notify", "set", stdin=chat.url().encode())
        await_line(chat, "More problems")
        assert find_lines(chat, "`shop-orders failed") and find_lines(chat, "`wages failed")


@pytest.mark.fast_clock
def test_failing_jobs_delay_no_message_for_long_and_leave_a_reserve(tmp_path, image_tar, receiver):
    def fail_job(name):
        admin.ok("PUT", f"/v1/jobs/{name}", EXITS_WITH_INPUT)
        admin.submit(name, b"1\n")
        await_line(chat, f"`{name} failed")

    def is_reserve_used():
        name = f"app{len(chat.came)}"
        token = admin.ok("POST", "/v1/tokens", {"name": name, "scopes": ["read"], "expires": "2s"})
        fail_job(name)  # takes the next ordinary message
        app = Caller(token["token"], site.nodes)
        wait_until("the token has expired", lambda: app.http("GET", "/v1/me").status == 401)
        await_line(chat, f"the token {name} is in use")
        await_notice(admin, f"token_expired//{name}", start_unsent=False)
        return read_notices(admin)["receiver"]["cluster_full_s"] != 0
    chat = receiver()
    with Cluster(tmp_path, 1, callbacks__allow_private="yes") as site:
        admin = site.admin
        admin.cli("push", image_tar)
        admin.cli("notify", "set", stdin=chat.url().encode())
        for i in range(10):
            fail_job(f"j{i}")
        assert any(is_reserve_used() for _ in range(4))  # a slow machine regains a message first
