"""Schedules, subscriptions, secrets of a whole cluster: one owner each, and another takes over."""
import base64
import contextlib
import hashlib
import hmac
import os
import pathlib
import re
import select
import shutil
import signal
import socket
import socketserver
import sqlite3
import subprocess
import tempfile
import threading
import time
from collections import Counter
from datetime import datetime, timedelta

import pytest

from conftest import wait_for, wait_until
from faults import PAUSE, go_on, output
from members import metric
from test_cluster import Cluster, own_cluster  # noqa: F401 (a fixture)
from test_replicas import rows
from test_sensors import broker, subscribed  # noqa: F401 (a fixture)
from test_triggers import put

pytestmark = pytest.mark.timeout(180)


def all_runs(cluster, job):
    """The runs that each living node owns, by node."""
    out = {}
    for name, node in cluster.nodes.items():
        if node.process.poll() is None:
            runs = node.http("GET", f"/v1/runs?job={job}&limit=1000").json()["runs"]
            for r in runs:
                out.setdefault(r["entry_node"], {})[r["id"]] = r
    return out


def ended_on(node, job):
    runs = node.http("GET", f"/v1/runs?job={job}&limit=1000").json()["runs"]
    return [r["id"] for r in runs if r["state"] == "succeeded"]


def planned(runs):
    return sorted(r["scheduled_at"] for of in runs.values() for r in of.values())


def known_everywhere(cluster, job):
    wait_until("every node has the job",
               lambda: all(n.http("GET", f"/v1/jobs/{job}").status == 200 for n in cluster), 20)


def planned_of(cluster, job):
    return planned(all_runs(cluster, job))


def fired(cluster, job, n, seconds=40):
    def enough():
        """the schedule has fired"""
        runs = all_runs(cluster, job)
        return runs if len(planned(runs)) >= n else None
    return wait_for(enough, seconds, 0.2)


def test_a_schedule_fires_once_in_the_cluster_and_outlives_its_owner(own_cluster):  # noqa: F811
    c = own_cluster()
    put(c["alpha"], "tick", "true", triggers={"schedules": [{"cron": "* * * * * *"}]})
    known_everywhere(c, "tick")
    runs = fired(c, "tick", 4)
    times = planned(runs)
    assert len(set(times)) == len(times), times
    assert len(runs) == 1, "one node fires it"
    (owner,) = runs
    # Its owner is gone without a word: another fires what was missed, and goes on.
    victim = c.nodes[owner]
    pids = [victim.process.pid, victim.agent_pid()]
    before = planned(all_runs(c, "tick"))
    for pid in pids:
        os.kill(pid, signal.SIGKILL)
    victim.process.wait(10)

    def taken_over():
        """another node has fired it"""
        left = all_runs(c, "tick")
        return left if sum(len(v) for k, v in left.items() if k != owner) >= 8 else None
    after = wait_for(taken_over, 60, 0.2)
    assert len([k for k in after if k != owner]) == 1
    times = sorted(set(before) | set(planned(after)))
    parsed = [datetime.fromisoformat(t.replace("Z", "+00:00")) for t in times]
    gaps = [b - a for a, b in zip(parsed, parsed[1:])]
    assert all(g == timedelta(seconds=1) for g in gaps), f"nothing is missed: {times}"
    own = [t for k, v in after.items() if k != owner for t in (r["scheduled_at"]
                                                               for r in v.values())]
    assert len(set(own)) == len(own), "nothing is doubled"


@pytest.mark.parametrize("name", ["alpha", "beta"])
def test_a_returning_node_does_not_repeat_firings(own_cluster, name):  # noqa: F811
    """Its own table says that the firings since it stopped are still due, or missed."""
    c = own_cluster(("alpha", "beta"))
    put(c["alpha"], "tick", "true",
        triggers={"schedules": [{"cron": "* * * * * *", "start_deadline": "8s"}]})
    known_everywhere(c, "tick")
    fired(c, "tick", 2)
    c[name].stop()
    fired(c, "tick", len(planned_of(c, "tick")) + 12)
    c[name].start()
    c.whole()
    times = planned(fired(c, "tick", len(planned_of(c, "tick")) + 4))
    assert len(set(times)) == len(times), times
    assert not any(t["missed"] for t in c[name].http("GET", "/v1/triggers").json()["triggers"])


