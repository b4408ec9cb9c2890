"""A function URL as a web application uses it: methods, paths, queries, addresses and browsers."""
import http.client
import http.server
import json
import subprocess
import sys
import threading

import pytest

from conftest import TOP
from test_dashboard import CHROMIUM, needs_browser
from test_hooks_requests import SECRET, output, redeliver
from test_triggers import put, runs_of

APP = "https://app.example.org"
ALLOWED = "Access-Control-Allow-Origin"
CREDENTIALS = "Access-Control-Allow-Credentials"
FORGED = {"X-Forwarded-For": "192.0.2.66", "X-Real-IP": "192.0.2.66", "Forwarded": "for=192.0.2.66",
          "X-Forwarded-Host": "192.0.2.66", "X-Forwarded-Proto": "https"}


@pytest.fixture
def node(shared_node, image):
    return shared_node


def serve(node, job, script="cat", hook=None, fields=None, **options):
    put(node, job, script, triggers={"hooks": [{"name": "in", "verify": "none", **(hook or {})}]},
        trigger_options={"hook/in": {"format": "function_url", "methods": ["GET", "POST"],
                                     **options}}, **(fields or {}))
    return f"/v1/hooks/{job}/in"


def print_result(**members):
    return f"cat <<'END'\n{json.dumps({'statusCode': 200, **members})}\nEND"


def test_the_listed_methods_reach_the_handler(node):
    url = serve(node, "rest", methods=["PUT", "PATCH", "DELETE", "OPTIONS", "HEAD"])
    for method in "PUT", "PATCH", "DELETE", "OPTIONS":
        event = node.http(method, url + "/1", b"x", {"WebHook-Request-Origin": "a.b"}).json()
        assert (event["requestContext"]["http"]["method"], event["body"]) == (method, "eA==")
    run = node.http("HEAD", url).headers["Agent-Run"]
    assert '"method":"HEAD"' in output(node, redeliver(node, run))
    for method, path in ("GET", "/1"), ("POST", ""), ("PROPFIND", ""):
        r = node.http(method, url + path)
        assert (r.status, r.headers["Allow"]) == (405, "PUT, PATCH, DELETE, OPTIONS, HEAD")
    assert node.http("PROPFIND", serve(node, "rest", methods=["*"])).status == 200


def test_a_signed_hook_looks_like_none_with_every_method(node):
    node.cli("secret", "set", "of-hidden", stdin=SECRET.encode())
    serve(node, "hidden", hook={"verify": "bearer", "secret": "of-hidden"}, methods=["*"],
          origins=[APP])
    for method in "GET", "POST", "PUT", "OPTIONS":
        for path in "", "/a":
            real, none = (node.http(method, f"/v1/hooks/hidden/{h}{path}") for h in ("in", "no"))
            assert (real.status, real.headers.keys()) == (none.status, none.headers.keys())
    assert runs_of(node, "hidden") == []


def test_a_redirect_to_a_path_stays_at_the_hook(node):
    url = serve(node, "moved", "sed 's/.*to=\\([^\"]*\\).*/\\1/; "
                """s/.*/{"statusCode": 302, "headers": {"location": "&"}}/'""")
    for to in "/", "/login?next=/a":
        assert node.http("GET", f"{url}/a?to={to}").headers["Location"] == url + to
    for to in "next", "//a.example/b", "https://a.example/b", url + "/b", "/v1/hooks/other/in":
        assert node.http("GET", f"{url}/a?to={to}").headers["Location"] == to


def test_apply_warns_of_a_function_url_for_a_web_server(node):
    for worker, form, count in ("http", "function_url", 1), ("http", "body", 0), \
            ("lambda", "function_url", 0):
        serve(node, "express", fields={"worker": worker}, format=form)
        p = node.cli("apply", "-f", "-", stdin=node.http("GET", "/v1/jobs/express").body)
        assert p.stderr.count(b"hook 'in' is a function URL") == count


def test_the_path_arrives_as_it_was_sent(node):
    url = serve(node, "paths")
    for path in "/", "/a/", "//a//b", "/https%3A%2F%2Fa", "/" + "x" * 4000:
        assert node.http("GET", url + path).json().get("rawPath") == path
    assert {node.http("GET", url + p).status for p in ("/../a", "/a/%2e%2E", "/%zz")} == {400}


def test_an_open_url_leaves_challenges_and_pings_to_its_handler(node):
    url = serve(node, "all")
    for method, query in ("GET", "challenge=1"), ("GET", "hub.challenge=1"), \
            ("POST", "validationToken=1"), ("GET", "author=a&code=DE&&key=a.png&pageToken=3&q=1"):
        assert f'"rawQueryString":"{query}"'.encode() in node.http(method, f"{url}?{query}").body
    assert "rawPath" in node.http("POST", url, {}, {"X-GitHub-Event": "ping"}).json()
    assert "rawPath" in node.http("POST", url,
                                  {"type": "url_verification", "challenge": "1"}).json()


