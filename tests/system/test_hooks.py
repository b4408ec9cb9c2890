"""Web hooks as their senders send them: signatures, forms, handshakes, pings, repetitions."""
import base64
import hashlib
import hmac
import http.client
import json
import re
import socket
import subprocess
import time
import urllib.parse

import pytest

from conftest import wait_for, wait_until
from test_cli_first import on_terminal
from test_triggers import SECRET, put, runs_of

KEY = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
FORM = "application/x-www-form-urlencoded"


def mac(key, text):
    return hmac.new(key.encode() if isinstance(key, str) else key, text, hashlib.sha256)


def by_github(body, delivery, secret=SECRET, event="push", **more):
    return {"X-Hub-Signature-256": f"sha256={mac(secret, body).hexdigest()}",
            "X-GitHub-Delivery": delivery, "X-GitHub-Event": event, **more}


def by_standard(body, delivery, prefix="webhook", key=KEY):
    now = str(int(time.time()))
    sign = mac(base64.b64decode(key.removeprefix("whsec_")), f"{delivery}.{now}.".encode() + body)
    return {f"{prefix}-id": delivery, f"{prefix}-timestamp": now,
            f"{prefix}-signature": f"v1,{base64.b64encode(sign.digest()).decode()}"}


def by_slack(body):
    now = str(int(time.time()))
    return {"X-Slack-Request-Timestamp": now,
            "X-Slack-Signature": "v0=" + mac(SECRET, f"v0:{now}:".encode() + body).hexdigest()}


def by_stripe(body, age_s=0):
    now = str(int(time.time()) - age_s)
    return {"Stripe-Signature": f"t={now},v1={mac(SECRET, now.encode() + b'.' + body).hexdigest()}"}


def basic(pair):
    return {"Authorization": "Basic " + base64.b64encode(pair.encode()).decode()}


def hook(name, verify, **more):
    secret = {} if verify == "none" else {"secret": "key" if verify == "standard" else "text"}
    return {"name": name, "verify": verify, **secret, **more}


@pytest.fixture
def hooked(node_with_image):
    node = node_with_image(node__slots=4)
    node.cli("secret", "set", "text", stdin=SECRET.encode())
    node.cli("secret", "set", "key", stdin=KEY.removeprefix("whsec_").encode())
    put(node, "job", triggers={"hooks": [
        hook("github", "github", when="payload.ref == 'refs/heads/main'"),
        *(hook(kind, kind) for kind in ("gitlab", "standard", "slack", "stripe", "shopify", "basic",
                                        "graph", "bearer", "none"))]})
    return node


def send(node, name, body, headers=None, query=""):
    return node.http("POST", f"/v1/hooks/job/{name}{query}", body, headers)


def test_a_form_with_json_is_that_json(hooked):
    push = json.dumps({"ref": "refs/heads/main"})
    body = urllib.parse.urlencode({"payload": push}).encode()
    r = send(hooked, "github", body, by_github(body, "1", **{"Content-Type": FORM}))
    assert r.status == 202, r.body
    run = hooked.wait_run(r.json()["id"])
    assert hooked.http("GET", f"/v1/runs/{run['id']}/output").body == body
    # Gitea signs what it puts into the form.
    r = send(hooked, "github", body, by_github(push.encode(), "2", **{"Content-Type": FORM}))
    assert r.status == 202, r.body
    other = body.replace(b"main", b"dev")
    r = send(hooked, "github", other, by_github(other, "3", **{"Content-Type": FORM}))
    assert r.status == 200 and r.json()["accepted"] is False


def test_a_form_in_parts(hooked):
    """As curl -F and mail services send it: its fields are a document, its files are not."""
    put(hooked, "mail", triggers={"hooks": [hook("in", "none", when="payload.subject == 'hi'")]})

    def curl(*fields):
        p = subprocess.run(["curl", "-s", *fields, f"http://{hooked.addr}/v1/hooks/mail/in"],
                           capture_output=True, timeout=30)
        return json.loads(p.stdout)
    run = curl("-F", "subject=hi", "-F", f"file=@{__file__}")["id"]
    hooked.wait_run(run)
    assert b'filename="test_hooks.py"' in hooked.http("GET", f"/v1/runs/{run}/output").body
    assert "payload.subject" in curl("-F", "subject=ho")["detail"]
    # Of what is neither, the sender hears why its condition does not hold.
    said = curl("-H", "Content-Type: text/plain", "-d", "hi")
    assert said["status"] == 422 and "the payload is not JSON: line 1" in said["detail"]


