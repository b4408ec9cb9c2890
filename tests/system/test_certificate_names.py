"""The names in a member's certificate, and the names at which a client accepts that certificate."""
import contextlib
import subprocess

import pytest

from conftest import AGENT, IMAGE
from managed import NET, Site
from test_join import refused

LONGEST_NAME = ".".join(["a" * 63] * 3 + ["b" * 56, "test"])
NAMES = [LONGEST_NAME, *(f"name-{i}.test" for i in range(100))]


@pytest.fixture(scope="module")
def site():
    with contextlib.closing(Site()) as s:
        s.found(http__names=",".join(NAMES))
        yield s


@pytest.mark.parametrize("name", [NAMES[0], NAMES[-1]], ids=["longest", "last"])
def test_curl_accepts_each_of_http_names(site, name):
    a = site.machines[0]
    a.namespace.run("curl", "-fsS", "--noproxy", "*", "--cacert", site.ca_file(), "--resolve",
                    f"{name}:7575:{a.ip}", f"https://{name}:7575/healthz")


@pytest.mark.parametrize("host", ["agent.agent.svc.cluster.test", "127.0.0.9"])
def test_a_login_works_at_a_name_that_the_certificate_lacks(site, tmp_path, host):
    a = site.machines[0]
    (a.dir / "hosts").write_text(f"{a.ip} agent.agent.svc.cluster.test\n")

    def run(*args, **env):
        return subprocess.run(a.inside(AGENT, *args), input=site.made["admin_token"], text=True,
                              capture_output=True, timeout=60,
                              env={**site.env, "HOME": str(tmp_path), **env})
    assert "certificate is refused" in run("login", host, "--tls-pin", "0" * 32).stderr
    # The system's authorities vouch only for the name that was asked for.
    assert "mismatch" in run("login", f"https://{host}", SSL_CERT_FILE=site.ca_file()).stderr
    assert run("login", host, "--tls-pin", site.made["pin"]).stderr == ""
    assert "root" in run("token", "ls").stdout


def test_a_node_may_be_named_by_an_address(site, image_tar):
    """As in a pod, the name is not an address of the node itself."""
    a, b = site.machines[0], site.machine(node__name=f"{NET}.200")
    b.name = f"{NET}.200"
    b.setup("join", a.ip, "--token", site.made["join_token"])
    site.await_members([a, b.start()])
    a.cli("push", image_tar, IMAGE)
    for asked, runner in (a, b), (b, a):
        asked.cli("submit", "--wait", "--require", f"node.name={runner.name}", IMAGE, "true")


def test_the_refusal_of_a_long_node_name_states_the_limit(site):
    assert "node.name must have 1 to 63" in refused(
        site.machine(node__name="n" * 64), "join", f"{NET}.1", "--token", site.made["join_token"])
