"""What images and job documents say is understood, and a run's record names the limit that it
hit."""
import json
import struct

import pytest

import faults
import lab_image
import tiny_image
from conftest import wait_until
from lab_image import entry, layer


def run_of(node, name, **fields):
    """The end of a one-off."""
    r = node.http("POST", "/v1/runs", {"image": name, **fields})
    assert r.status == 202, r.body
    return node.wait_run(json.loads(r.body)["id"])


def output(node, run):
    return node.http("GET", f"/v1/runs/{run['id']}/output").body.decode()


def test_no_retries_means_once(node_with_image):
    """Also after a kill for memory: a document that says nothing then gets more."""
    node = node_with_image(node__memory="256MiB", sandbox__memory="16MiB")
    holds = f"dd if=/dev/zero bs=150M count=1 | {{ head -c 1 >/dev/null; {faults.PAUSE}; }}"
    faults.put_job(node, "neighbour", faults.shell(holds, memory="200MiB"))
    faults.trigger(node, "neighbour")
    wait_until("the neighbour has its memory", lambda: faults.pausing([node]))
    fill = "dd if=/dev/zero bs=150M count=1 | sleep $((AGENT_ATTEMPT == 1 ? 60 : 0))"
    faults.put_job(node, "once", faults.shell(fill, retries={"max": 0}))
    once = node.wait_run(faults.trigger(node, "once"))
    assert (once["reason"], once["attempt"]) == ("oom", 1), once
    faults.put_job(node, "learns", faults.shell(fill))
    run = faults.trigger(node, "learns")
    wait_until("the run is tried again", lambda: node.run(run)["attempt"] == 2)
    faults.go_on([node])
    learns = node.wait_run(run)
    assert (learns["reason"], learns["attempt"]) == ("exit", 2), learns


def test_an_empty_string_clears_the_entrypoint(shared_node, image):
    run = run_of(shared_node, image, entrypoint=[""], command=["echo", "hello"])
    assert (run["state"], output(shared_node, run)) == ("succeeded", "hello\n"), run


def test_owners_that_no_sandbox_has(shared_node, tmp_path):
    """Files that a Mac or a domain's member packed: nobody's, and the push says so."""
    tar = tmp_path / "root.tar"
    base = lab_image.base_layer().rstrip(b"\0")
    tar.write_bytes(base + bytes(-len(base) % 512) + layer(
        entry("file", "f", "x", uid=1516583083), entry("dir", "d", uid=5, gid=70000)))
    said = shared_node.cli("push", tar, "owners:1").stdout.decode()
    assert "2 files belong to ids above 65535, and to nobody (65534)" in said, said
    run = run_of(shared_node, "owners:1", command=["stat", "-c", "%u:%g", "/f", "/d"])
    assert output(shared_node, run) == "65534:0\n5:65534\n", run


def test_users_that_no_sandbox_has(shared_node, image, tmp_path):
    r = shared_node.http("POST", "/v1/runs", {"image": image, "user": "1000650000:0"})
    problem = r.json()["errors"][0]
    assert r.status == 422 and problem["field"] == "user", r.body
    assert "must be 0 to 65535" in problem["detail"], problem
    tar = tmp_path / "user.tar"
    tiny_image.write_docker_save(str(tar), "openshift:1", config={"User": "1000650000"})
    p = shared_node.cli("push", tar, check=False)
    assert p.returncode != 0 and b"USER: '1000650000' is not a valid user" in p.stderr, p
    assert shared_node.http("GET", "/v2/openshift/manifests/1").status == 404


def program_32():
    """exit(0) by the 32-bit system call."""
    code = b"\xb8\x01\x00\x00\x00\x31\xdb\xcd\x80"
    base, at = 0x8048000, 84
    head = b"\x7fELF\x01\x01\x01" + bytes(9) + struct.pack(
        "<HHIIIIIHHHHHH", 2, 3, 1, base + at, 52, 0, 0, 52, 32, 1, 0, 0, 0)
    size = at + len(code)
    return head + struct.pack("<IIIIIIII", 1, 0, base, base, size, size, 5, 4096) + code


