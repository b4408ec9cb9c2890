#!/bin/sh
# It starts the Node.js client as AWS's images do: the only argument names the handler.
[ $# -eq 1 ] || exit 142
export _HANDLER="$1"
exec /bin/node /var/runtime/index.mjs
