"""`agent explain` and `agent profile` agree with each other, and with the runs of a job."""
import re

import pytest

from conftest import wait_until
from faults import shell, trigger

MIB = 1024 * 1024


def read_row(text, start):
    """The cells of the table's row that begins so, after that beginning."""
    return re.split(r"  +", re.search(rf"^{re.escape(start)}  +(.*)", text, re.M)[1])


def parse_seconds(cell):
    number, _, unit = cell.lstrip("~").partition(" ")
    return float(number) * {"": 0, "us": 1e-6, "ms": 1e-3, "s": 1}[unit]


def await_profile(node, revision, runs):
    def read_counted():
        p = node.http("GET", "/v1/profiles/j").json()
        return (p.get("revision"), p.get("runs")) == (revision, runs) and p
    return wait_until("the profile has all runs", read_counted)


def test_a_job_is_explained_at_its_usual_size(make_cluster):
    a = make_cluster(["a", "b"])["a"]
    assert a.http("PUT", "/v1/jobs/j", shell("sleep 0.2", require=["node.name=b"])).status == 201
    before_any_run = a.cli("explain", "--job", "j").stdout.decode()
    runs = [a.wait_run(trigger(a, "j", bytes(2 * MIB))) for _ in range(3)]
    usual = await_profile(a, 1, 3)["classes"][0]["seconds"]

    learned = a.http("GET", "/v1/jobs/j/placement").json()["candidates"][1]["learned"]
    assert learned["seconds"] == pytest.approx(usual, rel=0.05)
    assert read_row(before_any_run, "*  b")[3:5] == ["-", "-"], before_any_run
    for words, remark in (["--job", "j"], ", the job's usual size"), ([runs[-1]["id"]], ""):
        text = a.cli("explain", *words).stdout.decode()
        *parts, end, _ = read_row(text, "*  b")
        assert sum(map(parse_seconds, parts)) == pytest.approx(parse_seconds(end), rel=0.02), text
        assert f"expected to end in {end}." in text
        assert re.search(rf"size    2(\.0)? MiB{remark}\n", text), text


def test_a_declared_size_is_not_taken_for_a_payload(node_with_image):
    node = node_with_image()
    assert node.http("PUT", "/v1/jobs/j", shell("true")).status == 201
    node.cli("submit", "--wait", "--size", "3GiB", "j")
    await_profile(node, 1, 1)
    text = node.cli("explain", "--job", "j").stdout.decode()
    assert re.search(r"size    3(\.0)? GiB, the job's usual size, with a payload of 0 B\n", text)


def test_run_counts_agree_after_an_edit(node_with_image):
    node = node_with_image(node__name="a")
    for script, count in ("true", 3), ("echo", 2):
        assert node.http("PUT", "/v1/jobs/j", shell(script)).status in (200, 201)
        for _ in range(count):
            node.wait_run(trigger(node, "j"))
    await_profile(node, 2, 2)
    text = node.cli("profile", "j").stdout.decode()
    assert text.startswith("j, revision 2: 2 runs (+3 of earlier revisions)\n"), text
    assert read_row(text, "a")[1:3] == ["best", "2 (+3)"]
    assert read_row(node.cli("profile").stdout.decode(), "j")[:2] == ["2", "2"]
