"""A private index for pip, uv and npm on loopback, and base images with those programs."""
import base64
import hashlib
import http.server
import io
import json
import pathlib
import shutil
import subprocess
import tarfile
import tempfile
import threading
import zipfile

import lab_image
from lambda_images import PYTHON, libraries, need, run
from npm_packages import find_node

LOGIN = "reader:7f3a9c41d2e8"
TOKEN = "npm-5b1e07c9aa42"
UV = shutil.which("uv") or shutil.which("/opt/agent-tests/bin/uv")
NO_UV = "uv is not installed (packaging/deps test gets it if micromamba is there)"


def compile_library(source):
    with tempfile.NamedTemporaryFile() as out:
        subprocess.run(["gcc", "-shared", "-fPIC", "-xc", "-", "-o", out.name],
                       input=source.encode(), check=True)
        return pathlib.Path(out.name).read_bytes()


def make_wheel(name, version, more_source=""):
    """(file name, bytes). The package's compiled function answer() returns the version."""
    return pack_wheel(name, version, {
        f"{name}/__init__.py": "import ctypes\n"
                               "answer = ctypes.CDLL(__path__[0] + '/lib/a.so').answer\n"
                               "def main(): print(answer())\n" + more_source,
        f"{name}/lib/a.so": compile_library(f"int answer(void) {{ return {version}; }}"),
        f"{name}-{version}.dist-info/entry_points.txt":
            f"[console_scripts]\n{name} = {name}:main\n"})


def make_uv_wheel():
    """As on PyPI, the wheel has the script `uv`. This machine's uv finds libraries in ../lib."""
    return pack_wheel("uv", 1, {
        "uv-1.data/scripts/uv": '#!/bin/sh\nexec "${0%/*}/../uv/scripts/uv" "$@"',
        "uv/scripts/uv": pathlib.Path(UV).read_bytes(),
        **{f"uv/lib/{path.name}": path.read_bytes() for path in map(pathlib.Path, libraries(UV))}})


def pack_wheel(name, version, files, tag=None, requires=()):
    """(file name, bytes)"""
    info = f"{name}-{version}.dist-info"
    tag = tag or f"py3-none-linux_{run('uname', '-m').strip()}"
    files = {
        **files,
        f"{info}/METADATA": f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n"
                            + "".join(f"Requires-Dist: {other}\n" for other in requires),
        f"{info}/WHEEL": f"Wheel-Version: 1.0\nRoot-Is-Purelib: false\nTag: {tag}\n"}
    files[f"{info}/RECORD"] = "".join(f"{path},,\n" for path in [*files, f"{info}/RECORD"])
    out = io.BytesIO()
    with zipfile.ZipFile(out, "w") as wheel:
        for path, content in files.items():
            entry = zipfile.ZipInfo(path)
            entry.external_attr = (0o100755 if "/scripts/" in path else 0o100644) << 16
            wheel.writestr(entry, content)
    return f"{name}-{version}-{tag}.whl", out.getvalue()


def make_npm_package(manifest):
    """The package exports its version, and its command prints that."""
    return lab_image.layer(*(lab_image.entry("file", f"package/{path}", text.encode())
                             for path, text in {
        "package.json": json.dumps(manifest), "index.js": f"exports.v = '{manifest['version']}'",
        "cli.js": "#!/bin/node\nconsole.log(require('.').v)"}.items()))


def list_npm_files(url, archives):
    """{path: bytes} of a registry at that address that has these packages."""
    files, packages = {}, {}
    for archive in archives:
        with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
            manifest = json.load(tar.extractfile("package/package.json"))
        name, version = manifest["name"], manifest["version"]
        path = f"/{name}/-/{name.rpartition('/')[2]}-{version}.tgz"
        files[path] = archive
        package = packages.setdefault(name, {"name": name, "versions": {}, "time": {}})
        package["dist-tags"], package["time"][version] = {"latest": version}, "2020-01-01T00:00:00Z"
        package["versions"][version] = {**manifest, "dist": {
            "tarball": url + path, "shasum": hashlib.sha1(archive).hexdigest()}}
    return files | {"/" + name.replace("/", "%2f"): json.dumps(package).encode()
                    for name, package in packages.items()}


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.requests.append(self.path)
        allowed = self.headers["Authorization"] in (
            f"Bearer {TOKEN}", "Basic " + base64.b64encode(LOGIN.encode()).decode())
        allowed = allowed or self.server.is_public
        body = self.server.files.get(self.path.replace("%2F", "%2f"), b"") if allowed else b""
        self.send_response(200 if body else 404 if allowed else 401)
        self.send_header("Content-Type",
                         "text/html" if self.path.endswith("/") else "application/octet-stream")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(body)

    do_HEAD = do_GET

    def log_message(self, *_):
        pass


class Index(http.server.ThreadingHTTPServer):
    """Has the wheel `fast` and the npm package `pad`, each in the versions 1 and 2."""

    def __init__(self, is_public=False):
        super().__init__(("127.0.0.1", 0), Handler)
        self.is_public = is_public
        self.addr, self.requests = f"127.0.0.1:{self.server_port}", []
        wheels = dict(make_wheel("fast", version) for version in (1, 2))
        self.files = {f"/{name}": data for name, data in wheels.items()}
        self.files["/simple/fast/"] = "".join(f'<a href="/{n}">{n}</a>' for n in wheels).encode()
        self.files |= list_npm_files(f"http://{self.addr}", (
            make_npm_package({"name": "pad", "version": v, "bin": {"pad": "cli.js"}})
            for v in ("1.0.0", "2.0.0")))
        threading.Thread(target=self.serve_forever, daemon=True).start()


def pack_paths(paths):
    """A layer of this machine's files and trees. Times stay, so that Python's bytecode counts."""
    def keep_needed(x):
        name = x.name.rpartition("/")[2]
        return None if name in ("test", "docs", "man") or name.startswith("config-3") else x
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w", dereference=True, format=tarfile.GNU_FORMAT) as tar:
        for name, path in paths.items():
            tar.add(path, str(name).lstrip("/"), filter=keep_needed)
    return out.getvalue()


def pack_python():
    trees = run(PYTHON, "-I", "-c", "import os, pip; print(os.path.dirname(os.__file__), "
                                    "*pip.__path__)").split()
    needed = [PYTHON, *trees, *libraries(PYTHON, *pathlib.Path(trees[0]).glob("lib-dynload/*.so"))]
    return pack_paths({p: p for p in needed})


def push_python(node, name, with_uv=False):
    uv = [pack_paths({"/usr/local/bin/uv": UV, **{
        f"/usr/local/lib/{pathlib.Path(p).name}": p for p in libraries(UV)}})] if with_uv else []
    lab_image.push(node, name, [lab_image.base_layer(), pack_python(), *uv],
                   {"User": "nobody", "Env": ["PATH=/usr/local/bin:/usr/bin:/bin"]})


def pack_node():
    """Layers with node, npm and npx."""
    program, tree = find_node(), need("npm").parents[1]
    scripts = (lab_image.entry("file", f"bin/{name}",
                               f'#!/bin/sh\nexec node {need(name)} "$@"'.encode(), 0o755)
               for name in ("npm", "npx"))
    env = lab_image.entry("file", "usr/bin/env", b'#!/bin/sh\nexec /bin/env "$@"', 0o755)
    return [lab_image.base_layer(), lab_image.layer(*scripts, env),
            pack_paths({"/bin/node": program, tree: tree, **libraries(program)})]


def push_node(node, name):
    lab_image.push(node, name, pack_node())
