"""The dashboard and the commands print the figures that the nodes compute (figures.mjs)."""
import io
import json
import tarfile

import members
from conftest import wait_until
from test_dashboard import needs_browser, visit
from test_machines import make_card
from test_untidy import Lab


class CardLab(Lab):
    """Two nodes with one processor, and without replicas. The second has the faster card."""

    def __init__(self, make_node, image_tar, top):
        def start(i, seconds, **settings):
            return make_node(node__name=f"n{i}", store__replicas=1, gossip__profile="local",
                             devices__dirs=make_card(top / f"n{i}", seconds), **settings)
        first = start(0, 0.5)
        self.nodes = [first, start(1, 0.02, gossip__join=first.settings["gossip.listen"])]
        self.top = top
        members.await_formed(self.nodes)
        for node in self.nodes:
            node.cli("push", image_tar)

    def apply_code(self, job):
        base = io.BytesIO()
        with tarfile.open(fileobj=base, mode="w") as tar:
            tar.addfile(tarfile.TarInfo("empty"))
        (self.top / "base.tar").write_bytes(base.getvalue())
        self.nodes[1].cli("push", self.top / "base.tar", "base:1")
        (self.top / job).mkdir()
        (self.top / job / "data").write_bytes(bytes(4 << 20))
        (self.top / job / "job.json").write_text(json.dumps(
            {"name": job, "code": {"from": "base:1"}, "command": ["true"]}))
        self.nodes[1].cli("apply", "-f", self.top / job / "job.json")
        wait_until("n0 has the job",
                   lambda: self.nodes[0].http("GET", f"/v1/jobs/{job}").status == 200)

    def await_finding(self, job):
        wait_until("all runs are learned", lambda: self.api("GET", f"profiles/{job}")["runs"] == 12)
        return self.cli("profile", job).splitlines()[1]


@needs_browser
def test_figures_of_the_nodes(node_modules, make_node, image_tar, tmp_path):
    lab = CardLab(make_node, image_tar, tmp_path)
    visit(node_modules, "figures_of_the_nodes", f"http://{lab.nodes[0].addr}", lab)
    lab.nodes[1].start()  # it clears away what the kill has left
