"""What `agent status` and `agent profile` show of a real cluster."""
import re

import members
from conftest import IMAGE, wait_until


def test_nodes_are_sorted_images_count_once_and_processors_have_names(make_node, image_tar):
    nodes = members.cluster(make_node, 3)
    for node in nodes:
        node.cli("push", image_tar)
    last = nodes[-1]
    wait_until("all three have told of their copy",
               lambda: last.http("GET", "/v1/status").json()["images"]["count"] == 3)
    status = last.cli("status").stdout.decode()
    assert "; 1 image, " in status, status
    assert re.findall(r"^n\d", status, re.M) == ["n0", "n1", "n2"], status

    assert last.http("PUT", "/v1/jobs/j", {"image": IMAGE, "command": ["true"]}).status == 201
    last.cli("submit", "--wait", "j")
    own = last.http("GET", "/v1/nodes/n2").json()
    profile = wait_until("the run is learned", lambda: re.search(
        r"^NODES.*\n(.*)", last.cli("profile", "j", check=False).stdout.decode(), re.M))[1]
    assert re.match(r"n\d ", profile) and profile.endswith(own["brand"]), profile
