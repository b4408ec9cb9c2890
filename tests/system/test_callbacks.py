"""Call-backs out: real receivers on loopback that take, refuse, hang, redirect and go away."""
import base64
import email.utils
import hashlib
import hmac
import http.server
import json
import socket
import sqlite3
import ssl
import subprocess
import threading
import time

import pytest

from conftest import ENDED, wait_for, wait_until
from faults import kill_all_but_sandboxes
from members import cluster, metric

IMAGE = "lab/busybox:1"
KEY = bytes(range(24))
SECRET = "whsec_" + base64.b64encode(KEY).decode()


class Receiver:
    """Answers what the test says, and keeps what came: (path, headers, body)."""

    def __init__(self, answers=(), tls=None, address="127.0.0.1"):
        self.came, self.answers, self.hang = [], list(answers), threading.Event()
        outer = self

        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self):
                body = self.rfile.read(int(self.headers["Content-Length"]))
                outer.came.append((self.path, self.headers, body))
                answer = outer.answers.pop(0) if outer.answers else 204
                if answer == "hang":
                    outer.hang.wait(60)
                    self.close_connection = True
                    return
                status, headers, text = answer if isinstance(answer, tuple) else (answer, {}, b"")
                self.send_response(status)
                for k, v in headers.items():
                    self.send_header(k, v)
                if status != 204:
                    self.send_header("Content-Length", str(len(text)))
                self.end_headers()
                try:
                    self.wfile.write(text)
                except OSError:
                    pass

            def log_message(self, *args):
                pass

        self.server = http.server.ThreadingHTTPServer((address, 0), Handler)
        self.server.daemon_threads = True
        if tls:
            self.server.socket = tls.wrap_socket(self.server.socket, server_side=True)
        self.port = self.server.server_address[1]
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def close(self):
        self.hang.set()
        self.server.shutdown()
        self.server.server_close()

    def url(self, path="/cb", host="127.0.0.1", scheme="http"):
        return f"{scheme}://{host}:{self.port}{path}"

    def wait(self, n, seconds=30):
        wait_until("the receiver was called often enough", lambda: len(self.came) >= n, seconds)
        return self.came


@pytest.fixture
def receiver():
    made = []

    def make(*answers, **kw):
        made.append(Receiver(answers, **kw))
        return made[-1]
    yield make
    for r in made:
        r.close()


@pytest.fixture
def caller(node_with_image):
    return lambda **settings: node_with_image(**{"callbacks__allow_private": "yes", **settings})


def put(node, name, *callbacks, script="true", status=(200, 201)):
    r = node.http("PUT", f"/v1/jobs/{name}", {"image": IMAGE, "command": ["sh", "-c", script],
                                              "callbacks": list(callbacks)})
    assert r.status in status, r.body
    return r.json()


def run(node, job, headers=None, want="succeeded"):
    r = node.http("POST", f"/v1/jobs/{job}/runs", b"", {"Prefer": "wait=30", **(headers or {})})
    assert r.status == 200, r.body
    assert r.json()["state"] == want
    return r.json()


def listed(node, **query):
    text = "&".join(f"{k}={v}" for k, v in query.items())
    r = node.http("GET", f"/v1/callbacks?{text}")
    assert r.status == 200, r.body
    return r.json()["callbacks"]


def state_of(node, run_id):
    return next((c for c in listed(node) if c["run"] == run_id), None)


def wait_state(node, run_id, state, seconds=30):
    def there():
        """the call-back is in that state"""
        c = state_of(node, run_id)
        return c if c and c["state"] == state else None
    return wait_for(there, seconds)


def first_try(node, run):
    """The run's call-back, once it was tried."""
    def tried():
        """the first try is over"""
        c = state_of(node, run["id"])
        return c if c and c["tries"] else None
    return wait_for(tried)


