"""The manual's recipes for MinIO and Redis, pasted into a shell beside the real ones."""
import contextlib
import gzip
import hashlib
import os
import pathlib
import shutil
import subprocess
import urllib.request

import pytest

import faults
import lab_image
from conftest import AGENT, BUILD, free_port, let_in, wait_until
from data_jobs import directory
from git_server import listens
from lambda_images import PYTHON, layer_of, libraries
from test_docs import blocks
from test_triggers import ended_runs, runs_of

PAGE = "packaging/manual/recipes.md"
PACKAGES = pathlib.Path("/usr/lib/python3/dist-packages")
pytestmark = [pytest.mark.slow, pytest.mark.timeout(900),
              pytest.mark.skipif(not os.environ.get("SLOW"), reason="SLOW=1: foreign servers")]


def need_module(name):
    return pytest.importorskip(name, reason=f"Python lacks {name} (packaging/deps all)")


def need_program(name):
    return shutil.which(name) or pytest.skip(f"{name} is not installed (packaging/deps all)")


def make_bytecode_entry(path):
    """With the flag that Python need not compare it with its source, whose time is lost."""
    data = path.read_bytes()
    return lab_image.entry("file", str(path)[1:], data[:4] + b"\1\0\0\0" + data[8:])


def push_python(node, image, imports):
    """Pushes bash and Debian's Python, with the packages that these imports load."""
    script = f"""import sys
sys.modules["awscrt"] = sys.modules["azure"] = sys.modules["numpy"] = None  # optional, and large
import {imports}
print(*(name.partition(".")[0] for name, module in sys.modules.items() if module))"""
    loaded = set(subprocess.check_output([PYTHON, "-I", "-c", script], text=True).split())
    tops = [path for name in loaded for path in (PACKAGES / name, *PACKAGES.glob(f"{name}[.-]*"))]
    tops.append(pathlib.Path("/usr/lib") / pathlib.Path(PYTHON).resolve().name)
    files = [f for top in tops for f in (top, *top.rglob("*")) if f.is_file() and
             f.suffix != ".a" and (not f.match("botocore/data/*/*/*") or "s3" in f.parts)]
    files += pathlib.Path("/usr/lib").glob("*/ossl-modules/*.so")
    programs = [PYTHON, "/usr/bin/bash", *(f for f in files if f.suffix == ".so")]
    sources = {f: f for f in files + programs if not str(f).endswith(".pyc")}
    layers = [lab_image.base_layer(), layer_of(sources | libraries(*programs)),
              lab_image.layer(*(make_bytecode_entry(f) for f in set(files) if f.suffix == ".pyc"))]
    lab_image.push(node, image, layers,
                   {"Env": ["PATH=/usr/bin:/bin", "AWS_EC2_METADATA_DISABLED=true"]}, blobs=layers)


@pytest.fixture
def start_node(make_node, tmp_path):
    def start(conf, imports):
        (tmp_path / "agent.conf").write_text(conf + "\n")
        node = make_node(config=tmp_path / "agent.conf", node__slots=3)
        push_python(node, "tools/python:1", imports)
        return node
    return start


@pytest.fixture
def paste(tmp_path):
    """Runs lines as the owner of a folder, with no settings or keys of this machine's user."""
    shutil.copy(AGENT, directory(let_in(tmp_path) / "bin") / "agent")

    def run(node, lines, folder=tmp_path, **env):
        return subprocess.run(
            ["bash", "-e", "-o", "pipefail", "-c", lines], cwd=folder, stdin=subprocess.DEVNULL,
            user=folder.stat().st_uid, group=folder.stat().st_gid, timeout=600, check=False,
            env={"PATH": f"{tmp_path}/bin:/usr/bin:/bin", "HOME": folder, "AGENT_ADDR": node.addr,
                 **env}).returncode
    return run


@contextlib.contextmanager
def run_server(command, port, **options):
    with subprocess.Popen(command, **options) as server:
        try:
            wait_until("the server listens", lambda: listens(port), 120)
            yield
        finally:
            server.kill()


def find_minio():
    program = pathlib.Path(shutil.which("minio") or BUILD / "minio/bin/minio")
    if not program.exists():
        if not shutil.which("micromamba"):
            pytest.skip("Debian has no MinIO: put minio on PATH, or micromamba, which installs it")
        subprocess.run(["micromamba", "create", "-qy", "-p", BUILD / "minio", "--override-channels",
                        "-c", "conda-forge", "minio-server"], check=True)
    return program


def is_minio_ready(url):
    with contextlib.suppress(OSError), urllib.request.urlopen(f"{url}/minio/health/cluster"):
        return True
    return False


