"""A folder on top of an image: `agent push --from`, and "code" in a job's document."""
import hashlib
import io
import json
import os
import py_compile
import random
import re
import shutil
import subprocess
import tarfile
import time

import pytest

import lab_image
import lambda_images
import members
from conftest import AGENT, IMAGE, wait_until
from lab_image import entry, layer
from mock_registry import Registry
from tenants import Cluster

KIB = 1024


@pytest.fixture(autouse=True)
def own_cache(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))


@pytest.fixture
def app(tmp_path):
    return fill(tmp_path / "app", {"main.sh": "echo one"})


@pytest.fixture
def real(shared_node, image):
    return shared_node


def fill(folder, files):
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content.encode() if isinstance(content, str) else content)
    return folder


def push(node, folder, *more, name="folder:1", base=IMAGE):
    return node.cli("push", "-q", folder, name, "--from", base, *more).stdout.decode().strip()


def manifest(node, reference, repository="folder"):
    return node.http("GET", f"/v2/{repository}/manifests/{reference}").json()


def entries(node, digest):
    """{path below /app: TarInfo} of the layers above the base's one."""
    found = {}
    for d in manifest(node, digest)["layers"][1:]:
        with tarfile.open(fileobj=io.BytesIO(
                node.http("GET", f"/v2/folder/blobs/{d['digest']}").body)) as tar:
            found |= {x.name.removeprefix("app/"): x for x in tar if x.name != "app"}
    return found


def files_sent(node, folder):
    return {name for name, x in entries(node, push(node, folder)).items() if not x.isdir()}


def uploaded(node):
    return members.metric(node, "agent_image_upload_bytes_total")


def tags(node, repository):
    return node.http("GET", f"/v2/{repository}/tags/list").json().get("tags", [])


def document(folder, name, base=IMAGE, **more):
    path = folder / "job.json"
    path.write_text(json.dumps(
        {"name": name, "code": {"from": base}, "command": ["sh", "main.sh"], **more}))
    return path


# ---- what arrives


def test_files_arrive_for_any_user(real, app):
    long = "d" * 120 + "/ä b\n" + "f" * 120
    fill(app, {"private/key": "secret\n", "tool": "#!/bin/sh\necho tool\n", long: "long\n",
               "read-only": "", ".git/config": "", "sub/.git": "", os.fsdecode(b"\xff" * 120): ""})
    for name, mode in ("private/key", 0o600), ("private", 0o700), ("tool", 0o4700), (".", 0o700), \
            ("read-only", 0o444):
        (app / name).chmod(mode)
    (app / "empty").mkdir()
    (app / "link").symlink_to("private/key")
    (app / "outside").symlink_to("/etc")
    os.mkfifo(app / "fifo")
    p = real.cli("push", app, "folder:1", "--from", IMAGE, "--at", "/srv//my app/")
    assert b"'fifo' is left out" in p.stderr and b"2 of 2 blobs were new" in p.stdout
    script = "pwd; ./tool; cat link d*/*; readlink outside; ls -d empty; find . -name .git; " \
             "stat -c %a . tool private private/key read-only"
    out = real.cli("submit", "--wait", "--user", "nobody", "folder:1", "--", "sh", "-c", script)
    assert out.stdout.decode().split("\n") == [
        "/srv/my app", "tool", "secret", "long", "/etc", "empty", "755", "755", "755", "644", "644",
        ""]
    push(real, app, "--at", "/")
    assert real.cli("submit", "--wait", "folder:1", "--", "sh", "main.sh").stdout == b"one\n"


def test_equal_folders_give_equal_images(real, tmp_path):
    files = {f"d{i % 3}/f{i}.py": f"x = {i}\n" * 5000 for i in range(30)}
    first = fill(tmp_path / "first", files)
    second = fill(tmp_path / "second", dict(reversed(files.items())))
    for path in second.rglob("*"):
        os.utime(path, (1e9, 1e9))
        os.chown(path, 1234, 1234)
    assert push(real, first) == push(real, second)


