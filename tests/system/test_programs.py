"""What the programs of an image need of a processor: found in its ELF files, kept by placement."""
import concurrent.futures
import json
import os
import pathlib
import signal
import time

import pytest

import lab_image
import tiny_elf
import tiny_image
from cluster import await_formed
from conftest import children, wait_for
from members import cluster

LOW = "cpu-cpuid.AVX2"  # without it, a processor is x86-64-v2


def level(node):
    for n in node.http("GET", "/v1/nodes").json()["nodes"]:
        if n["name"] == node.settings["node.name"]:
            micro = n["hardware"]["cpu"]["microarch"]
            return int(micro.rsplit("V", 1)[1]) if micro else 0
    return 0


def image(tmp_path, name, program, cmd=None, **config):
    """An image of busybox with one more program, /bin/fast; pushed as `name`."""
    file = tmp_path / "fast"
    file.write_bytes(program)
    tar = tmp_path / (name.replace(":", "-").replace("/", "-") + ".tar")
    tiny_image.write_docker_save(str(tar), name, programs=[str(file)],
                                 config={"Cmd": [cmd or "/bin/fast"], **config})
    return str(tar)


def programs(node, name):
    """What the node says of the image, once it has looked."""
    def looked():
        """the image was looked at"""
        for i in node.http("GET", "/v1/images").json()["images"]:
            if f"{i['repository']}:{i['tag']}" == name:
                return i.get("programs")
        return None
    return wait_for(looked, 20)


def verdicts(node, run):
    placement = node.http("GET", f"/v1/runs/{run}/placement").json()
    return {c["node"]: c for c in placement["candidates"]}, placement


def submit(node, name, **fields):
    return node.http("POST", "/v1/runs", json.dumps({"image": name, **fields}))


def ran_on(node, run):
    record = node.wait_run(run)
    assert record["state"] == "succeeded", record
    return record["node"]


@pytest.fixture
def two(make_node):
    """n0 is the lower machine."""
    low, high = cluster(make_node, 2, gossip__profile="local")
    low.stop()
    low.settings["node.capabilities_mask"] = LOW
    low.start()
    if level(high) < 3:
        pytest.skip("this machine's processor is below x86-64-v3")
    assert level(low) == 2

    def known():
        """each knows the other's processor"""
        return all(submit(a, "none:1", require=[f"node.name={b}"]).json()["code"] == "unknown_image"
                   for a in (low, high) for b in ("n0", "n1"))
    await_formed([low, high])
    wait_for(known, 20)
    return low, high


def test_never_sent_to_a_lower_node(two, tmp_path):
    low, high = two
    low.cli("push", image(tmp_path, "fast:3", tiny_elf.program(3)))
    def accepted():
        """the other node, which can run it, is known"""
        r = submit(low, "fast:3")
        assert r.status == 202 or r.json()["code"] == "starting", r.body
        return r.status == 202 and r
    first = wait_for(accepted, 20)
    run = first.json()["id"]
    assert ran_on(low, run) == "n1"
    seen, placement = verdicts(low, run)
    assert seen["n0"]["verdict"] == "instructions_missing", seen
    assert (seen["n0"]["needs"], seen["n0"]["has"]) == ("x86-64-v3", "x86-64-v2")
    assert seen["n1"]["verdict"] == "fit"
    assert placement["image_needs"] == "x86-64-v3"
    text = low.cli("explain", run).stdout.decode()
    assert "(needs x86-64-v3, has x86-64-v2)" in text
    assert "image   needs x86-64-v3" in text
    runs = [submit(low, "fast:3").json()["id"] for _ in range(12)]
    assert {ran_on(low, r) for r in runs} == {"n1"}
    # The row of the image brings it to a node that has not got the image.
    def told():
        """the other node has heard what the image needs"""
        r = submit(high, "fast:3", require=["node.name=n0"])
        return r.status == 422 and r.json()["code"] == "no_match" and r
    refused = wait_for(told, 20).json()["detail"]
    assert "x86-64-v3" in refused or "node.name=n0" in refused, refused
    assert programs(low, "fast:3")["x86_64_level"] == 3
    assert b"x86-64-v3" in low.cli("images").stdout


def without_a_tag(node, program):
    """An image that the node runs, and of which others hear only that it has it: no tag, no row."""
    layer = lab_image.layer(lab_image.entry("file", "fast", program, mode=0o755))
    digest = lab_image.push(node, "late/fast:", [lab_image.base_layer(), layer],
                            config={"Cmd": ["/fast"]})
    name = f"late/fast@{digest}"
    here = f"node.name={node.settings['node.name']}"
    node.wait_run(submit(node, name, require=[here]).json()["id"])
    return name


