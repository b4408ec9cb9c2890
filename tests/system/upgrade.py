"""A rolling upgrade from the previous release, under load (`make upgrade`): three of its nodes, a
closed cluster, are replaced one by one, with their data and with what runs on them. What any
release stored opens, and running nodes of older releases are refused (`make upgrade-old`).

Nothing is lost, what runs is taken up by the new binary and not begun again, and in between, when
old and new are one cluster, each does for the other what it does for its own."""
import concurrent.futures
import contextlib
import http.client
import itertools
import json
import pathlib
import re
import shutil
import signal
import sqlite3
import subprocess
import tempfile
import threading
import time

import pytest
from conftest import AGENT, PREFIX, Node, wait_for, wait_until

import faults
import lab_image
import members
import test_roster as roster
import test_tags as tags
from cluster import await_formed
from faults import output, shell, trigger
from managed import Site
from releases import (PREVIOUS, each_older_release, each_release, each_release_since_0_3,
                      each_release_since_0_4, node_of, require_binary)
from small_runs import KINDS, LIMIT, Runs
from test_auth import bearer, new_token
from test_due import HOURLY, list_triggers
from test_replicas import copies, ended
from test_sensors import broker, subscribed  # noqa: F401 (a fixture)
from test_tls import Authority
from test_triggers import ended_runs, put, runs_of
from upgrade_data import MARKED, Stored, StoredSince05, marks, run_marked

NAMES = ("alpha", "beta", "gamma")
NUMBER = itertools.count()
# One line every tenth of a second: what was begun again or lost a line shows it.
LONG = "for i in $(seq 1 $N); do echo $AGENT_ATTEMPT.$i; sleep 0.1; done"


class Member(Node):
    """Of a closed cluster: whoever asks it shows a token, over TLS."""

    def __init__(self, context, env, **settings):
        super().__init__(**settings)
        self.context, self.env, self.kept = context, env, threading.local()

    def http(self, method, path, body=None, headers=None, timeout=120, token=None):
        headers = {**bearer(token or self.env["AGENT_TOKEN"]), **(headers or {})}
        if isinstance(body, (dict, list)):
            body, headers["Content-Type"] = json.dumps(body), "application/json"
        c = getattr(self.kept, "connection", None) if method == "GET" else None
        try:
            return self.ask(c, method, path, body, headers)
        except (AttributeError, OSError, http.client.HTTPException):  # none yet, or it has ended
            c = http.client.HTTPSConnection("127.0.0.1", self.port, timeout=timeout,
                                            context=self.context)
        r = self.ask(c, method, path, body, headers)
        self.kept.connection = c
        return r

    @staticmethod
    def ask(connection, method, path, body, headers):
        connection.request(method, path, body=body, headers=headers)
        r = connection.getresponse()
        r.body = r.read()
        r.json = lambda: json.loads(r.body)
        return r

    def cli(self, *args, env=None, **more):
        return super().cli(*args, env={**self.env, **(env or {})}, **more)


class Cluster:
    def __init__(self, path, binary):
        authority = Authority(path)
        admin, line = new_token("root", "admin")
        files = {"gossip__key_file": members.key_file(path, "gossip.key", members.key()),
                 "secrets__key_file": members.key_file(path, "secrets.key", members.key()),
                 "auth__tokens_file": members.key_file(path, "tokens", line)}
        env = {"AGENT_CA": str(authority.dir / "ca.pem"), "AGENT_TOKEN": admin}
        self.nodes = {}
        for name in NAMES:
            node = Member(authority.context(), env, node__slots=3, gossip__profile="local",
                          sandbox__grace="1s", callbacks__allow_private="yes", **files,
                          **authority.settings(name))
            node.binary = binary
            if self.nodes:
                node.settings["gossip.join"] = self["alpha"].settings["gossip.listen"]
            self.nodes[name] = node
            node.start()
        # Each knows another one to come back to.
        self["alpha"].settings["gossip.join"] = self["beta"].settings["gossip.listen"]

    def __getitem__(self, name):
        return self.nodes[name]

    def __iter__(self):
        return iter(self.nodes.values())

    def replace(self, name, binary, stop):
        """Stops the node, which leaves what runs there to the next start: of `binary`."""
        node = self[name]
        stop(node)
        node.binary = binary
        node.start()
        self.whole()

    def whole(self, but=()):
        want = sorted(set(NAMES) - set(but))

        def seen():
            """every node knows every other one, and can place runs there"""
            for node in (self[n] for n in want):
                r = node.http("GET", "/v1/nodes").json()
                alive = sorted(n["name"] for n in r["nodes"] if n["state"] == "alive")
                if alive != want or r["partial"]:
                    return False
                for other in want:
                    r = node.http("POST", "/v1/runs", shell("true", require=[f"node.name={other}"]))
                    if r.status != 202:
                        return False
            return True
        wait_for(seen, 40, 0.1)

    def close(self):
        with concurrent.futures.ThreadPoolExecutor() as pool:
            list(pool.map(Node.close, self))


