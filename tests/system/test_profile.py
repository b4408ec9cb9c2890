"""What runs teach: profiles, limits that follow them, and the reasons of a placement."""
import json
import os
import pathlib
import re
import time

import pytest

import faults
from conftest import IMAGE, wait_for, wait_until
from faults import shell, trigger
from members import cluster, wait_not_ready, wait_states

MIB = 1024 * 1024


@pytest.fixture
def ready(node_with_image):
    return lambda **settings: node_with_image(**{"node__slots": 2, **settings})


def profile(node, job):
    r = node.http("GET", f"/v1/profiles/{job}")
    assert r.status == 200, r.body
    return json.loads(r.body)


def shown(node):
    """The limits in the list of all profiles, by name."""
    page = node.http("GET", "/v1/profiles").json()["profiles"]
    return {p["job"]: p["memory_limit_bytes"] for p in page}


def runs(node, job, n):
    for _ in range(n):
        assert node.wait_run(trigger(node, job))["state"] == "succeeded"


def test_profile_and_limits_follow_the_runs(ready):
    node = ready()
    faults.put_job(node, "quick", shell("echo done"))
    assert node.http("GET", "/v1/profiles/quick").status == 404
    runs(node, "quick", 12)
    p = profile(node, "quick")
    assert p["runs"] == 12 and p["revision"] == 1
    assert len(p["classes"]) == 1 and 0 < p["classes"][0]["seconds"] < 5
    assert p["limits"]["basis"] == "learned"
    assert 16 * MIB <= p["limits"]["memory_learned_bytes"] < 512 * MIB
    assert p["limits"]["memory_bytes"] == 512 * MIB
    assert p["memory"]["p99_bytes"] > 0 and p["asked_memory_bytes"] == 0
    # The next run gets just this.
    run = node.run(trigger(node, "quick"))
    assert run["limits"]["memory_basis"] == "learned"
    assert run["limits"]["memory_bytes"] == p["limits"]["memory_bytes"]
    out = node.cli("profile", "quick").stdout.decode()
    assert "quick, revision 1: " in out and "nothing asked, uses p50" in out
    assert "quick" in node.cli("profile").stdout.decode()


def test_a_short_run_is_timed_from_its_exec(ready):
    """On one processor: what watches over a run may get there when it has ended."""
    cpus = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(cpus)})
    try:
        node = ready()
    finally:
        os.sched_setaffinity(0, cpus)
    faults.put_job(node, "short", shell("i=0; while [ $i -lt 2000 ]; do i=$((i+1)); done"))
    took = [node.wait_run(trigger(node, "short"))["run_seconds"] for _ in range(20)]
    assert min(took) > 0.0003, took


def test_a_fixed_limit_wins(ready):
    node = ready()
    faults.put_job(node, "fixed", dict(shell("echo done"), memory="200MiB"))
    runs(node, "fixed", 3)
    run = node.run(trigger(node, "fixed"))
    assert run["limits"]["memory_basis"] == "asked"
    assert run["limits"]["memory_bytes"] == 200 * MIB
    p = profile(node, "fixed")
    assert shown(node)["fixed"] == 200 * MIB
    assert p["limits"]["basis"] == "fixed" and p["asked_memory_bytes"] == 200 * MIB
    assert 0 < p["limits"]["memory_learned_bytes"] < 200 * MIB
    # Also after the document was applied again, and before another run.
    document = node.http("GET", "/v1/jobs/fixed").json()
    assert node.http("PUT", "/v1/jobs/fixed", document).status == 200
    assert profile(node, "fixed")["asked_memory_bytes"] == 200 * MIB
    # Also one that is the default, in words; what the node gives back says the same.
    faults.put_job(node, "default", dict(shell("echo done"), memory="512MiB"))
    runs(node, "default", 3)
    given = node.http("GET", "/v1/jobs/default").json()
    assert given["memory"] == "512MiB"
    node.kill()
    node.start()
    run = node.run(trigger(node, "default"))
    assert run["limits"]["memory_basis"] == "asked"
    assert run["limits"]["memory_bytes"] == 512 * MIB
    given = {k: v for k, v in given.items() if k not in ("revision", "created_at", "updated_at")}
    r = node.http("PUT", "/v1/jobs/default", given)
    assert r.status == 200 and r.json()["revision"] == 1, r.body


