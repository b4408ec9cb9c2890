"""A file of the folder hides the one that the install made, and `apply` says so."""
import re
import shutil

import test_install
from test_install import INSTALLING, call, write_job
from test_push_folder import fill

app, index, real = test_install.app, test_install.index, test_install.real  # fixtures


def apply(node, *words):
    """Returns the names in each job's warning, and the number of installs."""
    said = node.cli("apply", *words).stderr
    return (re.findall(r"instead of what its install step made: (.*); delete", said.decode()),
            said.count(INSTALLING))


def test_each_apply_names_the_copies_that_differ(real, app):
    install = {"command": "mkdir -p dist; cp src dist/x.js; echo b >dist/same; ln -sf a dist/link; "
                          "echo changed >package.json; echo c >/app2", "files": ["src"]}
    fill(app, {"main.sh": "cat dist/x.js", "src": "new", "package.json": "{}", "2": ""})
    job = write_job(app, "built", install)
    assert apply(real, "-f", job) == ([], 1)
    fill(app, {"dist/x.js": "old", "dist/same": "b\n", "dist/own": ""})
    (app / "dist/link").symlink_to("a")
    assert apply(real, "-f", job) == apply(real, "-f", job, "--dry-run") == (["dist/x.js"], 0)
    assert call(real, "built") == "old"

    fill(app, {"sharing.job.json": job.read_text().replace("built", "sharing")})
    assert apply(real, "-f", app) == (["dist/x.js"] * 2, 0)
    assert apply(real, "-f", app / "sharing.job.json") == (["dist/x.js"], 0)
    assert apply(real, "-f", write_job(app, "built", {**install, "files": ["."]})) == (
        ["dist/x.js"], 1)
    shutil.rmtree(app / "dist")
    assert apply(real, "-f", write_job(app, "built", install)) == ([], 0)
    assert call(real, "built") == "new"


def test_a_directory_stands_for_many_files(real, app):
    fill(app, {"a/node_modules/own": "", "many/own": "", "other/own": ""})
    assert apply(real, "-f", write_job(app, "many", {
        "command": "mkdir -p a/node_modules many; touch a/node_modules/x; cd many; "
                   "seq 9000 | xargs touch"})) == (["a/node_modules/, many/"], 1)
