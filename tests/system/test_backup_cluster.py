"""agent backup --cluster, and agent restore of such a file into another cluster."""
import hashlib
import json
import tarfile

import pytest

import faults
import lab_image
from conftest import free_port, wait_until
from lab_image import entry, layer
from members import key, key_file
from tenants import Caller, Cluster

INDEX = "application/vnd.oci.image.index.v1+json"
TICK = {"schedules": [{"name": "tick", "cron": "@every 1s"}]}


def push(node, name, version):
    return lab_image.push(node, name, [lab_image.base_layer(),
                                       layer(entry("file", "version", version.encode()))])


def names(node, kind):
    return [record["name"] for record in node.http("GET", f"/v1/backup/{kind}").json()["records"]]


def is_empty(node):
    return not any(names(node, kind) for kind in ("jobs", "images", "secrets", "quotas", "pauses"))


def output_of(node, job):
    return node.cli("submit", job, "--wait").stdout


@pytest.fixture(scope="module")
def saved(nothing_left, tmp_path_factory):
    """A backup of a closed cluster of two, taken at the node that nothing was pushed to."""
    directory = tmp_path_factory.mktemp("old")
    with Cluster(directory, 2, store__replicas=1) as old:
        admin = old.admin
        admin.push(directory, "t-app:1")
        admin.ok("PUT", "/v1/secrets/t-word", "sesame")
        admin.ok("PUT", "/v1/quotas/t-", {"runs": 3, "memory": "8GiB"})
        admin.apply("t-tell", image="t-app:1", secrets=["t-word"],
                    command=["sh", "-c", "cat $AGENT_SECRETS_DIR/t-word"])
        admin.apply("t-held", image="t-app:1", command=["true"], rate="5/1m")
        admin.ok("POST", "/v1/jobs/t-held/pause")
        admin.apply("t-clock", image="t-app:1", command=["true"], triggers=TICK)
        tenant = old.tenant("t-")
        admin.everywhere("the tag is known", "/v1/backup/images",
                         lambda a: a.json().get("records"))
        said = admin.cli("backup", "--cluster", directory / "backup", "--no-key",
                         at=1).stdout.decode()
        assert "3 jobs, 1 pause, 1 token, 1 quota, 1 secret, 1 image;" in said
        assert tenant.http("GET", "/v1/backup/key").status == 403
        refused = tenant.cli("backup", "--cluster", directory / "stolen", check=False)
        assert refused.returncode == 1 and not list(directory.glob("stolen*"))
        old.file, old.token = directory / "backup", tenant.token
        old.records = {kind: admin.ok("GET", f"/v1/backup/{kind}")["records"]
                       for kind in ("jobs", "images", "tokens", "quotas")}
    return old


def test_into_a_cluster_with_another_key(saved, tmp_path):
    assert b"sesame" not in saved.file.read_bytes()
    assert saved.file.stat().st_mode & 0o777 == 0o600
    with Cluster(tmp_path, 2) as new:
        admin = new.admin
        admin.everywhere("the nodes have joined", "/v1/backup/jobs")
        other = key_file(tmp_path, "other", key())
        for more in [], ["--secrets-key", other]:
            p = admin.cli("restore", saved.file, *more, check=False)
            assert p.returncode == 1 and b"or set them anew): t-word\n" in p.stderr
            assert b"3 jobs, 1 pause, 0 tokens, 1 quota, 0 secrets, 1 image" in p.stdout
        for is_repeat in False, True:
            p = admin.cli("restore", saved.file, "-q", "--tokens",
                          "--secrets-key", saved.settings["secrets__key_file"])
            assert p.stdout == b"t-clock/schedule/tick\n"
            assert p.stderr == b"" if is_repeat else b"these tokens: t-token\n" in p.stderr
        for kind, records in saved.records.items():
            admin.everywhere(f"the {kind} are the same", f"/v1/backup/{kind}",
                             lambda a: a.json().get("records") == records)
        assert admin.ok("GET", "/v1/jobs/t-tell")["revision"] == 1
        tenant = Caller(saved.token, new.nodes)
        assert tenant.cli("submit", "t-tell", "--wait", at=1).stdout == b"sesame"
        assert [r["name"] for r in admin.ok("GET", "/v1/backup/pauses")["records"]] == [
            "t-clock/schedule/tick", "t-held/queue"]
        for at in 0, 1:
            (trigger,) = admin.ok("GET", "/v1/triggers", at=at)["triggers"]
            assert trigger["paused"]
        assert admin.ok("GET", "/v1/runs?job=t-clock")["runs"] == []
        admin.cli("trigger", "resume", "t-clock/schedule/tick")
        wait_until("the schedule fires", lambda: admin.ok("GET", "/v1/runs?job=t-clock")["runs"])
        admin.ok("DELETE", "/v1/tokens/t-token")
        new.tenant("t-")
        p = admin.cli("restore", saved.file, "--secrets-key", saved.settings["secrets__key_file"],
                      "--tokens", check=False)
        assert p.returncode == 1 and b"token 't-token' is left out" in p.stderr


