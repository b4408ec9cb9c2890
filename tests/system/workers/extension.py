#!/usr/bin/python3
"""An extension that wants all events. It adds what it is told to /tmp/told, one JSON a line, and
prints SHUTDOWN after a moment of flushing. EXTENSION in the environment has its orders:

    slow         it takes so many seconds before it registers, and after each INVOKE
    name         it registers under this name
    init_error   it posts this error type instead of asking for events
    exit         it exits with this code: at once, or with `on_invoke` at the first payload
    telemetry    it subscribes, and after its first event waits for telemetry, as OpenTelemetry's"""
import http.client
import json
import os
import socket
import sys
import time

orders = json.loads(os.environ.get("EXTENSION", "{}"))
api = http.client.HTTPConnection(os.environ["AWS_LAMBDA_RUNTIME_API"])
BASE = "/2020-01-01/extension/"


def ask(*request):
    """It asks again when the connection breaks: the agent may have been started anew."""
    while True:
        try:
            api.request(*request)
            r = api.getresponse()
            return r, json.loads(r.read())
        except (OSError, http.client.HTTPException):
            api.close()
            time.sleep(0.3)


def note(what):
    with open("/tmp/told", "a", encoding="utf-8") as f:
        print(json.dumps(what), file=f)


if "exit" in orders and "on_invoke" not in orders:
    sys.exit(orders["exit"])
time.sleep(orders.get("slow", 0))
answer, function = ask("POST", BASE + "register", '{"events": ["INVOKE", "SHUTDOWN"]}', {
    "Lambda-Extension-Name": orders.get("name", os.path.basename(sys.argv[0])),
    "Lambda-Extension-Accept-Feature": "accountId"})
own = {"Lambda-Extension-Identifier": answer.headers["Lambda-Extension-Identifier"]}
note(function)
if "init_error" in orders:
    ask("POST", BASE + "init/error", '{"errorMessage": "no key"}',
        {**own, "Lambda-Extension-Function-Error-Type": orders["init_error"]})
    sys.exit(1)
if "telemetry" in orders:
    listener = socket.create_server(("127.0.0.1", 4323))
    note([ask("PUT", path, "{}", own)[0].status
          for path in ("/2020-08-15/logs", "/2022-07-01/telemetry")])
while True:
    event = ask("GET", BASE + "event/next", None, own)[1]
    if event["eventType"] == "SHUTDOWN":
        time.sleep(0.1)
        print("SHUTDOWN", event["shutdownReason"], flush=True)
        sys.exit(0)
    if "on_invoke" in orders:
        sys.exit(orders["exit"])
    time.sleep(orders.get("slow", 0))
    note(event)
    if "telemetry" in orders:
        listener.accept()
