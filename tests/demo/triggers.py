#!/usr/bin/env python3
"""Everything that sets a job off, end to end: three agents, each in a network namespace of its own,
a real mosquitto and a real curl.

    sudo make demo-triggers      or   AGENT=build/agent tests/demo/triggers.py

Each trigger kind once; then the owner of a schedule and the owner of a subscription are killed with
SIGKILL; then the cluster is split and healed. Every planned firing and every message is counted
against the runs that came of it. Exits 1 when something is not as it is said to be."""
import base64
import collections
import hashlib
import hmac
import json
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import time
from datetime import datetime, timezone

TOP = pathlib.Path(__file__).resolve().parents[2]
sys.path[:0] = [str(TOP / "tests" / "system"), str(TOP / "tests" / "lib")]
import faults  # noqa: E402
import soak  # noqa: E402
import tiny_image  # noqa: E402
from conftest import ENDED, wait_for  # noqa: E402
from test_callbacks import Receiver  # noqa: E402
from test_sensors import Broker  # noqa: E402

NODES = 3
HERE = "10.213.7.254"  # this process, the broker and curl, on the nodes' bridge
EVERY = 2              # seconds between the schedule's times
CALLBACK_KEY = bytes(range(24))


class Story:
    """Numbered lines as it goes, and the table at the end."""

    def __init__(self):
        self.begun = time.monotonic()
        self.rows = []

    def tell(self, what, seen, ok=True):
        self.rows.append((what, seen, ok))
        print(f"{len(self.rows):2}. [{time.monotonic() - self.begun:5.1f} s] {what}: {seen}"
              f"{'' if ok else '   <-- NOT AS EXPECTED'}", flush=True)

    def end(self):
        width = max(len(what) for what, _, _ in self.rows)
        print(f"\n{'':4}{'what':{width}}  seen")
        for i, (what, seen, ok) in enumerate(self.rows, 1):
            print(f"{i:2}  {what:{width}}  {'' if ok else 'NOT AS EXPECTED: '}{seen}")
        wrong = sum(not ok for _, _, ok in self.rows)
        print(f"\n{len(self.rows)} steps, {wrong} not as expected, "
              f"{time.monotonic() - self.begun:.0f} s")
        return 1 if wrong else 0


class Cluster:
    def __init__(self, directory):
        soak.COUNT = NODES
        self.nodes, self.net, self.broker, self.receiver = [], soak.Net(), None, None
        try:
            self.receiver = Receiver(address=HERE)
            self.broker = Broker(directory, address=HERE)
            self.broker.start()
            key = directory / "secrets.key"
            key.write_bytes(base64.b64encode(os.urandom(32)))
            key.chmod(0o400)
            shutil.chown(key, "nobody")
            for i in range(NODES):
                node = soak.Member(self.net, i, None)
                node.settings.update({"mqtt.url": f"mqtt://{HERE}:{self.broker.port}",
                                      "secrets.key_file": key, "callbacks.allow_private": "yes"})
                self.nodes.append(node)
                node.start(wait=False)
            for node in self.nodes:
                node.wait_ready(60)
            self.whole()
            image = directory / "image.tar"
            tiny_image.write_docker_save(str(image), "lab/busybox:1")
            for node in self.nodes:
                node.cli("push", image)
        except BaseException:
            self.close()
            raise

    def close(self):
        for node in self.nodes:
            if node.process and node.process.poll() is None:
                try:
                    node.stop(20)  # it removes its cgroups
                except subprocess.TimeoutExpired:
                    pass
            node.close()
        if self.broker and self.broker.process:
            self.broker.stop()
        if self.receiver:
            self.receiver.close()
        self.net.close()

    def __getitem__(self, i):
        return self.nodes[i]

    def live(self):
        return [n for n in self.nodes if n.process.poll() is None]

    def whole(self):
        soak.everybody_sees_everybody(self.nodes, 60)

    def apply(self, name, script, **fields):
        """Registers the job; returns when every node has it."""
        faults.put_job(self[0], name, faults.shell(script, memory="16MiB", **fields))

        def known():
            """every node knows the job"""
            return all(n.http("GET", f"/v1/jobs/{name}").status == 200 for n in self.live())
        wait_for(known, 20, 0.05)

    def runs(self, job):
        """{run: record} of all nodes; a run that two nodes list is one run."""
        found = {}
        for node in self.live():
            r = node.http("GET", f"/v1/runs?job={job}&limit=1000")
            found.update({run["id"]: run for run in r.json()["runs"]})
        return found

    def ended(self, job, n=1, seconds=30):
        """The job's runs when at least n have ended, in the order of their coming."""
        def enough():
            """the runs have ended"""
            runs = [r for r in self.runs(job).values() if r["state"] in ENDED]
            return sorted(runs, key=lambda r: r["created_at"]) if len(runs) >= n else None
        return wait_for(enough, seconds, 0.1)

    def all_ended(self, job, seconds=30):
        def all_of_them():
            """all runs have ended"""
            runs = self.runs(job)
            return runs if all(r["state"] in ENDED for r in runs.values()) else None
        return wait_for(all_of_them, seconds, 0.2)

    def output(self, run):
        """From whichever node has it."""
        for node in self.live():
            r = node.http("GET", f"/v1/runs/{run}/output")
            if r.status == 200:
                return r.body.decode()
        return ""

    def named(self, name):
        return next(n for n in self.nodes if f"n{n.i}" == name)