def test_the_same_key_needs_no_file_and_an_open_node_takes_no_token(saved, make_node):
    node = make_node(secrets__key_file=saved.settings["secrets__key_file"])
    faults.put_job(node, "own", faults.shell("true"))
    p = node.cli("restore", saved.file, "--tokens", check=False)
    assert p.returncode == 1
    assert b"1 tokens are left out" in p.stderr and b"3 jobs, 1 pause, 0 tokens" in p.stdout
    assert output_of(node, "t-tell") == b"sesame"
    assert names(node, "jobs") == ["own", "t-clock", "t-held", "t-tell"]


def rewritten(file, member, content):
    """The backup with other content in one entry, and a checksum that fits."""
    whole = bytearray(file.read_bytes())
    with tarfile.open(file) as tar:
        at, last = tar.getmember(member), tar.getmember("SHA256")
    whole[at.offset_data:at.offset_data + at.size] = content(
        bytes(whole[at.offset_data:at.offset_data + at.size])).ljust(at.size)
    whole[last.offset_data:last.offset_data + 64] = \
        hashlib.sha256(whole[:last.offset]).hexdigest().encode()
    return whole


def test_a_bad_file_changes_nothing(saved, make_node, tmp_path):
    node = make_node(secrets__key_file=saved.settings["secrets__key_file"])
    whole = saved.file.read_bytes()
    middle = len(whole) // 2
    for bad, why in [
            (whole[:middle], b"cut short"), (whole[:-512], b"checksum"), (b"", b"cut short"),
            (whole[:middle] + bytes([whole[middle] ^ 1]) + whole[middle + 1:], b"damaged"),
            (rewritten(saved.file, "records/jobs/0", lambda _: b"[]"), b"records/jobs/0: records"),
            (rewritten(saved.file, "records/jobs/0", lambda t: t.replace(b'"rate"', b'"rote"')),
             b"jobs, 't-held': rote")]:
        (tmp_path / "bad").write_bytes(bad)
        p = node.cli("restore", tmp_path / "bad", check=False)
        assert p.returncode == 1 and why in p.stderr, p.stderr
    assert is_empty(node)
    for args in (["restore", saved.file, "--keys", tmp_path / "keys"],
                 ["restore", saved.file, "--node.data_dir=/nowhere"],
                 ["backup", tmp_path / "file", "--cluster", "--images"],
                 ["backup", tmp_path / "file", "--key-to", tmp_path / "key"],
                 ["backup", tmp_path / "file", "--node", node.addr]):
        p = node.cli(*args, check=False)
        assert p.returncode == 2 and b"applies only to a backup of" in p.stderr, p.stderr
    for kind, record, field in [
            ("jobs", {"value": {}}, "name"), ("quotas", {"name": "a"}, "value"),
            ("pauses", {"name": "/", "value": True}, "name"),
            ("pauses", {"name": "a", "value": 1}, "value"),
            ("secrets", {"name": "a", "value": "!"}, "value"),
            ("quotas", {"name": "a", "value": {"runs": 0}}, "runs"),
            ("images", {"name": "a", "value": 1}, "images")]:
        r = node.http("POST", f"/v1/restore/{kind}", record)
        assert r.status == 422 and r.json()["detail"].startswith(field), r.body
    assert is_empty(node)


