"""IronWorker's API on three nodes with certificates and tokens."""
import json
import os
import pathlib
import signal
import socket
import struct
import subprocess
import time

import pytest

import patience
from conftest import IMAGE, wait_until
from iron_api import CALL, PROJECT, Iron, zip_of
from test_auth import bearer
from test_closed_cluster import NAMES, Closed


def whole(c):
    def sees_all(name):
        nodes = json.loads(c.ask(name, "/v1/nodes", token=c.admin)[1])["nodes"]
        return sorted(n["name"] for n in nodes if n["state"] == "alive") == list(NAMES)
    wait_until("every node knows every other one", lambda: all(map(sees_all, NAMES)), 30, 0.2)


@pytest.fixture(scope="module")
def three(nothing_left, tmp_path_factory, image_tar):
    c = Closed(tmp_path_factory.mktemp("iron"), iron__network="none",
               each={"gamma": {"node__labels": "cluster=far"}})
    try:
        whole(c)
        c.cli("alpha", "push", image_tar)
        yield c
    finally:
        c.close()


def clients(c, project=PROJECT, token=None):
    return [Iron(c.nodes[name], token or c.admin, project, c.authority.context()) for name in NAMES]


def ready(irons, code):
    """Every node knows the code and its image, and the node of the cluster "far"."""
    for iron in irons:
        def v1(path):
            return iron.node.http("GET", f"/v1/{path}", None, bearer(iron.token), tls=iron.tls)
        iron.knows(code)
        name = iron.ok("GET", f"codes/{code}")["name"]
        wait_until("it lacks nothing", lambda: v1(f"jobs/{name}/lacks").json().get("lacks") == [])
        wait_until("the far node is known", lambda: b'"cluster":"far"' in v1("status").body)


def test_npms_client(three, node_modules, tmp_path):
    irons = clients(three)
    code = irons[0].register("echo", "eval $(cat $PAYLOAD_FILE)")
    ready(irons, code)
    exports = three.cli("alpha", "iron", "env").stdout.decode()
    client = patience.Process(
        ["sh", "-c", exports + 'exec node "$@"', "sh",
         pathlib.Path(__file__).with_name("iron_client.js"), node_modules / "iron_worker", code,
         *(str(iron.node.port) for iron in irons)],
        cwd=tmp_path, env={"PATH": os.environ["PATH"], "HOME": str(tmp_path)},
        stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    try:
        client.wait(120)
    finally:
        client.kill()
        said = client.stdout.read().decode()
        print(said)
    assert client.returncode == 0
    assert said.split()[-5:] == ["codes", "tasks", "schedules", "clusters", "deleted"]


def test_a_task_reaches_what_other_nodes_have(three):
    """Its zip is uploaded where the image is not, and read back at a third node."""
    a, b, _ = irons = clients(three, "far")
    ready(irons, a.register("first"))
    first = a.queue("first", "of alpha")
    a.wait(first)
    files = zip_of({"main.sh": CALL + f"""api tasks/{first}/log; echo
        until api 'tasks?code_name=first' | grep -q {first}; do sleep 0.1; done; echo listed
        api tasks/$TASK_ID/progress '{{"percent": 50, "msg": "far away"}}' >&2"""})
    code = b.upload({"name": "asks", "image": IMAGE, "command": "sh main.sh"}, files).json()["id"]
    ready(irons, code)
    task = b.queue("asks", cluster="far")
    assert a.wait(task)["msg"] == "far away"
    assert a.log(task, "outlog") == "of alpha\nlisted\n"
    assert a.http("GET", f"codes/{code}/download").body == files
    # Only nodes name rights in place of a token.
    assert three.ask("beta", "/v1/jobs", headers={"Authorization": "Inner read me"})[0] == 401


def test_any_node_takes_the_progress_of_a_task_that_does_not_run(three):
    a, b, c = irons = clients(three, "waits")
    ready(irons, a.register("later"))
    task = a.queue("later", delay=3600)
    for state in "queued", "cancelled":
        for percent, iron in enumerate(irons, 10 if state == "queued" else 20):
            answer = iron.ok("POST", f"tasks/{task}/progress", {"percent": percent})
            assert answer == {"msg": "Progress set"}
            assert [b.task(task)[k] for k in ("status", "percent")] == [state, percent]
        c.ok("POST", f"tasks/{task}/cancel")


def test_a_client_hangs_up_while_its_progress_goes_to_another_node(three):
    a, *_ = irons = clients(three, "hangs")
    ready(irons, a.register("long", "sleep 600"))
    task = a.queue("long", cluster="far")
    wait_until("the task runs", lambda: a.ok("GET", f"tasks/{task}")["status"] == "running")
    asked, far = a.node.agent_pid(), three.nodes["gamma"].agent_pid()
    body = '{"percent": 7, "msg": "gone"}'
    os.kill(far, signal.SIGSTOP)
    try:
        with socket.create_connection((a.node.ip, a.node.port)) as plain, \
                a.tls.wrap_socket(plain, server_hostname=a.node.ip) as s:
            s.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            s.sendall(f"POST /2/projects/hangs/tasks/{task}/progress HTTP/1.1\r\nHost: a\r\n"
                      f"Authorization: OAuth {a.token}\r\nContent-Type: application/json\r\n"
                      f"Content-Length: {len(body)}\r\n\r\n{body}".encode())
            time.sleep(0.2)
        time.sleep(0.2)
    finally:
        os.kill(far, signal.SIGCONT)
    assert a.ok("POST", f"tasks/{task}/progress", {"percent": 8}) == {"msg": "Progress set"}
    a.ok("POST", f"tasks/{task}/cancel")
    assert a.wait(task)["status"] == "cancelled" and a.node.agent_pid() == asked


def test_schedules_outlive_a_node(three):
    """Of twelve schedules the dead node would have fired some."""
    a, b, _ = irons = clients(three, "dies")
    ready(irons, a.register("timed", "true"))
    made = a.ok("POST", "schedules", {"schedules": [{"code_name": "timed", "delay": 3600}] * 12})
    ids = sorted(s["id"] for s in made["schedules"])
    wait_until("all know them", lambda: all(len(i.ok("GET", "schedules")["schedules"]) == 12
                                            for i in irons))
    three.nodes["gamma"].kill()
    for schedule in ids:
        b.ok("PUT", f"schedules/{schedule}", {"start_at": "2020-01-01T00:00:00Z"})
    wait_until("each has fired once", lambda: sorted(
        t["schedule_id"] for t in a.tasks("code_name=timed")) == ids, 60, 0.2)
    wait_until("they are complete", lambda: {
        (s["status"], s["run_count"]) for s in a.ok("GET", "schedules")["schedules"]
    } == {("complete", 1)})