@pytest.fixture
def release():
    return PREVIOUS


@pytest.fixture
def old_cluster(release, image_tar):
    binary = require_binary(release)
    path = pathlib.Path(tempfile.mkdtemp(prefix=PREFIX))
    path.chmod(0o755)
    c = Cluster(path, binary)
    try:
        for node in c:
            node.cli("push", image_tar)
        c.whole()
        yield c
    finally:
        c.close()
        shutil.rmtree(path)


class Load(threading.Thread):
    """Ten submits a second, each with a key, stubborn, at whichever node is there. At most eight
    wait at once, or their retries would keep a slow machine from ever catching up."""

    def __init__(self, nodes, name):
        super().__init__(daemon=True)
        self.nodes, self.name, self.accepted = list(nodes), name, {}
        self.over, self.clients = threading.Event(), []

    def one(self, i):
        payload = f"{self.name} {i}\n".encode()
        for node in itertools.islice(itertools.cycle(self.nodes), i, i + 400):
            try:
                r = node.http("POST", "/v1/jobs/work/runs", payload,
                              {"Idempotency-Key": f"{self.name}-{i}"}, timeout=10)
            except Exception:  # refused, or it ended in the middle: the next one is asked
                r = None
            if r is not None and r.status == 202:
                self.accepted[r.json()["id"]] = payload
                return
            time.sleep(0.05)

    def run(self):
        for i in itertools.count():
            if self.over.wait(0.1):
                break
            if len(self.clients) - len(self.accepted) >= 8:
                continue
            self.clients.append(threading.Thread(target=self.one, args=(i,), daemon=True))
            self.clients[-1].start()

    def close(self):
        self.over.set()
        self.join()
        for client in self.clients:
            client.join(60)
        assert len(self.accepted) == len(self.clients), "some were never accepted"


def leave(node):
    """As systemd does it (KillSignal of the unit)."""
    node.process.send_signal(signal.SIGQUIT)
    assert node.process.wait(20) == 0, node.log()[-3000:]


def why(c, record):
    """The record, its attempts, and what each node wrote of it."""
    log = [f"{n.settings['node.name']}: {line}" for n in c for line in n.log().splitlines()
           if record["id"] in line]
    return "\n".join([json.dumps(record), *log])


def version(binary):
    """With the revision: a release and what comes after it may have one number."""
    return subprocess.check_output([binary, "version"], text=True).splitlines()[0]


def schema(node):
    with sqlite3.connect(f"file:{node.data}/db/agent.db?mode=ro", uri=True) as db:
        return db.execute("PRAGMA user_version").fetchone()[0]


def pinned(entry, where, script, **fields):
    r = entry.http("POST", "/v1/runs", shell(script, require=[f"node.name={where}"], **fields))
    assert r.status == 202, r.body
    return r.json()["id"]


def long_runs(c, seconds):
    """One on each node, whose owner is another one. {run: where}"""
    runs = {}
    for i, where in enumerate(NAMES):
        runs[pinned(c[NAMES[i - 1]], where, LONG, env={"N": str(seconds * 10)})] = where
    for run in runs:
        wait_for(lambda: c["alpha"].run(run)["state"] == "running", 20)
    return runs


def assert_went_on(c, runs, seconds):
    records = ended(c, list(runs), seconds=90)
    want = "".join(f"1.{i}\n" for i in range(1, seconds * 10 + 1)).encode()
    for run, where in runs.items():
        r = records[run]
        assert (r["state"], r["attempt"], r["node"]) == ("succeeded", 1, where), r
        assert output(c["alpha"], run) == want


def works_both_ways(c, old, new):
    """What an old node and a new one do for each other."""
    for entry, where in ((old, new), (new, old)):
        run = pinned(c[entry], where, "cat; echo on $AGENT_NODE; echo log >&2")
        record = c[entry].wait_run(run, 20)
        assert (record["state"], record["node"]) == ("succeeded", where), record
        for reader in c:
            assert output(reader, run) == f"on {where}\n".encode()
            assert faults.log_of(reader, run) == b"log\n"
        # The table: a document, its next revision from the other one, and its end.
        name = f"from-{entry}-{next(NUMBER)}"
        faults.put_job(c[entry], name, shell("true", profile_key="/who", concurrency_per_key=1))
        wait_for(lambda: c[where].http("GET", f"/v1/jobs/{name}").status == 200, 10)
        faults.put_job(c[where], name, shell("exit 3"))
        wait_for(lambda: c[entry].http("GET", f"/v1/jobs/{name}").json()["revision"] == 2, 10)
        assert c[where].wait_run(trigger(c[entry], name))["exit_code"] == 3
        assert c[entry].http("DELETE", f"/v1/jobs/{name}").status in (200, 204)
        wait_for(lambda: c[where].http("GET", f"/v1/jobs/{name}").status == 404, 10)
        # Cancelled from the other side.
        run = pinned(c[entry], where, "sleep 60")
        wait_for(lambda: c[where].run(run)["state"] == "running", 20)
        assert c[where].http("POST", f"/v1/runs/{run}/cancel").status in (200, 202)
        assert c[entry].wait_run(run, 20)["state"] == "cancelled"
    # Claims: one key at both, at the same time, is one run.
    for i in range(5):
        got = {}

        def submit(name, key=f"both {old} {new} {i}", got=got):
            got[name] = trigger(c[name], "work", b"x", key=key)
        clients = [threading.Thread(target=submit, args=(n,)) for n in (old, new)]
        for t in clients:
            t.start()
        for t in clients:
            t.join()
        assert len(got) == 2 and len(set(got.values())) == 1, got


