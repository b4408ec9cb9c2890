"""A run's record says how much of its time went into waiting for a processor."""
from data_jobs import ran


def test_a_run_that_timed_out_waiting_for_a_processor_says_so(node_with_image):
    node = node_with_image()
    record = ran(node, "while :; do :; done", cpus=0.05, timeout="1s", grace=0)
    assert record["state"] == "timed_out"
    assert record["detail"].startswith("ran longer than 1 s; it waited about "), record
    assert " for a processor, because of " in record["detail"]
    assert b"waiting for a processor" in node.cli("inspect", record["id"]).stdout
    asleep = ran(node, "sleep 60", timeout="100ms", grace=0)
    assert asleep["detail"] == "ran longer than 0.1 s"
