"""What the cluster did over time, and the other calls that a dashboard stands on."""
import pytest

import faults
import soak
from conftest import wait_until
from test_auth import Keys, bearer
from test_chains import call
from test_cluster import own_cluster  # noqa: F401 (a fixture)
from test_triggers import put


def buckets(node, query="since=1h"):
    r = node.http("GET", f"/v1/history?{query}")
    assert r.status == 200, r.body
    return r.json()["buckets"]


def failed(node, query="since=1h"):
    return sum(b["failed"] for b in buckets(node, query))


def last_of(node, job):
    return node.http("GET", f"/v1/triggers?job={job}").json()["triggers"][0].get("last", {})


def test_the_history_outlives_a_node_and_a_restart(own_cluster):
    a, b, g = c = own_cluster()
    put(g, "j", "sleep 0.5; false", retries={"max": 0}, require=["node.name=gamma"],
        triggers={"hooks": [{"name": "h", "verify": "none"}]})
    c.knows("j")
    assert last_of(a, "j") == {}
    runs = [call(node, "j") for node in (a, b, g)]
    runs.append(g.wait_run(g.http("POST", "/v1/triggers/fire/j/h").json()["id"]))
    wait_until("all have told", lambda: failed(a) == 4 and last_of(a, "j"))
    c.kill("gamma")
    a.stop()
    a.start()
    assert failed(a) == 4 and last_of(a, "j")["run"] == runs[-1]["id"]
    ran = sum(r["run_seconds"] for r in a.http("GET", "/v1/runs?job=j").json()["runs"])
    assert sum(sum(x["busy_seconds"].values()) for x in buckets(a)) >= max(2, ran - 0.1)
    assert max(sum(x["slots"].values()) for x in buckets(a)) == 6
    lines = [x.split() for x in a.cli("history", "--no-headers").stdout.splitlines()]
    assert sum(int(x[2]) for x in lines) == 4
    a.cli("jobs", "rm", "j")
    wait_until("its row goes", lambda: not a.http("GET", "/v1/table?type=fired").json()["rows"])


@pytest.mark.not_sanitized("the clock is moved by patching the static binary")
def test_old_days_are_thinned_out_and_forgotten(node_with_image, tmp_path):
    layered = soak.layered_agent(tmp_path)
    if layered is None:
        pytest.skip("this kernel lets no filter answer for the clock")
    node, layer = node_with_image(), faults.Layer()
    put(node, "j", "false", retries={"max": 0})
    call(node, "j")
    node.inside = lambda _, *words: (*layered(layer), *words)

    def rows():
        return {r["key"]: r["value"]
                for r in node.http("GET", "/v1/table?type=history").json()["rows"]}

    def later(days):
        node.stop()
        layer.clock(days * 86400)
        node.start()
    later(9)
    key = min(rows())
    wait_until("the day is thin", lambda: len(rows()[key]["base64"]) < 150)
    assert failed(node, "since=10d") == 1
    later(92)
    wait_until("the day is forgotten", lambda: key not in rows())
    node.stop()
    layer.close()


@pytest.mark.parametrize("query, says", [
    ("step=10m", "multiple of 15m"), ("since=91d", "last 90 days"), ("step=x", "'step'"),
    ("since=90d&step=15m", "1000 steps"), ("since=2100-01-01", "last 90 days")])
def test_what_the_history_refuses(shared_node, query, says):
    r = shared_node.http("GET", f"/v1/history?{query}")
    assert r.status == 400 and says in r.json()["detail"], r.body
    assert 96 <= len(buckets(shared_node, "")) <= 98 and buckets(shared_node, "since=90d")


def test_attempts_processors_and_the_caller(node_with_image):
    node = node_with_image(telemetry__interval="100ms")
    put(node, "team-j", "[ $AGENT_ATTEMPT = 2 ] || { sleep 1; false; }",
        retries={"max": 1, "delay": "0s"})
    path = f"/v1/runs/{call(node, 'team-j')['id']}"
    first = wait_until("the samples are written",
                       lambda: node.http("GET", f"{path}/samples?attempt=1").json()["samples"])
    assert first != node.http("GET", f"{path}/samples").json()["samples"]
    assert node.http("GET", f"{path}/placement?attempt=1").json()["candidates"]
    brand = node.http("GET", "/v1/nodes").json()["nodes"][0]["brand"]
    profile, = node.http("GET", "/v1/profiles?classes=true").json()["profiles"]
    assert [c.get("brand", "") for c in profile["classes"]] == [brand]
    assert node.http("GET", "/v1/me").json()["scopes"] == ["admin"]
    keys = Keys(node.dir / "tokens")
    ci = bearer(keys.add("ci", "submit,read"))
    node.stop()
    node.settings["auth.tokens_file"] = keys.path
    node.start()
    me = node.http("GET", "/v1/me", headers=ci).json()
    assert (me["name"], sorted(me["scopes"]), me["prefix"]) == ("ci", ["read", "submit"], "")
    assert call(node, "team-j", **ci)["cause"] == {"token": "ci"}
