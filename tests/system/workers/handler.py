"""A worker that speaks the Runtime API by hand, so that it can also speak it wrongly. It follows
orders.py, and these orders:

    before, after    it makes these calls around its answer; each is [method, path, headers, body],
                     where ID and FENCE stand for this invocation, OLD_ID and OLD_FENCE for the last
    silent           it asks for the next payload without an answer
    cause            its error has a header of so many bytes that repeats the cause
    stream           it streams these pieces; null among them is a pause; then come `trailers`,
                     or it leaves with `break_off`
    crowd            it holds so many more connections during the calls of `before`

An answer's `calls` has status and errorType of all such calls since the last answer, and `posted`
the status that the last answer got."""
import http.client
import json
import os
import socket
import sys
import time

import orders

ADDRESS = os.environ["AWS_LAMBDA_RUNTIME_API"]
BASE = "/2018-06-01/runtime/"
FENCE = "Lambda-Runtime-Invocation-Id"
api = http.client.HTTPConnection(ADDRESS)


def ask(method, path, body=None, headers=None):
    """It asks again when the connection breaks: the agent may have been started anew."""
    for _ in range(100):
        try:
            api.request(method, BASE + path, body, headers or {})
            r = api.getresponse()
            return r, r.read()
        except (OSError, http.client.HTTPException):
            api.close()
            time.sleep(0.05)
    sys.exit("the Runtime API does not answer")


def call(words, names):
    text = json.dumps(words)
    for name, value in names.items():
        text = text.replace(name, value)
    method, path, headers, body = json.loads(text)
    own = http.client.HTTPConnection(ADDRESS)
    try:
        own.request(method, path if path.startswith("/") else BASE + path, body, headers)
        r = own.getresponse()
        return [r.status, orders.parse(r.read()).get("errorType")]
    except (OSError, http.client.HTTPException):
        return [0, None]
    finally:
        own.close()


def stream(path, told):
    api.putrequest("POST", BASE + path)
    api.putheader("Lambda-Runtime-Function-Response-Mode", "streaming")
    api.putheader("Transfer-Encoding", "chunked")
    api.endheaders()
    for piece in told["stream"]:
        if piece is None:
            orders.pause()
        else:
            api.send(f"{len(piece):x}\r\n{piece}\r\n".encode())
    if "break_off" in told:
        os._exit(told["break_off"])
    trailers = "".join(f"{k}: {v}\r\n" for k, v in told.get("trailers", {}).items())
    api.send(f"0\r\n{trailers}\r\n".encode())
    r = api.getresponse()
    r.read()
    return r.status


def serve():
    calls, posted, old = [], None, {}
    while True:
        r, payload = ask("GET", "invocation/next")
        told = orders.parse(payload)
        request, fence = r.headers["Lambda-Runtime-Aws-Request-Id"], r.headers.get(FENCE, "")
        names = {**old, "ID": request, "FENCE": fence}
        old = {"OLD_ID": request, "OLD_FENCE": fence}
        path, headers = f"invocation/{request}/", {FENCE: fence}
        more = [socket.create_connection((api.host, api.port)) for _ in range(told.get("crowd", 0))]
        calls += [call(words, names) for words in told.get("before", [])]
        for s in more:
            s.close()
        if told.get("silent"):
            continue
        if "stream" in told:
            posted = stream(path + "response", told)
            continue
        try:
            body = orders.answer(payload, calls=calls, posted=posted, id=request,
                                 headers={k.lower(): v for k, v in r.headers.items()})
            path += "response"
        except orders.Failure as e:
            body = e.document()
            path += "error"
            headers["Lambda-Runtime-Function-XRay-Error-Cause"] = "c" * told.get("cause", 1)
        posted = ask("POST", path, body, headers)[0].status
        calls = [call(words, names) for words in told.get("after", [])]


try:
    orders.start()
except orders.Failure as failure:
    ask("POST", "init/error", failure.document())
    sys.exit(1)
serve()
