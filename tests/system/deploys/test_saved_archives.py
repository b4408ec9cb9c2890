"""`agent push` takes the archives of `docker save` by the names that their users type."""
import contextlib
import json

import pytest

from fake_node import FakeNode
from lab_image import CONFIG, LAYER, MANIFEST, descriptor, entry, layer, sha
from test_cli import agent

HUB = "docker.io/library/"


def save(names, form):
    """An archive with an image for each value of `names`; its only layer has that word."""
    files, entries, saved = {}, [], {}

    def put(kind, data):
        data = data if isinstance(data, bytes) else json.dumps(data).encode()
        files["blobs/" + sha(data).replace(":", "/")] = data
        return descriptor(kind, data)

    def put_image(word):
        blob = put(LAYER, layer(entry("file", "word", word)))
        config = put(CONFIG, {"rootfs": {"type": "layers", "diff_ids": [blob["digest"]]}})
        paths = ["blobs/" + d["digest"].replace(":", "/") for d in (config, blob)]
        saved.setdefault(word, {"Config": paths[0], "Layers": paths[1:], "RepoTags": []})
        return put(MANIFEST, {"schemaVersion": 2, "mediaType": MANIFEST, "config": config,
                              "layers": [blob]})
    for name, word in names.items():
        entries.append({**put_image(word), "annotations": {
            "io.containerd.image.name": name,
            "org.opencontainers.image.ref.name": name.rpartition(":")[2]}})
        saved[word]["RepoTags"].append(name.removeprefix(HUB))
    if form == "referrer":
        subject = {"io.containerd.manifest.subject": entries[0]["digest"]}
        entries.insert(0, {**put_image("signature"), "annotations": subject})
    if form == "legacy":
        files["manifest.json"] = json.dumps(list(saved.values()))
    else:
        files["oci-layout"] = '{"imageLayoutVersion":"1.0.0"}'
        files["index.json"] = json.dumps({"schemaVersion": 2, "manifests": entries})
    return layer(*(entry("file", name, data) for name, data in files.items()))


@pytest.fixture(scope="module")
def registry():
    with contextlib.closing(FakeNode()) as node:
        yield node


TWO_IMAGES = {HUB + "api:1": "old", HUB + "api:latest": "new"}
TWO_TAGS = {HUB + "api:1": "one", HUB + "api:2": "one"}
TWO_REGISTRIES = {"a.example/api:1": "a", "b.example/api:1": "b"}


@pytest.mark.parametrize("form", ["oci", "referrer", "legacy"])
@pytest.mark.parametrize("names, args, pushed", [
    (TWO_IMAGES, ["api"], {"api:latest": "new"}),
    (TWO_IMAGES, ["api:1"], {"api:1": "old"}),
    (TWO_IMAGES, ["--all"], {"api:1": "old", "api:latest": "new"}),
    (TWO_IMAGES, ["api:2"], {}),
    (TWO_IMAGES, [], {}),
    (TWO_TAGS, ["api"], {"api:latest": "one"}),
    (TWO_TAGS, [], {"api:1": "one", "api:2": "one"}),
    ({"r.example:5000/team/api:1": "old", "r.example:5000/team/api:2": "new"}, ["team/api:2"],
     {"team/api:2": "new"}),
    (TWO_REGISTRIES, ["b.example/api:1"], {"b.example/api:1": "b"}),
    (TWO_REGISTRIES, ["api:1"], {}),
])
def test_which_image_a_name_means(registry, form, names, args, pushed):
    registry.manifests.clear()
    p = agent(registry, "push", "-", *args, input=save(names, form))
    assert p.returncode == (0 if pushed else 1), p
    assert pushed or b"the archive has 2 images" in p.stderr
    layers = {name: json.loads(text)["layers"][0]["digest"]
              for name, (_, text) in registry.manifests.items()}
    assert layers == {name: sha(layer(entry("file", "word", word)))
                      for name, word in pushed.items()}
