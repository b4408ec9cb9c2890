"""IronWorker's API on one node, with the requests that its clients are known to send."""
import base64
import datetime
import itertools
import json
import os
import signal
import subprocess

import pytest

import faults
from conftest import IMAGE, Node, wait_until
from faults import PAUSE
from iron_api import CALL, NEVER, PROJECT, Iron, form
from test_auth import Keys, bearer

numbers = itertools.count(100)


@pytest.fixture(scope="module")
def server(nothing_left, image_tar):
    node = Node(iron__network="none", node__labels="cluster=big")
    node.keys = Keys(node.dir / "tokens")
    for scope in ("read", "call", "submit", "apply", "admin"):
        node.keys.add(scope, scope)
    node.keys.add("staging", "read,submit,apply", "--prefix", "lab", "--no-tenant")
    node.settings["auth.tokens_file"] = node.keys.path
    node.admin = {"AGENT_TOKEN": node.keys.text["admin"]}
    try:
        node.start().cli("push", image_tar, env=node.admin)
        yield node
    finally:
        node.close()


@pytest.fixture
def iron(server):
    """A project of this test's own."""
    return Iron(server, server.keys.text["admin"], f"{next(numbers):024}")


def v1(iron, path, method="GET", body=None):
    return iron.node.http(method, f"/v1/{path}", body, bearer(iron.token))


def moment(text):
    return datetime.datetime.fromisoformat(text)


def test_register_queue_wait_log(iron):
    """As the `iron` command does it: a chunked form, {} with GET, -3 and -1000, nulls."""
    assert iron.ok("GET", "", {}) == {"id": iron.project, "name": "admin"}
    body, kind = form({
        "name": "user/hello", "runtime": "", "file_name": "", "stack": "", "image": IMAGE,
        "default_priority": -1000, "retries": 2, "retries_delay": 5, "max_concurrency": 4,
        "config": '{"db":\n"north"}', "env_vars": {"LEVEL": "info", "GONE": None}, "host": "x",
        "command": "cat $PAYLOAD_FILE $CONFIG_FILE; touch ${TASK_DIR}a; echo $LEVEL $TASK_ID >&2"})
    made = iron.ok("POST", "codes", iter([body[:7], body[7:]]), {"Content-Type": kind})
    assert made["msg"] == "Upload successful."
    code = iron.ok("GET", f"codes/{made['id']}")
    assert iron.ok("GET", "codes", {}) == {"codes": [code]}
    assert {k: code[k] for k in ("name", "rev", "retries", "retries_delay", "env_vars")} == \
        {"name": "user/hello", "rev": 1, "retries": 2, "retries_delay": 5,
         "env_vars": {"LEVEL": "info"}} and "default_priority" not in code
    assert v1(iron, "jobs/user-hello-076503ac").json()["concurrency"] == 4

    task = iron.queue("user/hello", "ä", priority=-3, timeout=0, delay=0, cluster="", label=None,
                      sync=True)
    done = iron.wait(task)
    assert [done[k] for k in ("status", "payload", "code_id", "code_rev", "timeout", "cluster")] \
        == ["complete", "ä", code["id"], "1", 3600, "default"]
    assert done["code_history_id"] == code["latest_history_id"]
    assert iron.log(task, "outlog") == 'ä{"db":\n"north"}'
    assert f"info {task}\n" in iron.log(task) and "north" in iron.log(task)
    assert [t["id"] for t in iron.tasks("code_name=user%2Fhello")] == [task]
    run = v1(iron, f"runs/{task}").json()
    assert [r["id"] for r in v1(iron, f"runs?id={task}").json()["runs"]] == [run["id"]]
    assert iron.task(run["id"])["id"] == task
    assert b"north" in iron.node.cli("output", task, env=iron.node.admin).stdout

    assert iron.ok("DELETE", f"codes/{code['id']}", "{}",
                   {"Content-Type": "application/x-www-form-urlencoded"}) == {"msg": "Deleted"}
    iron.refused(404, "not found", "GET", f"codes/{code['id']}")
    assert iron.register("user/hello") != code["id"]


