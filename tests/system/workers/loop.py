"""The whole of a worker without a client library."""
import http.client, json, os
api = http.client.HTTPConnection(os.environ["AWS_LAMBDA_RUNTIME_API"])
path = "/2018-06-01/runtime/invocation/"
while True:
    api.request("GET", path + "next")
    r = api.getresponse()
    answer = json.dumps({"sum": sum(json.loads(r.read())["v"])})
    api.request("POST", path + r.headers["Lambda-Runtime-Aws-Request-Id"] + "/response", answer)
    api.getresponse().read()
