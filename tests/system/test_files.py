"""Files as results: kept with the run, listed, fetched, copied, handed on and forgotten."""
import hashlib
import http.server
import io
import json
import os
import signal
import tarfile
import threading

import pytest

import faults
import lab_image
from conftest import IMAGE, wait_until
from faults import PAUSE, output, shell
from test_cluster import own_cluster, start  # noqa: F401 (a fixture)
from test_triggers import put, runs_of

LEAVES = "cd /out; mkdir d; echo one > a.txt; seq 100000 > d/numbers; : > empty; ln -s d/numbers l"
NUMBERS = "".join(f"{i}\n" for i in range(1, 100001)).encode()


def ran(node, script, **fields):
    r = node.http("POST", "/v1/runs", shell(script, **{"files": "/out", **fields}))
    assert r.status == 202, r.body
    return node.wait_run(r.json()["id"])


def get(node, run, rest="", **headers):
    return node.http("GET", f"/v1/runs/{run}/files{rest}", headers=headers)


def listed(node, run, query=""):
    r = get(node, run, query)
    assert r.status == 200, r.body
    return {f["path"]: f for f in r.json()["files"]}


def refusal(r):
    return r.status, r.json()["code"]


def kept(node):
    """The tar files of attempts; sandboxes that are built ahead have a dot before their names."""
    return [*node.data.glob("runs/[!.]*/files"), *node.data.glob("db/outputs/*/files")]


@pytest.fixture(scope="module")
def node(shared_node, image):
    return shared_node


@pytest.fixture(scope="module")
def left(node):
    run = ran(node, LEAVES)
    assert run["state"] == "succeeded", run
    return run


def test_the_list(node, left):
    files = listed(node, left["id"])
    assert [(p, f["type"], f["size"]) for p, f in files.items()] == [
        ("a.txt", "file", 4), ("d", "directory", 0), ("d/numbers", "file", len(NUMBERS)),
        ("empty", "file", 0), ("l", "link", 0)]
    assert files["a.txt"]["mode"] == "0644" and files["l"]["target"] == "d/numbers"
    assert left["created_at"][:13] <= files["a.txt"]["modified_at"][:13] <= left["ended_at"][:13]
    assert left["files_count"] == 5


def test_one_file(node, left):
    r = get(node, left["id"], "/d/numbers")
    assert r.body == NUMBERS and r.headers["Content-Type"] == "application/octet-stream"
    assert r.headers["X-Content-Type-Options"] == "nosniff"
    assert get(node, left["id"], "/l").body == NUMBERS
    r = get(node, left["id"], "/empty")
    assert (r.status, r.body) == (200, b"")
    r = get(node, left["id"], "/d/numbers", Range="bytes=2-5")
    assert (r.status, r.body) == (206, b"2\n3\n")
    assert get(node, left["id"], "/a.txt", Range="bytes=2-999").body == b"e\n"
    assert get(node, left["id"], "/a.txt", Range="bytes=4-").status == 416


def test_all_as_tar(node, left):
    body = get(node, left["id"], ".tar").body
    assert len(body) == left["files_bytes"]
    assert tarfile.open(fileobj=io.BytesIO(body)).extractfile("d/numbers").read() == NUMBERS
    assert node.cli("files", left["id"], "--tar").stdout == body


def test_what_is_not_there(node, left):
    for path in ("/nix", "/d", "/../stdout", "/d/../a.txt", "//a.txt"):
        assert refusal(get(node, left["id"], path)) == (404, "unknown_file"), path
    assert refusal(get(node, left["id"], "/%00")) == (400, "bad_request")
    assert refusal(get(node, left["id"], "?attempt=2")) == (404, "not_found")
    assert refusal(get(node, ran(node, "true")["id"])) == (404, "no_files")
    waits = node.submit(IMAGE, "--files", "/out", "--delay", "1h", "--", "true")
    assert refusal(get(node, waits, ".tar")) == (409, "not_ended")
    node.cli("cancel", waits)