def test_a_schedule_goes_on_when_its_run_was_taken_over(own_cluster):  # noqa: F811
    """Its node was away, another one has the run now: no end of it will be heard of here."""
    c = own_cluster()
    put(c["alpha"], "slow", "sleep 60", retries={"max": 5, "delay": "0s"},
        triggers={"schedules": [{"cron": "* * * * * *", "overlap": "forbid"}]})
    (owner,) = fired(c, "slow", 1)
    node, pid = c[owner], c[owner].agent_pid()
    others = [n for n in c if n is not node]
    before = all_runs(c, "slow")[owner]
    (run,) = before
    taken = f"has taken over run {run}"  # a run of the fixture may fail over too
    os.kill(pid, signal.SIGSTOP)
    try:
        wait_for(lambda: any(taken in n.log() for n in others), 60, 0.1)
    finally:
        os.kill(pid, signal.SIGCONT)
    wait_for(lambda: "this node drops" in node.log(), 30, 0.1)
    taker = next(n for n in others if taken in n.log())
    state = taker.http("GET", f"/v1/runs/{run}").json()["state"]
    assert state in ("queued", "preparing", "running")
    assert set(all_runs(c, "slow")[owner]) == {run}, "`forbid` holds while another node has the run"
    assert taker.http("POST", f"/v1/runs/{run}/cancel").status in (200, 202)
    wait_until("it fires again",
               lambda: set(all_runs(c, "slow").get(owner, {})) - set(before), 30, 0.2)


def test_a_schedule_does_not_wait_for_another_nodes_run(own_cluster):  # noqa: F811
    """Two nodes took a firing for theirs: who came second is answered with the first one's run."""
    c = own_cluster(("alpha", "beta"))
    put(c["alpha"], "tick", "true", triggers={"schedules": [
        {"name": "s", "cron": "* * * * * *", "overlap": "forbid"}]})
    (owner,) = fired(c, "tick", 1)
    (other,) = [n for name, n in c.nodes.items() if name != owner]
    run = other.http("POST", "/v1/runs", {"image": "lab/busybox:1",
                                          "command": ["sleep", "60"]}).json()["id"]
    number = 0
    for char in run:
        number = number << 5 | "0123456789ABCDEFGHJKMNPQRSTVWXYZ".index(char)
    planned = (int(time.time()) + 3) * 1000000
    key = f"schedule:tick:s:{planned}"
    for node in c:
        with sqlite3.connect(node.data / "db" / "agent.db", timeout=10) as db:
            db.execute("INSERT INTO claim VALUES(?,?,?,?)",
                       (key, hashlib.sha256(key.encode()).digest(), number.to_bytes(16, "big"),
                        int(time.time() * 1e6)))

    def goes_on():
        """the schedule fires after that one"""
        times = [datetime.fromisoformat(t.replace("Z", "+00:00")).timestamp()
                 for t in planned_of(c, "tick")]
        return planned / 1e6 not in times and max(times) > planned / 1e6 + 2
    wait_for(goes_on, 20, 0.2)


def test_only_nodes_with_a_broker_subscribe(image_tar, broker):  # noqa: F811
    """Each filter has its own owner: of three nodes two would take some and hear nothing."""
    c = Cluster()
    url = f"mqtt://127.0.0.1:{broker.port}"
    try:
        listening = c.add("delta", mqtt__url=url)
        c.whole()
        listening.cli("push", image_tar)
        put(listening, "many", "cat", triggers={"sensors": [
            {"name": f"s{i}", "mqtt": f"only/{i}", "when": "value > 0"} for i in range(12)]})

        def all_of_them():
            """the one node with a broker has subscribed to every filter"""
            return all(f"subscribed to 'only/{i}'" in listening.log() for i in range(12))
        wait_for(all_of_them, 30)

        def nothing():
            """every node finds that the job lacks nothing"""
            return all(n.http("GET", "/v1/jobs/many/lacks").json().get("lacks") == [] for n in c)
        wait_for(nothing, 20, 0.2)
    finally:
        c.close()