@pytest.mark.parametrize("files, more, said", [
    ({}, ["--from", "no/such:1"], "base image 'no/such:1'"),
    ({}, ["--from", "folder:1"], "would replace its base"),
    ({}, ["--from", IMAGE, "--at", "app"], "is not an absolute path"),
    ({}, ["--from", IMAGE, "--at", "/a/../.."], "is not an absolute path"),
    ({}, ["--at", "/app"], "--from BASE"),
    ({}, [], "add --from BASE"),
    ({"d/.wh.bin": ""}, ["--from", IMAGE], "'d/.wh.bin'"),
    ({".dockerignore": "a\n[\n"}, ["--from", IMAGE], ".dockerignore: line 2"),
    ({".gitignore": "*"}, ["--from", IMAGE], "leaves out all of its files")])
def test_mistakes_are_named(real, app, files, more, said):
    p = real.cli("push", fill(app, files), "folder:1", *more, check=False)
    assert p.returncode != 0 and said in p.stderr.decode(), p


# ---- ignore files


def test_dockerignore_comes_before_gitignore(real, app):
    fill(app, {".dockerignore": "*.log\ndocs\n!docs/**/keep.md\n.*ignore\n!.git\n",
               ".gitignore": "main.sh\n", "sub/.dockerignore": "*", "a.log": "", "sub/a.log": "",
               "docs/x/keep.md": "", "docs/y/drop.md": "", ".git/HEAD": ""})
    assert set(entries(real, push(real, app))) == {
        "main.sh", "sub", "sub/.dockerignore", "sub/a.log", "docs", "docs/x", "docs/x/keep.md"}


def test_a_folder_that_git_ignores_can_be_named(real, tmp_path):
    fill(tmp_path, {".git/HEAD": "", ".gitignore": "dist/\n*.js\n", "dist/a.js": ""})
    assert files_sent(real, tmp_path / "dist") == {"a.js"}


def git(folder, *words):
    env = {"PATH": os.environ["PATH"], "HOME": str(folder), "GIT_CONFIG_NOSYSTEM": "1"}
    subprocess.run(["git", "-c", "user.name=test", "-c", "user.email=test@example.org", "-c",
                    "protocol.file.allow=always", *words], cwd=folder, env=env, check=True,
                   capture_output=True)


def report(node, folder, *more):
    return node.cli("push", folder, "folder:1", "--from", IMAGE, *more).stderr.decode()


@pytest.mark.parametrize("version, hashes", [(2, "sha1"), (3, "sha256"), (4, "sha1")])
def test_gitignore_drops_no_tracked_file(real, tmp_path, monkeypatch, version, hashes):
    tracked = {"lib/util.py", "lib-2.so", "lib/" + "ä" * 100 + "/deep.so", "z.so"}
    top = fill(tmp_path / "top", {".gitignore": "lib/\n*.so\n", **{f"j/{x}": "" for x in tracked}})
    module = fill(tmp_path / "module", {".gitignore": "*.so", "a.so": ""})
    for tree in module, top:
        git(tree, "init", f"--object-format={hashes}")
        git(tree, "add", "-f", ".")
        git(tree, "commit", "-m", "first")
    git(top, "worktree", "add", "../linked")
    git(top, "submodule", "add", "-f", module, "j/lib/module")
    fill(top / "j", {"lib/built.py": "", "lib/module/b.so": "", "z.so.so": "", "new.so": ""})
    git(top, "add", "-f", *["--intent-to-add"] * (version > 2), "j/new.so")
    git(top, "update-index", f"--index-version={version}")
    monkeypatch.setenv("PATH", "/nowhere")
    assert files_sent(real, top / "j") == tracked | {
        "new.so", "lib/module/.gitignore", "lib/module/a.so"}
    assert files_sent(real, tmp_path / "linked/j") == tracked
    assert report(real, top / "j").endswith(
        "7 files (4 B); left out: lib/built.py, lib/module/b.so, z.so.so\n")


def refusal(node, folder):
    p = node.cli("push", folder, "folder:1", "--from", IMAGE, check=False)
    assert p.returncode == 1
    return p.stderr.decode()


def test_an_index_that_cannot_be_read_is_named(real, app):
    git(app, "init")
    git(app, "add", ".")
    git(app, "update-index", "--split-index")
    assert "git update-index --no-split-index" in refusal(real, app)
    os.truncate(app / ".git/index", 30)
    assert "could leave out tracked files" in refusal(real, app)
    assert "tracked" not in report(real, fill(app, {".dockerignore": ""}))


