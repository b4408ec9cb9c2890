"""Ten times as much costs no more, by counts; long lists stream, and cut ones say so."""
import json
import pathlib
import shutil
import subprocess

import pytest

import faults
import growth
import lab_image
from conftest import IMAGE, SAN, wait_until
from members import cluster


@pytest.fixture
def both(node_with_image):
    """A measure's figure at n and at ten times n."""
    def measure(what, n, name):
        small, large = (what(node_with_image(), size) for size in (n, 10 * n))
        print(small, large)
        return small[name], large[name]
    return measure


@pytest.fixture
def touched(both):
    if SAN:
        pytest.skip("a sanitizer touches memory of its own")
    huge = pathlib.Path("/sys/kernel/mm/transparent_hugepage/enabled")
    if not pathlib.Path("/proc/self/clear_refs").exists() or \
            (huge.exists() and "[always]" in huge.read_text()):
        pytest.skip("this kernel does not tell which small pages a process has touched")
    return both


def test_retention_takes_many_runs_with_each_transaction_until_none_is_left(node_with_image):
    assert growth.retention(node_with_image(), 3000)["transactions"] < 3000 / 50


def test_a_start_reads_no_more_with_more_history(both):
    small, large = both(growth.start, 30, "reads of the launcher")
    assert large < small + 100


def test_one_more_document_touches_no_more_memory(touched):
    small, large = touched(growth.document, 200, "KiB of memory touched")
    assert large < small + 512


def test_one_more_tag_touches_no_more_memory(touched):
    small, large = touched(growth.tag, 80, "KiB of memory touched")
    assert large < small + 512


def test_kept_bytes_count_what_a_run_leaves(node_with_image):
    figures = growth.disk(node_with_image(), 20)
    assert figures["KiB a run counted"] >= 0.9 * figures["KiB a run on the disk"] > 0


def test_the_client_holds_one_page_of_a_list(node_with_image):
    """Its memory is read while it waits for the reader, so both lists are longer than a pipe."""
    small, large = (growth.listing(node_with_image(), n)["KiB of the client's memory"]
                    for n in (3000, 12000))
    assert 0 < large < 1.5 * small


def test_cancelling_costs_the_same_for_one_and_few_transactions_for_all(node_with_image):
    small, large = (growth.cancel(node_with_image(), n) for n in (200, 2000))
    print(small, large)
    assert large["all: transactions"] < 2000 / 10
    assert SAN or large["one: KiB of memory touched"] < small["one: KiB of memory touched"] + 768


def test_a_restore_waits_for_the_disk_once(node_with_image):
    if not shutil.which("strace") or subprocess.run(["strace", "-o/dev/null", "true"]).returncode:
        pytest.skip("strace does not work here")
    figures = growth.restore(node_with_image(), 50)
    assert figures["files"] >= 50 and 1 <= figures["waits for the disk"] <= 2


def test_pages_are_one_list_in_every_format(node_with_image):
    node = node_with_image()
    growth.history(node, 1100)
    node.start()
    ids = node.cli("runs", "-n", "0", "-q").stdout.decode().split()
    assert len(set(ids)) == 1100
    p = node.cli("runs", "-n", "0", "-o", "json")
    assert [r["id"] for r in json.loads(p.stdout)["runs"]] == ids and p.stderr == b""
    head, *lines = node.cli("runs", "-n", "1050").stdout.decode().splitlines()
    assert [x.split()[0] for x in lines] == ids[:1050] and {len(x) for x in lines} == {len(head)}
    lines = node.cli("runs", "-n", "0", "-o", "yaml").stdout.decode().splitlines()
    assert [x for x in lines if x[0] not in " -" or x == "---"] == ["runs:"]
    assert sum(x.lstrip().startswith("- id:") for x in lines) == 1100
    assert json.loads(node.cli("runs", "-s", "lost", "-o", "json").stdout) == {"runs": []}
    assert b"more than these 20 runs: -n 0" in node.cli("runs", "-q").stderr
    assert node.cli("runs", "-n", "5").stderr == b""