def accepted(node, name, **fields):
    """Its id, once the node knows that another one has the image."""
    def taken():
        """the image is known"""
        r = submit(node, name, **fields)
        return r.status == 202 and r
    return wait_for(taken, 20).json()["id"]


def test_what_is_found_out_late(two):
    """The run is where the image's needs come to be known, and can not run there: it goes on."""
    low, high = two
    name = without_a_tag(high, tiny_elf.program(3))
    run = accepted(low, name, prefer=["node.name=n0"])
    assert ran_on(low, run) == "n1"
    assert "placed again: the image needs x86-64-v3" in low.log()
    record = low.http("GET", f"/v1/runs/{run}").json()
    assert record["attempt"] == 1, record
    # A run that only this node may take ends at once, and says why.
    name = without_a_tag(high, tiny_elf.program(3, exit_code=1))
    record = low.wait_run(accepted(low, name, require=["node.name=n0"]))
    assert (record["state"], record["reason"]) == ("failed", "no_match"), record
    assert "x86-64-v3" in record["detail"], record


def test_what_a_peer_finds_out_late(two, make_node):
    """The same, found out by a peer that took the run over."""
    low, high = two
    owner = make_node(node__name="n2", gossip__join=low.settings["gossip.listen"],
                      gossip__profile="local")
    await_formed([low, high, owner])
    name = without_a_tag(high, tiny_elf.program(3))
    run = accepted(owner, name, prefer=["node.name=n0"], require=["node.name!=n2"])
    assert ran_on(owner, run) == "n1"
    assert "placed again: the image needs x86-64-v3" in low.log()


def test_scanned_images_are_warm(make_node, tmp_path):
    """A push unpacks what it scans: the first run finds the image warm, and peers know it."""
    a, b = cluster(make_node, 2, gossip__profile="local")
    a.cli("push", image(tmp_path, "warm:1", tiny_elf.program()))
    assert programs(a, "warm:1")["scanned"] is True
    run = submit(a, "warm:1", require=["node.name=n0"]).json()["id"]
    assert ran_on(a, run) == "n0"
    assert verdicts(a, run)[0]["n0"]["image_warm"] is True

    a.cli("push", image(tmp_path, "warm:2", tiny_elf.program(exit_code=0, code=b"x")))
    assert programs(a, "warm:2")["scanned"] is True
    def told():
        """the other node knows that it is warm there"""
        run = submit(b, "warm:2", prefer=["node.name=n0"]).json()["id"]
        assert ran_on(b, run)
        return verdicts(b, run)[0]["n0"]["image_warm"] is True
    wait_for(told, 20)
    # It is no pin: the image can go, and come back, and its first run finds it again.
    tar = image(tmp_path, "warm:3", tiny_elf.program(code=b"y"))
    a.cli("push", tar)
    assert programs(a, "warm:3")["scanned"] is True
    a.cli("images", "rm", "warm:3")
    assert submit(a, "warm:3").json()["code"] == "unknown_image"
    a.cli("push", tar)
    assert ran_on(a, submit(a, "warm:3", require=["node.name=n0"]).json()["id"]) == "n0"


def test_cold_starts_are_measured(make_node):
    """What fetching and unpacking cost a node is what the next image is expected to cost there."""
    a, b = cluster(make_node, 2, gossip__profile="local", store__replicas=1)
    there = ["node.name=n1"]

    def cold(run):
        """(what n1 was expected to need, by how many measurements)"""
        seen = verdicts(a, run)[0]["n1"]
        assert seen["image_warm"] is False, seen
        return seen["cold_seconds"], seen["cold_starts"]

    def push(name, program):
        """Without a look at it: by the time `agent push` is back, n1 may have it, too."""
        fast = lab_image.layer(lab_image.entry("file", "fast", program, mode=0o755))
        lab_image.push(a, name, [lab_image.base_layer(), fast], config={"Cmd": ["/fast"]})

    push("cold:1", tiny_elf.program())
    first = submit(a, "cold:1", require=there).json()["id"]
    assert ran_on(a, first) == "n1"
    guess, starts = cold(first)
    assert starts == 0 and guess >= 0.1, (guess, starts)
    assert "~" in a.cli("explain", first).stdout.decode()
    size = verdicts(a, first)[1]["image_bytes"]
    assert 100_000 < size < 10_000_000
    for i in range(2, 12):
        name = f"cold:{i}"
        push(name, tiny_elf.program(code=b"x" * i))
        run = submit(a, name, require=there).json()["id"]
        assert ran_on(a, run) == "n1"
        seconds, starts = cold(run)
        if starts > 0 and seconds != guess:
            break
        time.sleep(0.5)  # the next load row says it
    record = a.http("GET", f"/v1/runs/{run}").json()
    assert starts > 0 and seconds != guess, (guess, seconds, starts)
    assert "~" not in a.cli("explain", run).stdout.decode().split("*  n1")[1].split("\n")[0], record