def test_a_signed_cloudevent_is_delivered(caller, receiver):
    node, r = caller(), receiver((200, {}, b"x" * 1000))
    node.cli("secret", "set", "cb", stdin=SECRET.encode())
    put(node, "report", {"url": r.url("/hook?a=b"), "secret": "cb"})
    record = run(node, "report")
    ((path, headers, body),) = r.wait(1)
    assert path == "/hook?a=b"
    assert headers["Content-Type"] == "application/cloudevents+json"
    event = json.loads(body)
    assert event["specversion"] == "1.0" and event["type"] == "agent.run.succeeded"
    assert event["subject"] == record["id"] and event["job"] == "report"
    assert event["data"]["state"] == "succeeded" and event["data"]["id"] == record["id"]
    assert event["id"] == headers["webhook-id"] == f"{record['id']}.1.0"
    assert abs(int(headers["webhook-timestamp"]) - time.time()) < 30
    signed = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.".encode() + body
    mac = hmac.new(KEY, signed, hashlib.sha256).digest()
    assert headers["webhook-signature"] == "v1," + base64.b64encode(mac).decode()
    assert headers["X-Call-Id"] == record["id"] and headers["X-Function-Status"] == "200"
    assert float(headers["X-Duration-Seconds"]) >= 0
    c = wait_state(node, record["id"], "delivered")
    assert (c["tries"], c["status"], c["signed"], c["next_at"]) == (1, 200, True, None)
    metrics = node.http("GET", "/metrics").body.decode()
    assert 'agent_callbacks_total{state="delivered"} 1' in metrics
    assert 'agent_callback_answers_total{code="2xx"} 1' in metrics
    assert "agent_callbacks_waiting 0" in metrics
    table = node.cli("callback", "ls").stdout.decode()
    assert f"{record['id']}.1.0" in table and "delivered" in table


def test_which_ends_are_told(caller, receiver):
    node, good, bad, all_ends = caller(), receiver(), receiver(), receiver()
    put(node, "work", {"url": good.url(), "on": ["succeeded"]}, {"url": bad.url(), "on": "failed"},
        {"url": all_ends.url()}, script='[ "$(cat)" != fail ]')
    run(node, "work")
    r = node.http("POST", "/v1/jobs/work/runs", b"fail", {"Prefer": "wait=30"})
    assert r.json()["state"] == "failed"
    all_ends.wait(2)
    good.wait(1)
    bad.wait(1)
    types = [json.loads(b)["type"] for _, _, b in all_ends.came]
    assert sorted(types) == ["agent.run.failed", "agent.run.succeeded"]
    assert [json.loads(b)["type"] for _, _, b in good.came] == ["agent.run.succeeded"]
    assert [json.loads(b)["type"] for _, _, b in bad.came] == ["agent.run.failed"]
    assert bad.came[0][1]["X-Function-Status"] == "500"


def test_a_submits_own_callback(caller, receiver):
    node, own, beside = caller(), receiver(), receiver()
    node.cli("secret", "set", "cb", stdin=SECRET.encode())
    put(node, "work", {"url": own.url()})
    record = run(node, "work", {"X-Callback-Url": beside.url("/x"), "X-Callback-Secret": "cb"})
    ((path, headers, _),) = beside.wait(1)
    assert path == "/x" and headers["webhook-signature"].startswith("v1,")
    assert headers["webhook-id"] == f"{record['id']}.1.1"
    own.wait(1)
    assert "webhook-signature" not in own.came[0][1]
    # A one-off, too; and what cannot be a URL is refused before there is a run.
    r = node.http("POST", "/v1/runs", {"image": IMAGE, "command": ["true"]},
                  {"X-Callback-Url": beside.url("/y"), "Prefer": "wait=30"})
    assert r.status == 200, r.body
    beside.wait(2)
    assert beside.came[1][0] == "/y" and json.loads(beside.came[1][2]).get("job") is None
    for value, field in ("ftp://x", "X-Callback-Url"), ("http://h/#f", "X-Callback-Url"):
        r = node.http("POST", "/v1/jobs/work/runs", b"", {"X-Callback-Url": value})
        assert r.status == 422 and r.json()["errors"][0]["field"] == field, r.body


