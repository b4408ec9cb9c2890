"""`agent apply` for a directory, with --prune and --dry-run; revisions and rollbacks."""
import contextlib
import json

import pytest

import netlab
import tenants
from conftest import IMAGE, Node, wait_until
from fake_node import FakeNode
from test_cli import agent
from test_docs import blocks, paste  # noqa: F401 (a fixture)

PRUNE = "--prune", "-l", "app=shop"


@pytest.fixture(scope="module")
def own_node(nothing_left, image_tar):
    node = Node().start()
    node.cli("push", image_tar)
    yield node
    node.close()


@pytest.fixture
def node(own_node):
    yield own_node
    for name in list_jobs(own_node):
        own_node.http("DELETE", f"/v1/jobs/{name}")


def job(name, after=None, **fields):
    triggers = {"triggers": {"after": [after]}} if after else {}
    image = {} if "code" in fields else {"image": IMAGE}
    return {"name": name, **image, "labels": {"app": "shop"}, **triggers, **fields}


def fill(directory, files):
    for name, content in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(content if isinstance(content, str) else json.dumps(content))
    return directory


def run(node, *args, **more):
    p = node.cli(*args, check=False, **more)
    return p.returncode, p.stdout.decode(), p.stderr.decode()


def apply(node, documents, *options, **more):
    return run(node, "apply", "-f", "-", *options, stdin=json.dumps(documents).encode(), **more)


def list_jobs(node, *options):
    return node.cli("jobs", "-q", *options).stdout.decode().split()


# ---- a directory ----

def test_the_manual_can_be_pasted(node, paste, image_tar):  # noqa: F811
    node.cli("push", image_tar, "team/report:1")
    p = paste("\n".join(blocks("packaging/manual/deploys.md")), AGENT_ADDR=node.addr)
    assert p.returncode == 0, p
    assert p.stdout.decode().endswith('job/report rolled back to revision 1 (as revision 3)\n'
                                      '  - image: "team/report:2"\n  + image: "team/report:1"\n')


def test_the_documents_of_a_project(node, tmp_path):
    fill(tmp_path, {
        "app/job.json": job("app", code={"from": IMAGE}, command=["cat", "v"]), "app/v": "good",
        "app/package.json": {"name": "app", "version": "1.0.0"},
        "app/node_modules/x/job.json": "{", ".github/workflows/ci.yml": "name: ci\nimage: x",
        "compose.yaml": "name: shop\nservices: {web: {image: x}}",
        "countries.json": [{"name": "Peru", "code": "PE"}],
        "jobs/a.yaml": f"name: a\nimage: {IMAGE}", "jobs/compose.yml": job("compose"),
        "tests/data/broken.json": "{", "products.data.json": [{"name": "x", "image": "x.png"}]})
    (tmp_path / "loop").symlink_to(".")
    code, out, err = run(node, "apply", "-f", tmp_path, "--exclude", "tests/data/",
                         "--exclude", "*.data.json")
    assert (code, out) == (0, "job/app created\njob/a created\njob/compose created\n"), err
    assert [line.split()[2] for line in err.splitlines() if "is skipped" in line] == \
        [f"{tmp_path}/countries.json", f"{tmp_path}/loop"]
    assert run(node, "submit", "-w", "app")[1] == "good"


@pytest.mark.parametrize("name, content, said", [
    ("z.yaml", "name: z\nimage: [", "z.yaml: line"),
    ("z.yaml", "", "contains no document"),
    ("compose.yaml", "name: compose\nimage: [", "add --exclude compose.yaml"),
    ("z.yaml", "nmae: z\nimage: x:1\nlabels: {app: shop}", 'with a "name"'),
    ("z/job.yaml", "services: {}", 'with a "name"'),
    ("z.json", job("early"), "job 'early' has two documents"),
    ("z.json", job("z", labels={"app": "other"}), "lacks the label app=shop"),
    ("z.json", job("z", {"job": "z"}), "a cycle"),
])
def test_a_mistake_is_found_before_any_push(node, tmp_path, name, content, said):
    apply(node, job("old"))
    fill(tmp_path, {"a/job.json": job("early", code={"from": IMAGE}), name: content})
    code, out, err = run(node, "apply", "-f", tmp_path, *PRUNE)
    assert (code, out) == (1, "") and said in err and "no job was changed" in err, err
    assert list_jobs(node) == ["old"] and "early" not in run(node, "images")[1]


