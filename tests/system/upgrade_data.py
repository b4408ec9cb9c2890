"""What a release has on its disks, in its cluster's table and in its queue when it is replaced, and
what has to be there afterwards (upgrade.py)."""
import hashlib
import hmac
import json
import os
import pathlib
import struct
import time

import faults
import lab_image
import test_pipelines as pipelines
from conftest import ENDED, wait_for
from faults import shell, trigger
from test_callbacks import Receiver
from test_notify import await_notice, find_lines, read_notices
from test_problems import EXITS_WITH_INPUT, run_job
from test_triggers import runs_of
from test_triggers_cluster import all_runs, planned

KEY = b"0123456789abcdef"
HELD = "read who; echo $who; [ $who != 1 ] || sleep 20"
# A program that is marked to have IPC_LOCK at once, which no job can have (as Vault's is).
MARKED = lab_image.layer(lab_image.entry(
    "file", "bin/busybox-marked", pathlib.Path("/bin/busybox").read_bytes(), mode=0o755,
    pax={"SCHILY.xattr.security.capability": struct.pack("<5I", 0x02000001, 1 << 14, 0, 0, 0)
         .decode()}))
EVERY_SECOND = {"schedules": [{"cron": "* * * * * *"}]}


def stamp(seconds):
    """As runs tell their times."""
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(seconds))


def known(c, job):
    def there():
        """every node has the job"""
        return all(n.http("GET", f"/v1/jobs/{job}").status == 200 for n in c)
    wait_for(there, 20)


def run_marked(node):
    r = node.http("POST", "/v1/runs", {
        "image": "lab/marked:1", "command": ["busybox-marked", "echo", "started"],
        "require": [f"node.name={node.settings['node.name']}"]})
    assert r.status == 202, r.body
    record = node.wait_run(r.json()["id"])
    assert record["state"] == "succeeded", record
    assert faults.output(node, record["id"]) == b"started\n"


def marks(node):
    """Whether the kernel has to give what the program is marked with, on the node's disk."""
    layer = lab_image.sha(MARKED).partition(":")[2]
    return os.getxattr(f"{node.data}/layers/{layer}/bin/busybox-marked", "security.capability")[0]


class Stored:
    def __init__(self, c, image_tar):
        self.c, self.old = c, c["alpha"]
        self.old.cli("secret", "set", "up-key", stdin=KEY)
        self.old.cli("push", image_tar, "lab/second:1")
        self.tokens = {name: self.old.cli("token", "create", "--name", name, "--scope", "read")
                       .stdout.decode().strip() for name in ("stays", "goes")}
        self.old.cli("token", "revoke", "goes")
        jobs = {
            "sealed": shell("cat $AGENT_SECRETS_DIR/key", secrets={"up-key": "key"}),
            "hooked": shell("cat", triggers={"hooks": [{"name": "h", "verify": "github",
                                                        "secret": "up-key"}]}),
            "ticks": shell("true", triggers=EVERY_SECOND),
            "paused": shell("true", triggers=EVERY_SECOND),
            "second": shell("exit 3", image="lab/second:1"),
            "held": shell(HELD, concurrency=1),
            "keyed": shell("cat", profile_key="/who", concurrency_per_key=1),
        }
        for name, document in jobs.items():
            faults.put_job(self.old, name, document)
            if name != "keyed" or "/0.2.0/" not in self.old.binary:  # 0.2.0 does not spread it
                known(c, name)
        self.old.cli("trigger", "pause", "paused")
        self.paused_at = stamp(time.time() + 2)
        self.receiver = Receiver()
        self.receive()
        self.images = self.images_of(self.old)
        self.learn()
        self.documents = {name: self.document(self.old, name) for name in jobs}
        self.held = [trigger(self.old, "held", b"%d\n" % i) for i in (1, 2, 3)]
        lab_image.push(self.old, "lab/marked:1", [lab_image.base_layer(), MARKED])
        for node in c:
            run_marked(node)

    def receive(self):
        """One call-back is refused for now: the next version brings it."""
        self.receiver.answers = [(503, {"Retry-After": "5"}, b"")]
        faults.put_job(self.old, "calls", shell("true", callbacks=[{"url": self.receiver.url()}]))
        self.called = trigger(self.old, "calls")
        self.receiver.wait(1)

    def learn(self):
        """Runs of whose cost and outcome all nodes know."""
        self.ended = {}
        for _ in range(5):
            run = trigger(self.old, "second")
            self.ended[run] = self.old.wait_run(run)
        self.await_profile()

    def await_profile(self):
        def learned():
            """every node has the profile"""
            return all(self.profile(n) == 5 for n in self.c)
        wait_for(learned, 20)

    @staticmethod
    def images_of(node):
        listed = node.http("GET", "/v1/images").json()["images"]
        return {(i["repository"], i["tag"]): i["digest"] for i in listed}

    @staticmethod
    def profile(node):
        r = node.http("GET", "/v1/profiles/second")
        return r.json()["runs"] if r.status == 200 else 0

    @staticmethod
    def document(node, job):
        """Without the default memory and disk, which only releases before 0.7.0 show."""
        shown = node.http("GET", f"/v1/jobs/{job}").json()
        defaults = ("memory", 512 << 20), ("disk", 1 << 30)
        return {key: value for key, value in shown.items() if (key, value) not in defaults}

    def works(self):
        """At any time, whichever nodes are old: hooks, secrets, tokens, schedules and images."""
        body = b'{"who": "hook"}'
        sign = "sha256=" + hmac.new(KEY, body, hashlib.sha256).hexdigest()
        since = stamp(time.time())
        for node in self.c:
            r = node.http("POST", "/v1/hooks/hooked/h", body, {"X-Hub-Signature-256": sign})
            assert r.status in (200, 202), (r.status, r.body)
            run = trigger(node, "sealed")
            assert node.wait_run(run)["state"] == "succeeded"
            assert faults.output(node, run) == KEY
            asked = {name: node.http("GET", "/v1/jobs", token=text).status
                     for name, text in self.tokens.items()}
            assert asked == {"stays": 200, "goes": 401}
            run_marked(node)

        def fires():
            """the schedule fires"""
            return any(at > since for at in planned(all_runs(self.c, "ticks")))
        wait_for(fires, 30)

    def is_whole(self):
        """When no node is old any more."""
        for name, before in self.documents.items():
            known(self.c, name)
            assert [self.document(n, name) for n in self.c] == [before] * 3
        for run, before in self.ended.items():
            record = self.old.run(run)
            assert {**record, "resources": None} == {**before, "resources": None}
        assert self.images.items() <= self.images_of(self.old).items()
        self.await_profile()  # a node fetches the others' rows of 0.2.0 anew
        for node in self.c:
            triggers = node.http("GET", "/v1/triggers?job=paused").json()["triggers"]
            assert [t["paused"] for t in triggers] == [True]
        assert [at for at in planned(all_runs(self.c, "paused")) if at > self.paused_at] == []
        for i, run in enumerate(self.held, 1):
            record = self.old.wait_run(run)
            assert (record["state"], record["attempt"]) == ("succeeded", 1), record
            assert faults.output(self.old, run) == b"%d\n" % i
        assert [marks(n) for n in self.c] == [0] * 3
        came = self.receiver.wait(2)
        assert all(json.loads(body)["data"]["id"] == self.called for _, _, body in came), came
        assert self.old.run(self.called)["state"] in ENDED

    def close(self):
        self.receiver.close()