def test_an_answer_of_500_is_tried_again(caller, receiver):
    node, r = caller(), receiver(500, (200, {}, b"ok"))
    put(node, "work", {"url": r.url()})
    record = run(node, "work")
    c = wait_state(node, record["id"], "waiting")
    r.wait(1)
    c = first_try(node, record)
    assert c["status"] == 500 and c["next_at"] and c["detail"] == "it answered 500"
    r.wait(2)
    first, second = (int(headers["webhook-timestamp"]) for _, headers, _ in r.came[:2])
    assert second - first > 2, "the second try comes after about five seconds"
    assert r.came[0][1]["webhook-id"] == r.came[1][1]["webhook-id"]
    assert r.came[0][2] == r.came[1][2], "the same body"
    assert wait_state(node, record["id"], "delivered")["tries"] == 2


def test_410_turns_a_receiver_off_until_the_job_is_applied_anew(caller, receiver):
    node, r = caller(), receiver(410, 410)
    put(node, "work", {"url": r.url()})
    first = run(node, "work")
    assert wait_state(node, first["id"], "gone")["status"] == 410
    assert "410" in node.log() and r.url() in node.log()
    second = run(node, "work")
    c = wait_state(node, second["id"], "off")
    assert c["tries"] == 0 and "410" in c["detail"]
    # The next start knows it, too.
    assert node.stop() == 0
    node.start()
    third = run(node, "work")
    wait_state(node, third["id"], "off")
    assert len(r.came) == 1
    # Applied anew, unchanged as it is.
    put(node, "work", {"url": r.url()})
    fourth = run(node, "work")
    wait_state(node, fourth["id"], "gone")
    assert len(r.came) == 2
    # What was not sent can be, and is then on again.
    node.cli("callback", "retry", f"{second['id']}.1.0")
    wait_state(node, second["id"], "delivered")
    fifth = run(node, "work")
    wait_state(node, fifth["id"], "delivered")


def test_a_host_that_hangs_holds_up_nobody_else(caller, receiver):
    node, slow, quick = caller(callbacks__timeout="60s"), receiver(*["hang"] * 8), receiver()
    put(node, "slow", {"url": slow.url()})
    put(node, "quick", {"url": quick.url()})
    for _ in range(6):
        run(node, "slow")
    slow.wait(4)
    record = run(node, "quick")
    wait_state(node, record["id"], "delivered", 1.5)
    assert len(slow.came) == 4, "four at a time to one host"


def test_a_try_that_hangs_ends_and_makes_room(caller, receiver):
    node, slow = caller(callbacks__timeout="1s"), receiver(*["hang"] * 100)
    put(node, "slow", {"url": slow.url()})
    runs = [run(node, "slow") for _ in range(6)]
    c = first_try(node, runs[0])
    assert c["state"] == "waiting" and c["status"] is None and c["detail"]
    slow.wait(6)


def test_a_refused_connection_waits_for_another_try(caller):
    node = caller()
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))  # ours, and it does not listen
        put(node, "work", {"url": f"http://127.0.0.1:{closed.getsockname()[1]}/"})
        c = first_try(node, run(node, "work"))
    assert c["state"] == "waiting" and c["status"] is None and "refused" in c["detail"].lower(), c


def test_redirects_are_not_followed(caller, receiver):
    node, elsewhere = caller(), receiver()
    r = receiver((302, {"Location": elsewhere.url()}, b""))
    put(node, "work", {"url": r.url()})
    record = run(node, "work")
    r.wait(1)
    c = first_try(node, record)
    assert c["state"] == "waiting" and "redirects are not followed" in c["detail"]
    assert elsewhere.came == []


def test_an_endless_answer_is_not_read(caller, receiver):
    node = caller()
    r = receiver((200, {}, b"x" * (5 << 20)))
    put(node, "work", {"url": r.url()})
    record = run(node, "work")
    assert wait_state(node, record["id"], "delivered")["status"] == 200


def date_in(seconds):
    return email.utils.formatdate(time.time() + seconds, usegmt=True)