def test_the_command_line(node, left, tmp_path):
    lines = node.cli("files", left["id"]).stdout.decode().splitlines()
    assert lines[0].split() == ["MODE", "SIZE", "MODIFIED", "PATH"]
    assert lines[2].endswith(" d/") and lines[5].endswith(" l -> d/numbers")
    assert node.cli("files", left["id"], "./a.txt").stdout == b"one\n"
    assert b"5 entries" in node.cli("inspect", left["id"]).stdout
    assert node.cli("files", left["id"], "a.txt", "--tar", check=False).returncode == 2
    to = tmp_path / "new" / "results"
    node.cli("files", left["id"], "--to", to)
    assert (to / "l").read_bytes() == NUMBERS and (to / "empty").read_bytes() == b""
    (to / "a.txt").write_text("mine")
    p = node.cli("files", left["id"], "--to", to, check=False)
    assert p.returncode == 1 and b"a.txt" in p.stderr and (to / "a.txt").read_text() == "mine"


def test_unpacking_follows_no_link(node, left, tmp_path):
    (tmp_path / "to").mkdir()
    (tmp_path / "outside").mkdir()
    (tmp_path / "to" / "d").symlink_to("../outside")
    assert node.cli("files", left["id"], "--to", tmp_path / "to", check=False).returncode == 1
    assert not list((tmp_path / "outside").iterdir())


@pytest.mark.parametrize("name, link", [("../x", None), ("d/../../x", None), ("l", "../x"),
                                        ("l", "/x"), ("d/l", "../../x"), ("d/l", "up/../x")])
def test_unpacking_trusts_no_name_of_the_node(node, left, tmp_path, name, link):
    def fill(tar):
        entry = tarfile.TarInfo(name)
        entry.type, entry.linkname = (tarfile.SYMTYPE, link) if link else (tarfile.REGTYPE, "")
        tar.addfile(entry)
    body = lab_image.tar_of(fill)

    class Liar(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            data = body if ".tar" in self.path else json.dumps(left).encode()
            self.wfile.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\n"
                             b"Content-Length: %d\r\n\r\n" % len(data) + data)

    (tmp_path / "to" / "d").mkdir(parents=True)
    with http.server.HTTPServer(("127.0.0.1", 0), Liar) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        p = node.cli("files", left["id"], "--to", tmp_path / "to", "--node",
                     f"127.0.0.1:{server.server_port}", check=False)
        server.shutdown()
    assert p.returncode == 1 and f"cannot create '{name}'".encode() in p.stderr
    assert sorted(p.name for p in tmp_path.rglob("*")) == ["d", "to"]


def test_a_user_that_is_not_root(node):
    run = node.submit(IMAGE, "--files", "/out", "-u", "1000", "--", "sh", "-c",
                      "umask 077; mkdir /out/d; echo secret > /out/d/key")
    assert node.wait_run(run)["state"] == "succeeded"
    assert [f["mode"] for f in listed(node, run).values()] == ["0700", "0600"]
    assert node.cli("files", run, "d/key").stdout == b"secret\n"


def test_long_and_odd_names(node, tmp_path):
    long = "/".join(["x" * 200] * 4)
    run = ran(node, f"cd /out; mkdir -p {long}; echo deep > '{long}/ü ?%#'; "
                    "echo raw > $(printf 'a\\377')")["id"]
    assert f"{long}/ü ?%#" in listed(node, run)
    assert node.cli("files", run, f"{long}/ü ?%#").stdout == b"deep\n"
    assert get(node, run, "/a%FF").body == b"raw\n"
    node.cli("files", run, "--to", tmp_path)
    assert (tmp_path / long / "ü ?%#").read_text() == "deep\n"


