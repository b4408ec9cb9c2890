"""The dashboard and the commands say the same of an untidy cluster (untidy.mjs)."""
import faults
import members
from conftest import wait_until
from faults import shell
from test_dashboard import needs_browser, visit


class Lab:
    """Two nodes, of which the second lacks AES."""

    def __init__(self, make_node, image_tar):
        first = make_node(node__name="n0")
        self.nodes = [first, make_node(node__name="n1", node__capabilities_mask="-AESNI,-AES",
                                       gossip__join=first.settings["gossip.listen"])]
        members.await_formed(self.nodes)
        first.cli("push", image_tar)

    def api(self, method, path, body=None, at=0):
        r = self.nodes[at].http(method, f"/v1/{path}", body)
        assert r.status < 300, (path, r.body)
        return r.json() if r.body else None

    def cli(self, *words):
        return self.nodes[0].cli(*words).stdout.decode()

    def put(self, job, script, fields=None):
        revision = self.api("PUT", f"jobs/{job}", {**shell(script), **(fields or {})})["revision"]
        wait_until("n1 has the job", lambda: revision == self.nodes[1].http(
            "GET", f"/v1/jobs/{job}").json().get("revision"))

    def ran(self, job, payload="", times=1, at=0):
        """Returns the id of the last run."""
        ids = [self.api("POST", f"jobs/{job}/runs", payload.encode(), at)["id"]
               for _ in range(times)]
        return [self.ended(run, at) for run in ids][-1]

    def ended(self, run, at=0):
        return self.nodes[at].wait_run(run)["id"]

    def kill(self, at=0):
        faults.kill_all_but_sandboxes(self.nodes[at])


@needs_browser
def test_an_untidy_cluster(node_modules, make_node, image_tar):
    lab = Lab(make_node, image_tar)
    visit(node_modules, "an_untidy_cluster", f"http://{lab.nodes[0].addr}", lab)
    lab.nodes[0].start()  # it clears away what the kill has left


def test_a_jobs_retry_keeps_to_its_filter(node_with_image):
    node = node_with_image()
    for job in "a", "b":
        faults.put_job(node, job, shell("exit 1", labels={"k": "v"}))
    old, other, new = (node.wait_run(faults.trigger(node, job)) for job in "aba")
    node.cli("debug", "a", "--", "false", check=False)

    def retry(query):
        return node.http("POST", f"/v1/jobs/a/retry/current?{query}")
    assert retry("state=cancelled").status == 400
    assert retry("label=k=w").json() == {"retrying": {"nodes": 0}, "partial": []}
    assert retry(f"since={other['created_at']}").json()["retrying"] == {"nodes": 1}
    assert [node.wait_run(r["id"])["attempt"] for r in (new, other, old)] == [2, 1, 1]
    node.cli("drain", node.http("GET", "/v1/nodes").json()["nodes"][0]["name"])
    assert retry("").status == 503