@pytest.mark.parametrize("said", [str, date_in])
def test_retry_after_is_kept(caller, receiver, said):
    node, r = caller(), receiver((503, {"Retry-After": said(3600)}, b""))
    put(node, "work", {"url": r.url()})
    record = run(node, "work")
    r.wait(1)
    c = first_try(node, record)
    due = time.mktime(time.strptime(c["next_at"][:19], "%Y-%m-%dT%H:%M:%S")) - time.timezone
    assert 3500 < due - time.time() < 3700
    # Sent again by hand it does not wait.
    node.cli("callback", "retry", c["id"])
    wait_state(node, record["id"], "delivered")


def test_private_addresses_are_refused(caller, receiver):
    node, r = caller(callbacks__allow_private="no"), receiver()
    for host in "127.0.0.1", "10.1.2.3", "169.254.169.254", "[::1]", "[::ffff:127.0.0.1]", \
            "localhost", "foo.localhost":
        answer = node.http("PUT", "/v1/jobs/bad", {"image": IMAGE, "callbacks":
                                                   [{"url": f"http://{host}:1/"}]})
        assert answer.status == 422, host
        (error,) = answer.json()["errors"]
        assert error["field"] == "callbacks[0].url" and "allow_private" in error["detail"]
    # A name says nothing of its address: that is looked at when it is connected to.
    name = subprocess.check_output(["hostname"]).decode().strip()
    for host in (name, "127.1", "0x7f000001", "2130706433"):
        answer = node.http("POST", "/v1/runs", {"image": IMAGE, "command": ["true"]},
                           {"X-Callback-Url": r.url(host=host), "Prefer": "wait=30"})
        if answer.status == 422:
            continue  # no host name at all
        c = wait_state(node, answer.json()["id"], "failed", 20) if host != name else \
            wait_for(lambda: next((c for c in listed(node)
                                   if c["run"] == answer.json()["id"] and c["tries"]), None))
        assert c["tries"] == 1 and c["status"] is None, c
        if c["state"] == "failed":
            assert "no public address" in c["detail"]
    assert r.came == []


def test_deliveries_survive_kill_9(caller, receiver):
    node, r = caller(), receiver(500)
    put(node, "work", {"url": r.url()})
    record = run(node, "work")
    r.wait(1)
    first_try(node, record)
    node.kill()
    r.answers = []
    node.start()
    wait_state(node, record["id"], "delivered")
    assert len(r.came) == 2 and r.came[0][2] == r.came[1][2]
    assert r.came[0][1]["webhook-id"] == r.came[1][1]["webhook-id"]


def rename(node, old, new, table="job_revision"):
    """A column: what reads it fails meanwhile, as on a bad disk."""
    with sqlite3.connect(node.data / "db" / "agent.db", timeout=10) as db:
        db.execute(f"ALTER TABLE {table} RENAME COLUMN {old} TO {new}")


def change_entry(node, **members):
    """Of the first entry in the outbox of the stopped node's only run."""
    with sqlite3.connect(node.data / "db" / "agent.db") as db:
        (text,), = db.execute("SELECT record FROM run")
        record = json.loads(text)
        record["outbox"]["entries"][0].update(members)
        db.execute("UPDATE run SET record = ?", (json.dumps(record),))


def multiply(node, count):
    """Gives the stopped node's only run so many earlier twins. Returns their ids, the oldest
    first."""
    ids = []
    with sqlite3.connect(node.data / "db" / "agent.db") as db:
        (text,), = db.execute("SELECT record FROM run")
        record, rows = json.loads(text), []
        for number in range(1, count + 1):
            ids.append("".join("0123456789ABCDEFGHJKMNPQRSTVWXYZ"[number >> bits & 31]
                               for bits in range(125, -1, -5)))
            record["id"] = ids[-1]
            record["outbox"]["entries"][0]["at_us"] -= count if number == 1 else -1
            rows.append((number.to_bytes(16, "big"), json.dumps(record)))
        db.executemany("INSERT INTO run SELECT ?, job, revision, state, epoch, attempt, created,"
                       " ended, 0, ?, spec, outbox FROM run WHERE rowid = 1", rows)
    return ids


