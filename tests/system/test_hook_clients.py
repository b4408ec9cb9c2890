"""The libraries that senders and receivers of web hooks and events use, against the node:
standardwebhooks, @octokit/webhooks, stripe and cloudevents, out of the folder that HOOK_CLIENTS
names (make check-clients)."""
import json
import os
import pathlib
import shutil
import subprocess

import pytest

from test_callbacks import caller, receiver, run  # noqa: F401 (fixtures)
from test_callbacks import put as put_caller
from test_triggers import put

CLIENTS = pathlib.Path(os.environ.get("HOOK_CLIENTS", "/nowhere"))
PACKAGES = "standardwebhooks", "@octokit/webhooks", "stripe", "cloudevents"
SCRIPT = """
import { Webhook } from "standardwebhooks";
import { Webhooks } from "@octokit/webhooks";
import Stripe from "stripe";
import { CloudEvent, HTTP, emitterFor, httpTransport } from "cloudevents";
const [what, secret, body, given] = process.argv.slice(1);
const now = new Date(), id = "msg_" + process.pid;
const made = {
  standard: () => ({ "webhook-id": id, "webhook-timestamp": String(Math.floor(now / 1000)),
                     "webhook-signature": new Webhook(secret).sign(id, now, body) }),
  github: async () => ({ "X-Hub-Signature-256": await new Webhooks({ secret }).sign(body) }),
  stripe: () => ({ "Stripe-Signature": new Stripe("sk_test_x").webhooks.generateTestHeaderString(
                       { payload: body, secret }) }),
  receive: () => new Webhook(secret).verify(body, JSON.parse(given)),
  event: () => HTTP.toEvent({ headers: JSON.parse(given), body }),
  emit: async () => {
    const { url, mode, ...event } = JSON.parse(given);
    const data = JSON.parse(body);
    return emitterFor(httpTransport(url), { mode })(new CloudEvent({ ...event, data }));
  },
};
console.log(JSON.stringify(await made[what]()));
"""

pytestmark = pytest.mark.skipif(
    shutil.which("node") is None
    or not all((CLIENTS / "node_modules" / p).exists() for p in PACKAGES),
    reason=f"make check-clients runs it, with {', '.join(PACKAGES)}")


def library(what, secret, body, given=""):
    p = subprocess.run(["node", "--input-type=module", "-e", SCRIPT, "--",
                        what, secret, body, given], cwd=CLIENTS, capture_output=True, timeout=120)
    assert p.returncode == 0, p.stderr.decode()
    return json.loads(p.stdout)


def keygen(node):
    return node.cli("keygen").stdout.decode().strip()


def test_what_libraries_sign_is_genuine(node_with_image):
    node = node_with_image()
    put(node, "job", triggers={"hooks": [{"name": kind, "verify": kind, "secret": "key"}
                                         for kind in ("standard", "github", "stripe", "gitlab")]})
    key = keygen(node)
    for stored, used in (key, key), (f"whsec_{key}", key), (key, f"whsec_{key}"):
        node.cli("secret", "set", "key", stdin=stored.encode())
        for name, kind in ("standard", "standard"), ("gitlab", "standard"):
            headers = library(kind, used, '{"a":"ü"}')
            r = node.http("POST", f"/v1/hooks/job/{name}", '{"a":"ü"}'.encode(), headers)
            assert r.status == 202, (stored, used, r.body)
    for kind in "github", "stripe":
        headers = library(kind, key, "{}")
        assert node.http("POST", f"/v1/hooks/job/{kind}", b"{}", headers).status == 202


def test_libraries_verify_our_call_backs(caller, receiver):  # noqa: F811
    node, r = caller(), receiver()
    key = keygen(node)
    put_caller(node, "report", {"url": r.url(), "secret": "cb"})
    for n, stored in enumerate((key, f"whsec_{key}"), 1):
        node.cli("secret", "set", "cb", stdin=stored.encode())
        run(node, "report")
        _, headers, body = r.wait(n)[-1]
        sent = {k: v for k, v in headers.items() if k.lower().startswith("webhook-")}
        for used in key, f"whsec_{key}":
            event = library("receive", used, body.decode(), json.dumps(sent))
            assert event["type"] == "agent.run.succeeded"
    event = library("event", "", body.decode(), json.dumps({k.lower(): v
                                                            for k, v in headers.items()}))
    assert event["type"] == "agent.run.succeeded" and event["data"]["state"] == "succeeded"


@pytest.mark.parametrize("mode", ["binary", "structured"])
def test_events_of_the_library_find_their_job(node_with_image, mode):
    node = node_with_image()
    put(node, "order", 'echo "$CE_SUBJECT|$CE_SHOP"; cat',
        triggers={"events": [{"type": "org.example.*", "when": "payload.total > 10"}]})
    sent = {"url": f"http://{node.addr}/v1/events", "mode": mode, "source": "/shop/7",
            "type": "org.example.order", "subject": 'no. "7" 100%', "shop": "Käse"}
    for total in "9.5", "12.5":
        answer = library("emit", "", f'{{"total":{total}}}', json.dumps(sent))
    (run,) = json.loads(answer["body"])["runs"]
    node.wait_run(run["id"])
    assert node.http("GET", f"/v1/runs/{run['id']}/output").body.decode() == (
        'no. "7" 100%|Käse\n{"total":12.5}')
    assert len(node.http("GET", "/v1/runs?job=order").json()["runs"]) == 1
