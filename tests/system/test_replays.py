"""A waiting request that repeats an idempotency key gets the first response from every node."""
import concurrent.futures
import json

import faults
from conftest import wait_until
from test_triggers import put, runs_of

WAIT = {"Prefer": "wait=10"}
HEADERS = ("Content-Type", "Location", "Set-Cookie", "X-Own", "Cache-Control", "Agent-Run",
           "Content-Security-Policy", "Preference-Applied", "Agent-Reply")
RESULT = {"statusCode": 404, "headers": {"X-Own": "1"}, "cookies": ["a=b"], "body": "no such page"}
# By job: the end of its script, its hook's options, the path, the headers, the status.
CALLS = {
    "url": (f"echo '{json.dumps(RESULT)}'", {"format": "function_url"}, "hooks/url/in", {}, 404),
    "empty": ("echo '{\"statusCode\": 204}'", {"format": "function_url"}, "hooks/empty/in", {},
              204),
    "reply": ("echo said", {"reply": "output"}, "hooks/reply/in", {}, 200),
    "large": ("seq 300000", {"reply": "output"}, "jobs/large/runs",
              {**WAIT, "Accept": "image/svg+xml"}, 200),
    "record": ("true", {"reply": "output"}, "jobs/record/runs", WAIT, 200),
    "batch": ("true", {"reply": "output"}, "jobs/batch/batches",
              {**WAIT, "Content-Type": "text/plain"}, 200),
}


def call(node, job):
    _, _, path, headers, _ = CALLS[job]
    r = node.http("POST", f"/v1/{path}", b"x", headers={"Idempotency-Key": job, **headers})
    return (r.status, [r.headers.get(name) for name in HEADERS],
            r.json().get("state") if job in ("record", "batch") else r.body)


def test_every_node_gives_the_first_response(make_cluster):
    owner, _, _ = cluster = make_cluster()
    differing = []
    for job, (script, options, _, _, status) in CALLS.items():
        put(owner, job, f"{faults.PAUSE}; {script}", require=["node.name=alpha"],
            triggers={"hooks": [{"name": "in", "verify": "none"}]},
            trigger_options={"hook/in": {**options, "wait": "10s"}})
        cluster.knows(job)
        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            first = pool.submit(call, owner, job)
            wait_until("the run has begun", lambda: faults.pausing([owner]))
            early = [pool.submit(call, node, job) for node in cluster]
            assert all(runs_of(node, job) for node in cluster)
            faults.go_on([owner], 1)
        assert first.result()[0] == status
        replays = [f.result() for f in early] + [call(node, job) for node in cluster]
        differing += [(job, i, r[0]) for i, r in enumerate(replays) if r != first.result()]
    assert not differing, str(differing)
