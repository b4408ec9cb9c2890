"""Two tenants under /2: red tries every route on what is blue's, with blue's project id, at both
nodes. All that is blue's has "blue" in its name or its text."""
import re

import pytest

from conftest import TOP, wait_until
from iron_api import CALL, PROJECT, Iron, zip_of
from tenants import Cluster
from test_iron import login

ROUTES = [(method, f"/2/projects/{PROJECT}{path}" if below else f"/2/{path}")
          for method, below, path in re.findall(r'{ "(GET|POST|PUT|DELETE)", (P)? ?(?:"(.*?)")?,',
                                                (TOP / "agent/iron/uv_routes.c").read_text())]
FILES = zip_of({"run": "#!/bin/sh\ncat $PAYLOAD_FILE"})


class World:
    def __init__(self, cluster, directory):
        self.admin = cluster.admin
        for name in "red", "blue":
            tenant = cluster.tenant(f"{name}-")
            tenant.push(directory, f"{name}-image:1")
            setattr(self, name, [Iron(n, tenant.token, PROJECT, n.tls) for n in cluster.nodes])
        blue = self.blue[0]
        code = blue.upload({"name": "blue", "image": "blue-image:1", "command": "./run"}, FILES)
        self.ids = {"codes": code.json()["id"], "tasks": blue.queue("blue", "blue"),
                    "schedules": blue.schedule("blue", "blue", delay=3600), "clusters": "default"}
        assert blue.wait(self.ids["tasks"])["status"] == "complete"
        self.waiting = blue.queue("blue", "blue", delay=3600)
        self.blue[1].knows(self.ids["codes"])
        wait_until("both know the schedule",
                   lambda: self.blue[1].ok("GET", "schedules")["schedules"])

    def of_blue(self):
        return [self.blue[0].ok("GET", path) for path in (
            "codes", "schedules", f"tasks/{self.waiting}", f"tasks/{self.ids['tasks']}")]


@pytest.fixture(scope="module")
def world(nothing_left, tmp_path_factory):
    directory = tmp_path_factory.mktemp("tenants")
    with Cluster(directory, 2, iron__network="none") as cluster:
        yield World(cluster, directory)


def test_no_route_reaches_another_tenant(world):
    assert len(ROUTES) > 30
    before = world.of_blue()
    for red in world.red:
        for method, path in ROUTES:
            kind = re.search(r"(\w+)/{}", path)
            for name, task in ("blue", world.waiting), ("blue-blue", world.ids["tasks"]):
                one = {"code_name": name}
                body = {"tasks": [one], "schedules": [one], "name": name, "image": "blue-image:1",
                        "percent": 9, **login("")}
                target = path.replace("{}", {**world.ids, "tasks": task}[kind[1]] if kind else "")
                r = red.http(method, f"{target}?code_name={name}", body)
                if kind and kind[1] != "clusters":
                    assert r.status == 404, (method, path, r.body)
                elif method == "GET":
                    assert r.status == 200 and b"blue" not in r.body, (path, r.body)
                else:
                    assert r.status in (403, 404), (path, r.body)
        assert red.tasks() == []
    assert world.of_blue() == before
    assert world.blue[1].log(world.ids["tasks"]) == "blue"
    wait_until("blue has its own", lambda: len(world.blue[1].tasks()) == 2)


def test_a_zip_does_not_make_anothers_image_ones_own(world):
    r = world.red[0].upload({"name": "stolen", "image": "blue-image:1"}, FILES)
    assert r.status == 403 and "image" in r.json()["msg"]


def test_a_task_reaches_no_other_tenant(world):
    red = world.red[0]
    red.register("curious", CALL + f"""for list in codes tasks schedules; do api $list; done
        for path in codes/{world.ids["codes"]} tasks/{world.ids["tasks"]}/log; do
            api $path 2>&1 | grep -o ' 404'
        done""", image="red-image:1")
    said = red.run("curious")
    assert "curious" in said and "blue" not in said and said.endswith(" 404\n 404\n")


def test_a_wider_project_is_not_the_tenants_to_command(world):
    """The tasks of the operator's code see the operator's project."""
    red = world.red[0]
    Iron(red.node, world.admin.token, PROJECT, red.tls).register("red-wide", image="red-image:1")
    r = red.node.http("POST", '/v1/jobs/red-wide/runs?spec={"command":["true"]}', None,
                      {"Authorization": f"Bearer {red.token}"}, tls=red.tls)
    assert r.status == 403, r.body


def test_a_quota_holds(world):
    red = world.red[0]
    red.register("many", image="red-image:1")
    world.admin.ok("PUT", "/v1/quotas/red-", {"queued": 2})
    later = {"tasks": [{"code_name": "many", "delay": 3600}]}
    wait_until("the queue is full", lambda: red.http("POST", "tasks", later).status == 503)
    red.refused(503, "quota", "POST", "tasks", later)
    assert world.blue[0].run("blue", "goes on") == "goes on"
