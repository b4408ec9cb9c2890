"""Secrets and payloads reach a run as real programs need them."""
import gzip
import hashlib

import pytest

import lab_image
from conftest import IMAGE
from data_jobs import finish, said
from git_server import commit, git_server, push_git
from lab_image import entry
from test_triggers import put


@pytest.fixture(scope="module")
def node(shared_node, image):
    users = "root:x:0:0::/root:/bin/sh\napp:x:1000:1000::/home/app:/bin/sh\n"
    lab_image.push(shared_node, "lab/users:1", [lab_image.base_layer(), lab_image.layer(
        entry("file", "etc/passwd", users))])
    return shared_node


@pytest.mark.parametrize("user", ["0", "65534"])
def test_git_clones_over_ssh_with_a_deploy_key(make_node, tmp_path, user):
    with git_server(tmp_path) as port:
        commit(tmp_path / "app", hello="world\n")
        node = make_node(services__git=f"127.0.0.1:{port}, port=22")
        node.cli("secret", "set", "deploy-key", stdin=(tmp_path / "deploy_key").read_bytes())
        ssh = ("ssh -i $AGENT_SECRETS_DIR/deploy-key -o StrictHostKeyChecking=no "
               "-o UserKnownHostsFile=/dev/null")
        assert said(node, f'GIT_SSH_COMMAND="{ssh}" git clone -q root@127.0.0.1:{tmp_path}/app '
                    "/tmp/app && cat /tmp/app/hello", image=push_git(node, "lab/git:1"),
                    user=user, secrets=["deploy-key"], services=["git"]) == "world\n"


LINES = "one\r\ntwo\r\n"


@pytest.mark.parametrize("given, stored", [
    (b"word\n", b"word"), (b"word\r\n", b"word"), (b"word", b"word"),
    ("pässword\r\n".encode("utf-16"), "pässword".encode()), (b"\xef\xbb\xbfword\n", b"word"),
    (b"one\ntwo\n", None), (b"word\n\n", None), (LINES.encode("utf-16"), LINES.encode()),
    (b'"quoted"\n', b'"quoted"'),
    (b"\xff\xfe\x00\xd8key\n", None), (b"\x01\x02\x03\n", None), (b"caf\xe9\n", None)])
def test_only_one_line_of_text_loses_its_line_break(node, given, stored):
    node.cli("secret", "set", "bytes", stdin=given)
    digest = said(node, "sha256sum < $AGENT_SECRETS_DIR/bytes", "bytes", secrets=["bytes"])
    assert digest.split()[0] == hashlib.sha256(given if stored is None else stored).hexdigest()


@pytest.mark.parametrize("encoding", ["utf-16", "utf-8-sig", "ascii"])
def test_lines_from_an_editor_serve_as_a_variable_and_verify_a_hook(node, encoding):
    node.cli("secret", "set", "lines", stdin=LINES.encode(encoding))
    assert said(node, 'printf %s "$V"', "lines", secrets={"lines": {"env": "V"}}) == "one\r\ntwo"
    put(node, "signed", triggers={"hooks": [{"name": "h", "verify": "gitlab", "secret": "lines"}]})
    assert [node.http("POST", "/v1/hooks/signed/h", b"{}", {"X-Gitlab-Token": token}).status
            for token in ("one", "two", "")] == [202, 202, 401]


def test_a_job_that_steps_down_from_root_still_reads_its_secret(node):
    node.cli("secret", "set", "shared", stdin=b"word")
    assert said(node, "su app -c 'id -u; cat /run/agent/secrets/shared'", "down",
                image="lab/users:1", secrets=["shared"]) == "1000\nword"


@pytest.mark.parametrize("user, home", [("root", "/root"), ("app", "/home/app")])
def test_a_secret_has_a_place_and_a_mode(node, user, home):
    for name in "key", "conf":
        node.cli("secret", "set", name, stdin=name.encode())
    secrets = {"conf": {"at": "/etc/app/app.conf", "mode": "0640"}, "key": {"at": "~/.ssh/id"}}
    assert put(node, "placed", secrets=secrets)["secrets"] == secrets
    for _ in range(3):  # also in a prepared sandbox
        out = said(node, f"stat -Lc '%U %a' /etc/app/app.conf {home}/.ssh/id; cat ~/.ssh/id; "
                   "touch ~/.ssh/known_hosts", "placed", image="lab/users:1", user=user,
                   secrets=secrets)
        assert out == f"{user} 640\n{user} 400\nkey"