def test_one_name_in_two_files(node, tmp_path):
    fill(tmp_path, {"a.json": job("twice", command=["a"]), "b.json": job("twice", command=["b"])})
    assert run(node, "apply", "-f", tmp_path)[0] == 1 and not list_jobs(node)
    code, _, err = run(node, "apply", "-f", tmp_path / "a.json", tmp_path / "b.json")
    assert code == 1 and "job 'twice' has two documents" in err and not list_jobs(node)


# ---- --prune ----

def test_prune(node, tmp_path):
    apply(node, [job("kept"), job("old"), job("other", {"job": "old"}, labels={"app": "shop2"}),
                 job("bare", labels={})])
    assert list_jobs(node, "-l", "app") == ["kept", "old", "other"]
    assert list_jobs(node, "-l", "app=shop2", "-n", "1") == ["other"]
    for options in ["--prune"], ["--prune", "-l", "app"], ["--prune", "-l", "app="]:
        assert apply(node, job("kept"), *options)[0] == 2
    assert run(node, "apply", "-f", tmp_path, *PRUNE)[0] == apply(node, [], *PRUNE)[0] == 1
    assert "no job was deleted" in apply(node, job("kept", memroy=1), *PRUNE)[2]
    warning = ("agent: warning: job 'other': its triggers.after names job 'old', "
               "which --prune deletes\n")
    assert apply(node, job("kept"), *PRUNE, "--dry-run") == \
        (0, "job/kept would stay as it is\njob/old would be deleted\n", warning)
    assert json.loads(apply(node, job("kept"), *PRUNE, "--dry-run", "-o", "json")[1])[1:] == \
        [{"name": "old", "deleted": True}]
    assert node.http("DELETE", "/v1/jobs/old", headers={"If-Match": '"999"'}).status == 412
    assert apply(node, job("kept"), *PRUNE) == (0, "job/kept unchanged\njob/old deleted\n", warning)
    assert list_jobs(node) == ["bare", "kept", "other"]


class StaleNode(FakeNode):
    """Lists one job on each page. The job c has changed since."""

    state = "catching_up"

    def route(self, conn, method, target, headers, body):
        if target == "/readyz":
            return self.problem(conn, 503, self.state, self.state)
        if target.startswith("/v1/jobs?"):
            names = [n for n in sorted(self.jobs) if n > target.partition("after=")[2]]
            return self.answer(conn, 200, {"jobs": [self.jobs[names[0]]],
                                           "next": names[0] if names[1:] else None})
        if target == "/v1/jobs/c" and headers.get("if-match") == '"7"':
            return self.problem(conn, 412, "precondition_failed", "another revision")
        return super().route(conn, method, target, headers, body)


def test_prune_at_a_stale_node():
    def prune():
        p = agent(stale, "apply", "-f", "-", *PRUNE, input=json.dumps(job("a")).encode())
        assert p.returncode == 1
        return p.stderr.decode()
    with contextlib.closing(StaleNode()) as stale:
        stale.jobs = {name: job(name, revision=7) for name in "abcd"}
        assert "needs a node that is ready" in prune() and len(stale.requests) == 1
        stale.state = "draining"
        assert "stopped at job 'c': it was changed" in prune() and sorted(stale.jobs) == list("acd")


# ---- --dry-run ----

def test_a_dry_run_warns_like_a_real_one(node, tmp_path):
    apply(node, [job("old"), job("held"), job("root"), job("left", {"job": "root"}, labels={})])
    node.cli("pause", "held")
    node.submit("held")
    fill(tmp_path, {"z/job.json": job("coded", code={"from": IMAGE}, image="made:dev"), "a.json": [
        job("join", {"job": ["left", "right"], "payload": "json"}),
        job("right", {"job": "root", "payload": "files"}), job("root", files="/out"),
        job("uses-code", image="made:dev"), job("held", priority=1),
        job("no-image", image="gone:1"), job("no-secret", secrets=["gone"]),
        job("no-prior", {"job": "old"}), job("no-files", {"job": "right", "payload": "files"}),
        job("no-node", require=["zone=moon"]),
        job("no-time", triggers={"schedules": [{"cron": "@at 2020-01-01T00:00:00Z"},
                                               {"cron": "0 3 * * *"}]}),
        job("no-broker", triggers={"sensors": [{"name": "s", "mqtt": "a/b"}]})]})

    def read_warnings(*options):
        code, _, err = run(node, "apply", "-f", tmp_path, *PRUNE, *options)
        assert code == 0, err
        return [line for line in err.splitlines()
                if line.startswith(("agent: warning: job '", "agent: note: job '"))]
    dry = read_warnings("--dry-run")
    assert list_jobs(node) == ["held", "left", "old", "root"]
    assert [line.split("'")[1] for line in dry] == \
        "join held no-image no-secret no-prior no-files no-node no-time no-broker".split()
    assert "is a join" in dry[0] and dry == read_warnings()