class StoredSince05:
    """An open notice, a deleted run, and pipelines: ended, failed and unfinished."""

    def __init__(self, c):
        self.c, self.chat, old = c, Receiver(), c["alpha"]
        old.cli("notify", "set", stdin=self.chat.url().encode())
        faults.put_job(old, "noticed", EXITS_WITH_INPUT)
        run_job(old, "noticed", 3)
        self.deleted = old.wait_run(trigger(old, "sealed", key="deleted"))["id"]
        old.cli("runs", "rm", self.deleted)
        pipelines.put_diamond(old)
        self.ended, self.failed = (trigger(old, "a", s) for s in (b"true", b"[ $1 != b1 ]"))
        self.states = self.list_states(old)
        assert [state for state, _ in self.states] == ["succeeded", "failed"]
        old.cli("pause", "c")
        self.unfinished = [trigger(node, "a", b"true") for node in c]
        await_notice(old, "job_failed/noticed/", open=True, start_unsent=False)

    def list_states(self, node):
        return [pipelines.list_states(pipelines.await_end(node, root))
                for root in (self.ended, self.failed)]

    def works(self):
        """Whichever nodes are old."""
        for node in self.c:
            assert self.list_states(node) == self.states
            assert {pipelines.ask(node, root)["state"] for root in self.unfinished} == {"running"}
            assert node.http("GET", f"/v1/runs/{self.deleted}").status == 404
            assert trigger(node, "sealed", key="deleted") == self.deleted

    def is_whole(self):
        """When no node is old any more."""
        self.works()
        node = self.c["beta"]
        assert node.http("GET", "/v1/table?type=deleted").json()["rows"]
        run_job(node, "noticed")
        node.cli("resume", "c")
        node.cli("retry", "--pipeline", self.failed)
        for root in self.failed, *self.unfinished:
            assert pipelines.list_states(pipelines.await_end(node, root)) == pipelines.GOOD
        assert len(runs_of(node, "d")) == 5, "each pipeline has started its join once"
        wait_for(lambda: not read_notices(node).get("job_failed/noticed/", {}).get("open"), 90, 0.1)
        assert len(find_lines(self.chat, "Problem: `noticed failed")) == 1
        self.chat.close()
