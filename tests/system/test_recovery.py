"""What survives when nodes return after an outage. unit/test_recovery_sim.c has more orders."""
import faults
from faults import shell
from test_power import ends as cut_power


def test_a_run_that_loses_power_at_its_owner_is_retried(make_cluster):
    (node,) = make_cluster(("alpha",))
    faults.put_job(node, "work", shell("echo $AGENT_ATTEMPT; test $AGENT_ATTEMPT = 2 || sleep 60",
                                       retries={"delay": "0s"}))
    run = faults.trigger(node, "work")
    faults.await_output(node, run, b"1\n")
    cut_power(node)
    record = node.start().wait_run(run)
    assert (record["state"], record["attempt"]) == ("succeeded", 2), record