def curl(*args):
    p = subprocess.run(["curl", "-sS", "--max-time", "10", *args], capture_output=True, text=True,
                       check=True)
    return json.loads(p.stdout)


def seconds_of(stamp):
    return datetime.fromisoformat(stamp.replace("Z", "+00:00")).timestamp()


def clock(at):
    return datetime.fromtimestamp(at, timezone.utc).strftime("%H:%M:%S")


# ---- each kind once ----

def kinds(c, story):
    c.apply("tick", 'echo "$AGENT_SCHEDULED_AT"', triggers={
        "schedules": [{"cron": f"*/{EVERY} * * * * *", "catch_up": "all"}]})
    first, second = c.ended("tick", 2)[:2]
    gap = seconds_of(second["scheduled_at"]) - seconds_of(first["scheduled_at"])
    story.tell(f"schedule, every {EVERY} s",
               f"fired for {clock(seconds_of(first['scheduled_at']))} and "
               f"{clock(seconds_of(second['scheduled_at']))}, by {first['entry_node']}",
               gap == EVERY and first["trigger"] == "schedule")

    c[1].cli("secret", "set", "gh-hook", stdin=b"It's a Secret to Everybody")
    c.apply("deploy", "cat", triggers={"hooks": [
        {"name": "github", "verify": "github", "secret": "gh-hook",
         "when": "payload.ref == 'refs/heads/main'"}]})
    line = wait_for(lambda: c[0].cli("hook", "test", "deploy", "github", "-p", "-", check=False,
                                     stdin=b'{"ref":"refs/heads/main"}').stdout.decode(), 20)
    answer = json.loads(subprocess.run(["sh", "-c", line], capture_output=True, check=True).stdout)
    forged = curl("-H", "X-Hub-Signature-256: sha256=" + "0" * 64, "-d", "{}",
                  f"http://{c[2].addr}/v1/hooks/deploy/github")
    (run,) = c.ended("deploy")
    story.tell("web hook, signed curl line of `agent hook test`",
               f"accepted, run {run['state']}; a forged signature: {forged['status']}",
               answer["accepted"] and run["trigger"] == "hook" and forged["status"] == 401
               and c.output(run["id"]) == '{"ref":"refs/heads/main"}')

    c.apply("cool", 'echo "$CE_TYPE $CE_ID"; cat', triggers={
        "events": [{"type": "org.example.*", "when": "payload.celsius > 80"}]})
    event = json.dumps({"specversion": "1.0", "id": "e1", "source": "/plant/7",
                        "type": "org.example.hot", "data": {"celsius": 81}})
    post = ("-H", "Content-Type: application/cloudevents+json", "-d", event,
            f"http://{c[1].addr}/v1/events")
    matched, again = curl(*post)["matched"], curl(*post)["runs"][0]["replayed"]
    (run,) = c.ended("cool")
    out = c.output(run["id"]).split("\n")
    story.tell("CloudEvent by curl", f"matched {matched} job, which saw {out[0]}; sent again: "
               f"{'the same run' if again else 'another run'}",
               matched == 1 and again and out == ["org.example.hot e1", '{"celsius":81}'])

    c.apply("meter", "cat", triggers={"sensors": [
        {"name": "high", "mqtt": "meter/+", "when": "payload.value > 80"}]})

    def subscribed():
        """a node has subscribed"""
        return any("subscribed to 'meter/+'" in n.log() for n in c.nodes)
    wait_for(subscribed, 20)
    time.sleep(0.7)
    c.broker.publish("meter/low", '{"n":0,"value":20}')
    c.broker.publish("meter/0", '{"n":0,"value":90}')
    (run,) = c.ended("meter")
    story.tell("MQTT sensor, mosquitto_pub of 20, then of 90",
               f"one run, of {c.output(run['id'])}, by {run['entry_node']}",
               run["trigger"] == "sensor" and c.output(run["id"]) == '{"n":0,"value":90}')

    c.apply("low", "cat", triggers={"sensors": [
        {"name": "memory", "node": "memory.available_bytes", "when": "value > 1000"}]})
    runs = c.ended("low", NODES)
    readings = [json.loads(c.output(r["id"])) for r in runs]
    story.tell("a node's own sensor, memory.available_bytes > 1000",
               f"{len(runs)} runs, one for each node: "
               + ", ".join(f"{r['value'] / 2**30:.1f} GiB" for r in readings),
               len(runs) == NODES == len({r["entry_node"] for r in runs}))

    c.apply("extract", "echo rows")
    c.apply("weather", "echo sunny")
    c.apply("load", "cat; echo loaded", triggers={"after": [{"jobs": ["extract", "weather"]}]})
    faults.trigger(c[0], "extract")
    c.ended("extract")
    early = len(c.runs("load"))
    faults.trigger(c[0], "weather")
    (run,) = c.ended("load")
    story.tell("after: fan-in of extract and weather",
               f"{early} runs after the first, {len(c.runs('load'))} after both",
               early == 0 and run["trigger"] == "after")

    c[2].cli("secret", "set", "cb",
             stdin=b"whsec_" + base64.b64encode(CALLBACK_KEY))
    c.apply("report", "true", callbacks=[{"url": c.receiver.url("/done", HERE), "secret": "cb"}])
    run = faults.trigger(c[1], "report")
    path, headers, body = c.receiver.wait(1)[0]
    signed = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.".encode() + body
    mac = base64.b64encode(hmac.new(CALLBACK_KEY, signed, hashlib.sha256).digest()).decode()
    good = hmac.compare_digest(headers["webhook-signature"], f"v1,{mac}")
    story.tell("call-back out", f"{json.loads(body)['type']} at {path}, signature "
               f"{'verified' if good else 'WRONG'}", good and json.loads(body)["subject"] == run)

    secret = os.urandom(8).hex()
    c[0].cli("secret", "set", "db", stdin=secret.encode())
    c.apply("reads", 'sha256sum < $AGENT_SECRETS_DIR/db; stat -c %a $AGENT_SECRETS_DIR/db; '
            f'env | grep -c {secret[:8]}"{secret[8:]}" || true', secrets=["db"])
    run = faults.trigger(c[2], "reads")
    c.ended("reads")
    digest, mode, in_env = c.output(run).replace("  -", "").split()
    shown = sum(secret.encode() in n.http("GET", p).body for n in c.nodes
                for p in ("/v1/secrets", f"/v1/runs/{run}", "/v1/table", "/v1/status"))
    story.tell("a secret read in a run",
               f"the right one, mode {mode}; {in_env} times in its environment, {shown} in answers",
               digest == hashlib.sha256(secret.encode()).hexdigest()
               and (mode, in_env, shown) == ("444", "0", 0))

    c.apply("breaks", '[ "$AGENT_ATTEMPT" -gt 3 ]',
            retries={"max": 2, "delay": "100ms", "jitter": 0})
    run = faults.trigger(c[0], "breaks")
    (first,) = c.ended("breaks")
    listed = run in c[0].cli("failed", "ls").stdout.decode()
    c[0].cli("failed", "retry", run)
    wait_for(lambda: c[0].run(run)["state"] == "succeeded", 20)
    story.tell("retries used up, `agent failed ls`, `agent failed retry`",
               f"{first['state']} after {first['attempt']} attempts, "
               f"{'listed' if listed else 'NOT LISTED'}; attempt {c[0].run(run)['attempt']} "
               "after the retry succeeded", listed and first["attempt"] == 3)