@pytest.mark.parametrize("end", [10, -1, -21], ids=["header", "checksum", "extension"])
def test_a_truncated_index_is_named(real, app, end):
    git(app, "init")
    git(app, "add", ".")
    git(app, "commit", "-m", "adds the extension TREE")
    assert "warning" not in report(real, app)
    index = app / ".git/index"
    index.write_bytes(index.read_bytes()[:end])
    assert "cannot be read: it is damaged" in refusal(real, app)


@pytest.mark.parametrize("rules, more", [
    ("app/.gitignore", {"app/.dockerignore": ""}), ("app/.git/info/exclude", {}),
    ("app/.containerignore", {}), ("xdg/git/ignore", {}),
    ("my rules", {".gitconfig": '[core]\n\texcludesfile = "~/my rules"\n'})])
def test_a_file_that_is_sent_although_it_is_ignored_is_named(real, app, tmp_path, rules, more):
    git(app, "init")
    fill(tmp_path, {rules: "**/notes\nbuild\n*.log\n", **more})
    fill(app, {"a/notes": "", "build/a": "", "build/b": "", **{f"l{i}.log": "" for i in range(9)}})
    said = real.cli("push", "-q", app, "folder:1", "--from", IMAGE, env={
        "HOME": str(tmp_path), "XDG_CONFIG_HOME": str(tmp_path / "xdg")}).stderr.decode()
    assert said.startswith("agent: warning: ") and said.count("\n") == 1
    assert ": a/notes, build/, l0.log, l1.log, l2.log, l3.log and 5 more" in said


KEY = "-----BEGIN OPENSSH PRIVATE KEY-----\nAAAA\n-----END OPENSSH PRIVATE KEY-----\n"
LONG_KEY = KEY.replace("AAAA", "A" * 64)
CREDENTIALS = {
    ".env": "A=1", "api/.env.local": "A=1", ".ssh/id_ed25519": "k", ".aws/credentials": "k",
    ".config/agent/contexts/a/token": "k", ".netrc": "k", "deploy_key": KEY, "tls/a.pem": KEY,
    "account.json": json.dumps({"private_key": KEY}), ".npmrc": "//a.example/:_authToken=abc\n",
    **dict.fromkeys([".env~", ".env copy", "prod.env.bak", "kubeconfig"], "A=1"),
    **dict.fromkeys(["AuthKey_X.p8", "key.pem.bak", "server.key.old", "privkey.PEM", "key.txt",
                     "deploy_key.priv"], KEY),
    **dict.fromkeys([
        "#.env#", "vendor/.env", "vendor/acme/.env", "terraform.tfstate.backup", ".vault-token",
        "config/master.key", ".my.cnf", ".s3cfg", ".streamlit/secrets.toml", ".dev.vars",
        ".config/gh/hosts.yml", ".cargo/credentials.toml"], "A=1"),
    **dict.fromkeys([
        ".ENV.production", "Prod.Env.BAK", ".SSH/id_rsa", "A.P12", ".bash_history", ".zsh_history",
        "home/.psql_history", ".mysql_history~", ".python_history", ".node_repl_history",
        ".Rhistory", ".history", ".zhistory", ".histfile", ".dbshell", "fish/fish_history",
        ".python_history-01234.tmp", "ConsoleHost_history.txt"], "A=1"),
    "ACCOUNT2.JSON": json.dumps({"private_key": KEY}), "Vendor/a/b/.env": "A=1",
    "vendor/id_ed25519": KEY, "secrets.yaml": "key: |\n  " + LONG_KEY.replace("\n", "\n  "),
    "a.tfvars": f"key = {json.dumps(LONG_KEY)}", ".yarnrc.yml": "npmAuthToken: abc\n",
    "server.key": bytes.fromhex("302e020100300506032b657004220420") + bytes(32),
    "rsa.der": bytes.fromhex("3082010402010002") + bytes(256),
    "token.json": '{"refresh_token": "abc"}', "up.git/config": "url = https://me:abc@a.example/x",
    "down.git/config": f"url = https://{'a' * 40}@a.example/x"}