def test_a_run_that_ended_elsewhere_is_followed_when_its_owner_is_back(own_cluster):  # noqa: F811
    c = own_cluster()
    a = c["alpha"]
    put(a, "first", f"{PAUSE}; echo from $AGENT_NODE", require=["node.name=gamma"])
    put(a, "then", "cat", triggers={"after": [{"job": "first", "payload": "output"}]})
    known_everywhere(c, "then")
    run = a.http("POST", "/v1/jobs/first/runs", b"").json()["id"]
    # An owner whose store still says "queued" may refuse the end, and have the run executed again.
    wait_for(lambda: rows(a, "SELECT state FROM run WHERE job = 'first'") == [("running",)])
    a.kill()
    go_on([c["gamma"]])
    wait_until("it has ended there", (c["gamma"].data / f"runs/{run}.1/exit").exists)
    a.start()

    def followed():
        """the next job has run"""
        return [(n, i) for n in c for i in ended_on(n, "then")]
    wait_for(followed, 60, 0.2)
    time.sleep(2)
    found = {i: n for n, i in followed()}
    assert len(found) == 1, "once in the whole cluster"
    for i, n in found.items():
        assert output(n, i) == b"from gamma\n"


def test_a_fan_in_over_several_nodes(own_cluster):  # noqa: F811
    """Its ends come on different nodes, and the first of those is gone when the last one comes."""
    c = own_cluster()
    a, b, g = c
    for name in "left", "right":
        put(a, name, "true")
    put(a, "both", "true", triggers={"after": [{"jobs": ["left", "right"]}]})
    known_everywhere(c, "both")

    def end(node, job):
        r = node.http("POST", f"/v1/jobs/{job}/runs", b"", {"Prefer": "wait=30"})
        assert r.json()["state"] == "succeeded", r.body

    def started(n):
        """the job after both has run so often"""
        ids = {i for node in c if node.process.poll() is None for i in ended_on(node, "both")}
        return ids if len(ids) >= n else None

    def awaited(node):
        return node.http("GET", "/v1/triggers?job=both").json()["triggers"][0]["awaited"]
    end(a, "left")
    wait_for(lambda: awaited(b) == ["right"])
    a.kill()
    end(b, "right")
    wait_for(lambda: started(1), 30)
    # It is back: what it counted then is over, and the next round begins.
    a.start()
    wait_for(lambda: awaited(a) == ["left", "right"])
    end(g, "right")
    time.sleep(2)
    assert len(started(1)) == 1
    end(a, "left")
    wait_for(lambda: started(2), 30)
    time.sleep(1)
    assert len(started(2)) == 2


@pytest.fixture
def listening(make_cluster, image_tar, broker):  # noqa: F811
    c = make_cluster(("alpha", "beta", "gamma"), mqtt__url=f"mqtt://127.0.0.1:{broker.port}")
    for node in c:
        node.cli("push", image_tar)
    return c


def listen(node, job, topic):
    put(node, job, "true", triggers={"sensors": [{"name": "s", "mqtt": topic}]})


def list_payloads(node, job):
    return sorted(node.http("GET", f"/v1/runs/{r['id']}/payload").body.decode()
                  for r in node.http("GET", f"/v1/runs?job={job}&limit=1000").json()["runs"])


@pytest.mark.parametrize("jobs", ["x", "xy"])
def test_edits_at_changing_nodes_lose_no_kept_message(listening, broker, jobs):  # noqa: F811
    """The edits follow each other faster than gossip spreads a row."""
    c = listening
    for job in jobs:
        listen(c["alpha"], job, "t/#")
    wait_for(lambda: any(f"{broker.port} for 't/#'" in node.log() for node in c))
    broker.stop()
    with broker.hidden():
        broker.publish("t/1", "kept")
    for i, node in enumerate(list(c) * 8):
        listen(node, "x", f"t/{i % 10}/+")
    listen(c["beta"], "x", "t/+")
    broker.start()
    wait_for(lambda: all(list_payloads(c["alpha"], job) == ["kept"] for job in jobs), 40)
    wait_for(lambda: len(c["alpha"].http("GET", "/v1/table?type=sensor").json()["rows"]) == 1)
    assert len(set(re.findall(rb"agent-[0-9a-f]{16}", broker.read_sessions()))) == 1


@pytest.mark.speed  # an apply waits for 1.5 s at most
def test_a_sensor_listens_when_its_apply_returns(listening, broker):  # noqa: F811
    """A node's further connections share paho's thread with its first."""
    node = listening["alpha"]
    for i in range(9):
        for topic in f"new/{i}", f"edited/{i}":
            listen(node, f"x{i}", topic)
            broker.publish(topic, topic)
            wait_for(lambda i=i, t=topic: t in list_payloads(node, f"x{i}"))