def replicated_both_ways(c, old, new):
    """Each keeps copies of what the other accepted."""
    for owner, holder in ((old, new), (new, old)):
        def kept():
            """a copy is on the other version's node"""
            run = trigger(c[owner], "work", b"copied")
            return run in copies(c[holder])
        wait_for(kept, 10, 0)


def assert_keys_hold(c, keyed):
    for node in c:
        assert {key: trigger(node, "work", b"x", key=key) for key in keyed} == keyed


def take_over(c, dead, heirs):
    """The node dies with runs of its own that wait; the others end them."""
    faults.put_job(c[dead], "slow", shell("cat; sleep 0.3", retries={"max": 5, "delay": "0s"}))
    runs = [trigger(c[dead], "slow", f"{i}\n".encode()) for i in range(40)]
    faults.kill_all_but_sandboxes(c[dead])
    records = ended(c, runs, dead=(dead,), seconds=60)
    assert {r["state"] for r in records.values()} == {"succeeded"}
    assert any(r["epoch"] == 2 for r in records.values())
    for i, run in enumerate(runs):
        assert output(c[heirs[0]], run) == f"{i}\n".encode()
    return runs


@pytest.mark.timeout(600)
def test_a_rolling_upgrade_under_load(old_cluster, image_tar):
    c = old_cluster
    stored = Stored(c, image_tar)
    recent = StoredSince05(c)
    assert version(PREVIOUS) != version(AGENT)
    versions = {n: schema(c[n]) for n in NAMES}
    faults.put_job(c["alpha"], "work", shell("cat; sleep 0.1", retries={"max": 5, "delay": "0s"}))
    wait_for(lambda: all(n.http("GET", "/v1/jobs/work").status == 200 for n in c), 10)
    keyed = {f"old {i}": trigger(c[NAMES[i % 3]], "work", b"x", key=f"old {i}") for i in range(12)}
    seconds = 15
    runs = long_runs(c, seconds)
    load = Load(c, "up")
    load.start()
    try:
        c.replace("alpha", AGENT, leave)
        stored.works()
        works_both_ways(c, "gamma", "alpha")
        replicated_both_ways(c, "gamma", "alpha")
        assert_keys_hold(c, keyed)
        c.replace("beta", AGENT, leave)
        works_both_ways(c, "gamma", "beta")
        recent.works()
        # The last old one does not leave, it dies: the new ones go on with its runs, and take
        # nothing away from what runs there.
        assert_went_on(c, runs, seconds)
        ended(c, stored.held, seconds=60)  # on gamma, they would rightly get a second attempt
        owned = take_over(c, "gamma", ("alpha", "beta"))
        c["gamma"].binary = AGENT
        c["gamma"].start()
        c.whole()
        after = long_runs(c, 8)
        c.replace("gamma", AGENT, leave)
        assert_went_on(c, after, 8)
    finally:
        load.over.set()
    load.close()
    records = ended(c, list(load.accepted), seconds=90)
    for run, payload in load.accepted.items():
        assert records[run]["state"] == "succeeded", why(c, records[run])
        assert output(c["alpha"], run) == payload
    for node in c:
        told = {run: node.run(run)["state"] for run in owned}
        assert set(told.values()) == {"succeeded"}, told
    assert_keys_hold(c, keyed)
    stored.works()
    stored.is_whole()
    recent.is_whole()
    print(f"{len(load.accepted)} runs accepted during the upgrade from {version(PREVIOUS)} to "
          f"{version(AGENT)}, none lost;",
          sum(r["attempt"] > 1 for r in records.values()), "executed again")
    back(c, versions, list(load.accepted)[:50])
    stored.works()
    stored.close()


@each_older_release
@pytest.mark.timeout(300)
def test_all_nodes_are_stopped_and_upgraded_together(old_cluster, image_tar):
    c = old_cluster
    stored = Stored(c, image_tar)
    faults.put_job(c["alpha"], "work", shell("cat"))
    keyed = {f"old {i}": trigger(c["alpha"], "work", b"x", key=f"old {i}") for i in range(12)}
    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(leave, c))
    for node in c:
        node.binary = AGENT
        node.start()
    c.whole()
    assert_keys_hold(c, keyed)
    stored.works()
    stored.is_whole()
    stored.close()