def test_pages_indexes_digests_and_an_image_that_is_gone(make_node, tmp_path):
    old = make_node()
    pinned = push(old, "app:live", "first")
    faults.put_job(old, "pinned", {"image": f"app@{pinned}", "command": ["cat", "/version"]})
    part = old.http("GET", f"/v2/app/manifests/{push(old, 'app:live', 'second')}")
    platforms = [{"mediaType": part.headers["Content-Type"], "size": len(part.body),
                  "digest": digest, "platform": {"os": "linux", "architecture": architecture}}
                 for digest, architecture in [("sha256:" + "0" * 64, "s390x")] + [
                     (part.headers["Docker-Content-Digest"], a) for a in ("amd64", "arm64")]]
    index = json.dumps({"schemaVersion": 2, "mediaType": INDEX, "manifests": platforms})
    assert old.http("PUT", "/v2/app/manifests/multi", index, {"Content-Type": INDEX}).status == 201
    faults.put_job(old, "multi", {"image": "app:multi", "command": ["cat", "/version"]})
    for i in range(40):
        faults.put_job(old, f"large-{i}", faults.shell("true #" + "x" * 60_000, "app:live"))
    gone = push(old, "gone:1", "third")
    (old.data / "blobs/sha256" / gone[7:9] / gone[7:]).unlink()
    p = old.cli("backup", "--cluster", tmp_path / "backup", "--no-key", check=False)
    assert p.returncode == 1 and b"image gone:1@sha256:" in p.stderr and b"42 jobs" in p.stdout
    with tarfile.open(tmp_path / "backup") as tar:
        assert "records/jobs/1" in tar.getnames()
    new = make_node()
    p = new.cli("restore", tmp_path / "backup", check=False)
    assert p.returncode == 1
    assert b"gone:1" in p.stderr and b"42 jobs" in p.stdout and b"3 images" in p.stdout
    assert (output_of(new, "pinned"), output_of(new, "multi")) == (b"first", b"second")
    assert names(new, "images") == [n for n in names(old, "images") if not n.startswith("gone")]


def test_a_schedule_keeps_what_it_has_used_of_run_times(make_node, tmp_path):
    old, new = make_node(), make_node()
    push(old, "app:1", "first")

    def count_next_times(node):
        return {t["name"]: len(t["next"])
                for t in node.http("GET", "/v1/triggers").json()["triggers"]}

    def apply_schedules(**schedules):
        faults.put_job(old, "j", {**faults.shell("true", "app:1"), "triggers": {"schedules": [
            {"name": name, "run_every": every, "run_times": times}
            for name, (every, times) in schedules.items()]}})

    def restore_and_resume(node, file):
        for schedule in node.cli("restore", "-q", tmp_path / file).stdout.decode().split():
            node.cli("trigger", "resume", schedule)
    apply_schedules(all=("1s", 1), some=("1s", 1))
    wait_until("both have fired", lambda: count_next_times(old) == {"all": 0, "some": 0})
    apply_schedules(all=("1h", 1), some=("1h", 4), none=("1h", 2))
    left = count_next_times(old)
    assert left == {"all": 0, "some": 3, "none": 2}
    old.cli("backup", "--cluster", tmp_path / "backup", "--no-key")
    for _ in range(2):
        restore_and_resume(new, "backup")
        assert count_next_times(new) == left

    apply_schedules(some=("1s", 2))
    wait_until("the schedule has fired again", lambda: count_next_times(old) == {"some": 0})
    restore_and_resume(old, "backup")
    old.stop()
    old.start()
    assert count_next_times(old) == {**left, "some": 2}

    (record,) = old.http("GET", "/v1/backup/jobs").json()["records"]
    for bad in [1], {"some": -1}, {"some": "2"}:
        r = new.http("POST", "/v1/restore/jobs", {**record, "fired": bad})
        assert r.status == 422 and r.json()["detail"].startswith("fired"), r.body
    assert count_next_times(new) == left


def test_a_node_that_has_not_joined_makes_no_empty_backup(make_node, tmp_path):
    node = make_node(gossip__join=f"127.0.0.1:{free_port()}")
    p = node.cli("backup", "--cluster", tmp_path / "backup", "--no-key", check=False)
    assert p.returncode == 1 and b"ask another node" in p.stderr, p.stderr
    assert not list(tmp_path.glob("backup*"))