@pytest.mark.parametrize("target", ["/etc/passwd", "../etc", "/outer", "/out/../etc", "o/../x"])
def test_a_link_that_may_lead_out_fails_the_run(node, target):
    run = ran(node, f"cd /out; echo x > x; ln -s . o; ln -s {target} bad")
    assert run["state"] == "failed" and "left the link 'bad'" in run["detail"]
    assert list(listed(node, run["id"], "?attempt=1")) == ["o", "x"]


def test_what_has_no_content_is_left_out(node):
    run = ran(node, "cd /out; ln -s o o; mkfifo pipe")
    assert list(listed(node, run["id"])) == ["o"]
    assert refusal(get(node, run["id"], "/o")) == (404, "unknown_file")
    assert run["state"] == "succeeded"
    assert b"left out 1 of its results, beginning with 'pipe'" in \
        node.cli("inspect", run["id"]).stdout


def test_links_that_stay_inside_are_kept(node, tmp_path):
    run = ran(node, "mkdir -p /out/d/e /out/bin; cd /out; echo x > d/e/x; ln -s $PWD/d/e/x latest; "
                    "ln -s $PWD/d/e/x d/near; ln -s ../d/e/x bin/up; ln -s $PWD/d/e bin/far; "
                    "ln -s /out bin/top; ln d/e/x hard")
    assert (run["state"], run["detail"]) == ("succeeded", None)
    assert {p: f["target"] for p, f in listed(node, run["id"]).items() if f["type"] == "link"} == {
        "latest": "d/e/x", "d/near": "e/x", "bin/up": "../d/e/x", "bin/far": "../d/e",
        "bin/top": "../."}
    node.cli("files", run["id"], "--to", tmp_path)
    for path in "latest", "d/near", "bin/up", "bin/far/x", "bin/top/latest", "hard":
        assert get(node, run["id"], "/" + path).body == b"x\n", path
        assert (tmp_path / path).samefile(tmp_path / "d/e/x"), path
    for path in "hard", "d/e/x":
        assert listed(node, run["id"])[path]["size"] == 2
        assert node.cli("files", run["id"], path).stdout == b"x\n"


def test_each_attempt_has_its_own(node):
    run = ran(node, "echo $AGENT_ATTEMPT > /out/n; exit $((2 - AGENT_ATTEMPT))",
              retries={"max": 1, "delay": "0s"})["id"]
    assert node.cli("files", run, "n").stdout == b"2\n"
    p = node.cli("files", run, "n", "--attempt", "1", check=False)
    assert (p.returncode, p.stdout) == (1, b"1\n")


def followed(node, job, count):
    wait_until(f"'{job}' has {count} runs", lambda: len(runs_of(node, job)) == count)
    return node.wait_run(runs_of(node, job)[0]["id"])


def test_a_job_after_it_gets_them(node):
    put(node, "makes", f"read some; [ -z $some ] || {{ {LEAVES}; }}", files="/out")
    put(node, "takes", "cd /tmp; tar x && cat a.txt l | md5sum",
        triggers={"after": [{"job": "makes", "payload": "files"}]})
    faults.trigger(node, "makes", b"yes\n")
    assert output(node, followed(node, "takes", 1)["id"]).split()[0].decode() == \
        hashlib.md5(b"one\n" + NUMBERS).hexdigest()
    faults.trigger(node, "makes")
    assert node.cli("payload", followed(node, "takes", 2)["id"]).stdout == bytes(1024)
    node.cli("submit", "makes", "--count", "2")
    run = followed(node, "takes", 3)
    assert node.cli("payload", run["id"]).stdout.startswith(b"00000/\0")


def test_what_cannot_be_handed_on(node):
    put(node, "plain")
    problem = put(node, "both", status=(422,),
                  triggers={"after": [{"jobs": ["plain", "makes"], "payload": "output"}]})
    assert '"output" is for one job' in problem["detail"]
    put(node, "hopes", triggers={"after": [{"job": "plain", "payload": "files"}]})
    assert "no files to pass" in node.http("GET", "/v1/jobs/hopes/lacks").json()["lacks"][0]


