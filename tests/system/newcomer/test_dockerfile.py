"""README's lines for other systems, with buildah and podman, on a base from mmdebstrap."""
import contextlib
import json
import os
import shlex
import subprocess

import pytest

import mock_internet
import readme
from conftest import TOP, wait_until
from test_container import podman, pytestmark  # noqa: F401 (a fixture)


@pytest.mark.slow
@pytest.mark.skipif(not os.environ.get("SLOW"), reason="builds the agent anew: SLOW=1")
@pytest.mark.timeout(3600)
def test_the_dockerfile_yields_a_binary_and_a_node(podman, tmp_path):  # noqa: F811
    blocks = readme.list_blocks((TOP / "README.md").read_text())
    lines = blocks[-1].replace("\\\n", "").replace("$(id -u)", str(os.getuid()))
    *builds, run = map(shlex.split, lines.splitlines())
    source, base = tmp_path / "source", tmp_path / "debian.tar"
    subprocess.run(["git", "clone", "-q", TOP, source], check=True)
    subprocess.run([TOP / "packaging/debian-root", "--variant=minbase", base], check=True,
                   env={**os.environ, "CODENAME": "bookworm"})
    podman("import", base, "docker.io/library/debian:12")
    for _, _, *words in builds:
        subprocess.run(["buildah", "--root", podman.dir / "s", "--runroot", podman.dir / "r",
                        "--storage-driver", "vfs", "build", "--isolation", "chroot", "--layers",
                        "--pull-never", *words], cwd=source, check=True)
    assert os.listdir(source / "build") == ["agent"]

    built, released = json.loads(podman("image", "inspect", "agent", "agent:1").stdout)
    for key in "Entrypoint", "Cmd", "Env", "Volumes", "ExposedPorts":
        assert built["Config"][key] == released["Config"][key]

    with contextlib.closing(mock_internet.Internet()) as net:
        def paste_lines(lines):
            return subprocess.run(net.enter("bash", "-ec", lines), cwd=tmp_path, text=True,
                                  env={"PATH": f"{source}/build:{os.environ['PATH']}"},
                                  stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)
        readme.publish_dependency(net)
        # The mock's machine is the container's host.
        net.lab.node.run(*podman.words, "run", *podman.limits,
                         "-v", f"{net.dir}/resolv.conf:/etc/resolv.conf",
                         "-v", f"{net.dir}/cert.pem:/{mock_internet.BUNDLE}", "--http-proxy=false",
                         *run[2:])
        wait_until("the node answers", lambda: paste_lines("agent status").returncode == 0)
        script, = (block for block in blocks if "requirements.txt" in block)
        assert paste_lines(script).stdout.endswith(readme.PYTHON_OUTPUT)