def stored_by(node):
    """The rows of every database, and the files of runs. A database's own bytes change whenever it
    is opened and closed, since SQLite then empties its write-ahead log."""
    found = {}
    for path in (p for top in ("db", "runs", "spool") for p in (node.data / top).rglob("*")):
        if path.suffix == ".db":
            with contextlib.closing(sqlite3.connect(f"file:{path}?mode=ro", uri=True)) as db:
                found[path] = [*db.execute("PRAGMA user_version"), *db.iterdump()]
        elif path.is_file() and not re.search(r"\.db-(wal|shm)$|/\.spare-", str(path)):
            found[path] = path.read_bytes()
    return found


def assert_refused(node, release, version_before):
    """The earlier release does not start on the stopped node's store, and says why. Its launcher
    tries again until it is told to end."""
    assert schema(node) > version_before
    logged = len(node.log())
    node.binary = str(release)
    node.start(wait=False)
    wait_until("the agent process has given up twice",
               lambda: node.log()[logged:].count("the agent process ended (exit 1)") >= 2)
    node.process.send_signal(signal.SIGQUIT)
    node.process.wait(20)
    assert f"agent.db has version {schema(node)} and this agent knows up to {version_before}: " \
        "it was written by a newer agent; run that one, or restore a backup" in node.log()[logged:]
    node.binary = AGENT


def back(c, versions, runs):
    """A node cannot go back to an earlier version of the store. With the new binary it is a member
    again, and knows what it knew."""
    node = c["beta"]
    told = {run: node.run(run) for run in runs}
    leave(node)
    if schema(node) != versions["beta"]:
        assert_refused(node, PREVIOUS, versions["beta"])
    node.start()
    c.whole()
    assert {run: node.run(run) for run in runs} == told
    works_both_ways(c, "beta", "gamma")


@each_release_since_0_3  # 0.2.0 cannot pause a queue
def test_payloads_outputs_and_logs_are_whole(release, make_node, image_tar):
    """Of runs that have ended and that wait, at their owner and at their replica. The second node
    dies before the upgrade, so the first has nothing of it but what the earlier release wrote."""
    stays = node_of(release, make_node, node__name="stays", gossip__profile="local")
    dies = node_of(release, make_node, node__name="dies", gossip__profile="local",
                   gossip__join=stays.settings["gossip.listen"])
    for node in stays, dies:
        members.wait_states(node, {"stays": "alive", "dies": "alive"})
        node.cli("push", image_tar)
    sizes, here = (0, 1, 1000, LIMIT, LIMIT + 1), {"require": ["node.name=stays"]}
    ended_here = Runs([stays, dies], "ended", sizes, **here).submit().wait(stays)
    copied = Runs([dies, stays], "copied", sizes, require=["node.name=dies"]).submit().wait(dies)
    faults.await_copied_ends(stays)
    queued = Runs([stays, dies], "queued", sizes, **here).tell(stays, "pause").submit()
    orphans = Runs([dies, stays], "orphans", sizes).tell(dies, "pause").tell(stays, "pause")
    orphans.submit()
    assert set(orphans.expected) <= set(copies(stays))
    leave(stays)
    faults.kill_both(dies)
    stays.binary = AGENT
    stays.start()
    ended_here.assert_whole(stays)
    stays.cli("nodes", "activate", "stays")  # it waits for the dead node
    queued.tell(stays, "resume").wait(stays).assert_whole(stays)
    for run in orphans.expected:
        wait_until("the run is taken over",
                   lambda: stays.http("GET", f"/v1/runs/{run}").json().get("epoch") == 2, 90, 0.1)
    orphans.tell(stays, "resume").wait(stays).assert_whole(stays)
    copied.assert_whole(stays, payloads=False)
    dies.binary = AGENT
    dies.start().stop()  # ends the workers that it left


@each_release
def test_an_upgraded_store_is_read_whole_or_refused_unchanged(release, make_node, image_tar):
    node = node_of(release, make_node)
    node.cli("push", image_tar)
    sizes, version_before = (1, 2 * LIMIT), schema(node)
    kinds = ("plain",) if release.parent.name == "0.2.0" else KINDS  # it has no workers
    before = Runs([node], "before", sizes, kinds).submit().wait(node)
    node.stop()
    node.binary = AGENT
    node.start()
    after = Runs([node], "after", sizes).submit().wait(node)
    queued = Runs([node], "queued", sizes).tell(node, "pause").submit()
    node.stop()
    if schema(node) == version_before:
        node.binary = str(release)
    else:
        upgraded = stored_by(node)
        assert_refused(node, release, version_before)
        refused = stored_by(node)
        assert [p for p in {*upgraded, *refused} if upgraded.get(p) != refused.get(p)] == []
    node.start()
    for runs in before, after, queued.tell(node, "resume").wait(node):
        runs.assert_whole(node)