@pytest.mark.parametrize("boundary, kind, head", [
    ("X", "multipart/form-data; boundary=X; charset=US-ASCII",
     "Content-Type: text/plain; charset=UTF-8\r\nContent-Transfer-Encoding: 8bit\r\n"),
    ("----------ThIs_Is_tHe_bouNdaRY_$", "multipart/form-data; boundary={}", ""),
    ("a b;c", 'Multipart/Form-Data; charset=x; boundary="{}"', "")])
def test_forms(iron, boundary, kind, head):
    body, _ = form({"name": f"form{iron.project}", "image": IMAGE}, None, boundary, head)
    assert iron.ok("POST", "codes", body, {"Content-Type": kind.format(boundary)})["id"]
    iron.refused(400, "ends before", "POST", "codes", body[:-4],
                 {"Content-Type": kind.format(boundary)})


def test_uploads(iron):
    made = iron.ok("POST", "codes", {"image": "no/such:3"})  # the gem sends JSON
    assert "image 'no/such:3'" in made["msg"] and "registry.upstreams" in made["msg"]
    assert iron.ok("GET", f"codes/{made['id']}")["name"] == "no/such"
    iron.refused(400, "no/such:3", "POST", "tasks", {"tasks": [{"code_name": "no/such"}]})
    iron.refused(404, "no zip", "GET", f"codes/{made['id']}/download")
    for data, words in (({}, "name"), ({"name": "x" * 256, "image": IMAGE}, "255"),
                        ({"name": "x", "image": IMAGE, "retries": "many"}, "retries"),
                        ({"name": "x", "image": IMAGE, "command": "echo 'a"}, "quote")):
        iron.refused(400, words, "POST", "codes", data)
    other = Iron(iron.node, iron.token, "another")
    other.refused(400, "prefix", "POST", "codes", {"image": "no/such:3"})

    code = iron.register("kept", """printf '[%s]' 'a  b' "c\\"d" e\\ f ''""")
    assert iron.run("kept") == '[a  b][c"d][e f][]'
    larger = {**v1(iron, "jobs/kept").json(), "memory": 1 << 26}
    assert v1(iron, "jobs/kept", "PUT", larger).status == 200
    assert iron.register("kept", "true") == iron.register("kept", "true") == code
    assert v1(iron, "jobs/kept").json()["memory"] == 1 << 26
    revisions = iron.ok("GET", f"codes/{code}/revisions?per_page=2")["revisions"]
    assert [(r["rev"], r["code_id"]) for r in revisions] == [(3, code), (2, code)]


def test_tokens_and_errors(iron):
    text = iron.node.keys.text
    iron.register("errors")
    nobody = Iron(iron.node, None, iron.project)
    nobody.refused(401, "IRON_TOKEN", "GET", "codes")
    nobody.refused(401, "not a token", "GET", "codes?oauth=abc")
    nobody.refused(403, "other web pages", "GET", "codes", None, {"Origin": "http://elsewhere"})
    for name in "oauth", "jwt":
        nobody.ok("GET", f"codes?{name}={text['read']}&unknown=1")
    for scheme in "JWT", "Bearer":
        nobody.ok("GET", "codes?oauth=abc", None, {"Authorization": f"{scheme} {text['read']}"})
    # Rights in place of a token count only inside the node.
    named = iron.node.http("GET", "/v1/jobs", None, {"Authorization": "Inner admin me"})
    assert named.status == 401

    hook = nobody.ok("POST", f"tasks/webhook?code_name=errors&oauth={text['submit']}&priority=2"
                     "&timeout=9&cluster=big", b"a=\xff", {"Content-Type": "text/x"})
    assert hook["msg"] == "Queued up."
    done = iron.wait(hook["id"])
    assert [done[k] for k in ("payload", "priority", "timeout", "cluster")] == \
        ["a=\ufffd", 2, 9, "big"]
    assert "agt_" not in iron.node.log()
    reader = Iron(iron.node, text["read"], iron.project)
    assert reader.task(hook["id"])["payload"] == ""
    one = {"code_name": "errors"}
    reader.refused(403, "submit", "POST", "tasks", {"tasks": [one]})
    Iron(iron.node, text["submit"], iron.project).refused(403, "apply", "POST", "codes", {})

    iron.refused(406, "application/json", "POST", "tasks", json.dumps({"tasks": [one]}))
    iron.refused(405, "GET, POST", "DELETE", "tasks")
    iron.refused(404, "Task not found", "GET", "tasks/" + "z" * 24)
    iron.refused(404, "IronMQ", "GET", f"/3/projects/{PROJECT}/queues")
    iron.refused(501, "cluster=NAME", "POST", "/2/clusters", {})
    iron.refused(400, "JSON", "POST", "tasks", "{", {"Content-Type": "application/json"})
    for status, bad, words in ((404, {"code_name": "none"}, "'none'"), (400, {}, "code_name"),
                               (400, {**one, "delay": 604801}, "delay"),
                               (400, {**one, "cluster": "small"}, "cluster: 'small'"),
                               (400, {**one, "label": "x" * 64}, "label"),
                               (400, {**one, "payload": "x" * (1 << 20) + "x"}, "payload")):
        iron.refused(status, words, "POST", "tasks", {"tasks": [one, bad]})
    assert len(iron.tasks("code_name=errors")) == 1