@pytest.mark.parametrize("others", [(), ("t/#", "+/1")])
def test_an_edit_loses_and_doubles_no_message(listening, broker, others):  # noqa: F811
    """Other jobs' sensors may have the former filter, or the new one."""
    node = listening["alpha"]
    jobs = dict(zip("xyz", ("t/#", *others), strict=False))
    for job, topic in jobs.items():
        listen(node, job, topic)
        wait_for(lambda t=topic: any(f"{broker.port} for '{t}'" in n.log() for n in listening))
    sent = []
    with subprocess.Popen(["mosquitto_pub", "-h", broker.address, "-p", str(broker.port), "-q", "1",
                           "-t", "t/1", "-l"], stdin=subprocess.PIPE, bufsize=0) as publisher:
        for i, topic in enumerate(("t/+", "+/1", "#", "t/#", "+/+", "t/1", "+/#", "t/#")):
            edit = threading.Thread(target=listen, args=(node, "x", topic))
            edit.start()
            for k in range(15):
                sent.append(f"{i}-{k}")
                publisher.stdin.write(f"{i}-{k}\n".encode())
                time.sleep(0.002)
            edit.join()
    wait_for(lambda: all(list_payloads(node, job) == sorted(sent) for job in jobs), 40, 0.5)


def test_a_listener_that_wakes_repeats_no_message(listening, broker):  # noqa: F811
    listen(listening["alpha"], "x", "t/#")
    (listener,) = wait_for(lambda: [n for n in listening if f"{broker.port} for 't/#'" in n.log()])
    other = next(n for n in listening if n is not listener)
    pid = listener.agent_pid()
    os.kill(pid, signal.SIGSTOP)
    try:
        broker.publish("t/1", "during")
        wait_for(lambda: any("has fired" in n.log() for n in listening), 60)
        time.sleep(3)  # what counts as a stall
    finally:
        os.kill(pid, signal.SIGCONT)
    wait_for(lambda: listener.log().count(f"{broker.port} for 't/#'") > 1, 60)
    broker.publish("t/1", "later")
    wait_for(lambda: "later" in list_payloads(other, "x"))
    assert list_payloads(other, "x") == ["during", "later"]


class BrokerRelay(socketserver.ThreadingTCPServer):
    """Passes connections on to the broker until the block ends."""

    def __init__(self, target):
        super().__init__(("127.0.0.1", 0), None)
        self.target, self.port = target, self.server_address[1]
        self.drops_requests = self.is_ended = False
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *exception):
        self.shutdown()
        self.is_ended = True
        self.server_close()

    def finish_request(self, client, _):
        with socket.create_connection((self.target.address, self.target.port)) as server:
            while not self.is_ended:
                for side in select.select([client, server], [], [], 0.05)[0]:
                    if not (data := side.recv(65536)):
                        return
                    if side is server:
                        client.sendall(data)
                    elif not self.drops_requests:
                        server.sendall(data)


def test_a_listener_that_alone_misses_the_broker_steps_back(listening, broker):  # noqa: F811
    """The broker misses the listener's last acknowledgement, and resends that message."""
    listen(listening["alpha"], "x", "t/#")
    (listener,) = wait_for(lambda: [n for n in listening if f"{broker.port} for 't/#'" in n.log()])
    other = next(n for n in listening if n is not listener)
    listener.stop()
    with BrokerRelay(broker) as relay:
        listener.settings["mqtt.url"] = f"mqtt://127.0.0.1:{relay.port}"
        listener.start()
        wait_for(lambda: f"{relay.port} for 't/#'" in listener.log(), 30)
        relay.drops_requests = True
        broker.publish("t/1", "before")
        wait_for(lambda: list_payloads(other, "x") == ["before"], 20)
    broker.publish("t/1", "later")
    wait_for(lambda: "later" in list_payloads(other, "x"), 40)
    assert list_payloads(other, "x") == ["before", "later"]
    wait_for(lambda: b"others listen in its place" in other.http("GET", "/v1/problems").body)
    assert "\nagent_mqtt_connected 0\n" in listener.http("GET", "/metrics").body.decode()
    wait_for(lambda: len(other.http("GET", "/v1/table?type=sensor").json()["rows"]) == 1)
    assert len(set(re.findall(rb"agent-[0-9a-f]{16}", broker.read_sessions()))) == 1