def test_the_previous_release_takes_all_fields_that_it_knows(make_node, node_with_image):
    old = node_of(PREVIOUS, make_node, node__name="old")
    new = node_with_image(node__name="new", callbacks__allow_private="yes",
                          gossip__join=old.settings["gossip.listen"])
    for node in (new, old):
        members.wait_states(node, {"new": "alive", "old": "alive"})
        faults.put_job(node, "j", shell("true", rate="1/s", shm="1MiB", nice=3, init=False,
                                        files="/out",
                                        triggers={"schedules": [{"cron": "0 0 L * *"}]}))
        assert node.http("PUT", "/v1/quotas/j-", {"runs": 1}).status in (200, 201)
        assert node.http("GET", "/v1/status").json()["warnings"] == []
        assert node.http("POST", "/v1/runs", shell("true", size=5)).status == 202
    for run in new.http("GET", "/v1/runs").json()["runs"]:  # each node owns one
        new.wait_run(run["id"])
        new.cli("runs", "rm", run["id"])
        wait_for(lambda: old.http("GET", f"/v1/runs/{run['id']}").status == 404)
    for after in ({"pipeline": "j"}, {"job": "j", "each": "line"}, {"job": "j", "when": "payload"},
                  {"job": "j", "payload": "json"}, {"job": "j", "on": "missed"},
                  {"job": "j", "each": "json"}):
        put(new, "step", triggers={"after": [after], "hooks": [{"name": "h", "verify": "none"}]},
            callbacks=[{"url_secret": "chat", "format": "chat"}], trigger_options={"hook/h": {
                "methods": ["PUT"], "origins": ["*"], "id_from": "/a", "size_from": "/a"}})
        wait_for(lambda: Stored.document(old, "step") == Stored.document(new, "step"))
    for writer, reader in (new, old), (old, new):
        name = f"from-{writer.settings['node.name']}"
        faults.put_job(writer, name, shell(
            "true", hostname="h", rate="9/s", rate_per_key="5/s", profile_key="/who",
            callers=["env.Q"], triggers={"hooks": [{"name": "h", "verify": "none"}]},
            trigger_options={"hook/h": {"methods": ["GET"]}},
            require=[f"node.name={reader.settings['node.name']}"]))
        path = f"/v1/jobs/{name}"
        wait_for(lambda: reader.http("GET", path).status == 200)
        assert Stored.document(reader, name) == Stored.document(writer, name)
        assert writer.wait_run(trigger(writer, name))["state"] == "succeeded"


@pytest.mark.parametrize("count", [1, 2])
def test_a_small_cluster_is_upgraded_under_load(make_node, image_tar, count):
    nodes = []
    for name in NAMES[:count]:
        join = {"gossip__join": nodes[0].settings["gossip.listen"]} if nodes else {}
        nodes.append(node_of(PREVIOUS, make_node, node__name=name, **join))
    await_formed(nodes)
    nodes[0].cli("push", image_tar)
    faults.put_job(nodes[0], "work", shell("cat", concurrency=4))
    load = Load(nodes, "small")
    load.start()
    try:
        for node in [*reversed(nodes), nodes[0]]:
            goal = len(load.accepted) + 10
            wait_until("more runs are accepted", lambda goal=goal: len(load.accepted) >= goal, 60)
            leave(node)
            node.binary = AGENT
            node.start()
            await_formed(nodes)
    finally:
        load.close()
    for run, payload in load.accepted.items():
        assert nodes[0].wait_run(run)["state"] == "succeeded"
        assert output(nodes[0], run) == payload


def test_a_used_node_takes_nothing_from_the_previous_release(make_node):
    old, used = node_of(PREVIOUS, make_node, node__name="old"), make_node(node__name="used")
    old.cli("secret", "set", "real", stdin=b"x")
    used.cli("secret", "set", "trial", stdin=b"x")
    used.stop()
    used.settings["gossip.join"] = old.settings["gossip.listen"]
    used.start(wait=False)
    wait_until("it refuses", lambda: "node 'old' is refused" in used.log())
    leave(old)
    old.binary = AGENT
    old.start()
    wait_until("the upgraded node refuses", lambda: "were never one cluster" in old.log(), 60)
    assert b"trial" not in old.cli("secret", "ls").stdout


def test_a_used_node_of_the_previous_release_brings_nothing_by_gossip(make_node):
    new, used = make_node(node__name="new"), node_of(PREVIOUS, make_node, node__name="used")
    new.cli("secret", "set", "real", stdin=b"x")
    used.cli("secret", "set", "trial", stdin=b"x")
    used.stop()
    used.settings["gossip.join"] = new.settings["gossip.listen"]
    used.start(wait=False)
    wait_until("they meet", lambda: "node 'used' is refused" in new.log()
               or b"trial" in new.cli("secret", "ls").stdout)
    assert b"upgrade it" in new.cli("status", check=False).stdout
    new.stop()
    new.start()
    wait_until("they meet again",
               lambda: b"upgrade it" in new.cli("status", check=False).stdout, 60)
    assert b"trial" not in new.cli("secret", "ls").stdout