def test_a_prefix_is_a_project(iron):
    staging = Iron(iron.node, iron.node.keys.text["staging"], iron.project)
    codes = [p.register("report", f"echo {p is staging}") for p in (iron, staging)]
    assert (iron.run("report"), staging.run("report")) == ("False\n", "True\n")
    assert [c["name"] for c in staging.ok("GET", "codes")["codes"]] == ["report"]
    assert [c["name"] for c in iron.ok("GET", "codes")["codes"]] == ["labreport", "report"]
    assert [t["code_id"] for t in staging.tasks()] == codes[1:]
    assert {"id": iron.project, "name": "staging"} in staging.ok("GET", "/2/projects")["projects"]
    # Its tasks would see what the token does not.
    wider = {"image": IMAGE, "iron": {"project": iron.project}}
    assert v1(staging, "jobs/labwide", "PUT", wider).status == 403


def test_states_lists_and_cancel(iron):
    code = iron.register("states", "eval $(cat)")
    failed, late = iron.queue("states", "exit 3"), iron.queue("states", PAUSE, timeout=0.5)
    assert (iron.wait(failed)["msg"], iron.wait(late)["status"]) == ("exit code 3", "timeout")
    running = iron.queue("states", f"echo begun; {PAUSE}")
    iron.wait(running, ["running"])
    wait_until("its log has begun", lambda: iron.log(running) == "begun\n")
    assert iron.ok("POST", f"tasks/{running}/progress", {"percent": 7, "msg": "hi"}) == \
        {"msg": "Progress set"}
    waiting = [t["id"] for t in iron.ok("POST", "tasks", {"tasks": [
        {"code_name": "states", "delay": 3600, "label": f"l{i % 2}"} for i in range(4)]})["tasks"]]
    assert [iron.task(waiting[0])[k] for k in ("status", "delay", "start_time", "end_time")] == \
        ["queued", 3600, NEVER, NEVER]
    iron.refused(404, "Log not found", "GET", f"tasks/{waiting[0]}/log")

    def counted():
        return {k: n for k, n in iron.ok("GET", f"codes/{code}/stats").items() if n}
    wait_until("the store has heard of the start",
               lambda: counted() == {"queued": 4, "running": 1, "error": 1, "timeout": 1})

    def found(query):
        return [t["id"] for t in iron.tasks(f"code_name=states&{query}")][::-1]
    assert found("") == found("per_page=999&cluster=default") == [failed, late, running, *waiting]
    assert found("per_page=3&page=1") == [late, running, waiting[0]]
    assert found("error=1&timeout=%01&queued=0") == [failed, late]
    assert found("queued=1&label=l1") == waiting[1::2]
    assert found("killed=1") == found("to_time=1000") == found("from_time=4000000000") == []

    for task, body in ((running, None), (failed, iter([])), (waiting[0], {})):
        assert iron.ok("POST", f"tasks/{task}/cancel", body) == {"msg": "Cancelled"}
    assert [iron.task(running)[k] for k in ("status", "percent", "msg")] == ["cancelled", 7, "hi"]
    assert iron.ok("POST", f"codes/{code}/cancel_all") == {"msg": "Cancelled"}
    wait_until("all are cancelled", lambda: found("cancelled=1") == [running, *waiting])

    iron.register("states", "true")
    again = iron.ok("POST", f"tasks/{failed}/retry", {"delay": None})["tasks"][0]["id"]
    assert again != failed and iron.wait(again)["msg"] == "exit code 3"
    later = iron.task(iron.ok("POST", f"tasks/{failed}/retry", {"delay": 600})["tasks"][0]["id"])
    assert [later[k] for k in ("status", "delay", "code_rev")] == ["queued", 600, "1"]


