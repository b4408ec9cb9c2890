"""Runs of hours: their timeout, their grace at a leave, a restart of their node, and checkpoints."""
import faults
from faults import shell


def test_a_timeout_may_be_thirty_days_and_names_its_setting(node):
    faults.put_job(node, "long", shell("true", timeout="36h"))
    refused = node.http("PUT", "/v1/jobs/long", shell("true", timeout="31d"))
    assert refused.status == 422
    assert refused.json()["detail"].endswith("to 30d 0h (the setting sandbox.timeout_max)")
    refused = node.http("PUT", "/v1/jobs/long", shell("true", timeout="soon"))
    assert refused.status == 422 and b"timeout_max" not in refused.body