@pytest.mark.parametrize("options, words", [
    ({"at": "relative"}, '"at"'), ({"at": "/proc/x"}, '"at"'), ({"at": "~/../x"}, '"at"'),
    ({"mode": "0200"}, '"mode"'), ({"mode": "4755"}, '"mode"'), ({"at": "/a", "env": "A"}, "must")])
def test_a_wrong_place_or_mode_is_refused(node, options, words):
    [error] = put(node, "wrong", status=(422,), secrets={"key": options})["errors"]
    assert error["field"] == "secrets[0]" and words in error["detail"]


@pytest.mark.parametrize("name", ["a.csv.gz", "März 2027; $(x) 'y'.csv.gz", "-rf.gz"])
def test_the_payload_has_its_file_name(node, tmp_path, name):
    (tmp_path / name).write_bytes(gzip.compress(b"rows\n"))
    put(node, "named", 'f=$PAYLOAD_FILE; echo "$f $AGENT_PAYLOAD_TYPE"; '
        'cmp "$f" /run/agent/payload && cmp - "$f" && zcat "$f"')
    expected = f"/run/agent/in/{name} application/gzip\nrows\n"
    for _ in range(3):
        run = node.submit("named", "-p", tmp_path / name, "--payload-type", "application/gzip")
        assert finish(node, run)["said"] == expected
    again = node.cli("retry", "--new", "--current", "-q", run).stdout.decode().strip()
    assert finish(node, again)["said"] == expected
    assert node.cli("submit", "named", "--wait", "--payload-name", "b.gz",
                    stdin=gzip.compress(b"")).stdout == b"/run/agent/in/b.gz \n"


@pytest.mark.parametrize("size", [0, 1, 256 << 10, (256 << 10) + 1, 3 << 20])
def test_a_named_payload_of_any_size_is_a_real_file(node, size):
    put(node, "sized", 'realpath "$PAYLOAD_FILE"; wc -c < "$PAYLOAD_FILE"', disk="1MiB", user="7")
    out = node.cli("submit", "sized", "--wait", "--payload-name", "a.html", stdin=bytes(size))
    assert out.stdout.decode().split() == ["/run/agent/in/a.html", str(size)]


@pytest.mark.parametrize("sent, path", [
    ('"../../etc/passwd"', "in/passwd"), ('".."', "payload"), ('""', "payload"),
    (f'"{"n" * 400}.tar.gz"', f"in/{'n' * 121}.tar.gz")])
def test_a_hostile_file_name_stays_in_its_folder(node, sent, path):
    put(node, "hostile", 'echo "$PAYLOAD_FILE"; cat "$PAYLOAD_FILE"')
    r = node.http("POST", "/v1/jobs/hostile/runs", b"x",
                  {"Content-Disposition": f"attachment; filename={sent}"})
    assert finish(node, r.json()["id"])["said"] == f"/run/agent/{path}\nx"


def test_a_form_comes_with_the_type_that_names_its_boundary(node):
    put(node, "form", 'grep -c -- "^--${AGENT_PAYLOAD_TYPE#*boundary=}" $PAYLOAD_FILE')
    part = b'--cut\r\nContent-Disposition: form-data; name="q"\r\n\r\n9\r\n'
    r = node.http("POST", "/v1/jobs/form/runs", 2 * part + b"--cut--\r\n",
                  {"Content-Type": "multipart/form-data; boundary=cut"})
    assert finish(node, r.json()["id"])["said"] == "3\n"


def test_the_host_name_is_the_documents(node):
    assert said(node, "hostname; hostname -i", "host", hostname="db-1.example").split()[0] == \
        "db-1.example"
    assert node.cli("submit", "--wait", "--hostname", "one", IMAGE, "--", "hostname").stdout == \
        b"one\n"
    assert put(node, "host", status=(422,), hostname="a b")["errors"][0]["field"] == "hostname"


@pytest.mark.parametrize("fields, threads", [
    ({"cpus": 0.5}, "1 1"), ({"cpus": 1.2}, "2 2"), ({}, " "),
    ({"cpus": 1, "env": {"OMP_WAIT_POLICY": "passive"}}, " ")])
def test_openmp_gets_as_many_threads_as_the_job_has_processors(node, fields, threads):
    out = said(node, 'echo "$OMP_NUM_THREADS $OMP_THREAD_LIMIT"', "omp", **fields)
    assert out == threads + "\n"