def test_pause(iron):
    code = iron.register("held")
    assert [iron.ok("POST", f"codes/{code}/pause_task_queue")["msg"] for _ in "12"] == \
        ["Paused", "Already paused"]
    task, schedule = iron.queue("held"), iron.schedule("held")
    iron.register("free")
    iron.schedule("free")
    wait_until("a later schedule has fired", lambda: iron.tasks("code_name=free&complete=1"))
    assert [(t["id"], t["status"]) for t in iron.tasks("code_name=held")] == [(task, "queued")]
    assert [iron.ok("POST", f"codes/{code}/resume_task_queue")["msg"] for _ in "12"] == \
        ["Resumed", "Already resumed"]
    wait_until("both have run", lambda: len(iron.tasks("code_name=held&complete=1")) == 2)
    assert iron.ok("GET", f"schedules/{schedule}")["run_count"] == 1


def test_a_full_queue_takes_nothing_twice(node_with_image):
    iron = Iron(node_with_image(store__max_queued=4, iron__network="none"))
    iron.register("full")
    tasks = {"tasks": [{"code_name": "full", "delay": 3600}] * 9}
    some = iron.http("POST", "tasks", tasks)
    assert some.status == 409 and "of 9 tasks are queued" in some.json()["msg"]
    assert iron.http("POST", "tasks", tasks).status == 503
    assert [t["id"] for t in iron.tasks()][::-1] == [t["id"] for t in some.json()["tasks"]]


def test_schedules(iron):
    code = iron.register("timed")

    def read(schedule):
        return iron.ok("GET", f"schedules/{schedule}")

    def fired(schedule):
        wait_until("it has fired", lambda: read(schedule)["run_count"] == 1)
        task, = (t for t in iron.tasks("code_name=timed") if t["schedule_id"] == schedule)
        return iron.wait(task["id"])
    soon = datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=1)
    hourly = iron.schedule("timed", "each", run_every=3600, run_times=0, priority=1, label="hourly",
                           start_at=f"{soon:%Y-%m-%dT%H:%M:%S.%f}76Z", end_at=NEVER)
    once = iron.schedule("timed", "once", start_at="2020-01-01T00:00:00", run_times=None)
    far = iron.schedule("timed", run_every=946080000, start_at="2155-01-01T00:00:00+02:00",
                        end_at="2262-04-11T23:47:16.854775807Z")
    assert iron.log(fired(once)["id"]) == "once"
    assert [read(once)[k] for k in ("status", "msg", "next_start")] == \
        ["complete", "Ran max times.", NEVER]
    task = fired(hourly)
    assert moment(task["start_time"]) >= soon and (task["priority"], task["label"]) == (1, "hourly")
    assert moment(read(hourly)["next_start"]) - moment(read(hourly)["start_at"]) == \
        datetime.timedelta(hours=1)
    assert [read(far)[k] for k in ("status", "next_start", "last_run_time", "end_at")] == \
        ["scheduled", "2154-12-31T22:00:00.000Z", NEVER, NEVER]
    assert iron.ok("GET", f"codes/{code}")["rev"] == 1

    now = {"start_at": "2020-01-01T00:00:00Z", "payload": "new"}
    assert iron.ok("PUT", f"schedules/{far}", now) == {"msg": "Updated"}
    assert fired(far)["payload"] == "new"
    assert iron.ok("POST", f"schedules/{hourly}/cancel") == {"msg": "Cancelled"}
    for bad, words in (({"run_every": 59}, "60"), ({"start_at": "soon"}, "start_at")):
        iron.refused(400, words, "POST", "schedules",
                     {"schedules": [{"code_name": "timed"}, {"code_name": "timed", **bad}]})
    before = iron.ok("GET", "schedules")["schedules"]
    assert {s["id"]: s["status"] for s in before} == \
        {far: "scheduled", once: "complete", hourly: "cancelled"}
    iron.node.stop()
    iron.node.start()
    assert iron.ok("GET", "schedules")["schedules"] == before
    iron.ok("DELETE", f"codes/{code}")
    orphan = iron.ok("GET", f"schedules/{far}")
    assert [orphan[k] for k in ("status", "code_name", "next_start")] == \
        ["cancelled", "timed", NEVER]
    assert iron.ok("POST", f"schedules/{far}/cancel") == {"msg": "Cancelled"}
    Iron(iron.node, iron.token, "other").refused(404, "not found", "GET", f"schedules/{far}")
    iron.register("timed")
    assert iron.ok("GET", "schedules") == {"schedules": []}
    assert iron.ok("GET", f"schedules/{far}")["status"] == "cancelled"