def test_an_apply_sends_no_untracked_credential(real, app):
    harmless = {".env.example": "A=", "ca.pem": "-----BEGIN CERTIFICATE-----\n",
                "keys.py": f"KEY = {KEY!r}", "kubeconfig.py": "", "vite.env.d.ts": "",
                "web/.npmrc": "_authToken=${TOKEN}", "node_modules/a/test.key": KEY,
                ".ssh/known_hosts": "", "web/.env/bin/activate": "",
                ".ENV.Example": "A=", "order_history": "", "history.py": "", "HISTORY": "",
                "test_keys.py": f"KEY = {LONG_KEY!r}",
                "values.yaml": "key: |\n" + KEY.replace("AAAA", "..."),
                "vendor/a/test.key": KEY, "vendor/a/b/tests/.env": "A=1",
                "web/.yarnrc.yml": "npmAuthToken: ${TOKEN}", "web/token.json": '{"red": 1}',
                "ca.der": bytes.fromhex("308201043082010002") + bytes(255),
                "a.git/config": "url = https://me@a.example:8443/x\nurl = ssh://git@a.example/x",
                "a.zip.sha256": "A" * 43 + "=\n", "usage.txt": "AGENT_TOKEN=agt_" + "a" * 56}
    job = {"name": "leaks", "code": {"from": IMAGE}, "command": ["true"]}
    fill(app, {**CREDENTIALS, **harmless, "job.json": json.dumps(job)})
    before = uploaded(real)
    p = real.cli("apply", "-f", app / "job.json", "--show-files", check=False)
    assert p.returncode == 1 and b"'!PATH'" in p.stderr and b".aws/credentials, " in p.stderr
    assert set(re.findall(r"refused: (.*)", p.stderr.decode())) == set(CREDENTIALS)
    assert uploaded(real) == before and real.http("GET", "/v1/jobs/leaks").status == 404
    fill(app, {".dockerignore": "".join(f"/{path}\n" for path in CREDENTIALS)})
    assert files_sent(real, app) == {*harmless, "main.sh", "job.json", ".dockerignore"}


@pytest.mark.parametrize("is_staged", [False, True])
def test_the_agents_own_credentials_are_refused_under_any_name(node_with_image, app, is_staged):
    node = node_with_image()
    node.cli("secret", "set", "a", stdin=b"12345678")
    node.cli("backup", "--cluster", app / "a.1", "--key-to", app / "b.1")
    node.cli("backup", app / "c.1", f"--node.data_dir={node.data}", "--node.user=nobody")
    token = re.search(r"agt_\w+", node.cli("token", "new", "--name", "a", "--scope",
                                           "read").stdout.decode())[0]
    fill(app, {"d.1": node.cli("keygen").stdout, "e.1": token,
               "f.1": f"agent join --token {token}.{'0' * 32} a.example\n"})
    if is_staged:
        git(app, "init")
        git(app, "add", ".")
    assert refusal(node, app).endswith(": a.1, b.1, c.1, d.1, e.1, f.1\n")


@pytest.mark.parametrize("rules, is_sent", [
    ({".gitignore": "!.env"}, True), ({".gitignore": ".env\n!/z/.env"}, True),
    ({".dockerignore": "!z/.env"}, True), ({".dockerignore": "!**/.env"}, True),
    ({".dockerignore": "!.env"}, False), ({".dockerignore": "*\n!z"}, False),
    ({".gitignore": "!*"}, False), ({".gitignore": ".env", ".dockerignore": ""}, False)])
def test_only_a_rule_that_names_a_credential_admits_it(real, app, rules, is_sent):
    fill(app, {"z/.env": "A=1", **rules})
    if is_sent:
        assert "z/.env" in files_sent(real, app)
    else:
        assert refusal(real, app).endswith("to send it: z/.env\n")


@pytest.mark.parametrize("hashes", ["sha1", "sha256"])
def test_a_committed_credential_is_sent(real, app, hashes):
    files = {".env": "A=1", "empty.env": "", "crlf.env": "A=1\r\n", "key.txt": KEY, "a.p12": "k",
             ".gitattributes": "crlf.env text eol=crlf\na.p12 filter=lfs\n"}
    pointer = (r"version https://git-lfs.github.com/spec/v1\n"
               rf"oid sha256:{hashlib.sha256(b'k').hexdigest()}\nsize 1\n")
    git(fill(app, files), "init", f"--object-format={hashes}")
    git(app, "-c", f"filter.lfs.clean=printf '{pointer}'", "add", ".")
    assert refusal(real, app).endswith(": .env, a.p12, crlf.env, empty.env, key.txt\n")
    git(app, "commit", "-m", "a")
    assert files_sent(real, app) == {*files, "main.sh"}