def test_senders_as_they_are(hooked):
    body = b'{"n":1}'
    sign = base64.b64encode(mac(SECRET, body).digest()).decode()
    graph = json.dumps({"value": [{"clientState": SECRET}]}).encode()
    for name, sent, headers in (
            ("gitlab", body, {"X-Gitlab-Token": SECRET}),
            ("standard", body, by_standard(body, "m1")),
            ("standard", body, by_standard(body, "m2", "svix")),
            ("slack", b"command=%2Fdeploy&text=web", {**by_slack(b"command=%2Fdeploy&text=web"),
                                                      "Content-Type": FORM}),
            ("stripe", body, by_stripe(body)),
            ("shopify", body, {"X-Shopify-Hmac-Sha256": sign}),
            ("basic", body, basic(f"azure:{SECRET}")),
            ("graph", graph, {}),
            ("bearer", body, {"Authorization": f"Bearer {SECRET}"})):
        r = send(hooked, name, sent, headers)
        assert r.status == 202, (name, r.body)
        assert send(hooked, name, b"{}").status == 401, name
    assert send(hooked, "basic", body, basic("azure:wrong")).status == 401


def test_requests_as_others_write_them(hooked):
    """Chunked, with what Java and curl say first, to a whole URL, as HTTP/1.0."""
    body = b'{ "n": "\\u00fc \xc3\xbc\\/" }\n'
    sign = "".join(f"{k}: {v}\r\n" for k, v in by_stripe(body).items())
    chunks = b"7\r\n" + body[:7] + b"\r\n%x;a=b\r\n" % len(body[7:]) + body[7:] + b"\r\n0\r\n\r\n"
    path, length = "/v1/hooks/job/stripe", f"Content-Length: {len(body)}\r\n"
    for line, headers, sent in (
            (f"{path} HTTP/1.1", "Transfer-Encoding: chunked\r\n", chunks),
            (f"{path} HTTP/1.1", f"{length}Expect: 100-continue\r\n", body),
            (f"{path} HTTP/1.1", f"{length}Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\n"
             "HTTP2-Settings: AAEAAEAAAAIAAAAA\r\n", body),
            (f"http://hooks.example.com{path} HTTP/1.1", length, body),
            (f"{path} HTTP/1.0", length, body)):
        with socket.create_connection((hooked.ip, hooked.port), timeout=120) as s:
            s.sendall(f"POST {line}\r\nHost: hooks.example.com\r\n{sign}{headers}\r\n".encode()
                      + sent)
            r = http.client.HTTPResponse(s)
            r.begin()
            got = r.read()
        assert (r.status, r.reason) == (202, "Accepted"), (line, headers, got)
        run = hooked.wait_run(json.loads(got)["id"])
        assert hooked.http("GET", f"/v1/runs/{run['id']}/output").body == body
    # What a proxy writes anew is not what was signed.
    r = send(hooked, "stripe", json.dumps(json.loads(body)).encode(), by_stripe(body))
    assert r.status == 401 and "signature" in hooked.log()


def test_a_senders_clock_may_be_some_minutes_off(hooked):
    for age_s, status in (240, 202), (600, 409), (-120, 202):
        assert send(hooked, "stripe", b"{}", by_stripe(b"{}", age_s)).status == status, age_s


def test_secrets_as_editors_save_them(hooked):
    for n, (form, encoding) in enumerate((("{}\r\n", "utf-8"), ("{} \n", "utf-8"),
                                          ("{}\r\nolder\r\n", "utf-8-sig"), ("{}\r\n", "utf-16"))):
        hooked.cli("secret", "set", "text", stdin=form.format(f"key{n}").encode(encoding))
        body = b'{"ref":"refs/heads/main"}'
        r = send(hooked, "github", body, by_github(body, str(n), secret=f"key{n}"))
        assert r.status == 202, (form, encoding)


