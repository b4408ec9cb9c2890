#!/usr/bin/env python3
"""A cluster to look at: the four agents of payoff.py at work, until Ctrl-C.

    sudo make demo-dashboard

Beside the jobs that find their processor there are schedules, a web hook, a batch, a worker and
two jobs that fail. Nothing is left behind.
"""
import argparse
import os
import random
import signal
import time

import payoff
import routing

PAGES = 'for i in $(seq 12); do echo "page $i of 12"; echo "$((i * 8)) page $i of 12" ' \
        '> $AGENT_PROGRESS_FILE; sleep 5; done'
GROWS = 'for i in $(seq 9); do echo "page $i of 31"; head -c 9m /dev/zero > /tmp/$i; sleep 1; done'
SERVES = 'mkdir -p /tmp/cgi-bin; printf "%s" "$CGI" > /tmp/cgi-bin/echo; ' \
         'chmod +x /tmp/cgi-bin/echo; exec httpd -f -p $PORT -h /tmp'
CGI = "#!/bin/sh\nprintf 'Content-Type: text/plain\\r\\n\\r\\n'; cat"
MORE = {
    "report": (PAGES, {"triggers": {"schedules": [{"cron": "*/2 * * * *"}]}}),
    "backup": ("tar -c /bin | sha512sum", {"triggers": {
        "schedules": [{"cron": "0 3 * * *", "time_zone": "Europe/Berlin"}],
        "hooks": [{"name": "upload", "verify": "none"}], "after": [{"job": "report"}]}}),
    "invoices": (GROWS, {"memory": "48MiB", "disk": "256MiB",
                         "retries": {"max": 1, "delay": "2s"}}),
    "thumbnails": ('[ $((AGENT_INDEX % 9)) != 4 ] || { echo "not a JPEG file" >&2; exit 2; }', {}),
    "echo": (SERVES, {"env": {"CGI": CGI}, "worker": {"speaks": "http", "path": "/cgi-bin/echo"}}),
}


def post(port, path, body=b"", method="POST"):
    status, answer = routing.call(port, method, path, body)
    assert status in (200, 201, 202), answer


def work(cluster, gap):
    port = cluster.nodes[0][1]
    for name, (script, fields) in MORE.items():
        post(port, f"/v1/jobs/{name}", {"image": routing.IMAGE,
                                        "command": ["/bin/sh", "-c", script], **fields}, "PUT")
    for name in ("report", "invoices", "invoices", "echo"):
        post(port, f"/v1/jobs/{name}/runs")
    post(port, "/v1/jobs/thumbnails/batches", {"count": 30})
    print(f"The dashboard is at http://127.0.0.1:{port}/ until Ctrl-C. After two minutes the "
          "cluster knows where its jobs run best.", flush=True)
    while True:
        time.sleep(random.expovariate(1 / gap))
        post(random.choice(cluster.nodes)[1], f"/v1/jobs/{random.choice(list(cluster.jobs))}/runs",
             payoff.PAYLOAD)


def main():
    ap = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    ap.add_argument("--agent", default="build/agent")
    ap.add_argument("--gap", type=float, default=2, help="seconds between runs, on average")
    a = ap.parse_args()
    if os.geteuid() != 0:
        raise SystemExit("demo: needs root, as 'agent serve' does: sudo make demo-dashboard")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    jobs = {job: payoff.calibrate_script(script) for job, script in payoff.SCRIPTS.items()}
    # This demo has no end, and four nodes keep their payloads on one disk.
    cluster = payoff.Cluster(os.path.realpath(a.agent), None, {"store.retention_bytes": "1GiB"},
                             payoff.NODES, jobs)
    try:
        work(cluster, a.gap)
    except KeyboardInterrupt:
        pass
    finally:
        cluster.close()


main()