def test_a_document_that_cannot_be_read_when_its_run_ends(caller, receiver):
    node, r = caller(), receiver()
    put(node, "work", {"url": r.url()}, script="sleep 100")
    run_id = node.http("POST", "/v1/jobs/work/runs").json()["id"]
    wait_for(lambda: node.run(run_id)["state"] == "running")
    kill_all_but_sandboxes(node)  # nor is it in memory
    rename(node, "document", "gone")
    node.start()
    assert node.http("POST", f"/v1/runs/{run_id}/cancel").status in (200, 202)
    wait_for(lambda: "cannot read the job document needed to send a call-back" in node.log())
    assert node.run(run_id)["state"] == "cancelled"
    rename(node, "gone", "document")
    r.wait(1)
    wait_state(node, run_id, "delivered")


def test_outboxes_that_could_not_be_read_at_the_start(caller, receiver):
    """As when the disk fails a read."""
    node, r = caller(), receiver(500)
    put(node, "work", {"url": r.url()})
    record = run(node, "work")
    first_try(node, record)
    assert node.stop() == 0
    change_entry(node, at_us=0)
    rename(node, "outbox", "gone", "run")
    node.start()
    wait_for(lambda: "earlier runs are delayed, because they could not be read" in node.log())
    rename(node, "gone", "outbox", "run")
    assert wait_state(node, record["id"], "delivered")["tries"] == 2


def test_a_missing_secret_is_waited_for(caller, receiver):
    node, r = caller(), receiver()
    put(node, "work", {"url": r.url(), "secret": "later"})
    record = run(node, "work")
    c = first_try(node, record)
    assert r.came == [] and "there is no secret 'later'" in c["detail"]
    node.cli("secret", "set", "later", stdin=SECRET.encode())
    wait_state(node, record["id"], "delivered")
    assert r.came[0][1]["webhook-signature"].startswith("v1,")


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_https(caller, receiver, tmp_path, version):
    cert, key = tmp_path / "cert.pem", tmp_path / "key.pem"
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt",
                    "ec_paramgen_curve:prime256v1", "-nodes", "-days", "2", "-subj", "/CN=r",
                    "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", cert],
                   check=True, capture_output=True)
    cert.chmod(0o644)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(cert, key)
    context.maximum_version = version
    node, r = caller(callbacks__ca_file=cert), receiver(tls=context)
    put(node, "work", {"url": r.url(scheme="https")})
    record = run(node, "work")
    wait_state(node, record["id"], "delivered")
    # Another name than the certificate's is not told.
    put(node, "other", {"url": r.url(scheme="https", host="localhost")})
    record = run(node, "other")
    assert "TLS" in first_try(node, record)["detail"] and len(r.came) == 1


def test_lists_and_what_cannot_be_asked(caller, receiver):
    node, r = caller(), receiver(410)
    put(node, "a", {"url": r.url()})
    put(node, "b", {"url": r.url()})
    run_a = run(node, "a")
    wait_state(node, run_a["id"], "gone")
    run_b = run(node, "b")
    wait_state(node, run_b["id"], "delivered")
    assert [c["run"] for c in listed(node)] == [run_b["id"], run_a["id"]]
    assert [c["run"] for c in listed(node, job="a")] == [run_a["id"]]
    assert [c["run"] for c in listed(node, state="delivered")] == [run_b["id"]]
    answer = node.http("GET", "/v1/callbacks?limit=1").json()
    assert len(answer["callbacks"]) == 1 and answer["more"] is True
    for query in "state=x", "limit=0", "limit=1001", "x=y":
        assert node.http("GET", f"/v1/callbacks?{query}").status == 400, query
    answer = node.http("POST", f"/v1/callbacks/{run_a['id']}.9.9/retry")
    assert (answer.status, answer.json()["code"]) == (404, "unknown_callback")
    p = node.cli("callback", "retry", "nix", check=False)
    assert p.returncode == 1 and b"no call-back" in p.stderr
    names = node.cli("callback", "ls", "-q").stdout.decode().split()
    assert names == [f"{run_b['id']}.1.0", f"{run_a['id']}.1.0"]