def test_progress_is_kept_in_every_state(iron):
    def report(percent):
        answer = iron.ok("POST", f"tasks/{task}/progress", {"percent": percent, "msg": "m" * 200})
        assert answer == {"msg": "Progress set"}

    def shown():
        return [iron.task(task)[k] for k in ("status", "percent", "msg")]
    code = iron.register("reported", "true")
    iron.ok("POST", f"codes/{code}/pause_task_queue")
    task = iron.queue("reported")
    report(25)
    assert shown() == ["queued", 25, "m" * 200]
    iron.node.stop()
    iron.node.start()
    assert shown() == ["queued", 25, "m" * 200]
    iron.ok("POST", f"codes/{code}/resume_task_queue")
    iron.wait(task)
    assert shown() == ["complete", 25, "m" * 200]
    report(60)
    assert shown() == ["complete", 60, "m" * 200]


def test_the_scope_call_only_queues_and_is_audited(iron):
    iron.register("called")
    app = Iron(iron.node, iron.node.keys.text["call"], iron.project)
    task = app.queue("called", "x")
    hooked = app.ok("POST", "tasks/webhook?code_name=called", b"y")["id"]
    assert [iron.wait(t)["status"] for t in (task, hooked)] == ["complete"] * 2
    app.refused(403, "scope submit", "POST", f"tasks/{task}/retry", {})
    app.refused(403, "scope read", "GET", f"tasks/{task}")
    assert [(r["path"].rpartition("/")[2], r["status"]) for r in v1(
        iron, "audit?token=call").json()["records"]] == [
            (task, 403), ("retry", 403), ("webhook", 200), ("tasks", 200)]


def test_the_schedules_of_a_prefix_have_a_bound(iron):
    staging = Iron(iron.node, iron.node.keys.text["staging"], iron.project)
    staging.register("many")
    large = {"code_name": "many", "payload": "x" * 65536, "delay": 3600}
    for _ in range(7):  # half of 32 MiB
        staging.ok("POST", "schedules", {"schedules": [large] * 35})
    staging.refused(403, "its share", "POST", "schedules", {"schedules": [large] * 35})
    assert len(staging.ok("GET", "schedules?per_page=100&page=2")["schedules"]) == 45
    staging.ok("DELETE", "codes/" + staging.ok("GET", "codes")["codes"][0]["id"])


def test_a_task_calls_back(iron):
    """Without any network; also when the node was started anew under it."""
    other = Iron(iron.node, iron.token, "other")
    other.register("foreign")
    foreign = other.queue("foreign")
    assert v1(iron, "jobs/plain", "PUT", {"image": IMAGE}).status == 201
    iron.register("child")
    iron.register("parent", CALL + f"""echo $IRON_TOKEN
        api tasks/$TASK_ID/progress '{{"percent": 40, "msg": "half"}}' >&2
        {PAUSE}
        api tasks '{{"tasks": [{{"code_name": "child", "payload": "from inside"}}]}}' >&2
        no() {{ api "$@" 2>&1 | grep -o ' 4[0-9][0-9]'; }}
        no tasks '{{"tasks": [{{"code_name": "foreign"}}]}}'
        no tasks '{{"tasks": [{{"code_name": "plain"}}]}}'
        no tasks/{foreign}
        no schedules '{{}}'
        no codes '{{}}'
        no ../../../v1/jobs
        IRON_PROJECT_ID=other no codes
        IRON_TOKEN={iron.token} no codes""")
    task = iron.queue("parent")
    wait_until("it has said how far it is", lambda: iron.task(task)["percent"] == 40)
    token = wait_until("it has shown its token", lambda: iron.log(task, "outlog").strip())
    Iron(iron.node, token, iron.project).refused(401, "not known here", "GET", "codes")
    iron.node.process.send_signal(signal.SIGQUIT)
    iron.node.process.wait(20)
    iron.node.start()
    faults.go_on([iron.node])
    iron.wait(task)
    assert iron.log(task, "outlog").split()[1:] == "404 404 404 403 403 404 403 401".split()
    child, = iron.tasks("code_name=child")
    assert iron.wait(child["id"])["payload"] == "from inside"
    assert v1(iron, f"runs/{child['id']}").json()["cause"]["job"] == "parent"
    assert v1(iron, "jobs/plain", "DELETE").status == 204


