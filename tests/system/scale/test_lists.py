"""Lists of a cluster: put together from shares, summarized for many jobs, and honest about gaps."""
import concurrent.futures
import contextlib
import json

import pytest

from cluster import Cluster
from conftest import wait_until
from faults import trigger
from test_find import find
from test_triggers import put

ABSENT = "01JDCB0000000000000000000A"


def submit_held(node, job):
    return node.submit(job, "--delay", "1h", "-l", "k=v")


@pytest.fixture(scope="module")
def listed(nothing_left, image_tar):
    """Gamma owns all runs of `one`. The runs of `many` are spread, and gamma owns the newest."""
    with contextlib.closing(Cluster()) as c:
        c.whole()
        a, b, g = c
        a.cli("push", image_tar)
        for job in "one", "many", "none":
            put(a, job, "true")
            c.knows(job)
        owners = {"many": [a, b, g, b, b] * 3 + [g] * 6, "one": [g] * 9}
        c.runs = {job: sorted((submit_held(node, job) for node in nodes), reverse=True)
                  for job, nodes in owners.items()}
        yield c


@pytest.mark.parametrize("query", ["job=one", "job=many", "job=many&label=k"])
def test_pages_follow_each_other(listed, query):
    runs = listed.runs[query[4:].split("&")[0]]
    for limit in 1, 4, len(runs) - 1, len(runs), 100:
        for start in range(0, len(runs), limit):
            after = runs[start - 1] if start else ""
            page = find(listed["alpha"], f"{query}&limit={limit}&counts=true&after={after}")
            assert [r["id"] for r in page["runs"]] == runs[start:start + limit]
            assert page["next"] == (runs[start + limit - 1] if runs[start + limit:] else None)
            assert (page["counts"]["queued"], page["partial"]) == (len(runs), [])


def test_summaries_equal_the_lists(listed):
    a, one = listed["alpha"], listed.runs["one"][3]
    for limit in 1, 9, 12, 40:
        answer = a.http("GET", f"/v1/run-summaries?jobs=one,many,none,one&ids={one},{ABSENT}"
                               f"&limit={limit}").json()
        assert answer["partial"] == []
        lists = answer["lists"]
        assert list(lists) == ["one", "many", "none", one, ABSENT]
        assert [[r["id"] for r in lists[run]["runs"]] for run in (one, ABSENT)] == [[one], []]
        for job in "one", "many", "none":
            page = find(a, f"job={job}&limit={limit}")
            assert lists[job]["more"] == (page["next"] is not None)
            assert lists[job]["runs"] == find(a, f"job={job}&limit={limit}&summary=true")["runs"]
            assert len(lists[job]["runs"]) == len(page["runs"])
            for short, whole in zip(lists[job]["runs"], page["runs"]):
                assert short.items() < whole.items()
                assert {"id", "state", "created_at", "run_seconds"} <= set(short)


@pytest.mark.parametrize("query", ["jobs=o*", "jobs=one:5", "jobs=one,,many", "ids=one", "job=one",
                                   "limit=101", "jobs=" + ",".join(f"j{i}" for i in range(101))],
                         ids=lambda query: query[:16])
def test_a_bad_request_for_summaries(listed, query):
    assert listed["alpha"].http("GET", f"/v1/run-summaries?{query}").status == 400


def test_a_list_without_a_node_says_so():
    with contextlib.closing(Cluster(["alpha", "beta"])) as c:
        c.whole()
        a = c["alpha"]
        assert json.loads(a.cli("runs", "-o", "json").stdout) == {"runs": []}
        c.kill("beta")

        def list_partly(*words):
            p = a.cli(*words, check=False)
            assert p.returncode == 1, words
            return p
        done = list_partly("runs", "-o", "json")
        assert json.loads(done.stdout) == {"runs": [], "partial": ["beta"]}
        assert b"may lack runs from these nodes: beta" in done.stderr
        assert list_partly("runs", "-o", "yaml").stdout.split() == \
            b"runs: [] partial: - beta".split()
        for words in ["runs", "--count"], ["batches"], ["workers"]:
            assert json.loads(list_partly(*words, "-o", "json").stdout)["partial"] == ["beta"]
        for words in ["failed"], ["cache", "ls"], ["audit"], ["callback", "ls"]:
            assert b"from these nodes: beta" in list_partly(*words).stderr
        assert b"may lack runs from these nodes: beta" in list_partly("top", "--once").stdout
        assert a.http("GET", "/v1/run-summaries?jobs=a").json()["partial"] == ["beta"]


def test_runs_count_once_while_their_former_owner_returns(image_tar):
    count = 1000
    with contextlib.closing(Cluster()) as c:
        c.whole()
        a, _, g = c
        g.cli("push", image_tar)
        put(g, "held", "true")
        g.cli("pause", "held")
        with concurrent.futures.ThreadPoolExecutor(16) as pool:
            list(pool.map(lambda _: trigger(g, "held"), range(count)))
        c.kill("gamma")
        wait_until("the others own the runs",
                   lambda: a.http("GET", "/v1/status").json()["runs"]["queued"] == count, 90)
        g.start(wait=False)

        def is_counted_by_all():
            page = find(a, "counts=true&limit=1")
            assert page["counts"]["queued"] <= count
            return not page["partial"] and page["counts"]["queued"] == count
        wait_until("gamma is back", is_counted_by_all, 90, 0.001)


def test_a_partial_list_does_not_tell_a_jobs_newest_run(image_tar):
    with contextlib.closing(Cluster(["alpha", "beta"])) as c:
        c.whole()
        a = c["alpha"]
        a.cli("push", image_tar)
        put(a, "j", "echo old", require=["node.name=alpha"])
        run = a.wait_run(a.submit("j"))["id"]
        c.kill("beta")
        for command in "output", "wait", "retry":
            p = a.cli(command, "j", check=False)
            assert p.returncode != 0 and not p.stdout and run.encode() in p.stderr, p
        assert a.cli("output", run).stdout == a.cli("logs", "--stdout", "j").stdout == b"old\n"
