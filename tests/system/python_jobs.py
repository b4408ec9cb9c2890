"""What the tests of the package agentjobs share. Importing it makes the package importable."""
import json
import os
import shutil
import sys

from conftest import TOP

import python_image

PATHS = [str(python_image.PACKAGE), str(TOP / "tests/system/workers")]
sys.path += PATHS
SERVE = "import agentjobs, tasks; agentjobs.serve(tasks.handle, pickles=%s)"
ENV = {**os.environ, "PYTHONPATH": os.pathsep.join(PATHS)}


def deploy(node, folder, layer=None, **fields):
    """Applies the job `py`, with the package copied into its folder."""
    node.cli("push", "-", "python:3", stdin=layer or python_image.make_layer("import cloudpickle"))
    python_image.copy_package(folder)
    shutil.copy(TOP / "tests/system/workers/tasks.py", folder)
    (folder / "job.json").write_text(json.dumps({
        "name": "py", "code": {"from": "python:3"}, "worker": "lambda",
        "command": [python_image.PYTHON, "-c", SERVE % True], **fields}))
    node.cli("apply", "-f", folder / "job.json")