def test_secrets_of_a_query_reach_only_the_handler(node):
    url = serve(node, "login", hook={"when": 'query.code == "g00d" || query.q == "1"'})
    query = "?code=h1dden&pin=h1dden&q="
    page = {"Referer": f"http://a/{query}3", "X-Original-URI": f"/{query}3"}
    r = node.http("POST", f"{url}{query}1", b"", page)
    assert r.json()["queryStringParameters"] == {"code": "h1dden", "pin": "h1dden", "q": "1"}
    assert r.json()["headers"]["referer"] == page["Referer"]
    assert node.http("POST", f"{url}{query}2", b"").json()["accepted"] is False
    assert node.http("POST", f"{url}{query}1", b"", {"Origin": APP}).status == 403
    serve(node, "login", hook={"when": 'query.pin == "1" || query == "x"'})
    assert node.http("POST", f"{url}{query}2", b"").json()["accepted"] is False
    deliveries = node.http("GET", "/v1/deliveries?job=login").json()["deliveries"]
    assert len(deliveries) == 3 and "h1dden" not in node.log()
    for path in ("deliveries", "audit", "runs", "triggers", f"runs/{r.headers['Agent-Run']}",
                 *(f"deliveries/{d['id']}" for d in deliveries)):
        shown = node.http("GET", f"/v1/{path}")
        assert shown.status == 200 and "h1dden" not in shown.body.decode(), path


def test_only_listed_origins_may_call(node):
    script = print_result(headers={ALLOWED.lower(): "*", CREDENTIALS: "true"})

    def ask(origin, method="POST", **headers):
        r = node.http(method, "/v1/hooks/cors/in/a", b"", {"Origin": origin, **headers})
        return r.status, r.headers.get_all(ALLOWED), r.headers.get_all(CREDENTIALS)
    serve(node, "cors", script)
    assert ask(APP) == ask("null") == (403, None, None)
    url = serve(node, "cors", script, origins=[APP, "null"])
    for other in APP + ".io", APP + ":8443", APP[:-1], APP.replace("s:", ":"), APP + " null", "":
        assert ask(other) == (403, None, None)
    assert ask(APP, Host="rebound.example.org")[0] == 403
    for method, status in ("POST", 204), ("PUT", 405):
        assert ask(APP, "OPTIONS", **{"Access-Control-Request-Method": method})[0] == status
    assert runs_of(node, "cors") == []
    assert (ask(APP), ask("null")) == ((200, [APP], ["true"]), (200, ["null"], None))
    assert node.http("GET", url).headers["Vary"] == "Origin"
    serve(node, "cors", "false", origins=["*"])
    assert ask(APP) == ask("*") == (502, ["*"], None)
    for path in "/v1/jobs", "/v1/hooks/cors/other", url + "/../../../jobs":
        assert node.http("GET", path, headers={"Origin": APP}).status == 403


def post_from(source, node, url, headers):
    link = http.client.HTTPConnection(node.ip, node.port, timeout=60, source_address=(source, 0))
    try:
        link.request("POST", url, b"", headers)
        r = link.getresponse()
        return r.headers, json.load(r)
    finally:
        link.close()


def test_address_and_origin_hold_through_other_nodes(make_cluster):
    alpha, beta, gamma = cluster = make_cluster(http__trusted_proxies="127.0.8.0/24")
    script = """printf '{"headers": {"%s": "*"}}'; head -c 8 /dev/zero; cat""" % ALLOWED
    url = serve(alpha, "who", script, fields={"require": ["node.name=alpha"]}, origins=[APP])
    cluster.knows("who")

    def caller(event):
        return (event["requestContext"]["http"]["sourceIp"],
                *(event["headers"][f"x-forwarded-{name}"] for name in ("for", "proto")))
    for entry in beta, gamma, alpha:  # the last two relay the response of the run's owner
        headers, event = post_from("127.0.9.1", entry, url,
                                   {**FORGED, "Idempotency-Key": "1", "Origin": APP})
        assert caller(event) == ("127.0.9.1", "127.0.9.1", "http")
        assert "192.0.2.66" not in str(event) and headers.get_all(ALLOWED) == [APP]
        assert event["headers"]["x-forwarded-port"] == str(beta.port)
    headers, event = post_from("127.0.8.1", beta, url,
                               {**FORGED, "x-forwarded-for": "192.0.2.7, 127.0.8.2"})
    again = output(beta, redeliver(gamma, headers["Agent-Run"])).rpartition("\0")[2]
    assert caller(event) == caller(json.loads(again)) == ("192.0.2.7", "192.0.2.7", "https")


class EmptyPage(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()


@needs_browser
def test_forms_and_fetch_in_a_browser(node, node_modules):
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), EmptyPage) as server:
        site = f"http://127.0.0.1:{server.server_port}"
        serve(node, "page", print_result(
            body='<form method="post"><input name="a" value="1"><button>Send</button></form>',
            headers={"Content-Type": "text/html",
                     "Content-Security-Policy": "sandbox allow-same-origin allow-scripts "
                                                'allow-forms; x "'}))
        for job, origins in ("own", ["null"]), ("site", [site]), ("closed", None):
            serve(node, job, methods=["POST", "PUT"], origins=origins)
        threading.Thread(target=server.serve_forever).start()
        try:
            subprocess.run([sys.executable, TOP / "tests/lib/steady_network.py", "node",
                            TOP / "tests/system/dashboard/function_url.mjs", node_modules, CHROMIUM,
                            f"http://{node.addr}", site], check=True, timeout=240)
        finally:
            server.shutdown()
    assert [len(runs_of(node, job)) for job in ("own", "site", "closed")] == [2, 1, 0]
