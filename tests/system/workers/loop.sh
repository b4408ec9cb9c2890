#!/bin/sh
# A worker in the manner of AWS's tutorial: it calls curl twice for each payload, and answers with
# the payload. curl announces a large answer by "Expect: 100-continue".
set -eu
api="http://$AWS_LAMBDA_RUNTIME_API/2018-06-01/runtime/invocation"
while :; do
    curl -sS -D /tmp/headers -o /tmp/payload "$api/next"
    id=$(grep -Fi Lambda-Runtime-Aws-Request-Id /tmp/headers | tr -d '[:space:]' | cut -d: -f2)
    curl -sS -o /dev/null --data-binary @/tmp/payload "$api/$id/response"
done
