"""The further jobs of `make demo-dashboard`: schedules, a web hook, a batch, a worker and two jobs
that fail."""
from local_cluster import call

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


def start_jobs(cluster):
    for name, (script, fields) in MORE.items():
        cluster.put_job(name, script, **fields)
    for name in ("report", "invoices", "invoices", "echo"):
        cluster.command("submit", name)
    status, body = call(cluster.nodes[0][1], "POST", "/v1/jobs/thumbnails/batches", {"count": 30})
    assert status == 202, body