def test_a_signing_token_of_gitlab(hooked):
    hooked.cli("secret", "set", "text", stdin=KEY.encode())
    r = send(hooked, "gitlab", b"{}", {**by_standard(b"{}", "g1"), "Idempotency-Key": "g1"})
    assert r.status == 202, r.body


def test_handshakes_start_no_run(hooked):
    body = json.dumps({"type": "url_verification", "token": "t", "challenge": "3eZb<w>1a"}).encode()
    r = send(hooked, "slack", body, by_slack(body))
    assert r.status == 200 and r.body == b"3eZb<w>1a"
    assert r.headers["Content-Type"] == "text/plain"
    assert r.headers["X-Content-Type-Options"] == "nosniff"
    assert send(hooked, "slack", body).status == 401
    # Microsoft Graph signs nothing here, and is told nothing of which hooks there are.
    for name in "graph", "github", "nothing":
        r = send(hooked, name, b"", query="?validationToken=Validation%3A+Testing%20it")
        assert r.status == 200 and r.body == b"Validation: Testing it", r.body
        assert r.headers["Content-Type"] == "text/plain"
    assert send(hooked, "github", b"{}", query="?validationToken=x").status == 401
    ask = "/v1/hooks/job/{}?hub.mode=subscribe&hub.challenge=1158201444&hub.verify_token={}"
    right, wrong = urllib.parse.quote(SECRET), "wrong"
    r = hooked.http("GET", ask.format("github", right), headers={"Host": "hooks.example.com"})
    assert r.status == 200 and r.body == b"1158201444"
    assert hooked.http("GET", ask.format("github", wrong)).status == 401
    assert hooked.http("GET", ask.format("nothing", right)).status == 401
    r = hooked.http("GET", "/v1/hooks/job/github")
    assert r.status == 405 and r.headers["Allow"] == "POST, OPTIONS"
    r = hooked.http("GET", "/v1/hooks/job/github?challenge=d1")  # Dropbox
    assert r.status == 200 and r.body == b"d1" and r.headers["Content-Type"] == "text/plain"
    # GitHub's first call, and Bitbucket's trial.
    r = send(hooked, "github", b'{"zen":"."}', by_github(b'{"zen":"."}', "1", event="ping"))
    assert r.status == 200 and r.json()["accepted"] is False and "ping" in r.json()["detail"]
    r = send(hooked, "none", b'{"test":true}', {"X-Event-Key": "diagnostics:ping"})
    assert r.status == 200 and r.json()["accepted"] is False
    assert runs_of(hooked, "job") == []


def test_handshakes_of_those_who_sign_in_a_way_of_their_own(hooked):
    """Zoom and Twitch by the generic rule, Event Grid with a password; the secret is rotated."""
    hooked.cli("secret", "set", "text", stdin=f"newer\n{SECRET}".encode())
    put(hooked, "own", triggers={"hooks": [hook("grid", "basic"), hook("zoom", {
        "kind": "hmac", "header": "x-zm-signature", "prefix": "v0=",
        "signed": ["v0:", "header:x-zm-request-timestamp", ":", "body"],
        "time_header": "x-zm-request-timestamp"}), hook("twitch", {
            "kind": "hmac", "header": "Twitch-Eventsub-Message-Signature", "prefix": "sha256=",
            "signed": ["header:Twitch-Eventsub-Message-Id",
                       "header:Twitch-Eventsub-Message-Timestamp", "body"],
            "id_header": "Twitch-Eventsub-Message-Id"})]})

    def ask(name, body, headers):
        return hooked.http("POST", f"/v1/hooks/own/{name}", body, headers)

    def zoom(body):
        now = str(int(time.time()))
        return ask("zoom", body, {"x-zm-request-timestamp": now, "x-zm-signature": "v0=" + mac(
            SECRET, f"v0:{now}:".encode() + body).hexdigest()})

    def twitch(body, kind):
        at = "2026-12-23T10:11:12.634234626Z"
        sign = mac(SECRET, f"e1{at}".encode() + body).hexdigest()
        return ask("twitch", body, {
            "Twitch-Eventsub-Message-Id": "e1", "Twitch-Eventsub-Message-Timestamp": at,
            "Twitch-Eventsub-Message-Type": kind,
            "Twitch-Eventsub-Message-Signature": f"sha256={sign}"})
    r = zoom(b'{"event":"endpoint.url_validation","payload":{"plainToken":"q"}}')
    assert r.status == 200 and r.headers["Content-Type"] == "application/json"
    assert r.json() == {"plainToken": "q", "encryptedToken": mac(SECRET, b"q").hexdigest()}
    r = twitch(b'{"challenge":"pogo"}', "webhook_callback_verification")
    assert r.status == 200 and r.body == b"pogo"
    r = ask("grid", b'[{"eventType":"Microsoft.EventGrid.SubscriptionValidationEvent",'
            b'"data":{"validationCode":"5"}}]', basic(f"x:{SECRET}"))
    assert r.status == 200 and r.json() == {"validationResponse": "5"}
    assert runs_of(hooked, "own") == []
    assert zoom(b'{"event":"meeting.ended"}').status == 202
    assert twitch(b'{"event":{}}', "notification").status == 202


