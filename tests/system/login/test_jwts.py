"""JWTs in place of tokens, and the scope secrets: against a mock issuer."""
import concurrent.futures
import contextlib
import http.client
import json
import os
import pathlib
import subprocess
import sys
import time
from collections.abc import Callable, Iterator

import pytest

import members
from conftest import AGENT, IMAGE, TOP, Node, wait_until
from login.mock_issuer import CONFIGURATION, Issuer
from test_auth import basic, bearer, new_token
from test_closed_cluster import Closed


class Lab(Closed):
    """alpha and beta accept the issuer's JWTs, and gamma has no such settings."""

    def __init__(self, path: pathlib.Path) -> None:
        self.issuer = Issuer(path)
        settings = self.issuer.list_settings()
        super().__init__(path, each={"alpha": settings, "beta": settings},
                         http__names="jobs.example.test",
                         secrets__key_file=members.key_file(path, "secrets.key", members.key()))
        self.developer = self.issuer.sign(groups=["developers"])

    def call(self, token: str, method: str, path: str, body: object = None, at: str = "alpha",
             **headers: str) -> http.client.HTTPResponse:
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        return self.nodes[at].http(method, path, body, {**bearer(token), **named},
                                   tls=self.authority.context())

    def count_alive(self, at: str) -> int:
        nodes = self.call(self.admin, "GET", "/v1/nodes", at=at).json()["nodes"]
        return sum(n["state"] == "alive" for n in nodes)


@pytest.fixture(scope="module")
def lab(nothing_left: None, tmp_path_factory: pytest.TempPathFactory,
        image_tar: pathlib.Path) -> Iterator[Lab]:
    with contextlib.closing(Lab(tmp_path_factory.mktemp("login"))) as made, \
            contextlib.closing(made.issuer):
        wait_until("the cluster is whole",
                   lambda: all(made.count_alive(name) == 3 for name in made.nodes), 60, 0.2)
        made.cli("alpha", "push", image_tar)
        yield made
        assert all(made.developer.split(".")[2] not in n.log() for n in made.nodes.values())


def test_only_a_valid_jwt_with_a_rule_has_rights(lab: Lab) -> None:
    me = lab.call(lab.developer, "GET", "/v1/me").json()
    assert (me["name"], me["scopes"]) == (
        "company:ann@example.test", ["read", "submit", "apply", "push", "secrets"])
    assert lab.call(lab.developer, "GET", "/v1/tokens").status == 403
    for claims, status, words in (
            ({"groups": ["sales"]}, 403, "no rule"), ({"aud": "wiki"}, 401, "'aud'"),
            ({"iss": f"{lab.issuer.url}/other"}, 401, "'iss'"), ({"exp": 1}, 401, "expired"),
            ({"exp": None}, 401, "'exp'"), ({"nbf": time.time() + 900}, 401, "not valid before"),
            ({"key": "forged"}, 401, "signature is wrong")):
        answer = lab.call(lab.issuer.sign(**{"groups": ["platform"], **claims}), "GET", "/v1/jobs")
        assert answer.status == status and words in answer.json()["detail"], claims
    assert b"begins with agt_" in lab.call(lab.developer, "GET", "/v1/jobs", at="gamma").body


def test_the_clients_take_a_jwt_and_the_trail_names_its_subject(lab: Lab) -> None:
    subject = "repo:acme/" + "long" * 30
    token = lab.issuer.sign(groups=["developers"], sub=subject, email=None, more="x" * 9000)
    alpha = lab.nodes["alpha"]
    env = {"AGENT_CA": str(lab.authority.dir / "ca.pem"), "AGENT_TOKEN": token}
    job = {"name": "report", "image": IMAGE, "command": ["echo", "hello"]}
    alpha.cli("apply", "-f", "-", stdin=json.dumps(job).encode(), env=env)
    assert alpha.cli("submit", "--wait", "report", env=env).stdout == b"hello\n"
    program = "import agentjobs; agentjobs.Client().job('report').submit()"
    subprocess.run([sys.executable, "-c", program],
                   env={**os.environ, **env, "AGENT_ADDR": alpha.addr,
                        "PYTHONPATH": str(TOP / "packaging/python")}, check=True)
    assert alpha.http("GET", "/v2/", None, basic(token), tls=lab.authority.context()).status == 200
    assert lab.call("none", "POST", "/2015-03-31/functions/report/invocations", b"{}",
                    X_Amz_Security_Token=token).status == 200
    name = lab.call(token, "GET", "/v1/jobs/report").json()["applied_by"]
    assert name.startswith("company:repo:acme/long") and len(name) == 64
    records = json.loads(lab.cli("beta", "audit", "--by", name, "-o", "json").stdout)["records"]
    assert {r["subject"] for r in records} == {subject}
    assert ("PUT", "/v1/jobs/report") in {(r["method"], r["path"]) for r in records}


