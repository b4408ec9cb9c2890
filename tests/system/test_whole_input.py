"""A job after a run or a batch, and a reader of a batch's output, get every part or an error."""
import pytest

import faults
from conftest import wait_until
from test_batches import batch
from test_triggers import ended_runs, put

AFTER_MAP = {"after": [{"job": "map", "payload": "output"}]}
EVAL = 'eval "$(cat)"'
LARGE = "head -c 2000000 /dev/zero"


def start_map(node, *scripts, **rules):
    return batch(node, "map", [{"batch": {"concurrency": 1, **rules}},
                               *({"payload": script} for script in scripts)])


def wait_deleted(node, run):
    wait_until("retention deletes the run",
               lambda: node.http("GET", f"/v1/runs/{run}").status == 404)


@pytest.mark.parametrize("limit", [{"store__retention": "2s"}, {"store__retention_bytes": "3MB"}])
def test_retention_spares_a_live_batch(node_with_image, limit):
    node = node_with_image(**limit)
    put(node, "map", EVAL)
    put(node, "other", f"{LARGE}; {LARGE}")
    put(node, "reduce", "wc -c; exit 1", triggers=AFTER_MAP)  # a failed run is kept for longer
    start_map(node, LARGE, faults.PAUSE)
    wait_until("the last run has begun", lambda: faults.pausing([node]))
    wait_deleted(node, node.submit("other"))
    faults.go_on([node], 1)
    (run,) = ended_runs(node, "reduce", 1)
    assert faults.output(node, run["id"]) == b"2000000\n"