def test_many_documents_in_one_array_and_the_lists_that_are_cut(node_with_image):
    node = node_with_image()
    env = {f"V{i}": "" for i in range(60)}
    many = [{"name": f"j{i}", "image": IMAGE, "env": env} for i in range(1100)]
    p = node.cli("apply", "-f", "-", stdin=json.dumps([*many, {}]).encode(), check=False)
    assert b'an object with a "name"' in p.stderr, "it was read to its end"
    growth.put_documents(node, [x["name"] for x in many[:1001]],
                         triggers={"hooks": [{"name": "h", "verify": "none"}]})
    assert b"the list is cut short" in node.cli("trigger", "ls").stderr
    assert node.cli("trigger", "ls", "j7").stderr == b""
    assert b"200 of 1001 jobs" in node.cli("status").stdout
    assert b"511 bytes" in node.http("GET", "/v1/jobs/" + "x" * 5000).body


def test_a_job_is_cancelled_on_all_nodes_and_counted_once(make_node, image_tar):
    a, b = cluster(make_node, 2, gossip__profile="local")
    a.cli("push", image_tar)
    faults.put_job(a, "long", faults.shell("sleep 600", grace="0s"))
    faults.put_job(a, "odd", faults.shell("exit $(cat)", retries={"max": 0}))
    wait_until("b knows both", lambda: b.http("GET", "/v1/jobs/odd").status == 200
               and b.http("GET", "/v1/jobs/long").status == 200)

    def counts(job):
        return b.http("GET", f"/v1/runs?job={job}&batch=any&counts=true").json()["counts"]

    def shown(node):
        status = node.http("GET", "/v1/status").json()
        job, = (j for j in status["jobs"] if j["name"] == "odd")
        return job["succeeded"], job["failed"], status["runs"]["failed"], status["store"]["jobs"]
    p = a.cli("submit", "odd", "--each", "--wait", stdin=b"0\n1\n0\n", check=False)
    assert p.returncode == 1, p.stderr
    wait_until("a batch is no run of its job", lambda: shown(a) == shown(b) == (2, 1, 1, 2))

    running = faults.trigger(b, "long")
    wait_until("it runs", lambda: b.run(running)["state"] == "running")
    a.cli("pause", "long")
    wait_until("b holds it", lambda: b.http("GET", "/v1/jobs/long").json().get("queue_paused"))
    for node in a, b:
        growth.flood(node, [("POST", "/v1/jobs/long/runs", b"", {})] * 10, 2)
    growth.hold(a, "other", 1)
    said = a.cli("cancel", "--all", "-j", "long", "-s", "queued").stdout
    assert said == b"job/long: 20 runs cancelled\n" and b.run(running)["state"] == "running"
    batch = b.http("POST", "/v1/jobs/long/batches", {"count": 500}, {"Prefer": "wait=0"}).json()
    r = a.http("POST", "/v1/jobs/long/cancel").json()
    assert r == {"cancelled": {"runs": 1, "batches": 1}, "partial": []}
    assert {b.wait_run(x)["state"] for x in (running, batch["id"])} == {"cancelled"}
    assert (counts("long")["queued"], counts("other")["queued"]) == (0, 1)
    for words, code, says in [(["--all"], 2, b"-j JOB"), (["-j", "long"], 2, b"--all"),
                              (["--all", "-j", "nix"], 1, b"no job 'nix'"),
                              (["--all", "-j", "long", "-s", "lost"], 1, b"only 'queued'")]:
        p = a.cli("cancel", *words, check=False)
        assert p.returncode == code and says in p.stderr, p.stderr


def test_a_job_keeps_the_image_that_its_tag_was_moved_to(node):
    faults.put_job(node, "j", {"image": "x/y:1"})

    def kept():
        return {i["digest"] for i in node.http("GET", "/v1/images").json()["images"] if i["kept"]}
    for text in "ab":
        digest = lab_image.push(node, "x/y:1", [lab_image.layer(lab_image.entry("file", text))])
        wait_until("the job keeps this one alone", lambda: kept() == {digest})
