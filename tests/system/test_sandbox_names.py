"""What names mean in a job: its user's, and those of machines."""
import os

import pytest

import sandbox_client as sc
from conftest import BUILD, wait_for
from sandbox_client import Launcher, busybox_layer

DRIVER = BUILD / "sandbox_driver"

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="the launcher needs root")


def output(box, script, **spec):
    run = box.run(box.image, ["sh", "-c", script], **spec)
    assert box.wait_ended(run)["exit_code"] == 0, box.log_of(run)
    return box.output(run).decode()


def test_a_user_that_the_image_does_not_know_has_a_name():
    """ssh-keygen, initdb and whoami look themselves up."""
    box = Launcher(DRIVER)
    try:
        box.image = [box.layer(busybox_layer)]
        assert output(box, "whoami; id -u", user="12345").split() == ["12345", "12345"]
        assert output(box, "tail -n 1 /etc/passwd", user="12345:7") == \
            "12345:*:12345:7:container user:/home/12345:/bin/sh\n"
        assert "container user" not in output(box, "cat /etc/passwd", user="0")
    finally:
        box.close()


def test_the_hosts_name_servers_on_the_hosts_network(tmp_path):
    """Also one on its loopback, as systemd-resolved has it, and others when they change."""
    resolv, tokens = tmp_path / "resolv.conf", tmp_path / "tokens"
    resolv.write_text("# by systemd-resolved\nnameserver 127.0.0.53\n")
    tokens.write_text("")
    box = Launcher(DRIVER, enter=["unshare", "-m", "sh", "-c",
                                  f'mount --bind {resolv} /etc/resolv.conf && exec "$@"', "sh"],
                   sandbox__allow_host_network="yes", auth__tokens_file=tokens)
    try:
        box.image = [box.layer(busybox_layer)]
        assert output(box, "cat /etc/resolv.conf", network=1) == "nameserver 127.0.0.53\n"
        resolv.write_text("nameserver 192.0.2.1\n")

        def changed():
            """runs have the host's new name server"""
            box.send(sc.encode(sc.PING))
            return output(box, "cat /etc/resolv.conf", network=1) == "nameserver 192.0.2.1\n"
        wait_for(changed)
    finally:
        box.close()