def test_too_many_bytes_and_forgetting(node_with_image):
    node = node_with_image(sandbox__output_bytes="1MiB", store__retention="2s")
    run = ran(node, "head -c 2000000 /dev/zero > /out/big")
    assert (run["state"], run["reason"]) == ("failed", "output")
    assert refusal(get(node, run["id"])) == (404, "no_files")
    run = ran(node, LEAVES)["id"]
    wait_until("the run is forgotten with its files", lambda: (
        node.http("GET", f"/v1/runs/{run}").status == 404
        and not (node.data / "runs" / f"{run}.1").exists()))


def test_they_count_as_kept_bytes(node_with_image):
    node = node_with_image(store__retention_bytes="3MiB")
    old, new = (ran(node, "head -c 2000000 /dev/zero > /out/big")["id"] for _ in range(2))
    node.cli("files", old, "big")
    wait_until("the older run makes room", lambda: get(node, old).status == 404)
    assert list(listed(node, new)) == ["big"]


def test_the_agent_process_is_down_while_the_job_ends(node_with_image):
    node = node_with_image()
    run = node.submit(IMAGE, "--files", "/out", "--", "sh", "-c", f"{PAUSE}; {LEAVES}")
    wait_until("the job pauses", lambda: faults.pausing([node]))
    agent = node.agent_pid()
    os.kill(agent, signal.SIGSTOP)
    faults.go_on([node])
    wait_until("init has packed the files", lambda: kept(node)[0].stat().st_size > len(NUMBERS))
    os.kill(agent, signal.SIGKILL)
    wait_until("another agent process runs", lambda: node.agent_pid() not in (None, agent))
    node.wait_ready()
    assert node.wait_run(run)["attempt"] == 1
    assert get(node, run, "/l").body == NUMBERS


def test_they_travel_and_outlive_their_owner(own_cluster):
    c = own_cluster(store__replicas=3, store__replicate_output_bytes="1MiB")
    owner, others = c["gamma"], [c["alpha"], c["beta"]]
    plain = start(owner, "echo no files", "alpha")
    away = start(owner, LEAVES, "alpha", files="/out")
    here = start(owner, f"{LEAVES}; echo said; exit 1", "gamma", files="/out")
    large = start(owner, "head -c 2000000 /dev/zero > /out/big", "beta", files="/out")
    for run in (plain, away, here, large):
        owner.wait_run(run)
    for node in c:
        assert get(node, away, "/l").body == get(node, here, "/l").body == NUMBERS
        assert get(node, large, "/big", Range="bytes=-3").body == bytes(3)
        assert output(node, away) == b""
    faults.await_copied_ends(*others)
    assert not [p for node in c for p in kept(node) if plain in str(p)]
    wait_until("its executor has let go of the large one",
               lambda: not [p for p in kept(c["beta"]) if large in str(p)])
    owner.kill()
    for node in others:
        wait_until("the owner is known to be gone", lambda node=node: (
            node.http("GET", f"/v1/runs/{away}").status == 200), 40, 0.1)
        assert get(node, away, "/l").body == get(node, here, "/l").body == NUMBERS
        assert output(node, here) == b"said\n"
        assert refusal(get(node, large)) == (410, "gone")
    r = c["alpha"].http("POST", f"/v1/runs/{here}/retry", b"")
    assert refusal(r) == (409, "conflict") and "only the node that owns" in r.json()["detail"]


def test_owner_and_holder_forget_them(own_cluster):
    c = own_cluster(("alpha", "gamma"), store__retention="3s")
    c["gamma"].wait_run(start(c["gamma"], LEAVES, "alpha", files="/out"))
    wait_until("the holder has a copy", lambda: list(c["alpha"].data.glob("db/outputs/*/files")))
    wait_until("no node has the files", lambda: not kept(c["alpha"]) and not kept(c["gamma"]))