def test_a_credential_that_is_only_staged_is_refused(real, app):
    git(fill(app, {"job/kept.env": "A=1", "job/edited.env": "A=1"}), "init")
    git(app, "add", ".")
    git(app, "commit", "-m", "a")
    git(fill(app, {"job/.env": "A=1", "job/edited.env": "A=2"}), "add", ".")
    fill(app, {".gitignore": ".env"})
    assert refusal(real, app / "job").endswith(": .env, edited.env\n")


def test_without_the_program_git_the_index_counts_as_committed(real, app):
    git(fill(app, {".env": "A=1"}), "init")
    git(app, "add", ".")
    git(app, "commit", "-m", "a")
    real.cli("push", app, "folder:1", "--from", IMAGE, env={"PATH": str(app)})


def test_a_tracked_credential_with_other_content_is_refused(real, app):
    git(fill(app, {"edited.env": "A=1", "skipped.env": "A=1", "crypt.env": "A=secret",
                   ".gitattributes": "crypt.env filter=c\n", ".gitignore": "edited.env"}), "init")
    git(app, "-c", "filter.c.clean=tr a-z b-za", "add", "-f", ".")
    git(app, "commit", "-m", "a")
    git(app, "update-index", "--skip-worktree", "skipped.env")
    fill(app, {"edited.env": "A=2", "skipped.env": "A=secret", ".env": "A=1", "key.txt": KEY})
    git(app, "add", "-N", ".env", "key.txt")
    said = refusal(real, app)
    assert said.endswith(": .env, crypt.env, edited.env, key.txt, skipped.env\n")
    assert "git rm --cached" in said


@pytest.mark.parametrize("name", [".gitignore", ".dockerignore"])
@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be"])
def test_an_ignore_file_in_utf16(real, app, name, encoding):
    fill(app, {name: "\ufeff.env\r\nä\r\n".encode(encoding), ".env": "", "ä/x": ""})
    assert report(real, app, "--show-files").splitlines()[:-1] == [
        f"agent: sent: {name}", "agent: sent: main.sh", "agent: left out: .env",
        "agent: left out: ä/"]


@pytest.mark.parametrize("gib, setting", [(200, "image.max_bytes"), (11, "image.layer_bytes")])
def test_a_folder_that_the_store_cannot_take_is_not_read(real, app, gib, setting):
    os.truncate(fill(app, {"data/big": ""}) / "data/big", gib << 30)
    before = uploaded(real)
    p = real.cli("push", app, "folder:1", "--from", IMAGE, check=False)
    assert p.returncode == 1 and f"({setting}); the largest is 'data/big'" in p.stderr.decode()
    assert uploaded(real) == before


NAMES = ["a", "b", "ab", "a.py", "b.log", "A1", "a b", "c ", "#c", "!d", "[a]", "ä", ".e", "a*"]
PARTS = ["a", "b", "ab", "*", "**", "?", "??", "*.py", "*.l?g", "a*", "*b*", "[ab]", "[!a]*",
         "[^b]", "[a-b]?", "[]a[]*", "[[:upper:]][[:digit:]]", "[[:bad:]]", "[a", "a b", "c\\ ",
         "c ", "\\#c", "#c", "\\!d", "\\[a]", "ä", ".*", "a\\*", "a\\", "**b", "***", "."]


def random_tree(rng, folder, depth=0):
    folder.mkdir()
    for name in rng.sample(NAMES, 5):
        if depth < 3 and rng.random() < 0.4:
            random_tree(rng, folder / name, depth + 1)
        else:
            (folder / name).touch()
    if rng.random() < 0.6:
        lines = [rng.choice(["", "", "!"]) + rng.choice(["", "", "/"])
                 + "/".join(rng.choices(PARTS, k=rng.choice([1, 1, 1, 2, 2, 3])))
                 + rng.choice(["", "", "", "/", " "]) for _ in range(rng.randint(1, 5))]
        fill(folder, {".gitignore": rng.choice(["\n", "\r\n"]).join(lines)})