# ---- owners die, the cluster is split ----

def firings(runs, begin, end):
    """Planned times from begin to end: (how many, missed, doubled)."""
    times = collections.Counter(round(seconds_of(r["scheduled_at"])) for r in runs.values())
    planned = [t for t in range(int(begin), int(end) + 1) if t % EVERY == 0]
    return (len(planned), [t for t in planned if times[t] == 0],
            [t for t in planned if times[t] > 1])


def newest(c, job):
    return max(c.runs(job).values(), key=lambda r: r["created_at"])


def back(c, node):
    node.start()
    c.whole()


def schedule_owner(c, story):
    owner = c.named(newest(c, "tick")["entry_node"])
    begin = time.time() - 3 * EVERY
    killed = time.time()
    faults.kill_both(owner)

    def another():
        """another node fires it"""
        return next((r for r in c.runs("tick").values()
                     if r["entry_node"] != f"n{owner.i}"
                     and seconds_of(r["created_at"]) > killed), None)
    run = wait_for(another, 40, 0.1)
    story.tell(f"the schedule's owner, n{owner.i}, is killed with SIGKILL",
               f"{run['entry_node']} fires it {seconds_of(run['created_at']) - killed:.1f} s later")
    time.sleep(max(0, killed + 14 - time.time()))
    back(c, owner)
    time.sleep(2 * EVERY + 1)
    runs = c.all_ended("tick")
    n, missed, doubled = firings(runs, begin, time.time() - EVERY - 1)
    # A run that was executed again, its node thought dead, has an end that does not stand.
    again = sum(r["merged"] for r in runs.values())
    story.tell("firings before, meanwhile and after it is back",
               f"{n} planned, {len(missed)} missed, {len(doubled)} doubled, {again} ended twice",
               not missed and not doubled and again == 0)