def test_nobody_has_it(make_node, tmp_path):
    node = make_node(node__capabilities_mask=LOW)
    node.cli("push", image(tmp_path, "fast:4", tiny_elf.program(4)))
    r = submit(node, "fast:4")
    assert r.status == 422 and r.json()["code"] == "no_match", r.body
    assert "instructions" in r.json()["detail"] and "x86-64-v4" in r.json()["detail"], r.body
    # Another program of the image asks for nothing; this one does, whatever the image starts.
    assert submit(node, "fast:4", command=["true"]).status == 202
    node.cli("push", image(tmp_path, "tools:1", tiny_elf.program(3), cmd="/bin/sh"))
    assert submit(node, "tools:1", command=["true"]).status == 202
    r = submit(node, "tools:1", command=["fast"])
    assert r.status == 422 and "x86-64-v3" in r.json()["detail"], r.body
    # What is known stays known.
    node.stop()
    node.start()
    assert programs(node, "tools:1")["programs"] == [{"path": "bin/fast", "x86_64_level": 3}]
    assert submit(node, "fast:4").status == 422


def test_another_architecture(node, tmp_path):
    node.cli("push", image(tmp_path, "odd:1", tiny_elf.program(machine=183)))
    r = submit(node, "odd:1")
    assert r.status == 422 and r.json()["code"] == "no_match", r.body
    assert "arm64" in r.json()["detail"]


def index(node, name, *platforms):
    """An index whose images differ: ((arch, level), program); each prints its own word."""
    entries = []
    for (arch, level), program in platforms:
        platform = {"os": "linux", "architecture": arch, **({"variant": f"v{level}"} if level > 1
                                                            else {})}
        word = lab_image.entry("file", "word", f"{arch} {level}\n".encode())
        layer = lab_image.layer(lab_image.entry("file", "fast", program, mode=0o755), word)
        entries.append((platform, lab_image.push(
            node, name.rsplit(":", 1)[0] + ":", [lab_image.base_layer(), layer],
            config={"Cmd": ["/fast"]}, document={"architecture": arch})))
    lab_image.push_index(node, name, entries)


def word(node, name, **fields):
    """(which image of the index ran, where)"""
    run = accepted(node, name, command=["/bin/cat", "/word"], **fields)
    record = node.wait_run(run)
    assert record["state"] == "succeeded", record
    return node.http("GET", f"/v1/runs/{run}/output").body.decode().strip(), record["node"]


def test_index_by_platform(two):
    """Each node runs what suits it best of an index, and is no candidate where nothing does."""
    low, high = two
    index(low, "many/a:1", (("amd64", 1), tiny_elf.program()), (("amd64", 3), tiny_elf.program(3)),
          (("arm64", 1), tiny_elf.program(machine=183)))
    assert word(low, "many/a:1", require=["node.name=n0"]) == ("amd64 1", "n0")
    known = programs(low, "many/a:1")
    assert known["platforms"] == ["amd64", "amd64/v3", "arm64"] and known["platform"] == "amd64"
    assert word(low, "many/a:1", require=["node.name=n1"]) == ("amd64 3", "n1")
    assert b"amd64 or amd64/v3 or arm64" in low.cli("images").stdout
    # What the v3 image needs is nothing to the lower node, which runs another.
    assert ran_on(high, accepted(high, "many/a:1", require=["node.name=n0"])) == "n0"
    # Only one of the nodes has something to run here.
    index(high, "many/b:1", (("amd64", 3), tiny_elf.program(3)),
          (("arm64", 1), tiny_elf.program(machine=183)))
    assert programs(high, "many/b:1")["platforms"] == ["amd64/v3", "arm64"]
    run = accepted(high, "many/b:1", prefer=["node.name=n0"])
    assert ran_on(high, run) == "n1"
    seen = verdicts(high, run)[0]["n0"]
    assert seen["verdict"] == "instructions_missing", seen
    assert (seen["needs"], seen["has"]) == ("x86-64-v3", "x86-64-v2")
    def refused():
        """nobody else will come who could take it"""
        r = submit(high, "many/b:1", require=["node.name=n0"])
        return r.status == 422 and r.json()["code"] == "no_match"
    wait_for(refused, 20)
    # Pushed to the node that can not run it, which is asked to: others can.
    index(low, "many/c:1", (("amd64", 3), tiny_elf.program(3)),
          (("arm64", 1), tiny_elf.program(machine=183)))
    assert ran_on(low, accepted(low, "many/c:1")) == "n1"
    assert programs(low, "many/c:1")["platforms"] == ["amd64/v3", "arm64"]
    # So with one image for another architecture, which nobody here has.
    lab_image.push(low, "many/arm:1", [lab_image.base_layer()], document={"architecture": "arm64"})
    def nobody():
        """an architecture that no node has"""
        r = submit(low, "many/arm:1")
        return r.status == 422 and "architecture" in r.json()["detail"]
    wait_for(nobody, 20)


