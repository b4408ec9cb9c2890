#!/usr/bin/python3
"""Behaves as the Lambda Web Adapter does. It registers for no events and waits for one for ever,
and exits when that fails. It waits for the web server, and then it is what asks for payloads: the
event of a function URL becomes that request, and any other payload a POST to /events."""
import base64
import http.client
import json
import os
import socket
import threading
import time

ADDRESS = os.environ["AWS_LAMBDA_RUNTIME_API"]
PORT = int(os.environ["PORT"])
PATH = "/2018-06-01/runtime/invocation/"


def ask(connection, *request):
    connection.request(*request)
    r = connection.getresponse()
    return r, r.read()


def register():
    try:
        api = http.client.HTTPConnection(ADDRESS)
        r, _ = ask(api, "POST", "/2020-01-01/extension/register", '{ "events": [] }',
                   {"Lambda-Extension-Name": "lambda-adapter"})
        assert r.status == 200
        ask(api, "GET", "/2020-01-01/extension/event/next", None,
            {"Lambda-Extension-Identifier": r.headers["Lambda-Extension-Identifier"]})
    except (AssertionError, OSError, http.client.HTTPException):
        os._exit(1)


def forward(payload):
    app, event = http.client.HTTPConnection("127.0.0.1", PORT), json.loads(payload)
    if "requestContext" not in event:
        return ask(app, "POST", "/events", payload)[1]
    body = event.get("body", "").encode()
    query = event["rawQueryString"]
    r, body = ask(app, event["requestContext"]["http"]["method"],
                  event["rawPath"] + ("?" + query) * bool(query),
                  base64.b64decode(body) if event["isBase64Encoded"] else body,
                  {**event["headers"], "cookie": ";".join(event.get("cookies", []))})
    return json.dumps({
        "statusCode": r.status, "cookies": r.headers.get_all("Set-Cookie", []),
        "headers": {k.lower(): v for k, v in r.headers.items() if k != "Set-Cookie"},
        "multiValueHeaders": {}, "body": base64.b64encode(body).decode(), "isBase64Encoded": True})


def serve():
    while socket.socket().connect_ex(("127.0.0.1", PORT)) != 0:
        time.sleep(0.01)
    api = http.client.HTTPConnection(ADDRESS)
    while True:
        r, payload = ask(api, "GET", PATH + "next")
        assert r.headers.get("Lambda-Runtime-Client-Context", "").isascii()
        ask(api, "POST", f"{PATH}{r.headers['Lambda-Runtime-Aws-Request-Id']}/response",
            forward(payload))


threading.Thread(target=register, daemon=True).start()
serve()