def test_a_file_lands_in_a_bucket(start_node, paste, tmp_path, monkeypatch):
    boto3, minio, _ = need_module("boto3"), find_minio(), need_program("aws")
    conf, job, buckets = blocks(PAGE, "## A file lands", "## A Redis")
    port = free_port()
    url = f"http://127.0.0.1:{port}"
    node = start_node(conf.replace(":9000", f":{port}"), "boto3.s3.transfer")
    env = {"AWS_ACCESS_KEY_ID": "tester", "AWS_SECRET_ACCESS_KEY": os.urandom(12).hex(),
           "AWS_EC2_METADATA_DISABLED": "true", "S3_URL": url, "NODE_URL": f"http://{node.addr}"}
    assert paste(node, job, **env) == 0
    settings = dict(line.split("=", 1) for line in (tmp_path / "minio.env").read_text().split())
    settings |= {"MINIO_UPDATE": "off", "MINIO_CALLHOME_ENABLE": "off", "MINIO_BROWSER": "off",
                 "MINIO_ROOT_USER": "tester", "MINIO_ROOT_PASSWORD": env["AWS_SECRET_ACCESS_KEY"],
                 "HOME": tmp_path}
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    s3 = boto3.client("s3", "us-east-1", endpoint_url=url, aws_access_key_id="tester",
                      aws_secret_access_key=env["AWS_SECRET_ACCESS_KEY"])
    objects = {"a b+c%20&d=?#.txt": b"\0\xff\n", "Grüße/日本/-x": os.urandom(9 << 20),
               "$(id) 'a' \"b\" *\nc": b"", "compress.yaml": b"overwritten"}
    with run_server([minio, "server", "--quiet", "--address", f"127.0.0.1:{port}", tmp_path / "s3"],
                    port, env=settings):
        wait_until("MinIO is ready", lambda: is_minio_ready(url), 120)
        assert paste(node, buckets, **env) == 0
        [first] = ended_runs(node, "compress", 1, 300)
        assert first["state"] == "succeeded", node.cli("logs", first["id"])
        event = node.http("GET", f"/v1/deliveries/{first['id']}").json()["body"]
        token = settings["MINIO_NOTIFY_WEBHOOK_AUTH_TOKEN_AGENT"]
        assert node.http("POST", "/v1/hooks/compress/upload", event,
                         {"Authorization": f"Bearer {token}"}).json()["id"] == first["id"]
        node.stop()
        for key, content in objects.items():
            s3.put_object(Bucket="inbox", Key=key, Body=content)
        node.start()
        runs = ended_runs(node, "compress", 5, 300)
        assert [run["state"] for run in runs_of(node, "compress")] == ["succeeded"] * 5
        assert sorted(run.get("size", 0) for run in runs if run["id"] != first["id"]) == \
            sorted(map(len, objects.values()))
        for key, content in objects.items():
            result = s3.get_object(Bucket="results", Key=key + ".gz")["Body"].read()
            assert gzip.decompress(result) == content, key


def test_each_entry_of_a_stream_is_one_run(start_node, paste, tmp_path):
    port = free_port()
    queue, server = need_module("redis").Redis("127.0.0.1", port), need_program("redis-server")
    conf, lines = blocks(PAGE, "## A Redis")
    node = start_node(conf.replace(":6379", f":{port}"), "redis")
    items = [b"a\0b\0", b"", b"line\n\n", os.urandom(200_000), b"same", b"same"]
    items += [b"%d" % i for i in range(54)]
    with run_server([server, "--bind", "127.0.0.1", "--port", str(port), "--save", ""], port,
                    cwd=tmp_path):
        assert paste(node, lines) == 0
        for at in range(0, len(items), 20):
            # Redis holds back the bridge's XDEL, so the cancel comes between submit and delete.
            adding = queue.pipeline()
            for item in items[at:at + 20]:
                adding.xadd("inbox", {"body": item})
            adding.client_pause(600_000, all=False).execute()
            ended_runs(node, "work", at + 1, 120)
            held = wait_until("the bridge deletes", lambda: [
                client["id"] for client in queue.client_list() if client["cmd"] == "xdel"], 120)
            node.cli("cancel", "--all", "-j", "bridge")
            wait_until("the bridge is gone", lambda: not queue.client_list(client_id=held), 120)
            assert queue.xlen("inbox") == 20
            queue.client_unpause()
            queue.xadd("inbox", {"other": "field"})
            wait_until("the stream is empty", lambda: queue.xlen("inbox") == 0, 120)
        assert queue.xlen("malformed") == 3
        ended_runs(node, "work", len(items), 120)
        assert sorted(faults.output(node, r["id"]).decode() for r in runs_of(node, "work")) == \
            sorted(hashlib.sha256(item).hexdigest() + "  -\n" for item in items)
        before = len(runs_of(node, "bridge"))
        wait_until("the schedule replaces the bridge", lambda: [
            run["state"] for run in runs_of(node, "bridge")][-before - 1:] ==
            ["running"] + ["cancelled"] * before, 150)
        assert {p["code"] for p in node.http("GET", "/v1/problems").json()["problems"]
                if p["subject"] == "bridge"} <= {"schedule_replaced"}
