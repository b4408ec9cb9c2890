"""A run finds the ports of its loopback free, whatever the last run in its slot left there."""
import pathlib

import pytest

import lab_image
from conftest import BUILD, Node
from data_jobs import said

PROBE = BUILD / "probes" / "probe_port"


@pytest.fixture(scope="module")
def node(nothing_left):
    n = Node(node__slots=1).start()
    try:
        probe = lab_image.entry("file", "bin/probe_port", PROBE.read_bytes(), mode=0o755)
        lab_image.push(n, "lab/port:1", [lab_image.base_layer(), lab_image.layer(probe)],
                       {"Env": ["PATH=/bin"]})
        yield n
    finally:
        n.close()


@pytest.mark.parametrize("address, port, connections, how", [
    ("127.0.0.1", 9090, 1, "closed"), ("127.0.0.1", 9091, 1, "unacknowledged"),
    ("127.0.0.1", 9092, 300, "unacknowledged"), ("::1", 9093, 3, "unacknowledged")])
def test_a_server_binds_its_port_in_every_run(node, address, port, connections, how):
    if ":" in address and not pathlib.Path("/proc/net/if_inet6").exists():
        pytest.skip("this kernel has no IPv6")
    for job in ("one", "one", "other", "one"):
        said(node, f"probe_port {address} {port} {connections} {how}", job, image="lab/port:1")