def test_each_member_verifies_for_itself(lab: Lab) -> None:
    token = lab.issuer.sign(groups=["developers"], more="x" * 9000)
    runs = {name: lab.call(lab.admin, "POST", "/v1/runs", {"image": IMAGE, "command": ["true"]},
                           at=name).json()["id"] for name in ("beta", "gamma")}
    answer = lab.call(token, "GET", f"/v1/runs/{runs['beta']}")
    assert (answer.status, answer.headers["Agent-Answered-By"]) == (200, "beta")
    answer = lab.call(token, "GET", f"/v1/runs/{runs['gamma']}")
    assert answer.status == 502 and b"'gamma' does not accept this login" in answer.body
    wait_until("only gamma is missing",
               lambda: lab.call(token, "GET", "/v1/runs").json()["partial"] == ["gamma"])


def test_a_rule_makes_a_tenant(lab: Lab) -> None:
    token = lab.issuer.sign(groups=["shop"])
    job = {"image": IMAGE, "secrets": ["db"]}
    assert lab.call(token, "PUT", "/v1/jobs/other", job).status == 403
    assert b"secrets" in lab.call(token, "PUT", "/v1/jobs/shop-a", job).body
    assert lab.call(token, "GET", "/v1/jobs").json()["jobs"] == []
    clash = lab.call(lab.admin, "POST", "/v1/tokens",
                     {"name": "s", "scopes": "read", "prefix": "sh"})
    assert clash.status == 409 and b"the login rule 'shop'" in clash.body
    assert all(t["scopes"] for t in lab.call(lab.admin, "GET", "/v1/tokens").json()["tokens"])


def test_a_jwt_leads_to_no_join(lab: Lab) -> None:
    token = lab.issuer.sign(groups=["platform"])
    assert lab.call(token, "POST", "/v1/join", {}).status == 403
    for scope in "admin", "join":
        assert lab.call(token, "POST", "/v1/tokens", {"name": "t", "scopes": scope}).status == 403
        record = {"name": "t", "value": new_token("t", scope)[1]}
        assert lab.call(token, "POST", "/v1/restore/tokens", record).status == 403
    made = lab.call(token, "POST", "/v1/tokens", {"name": "t", "scopes": "read"}).json()
    assert made["created_by"] == "company-ann@example.test"
    assert lab.call(made["token"], "GET", "/v1/jobs").status == 200


def test_other_pages_cannot_use_a_jwt(lab: Lab) -> None:
    own, other = "https://jobs.example.test", "https://other.example.test"
    for status, headers in (
            (200, {"Origin": own, "Sec_Fetch_Site": "same-origin"}),
            (200, {"Sec_Fetch_Site": "none"}), (403, {"Sec_Fetch_Site": "same-site"}),
            (403, {"Sec_Fetch_Site": "cross-site"}), (403, {"Origin": "null"}),
            (403, {"Origin": f"{own}:8443", "Sec_Fetch_Site": "same-site"}),
            (403, {"Origin": other, "Sec_Fetch_Site": "same-origin"})):
        assert lab.call(lab.developer, "GET", "/v1/jobs", **headers).status == status, headers
    assert b"takes no login" in lab.call(lab.developer, "POST", "/v1/hooks/a/b").body
    assert lab.call(lab.issuer.sign(aud="wiki"), "POST", "/v1/hooks/a/b").status == 401


def test_the_scope_secrets(lab: Lab) -> None:
    def make_token(name: str, scopes: str, **more: str) -> str:
        document = {"name": name, "scopes": scopes, **more}
        return lab.call(lab.admin, "POST", "/v1/tokens", document).json()["token"]

    def list_names(token: str) -> set[str]:
        return {s["name"] for s in lab.call(token, "GET", "/v1/secrets").json()["secrets"]}

    keeper, red = make_token("keeper", "secrets"), make_token("red", "secrets", prefix="red-")
    others = make_token("others", "read,submit,apply,push,call")
    assert lab.call(lab.admin, "PUT", "/v1/secrets/registry-a.test", b"a:b").status == 200
    for token, name, status in ((keeper, "db", 200), (keeper, "registry-a.test", 403),
                                (keeper, "_notify", 403), (others, "db", 403), (red, "db", 403),
                                (red, "red-db", 200)):
        assert lab.call(token, "PUT", f"/v1/secrets/{name}", b"x").status == status, name
    assert list_names(keeper) == {"db", "red-db"} and list_names(red) == {"red-db"}
    assert "registry-a.test" in list_names(lab.admin)
    assert lab.call(keeper, "DELETE", "/v1/secrets/registry-a.test").status == 403
    assert lab.call(keeper, "DELETE", "/v1/secrets/db").status == 200


# -- one node, whose settings and issuer change

@pytest.fixture
def issuer(tmp_path: pathlib.Path) -> Iterator[Issuer]:
    with contextlib.closing(Issuer(tmp_path)) as made:
        yield made


def write_settings(node: Node, settings: dict[str, str]) -> None:
    (node.dir / "agent.conf").write_text("".join(
        "[{}]\n{} = {}\n".format(*key.split("."), value) for key, value in settings.items()))