def test_one_node_subscribes_and_another_takes_over(image_tar, broker):  # noqa: F811
    c = Cluster(mqtt__url=f"mqtt://127.0.0.1:{broker.port}")
    try:
        c.whole()
        for node in c:
            node.cli("push", image_tar)
        put(c["alpha"], "hot", "cat", triggers={"sensors": [
            {"name": "s", "mqtt": "t/#", "when": "value > 80"}]})
        # Filters that overlap, on whichever node: a message is one reading for each sensor.
        put(c["alpha"], "other", "cat", triggers={"sensors": [
            {"name": f"o{i}", "mqtt": f, "when": "value > 1000"}
            for i, f in enumerate(("+/1", "t/+", "#"))]})
        known_everywhere(c, "hot")

        def subscribers():
            return [name for name, n in c.nodes.items() if n.process.poll() is None
                    and n.log().count("subscribed to 't/#'")
                    > 2 * n.log().count("no longer subscribed to 't/#'")]

        def one():
            """one node has subscribed"""
            s = subscribers()
            return s if len(s) == 1 else None
        (first,) = wait_for(one, 20)
        wait_until("the broker has the subscription",
                   lambda: f"{broker.port} for 't/#'" in c[first].log())
        broker.publish("t/1", 91)

        def ran(*values):
            """How often each value was seen by a run; a run in the lists of two nodes is one."""
            def all_of_them():
                """each message has set a run off"""
                runs = {r: n for n in c if n.process.poll() is None
                        for r in ended_on(n, "hot")}
                seen = Counter(int(output(n, r)) for r, n in runs.items())
                return seen if all(seen[v] for v in values) else None
            return wait_for(all_of_them, 30, 0.2)
        assert ran(91) == {91: 1}
        os.kill(c[first].process.pid, signal.SIGKILL)
        os.kill(c[first].agent_pid() or c[first].process.pid, signal.SIGKILL)
        c[first].process.wait(10)

        def another():
            """another node has subscribed"""
            s = [x for x in subscribers() if x != first]
            return s if len(s) == 1 else None
        # While nobody is there the broker keeps what comes; the next owner gets it, once.
        for i in range(2, 7):
            broker.publish(f"t/{i}", 90 + i)
        (second,) = wait_for(another, 60)
        broker.publish("t/1", 199)  # as hot as when the first one saw it: no crossing
        broker.publish("t/7", 97)
        meanwhile = ran(*range(92, 98))
        assert all(meanwhile[v] == 1 for v in range(92, 98)), meanwhile
        # The first one is back and gets its session back: the second one lets go of it.
        c[first].start()

        def let_go():
            """the second node has let the session go"""
            return "'t/#': another node has taken over" in c[second].log()
        wait_for(let_go, 60)
        broker.publish("t/7", 799)
        broker.publish("t/8", 98)
        ran(*range(91, 99))
        time.sleep(2)
        assert ran() == {v: 1 for v in range(91, 99)}
    finally:
        c.close()


@contextlib.contextmanager
def repeating(broker, topic, value):  # noqa: F811
    """A device that reports the same value fifty times a second."""
    device = subprocess.Popen(["mosquitto_pub", "-h", broker.address, "-p", str(broker.port),
                               "-t", topic, "-q", "1", "-m", str(value),
                               "--repeat", "6000", "--repeat-delay", "0.02"])
    try:
        yield
    finally:
        device.kill()
        device.wait(10)


@pytest.mark.parametrize("seed", ["owner", "other"])
def test_a_returning_owner_knows_what_fired_meanwhile(image_tar, broker, seed):  # noqa: F811
    """The seed node has no gossip.join, so only its roster tells it that it is not alone."""
    c = Cluster(("alpha", "beta"), mqtt__url=f"mqtt://127.0.0.1:{broker.port}")
    try:
        c.ready(image_tar, ["alpha", "beta"])
        filters = [f"t{i}/#" for i in range(8)]
        put(c["alpha"], "hot", "cat", triggers={"sensors": [
            {"name": f"s{i}", "mqtt": f, "when": "value > 80"} for i, f in enumerate(filters)]})
        owner, other = (c["alpha"], c["beta"]) if seed == "owner" else (c["beta"], c["alpha"])
        chosen = wait_for(lambda: [f for f in filters if f"subscribed to '{f}'" in owner.log()])[0]
        owner.stop()
        subscribed(other, chosen)
        with repeating(broker, chosen.replace("#", "x"), 91):
            wait_for(lambda: ended_on(other, "hot"))
            owner.start()
            wait_until("the owner has its session back and has read 100 messages", lambda: metric(
                owner, 'agent_mqtt_messages_total{result="received"}') >= 100, 60)
        assert sum(len(runs) for runs in all_runs(c, "hot").values()) == 1
    finally:
        c.close()