def test_images_of_32_bits(shared_node, image, tmp_path):
    """For linux/386: refused, but as a part of an index. Others by their program."""
    node = shared_node
    program = tmp_path / "old"
    program.write_bytes(program_32())
    tar = tmp_path / "old.tar"
    tiny_image.write_docker_save(str(tar), "old:1", config={"Cmd": ["/bin/old"]},
                                 programs=[str(program)])
    p = node.cli("push", tar, check=False)
    assert p.returncode != 0 and b"the program that old:1 starts is a 32-bit one" in p.stderr, p
    r = node.http("POST", "/v1/runs", {"image": "old:1"})
    assert r.status == 422 and "is a 32-bit one" in r.json()["detail"], r.body
    part = lab_image.push(node, "i386/part:", [lab_image.base_layer()],
                          document={"architecture": "386"})
    manifest = node.http("GET", f"/v2/i386/part/manifests/{part}").body
    r = node.http("PUT", "/v2/i386/part/manifests/1", body=manifest,
                  headers={"Content-Type": lab_image.MANIFEST})
    assert r.status == 400 and b"for linux/386" in r.body, r.body


TELLS_LATER = 'said=$(dd if=/dev/zero of={0} bs=64k 2>&1); rm {0}; echo "$said" >&2; exit 1'
HITS = {
    "disk": ({"disk": "8MiB"}, "dd if=/dev/zero of=/x bs=1M; exit 1"),
    "disk, and tidied up": ({"disk": "8MiB"}, "dd if=/dev/zero of=/x bs=1M || rm /x; exit 1"),
    "disk, and told later": ({"disk": "8MiB"}, TELLS_LATER.format("/x")),
    "shm, and told later": ({"shm": "1MiB"}, TELLS_LATER.format("/dev/shm/x")),
    "files": ({}, "i=0; while : > /dev/shm/$i; do i=$((i+1)); done"),
    "shm": ({"shm": "1MiB"}, "dd if=/dev/zero of=/dev/shm/x bs=64k; exit 1"),
    "pids": ({"pids": 16}, "for i in $(seq 40); do sleep 60 & done; wait"),
}


@pytest.mark.parametrize("what", HITS)
def test_limits_that_were_hit(shared_node, image, what):
    """A program may call a full disk what it wants: the record names it; and the next run in the
    same slot has a clean one."""
    fields, script = HITS[what]
    hit = what.split(",")[0]
    words = {"shm": "/dev/shm", "pids": "processes and threads"}.get(hit, hit)
    run = run_of(shared_node, image, command=["sh", "-c", script], retries={"max": 0}, **fields)
    assert run["reason"] == "exit" and run["exit_code"] != 0, run
    assert run["resources"]["limits_hit"] == [hit], run
    assert run["detail"] == f"reached its limit of {words}", run
    page = shared_node.cli("inspect", run["id"]).stdout.decode().splitlines()
    assert [line.split(None, 2)[2] for line in page if line.startswith("limits hit")] == [words]
    after = run_of(shared_node, image, command=["true"])
    assert "limits_hit" not in after["resources"] and after["detail"] is None, after


def test_a_full_disk_elsewhere_is_no_limit(shared_node, image):
    run = run_of(shared_node, image, retries={"max": 0}, disk="8MiB", command=[
        "sh", "-c", "echo 'the server says: No space left on device' >&2; exit 1"])
    assert "limits_hit" not in run["resources"] and run["detail"] is None, run


def test_shm(shared_node, image):
    """Its size is the job's to say, and otherwise the most memory that the run may use."""
    df = ["sh", "-c", "df -k /dev/shm | tail -n 1 | awk '{print $2}'"]
    assert output(shared_node, run_of(shared_node, image, command=df, memory="96MiB")) == "98304\n"
    ceiling_kib = shared_node.http("GET", "/v1/nodes").json()["nodes"][0]["memory_bytes"] // 1024
    assert abs(int(output(shared_node, run_of(shared_node, image, command=df))) - ceiling_kib) <= 64
    run = run_of(shared_node, image, command=df, shm="200MiB")
    assert (output(shared_node, run), run["limits"]["shm_bytes"]) == ("204800\n", 200 << 20), run
    run = shared_node.submit("--shm", "1MiB", image, "--", *df)
    assert output(shared_node, shared_node.wait_run(run)) == "1024\n"
    assert output(shared_node, run_of(shared_node, image, command=df, shm="2GiB")) == "2097152\n"