def test_the_previous_release_makes_no_first_join_but_returns():
    with contextlib.closing(Site()) as site:
        first, member = site.found(), site.join()
        site.await_members([first, member])
        first.cli("secret", "set", "real", stdin=b"x")
        member.stop()

        def join(machine):
            return subprocess.run(machine.inside(
                require_binary(PREVIOUS), "join", first.ip, "--token", site.made["join_token"],
                "--config", machine.config, *machine.words), env=site.env, capture_output=True)

        refused = join(site.machine())
        assert refused.returncode != 0 and b"upgrade it first" in refused.stderr
        returned = join(member)
        assert returned.returncode == 0, returned.stderr
        site.join()


def test_a_node_of_the_previous_release_is_missed(make_node):
    new = make_node(node__name="new")
    old = make_node(start=False, node__name="old", node__labels="zone=west",
                    gossip__join=new.settings["gossip.listen"])
    old.binary = require_binary(PREVIOUS)
    old.start()
    roster.wait_rows(new, "old")
    assert "does not answer" not in roster.head(new)
    assert roster.roster(new)["old"].items() >= {"state": "serving", "zone": "west"}.items()
    old.kill()
    roster.restart(new)
    assert "old is missing" in roster.head(new)


def test_a_step_is_refused_until_the_previous_release_is_gone(make_node, node_with_image):
    old = node_of(PREVIOUS, make_node, node__name="old")
    new = node_with_image(node__name="new", gossip__join=old.settings["gossip.listen"])
    step = shell("true", step="sort")
    for node in (new, old):
        members.wait_states(node, {"new": "alive", "old": "alive"})
    refusal = new.http("POST", "/v1/runs", step)
    assert refusal.status == 409 and b"upgrade old" in refusal.body
    assert old.http("POST", "/v1/runs", step).status == 422
    old.stop()
    old.binary = AGENT
    old.start()
    wait_until("the step is accepted", lambda: new.http("POST", "/v1/runs", step).status == 202)


def test_rounds_go_on_through_an_upgrade(make_node, image_tar):
    """The previous release begins the first round and the last. Each round has ends of both."""
    def end(node, job):
        node.wait_run(trigger(node, job))

    def await_awaited(*jobs):
        wait_until(f"the round awaits {jobs}", lambda: all(
            list_triggers(node, "z")[0]["awaited"] == list(jobs) for node in nodes))

    def upgrade(node):
        leave(node)
        node.binary = AGENT
        node.start()
        await_formed(nodes)

    a = node_of(PREVIOUS, make_node, node__name="a")
    b = node_of(PREVIOUS, make_node, node__name="b", gossip__join=a.settings["gossip.listen"])
    nodes = [a, b]
    await_formed(nodes)
    a.cli("push", image_tar)
    for job in "xy":
        put(a, job, "true")
    put(a, "z", "true", triggers={"after": [{"job": ["x", "y"]}]})
    rounds = [(b, b, a), (b, None, a), (a, None, b), (a, a, b), (a, None, b)]
    for count, (first, upgraded, second) in enumerate(rounds, 1):
        end(first, "x")
        await_awaited("y")
        end(second, "x")
        wait_until("it is skipped", lambda n=count: list_triggers(a, "z")[0]["skipped"] == n)
        if upgraded:
            upgrade(upgraded)
        end(second, "y")
        ended_runs(a, "z", count)
        await_awaited("x", "y")
    wait_until("the ends are used", lambda: not any(map(faults.open_outboxes, nodes)))
    assert ["inputs" in r["cause"] for r in runs_of(a, "z")] == [True] * 2 + [False] * 3
    assert list_triggers(b, "z")[0]["skipped"] == len(rounds)


def test_only_a_disk_that_this_release_was_given_is_a_limit(make_node, node_with_image):
    small = {"sandbox__disk_bytes": "8MiB", "node__disk": "400MiB"}
    old = node_of(PREVIOUS, make_node, node__name="old", **small)
    new = node_with_image(node__name="new", gossip__join=old.settings["gossip.listen"], **small)
    await_formed([new, old])
    job = shell("dd if=/dev/zero bs=1M count=10 > /tmp/f; true", require=["node.name=new"])
    faults.put_job(old, "stored", job)
    faults.put_job(new, "declared", job | {"disk": "8MiB"})

    def count_attempts(node, name):
        wait_until("the job is known", lambda: node.http("GET", f"/v1/jobs/{name}").status == 200)
        return node.wait_run(trigger(node, name), 60)["attempt"]
    assert [count_attempts(new, name) for name in ("stored", "declared")] == [2, 1]
    wait_until("it has the job", lambda: old.http("GET", "/v1/jobs/declared").status == 200)
    assert old.http("GET", "/v1/jobs/declared").json()["disk"] == 8 << 20
    old.stop()
    old.binary = AGENT
    await_formed([new, old.start()])
    assert [old.http("GET", f"/v1/jobs/{name}").json().get("disk")
            for name in ("stored", "declared")] == [None, "8MiB"]
    assert count_attempts(old, "declared") == 1


