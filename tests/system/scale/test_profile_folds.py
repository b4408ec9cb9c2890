"""What machines have learned stays when they leave, as one row for their class."""
import pytest

from conftest import wait_until
from faults import put_job, shell

pytestmark = pytest.mark.fast_clock


def count_rows(node, kind):
    return len([row for row in node.http("GET", f"/v1/table?type={kind}").json()["rows"]
                if row["key"].endswith("/job")])


def test_the_rows_of_machines_that_left_become_one(make_cluster):
    c = make_cluster()
    alpha = c["alpha"]
    put_job(alpha, "job", shell("true"))
    c.knows("job")
    for name in "beta", "gamma":
        for _ in range(3):
            c[name].cli("submit", "--wait", "--require", f"node.name={name}", "job")
        alpha.cli("leave", name, "--wait")
    wait_until("one fold has replaced the rows",
               lambda: (count_rows(alpha, "profile"), count_rows(alpha, "profile_fold")) == (0, 1),
               40, 0.2)
    profile = alpha.http("GET", "/v1/profiles/job").json()
    nodes = [(n["node"], n["runs"]) for of_class in profile["classes"] for n in of_class["nodes"]]
    assert nodes == [("(departed)", 6)]
    assert profile["memory"]["p99_bytes"] > 0
    assert b"(departed)" in alpha.cli("profile", "job").stdout
