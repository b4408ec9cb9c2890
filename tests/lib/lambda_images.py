"""Images of workers. Each holds busybox, a program of this machine, what ldd names for it, and our
handlers from tests/system/workers.

    cpp     AWS's C++ client                   python  a programmable worker that speaks by hand
    node    AWS's Node.js client               loop    the ten lines of Python
    shell   a loop around curl                 http    a web server on $PORT
    boto3   makes a client of SQS at its top   adapter a web server behind the Lambda Web Adapter
    extended  `python` with a programmable extension

AWS's clients come out of its npm package. They are built once, into lambda-clients/ of the build
directory. Where something cannot be had, Unavailable says why."""
import fcntl
import functools
import hashlib
import json
import os
import pathlib
import re
import shutil
import subprocess
import tempfile

import lab_image
from debian_image import Unavailable
from npm_packages import find_node

TOP = pathlib.Path(__file__).resolve().parents[2]
HANDLERS = TOP / "tests" / "system" / "workers"
PYTHON = "/usr/bin/python3"
PACKAGES = {
    "aws-lambda-ric@4.0.2": "28e042f42f6da655e72eef9190e4ab566141d2eccc5408429642a730b10b4646",
    "node-addon-api@8.9.2": "4cd65698541b19a33f798f1dc25c02c6ed1c9d7749b8824b1a1ccecdd197c8ea"}
CXX = ["g++", "-std=c++23", "-O1", "-DNDEBUG", "-w", "-fPIC"]


# ---- the cache ----

def need(program):
    path = shutil.which(program)
    if path is None:
        raise Unavailable(f"{program} is not installed")
    return pathlib.Path(path).resolve()


def cached(build, name, recipe, make):
    """The directory that make(directory) has filled. Another recipe gives another directory, and
    whoever makes the same one beside us is waited for."""
    top = pathlib.Path(build).resolve() / "lambda-clients"
    top.mkdir(parents=True, exist_ok=True)
    done = top / f"{name}-{hashlib.sha256(repr(recipe).encode()).hexdigest()[:12]}"
    with open(top / f"{name}.lock", "w", encoding="utf-8") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not done.exists():
            with tempfile.TemporaryDirectory(dir=top) as scratch:
                part = pathlib.Path(scratch) / name
                part.mkdir()
                make(part)
                part.rename(done)
    return done


def run(*command, cwd=None):
    p = subprocess.run(command, cwd=cwd, capture_output=True, text=True)
    assert p.returncode == 0, f"{command}: {p.stderr[-4000:]}"
    return p.stdout


def download(into):
    """npm only fetches the packages: none of their scripts runs."""
    try:
        p = subprocess.run([need("npm"), "pack", "--ignore-scripts", "--fetch-retries=0",
                            *PACKAGES], cwd=into, capture_output=True, text=True, timeout=120)
    except subprocess.TimeoutExpired:
        raise Unavailable("npm's registry does not answer") from None
    if p.returncode != 0:
        raise Unavailable("npm pack failed: " + " / ".join(p.stderr.splitlines()[:3]))
    for package, digest in PACKAGES.items():
        archive = into / (package.replace("@", "-") + ".tgz")
        assert hashlib.sha256(archive.read_bytes()).hexdigest() == digest, f"{package} differs"
        unpack(archive, into / package.split("@")[0])
    unpack(into / "aws-lambda-ric/deps/aws-lambda-cpp.tar.xz", into / "cpp")


def unpack(archive, into):
    into.mkdir()
    run("tar", "-xf", archive, "--strip-components=1", "--no-same-owner", "-C", into)
    archive.unlink()


def library(build):
    """The sources of both clients, and the objects that they share."""
    def make(into):
        need("g++")  # called by its name: its path may be a link to ccache
        if subprocess.run(["g++", "-E", "-x", "c", "-"], input=b"#include <curl/curl.h>",
                          capture_output=True).returncode != 0:
            raise Unavailable("curl's headers are not installed (packaging/deps test)")
        download(into)
        template = (into / "cpp/src/version.cpp.in").read_text()
        (into / "version.cpp").write_text(re.sub("@PROJECT_VERSION[A-Z_]*@", "0", template))
        run(*CXX, "-Icpp/include", "-c", "version.cpp", "cpp/src/runtime.cpp",
            "cpp/src/logging.cpp", cwd=into)
    return cached(build, "library", (PACKAGES, CXX), make)


def link(sources, *words):
    run(*CXX, f"-I{sources}/cpp/include", *words, *sorted(sources.glob("*.o")), "-lcurl")


def cpp_handler(build, source=HANDLERS / "handler.cpp"):
    sources = library(build)
    return cached(build, "cpp", (sources.name, source.read_text()),
                  lambda into: link(sources, source, "-o", into / "handler")) / "handler"


def node_addon(build):
    headers = find_node().parents[1] / "include" / "node"
    if not (headers / "node_api.h").exists():
        raise Unavailable(f"the headers of Node.js are not in {headers}")
    sources = library(build)
    return cached(build, "node", (sources.name, run("node", "--version")), lambda into: link(
        sources, "-shared", "-DNAPI_CPP_EXCEPTIONS", f"-I{headers}", f"-I{sources}/node-addon-api",
        sources / "aws-lambda-ric/src/native/rapid-client.cc", "-o", into / "addon")) / "addon"