def test_a_profile_is_split_by_its_key(ready):
    """By a payload's member: each value is learned, sized and shown by itself."""
    node = ready()
    faults.put_job(node, "split", dict(shell("sleep $(head -c 99 | tr -dc 0-9.)"),
                                       profile_key="/s"))
    for _ in range(4):
        for value in ("0.01", "0.3"):
            run = node.wait_run(trigger(node, "split", json.dumps({"s": value}).encode()))
            assert run["state"] == "succeeded" and run["profile_key"] == value
    assert "profile_key" not in node.wait_run(trigger(node, "split", b"0.01"))
    whole = profile(node, "split")
    assert whole["runs"] == 9
    assert {k["key"]: k["runs"] for k in whole["keys"]} == {"0.01": 4, "0.3": 4}
    quick, slow = profile(node, "split%230.01"), profile(node, "split%230.3")
    assert quick["runs"] == slow["runs"] == 4
    assert quick["classes"][0]["seconds"] < 0.15 < slow["classes"][0]["seconds"]
    run = trigger(node, "split", b'{"s":"0.3"}')
    node.wait_run(run)
    placement = json.loads(node.http("GET", f"/v1/runs/{run}/placement").body)
    assert placement["profile_key"] == "0.3"
    assert placement["candidates"][0]["run_seconds"] > 0.15
    assert "profile 0.3" in node.cli("explain", run).stdout.decode()
    assert "KEY" in node.cli("profile", "split").stdout.decode()


def test_a_profile_is_split_by_a_header(ready):
    node = ready()
    faults.put_job(node, "split", dict(shell("true"), profile_key="header:X-Size"))
    r = node.http("POST", "/v1/jobs/split/runs", headers={"x-size": "two words"})
    assert r.status == 202, r.body
    run = node.wait_run(json.loads(r.body)["id"])
    assert run["profile_key"].startswith("two_words~")
    assert [k["key"] for k in profile(node, "split")["keys"]] == [run["profile_key"]]


def share(node, run, pids=None):
    """What the run's group has of the processors, as a weight: 100 is the usual one. None: there is
    no cpu controller here. `pids` names the run's processes if it is not alone on the node."""
    def groups():
        """the run is in its groups"""
        if node.run(run)["state"] != "running":
            return None
        for pid in pids or faults.sandbox_pids(node):
            lines = pathlib.Path(f"/proc/{pid}/cgroup").read_text().splitlines()
            return {line.split(":")[1]: line.split(":", 2)[2] for line in lines}
        return None
    of = wait_for(groups)
    for top, path in [(f"/sys/fs/cgroup/{c}", p) for names, p in of.items()
                      for c in (names, *names.split(","))]:
        for name, usual in (("cpu.shares", 1024), ("cpu.weight", 100)):
            file = pathlib.Path(top + "/" + path) / name
            if file.exists() and faults.group(node) in path:
                return round(int(file.read_text()) * 100 / usual)
    return None


def test_only_cpus_changes_the_weight_of_a_run(ready):
    """A job that mostly sleeps has the weight of a new job, so learning does not slow it down."""
    node = ready(node__slots=1)
    faults.put_job(node, "lazy", shell("sleep $(cat)"))
    for _ in range(5):
        assert node.wait_run(trigger(node, "lazy", b"0.2"))["state"] == "succeeded"

    def seen(run):
        got = share(node, run)
        want = node.run(run)["limits"].get("cpu_weight")
        node.http("POST", f"/v1/runs/{run}/cancel")
        node.wait_run(run)
        if got is None:
            pytest.skip("no cpu controller")
        return want, got
    assert seen(trigger(node, "lazy", b"30")) == (None, 100)
    faults.put_job(node, "new", shell("sleep 30"))
    assert seen(trigger(node, "new")) == (None, 100)
    faults.put_job(node, "asks", dict(shell("sleep 30"), cpus=1.5))
    assert seen(trigger(node, "asks")) == (150, 150)


def test_what_is_never_used_is_not_held(ready):
    """A fixed limit stays, but room is held for what the job needs: more runs fit."""
    node = ready(node__slots=4, node__memory="256MiB")
    faults.put_job(node, "fixed", dict(shell("sleep $(cat)"), memory="200MiB"))
    for _ in range(100):  # runs that are too short to be measured do not count
        assert node.wait_run(trigger(node, "fixed", b"0.05"))["state"] == "succeeded"
        if profile(node, "fixed")["limits"]["runs"] > 20:
            break
    runs_now = [trigger(node, "fixed", b"30") for _ in range(3)]
    wait_until("three of them run at a time",
               lambda: all(node.run(r)["state"] == "running" for r in runs_now))
    limits = node.run(runs_now[0])["limits"]
    assert limits["memory_bytes"] == 200 * MIB and limits["memory_basis"] == "asked"
    assert limits["memory_reserved_bytes"] < 60 * MIB
    p = profile(node, "fixed")["limits"]
    assert p["basis"] == "fixed" and p["memory_reserved_bytes"] == p["memory_learned_bytes"]
    for r in runs_now:
        node.http("POST", f"/v1/runs/{r}/cancel")
        node.wait_run(r)


