"""The manual's recipes with real programs, pasted into a shell."""
import json
import os
import pathlib
import re

import pytest

import lab_image
from data_jobs import directory, finish, ids_are_mapped, needs_loop
from git_server import commit, git_server, push_git, run
from lambda_images import layer_of, libraries
from program_images import push_programs
from test_docs import blocks, paste, with_the_readmes_image  # noqa: F401 (a fixture)

RECIPES = "packaging/manual/recipes.md"
LOOPBACK = "packaging/manual/loopback.md"


def pasted(paste, node, lines):  # noqa: F811
    p = paste(lines, AGENT_ADDR=node.addr)
    assert p.returncode == 0, (p.stdout[-2000:], p.stderr[-4000:])
    return p.stdout.decode()


def test_a_backup_on_two_nights(make_node, paste, tmp_path):  # noqa: F811
    if not ids_are_mapped(tmp_path):
        pytest.skip(f"the file system of {tmp_path} maps no ids")
    conf, lines = blocks(RECIPES, "## A backup", "## A video")
    letter = directory(directory(tmp_path / "srv/homes") / "ann", 1000, 0o700) / "letter"
    letter.write_text("first\n")
    (letter.parent / "photo").write_bytes(os.urandom(100000))
    directory(tmp_path / "srv/backups")
    (tmp_path / "agent.conf").write_text(conf.replace("/srv", f"{tmp_path}/srv") + "\n")
    node = make_node(config=tmp_path / "agent.conf")
    push_programs(node, "tools/restic:1", "restic")
    assert re.search(r"Files: +2 new", pasted(paste, node, lines))
    letter.write_text("second, and longer\n")
    night = finish(node, node.cli("trigger", "fire", "backup/night").stdout.decode().strip())
    assert night["state"] == "succeeded" and "using parent snapshot" in night["said"], night
    assert re.search(r"Files: +0 new, +1 changed, +1 unmodified", night["said"]), night["said"]
    assert len(list((tmp_path / "srv/backups/snapshots").iterdir())) == 1  # both were of one day


def test_a_video(node, paste, tmp_path):  # noqa: F811
    push_programs(node, "tools/ffmpeg:1", "ffmpeg")
    run("ffmpeg", "-f", "lavfi", "-i", "testsrc=d=0.3:s=854x480", tmp_path / "holiday.mov")
    pasted(paste, node, *blocks(RECIPES, "## A video", "## A PDF"))
    for name in "small.mp4", "poster.jpg":
        probe = run("ffprobe", "-show_streams", "-of", "json", tmp_path / "results" / name)
        assert json.loads(probe)["streams"][0]["height"] == 360


def test_a_pdf(node, paste, tmp_path):  # noqa: F811
    home = pathlib.Path("/usr/lib/chromium")
    if not home.exists():
        pytest.skip("Debian's chromium is not installed")
    nss = [f for name in ("softokn3", "freeblpriv3") for f in home.parent.glob(f"*/lib{name}.so")]
    files = [*(f for f in home.iterdir() if f.is_file()), home / "locales/en-US.pak", *nss,
             "/etc/fonts/fonts.conf", next(pathlib.Path("/usr/share/fonts").rglob("*.ttf"))]
    layers = [lab_image.base_layer(),
              layer_of({**{f: f for f in files}, **libraries(home / "chromium", *nss)})]
    lab_image.push(node, "tools/chromium:1", layers, {"Env": [f"PATH={home}:/bin"]}, blobs=layers)
    pasted(paste, node, *blocks(RECIPES, "## A PDF", "## A CI build"))
    pdf = (tmp_path / "invoice.pdf").read_bytes()
    assert pdf.startswith(b"%PDF-") and b"/Title (Invoice 7)" in pdf


@needs_loop
def test_a_ci_build(make_node, paste, tmp_path):  # noqa: F811
    """The server is on loopback, so a service stands for the network."""
    [lines] = blocks(RECIPES, "## A CI build", "## A long run")
    lines = lines.replace("network: nat", "services: [git]").replace(
        "git@git.example.org:team/app.git", f"root@127.0.0.1:{tmp_path}/app")
    with git_server(tmp_path) as port:
        broken = commit(tmp_path / "app", Makefile="test:\n\tfalse\n")
        commit(tmp_path / "app", Makefile="test:\n\techo all passed\n")
        keys = run("ssh-keyscan", "-t", "ed25519", "-p", str(port), "127.0.0.1").decode()
        (tmp_path / "known_hosts").write_text(keys.replace(f"[127.0.0.1]:{port}", "127.0.0.1"))
        node = make_node(services__git=f"127.0.0.1:{port}, port=22")
        push_git(node, "tools/build:1")
        assert "\nall passed\n" in pasted(paste, node, lines)
        assert node.cli("submit", "ci", "--wait", "-d", broken, check=False).returncode == 2


def test_a_fan_out(node, paste):  # noqa: F811
    [lines] = blocks(LOOPBACK, "## A job starts jobs", "## A job reaches")
    assert pasted(paste, with_the_readmes_image(node, paste), lines).endswith("1\n4\n9\n16\n25\n")