# ---- layers ----

def libraries(*programs):
    """{path: path} of what these load. Outside its default folders the loader finds a library
    through its cache, such as the libstdc++ of a GCC that is not Debian's."""
    lines = [line for p in programs for line in run("ldd", p).splitlines()]
    paths = [word for line in lines for word in line.split() if word.startswith("/")]
    if not all(path.startswith(("/lib", "/usr/lib")) for path in paths):
        paths.append("/etc/ld.so.cache")
    return {path: path for path in paths}


def layer_of(files):
    """files: {path in the image: path on this machine}"""
    names = {str(name).lstrip("/"): pathlib.Path(source) for name, source in files.items()}
    folders = sorted({str(d) for name in names for d in pathlib.Path(name).parents} - {"."})
    return lab_image.layer(
        *(lab_image.entry("dir", d) for d in folders),
        *(lab_image.entry("file", name, source.read_bytes(), 0o755)
          for name, source in sorted(names.items())))


def task(*names):
    return layer_of({f"/var/task/{name}": HANDLERS / name for name in names})


def modules_layer(script, *more_files):
    """Python with the modules that the script loads, compiled where this machine has them so."""
    modules = json.loads(run(PYTHON, "-I", "-S", "-c", "import json, sys\n" + script + """
print(json.dumps([(m.__file__, getattr(m, "__cached__", None)) for m in list(sys.modules.values())
                  if getattr(m, "__file__", None)]))"""))
    files = {PYTHON: PYTHON, **libraries(PYTHON, *(f for f, _ in modules if f.endswith(".so")))}
    for source, compiled in modules:
        if compiled and os.path.exists(compiled):
            files[source + "c"] = compiled
        else:
            files[source] = source
    return layer_of(files | {f: f for f in more_files})


@functools.cache
def python_layer():
    """What our workers import. They do without TLS."""
    return modules_layer("""
sys.modules["ssl"] = None
import encodings.idna, encodings.latin_1, http.client, http.server, signal, site, threading
import traceback""")


def boto3_layer():
    """A client that is given keys looks for no others, and making one sends nothing."""
    data = pathlib.Path("/usr/lib/python3/dist-packages/botocore/data")
    if not data.exists():
        raise Unavailable("boto3 is not installed (Debian: python3-boto3)")
    return modules_layer(f"""
sys.path.append("{data.parents[1]}")
sys.modules["awscrt"] = sys.modules["OpenSSL"] = None  # optional; they load more than ldd names
import boto3, encodings.idna, encodings.latin_1, signal, site
boto3.client("sqs", "us-east-1", aws_access_key_id="none", aws_secret_access_key="none")""",
                         *data.glob("*.json"), *data.glob("sqs/*/*"))


def node_layer(build):
    node, addon, client = find_node(), node_addon(build), library(build) / "aws-lambda-ric"
    return layer_of({"/bin/node": node, **libraries(node, addon),
                     "/var/runtime/index.mjs": client / "index.mjs",
                     "/var/runtime/rapid-client.node": addon})


def program_layer(name, program):
    return layer_of({name: program, **libraries(program)})


# ---- images ----

@functools.cache
def image(kind, build):
    """It returns the image's layers and its config."""
    config = {"Env": ["PATH=/bin:/usr/bin"], "WorkingDir": "/var/task"}
    if kind == "cpp":
        layers = [program_layer("/var/task/handler", cpp_handler(build))]
        config["Cmd"] = ["/var/task/handler"]
    elif kind == "node":
        layers = [node_layer(build), task("entry.sh", "handler.js")]
        config.update(Entrypoint=["/var/task/entry.sh"], Cmd=["handler.handler"])
    elif kind == "shell":
        layers = [program_layer("/bin/curl", need("curl")), task("loop.sh")]
        config["Cmd"] = ["/var/task/loop.sh"]
    elif kind == "boto3":
        layers = [boto3_layer(), task("sqs.py")]
        config["Cmd"] = ["python3", "sqs.py"]
    elif kind == "extended":
        layers = [python_layer(), task("orders.py", "handler.py"),
                  layer_of({"/opt/extensions/watcher": HANDLERS / "extension.py"})]
        config["Cmd"] = ["python3", "handler.py"]
    elif kind == "adapter":
        layers = [python_layer(), task("orders.py", "server.py"),
                  layer_of({"/opt/extensions/lambda-adapter": HANDLERS / "adapter.py"})]
        config["Cmd"] = ["python3", "server.py"]
        config["Env"] += ["PORT=8000", "AWS_DEFAULT_REGION=ap-south-1"]
    else:
        script = {"python": "handler.py", "loop": "loop.py", "http": "server.py"}[kind]
        layers = [python_layer(), task("orders.py", script)]
        config["Cmd"] = ["python3", script]
    return [lab_image.base_layer(), *layers], config


def push(node, kind, build):
    """It returns the image's name. Layers travel as they are: to compress them takes longer."""
    layers, config = image(kind, build)
    name = f"workers/{kind}:1"
    lab_image.push(node, name, layers, config, blobs=layers)
    return name