def test_a_one_off_is_not_killed_for_what_others_needed(ready):
    """Another run of the image was another command: it is not held to that one's memory."""
    node = ready()
    for _ in range(22):  # each counts, however little the kernel has charged it with
        node.cli("submit", IMAGE, "--wait", "--", "sleep", "0.05")
    assert profile(node, IMAGE)["limits"]["runs"] > 20
    p = node.cli("submit", IMAGE, "--wait", "--", "sh", "-c",
                 f'x=$(head -c {60 * MIB} /dev/zero | tr "\\0" x); echo ${{#x}}')
    assert p.stdout.decode() == f"{60 * MIB}\n"
    run = node.http("GET", "/v1/runs?limit=1").json()["runs"][0]
    assert run["attempt"] == 1 and run["limits"]["memory_bytes"] >= 512 * MIB, run
    # What is held of the node's memory is what the image's runs need: as many fit as before.
    assert run["limits"]["memory_reserved_bytes"] < 60 * MIB, run["limits"]
    assert profile(node, IMAGE)["limits"]["memory_bytes"] >= 512 * MIB
    assert shown(node)[IMAGE] >= 512 * MIB


def test_explain_agrees_with_the_decision(ready):
    node = ready()
    faults.put_job(node, "quick", shell("echo done"))
    runs(node, "quick", 3)
    run = node.wait_run(trigger(node, "quick"))
    placement = json.loads(node.http("GET", f"/v1/runs/{run['id']}/placement").body)
    assert placement["node"] == run["node"]
    assert placement["policy"] == "learned" and placement["basis"] in ("local", "learned")
    me = placement["candidates"][0]
    assert me["verdict"] == "fit" and me["learned"]["class_runs"] >= 3
    assert me["learned"]["seconds"] > 0 and me["score"] > 0
    out = node.cli("explain", run["id"]).stdout.decode()
    assert f"node    {run['node']}" in out and "basis   " + placement["basis"] in out
    assert re.match(run["node"] + r", the entry node, .* to end in [\d.]+ [mu]?s\.\n\n", out)
    now = json.loads(node.cli("explain", "--job", "quick", "-o", "json").stdout)
    assert now["node"] == run["node"]
    assert node.cli("explain", check=False).returncode == 2
    top = node.cli("top", "--once").stdout.decode()
    assert all(head in top for head in ("CPU", "MEMORY", "READ", "WRITE", "CACHE", "MEM BW")), top


def test_explain_says_what_a_run_waits_for(ready):
    node = ready(node__slots=1)
    first, second = (node.http("POST", "/v1/runs", shell("echo up; exec sleep 60")).json()["id"]
                     for _ in range(2))
    faults.await_output(node, first, b"up\n")
    placement = json.loads(node.cli("explain", second, "-o", "json").stdout)
    assert placement["node"] is None
    assert [c["verdict"] for c in placement["candidates"]] == ["busy"]
    node.cli("cancel", second, first)


def test_a_policy_of_old_is_still_there(ready):
    node = ready(routing__policy="least-loaded")
    faults.put_job(node, "quick", shell("echo done"))
    run = node.wait_run(trigger(node, "quick"))
    placement = json.loads(node.http("GET", f"/v1/runs/{run['id']}/placement").body)
    assert placement["policy"] == "least-loaded" and placement["basis"] == "least_loaded"
    assert node.run(trigger(node, "quick"))["limits"]["memory_bytes"] == 512 * MIB


def test_profiles_outlive_a_restart(ready):
    node = ready()
    faults.put_job(node, "quick", shell("echo done"))
    runs(node, "quick", 5)
    before = profile(node, "quick")
    time.sleep(1.5)  # a row goes to disk soon, not at once
    assert node.stop() == 0
    node.start()
    after = profile(node, "quick")
    assert after["runs"] == before["runs"] == 5
    assert after["classes"][0]["seen_seconds"] == before["classes"][0]["seen_seconds"]
    runs(node, "quick", 1)
    assert profile(node, "quick")["runs"] == 6


def test_what_was_learned_outlives_any_node(make_node, image_tar):
    """Measured on one node only; that one dies, then another restarts, then the third dies."""
    a, b, c = nodes = cluster(make_node, 3, node__slots=2, gossip__profile="local")
    a.cli("push", image_tar)
    faults.put_job(a, "quick", shell("echo done", require=["node.name=n2"]))
    wait_until("the job is known everywhere",
               lambda: all(n.http("GET", "/v1/jobs/quick").status == 200 for n in nodes))
    runs(a, "quick", 8)

    def told(node):
        r = node.http("GET", "/v1/profiles/quick")
        return r.json()["runs"] if r.status == 200 else 0
    wait_until("what the runs were is known everywhere",
               lambda: [told(n) for n in nodes] == [8, 8, 8])
    faults.put_job(a, "quick", shell("echo done"))
    c.kill()
    for node in (a, b):
        wait_states(node, {"n0": "alive", "n1": "alive", "n2": "dead"})
    time.sleep(1.5)  # a row goes to disk soon, not at once
    assert a.stop() == 0
    a.start()
    wait_until("the restarted node knows what the dead one measured", lambda: told(a) == 8)
    wait_until("it has caught up", lambda: a.http("GET", "/readyz").status == 200)
    b.kill()
    wait_not_ready(a, "catching_up")  # as a minority
    a.cli("nodes", "activate", "n0")
    run = a.wait_run(trigger(a, "quick"))
    assert (run["state"], run["node"]) == ("succeeded", "n0")
    placement = json.loads(a.http("GET", f"/v1/runs/{run['id']}/placement").body)
    me = next(x for x in placement["candidates"] if x["node"] == "n0")
    # The second revision takes the first for five runs.
    assert placement["policy"] == "learned" and me["learned"]["class_runs"] >= 5, placement
    assert run["limits"]["memory_basis"] == "learned"


