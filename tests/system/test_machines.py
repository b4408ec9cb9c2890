"""Placement learns what differs between machines of one processor class.

The cards are made up: each tells its runs how long to sleep."""
import json
import os

import pytest

from cluster import await_formed
from data_jobs import directory
from releases import PREVIOUS, node_of
from test_learning import Cluster, masked_cluster, where  # noqa: F401

KIND = "example.com/card"


def make_card(top, seconds):
    """Returns a directory with the CDI file of one card."""
    os.mknod(directory(top) / "card", 0o20600, os.makedev(1, 3))
    edits = {"deviceNodes": [{"path": "/dev/card0", "hostPath": f"{top}/card"}],
             "env": [f"TAKES={seconds}"]}
    (top / "card.json").write_text(json.dumps(
        {"cdiVersion": "0.6.0", "kind": KIND, "devices": [{"name": "0", "containerEdits": edits}]}))
    return top


@pytest.mark.speed
@pytest.mark.parametrize("shown_by", ["pool", "nothing", "nothing, on the previous release"])
def test_a_job_finds_the_faster_card(make_node, image_tar, tmp_path, shown_by):
    def settings(i, seconds):
        return {"node__name": f"n{i}", "devices__dirs": make_card(tmp_path / f"n{i}", seconds),
                **({"node__labels": f"pool=p{i}"} if shown_by == "pool" else {})}
    fast = (node_of(PREVIOUS, make_node, **settings(1, 0.15)) if "previous" in shown_by
            else make_node(**settings(1, 0.15)))
    nodes = [make_node(gossip__join=fast.settings["gossip.listen"], **settings(0, 0.45)), fast]
    await_formed(nodes)
    c = Cluster(nodes)
    for i, node in enumerate(nodes):
        node.cli("push", image_tar)
        c.job(f"warm{i}", "true", require=[f"node.name=n{i}"])
        assert c.run(i, f"warm{i}")["state"] == "succeeded"
    c.job("train", "sleep $TAKES", devices={KIND: 1})
    on = where([c.run(0, "train") for _ in range(40)])
    assert on[20:].count("1") >= 16, on
    c.job("nap", "sleep 0.15")
    on = where([c.run(0, "nap") for _ in range(12)])
    assert on.count("0") >= 9, on


def test_an_edit_loses_no_run_on_the_class_where_the_job_only_failed(masked_cluster):  # noqa: F811
    c = masked_cluster(2)
    script = '[ "$AGENT_NODE" = n0 ]'
    c.job("j", script, env={"BUILD": "0"})
    assert set(where([c.run(1, "j") for _ in range(8)])) == {"x", "0"}
    for build in "123":
        c.job("j", script, env={"BUILD": build})
        assert where([c.run(1, "j") for _ in range(6)]) == "0" * 6
