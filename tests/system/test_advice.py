"""`agent advise` on two real nodes. Node old hides its AES instructions, so it is of another class.
A job plays a slow processor by its node's name."""
import pytest

from conftest import wait_until
from faults import put_job, shell, trigger


@pytest.fixture
def make_pair(make_cluster, image_tar):
    def make(old_price, **settings):
        c = make_cluster(["new"], node__price=10, **settings)
        c.add("old", node__price=old_price, node__capabilities_mask="cpu-cpuid.AESNI")
        c.ready(image_tar, ["old"])
        if len(get_advice(c)["classes"]) == 1:
            pytest.skip("this machine's processor has no AES instructions to hide")
        return c
    return make


def get_advice(c):
    return c["new"].http("GET", "/v1/advice").json()


def get_changes(c):
    advice = get_advice(c)
    nodes = {x["class"]: x["node"] for x in advice["classes"]}
    return {nodes[x["class"]]: x for x in advice["changes"]}


def put_loop(c, name, rounds, old_rounds):
    put_job(c["new"], name, shell(f'n={rounds}; [ "$AGENT_NODE" = old ] && n={old_rounds}; '
                                  'awk "BEGIN { for (i = 0; i < $n; i++) s += i }"'))
    c.knows(name)


def test_a_job_that_placement_keeps_off_a_class_counts_against_it(make_pair):
    """The jobs cost 2.3 times as much on old. Without picky it would be 0.7 times."""
    c = make_pair(7)
    put_loop(c, "any", 100000, 100000)
    put_loop(c, "picky", 50000, 400000)
    for at in ["new", "old"] * 15:
        for job in "any", "picky":
            c[at].wait_run(trigger(c[at], job))
    wait_until("new knows all runs", lambda: get_advice(c)["runs"] == 60, 60)
    changes = get_changes(c)
    assert changes["new"]["action"] == "add" and changes["old"]["action"] != "add", changes


def test_a_class_that_the_load_needs_is_kept(make_pair):
    c = make_pair(1000, node__slots=1)
    put_job(c["new"], "nap", shell("read seconds; sleep $seconds"))
    c.knows("nap")
    for run in [trigger(c["new"], "nap", b"0.1\n") for _ in range(24)]:
        c["new"].wait_run(run)
    held = [trigger(c["new"], "nap", b"600\n") for _ in range(6)]

    def get_old():
        return get_changes(c).get("old", {})
    # Busy time is recorded in steps, so on its way up the load crosses the threshold of 0.8 often.
    wait_until("new could not carry the load", lambda: get_old().get("remaining_load", 0) > 1.1, 60)
    assert get_old()["action"] == "keep"
    assert b"but the remaining nodes would be" in c["new"].cli("advise").stdout
    c["new"].cli("cancel", *held)
