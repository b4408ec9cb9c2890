"""The benchmark's handler as a plain program: the payload is stdin, and the answer stdout."""
import json
import sys

json.dump({"sum": sum(json.load(sys.stdin)["v"])}, sys.stdout)