def test_a_32_bit_program_says_why(shared_node, image, tmp_path):
    """Where only the run tells: one that a shell starts."""
    program = tmp_path / "old"
    program.write_bytes(program_32())
    tar = tmp_path / "mixed.tar"
    tiny_image.write_docker_save(str(tar), "mixed:1", programs=[str(program)])
    shared_node.cli("push", tar)
    for command in (["/bin/old"], ["sh", "-c", "/bin/old; exit $?"]):
        run = run_of(shared_node, "mixed:1", command=command)
        assert run["detail"] == "killed by SIGSYS: 32-bit programs do not run in a sandbox", run


def test_volumes_are_there(shared_node, tmp_path):
    """Directories that the image's VOLUME names and its layers lack; what they have stays."""
    tar = tmp_path / "volumes.tar"
    tiny_image.write_docker_save(str(tar), "volumes:1", config={"Volumes": {
        "/cache": {}, "/srv/a/b/": {}, "/etc/passwd": {}, "/../tmp": {}}})
    shared_node.cli("push", tar)
    run = run_of(shared_node, "volumes:1", command=[
        "stat", "-c", "%n %F %a", "/cache", "/srv/a/b", "/etc/passwd", "/tmp"])
    assert output(shared_node, run) == "/cache directory 755\n/srv/a/b directory 755\n" \
        "/etc/passwd regular file 644\n/tmp directory 1777\n", run


def test_a_name_without_a_tag(shared_node, tmp_path):
    """An image's newest; unless a job has that name, which wins, and is told apart."""
    tar = tmp_path / "bare.tar"
    tiny_image.write_docker_save(str(tar), "bare:latest")
    shared_node.cli("push", tar)
    p = shared_node.cli("submit", "--wait", "bare", "--", "echo", "image")
    assert p.stdout == b"image\n", p
    shared_node.http("PUT", "/v1/jobs/bare", {"image": "bare", "command": ["echo", "job"]})
    assert shared_node.cli("submit", "--wait", "bare").stdout == b"job\n"
    p = shared_node.cli("submit", "--workdir", "/", "bare", check=False)
    assert p.returncode == 2 and b"'bare' is a job" in p.stderr and b"bare:latest" in p.stderr, p
    for command in (), ("echo", "hi"):
        p = shared_node.cli("submit", "nobody", *command, check=False)
        assert p.returncode == 1 and p.stderr.endswith(b"; no job has that name, either\n"), p
        assert b"nobody:latest" in p.stderr, p


def test_a_missing_interpreter_is_named(shared_node):
    """The program is there; what it is to be run by is not."""
    base = lab_image.base_layer()
    scripts = layer(entry("file", "dos", "#!/bin/sh\r\necho x\r\n", mode=0o755),
                    entry("file", "none", "#! /bin/none -x\n", mode=0o755))
    lab_image.push(shared_node, "scripts:1", [base, scripts])
    for program, words in (("/dos", "its interpreter '/bin/sh\\r' is not in the image: its lines "
                            "end as on Windows"),
                           ("/none", "its interpreter '/bin/none' is not in the image"),
                           ("/gone", "No such file")):
        run = run_of(shared_node, "scripts:1", command=[program], retries={"max": 0})
        assert run["exit_code"] == 127 and words in run["detail"], run


def test_a_description_is_shown_and_changes_nothing_that_was_learned(shared_node, image):
    def put(description):
        return shared_node.http("PUT", "/v1/jobs/described",
                                faults.shell("true", description=description))

    def run_and_count(runs):
        shared_node.wait_run(faults.trigger(shared_node, "described"))
        wait_until(f"the profile has {runs} runs", lambda: runs == shared_node.http(
            "GET", "/v1/profiles/described").json().get("runs"))

    assert "description" not in put("").json()
    run_and_count(1)
    assert b"DESCRIPTION" not in shared_node.cli("jobs").stdout
    text = "Sums the day's orders of all shops, by region.\nhttps://wiki.example.org/sums \x9b\n"
    assert put(text).json()["description"] == text
    run_and_count(2)
    assert (b"description     Sums the day's orders of all shops, by region.\n"
            b"                https://wiki.example.org/sums \\x9b\nimage "
            in shared_node.cli("inspect", "described").stdout)
    assert b"  Sums the day's orders of all shops, by r...\n" in shared_node.cli("jobs").stdout

    assert put("x" * 1024).status == 200
    for bad, said in (("x" * 1025, b"at most 1024"), ("\x1b[2J", b"control characters"),
                      (7, b"must be a string")):
        assert put(bad).status == 422 and said in put(bad).body
    shared_node.http("DELETE", "/v1/jobs/described")
