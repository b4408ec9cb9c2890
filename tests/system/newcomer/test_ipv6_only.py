"""`agent init` and `agent join` on machines that have only IPv6."""
import json
import os

import pytest
import test_join
from conftest import IMAGE

site = test_join.site  # a fixture


def add_machine(site):
    machine = site.machine()
    machine.ip = f"fd88::{machine.name[1:]}"
    machine.addr = f"[{machine.ip}]:7575"
    machine.namespace.sh(f"ip -4 addr flush dev eth0; ip addr add {machine.ip}/64 dev eth0 nodad; "
                         "ip -6 route add default via fd88::fe")
    return machine


@pytest.mark.skipif(not os.path.exists("/proc/net/if_inet6"), reason="this kernel has no IPv6")
def test_the_printed_lines_make_a_cluster(site, image_tar):
    first, second = add_machine(site), add_machine(site)
    made = json.loads(first.setup("init", "-o", "json").stdout)
    assert made["address"] == first.addr
    first.start()
    second.setup("join", made["address"], "--token", made["join_token"])
    second.start()
    site.await_members([first, second])
    first.cli("push", image_tar)
    ran = first.cli("submit", "--wait", "--require", f"node.name={second.name}", IMAGE, "--",
                    "echo", "hello")
    assert ran.stdout == b"hello\n"
