"""What IronWorker's clients send beside images and plain payloads: zips, encrypted payloads, logins
for registries."""
import base64
import os
import stat
import struct
import subprocess

import pytest

import tiny_image
from conftest import IMAGE, Node, wait_until
from iron_api import Iron, zip_of
from test_iron import login
from test_pull import pull, registry  # noqa: F401 (a fixture)

ENCRYPT = """const c = require('crypto'), k = c.randomBytes(16), nonce = c.randomBytes(12);
const aes = c.createCipheriv('aes-128-gcm', k, nonce);
const key = c.publicEncrypt({key: require('fs').readFileSync(0), oaepHash: 'sha1'}, k);
console.log(Buffer.concat([key, aes.update(process.argv[1]), aes.final(), aes.getAuthTag(), nonce])
    .toString('base64'))"""
NEW_KEY = """console.log(require('crypto').generateKeyPairSync('rsa', {modulusLength: 2048})
    .privateKey.export({type: process.argv[1], format: 'pem'}))"""


@pytest.fixture(scope="module")
def iron(nothing_left, image_tar):
    node = Node(iron__network="none", iron__stacks=f"sh={IMAGE},old-1={IMAGE}")
    try:
        node.start().cli("push", image_tar)
        yield Iron(node)
    finally:
        node.close()


@pytest.mark.parametrize("streamed", [False, True])
def test_a_zip_on_an_image(iron, streamed):
    large = os.urandom(700_000)
    first = zip_of({"./run": "#!/bin/sh\necho $PWD $TASK_DIR; cat lib/a; stat -c '%a %s' key big",
                    "lib/": "", "lib/a": "one\n", "key": ("", stat.S_IFREG | 0o600), "big": large,
                    "long/" * 30 + "name": "x"}, streamed)
    data = {"name": f"zip{streamed}", "image": IMAGE, "command": "./run"}
    code = iron.upload(data, first).json()["id"]
    assert iron.run(data["name"]) == "/task /task/\none\n600 0\n755 700000\n"
    assert iron.upload(data, first).json() == {"msg": "Upload successful.", "id": code}
    second = zip_of({"run": "#!/bin/sh\nls"})
    assert iron.upload(data, second).status == 200
    assert iron.run(data["name"]) == "run\n"
    assert [iron.ok("GET", f"codes/{code}")[k] for k in ("rev", "image")] == [2, IMAGE]
    old = iron.http("GET", f"codes/{code}/download?revision=1")
    assert (old.body, old.headers["Content-Type"], old.headers["Content-Disposition"]) == \
        (first, "application/zip", f"filename={data['name']}_1.zip")
    assert iron.http("GET", f"codes/{code}/download").body == second


def test_the_user_of_the_image_can_write(iron, tmp_path):
    tiny_image.write_docker_save(str(tmp_path / "i.tar"), "lab/user:1", config={"User": "1000"})
    iron.node.cli("push", tmp_path / "i.tar")
    files = zip_of({"a": ("1", stat.S_IFREG | 0o600)})
    iron.upload({"image": "lab/user:1", "command": "echo 2 >> a; cp a b; cat b; id -u"}, files)
    assert iron.run("lab/user") == "12\n1000\n"


def test_an_old_package(iron):
    assert iron.ok("GET", "/2/stacks") == ["sh", "old-1"]
    files = zip_of({"__runner__.sh": 'echo "$@"'})
    data = {"name": "old", "runtime": "sh", "file_name": "__runner__.sh", "config": "c"}
    code = iron.ok("GET", "codes/" + iron.upload({**data, "stack": "old-1"}, files).json()["id"])
    assert (code["runtime"], code["stack"], "image" in code) == ("sh", "old-1", False)
    schedule = iron.schedule("old")
    task = wait_until("it has run", lambda: iron.tasks("code_name=old&complete=1"))[0]["id"]
    assert iron.log(task) == f"-d /task/ -payload /run/agent/payload -id {task} -config " \
        f"/run/agent/secrets/iron.config -e production -schedule_id {schedule}\n"
    said = iron.upload({**data, "runtime": "ruby", "stack": "ruby-2.1"}, files).json()["msg"]
    assert all(word in said for word in ("'ruby'", "'ruby-2.1'", "iron.stacks"))


def claiming(size):
    """A zip whose directory says another size than its one file has."""
    data = zip_of({"zeros": bytes(100_000)})
    at = data.index(b"PK\1\2") + 24
    return data[:at] + struct.pack("<I", size) + data[at + 4:]


def test_zips_that_are_refused(iron):
    good = zip_of({"a": "text"})
    before = iron.node.http("GET", "/v1/images").json()["images"]
    for file, words in ((zip_of({"a/../../x": ""}), "leads out"), (zip_of({"/x": ""}), "leads out"),
                        (zip_of({"l": ("/etc", stat.S_IFLNK | 0o777)}), "link"),
                        (claiming(0xF0000000), "when unpacked"), (claiming(10), "damaged"),
                        (good.replace(b"text", b"test"), "damaged"), (b"", "not a zip"),
                        (repr(good).encode(), "Python string")):
        r = iron.upload({"name": "bad", "image": IMAGE}, file)
        assert r.status == 400 and words in r.json()["msg"], r.body
    assert "push it first" in iron.upload({"image": "no/such"}, good).json()["msg"]
    assert iron.node.http("GET", "/v1/images").json()["images"] == before
    assert iron.node.http("GET", "/v1/jobs/bad").status == 404
    assert not [f for f in os.listdir(iron.node.data / "spool") if "zip" in f]


def test_encrypted_payloads(nodejs, node_with_image):
    def js(script, word, stdin=b""):
        return subprocess.run(["node", "-e", script, word], input=stdin, capture_output=True,
                              check=True).stdout
    iron = Iron(node := node_with_image(iron__network="none"))
    iron.register("closed", config="c")
    for form in "pkcs8", "pkcs1":
        key = js(NEW_KEY, form)
        assert node.http("PUT", "/v1/secrets/iron-decryption-key", key).status < 300
        sealed = js(ENCRYPT, "for your eyes", key).decode().strip()
        assert iron.run("closed", sealed) == "for your eyes"
    assert iron.run("closed", js(ENCRYPT, "", key).decode()) == ""
    forged = bytearray(base64.b64decode(sealed))
    forged[260] ^= 1
    for payload in base64.b64encode(forged).decode(), "plain", "":
        ended = iron.wait(iron.queue("closed", payload))
        assert [ended[k] for k in ("status", "msg", "payload")] == \
            ["error", "the payload could not be decrypted", payload]
    node.stop()
    node.settings["iron.encrypted"] = "optional"
    node.start()
    assert (iron.run("closed", "plain"), iron.run("closed", sealed)) == ("plain", "for your eyes")


def test_a_login_is_used_for_pulls(registry, make_node):  # noqa: F811
    iron = Iron(make_node(registry__upstreams=f"hub=http://{registry.addr}"))
    registry.may = lambda who, name: who == "me:se:cret"
    assert "401" in pull(iron.node, 1)
    assert iron.ok("POST", "credentials", login(registry.addr)) == {"msg": "Credentials added."}
    assert pull(iron.node, 1) == ""
    assert "se:cret" not in iron.node.log()