def test_what_a_run_did_is_in_its_record(ready):
    node = ready(telemetry__interval="100ms")
    faults.put_job(node, "busy", shell("for i in $(seq 50); do sh -c : ; done; sleep 1"))
    run = trigger(node, "busy")
    used = node.wait_run(run)["resources"]
    assert used["page_faults"] > 500 and used["context_switches"] >= 50, used
    assert 0 < used["memory_anonymous_bytes"] <= used["memory_peak_bytes"], used
    # The processor's own counters, or a line that says why there are none.
    if "are not counted" in node.log():
        assert "cycles" not in used and node.log().count("are not counted") == 1
    else:
        assert used["cycles"] > 1000000 and used["instructions"] > 1000000, used
    assert f"{used['page_faults']} page faults" in node.cli("inspect", run).stdout.decode()


def test_one_run_of_a_key_at_a_time(ready):
    node = ready(node__slots=4)
    faults.put_job(node, "each", {**shell(f"{faults.PAUSE}; true"), "profile_key": "/who",
                                  "concurrency_per_key": 1})
    runs = [node.http("POST", "/v1/jobs/each/runs", {"who": who}).json()["id"] for who in "aabb"]
    for _ in range(2):
        faults.go_on([node], 2)
    a, a2, b, b2 = (node.wait_run(run) for run in runs)
    assert {r["state"] for r in (a, a2, b, b2)} == {"succeeded"}
    assert a2["started_at"] >= a["ended_at"] and b2["started_at"] >= b["ended_at"], (a, a2, b, b2)
    assert b["started_at"] < a2["started_at"], (b, a2)


def test_status_and_metrics_say_what_placement_saved(make_node, image_tar):
    """n0 plays a slow processor: its runs have more to count."""
    slow, fast = cluster(make_node, 2, gossip__profile="local", node__slots=4)
    slow.stop()
    slow.settings["node.capabilities_mask"] = "cpu-cpuid.AESNI"
    slow.start()
    wait_states(fast, {"n0": "alive", "n1": "alive"})
    if len({n.http("GET", "/v1/nodes").json()["nodes"][0]["class"] for n in (slow, fast)}) == 1:
        pytest.skip("this machine's processor has no AES instructions to hide")
    for node in slow, fast:
        node.cli("push", image_tar)
    faults.put_job(fast, "count", shell(
        "read n; i=0; while [ $i -lt $n ]; do i=$((i+1)); done; sleep 0.2"))

    def savings(node):
        return node.http("GET", "/v1/status").json()["cluster"]["savings"]

    def run_on(node, other, count, n):
        other.cli("drain", other.settings["node.name"])
        wait_for(lambda: node.http("GET", "/v1/jobs/count").status == 200)
        node.cli("submit", "--each", "count", "--wait", stdin=f"{n}\n".encode() * count)
        other.cli("drain", other.settings["node.name"], "--resume")

    run_on(slow, fast, 4, 200000)
    assert savings(fast) is None and b"saved" not in fast.cli("status").stdout
    run_on(fast, slow, 24, 1)
    said = wait_until("both count all runs", lambda: (savings(slow) or {}).get("runs") == 28 and
                      savings(slow) == savings(fast) and savings(fast))
    # Half of the runs on n0 instead of a seventh would have cost nearly 3.5 times as much.
    assert said["low"] <= said["share"] <= said["high"] and said["low"] < 1 - 1 / 3.5, said
    assert said["jobs"] == 1 and said["share"] == pytest.approx(0.68, abs=0.1), said
    assert re.search(rf"^saved +{'about ' * said['about']}\d+ % of processor time "
                     r"\(\d+ to \d+ %; .*s\) .* in 28 runs of 1 job$",
                     fast.cli("status").stdout.decode(), re.M)
    ratio = re.search(rb"^agent_routing_saved_ratio (.*)$", slow.http("GET", "/metrics").body, re.M)
    assert float(ratio[1]) == pytest.approx(said["share"], abs=0.001)
