"""An install that is larger than a run's usual disk and output needs no setting. Those limits are
lowered here, so that 80 MiB stand for PyTorch."""
import pytest

import test_install
from conftest import IMAGE, wait_until
from data_jobs import needs_loop
from test_install import call, write_job

app = test_install.app  # a fixture
SMALL = {"sandbox__disk_bytes": "8MiB", "sandbox__output_bytes": "1MiB",
         "sandbox__log_bytes": "1MiB", "image__layer_bytes": "100MiB"}


def install(node, app, mib, **members):
    """Returns the apply, and the record of its install."""
    command = f"dd if=/dev/zero of=/big bs=1M count={mib}; stat -c %s /big >/made"
    p = node.cli("apply", "--reinstall", "-f",
                 write_job(app, "big", {"command": command, **members}), check=False)
    return p, node.run(node.http("GET", "/v1/runs?job=big.install").json()["runs"][0]["id"])


@needs_loop
def test_a_large_layer_comes_from_another_node(make_node, image_tar, app):
    owner = make_node(node__name="owner", **SMALL)
    make_node(node__name="other", gossip__join=owner.settings["gossip.listen"], **SMALL)
    owner.cli("push", image_tar)
    wait_until("the other node takes runs", lambda: owner.cli(
        "submit", "-w", "--require", "node.name=other", IMAGE, "true", check=False).returncode == 0)
    p, run = install(owner, app, 80, require=["node.name=other"])
    assert p.returncode == 0 and call(owner, "big") == f"{80 << 20}\n", p
    assert (run["limits"]["disk_on"], run["limits"]["disk_bytes"]) == ("disk", 200 << 20)
    p, _ = install(owner, app, 101)
    assert p.returncode == 1 and b"image.layer_bytes" in p.stderr, p


@needs_loop
@pytest.mark.parametrize("settings, members, mib", [
    ({"node__disk": "90MiB"}, {}, 30), ({"sandbox__disk_max": "20MiB"}, {}, 20),
    ({"node__disk": "0"}, {}, 8), ({}, {"disk": "4MiB"}, 4)],
    ids=["free", "disk_max", "none", "asked"])
def test_the_disk_of_an_install_keeps_to_the_limits(make_node, image_tar, app, settings, members,
                                                    mib):
    node = make_node(**SMALL, **settings)
    node.cli("push", image_tar)
    for _ in range(2):  # the first has given its disk back
        p, run = install(node, app, 2, **members)
        assert p.returncode == 0 and run["limits"]["disk_bytes"] == mib << 20, (p, run)