@pytest.fixture
def key_file():
    """A key that node.user may read, and nobody else."""
    directory = pathlib.Path(tempfile.mkdtemp(prefix="agent-key-"))
    directory.chmod(0o755)
    key = directory / "secrets.key"
    key.write_bytes(base64.b64encode(os.urandom(32)))
    key.chmod(0o400)
    shutil.chown(key, "nobody")
    yield key
    shutil.rmtree(directory)


def test_secrets_and_hooks_on_every_node(own_cluster, key_file):  # noqa: F811
    c = own_cluster(secrets__key_file=key_file)
    c["alpha"].cli("secret", "set", "s", stdin=b"key")
    put(c["beta"], "hooked", "cat", triggers={"hooks": [{"name": "h", "verify": "github",
                                                         "secret": "s"}]})
    known_everywhere(c, "hooked")
    sign = "sha256=" + hmac.new(b"key", b"x", hashlib.sha256).hexdigest()

    def accepted():
        """every node takes the hook"""
        return all(n.http("POST", "/v1/hooks/hooked/h", b"x",
                          {"X-Hub-Signature-256": sign}).status == 202 for n in c)
    wait_for(accepted, 20, 0.5)


def test_a_delivery_that_comes_to_two_nodes(own_cluster, key_file):  # noqa: F811
    c = own_cluster(secrets__key_file=key_file)
    c["alpha"].cli("secret", "set", "s", stdin=b"key")
    put(c["alpha"], "hooked", "exit $(cat)", retries={"max": 0},
        triggers={"hooks": [{"name": "h", "verify": "github", "secret": "s"}]})
    known_everywhere(c, "hooked")

    def deliver(node, body):
        def taken():
            """the node knows job and secret"""
            sign = "sha256=" + hmac.new(b"key", body, hashlib.sha256).hexdigest()
            r = c[node].http("POST", "/v1/hooks/hooked/h", body,
                             {"X-Hub-Signature-256": sign, "X-GitHub-Delivery": "d1"})
            return r.json() if r.status == 202 else None
        return wait_for(taken, 20, 0.5)

    for body, same in (b"0", True), (b"3", False):
        first = deliver("alpha", body)
        c["alpha"].wait_run(first["id"])
        again = deliver("beta", body)
        assert (again["id"] == first["id"]) == same, (first, again)
        assert again.get("replayed", False) == same

    def everybody_lists():
        """each node lists what came to both"""
        lists = [n.http("GET", "/v1/deliveries").json()["deliveries"] for n in c]
        return lists[0] if all(len(x) >= 4 and x == lists[0] for x in lists) else None
    for d in wait_for(everybody_lists):
        assert all(n.http("GET", f"/v1/deliveries/{d['id']}").status == 200 for n in c)
    r = c["alpha"].http("POST", f"/v1/deliveries/{d['id']}/redeliver")
    assert r.status == 202 and c["beta"].wait_run(r.json()["id"])["state"] == "succeeded"


def test_paused_on_every_node(own_cluster):  # noqa: F811
    c = own_cluster()
    put(c["alpha"], "tick", "true", triggers={"schedules": [{"cron": "* * * * * *"}]})
    known_everywhere(c, "tick")
    c["beta"].cli("trigger", "pause", "tick")

    def states():
        return [t["paused"] for n in c
                for t in n.http("GET", "/v1/triggers?job=tick").json()["triggers"]]
    wait_until("every node shows it paused", lambda: states() == [True] * 3, 20)
    time.sleep(1.5)
    before = planned(all_runs(c, "tick"))
    time.sleep(3)
    assert planned(all_runs(c, "tick")) == before
    c["gamma"].cli("trigger", "resume", "tick")
    wait_until("it fires again, once for each time",
               lambda: len(planned(all_runs(c, "tick"))) >= len(before) + 3, 20)
    all_planned = planned(all_runs(c, "tick"))
    assert len(set(all_planned)) == len(all_planned)