@pytest.mark.parametrize("more, status", [
    ({"document": []}, 400), ({"applied": {}}, 400), ({"aplied": []}, 400), ({"deleted": [1]}, 422),
    ({"applied": [1]}, 422), ({"applied": [{"name": "b", "triggers": {"after": 1}}]}, 422),
    ({"applied": [job("b", {"job": "a"})]}, 422), ({"deleted": ["b"] * 10001}, 422),
    ({"document": job("a", triggers=[1])}, 422), ({"applied": [job("b")] * 2}, 200)])
def test_a_preview_checks_its_request(node, more, status):
    body = {"document": job("a", {"job": "b"}), **more}
    assert node.http("POST", "/v1/jobs/a/preview", body).status == status


def test_nodes_that_cannot_give_nat(nothing_left, image_tar):
    def warn(at, *options):
        return apply(at, job("fetch", network="nat"), *options)[2]
    machine = netlab.Namespace()
    machine.sysctl("net.ipv4.ip_forward", 0)
    off = Node(machine, node__name="off")
    try:
        off.start()
        for said in warn(off, "--dry-run"), warn(off):
            assert 'no node can give the job the network "nat"' in said
            assert "ip_forward = 1" in said
        off.cli("push", image_tar)
        code, _, said = run(off, "submit", "fetch")
        assert code != 0 and "nat_forwarding = yes" in said
        machine.sysctl("net.ipv4.ip_forward", 1)
        off.cli("submit", "--wait", "fetch")
        assert '"nat"' not in warn(off)
    finally:
        off.close()
        machine.close()


# ---- revisions ----

def test_a_rollback_brings_the_code_back(node, tmp_path):
    document = job("site", code={"from": IMAGE}, command=["cat", "v"], cpus=0.3)
    for files in {"job.json": document, "v": "good"}, {"v": "bad"}:
        node.cli("apply", "-f", fill(tmp_path, files))
    assert run(node, "submit", "-w", "site")[1] == "bad"
    assert "to revision 1 (as revision 3)" in run(node, "rollback", "site")[1]
    assert run(node, "submit", "-w", "site")[1] == "good"
    rows = [line.split() for line in run(node, "revisions", "site")[1].splitlines()[1:]]
    assert [(row[0], row[-1]) for row in rows] == [("3", "image"), ("2", "image"), ("1", "-")]
    assert run(node, "revisions", "site", 1)[1] == "from revision 1 to 3: no difference\n"
    assert "  + image: " in run(node, "revisions", "site", 1, 2)[1]
    assert rows[1][3] in run(node, "inspect", "site", "--revision", 2)[1]
    assert run(node, "rollback", "site", 1)[1] == "job/site unchanged: it equals revision 1\n"
    assert node.http("POST", "/v1/jobs/site/rollback", headers={"If-Match": '"2"'}).status == 412
    for command in "rollback", "revisions":
        assert [run(node, command, *words)[0] for words in
                (["site", 4], ["nobody"], ["site", 0], ["site", "x"])] == [1, 1, 2, 2]
    node.cli("jobs", "rm", "site")
    assert node.http("POST", "/v1/jobs/site/rollback?to=1").status == 404


def test_a_rollback_restores_every_field(node):
    example = blocks("packaging/manual/jobs.md", "## The job document", "## What a job sees")[-1]
    document = {**json.loads(example), "name": "whole"}
    for each in document, job("whole"):
        assert apply(node, each)[0] == 0
    node.cli("rollback", "whole", "--force")
    assert apply(node, document)[1] == "job/whole unchanged\n"


def test_revisions_come_in_pages(node):
    for n in range(12):
        node.http("PUT", "/v1/jobs/often", job("often", priority=n))
        node.submit("often", "--delay", "1h")  # keeps the revision
    assert node.http("GET", "/v1/jobs/often/revisions").json()["next"] == "3"
    assert run(node, "revisions", "often", "-q")[1].split() == [str(12 - n) for n in range(12)]
    assert run(node, "revisions", "often", "-q", "-n", 2)[1] == "12\n11\n"


