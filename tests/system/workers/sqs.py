"""A handler as AWS's examples have it: with a client at its top. It sends no request."""
import http.client
import json
import os

import boto3

sqs = boto3.client("sqs")

api = http.client.HTTPConnection(os.environ["AWS_LAMBDA_RUNTIME_API"])
PATH = "/2018-06-01/runtime/invocation/"
while True:
    api.request("GET", PATH + "next")
    r = api.getresponse()
    r.read()
    answer = {"region": sqs.meta.region_name,
              "arn": r.headers["Lambda-Runtime-Invoked-Function-Arn"]}
    api.request("POST", f"{PATH}{r.headers['Lambda-Runtime-Aws-Request-Id']}/response",
                json.dumps(answer))
    api.getresponse().read()