def test_lists_beside_a_node_of_the_previous_release(make_node, image_tar):
    new = make_node(node__name="new")
    old = make_node(start=False, node__name="old", gossip__join=new.settings["gossip.listen"])
    old.binary = require_binary(PREVIOUS)
    await_formed([new, old.start()])
    new.cli("push", image_tar)
    put(new, "j", "true")
    wait_until("the job is known", lambda: old.http("GET", "/v1/jobs/j").status == 200)
    runs = sorted((node.submit("j", "--delay", "1h") for node in [new] * 6 + [old] * 6),
                  reverse=True)
    for node, more in (old, ""), (new, ""), (new, "&summary=true"):
        for limit in 5, 11, 12:
            page = node.http("GET", f"/v1/runs?job=j&counts=true&limit={limit}{more}").json()
            assert [r["id"] for r in page["runs"]] == runs[:limit]
            assert page["next"] == (runs[limit - 1] if runs[limit:] else None)
            assert (page["counts"]["queued"], page["partial"]) == (12, [])
    summaries = new.http("GET", "/v1/run-summaries?jobs=j").json()
    assert summaries["partial"] == []
    assert [r["id"] for r in summaries["lists"]["j"]["runs"]] == runs


def test_the_previous_release_reads_a_failed_runs_data(make_node, image_tar):
    """Its command at a new node, and then any client at its node."""
    new = make_node(node__name="new")
    new.cli("push", image_tar)
    faults.put_job(new, "j", shell("echo part | tee /out/f; exit 3", files="/out"))
    run = new.wait_run(new.submit("j"))["id"]
    assert new.http("GET", f"/v1/runs/{run}/output").status == 409
    for args in ("output", run), ("files", run, "f"):
        assert subprocess.check_output([require_binary(PREVIOUS), *args],
                                       env={"AGENT_ADDR": new.addr}) == b"part\n"
    old = make_node(node__name="old", gossip__join=new.settings["gossip.listen"])
    await_formed([new, old])
    leave(old)
    old.binary = require_binary(PREVIOUS)  # as a member: that release makes no first join
    old.start()
    await_formed([new, old])
    answer = old.http("GET", f"/v1/runs/{run}/output")
    assert (answer.status, answer.body) == (200, b"part\n")


def test_a_sensor_leaves_the_session_that_all_clusters_shared(make_node, image_tar, broker):
    """The upgraded node gets what the broker has kept, and the other node is not left out."""
    def read_payloads(node):
        return {output(node, run["id"]).decode() for run in runs_of(node, "x")
                if run["state"] == "succeeded"}

    def publish_and_await(numbers, nodes):
        for number in numbers:
            broker.publish("t", number)
        for node in nodes:
            wait_for(lambda: read_payloads(node) >= set(map(str, numbers)))

    ours, theirs = nodes = [node_of(PREVIOUS, make_node,
                                    mqtt__url=f"mqtt://127.0.0.1:{broker.port}") for _ in range(2)]
    for node in nodes:
        node.cli("push", image_tar)
        put(node, "x", "cat", triggers={"sensors": [{"mqtt": "t"}]})
        subscribed(node, "t")
        node.stop()
    publish_and_await(range(40), [])
    ours.binary = AGENT
    ours.start()
    wait_for(lambda: read_payloads(ours) == set(map(str, range(40))))
    theirs.start()
    wait_for(lambda: "the former session for 't' is deleted" in ours.log(), 90)
    wait_for(lambda: broker.publish("t", "last") and "last" in read_payloads(theirs), 60)
    publish_and_await(range(50, 70), nodes)
    ours.stop()
    publish_and_await(range(70, 80), [theirs])
    ours.start()
    wait_for(lambda: read_payloads(ours) >= set(map(str, range(70, 80))))


def test_tags_in_a_mixed_cluster_and_after_the_upgrade(make_node):
    new = make_node(node__name="new", gossip__profile="local")
    new.stop()
    old = node_of(PREVIOUS, make_node, node__name="old", gossip__profile="local")
    stored = tags.push(old, "stored", "team/stored:1")
    leave(old)
    old.settings["gossip.join"] = new.settings["gossip.listen"]
    both = [new.start(), old.start()]
    for i, pusher in enumerate(both * 2):
        tags.push(pusher, f"v{i}")
        for node in both:
            wait_for(lambda: tags.runs(node, **tags.here(node)) == f"v{i}")
    wait_for(lambda: tags.served(new) == tags.served(old))
    old.cli("images", "rm", tags.TAG)  # the copy at the new node does not keep the tag alive
    wait_for(lambda: all(tags.runs(node)[0] == 422 for node in both))
    tags.push(new, "last")
    wait_for(lambda: tags.runs(old) == "last")
    new.cli("images", "rm", tags.TAG)
    wait_for(lambda: all(tags.runs(node)[0] == 422 for node in both))
    new.stop()
    late = tags.push(old, "late", "team/late:1")  # no other node hears of this one
    leave(old)
    old.binary = AGENT
    old.start()
    wait_for(lambda: tags.row(old, "team/late:1"))
    assert tags.row(old, "team/stored:1")["digest"] == stored
    assert tags.row(old, "team/late:1")["digest"] == late
    assert tags.runs(old, image="team/stored:1") == "stored" and tags.runs(old)[0] == 422