@pytest.mark.skipif(not shutil.which("git"), reason="git is not installed")
def test_gitignore_means_what_it_means_to_git(real, tmp_path):
    seed = int(os.environ.get("IGNORE_SEED", random.randrange(1 << 32)))
    print(f"IGNORE_SEED={seed}")
    rng = random.Random(seed)
    top = fill(tmp_path / "repository", {".gitignore": "b.log\n/jobs/code/t0/a\njobs/**/ab/\n",
                                         "jobs/.gitignore": "!code/t1/b.log\n"})
    code = fill(top / "jobs/code", {"kept": ""})
    for i in range(int(os.environ.get("IGNORE_ROUNDS", 60))):
        random_tree(rng, code / f"t{i}")
    env = {"PATH": os.environ["PATH"], "HOME": str(tmp_path), "GIT_CONFIG_NOSYSTEM": "1"}
    subprocess.run(["git", "init", "-q", top], check=True, env=env)
    listed = subprocess.check_output(["git", "ls-files", "-z", "--others", "--exclude-standard"],
                                     cwd=code, env=env).decode().split("\0")[:-1]
    assert 100 < len(listed) < sum(1 for p in code.rglob("*") if p.is_file()) - 100
    assert files_sent(real, code) == set(listed)


# ---- edits


@pytest.mark.parametrize("script, large", [
    ("main.sh", {"model.bin": 2048}),
    ("main.sh", {f"node_modules/p{i}/index.js": 20 for i in range(100)}),
    ("main.sh", {f"picture{i}.jpg": 20 for i in range(100)}),
    ("main.sh", {f"package{i}/x.py": 20 for i in range(100)}),
    ("src/main.sh", {f"shard{i}.bin": 300 for i in range(40)}),
    ("a/b/main.sh", {"a/b/weights.bin": 1024, "a/data/x.csv": 1024})])
def test_an_edit_sends_only_the_script(real, tmp_path, script, large):
    app = fill(tmp_path / "app", {name: os.urandom(kib * KIB) for name, kib in large.items()})
    fill(app, {script: "echo 0"})
    layers = len(manifest(real, push(real, app))["layers"])
    for i in range(1, 4):
        before = uploaded(real)
        digest = push(real, fill(app, {script: f"echo {i}; find . -type f | wc -l"}))
        assert 0 < uploaded(real) - before < 8 * KIB
        assert len(manifest(real, digest)["layers"]) == layers <= 25
    assert real.cli("submit", "--wait", "folder:1", "--", "sh", script).stdout.split() == \
        [b"3", b"%d" % (len(large) + 1)]


def test_a_folder_with_more_large_parts_than_layers(real, tmp_path):
    files = {f"d{i}/e{k}/big": os.urandom(260 * KIB) for i in range(6) for k in range(6)}
    digest = push(real, fill(tmp_path / "app", files))
    assert len(manifest(real, digest)["layers"]) <= 25
    assert {name for name, x in entries(real, digest).items() if x.isfile()} == set(files)


def test_a_large_file_is_read_again_only_when_it_has_changed(real, app, tmp_path):
    def bytes_read():
        out = subprocess.check_output(
            ["sh", "-c", '"$0" push -q "$1" folder:1 --from "$2" && cat /proc/$$/io', AGENT, app,
             IMAGE], env={**os.environ, "AGENT_ADDR": real.addr}).decode()
        return out.split()[0], int(re.search(r"rchar: (\d+)", out)[1])
    model = fill(app, {"model": b"a" * 4096 * KIB}) / "model"
    first, read = bytes_read()
    assert read > 4096 * KIB
    wait_until("the digest is remembered", lambda: bytes_read()[1] < 1024 * KIB)
    cache = tmp_path / "cache/agent/layers"
    cache.write_bytes(bytes(b ^ (i % 80 == 40) for i, b in enumerate(cache.read_bytes())))
    assert bytes_read()[0] == first  # a damaged entry is not believed
    times = model.stat()
    model.write_bytes(b"b" * 4096 * KIB)
    os.utime(model, ns=(times.st_atime_ns, times.st_mtime_ns))
    assert bytes_read()[0] != first


def test_python_never_runs_stale_bytecode(real, app):
    """The bytecode of one image is in the base of the next, as it could be in a cache."""
    python = lambda_images.python_layer()
    lab_image.push(real, "folder-python:3", [python])
    fill(app, {"lib.py": "print(1)\n", "main.py": "import lib, sys\n"
               "sys.stderr.write(lib.__cached__ + ' ' + open(lib.__cached__, 'rb').read().hex())"})

    def run():
        push(real, app, base="folder-python:3")
        return real.cli("submit", "--wait", "folder:1", "--", lambda_images.PYTHON, "-S", "main.py")
    first = run()
    assert first.stdout == b"1\n"
    path, code = first.stderr.decode().split()
    lab_image.push(real, "folder-python:3",
                   [python, layer(entry("file", path[1:], bytes.fromhex(code)))])
    fill(app, {"lib.py": "print(2)\n"})
    assert run().stdout == b"2\n"