# ---- repeated deliveries ----

def twice(node, name, first, again):
    """The answers to an event and to its repetition: (body, headers) each."""
    a, b = (send(node, name, *x) for x in (first, again))
    assert a.status == b.status == 202, (name, a.body, b.body)
    assert "replayed" not in a.json(), name
    return a.json(), b.json()


def test_a_repeated_delivery_is_the_same_run(hooked):
    def stripe(n, waiting):
        body = json.dumps({"id": f"evt_{n}", "pending_webhooks": waiting}).encode()
        return body, {**by_stripe(body), "X-Try": str(waiting)}

    def slack(n, **more):
        body = json.dumps({"type": "event_callback", "event_id": f"Ev{n}"}).encode()
        return body, {**by_slack(body), **more}

    def gitlab(body, **ids):
        return body, {"X-Gitlab-Token": SECRET, **{k.replace("_", "-"): v for k, v in ids.items()}}

    def shopify(topic, event="e1"):
        sign = base64.b64encode(mac(SECRET, b"{}").digest()).decode()
        return b"{}", {"X-Shopify-Hmac-Sha256": sign, "X-Shopify-Event-Id": event,
                       "X-Shopify-Topic": topic}

    def azure(n):
        return json.dumps({"notificationId": 1, "publisherId": "tfs", "id": str(n)}).encode(), \
            basic(f"x:{SECRET}")

    for name, first, again in (
            ("stripe", stripe(1, 2), stripe(1, 1)),
            ("slack", slack(1), slack(1, **{"X-Slack-Retry-Num": "1"})),
            ("standard", (b"{}", by_standard(b"{}", "m1")), (b"{}", by_standard(b"{}", "m1"))),
            ("gitlab", gitlab(b"{}", Idempotency_Key="k1", X_Gitlab_Event_UUID="u1"),
             gitlab(b"{}", Idempotency_Key="k1", X_Gitlab_Event_UUID="u2")),
            ("shopify", shopify("orders/paid"), shopify("orders/paid")),
            ("basic", azure(1), azure(1))):
        a, b = twice(hooked, name, first, again)
        assert b == {**a, "replayed": True}, name
    for name, first, other in (
            ("stripe", stripe(2, 1), stripe(3, 1)),
            ("slack", slack(2), slack(3)),
            ("shopify", shopify("orders/paid", "e2"), shopify("orders/create", "e2")),
            ("basic", azure(2), azure(3)),
            # Hooks that a hook's own call sets off share this id.
            ("gitlab", gitlab(b"1", X_Gitlab_Event_UUID="u"),
             gitlab(b"2", X_Gitlab_Event_UUID="u"))):
        a, b = twice(hooked, name, first, other)
        assert a["id"] != b["id"] and "replayed" not in b, name