def subscription_owner(c, story):
    owner = c.named(newest(c, "meter")["entry_node"])
    sent = 0

    def publish(seconds):
        nonlocal sent
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            sent += 1
            c.broker.publish(f"meter/{sent}", json.dumps({"n": sent, "value": 90}))
            time.sleep(0.2)
    publish(2)
    time.sleep(1)  # what a node has read and not yet submitted dies with it
    killed = time.time()
    faults.kill_both(owner)
    publish(10)
    others = [r for r in c.runs("meter").values() if r["entry_node"] != f"n{owner.i}"
              and seconds_of(r["created_at"]) > killed]
    by = min(others, key=lambda r: r["created_at"], default=None)
    story.tell(f"the subscription's owner, n{owner.i}, is killed with SIGKILL",
               f"{by['entry_node']} goes on {seconds_of(by['created_at']) - killed:.1f} s later"
               if by else "nobody goes on", by is not None)
    back(c, owner)
    publish(5)
    time.sleep(4)
    count = collections.Counter(
        json.loads(c.output(r))["n"] for r in c.all_ended("meter"))
    lost = [n for n in range(1, sent + 1) if count[n] == 0]
    doubled = [n for n in range(1, sent + 1) if count[n] > 1]
    story.tell("messages at QoS 1 before, meanwhile and after it is back",
               f"{sent} published, {len(lost)} lost, {len(doubled)} came twice", not lost)


def split(c, story):
    begin = time.time()
    c.net.split([0], [1, 2])

    def apart():
        """each side believes the other one dead"""
        seen = [{m["name"]: m["state"] for m in n.http("GET", "/v1/members").json()["members"]}
                for n in c.nodes]
        return all(seen[a].get(f"n{b}") in ("dead", None) for i in (1, 2)
                   for a, b in ((0, i), (i, 0)))
    wait_for(apart, 60, 0.2)
    cut = time.time()
    time.sleep(10)
    healed = time.time()
    for i in range(NODES):
        c.net.quiet(i)
    c.whole()
    time.sleep(3 * EVERY)
    runs = c.all_ended("tick")
    n, missed, doubled = firings(runs, begin, time.time() - EVERY - 1)
    by = collections.Counter("n0" if r["entry_node"] == "n0" else "n1 n2" for r in runs.values()
                             if cut <= seconds_of(r["scheduled_at"]) <= healed)
    story.tell("a cut, n0 | n1 n2",
               f"each side holds the other dead after {cut - begin:.0f} s; in 10 s from then on "
               f"n0 fires {by['n0']} times, n1 n2 {by['n1 n2']} times", set(by) == {"n1 n2"})
    # At most once on each side, and only until n0 has noticed that it is a minority.
    most = max(collections.Counter(r["scheduled_at"] for r in runs.values()).values())
    late = [t for t in doubled if t > cut]
    story.tell("the schedule's firings after healing",
               f"{n} planned, {len(missed)} missed, {len(doubled)} doubled"
               + (f" ({clock(doubled[0])} to {clock(doubled[-1])})" if doubled else "")
               + f"; none more than {most} times", not missed and most <= 2 and not late)


def main():
    if os.geteuid() != 0:
        sys.exit("demo-triggers: the agents need root")
    directory = pathlib.Path(tempfile.mkdtemp(prefix="agent-demo-"))
    directory.chmod(0o711)
    story = Story()
    c = None
    try:
        c = Cluster(directory)
        print(f"three agents, n0 n1 n2 at {', '.join(n.addr for n in c.nodes)}; mosquitto at "
              f"{HERE}:{c.broker.port}\n")
        for part in (kinds, schedule_owner, subscription_owner, split):
            part(c, story)
        left = soak.leftovers(c.nodes)
        story.tell("all agents are stopped", "; ".join(left) if left else
                   "no process, mount, cgroup or file of a run is left", not left)
    except AssertionError as e:
        story.tell("the demo ends here", str(e).splitlines()[0], False)
    finally:
        if c is not None:
            c.close()
        shutil.rmtree(directory)
    return story.end()


if __name__ == "__main__":
    sys.exit(main())
