"""A private index for pip and npm on loopback, and base images with those two programs."""
import base64
import http.server
import io
import json
import pathlib
import subprocess
import tarfile
import tempfile
import threading
import zipfile

import lab_image
from lambda_images import PYTHON, libraries, need, run

LOGIN = "reader:7f3a9c41d2e8"
TOKEN = "npm-5b1e07c9aa42"


def compile_library(source):
    with tempfile.NamedTemporaryFile() as out:
        subprocess.run(["gcc", "-shared", "-fPIC", "-xc", "-", "-o", out.name],
                       input=source.encode(), check=True)
        return pathlib.Path(out.name).read_bytes()


def make_wheel(name, version, more_source=""):
    """(file name, bytes). The package's compiled function answer() returns the version."""
    info, tag = f"{name}-{version}.dist-info", f"py3-none-linux_{run('uname', '-m').strip()}"
    files = {
        f"{name}/__init__.py": "import ctypes\n"
                               "answer = ctypes.CDLL(__path__[0] + '/lib/a.so').answer\n"
                               "def main(): print(answer())\n" + more_source,
        f"{name}/lib/a.so": compile_library(f"int answer(void) {{ return {version}; }}"),
        f"{info}/METADATA": f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n",
        f"{info}/WHEEL": f"Wheel-Version: 1.0\nRoot-Is-Purelib: false\nTag: {tag}\n",
        f"{info}/entry_points.txt": f"[console_scripts]\n{name} = {name}:main\n"}
    files[f"{info}/RECORD"] = "".join(f"{path},,\n" for path in [*files, f"{info}/RECORD"])
    out = io.BytesIO()
    with zipfile.ZipFile(out, "w") as wheel:
        for path, content in files.items():
            wheel.writestr(path, content)
    return f"{name}-{version}-{tag}.whl", out.getvalue()


def make_npm_package(manifest):
    """The package exports its version, and its command prints that."""
    return lab_image.layer(*(lab_image.entry("file", f"package/{path}", text.encode())
                             for path, text in {
        "package.json": json.dumps(manifest), "index.js": f"exports.v = '{manifest['version']}'",
        "cli.js": "#!/bin/node\nconsole.log(require('.').v)"}.items()))


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.requests.append(self.path)
        allowed = self.headers["Authorization"] in (
            f"Bearer {TOKEN}", "Basic " + base64.b64encode(LOGIN.encode()).decode())
        body = self.server.files.get(self.path, b"") if allowed else b""
        self.send_response(200 if body else 404 if allowed else 401)
        self.send_header("Content-Type",
                         "text/html" if self.path.endswith("/") else "application/octet-stream")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class Index(http.server.ThreadingHTTPServer):
    """Has the wheel `fast` and the npm package `pad`, each in the versions 1 and 2."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.addr, self.requests = f"127.0.0.1:{self.server_port}", []
        wheels = dict(make_wheel("fast", version) for version in (1, 2))
        self.files = {f"/{name}": data for name, data in wheels.items()}
        self.files["/simple/fast/"] = "".join(f'<a href="/{n}">{n}</a>' for n in wheels).encode()
        versions = {v: {"name": "pad", "version": v, "bin": {"pad": "cli.js"},
                        "dist": {"tarball": f"http://{self.addr}/pad-{v}.tgz"}}
                    for v in ("1.0.0", "2.0.0")}
        self.files |= {f"/pad-{v}.tgz": make_npm_package(m) for v, m in versions.items()}
        self.files["/pad"] = json.dumps(
            {"name": "pad", "versions": versions, "dist-tags": {"latest": "2.0.0"}}).encode()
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


def push_python(node, name):
    lab_image.push(node, name, [lab_image.base_layer(), pack_python()],
                   {"User": "nobody", "Env": ["PATH=/usr/local/bin:/usr/bin:/bin"]})


def push_node(node, name):
    program, npm = need("node"), need("npm")
    # Debian's npm keeps its dependencies beside itself.
    tree = npm.parents[2 if npm.is_relative_to("/usr/share/nodejs") else 1]
    script = f'#!/bin/sh\nexec node {npm} "$@"'.encode()
    lab_image.push(node, name, [
        lab_image.base_layer(), lab_image.layer(lab_image.entry("file", "bin/npm", script, 0o755)),
        pack_paths({"/bin/node": program, tree: tree, **libraries(program)})])