@each_release_since_0_4
def test_the_stored_state_of_triggers_follows_them_through_an_edit(release, make_node, image_tar):
    node = node_of(release, make_node)
    node.cli("push", image_tar)
    triggers = {"schedules": [HOURLY, {"run_every": "1s", "run_times": 1}, {"run_every": "1h"}],
                "sensors": [{"node": "load1", "when": f"value {sign} 0"} for sign in (">=", "<")],
                "after": [{"job": ["a", "b"]}, {"job": "c"}]}
    for name in "abc":
        put(node, name)
    put(node, "j", triggers=triggers)
    node.cli("trigger", "pause", "j/schedule/0")
    node.wait_run(trigger(node, "a"))
    ended_runs(node, "j", 2)
    planned = list_triggers(node, "j")[2]["next"]
    node.stop()
    node.binary = AGENT
    node.start()
    put(node, "j", triggers={kind: items[1:] + items[:1] for kind, items in triggers.items()})
    once, interval, hourly, *_ = list_triggers(node, "j")
    assert (once["fired"], once["next"], interval["next"]) == (1, [], planned)
    assert hourly["paused"] and not once["paused"]
    put(node, "b", triggers={"sensors": triggers["sensors"]})  # runs after the next reading
    wait_for(lambda: "after" in [r["trigger"] for r in runs_of(node, "j")])
    assert len(runs_of(node, "j")) == 3


@each_release
def test_what_a_lone_node_stored_opens(release, make_node, image_tar, tmp_path):
    node = node_of(release, make_node, node__name="alone",
                   secrets__key_file=members.key_file(tmp_path, "secrets.key", members.key()))
    node.cli("push", image_tar)
    node.cli("secret", "set", "word", stdin=b"sealed")
    faults.put_job(node, "j", shell("cat - $AGENT_SECRETS_DIR/word", secrets={"word": "word"},
                                    profile_key="/who", concurrency_per_key=1))
    before = node.wait_run(trigger(node, "j", b"ended "))
    document = Stored.document(node, "j")
    lab_image.push(node, "lab/marked:1", [lab_image.base_layer(), MARKED])
    run_marked(node)
    assert marks(node) == (1 if release.parent.name == "0.2.0" else 0)
    waiting = node.http("POST", "/v1/runs", shell(faults.PAUSE + "; echo went on")).json()["id"]
    wait_for(lambda: faults.pausing([node]))
    leave(node)
    node.binary = AGENT
    node.start()
    assert node.http("GET", "/v1/jobs/j").json() == document
    wait_for(lambda: tags.row(node, "lab/marked:1"))
    record = node.run(before["id"])
    assert all(record[k] == before[k] for k in ("state", "exit_code", "ended_at", "image_digest"))
    assert output(node, before["id"]) == b"ended sealed"
    faults.go_on([node])
    assert node.wait_run(waiting)["attempt"] == 1 and output(node, waiting) == b"went on\n"
    new = node.wait_run(trigger(node, "j", b"{} "))
    assert (output(node, new["id"]), new["limits"]["memory_basis"]) == (b"{} sealed", "learned")
    assert node.http("PUT", "/v1/jobs/j", document).json() == document  # with no new revision
    run_marked(node)
    assert marks(node) == 0


@each_older_release
def test_a_running_node_is_refused(release, make_node, node_with_image, image_tar):
    new = node_with_image(node__name="new")
    faults.put_job(new, "ours", shell("true"))
    old = node_of(release, make_node, node__name="old", gossip__join=new.settings["gossip.listen"])
    sentence = "node 'old' is refused: it runs a release before 0.6.0; upgrade that node"
    wait_for(lambda: "before 0.6.0 is refused" in str(new.http("GET", "/v1/status").json()))
    assert new.log().count(sentence) == 1
    r = new.http("POST", "/v1/peer/where", {}, {"Agent-Node": "old"})
    assert (r.status, r.json()["detail"]) == (403, sentence)
    old.cli("push", image_tar)
    faults.put_job(old, "theirs", shell("true"))
    theirs = trigger(old, "theirs")  # 0.5.0 starts nothing while a member refuses it
    assert new.wait_run(trigger(new, "ours"))["node"] == "new"
    assert not copies(new) and not copies(old)
    assert new.http("GET", "/v1/jobs/theirs").status == 404
    leave(old)
    old.binary = AGENT
    old.start(wait=False)
    wait_for(lambda: "were never one cluster" in new.log())
    assert new.http("GET", "/v1/jobs/theirs").status == 404
    old.stop()
    del old.settings["gossip.join"]
    assert old.start().wait_run(theirs)["state"] == "succeeded"