def start_node(make_node: Callable[..., Node], settings: dict[str, str]) -> Node:
    node = make_node(start=False)
    node.settings["auth.tokens_file"] = members.key_file(node.dir, "tokens", "")
    node.settings["config"] = node.dir / "agent.conf"
    write_settings(node, settings)
    return node.start()


def get_status(node: Node, token: str) -> int:
    return node.http("GET", "/v1/me", None, bearer(token)).status


def reload_node(node: Node) -> None:
    before = node.log().count("SIGHUP:")
    node.reload()
    wait_until("it has reloaded", lambda: node.log().count("SIGHUP:") > before)


def open_stream(node: Node, token: str) -> http.client.HTTPResponse:
    connection = http.client.HTTPConnection(node.ip, node.port, timeout=60)
    connection.request("GET", "/v1/events", headers=bearer(token))
    answer = connection.getresponse()
    assert answer.status == 200
    return answer


def await_break(stream: http.client.HTTPResponse) -> None:
    with pytest.raises((http.client.IncompleteRead, ConnectionError)):
        stream.read()


def test_keys_are_cached_rotated_and_kept_while_the_issuer_is_down(
        make_node: Callable[..., Node], issuer: Issuer) -> None:
    node = start_node(make_node, issuer.list_settings())
    first, second, unknown = (issuer.sign(kid, groups=["developers"])
                              for kid in ("first", "second", "unknown"))
    assert [get_status(node, first) for _ in range(5)] == [200] * 5
    assert issuer.requests == [CONFIGURATION, "/keys"]
    stream = open_stream(node, first)

    issuer.published = ["second"]
    issuer.may_answer.clear()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        waiting = [pool.submit(get_status, node, second) for _ in range(3)]
        wait_until("the node asks", lambda: len(issuer.requests) == 3)
        assert get_status(node, first) == 200
        issuer.may_answer.set()
        assert [w.result() for w in waiting] == [200] * 3
    await_break(stream)
    assert {get_status(node, token) for token in [first, unknown] * 10} == {401}
    assert len(issuer.requests) <= 6  # one more fetch, if this machine is very slow

    issuer.status = 500
    reload_node(node)
    wait_until("the log says why", lambda: "the answer is 500" in node.log())
    assert (get_status(node, second), get_status(node, unknown)) == (200, 503)

    issuer.may_answer.clear()  # a fetch that hangs does not keep the node from stopping
    asked = len(issuer.requests)
    reload_node(node)
    wait_until("the node asks", lambda: len(issuer.requests) > asked)
    assert node.stop() == 0


def test_an_issuer_without_keys_is_a_problem_until_it_answers(
        make_node: Callable[..., Node], issuer: Issuer) -> None:
    def list_details() -> list[str]:
        problems = node.http("GET", "/v1/problems", None, bearer(reader)).json()["problems"]
        return [p["detail"] for p in problems if p["code"] == "issuer_keys"]

    issuer.status = 403
    node = start_node(make_node, issuer.list_settings())
    reader, line = new_token("reader", "read")
    pathlib.Path(node.settings["auth.tokens_file"]).write_text(line + "\n")
    reload_node(node)
    developer = issuer.sign(groups=["developers"])
    assert {get_status(node, developer) for _ in range(30)} == {503}
    (detail,) = list_details()
    assert "'company'" in detail and "the answer is 403" in detail
    assert len(issuer.requests) <= 6
    issuer.status = 200
    wait_until("the node has the keys", lambda: not list_details())
    assert get_status(node, developer) == 200


def test_a_reload_and_an_expiry_end_open_requests(
        make_node: Callable[..., Node], issuer: Issuer) -> None:
    settings = issuer.list_settings()
    node = start_node(make_node, {})
    developer, admin = issuer.sign(groups=["developers"]), issuer.sign(groups=["platform"])
    assert get_status(node, developer) == 401

    write_settings(node, {**settings, "issuers.company": f"{issuer.url}, audience=agent"})
    reload_node(node)
    assert get_status(node, developer) == 503
    assert "certificate" in node.log() and issuer.requests == []

    write_settings(node, settings)
    reload_node(node)
    streams = [open_stream(node, token) for token in (developer, admin)]
    await_break(open_stream(node, issuer.sign(groups=["developers"], exp=time.time() + 4)))
    write_settings(node, {**settings, "logins.developers": "company, claim:sub=bob, scopes=read"})
    reload_node(node)
    await_break(streams[0])
    assert get_status(node, developer) == 403
    assert node.log().count("audit: ended a request") == 2

    write_settings(node, {})
    reload_node(node)
    await_break(streams[1])
    write_settings(node, settings)
    checked = subprocess.run([AGENT, "config", "check", node.dir / "agent.conf"],
                             capture_output=True, check=False)
    assert checked.returncode != 0 and b"[issuers] needs a node that asks" in checked.stderr
