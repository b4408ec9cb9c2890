"""A file of the folder would hide the one that the install made, so `apply` refuses."""
import re
import shutil

import test_install
from test_install import INSTALLING, call, write_job
from test_push_folder import fill

app, index, real = test_install.app, test_install.index, test_install.real  # fixtures


def apply(node, *words):
    """Returns the names in the error, and the number of installs."""
    p = node.cli("apply", *words, check=False)
    names = re.findall(r"instead of what its install step made: (.*); delete", p.stderr.decode())
    assert p.returncode == (1 if names else 0), p
    return names, p.stderr.count(INSTALLING)


def test_each_apply_names_the_copies_that_differ(real, app):
    install = {"command": "mkdir -p dist; cp src dist/x.js; echo b >dist/same; ln -sf a dist/link; "
                          "echo changed >package.json; echo c >/app2", "files": ["src"]}
    fill(app, {"main.sh": "cat dist/x.js", "src": "new", "package.json": "{}", "2": ""})
    job = write_job(app, "built", install)
    assert apply(real, "-f", job) == ([], 1)
    fill(app, {"dist/x.js": "old", "dist/same": "b\n", "dist/own": ""})
    (app / "dist/link").symlink_to("a")
    assert apply(real, "-f", job) == apply(real, "-f", job, "--dry-run") == (["dist/x.js"], 0)
    assert call(real, "built") == "new"

    fill(app, {"sharing.job.json": job.read_text().replace("built", "sharing")})
    assert apply(real, "-f", app) == (["dist/x.js"], 0)
    assert apply(real, "-f", app / "sharing.job.json") == (["dist/x.js"], 1)
    assert apply(real, "-f", write_job(app, "built", {**install, "files": ["."]})) == (
        ["dist/x.js"], 1)
    shutil.rmtree(app / "dist")
    assert apply(real, "-f", write_job(app, "built", install)) == ([], 0)
    assert call(real, "built") == "new"


def test_every_file_of_a_large_install_is_compared(real, app):
    fill(app, {"a/node_modules/own": "", "many/own": "", "other/own": ""})
    job = write_job(app, "many", {
        "command": "mkdir -p a/node_modules many z; touch a/node_modules/x z/last; cd many; "
                   "seq 9000 | xargs touch"})
    assert apply(real, "-f", job) == (["a/node_modules/"], 1)
    shutil.rmtree(app / "a")
    assert b"warning" not in real.cli("apply", "-f", job).stderr
    fill(app, {"many/1": "old", "many/8": "", "many/999": "old", "z/last": "old"})
    assert apply(real, "-f", job) == (["many/1, many/999, z/last"], 0)


def test_hard_links_and_directories_are_compared(real, app):
    fill(app, {"a": "1\n", "b": "1\n", "c": "1\n"})
    job = write_job(app, "linked", {"command": "echo 1 >a; ln a b; ln a c; mkdir d; touch d/x"})
    assert apply(real, "-f", job) == ([], 1)
    fill(app, {"a": "old", "b": "old", "c": "old"})
    (app / "d").symlink_to("/tmp")
    assert apply(real, "-f", job) == (["a, b, c, d"], 0)