def test_only_bytecode_that_checks_its_source_is_sent(real, app):
    fill(app, {"lib.py": "x = 1\n"})
    before = push(real, app)
    for mode in py_compile.PycInvalidationMode:
        py_compile.compile(app / "lib.py", app / f"__pycache__/{mode.name}.pyc",
                           invalidation_mode=mode)
        assert mode.name != "TIMESTAMP" or push(real, app) == before
    assert files_sent(real, app) == {"main.sh", "lib.py", "__pycache__/CHECKED_HASH.pyc"}


# ---- "code" in a document


def test_apply_pushes_the_code(real, app, tmp_path):
    path = fill(tmp_path, {"jobs/a.yaml": f"name: Coded\ncode: {{dir: ../app, from: '{IMAGE}', "
                                          "at: /w}\ncommand: [sh, /w/main.sh]\n"}) / "jobs/a.yaml"

    def apply(*more):
        p = real.cli("apply", "-f", path, *more)
        assert p.stderr.endswith(b"app': the image gets 1 file (8 B); left out: nothing\n")
        assert p.stderr.count(b"\n") == 1
        return p.stdout.decode()
    before = uploaded(real)
    assert apply("--dry-run") == "job/Coded would be created\n"
    assert uploaded(real) == before and b"coded" not in real.http("GET", "/v2/_catalog").body
    assert apply() == "job/Coded created\n"
    assert real.cli("submit", "--wait", "Coded").stdout == b"one\n"

    before = uploaded(real)
    os.utime(app / "main.sh", (time.time() + 5,) * 2)
    assert apply("--dry-run") == "job/Coded would stay as it is\n"
    assert apply() == "job/Coded unchanged\n"
    fill(app, {"main.sh": "echo two"})
    planned = re.search(r"\+ image: \"?([\w:.-]+)", apply("--dry-run"))[1]
    assert uploaded(real) == before and len(tags(real, "coded")) == 1
    assert apply() == "job/Coded changed (revision 2)\n"
    assert real.http("GET", "/v1/jobs/Coded").json()["image"] == planned
    assert real.cli("submit", "--wait", "Coded").stdout == b"two\n"


def test_old_tags_go_unless_a_revision_of_any_job_names_them(real, app):
    path = document(app, "edited", image="team/edited:dev")
    real.cli("apply", "-f", document(app.parent, "edited-too", image="team/edited"))
    real.cli("apply", "-f", path)
    real.cli("pause", "edited")
    waiting = real.submit("edited")
    images = [real.run(waiting)["image"]]
    for i in range(14):
        fill(app, {"main.sh": f"echo {i}"})
        real.cli("apply", "-f", path)
        images.append(real.http("GET", "/v1/jobs/edited").json()["image"])
        if i < 2:
            real.http("PUT", "/v1/jobs/prod", {"image": images[-1], "command": ["sh", "main.sh"]})
    assert real.cli("submit", "--wait", "prod").stdout == b"1\n"
    own = [name.partition(":")[2] for name in images]
    wait_until("the unnamed tags go", lambda: not set(own[3:5]) & set(tags(real, "team/edited")))
    stems = [tag.partition(".")[0] for tag in tags(real, "team/edited")]
    # ten revisions of the job, the waiting run's, and two of prod
    assert sorted(stems) == ["dev", *["edited"] * 13, "edited-too"]
    assert real.cli("submit", "--wait", "team/edited:dev", "--", "sh", "main.sh").stdout == b"13\n"
    real.cli("resume", "edited")
    assert real.cli("output", "-f", waiting).stdout == b"one\n"


@pytest.mark.parametrize("more, said", [
    ({"code": "."}, "code: must be an object"),
    ({"code": {}}, "code.from: is missing"),
    ({"code": {"from": IMAGE, "path": "."}}, "code.path: is not known"),
    ({"code": {"from": IMAGE, "dir": "nowhere"}}, "app/nowhere"),
    ({"image": IMAGE}, "would replace its base"),
    ({"memory": "much"}, "memory")])
