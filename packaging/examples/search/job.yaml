name: search
code: { from: "python:3.13", install: pip } # the minor version of the caller's Python
worker: lambda
command: [python3, -m, digits.worker]
timeout: 10m # of one call
