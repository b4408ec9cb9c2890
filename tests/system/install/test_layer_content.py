"""What the layers of a job with `code` keep of its files, and what does not change them."""
import io
import json
import tarfile

import test_install
from test_install import INSTALLING, call, read_install_layer, write_job
from test_push_folder import fill

app, index, real = test_install.app, test_install.index, test_install.real  # fixtures


def test_hard_links_stay_one_file(real, app):
    fill(app, {"main.sh": "stat -c '%h %i' /a /b copy | uniq | cut -c1", "src": "x" * 2 ** 20,
               "copy": "x" * 2 ** 20})
    job = write_job(app, "linked", {"command": "cp src /a; ln /a /b; ln /a /0; cp src 0; ln 0 copy",
                                    "files": ["src"]})
    real.cli("apply", "-f", job)
    assert call(real, "linked") == "3\n1\n"
    with tarfile.open(fileobj=io.BytesIO(read_install_layer(real, "linked"))) as layer:
        assert sum(entry.size == 2 ** 20 for entry in layer) == 2


def test_the_order_of_keys_and_a_umask_change_nothing(real, app):
    def apply_with(umask, order):
        def reorder(v):
            return {k: reorder(v[k]) for k in list(v)[::order]} if isinstance(v, dict) else v
        job.write_text(json.dumps(reorder(document)))
        for path in [app, *app.rglob("*")]:
            path.chmod((0o777 if path.is_dir() or path.name == "tool" else 0o666) & ~umask)
        return real.cli("apply", "-f", job)
    fill(app, {"d/src": "", "tool": ""})
    job = write_job(app, "same", {"command": "true", "files": ["d"], "env": {"A": "1", "B": "2"}},
                    env={"C": "1", "D": "2"})
    document = json.loads(job.read_text())
    assert apply_with(0o022, 1).stdout == b"job/same created\n"
    for umask, order in (0o002, 1), (0o077, 1), (0o022, -1):
        p = apply_with(umask, order)
        assert p.stdout == b"job/same unchanged\n" and INSTALLING not in p.stderr


def test_a_folder_may_have_only_the_document(real, app):
    (app / "main.sh").unlink()
    real.cli("apply", "-f", write_job(app, "lone", {"command": "echo made > /made"},
                                      command=["sh", "-c", "ls; cat /made"]))
    assert call(real, "lone") == "made\n"
