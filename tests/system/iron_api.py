"""What the tests of /2 share: a client that holds every answer against what IronWorker's clients
can read, and the requests that those clients send."""
import http.client
import io
import json
import re
import zipfile

from conftest import IMAGE, wait_until

PROJECT = "000000000000000000000001"
NEVER = "0001-01-01T00:00:00Z"
TIME = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z|" + NEVER)
ID = re.compile(r"[0-9A-Za-z]{24}")
TIMES = """created_at updated_at start_time end_time latest_change start_at next_start last_run_time
    end_at""".split()
IDS = "id code_id code_history_id latest_history_id schedule_id".split()
NUMBERS = """rev duration percent priority timeout delay run_times run_every run_count log_size
    retries retries_delay max_concurrency default_priority""".split()
TEXTS = "msg name code_name code_rev retry_count status label payload config command".split()
TASK = set("""id project_id code_id code_name code_rev code_history_id status msg percent priority
    timeout delay cluster retry_count duration created_at updated_at start_time end_time""".split())
STATUSES = {"queued", "running", "complete", "error", "cancelled", "timeout"}
# For a task's script: `api PATH [BODY]` calls its project, by POST when there is a body.
CALL = """api() { wget -qO- --header "Authorization: OAuth $IRON_TOKEN" \
--header "Content-Type: application/json" ${2:+--post-data "$2"} \
"$IRON_SCHEME://$IRON_HOST:$IRON_PORT/2/projects/$IRON_PROJECT_ID/$1"; }; """


def readable(value):
    """Asserts that no client breaks on this part of an answer."""
    for item in value if isinstance(value, list) else []:
        readable(item)
    for key, v in value.items() if isinstance(value, dict) else []:
        assert v is not None, key
        assert key not in TIMES or TIME.fullmatch(v), (key, v)
        assert key not in IDS or ID.fullmatch(v) or "machines" in value, (key, v)
        assert key not in NUMBERS or type(v) is int, (key, v)
        assert key not in TEXTS or isinstance(v, str), (key, v)
        if key != "env_vars":
            readable(v)
    if isinstance(value, dict) and "code_rev" in value:
        assert TASK <= set(value) and value["status"] in STATUSES, value


def form(data, file=None, boundary="bfa0", part_head=""):
    """(body, Content-Type) of an upload."""
    body = (f'--{boundary}\r\nContent-Disposition: form-data; name="data"\r\n{part_head}\r\n'
            f"{json.dumps(data)}\r\n").encode()
    if file is not None:
        body += (f'--{boundary}\r\nContent-Disposition: form-data; name="file"; '
                 f'filename="/a/whole/path.zip"\r\n{part_head}\r\n').encode() + file + b"\r\n"
    return body + f"--{boundary}--\r\n".encode(), f"multipart/form-data; boundary={boundary}"


class Pipe(io.RawIOBase):
    """Cannot seek, so a zip has its sizes behind its data, as that of the `iron` command has."""

    def __init__(self):
        self.data = b""

    def write(self, data):
        self.data += bytes(data)
        return len(data)


def zip_of(files, streamed=False):
    """files: {name: text, or (text, mode)}."""
    out = Pipe() if streamed else io.BytesIO()
    with zipfile.ZipFile(out, "w") as z:
        for name, content in files.items():
            info = zipfile.ZipInfo(name)
            info.create_system = 3 if isinstance(content, tuple) else 0
            if isinstance(content, tuple):
                content, info.external_attr = content[0], content[1] << 16
            z.writestr(info, content, zipfile.ZIP_DEFLATED if len(content) > 9 else None)
    return out.data if streamed else out.getvalue()


class Iron:
    def __init__(self, node, token="any", project=PROJECT, tls=None):
        self.node, self.token, self.project, self.tls = node, token, project, tls

    def http(self, method, path, body=None, headers=None):
        """A path without a slash at its front is below the project."""
        target = path if path.startswith("/") else f"/2/projects/{self.project}/{path}".rstrip("/")
        headers = {**({"Authorization": f"OAuth {self.token}"} if self.token else {}),
                   "Accept-Encoding": "gzip/deflate", **(headers or {})}
        r = self.node.http(method, target, body, headers, tls=self.tls)
        assert r.status == 200 or r.status >= 400 and r.status != http.client.TOO_MANY_REQUESTS
        assert "Content-Encoding" not in r.headers
        if r.status != 200 or r.headers["Content-Type"] == "application/json":
            assert r.headers["Content-Type"] == "application/json"
            assert r.status == 200 or r.json()["msg"]
            readable(r.json())
        return r

    def ok(self, method, path, body=None, headers=None):
        r = self.http(method, path, body, headers)
        assert r.status == 200, (r.status, r.body)
        return r.json()

    def refused(self, status, words, *request):
        r = self.http(*request)
        assert r.status == status and words in r.json()["msg"], (r.status, r.body)

    def upload(self, data, file=None):
        body, kind = form(data, file)
        return self.http("POST", "codes", body, {"Content-Type": kind})

    def register(self, name, script="cat $PAYLOAD_FILE", **more):
        r = self.upload({"name": name, "image": IMAGE, "command": script, **more})
        assert r.status == 200, r.body
        return r.json()["id"]

    def queue(self, name, payload="", **more):
        task = {"code_name": name, "payload": payload, **more}
        return self.ok("POST", "tasks", {"tasks": [task]})["tasks"][0]["id"]

    def schedule(self, name, payload="{}", **more):
        one = {"code_name": name, "payload": payload, **more}
        return self.ok("POST", "schedules", {"schedules": [one]})["schedules"][0]["id"]

    def task(self, task):
        return self.ok("GET", f"tasks/{task}")

    def tasks(self, query=""):
        return self.ok("GET", f"tasks?{query}")["tasks"]

    def wait(self, task, statuses=("complete", "error", "cancelled", "timeout")):
        return wait_until(f"the task is {statuses}",
                          lambda: (t := self.task(task))["status"] in statuses and t, 60)

    def log(self, task, which="log"):
        r = self.http("GET", f"tasks/{task}/{which}")
        assert (r.status, r.headers["Content-Type"]) == (200, "text/plain; charset=utf-8"), r.body
        return r.body.decode()

    def run(self, name, payload="", **more):
        """The log of a task that succeeds."""
        task = self.queue(name, payload, **more)
        assert (ended := self.wait(task))["status"] == "complete", (ended, self.log(task))
        return self.log(task)

    def knows(self, code):
        wait_until("the code has come", lambda: self.http("GET", f"codes/{code}").status == 200)
