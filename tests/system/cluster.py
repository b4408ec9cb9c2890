"""The cluster behind the fixture `make_cluster`, and the state in which a cluster has formed."""
import concurrent.futures

import faults
from conftest import Node, wait_for, wait_until
from faults import shell

NAMES = ("alpha", "beta", "gamma")
# Settings under which a death is noticed sooner, a node is full sooner, and a stop takes less time.
QUICK = {"gossip__profile": "local", "node__slots": 2, "sandbox__grace": "1s"}


def find_gap(names, get):
    """What a node still lacks to work with all the named nodes, or None. get(path) asks it."""
    listed = get("/v1/nodes").json()
    alive = {n["name"] for n in listed["nodes"] if n["state"] == "alive"}
    if alive != names or listed.get("partial"):
        return f"its live members are {sorted(alive)}, or one of them does not answer"
    waiting = [n["name"] for n in get("/v1/status").json()["nodes"]
               if n["name"] in names and n.get("fitness") == "catching_up"]
    if waiting:
        return f"{waiting} are catching up"
    if b'"not_joined"' in get("/readyz").body:
        return "its shared table has not matched a member's yet"
    for kind in "capability", "load":
        rows = get(f"/v1/table?type={kind}").json()["rows"]
        if lacking := names - {row["owner"] for row in rows}:
            return f"it lacks the {kind} of {sorted(lacking)}"
    rows = get("/v1/table?type=roster").json()["rows"]
    if len(names) > 1 and (lacking := names - {row["key"].removeprefix("node:") for row in rows}):
        return f"its roster lacks {sorted(lacking)}"
    return None


def await_formed(nodes, seconds=30, get=lambda node, path: node.http("GET", path)):
    """Waits until every node has every node as a live member that has caught up, and in its roster,
    and has the rows that placement needs."""
    names = {node.settings["node.name"] for node in nodes}
    for node in nodes:
        def find_own_gap():
            return find_gap(names, lambda path: get(node, path))
        try:
            wait_until("the cluster has formed", lambda: find_own_gap() is None, seconds, 0.1)
        except AssertionError as e:
            raise AssertionError(f"{e}; {node.settings['node.name']}: {find_own_gap()}\n"
                                 f"{node.log()[-3000:]}") from None


class Cluster:
    """Nodes by name. Each has the settings of `base`, and joins the first node."""

    def __init__(self, names=NAMES, base=QUICK, **settings):
        self.nodes, self.base = {}, base
        try:
            for name in names:
                self.add(name, **settings)
        except BaseException:
            self.close()
            raise

    def add(self, name, **settings):
        node = Node(node__name=name, **{**self.base, **settings})
        if self.nodes:
            first = next(iter(self.nodes.values()))
            node.settings["gossip.join"] = first.settings["gossip.listen"]
        self.nodes[name] = node
        return node.start()

    def __getitem__(self, name):
        return self.nodes[name]

    def __iter__(self):
        return iter(self.nodes.values())

    def whole(self, seconds=30):
        await_formed(self, seconds)

    def settled(self, node, requirement="node.name=gamma"):
        """A run that needs that node is accepted: its row has come."""
        def known():
            """the other node's capabilities are known"""
            r = node.http("POST", "/v1/runs", shell("true", require=[requirement]))
            return r.status == 202
        wait_for(known, 20, 0.1)

    def knows(self, job):
        wait_until(f"every node knows '{job}'",
                   lambda: all(n.http("GET", f"/v1/jobs/{job}").status == 200 for n in self))

    def kill(self, name):
        """Returns when all others know that it is dead."""
        faults.kill_launcher(self[name])
        others = [n for n in self if n.process.poll() is None]
        wait_until(f"all know that {name} is dead", lambda: all(
            m["state"] == "dead" for n in others
            for m in n.http("GET", "/v1/members").json()["members"] if m["name"] == name), 40, 0.1)

    def ready(self, image_tar, push_to):
        """Whole, the image on those nodes, and every node takes runs for every other one."""
        self.whole()
        for name in push_to:
            self[name].cli("push", image_tar)
        for node in self:
            for other in self.nodes:
                self.settled(node, f"node.name={other}")
        return self

    def close(self):
        with concurrent.futures.ThreadPoolExecutor() as pool:
            list(pool.map(Node.close, self))