def test_redelivered_after_a_failure(hooked):
    """GitHub's button: another run for as long as they fail, then no more."""
    def deliver():
        r = send(hooked, "github", body, by_github(body, "d1"))
        assert r.status == 202, r.body
        return r.json()

    body = b'{"ref":"refs/heads/main"}'
    hooks = [hook("github", "github"), hook("slack", "slack")]
    put(hooked, "job", "exit 3", triggers={"hooks": hooks}, retries={"max": 0})
    seen = []
    for _ in range(3):
        run = deliver()
        assert "replayed" not in run and run["id"] not in seen
        assert hooked.wait_run(run["id"])["state"] == "failed"
        seen.append(run["id"])
    event = b'{"event_id":"Ev1"}'
    first = send(hooked, "slack", event, by_slack(event)).json()
    hooked.wait_run(first["id"])
    r = send(hooked, "slack", event, {**by_slack(event), "X-Slack-Retry-Num": "1"})
    assert r.json() == {**first, "replayed": True}  # nobody has pressed a button
    put(hooked, "job", "true", triggers={"hooks": hooks})
    run = deliver()
    assert hooked.wait_run(run["id"])["state"] == "succeeded"
    assert deliver() == {**run, "replayed": True}
    assert len(runs_of(hooked, "job")) == 5


# ---- what came, and what became of it ----

def deliveries(node, **query):
    r = node.http("GET", f"/v1/deliveries?{urllib.parse.urlencode(query)}")
    assert r.status == 200, r.body
    return r.json()["deliveries"]


def wait_deliveries(node, n, **query):
    def there():
        """so many deliveries are written down"""
        found = deliveries(node, **query)
        return found if len(found) >= n else None
    return wait_for(there)


def test_what_came_is_listed_and_taken_again(hooked):
    good, other = b'{"ref":"refs/heads/main"}', b'{"ref":"refs/heads/dev"}'
    run = send(hooked, "github", good, by_github(good, "1", Authorization="Basic eHl6enk="),
               "?token=xyzzy&a=1").json()["id"]
    send(hooked, "github", good, by_github(good, "1"))
    send(hooked, "github", other, by_github(other, "2"))
    assert send(hooked, "github", good, by_github(good, "3", secret="plugh")).status == 401
    refused, ignored, again, first = wait_deliveries(hooked, 4)
    assert [d["result"] for d in (first, again, ignored, refused)] == \
        ["accepted", "replayed", "ignored", "refused"]
    assert first["run"] == again["run"] == run and ignored["run"] is None
    assert "condition" in ignored["detail"] and "signature" in refused["detail"]
    assert refused["from"].startswith("127.0.0.1:")
    whole = hooked.http("GET", f"/v1/deliveries/{first['id']}").json()
    assert whole["body"].encode() == good and whole["query"] == "a=1"
    assert whole["headers"]["x-github-delivery"] == "1" and "xyzzy" not in json.dumps(whole)
    assert "authorization" not in whole["headers"]
    assert "body" not in first and deliveries(hooked, job="job", hook="slack") == []
    # The last refusal stands beside the hook.
    github, *_ = hooked.http("GET", "/v1/triggers?job=job").json()["triggers"]
    assert github["refused"]["detail"] == refused["detail"]
    assert github["refused"]["from"] == refused["from"]
    shown = hooked.cli("trigger", "ls").stdout.decode()
    assert "job/github was refused" in shown and refused["detail"] in shown
    # All of it is there after a restart, and can be sent again, under today's condition.
    hooked.kill()
    hooked.start()
    assert len(deliveries(hooked)) == 4
    table = hooked.cli("hook", "deliveries", "job/github").stdout.decode()
    assert first["id"] in table and "ignored" in table
    shown = hooked.cli("hook", "show", first["id"]).stdout
    assert good in shown and re.search(rb"(?im)^(headers)? +X-GitHub-Event=\w+$", shown), shown
    wait_until("the job's triggers are read", lambda: hooked.http(
        "GET", "/v1/triggers?job=job").json()["triggers"])
    once_more = hooked.cli("hook", "redeliver", first["id"]).stdout.decode().strip()
    assert once_more != run
    assert hooked.wait_run(once_more)["state"] == "succeeded"
    assert hooked.http("GET", f"/v1/runs/{once_more}/output").body == good
    p = hooked.cli("hook", "redeliver", ignored["id"], check=False)
    assert p.returncode == 1 and b"condition" in p.stderr
    put(hooked, "job", triggers={"hooks": [hook("github", "github")]})
    run = hooked.cli("hook", "redeliver", ignored["id"]).stdout.decode().strip()
    assert hooked.wait_run(run)["state"] == "succeeded"
    assert hooked.http("POST", f"/v1/deliveries/{refused['id']}/redeliver").status == 409
    assert hooked.http("POST", "/v1/deliveries/nothing/redeliver").status == 404
    assert hooked.http("GET", "/v1/deliveries/nothing").status == 404
    assert first["id"] in wait_deliveries(hooked, 7)[2]["detail"]
    # The refusal goes with its hook.
    assert hooked.http("DELETE", "/v1/jobs/job").status in (200, 204)
    assert hooked.http("GET", "/v1/table?type=schedule").json()["rows"] == []