def test_a_mistake_changes_no_job_and_moves_no_tag(real, app, more, said):
    path = document(app, "refused", **{"image": "refused:1", **more})
    p = real.cli("apply", "-f", path, check=False)
    assert p.returncode == 1 and said in p.stderr.decode(), p
    assert real.http("GET", "/v1/jobs/refused").status == 404 and "1" not in tags(real, "refused")


def test_a_node_says_who_handles_code(real):
    r = real.http("PUT", "/v1/jobs/raw", {"code": {"from": IMAGE}})
    assert r.status == 422 and "code: is handled by 'agent apply'" in r.json()["detail"]


# ---- where the base comes from


def test_a_base_in_dockers_format_gives_an_oci_image(real, app):
    kind = "application/vnd.docker.distribution.manifest.v2+json"
    base = manifest(real, lab_image.push(real, "folder:", [lab_image.base_layer()],
                                         {"Entrypoint": ["sh"], "Env": ["PATH=/bin", "A=kept"]}))
    base["mediaType"] = kind
    base["config"]["mediaType"] = "application/vnd.docker.container.image.v1+json"
    base["layers"][0]["mediaType"] = "application/vnd.docker.image.rootfs.diff.tar.gzip"
    r = real.http("PUT", "/v2/folder/manifests/docker", base, {"Content-Type": kind})
    assert r.status == 201, r.body
    digest = push(real, fill(app, {"main.sh": "echo $A"}), base="folder:docker")
    assert [d["mediaType"] for d in manifest(real, digest)["layers"]] == \
        [lab_image.LAYER + "+gzip", lab_image.LAYER]
    assert real.cli("submit", "--wait", "folder:1", "--", "main.sh").stdout == b"kept\n"


def test_a_tenant_builds_on_a_base_of_another_node(tmp_path, app):
    with Cluster(fill(tmp_path / "cluster", {"x": ""}), 2, store__replicas=1) as cluster:
        for name in "public/base:1", "blue-base:1":
            cluster.admin.push(tmp_path, name)
        red = cluster.tenant("red-")
        at = {"require": ["node.name=n1"]}
        red.cli("apply", "-f", document(app, "red-job", "public/base:1", **at), at=1)
        assert red.cli("submit", "--wait", "red-job", at=1).stdout == b"one\n"
        digest = cluster.admin.http("HEAD", "/v2/blue-base/manifests/1").headers[
            "Docker-Content-Digest"]
        for name, base in (("red-x:1", "blue-base:1"), ("red-x:1", f"public/base@{digest}"),
                           ("blue-x:1", "public/base:1")):
            p = red.cli("push", app, name, "--from", base, check=False)
            assert p.returncode == 1 and b"403" in p.stderr, p


def test_a_base_for_several_processors_at_an_upstream(make_node, app):
    upstream = Registry()
    platforms = {"v1": {"architecture": "amd64"}, "v3": {"architecture": "amd64", "variant": "v3"},
                 "s390x": {"architecture": "s390x"}}
    lab_image.push_index(upstream, "base:1", [
        ({"os": "linux", **p}, lab_image.push(
            upstream, "base:", [lab_image.base_layer(), layer(entry("file", "for", name))]))
        for name, p in platforms.items()])
    both = {"registry__upstreams": f"up=http://{upstream.addr}"}
    try:
        (high,) = members.cluster(make_node, 1, **both)
        if "cpu-cpuid.AVX2" not in high.http("GET", "/v1/nodes/n0").body.decode():
            pytest.skip("this processor is below x86-64-v3")
        make_node(node__name="n1", node__capabilities_mask="cpu-cpuid.AVX2",
                  gossip__join=high.settings["gossip.listen"], **both)
        wait_until("n0 knows n1's processor", lambda: high.http(
            "GET", "/v1/status").json()["cluster"].get("answered") == 2)
        digest = push(high, fill(app, {"main.sh": "cat /for"}), base="up/base:1")
    finally:
        upstream.close()
    assert [m["platform"] for m in manifest(high, digest)["manifests"]] == \
        [{"os": "linux", **platforms[name]} for name in ("v1", "v3")]
    for node, said in ("n0", b"v3"), ("n1", b"v1"):
        assert high.cli("submit", "--wait", "--require", f"node.name={node}", "folder:1", "--",
                        "sh", "main.sh").stdout == said
