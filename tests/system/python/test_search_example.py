"""packaging/examples/search, deployed to a new installation as its README says. The machine's
internet is a mock, whose scikit-learn is this machine's."""
import importlib.util
import io
import pathlib
import re
import shlex
import shutil
import subprocess
import sys
import zipfile

import pytest

import lab_image
import lambda_images
import mock_internet
import package_index
import python_image
import test_docs
from conftest import AGENT, TOP

installed_node = test_docs.installed_node  # a fixture
EXAMPLE = TOP / "packaging/examples/search"
LOCAL = """import joblib
joblib.parallel_backend = lambda *_, **__: joblib.parallel.parallel_backend("sequential")
import digits.__main__; digits.__main__.search_parameters()"""
pytestmark = pytest.mark.skipif(not importlib.util.find_spec("sklearn"),
                                reason="scikit-learn is not installed (python3-sklearn)")


def list_files(package):
    origin = pathlib.Path(importlib.util.find_spec(package).origin)
    files = origin.parent.rglob("*") if origin.name == "__init__.py" else [origin]
    return [path for path in files if path.is_file() and "tests" not in path.parts]


def serve_scikit_learn(net):
    """The index gets it under the example's version. Its dependencies are in the base image."""
    version = re.search(r'scikit-learn==([\d.]+)', (EXAMPLE / "pyproject.toml").read_text())[1]
    own, info = list_files("sklearn"), f"scikit_learn-{version}.dist-info"
    site = pathlib.Path(importlib.util.find_spec("sklearn").origin).parents[1]
    with zipfile.ZipFile(out := io.BytesIO(), "w") as wheel:
        for path in own:
            if path.suffix != ".pyc":
                wheel.write(path, path.relative_to(site))
        wheel.writestr(f"{info}/METADATA",
                       f"Metadata-Version: 2.1\nName: scikit-learn\nVersion: {version}\n")
        wheel.writestr(f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n")
        wheel.writestr(f"{info}/RECORD", "")
    net.add_wheels("scikit-learn", {f"scikit_learn-{version}-py3-none-any.whl": out.getvalue()})
    files = [path for name in ("numpy", "scipy", "joblib", "threadpoolctl", "decorator")
             if importlib.util.find_spec(name) for path in list_files(name)]
    files += lambda_images.libraries(*(path for path in files + own if path.suffix == ".so"))
    bundle = lab_image.entry("file", mock_internet.BUNDLE, (net.dir / "cert.pem").read_bytes())
    layers = [lab_image.base_layer(), package_index.pack_python(), lab_image.layer(bundle),
              package_index.pack_paths({path: path for path in files})]
    base = re.search(r'from: "(.*?)"', (EXAMPLE / "job.yaml").read_text())[1]
    lab_image.push(net.hub, f"library/{base}", layers, blobs=layers, config={
        "Env": ["PATH=/usr/bin:/bin", f"SSL_CERT_FILE=/{mock_internet.BUNDLE}"]})


@pytest.mark.timeout(600)
def test_the_search_equals_a_local_one_and_notices_an_edit(installed_node, tmp_path):
    def run_lines(lines):
        words = f"""export AGENT_ADDR={node.addr}
            agent() {{ {shlex.quote(AGENT)} "$@"; }}
            python3() {{ {sys.executable} "$@"; }}
            pip() {{ python3 -m pip --isolated -q --disable-pip-version-check "$@"; }}
            """
        return subprocess.run(node.inside("bash", "-ec", words + lines), cwd=folder, text=True,
                              capture_output=True)
    node, folder = installed_node, shutil.copytree(EXAMPLE, tmp_path / "search")
    serve_scikit_learn(node.namespace)
    local = run_lines(f"python3 {python_image.PACKAGE}/build_backend.py . >&2\n"
                      f"PYTHONPATH={python_image.PACKAGE} python3 -c {shlex.quote(LOCAL)}")
    assert local.stdout.startswith("accuracy 0.9"), local.stderr
    first = run_lines(test_docs.blocks(EXAMPLE / "README.md")[1])
    assert first.stdout.endswith(local.stdout), first.stderr
    assert first.stderr.count("installing its dependencies") == 1
    assert not re.search("agent: warning|job 'search' (has|may)", first.stderr), first.stderr
    assert node.cli("runs", "-q", "-j", "search", "-s", "succeeded").stdout

    model = folder / "digits/model.py"
    model.write_text(model.read_text().replace("images / 16", "images / 1600"))
    assert "another version of 'digits.model'" in run_lines("python3 -m digits").stderr
    second = run_lines("agent apply -f job.yaml; python3 -m digits")
    assert "accuracy 0." in second.stdout, second.stderr
    assert not second.stdout.endswith(local.stdout) and "installing" not in second.stderr