def test_who_gets_no_socket(node_with_image):
    script = "echo ${IRON_PORT:-none}; grep -c ' 0A ' /proc/net/tcp || true"
    iron = Iron(node_with_image(iron__network="none", node__slots=1))
    iron.register("with", script)
    iron.register("own", script, env_vars={"IRON_HOST": "127.0.0.1"})
    assert [iron.run(name).split() for name in ("with", "own", "with")] == \
        [["61002", "1"], ["none", "0"], ["61002", "1"]]
    iron.node.stop()
    del iron.node.settings["iron.network"]
    iron.node.settings.update({"iron.task_socket": "no", "sandbox.allow_nat": "no"})
    iron.node.start()
    assert iron.run("with").split() == ["none", "0"]
    iron.refused(400, "iron.network", "POST", "codes", {"image": IMAGE})


def test_a_job_that_was_applied_is_a_code(iron):
    document = {"image": IMAGE, "command": ["sh", "-c", "echo $TASK_ID"]}
    assert v1(iron, "jobs/applied", "PUT", document).status == 201
    task = Iron(iron.node, iron.node.keys.text["submit"]).queue("applied")
    assert iron.wait(task)["code_name"] == "applied" and iron.log(task) == task + "\n"
    assert v1(iron, "jobs/applied", "DELETE").status == 204


def test_clusters(iron):
    assert [c["name"] for c in iron.ok("GET", "/2/clusters")["clusters"]] == ["default", "big"]
    big = iron.ok("GET", "/2/clusters/big/stats")["cluster"]
    assert big["runners_total"] == big["instances"][0]["runners_total"] > 0
    iron.refused(404, "cluster=small", "GET", "/2/clusters/small")


def test_iron_env(server):
    said = server.cli("iron", "env", env=server.admin).stdout.decode()
    names = subprocess.run(["sh", "-c", said + "env"], env={"PATH": os.environ["PATH"]},
                           capture_output=True, text=True, check=True).stdout.splitlines()
    token = server.admin["AGENT_TOKEN"]
    assert {x for x in names if x.startswith("IRON_")} == {
        "IRON_HOST=127.0.0.1", f"IRON_PORT={server.port}", "IRON_SCHEME=http", "IRON_PROTOCOL=http",
        f"IRON_TOKEN={token}", f"IRON_PROJECT_ID={PROJECT}"}
    file = server.cli("iron", "env", "--json", "--project", "a" * 24, env=server.admin).stdout
    assert json.loads(file) == {"token": token, "project_id": "a" * 24, "host": "127.0.0.1",
                                "port": server.port, "scheme": "http", "protocol": "http"}
    assert server.cli("iron", "env", "--project", "short", check=False).returncode == 2


def login(address):
    said = {"email": "", "username": "me", "password": "se:cret", "serveraddress": address}
    return {"auth": base64.b64encode(json.dumps(said).encode()).decode()}


def test_credentials(iron):
    for address in "", "https://localhost/v2/", "localhost:5000":
        assert "registry.upstreams" in iron.ok("POST", "credentials", login(address))["msg"]
    assert {"registry-docker.io", "registry-localhost", "registry-localhost_5000"} <= \
        {s["name"] for s in v1(iron, "secrets").json()["secrets"]}
    iron.refused(400, "base64", "POST", "credentials", {"auth": "?"})