@pytest.mark.parametrize("kind, fields", [("image", {"image": "gone:1"}),
                                          ("image", {"image": "gone:1@sha256:" + "0" * 64}),
                                          ("secret", {"secrets": ["gone"]})])
def test_a_rollback_to_what_is_gone(node, kind, fields):
    name = f"{kind}{len(str(fields))}"
    apply(node, job(name, **fields))
    assert "no earlier revision" in run(node, "rollback", name)[2]
    apply(node, job(name))
    code, _, err = run(node, "rollback", name)
    assert code == 1 and f"revision 1 needs the {kind} 'gone" in err
    code, out, err = run(node, "rollback", name, "--force")
    assert code == 0 and "as revision 3" in out and f"{kind} 'gone" in err


def test_a_tenant_at_a_node_that_joined_later(nothing_left, tmp_path):
    with tenants.Cluster(tmp_path, 1) as world:
        red = world.tenant("red-")
        red.push(tmp_path, "red-image:1")
        own = job("red-job", image="red-image:1")
        apply(world.admin, [job("blue-job"), job("red-old"), {**own, "secrets": ["blue-secret"]}])
        for priority in 2, 3:
            apply(red, {**own, "priority": priority})
        world.nodes.append(world.node("n1"))
        tenants.tls_ready(world.nodes[1].start(wait=False), world.nodes[1].tls)
        red.everywhere("all know the job", "/v1/jobs/red-job/revisions",
                       lambda a: len(a.json().get("revisions", [])) == 3)
        wait_until("n1 is ready", lambda: red.http("GET", "/readyz", at=1).status == 200)
        assert red.http("GET", "/v1/jobs/red-job?revision=2", at=1).status == 404
        assert "(403)" in run(red, "rollback", "red-job", 1, "--force", at=1)[2]
        red.cli("rollback", "red-job", at=1)
        now = red.ok("GET", "/v1/jobs/red-job")
        assert (now["revision"], now["priority"], now["applied_by"]) == (4, 2, "red-token")
        assert apply(red, own, *PRUNE, at=1)[0] == 0
        assert list_jobs(world.admin) == ["blue-job", "red-job"]
        world.nodes[0].kill()
        assert "the node n0, which did not send" in run(red, "rollback", "red-job", 2, at=1)[2]


# ---- messages ----

def test_messages_about_a_job_that_exists(node):
    apply(node, job("two", image="gone:1"))
    assert "job 'two' has no runs" in run(node, "debug", "two")[2]
    code, _, err = run(node, "submit", "two")
    assert code == 1 and "gone" in err and "no job has that name" not in err


def test_a_line_of_a_batch_has_one_number(node):
    apply(node, job("lines"))
    answer = node.http("POST", "/v1/jobs/lines/batches", '{}\n  {"args": x}\n',
                       {"Content-Type": "application/x-ndjson"})
    assert answer.json()["detail"].startswith("line 2, column 12: ")


def test_prune_does_not_start_the_waiting_runs_of_a_paused_job(shared_node, image, tmp_path):
    document = {"image": IMAGE, "command": ["true"], "labels": {"app": "held"}}
    (tmp_path / "job.json").write_text(json.dumps({"name": "held-kept", **document}))
    prune = "apply", "-f", tmp_path / "job.json", "--prune", "-l", "app=held"
    shared_node.http("PUT", "/v1/jobs/held", document)
    shared_node.cli("pause", "held")
    run = shared_node.submit("held")
    p = shared_node.cli(*prune, check=False)
    assert p.returncode == 1 and b"agent cancel --all -j held" in p.stderr
    assert shared_node.run(run)["state"] == "queued"
    shared_node.cli("cancel", "--all", "-j", "held")
    assert b"job/held deleted" in shared_node.cli(*prune).stdout


def test_apply_warns_of_a_batch_that_keeps_its_revision(shared_node, image):
    document = {"name": "mapped", "image": IMAGE, "command": ["sleep", "600"]}
    shared_node.http("PUT", "/v1/jobs/mapped", document)
    batch = shared_node.http("POST", "/v1/jobs/mapped/batches", {"count": 1}).json()["id"]
    wait_until("the batch no longer counts as a waiting run", lambda: shared_node.http(
        "GET", "/v1/batches?state=running&job=mapped").json()["batches"])
    p = shared_node.cli("apply", "-f", "-", stdin=json.dumps({**document, "nice": 1}).encode())
    shared_node.cli("cancel", batch)
    assert f"batch {batch} goes on with an older revision" in p.stderr.decode()