def test_lists_fit_on_a_terminal(hooked):
    put(hooked, "report", triggers={
        "schedules": [{"cron": "30 2 * * *", "time_zone": "America/Argentina/Buenos_Aires"}],
        "hooks": [hook("github-push", "github")]})
    send(hooked, "none", b"{}")
    assert hooked.http("POST", "/v1/hooks/report/github-push", b"{}").status == 401
    wait_deliveries(hooked, 2)
    for command, last, left_out in ((("trigger", "ls"), "NEXT", "ZONE"),
                                    (("hook", "deliveries"), "WHY", "FROM")):
        heads = on_terminal(hooked, *command, columns=80).split("\n", 1)[0].split()
        assert heads[-1] == last and left_out not in heads, heads
        assert left_out in hooked.cli(*command).stdout.decode()


def test_what_came_has_limits(hooked):
    for n in range(150):
        send(hooked, "none", str(n).encode())
        send(hooked, "bearer", b"x" * 1000)
    for n in range(80):
        assert send(hooked, "none", bytes([n]) * (1 << 20)).status == 202
    newest = wait_deliveries(hooked, 1, hook="none", limit=1000)

    def settled():
        """the bodies are within their limit"""
        found = deliveries(hooked, limit=1000)
        return found if sum(d["bytes"] for d in found if d["result"] != "refused") <= 64 << 20 \
            else None
    kept = wait_for(settled)
    assert 60 <= len([d for d in kept if d["hook"] == "none"]) <= 64, len(kept)
    assert len([d for d in kept if d["result"] == "refused"]) < 60
    assert newest
    assert hooked.http("GET", f"/v1/deliveries/{kept[0]['id']}").json()["bytes"] == 1 << 20


def test_the_longest_push_of_github(hooked):
    """25 MB, through a condition; its signature is looked at before anything else."""
    body = json.dumps({"ref": "refs/heads/main", "commits": [{"id": "x" * 40}] * 470000}).encode()
    assert 24_000_000 < len(body) < 25_000_000
    assert send(hooked, "github", body, by_github(body, "1", secret="wrong")).status == 401
    r = send(hooked, "github", body, by_github(body, "2"))
    assert r.status == 202, r.body
    run = hooked.wait_run(r.json()["id"])
    assert run["state"] == "succeeded" and run["output_bytes"] == len(body), run
    got = hooked.raw(f"POST /v1/hooks/job/github HTTP/1.1\r\nHost: {hooked.addr}\r\n"
                     f"Content-Length: {26 << 20}\r\n\r\n".encode())
    assert got.startswith(b"HTTP/1.1 413"), got
    github, *_ = hooked.http("GET", "/v1/triggers?job=job").json()["triggers"]
    assert "max_event_bytes" in github["refused"]["detail"]


def test_a_node_that_starts_turns_no_sender_away(hooked):
    """It has not read every job's hooks yet when it answers first; senders come again after 503."""
    for i in range(300):
        put(hooked, f"a{i}", triggers={"hooks": [hook("h", "none")]})
    hooked.stop()
    hooked.start(wait=False)
    body = b'{"ref": "refs/heads/main"}'
    answers = set()

    def came():
        try:
            answers.add(send(hooked, "github", body, by_github(body, "1")).status)
        except OSError:
            return False  # it does not listen yet
        return 202 in answers
    wait_until("the hook is taken", came, every=0)
    assert answers <= {202, 503}