def test_code_that_is_not_there_is_worth_nothing(node, tmp_path):
    def without(name):
        run = submit(node, name).json()["id"]
        assert ran_on(node, run)
        return set(verdicts(node, run)[1].get("image_without", []))

    node.cli("push", image(tmp_path, "plain:1", tiny_elf.program()))
    node.cli("push", image(tmp_path, "crypt:1", tiny_elf.program(code=tiny_elf.AES)))
    plain, crypt = without("plain:1"), without("crypt:1")
    assert "aes" not in crypt
    assert plain >= crypt
    hits = [programs(node, n)["hits"]["aes"] for n in ("plain:1", "crypt:1")]
    assert hits[1] == hits[0] + 8, hits
    # Of a script nothing is known.
    node.cli("push", image(tmp_path, "script:1", b"#!/bin/sh\necho hello\n"))
    assert without("script:1") == set()
    assert programs(node, "script:1")["script"] is True


def test_broken_programs_are_no_obstacle(node, tmp_path):
    elf = bytearray(tiny_elf.program(3))
    elf[54] = 1  # the size of a program header
    node.cli("push", image(tmp_path, "broken:1", bytes(elf), cmd="/bin/true"))
    assert ran_on(node, submit(node, "broken:1").json()["id"])
    assert programs(node, "broken:1")["scanned"] is True


def test_a_clean_up_while_an_image_is_looked_at(node, tmp_path):
    """The next ones are looked at all the same."""
    node.cli("push", image(tmp_path, "large:1", tiny_elf.program() + bytes(256 << 20)))

    def looked_at():
        """the image was unpacked, with a clean-up at every moment"""
        assert node.http("POST", "/v1/images/prune").status == 200
        return any(len(p.name) == 64 for p in (node.data / "layers").iterdir())
    wait_for(looked_at, 30, 0.01)
    node.cli("push", image(tmp_path, "small:1", tiny_elf.program()))
    assert programs(node, "small:1")["scanned"] is True


def test_others_start_while_an_image_is_looked_at(node, tmp_path):
    """However many runs wait for what its programs need."""
    node.cli("push", image(tmp_path, "known:1", tiny_elf.program()))
    assert programs(node, "known:1")["scanned"] is True
    large = image(tmp_path, "large:1", tiny_elf.program() + bytes(128 << 20))
    own = pathlib.Path(f"/proc/{node.process.pid}/cmdline").read_bytes()

    def unpacks():
        """a worker unpacks the image: a fork of the launcher's with two children"""
        for p in children(node.process.pid):
            try:
                same = pathlib.Path(f"/proc/{p}/cmdline").read_bytes() == own
            except OSError:
                continue
            if same and len(children(p)) == 2:
                os.kill(p, signal.SIGSTOP)
                return p
        return None

    with concurrent.futures.ThreadPoolExecutor(33) as pool:
        pushed = pool.submit(node.cli, "push", large)
        worker = wait_for(unpacks, 30, 0.001)
        try:
            pushed.result()
            late = list(pool.map(lambda _: submit(node, "large:1").json()["id"], range(32)))
            assert ran_on(node, submit(node, "known:1").json()["id"])
            assert {node.run(r)["state"] for r in late} == {"queued"}
        finally:
            os.kill(worker, signal.SIGCONT)
    for r in late:
        assert ran_on(node, r)
