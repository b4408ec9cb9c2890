"""The projects of packaging/examples, deployed to a new installation as their README says.
The machine's internet is a mock."""
import hashlib
import re
import shlex
import shutil

import pytest

import mock_internet
import npm_packages
import package_index
import readme
import test_docs
from conftest import TOP
from test_docs import blocks

installed_node, paste = test_docs.installed_node, test_docs.paste  # fixtures
README = "packaging/examples/README.md"


def run_lines(node, paste, lines):
    p = paste(shlex.join(node.inside("bash", "-eo", "pipefail", "-c", lines)), AGENT_ADDR=node.addr)
    assert p.returncode == 0 and b"warning" not in p.stderr, p.stderr.decode()
    return p.stdout.decode(), p.stderr.count(b"installing its dependencies")


def replace_locked_wheel(net, lock):
    """Serves a stand-in for tabulate at the lock's address, and gives the lock its hash."""
    _, wheel = package_index.pack_wheel(
        "tabulate", "0.9.0", {"tabulate.py": mock_internet.TABULATE}, "py3-none-any")
    found = re.search(r'\.org(/\S+\.whl)", hash = "sha256:(\w+)", size = (\d+)', lock.read_text())
    net.index.files[found[1]] = wheel
    lock.write_text(lock.read_text().replace(found[2], hashlib.sha256(wheel).hexdigest())
                    .replace(f"size = {found[3]}", f"size = {len(wheel)}"))


@pytest.mark.skipif(not package_index.UV, reason=package_index.NO_UV)
def test_the_nightly_report(installed_node, paste, tmp_path):
    net = installed_node.namespace
    folder = shutil.copytree(TOP / "packaging/examples/report", tmp_path / "report")
    net.add_wheels("uv", dict([package_index.make_uv_wheel()]))
    replace_locked_wheel(net, folder / "uv.lock")
    lines = blocks(README, "## A nightly report")[0]
    out, installs = run_lines(installed_node, paste, lines)
    assert installs == 1 and out.count("Europe/Berlin") == 5
    assert re.search(r"^Sales in eu, \d{4}-\d\d-\d\d\ntea +5\ncoffee +4\n\Z", out, re.M), out

    source = folder / "src/report/cli.py"
    source.write_text(source.read_text().replace("Sales in", "Sold in"))
    out, installs = run_lines(installed_node, paste,
                              "agent apply -f report; agent submit --wait report")
    assert installs == 0 and "Sold in eu" in out


def test_the_web_hook(installed_node, paste, tmp_path):
    try:
        installed_node.namespace.add_node("node:26", [npm_packages.fetch_archive("zod@4.7.4")])
    except npm_packages.Unavailable as e:
        pytest.skip(str(e))
    shutil.copytree(TOP / "packaging/examples/webhook", tmp_path / "webhook")
    out, installs = run_lines(installed_node, paste, blocks(README, "## A GitHub hook")[0])
    assert installs == 1 and out.endswith("push to team/shop\n4f2a9c1 Round prices to cents\n"), out


def test_the_daily_pipeline(installed_node, paste, tmp_path):
    shutil.copytree(TOP / "packaging/examples/pipeline", tmp_path / "pipeline")
    out, _ = run_lines(installed_node, paste, blocks(README, "## A daily pipeline")[0])
    assert out.endswith("2026-03-01: blog 1, shop 2; errors: 1\n"
                        "2026-03-02: docs 2, shop 1; errors: 0\n"
                        "2026-03-03: no visits; errors: 0\n"), out


def test_the_projects_readme_in_its_order(installed_node, paste, tmp_path):
    readme.publish_dependency(installed_node.namespace)
    shutil.copy(TOP / "README.md", tmp_path)
    lines = blocks("README.md", "## A Python script", "## More machines")
    out, installs = run_lines(installed_node, paste, "\n".join(lines))
    assert installs == 1 and readme.PYTHON_OUTPUT in out and '"accepted":true' in out, out