def test_a_retried_run_is_told_again(caller, receiver):
    node, r = caller(), receiver()
    put(node, "work", {"url": r.url()}, script="exit 3")
    record = run(node, "work", want="failed")
    r.wait(1)
    assert node.http("POST", f"/v1/runs/{record['id']}/retry").status == 202
    r.wait(2)
    wait_for(lambda: node.run(record["id"])["state"] in ENDED)
    assert [h["webhook-id"] for _, h, _ in r.came] == [
        f"{record['id']}.{n}.0.failed" for n in (1, 2)]


def test_a_retry_of_the_run_leaves_its_waiting_callback(caller, receiver):
    node, r = caller(), receiver((503, {"Retry-After": "3600"}, b""))
    put(node, "work", {"url": r.url()}, script='[ "$AGENT_ATTEMPT" != 1 ]')
    record = run(node, "work", want="failed")
    first_try(node, record)
    assert node.http("POST", f"/v1/runs/{record['id']}/retry").status == 202
    wait_state(node, record["id"], "delivered")
    assert node.stop() == 0
    node.start()
    wait_for(lambda: [(c["state"], c["event"], c["detail"]) for c in listed(node)] == [
        ("delivered", "agent.run.succeeded", ""),
        ("waiting", "agent.run.failed", "it answered 503")])
    node.cli("callback", "retry", f"{record['id']}.1.0")
    r.wait(3)
    assert r.came[2][2] == r.came[0][2], "the same body"


def test_documents_that_cannot_be(caller):
    node = caller()
    for callbacks, field in ([{"url": "x"}], "callbacks[0].url"), \
            ([{"url": "http://h"}] * 9, "callbacks"), ("x", "callbacks"), \
            ([{"url": "http://h", "on": "never"}], "callbacks[0].on"), \
            ([{"url": "http://h", "secret": "a/b"}], "callbacks[0].secret"):
        r = node.http("PUT", "/v1/jobs/bad", {"image": IMAGE, "callbacks": callbacks})
        assert r.status == 422 and r.json()["errors"][0]["field"] == field, (callbacks, r.body)
    put(node, "good", {"url": "https://example.org/x", "secret": "cb", "on": ["failed"]})
    assert node.http("GET", "/v1/jobs/good").json()["callbacks"] == \
        [{"url": "https://example.org/x", "secret": "cb", "on": ["failed"]}]


def test_a_full_list_forgets_what_is_over(caller, receiver):
    """Ten thousand deliveries of an earlier life: the oldest that is over makes room."""
    node, r = caller(), receiver()
    put(node, "work", {"url": r.url()})
    wait_state(node, run(node, "work")["id"], "delivered")
    assert node.stop() == 0
    ids = multiply(node, 9999)
    node.start()
    wait_state(node, run(node, "work")["id"], "delivered")
    wait_state(node, run(node, "work")["id"], "delivered")
    assert [node.http("POST", f"/v1/callbacks/{i}.1.0/retry").status
            for i in (ids[0], ids[2])] == [404, 202]


def test_any_node_lists_and_sends_again(make_node, image_tar, receiver):
    nodes = cluster(make_node, 2, callbacks__allow_private="yes")
    nodes[0].cli("push", image_tar)
    r = receiver(410)
    put(nodes[0], "work", {"url": r.url()})
    record = run(nodes[0], "work")
    wait_state(nodes[0], record["id"], "gone")
    assert state_of(nodes[1], record["id"])["state"] == "gone"
    nodes[1].cli("callback", "retry", f"{record['id']}.1.0")
    assert wait_state(nodes[1], record["id"], "delivered")["tries"] == 1
    answer = nodes[1].http("GET", "/v1/callbacks").json()
    assert answer["partial"] == [] and answer["more"] is False


def test_a_clock_that_is_set_back_keeps_nobody_waiting(caller, receiver):
    node, to = caller(), receiver(500)
    put(node, "told", {"url": to.url()})
    run(node, "told")
    to.wait(1)
    wait_for(lambda: listed(node)[0]["tries"])
    node.stop()
    # As if the clock had been ten years ahead when the next try was planned.
    change_entry(node, at_us=int(time.time() * 1e6) + 315360000000000)
    node.start()
    to.wait(2, 10)
