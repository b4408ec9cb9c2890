"""Batches over several nodes: when their owner dies, another one goes on with them."""
import os
import signal
import time

import faults
from conftest import wait_until
from faults import PAUSE, shell
from members import wait_states
from test_batches import batch, output
from test_cluster import own_cluster as cluster  # noqa: F401 (a fixture)
from test_triggers import ended_runs


def test_the_owner_dies_at_half(cluster):
    c = cluster(store__replicas=3)
    g, a = c["gamma"], c["alpha"]
    faults.put_job(g, "cat", shell("cat; sleep 0.05", retries={"max": 3, "delay": "0s"}))
    lines = b"".join(b"%d\n" % i for i in range(400))
    b = batch(g, "cat", lines, "text/plain")
    assert b["owner"] == "gamma"

    def half():
        return g.http("GET", f"/v1/batches/{b['id']}").json()["counts"]["succeeded"] >= 200
    wait_until("half of it is done", half, 60)
    runs = g.http("GET", f"/v1/runs?limit=1000&batch={b['id']}").json()["runs"]
    nodes = {r["node"] for r in runs}
    assert len(nodes - {None}) > 1  # all help
    g.kill()
    wait_until("another node goes on with it",
               lambda: a.http("GET", f"/v1/batches/{b['id']}").status == 200, 40, 0.2)
    try:
        done = wait_until("it has ended", lambda: ended_at(a, b), 90, 0.2)
    except AssertionError as e:
        waiting = [r for n in (a, c["beta"])
                   for r in n.http("GET", f"/v1/runs?limit=1000&batch={b['id']}").json()["runs"]
                   if r["state"] != "succeeded"]
        raise AssertionError(f"{e}\n{a.http('GET', '/v1/batches/' + b['id']).body}\n{waiting[:3]}\n"
                             f"{a.log()[-1500:]}\n{c['beta'].log()[-1500:]}") from None
    assert done["state"] == "succeeded" and done["counts"]["succeeded"] == 400, done
    assert output(a, b) == lines.replace(b"\n", b"")


def test_the_heir_cancels_one_and_hands_all_outputs_of_another_on(cluster):
    a, b, g = c = cluster(store__replicas=3)
    for job in "do", "other":
        faults.put_job(g, job, shell('eval "$(cat)"', require=["node.name=beta"]))
    faults.put_job(g, "next", shell("cat", triggers={"after": [
        {"job": "do", "on": "ended", "payload": "output"}]}))
    c.knows("next")
    rules = {"batch": {"concurrency": 1}}
    second = "[ $AGENT_ATTEMPT = 1 ] && echo 2 && exit 1; echo 2 again"
    lines = [{"payload": x} for x in ("echo 1", second, f"{PAUSE}; echo 3", "echo 4")]
    kept, dropped = batch(g, "do", [rules, *lines]), batch(g, "other", [rules, *lines[2:] * 2])
    wait_until("both are in the middle", lambda: len(faults.pausing([b])) == 2)
    c.kill("gamma")
    wait_until("the heir takes the cancel", lambda: a.http(
        "POST", f"/v1/batches/{dropped['id']}/cancel").status == 202, 40, 0.1)
    assert wait_until("it has ended", lambda: ended_at(b, dropped))["counts"]["cancelled"] == 4

    def ended_without_pauses():
        faults.go_on([b], 0)  # an heir may execute the run again, and it pauses again then
        return ended_at(a, kept)
    done = wait_until("it has ended", ended_without_pauses, 40)
    assert (done["state"], done["counts"]["succeeded"]) == ("failed", 3), done
    (run,) = ended_runs(a, "next", 1)
    assert run["cause"]["run"] == kept["id"] and faults.output(a, run["id"]) == b"1\n2\n3\n4\n"
    # Of the run that failed the heir has only a copy.
    a.cli("retry", kept["id"])
    wait_until("it has ended again", lambda: (ended_at(a, kept) or {}).get("state") == "succeeded")
    assert output(b, kept) == b"1\n2 again\n3\n4\n"
    runs = b.http("GET", f"/v1/runs?batch={kept['id']}").json()["runs"]
    assert [r["state"] for r in runs] == ["succeeded"] * 4


def ended_at(node, b):
    r = node.http("GET", f"/v1/batches/{b['id']}")
    return r.json() if r.status == 200 and r.json()["ended_at"] else None


def test_a_refused_line_comes_again_while_its_holder_hangs(node_with_image, make_node):
    """Too few copies refuse the line. It comes again under its id, and has its payload."""
    owner = node_with_image(node__name="owner", store__replicas_min=2, gossip__profile="wan")
    holder = make_node(node__name="holder", gossip__profile="wan",
                       gossip__join=owner.settings["gossip.listen"])
    wait_states(owner, {"holder": "alive"})
    faults.put_job(owner, "cat", shell(f'read line; [ $line != 0 ] || {PAUSE}; echo $line',
                                       require=["node.name=owner"]))
    agent = owner.agent_pid()
    b = batch(owner, "cat",
              [{"batch": {"concurrency": 1}}] + [{"payload": f"{i}\n"} for i in range(4)])
    wait_until("the first line pauses", lambda: faults.pausing([owner]))
    os.kill(holder.agent_pid(), signal.SIGSTOP)
    try:
        faults.go_on([owner])
        time.sleep(4.5)  # a holder has 3 s to answer
    finally:
        os.kill(holder.agent_pid(), signal.SIGCONT)
    assert "no memory" not in owner.log() and owner.agent_pid() == agent
    done = wait_until("the batch has ended", lambda: ended_at(owner, b), 60, 0.1)
    assert done["counts"]["succeeded"] == 4, done
    assert output(owner, b) == b"0\n1\n2\n3\n"
