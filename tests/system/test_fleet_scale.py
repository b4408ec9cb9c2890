"""packaging/fleet/scale, against a Prometheus that scrapes a node."""
import os
import pathlib
import shutil
import subprocess

import pytest

from conftest import IMAGE, free_port, wait_until

SCALE = pathlib.Path(__file__).resolve().parents[2] / "packaging/fleet/scale"


@pytest.mark.skipif(shutil.which("prometheus") is None, reason="prometheus is not installed")
def test_the_example_counts_the_machines_that_a_pool_lacks(node_with_image, tmp_path):
    node, addr = node_with_image(), f"127.0.0.1:{free_port()}"
    job = {"image": IMAGE, "command": ["true"], "require": ["pool=spot"], "wait_for_node": True}
    assert node.http("PUT", "/v1/jobs/big", job).status in (200, 201)
    for _ in range(9):
        node.cli("submit", "big")
    (tmp_path / "p.yml").write_text("scrape_configs: [{job_name: a, scrape_interval: 1s, "
                                    f"static_configs: [{{targets: ['{node.addr}']}}]}}]")

    def lacks(*args):
        return subprocess.run(["sh", SCALE, *args], capture_output=True,
                              env={"PATH": os.environ["PATH"], "PROMETHEUS": f"http://{addr}"})

    assert lacks("pool=spot", "4").returncode != 0, "no answer is not a zero"
    with subprocess.Popen(["prometheus", "--config.file=p.yml", f"--web.listen-address={addr}"],
                          cwd=tmp_path, stderr=subprocess.DEVNULL) as prometheus:
        try:
            wait_until("nine runs need three machines",
                       lambda: lacks("pool=spot", "4").stdout == b"3\n", 60, 0.5)
            assert lacks("pool=gpu", "4").stdout == b"0\n"
        finally:
            prometheus.kill()
