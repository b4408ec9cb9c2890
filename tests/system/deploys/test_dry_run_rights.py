"""A dry run needs only the scope read, and then asks no registry and stores nothing."""
import contextlib
import json

import pytest

import tenants
from conftest import let_in
from deploying import Upstream, job


@pytest.fixture(scope="module")
def site(nothing_left, tmp_path_factory):
    """Only the first of two nodes has the image up/base:1."""
    directory = tmp_path_factory.mktemp("dry")
    let_in(directory)
    with contextlib.closing(Upstream()) as upstream, tenants.Cluster(
            directory, 2, registry__upstreams=upstream.setting, store__replicas=1) as cluster:
        upstream.publish("base:1", "one")
        upstream.publish("unpulled:1", "one")
        cluster.upstream = upstream
        token = cluster.admin.ok("POST", "/v1/tokens", {"name": "review", "scopes": ["read"]})
        cluster.reader = tenants.Caller(token["token"], cluster.nodes)
        cluster.reader.everywhere("all know the token", "/v1/me")
        yield cluster


def apply(caller, documents, *options, at=0):
    p = caller.cli("apply", "-f", "-", *options, stdin=json.dumps(documents).encode(), at=at,
                   check=False)
    return p.returncode, p.stdout.decode(), p.stderr.decode()


def coded(name, directory, base="up/base:1", **code):
    (directory / "main").write_text("")
    return job(name, code={"from": base, "dir": str(directory), **code}, labels={"app": "x"})


def list_stored(site):
    return sorted(str(path) for node in site.nodes for path in (node.data / "blobs").rglob("*")
                  if path.is_file())


def test_a_reader_sees_what_would_change(site, tmp_path):
    assert apply(site.admin, [coded("same", tmp_path), coded("old", tmp_path)])[0] == 0
    documents = [coded("same", tmp_path), job("plain", image="up/base:1", labels={"app": "x"}),
                 coded("installs", tmp_path, install={"command": "true", "network": "none"}),
                 coded("unknown", tmp_path, "up/unpulled:1"),
                 coded("both", tmp_path, "up/unpulled:1",
                       install={"command": "true", "network": "none"})]
    site.upstream.publish("base:1", "moved")
    site.upstream.asked.clear()
    stored = list_stored(site)
    site.reader.everywhere("all know who has the base", "/v1/table?type=image",
                           lambda answer: b"up/base:1" in answer.body)
    for at in 0, 1:
        code, out, err = apply(site.reader, documents, "--dry-run", "--prune", "-l", "app=x", at=at)
        assert code == 0 and out.splitlines() == [
            "job/same would stay as it is", "job/plain would be created",
            "job/installs would be created", "job/unknown would be created",
            "job/both would be created", "job/old would be deleted"], err
        assert err.count("whether the code has changed: base image 'up/unpulled:1'") == 2
        assert err.count("its dependencies would be installed") == 2
    assert site.upstream.asked == [] and stored and list_stored(site) == stored


def test_a_reader_hears_of_mistakes(site, tmp_path):
    for document, said in ((coded("j", tmp_path, "nowhere:1"), "base image 'nowhere:1'"),
                           (job("j", image="up/base:1", memroy=1), "memroy")):
        code, _, err = apply(site.reader, document, "--dry-run")
        assert code == 1 and said in err, err


def test_a_reader_deploys_nothing(site, tmp_path):
    site.upstream.asked.clear()
    for document in coded("j", tmp_path), job("j", image="up/base:1"):
        code, _, err = apply(site.reader, document)
        assert code == 1 and "which 'review' lacks" in err
    for query in "", "&dry_run=false", "&dry_run=perhaps":
        assert site.reader.http("POST", f"/v1/images/base/j?from=up/base:1{query}").status == 403
    assert site.upstream.asked == []


def test_a_tenants_reader_keeps_to_its_names(site, tmp_path):
    reader = site.tenant("shop-", ["read"])
    assert apply(reader, job("shop-j", image="shop-app:1"), "--dry-run")[0] == 0
    for document in job("j", image="shop-app:1"), coded("shop-j", tmp_path):
        code, _, err = apply(reader, document, "--dry-run")
        assert code == 1 and "(403)" in err, err
