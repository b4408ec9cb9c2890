"""Builds the wheel and the source archive of agentjobs (PEP 517). The same sources give the same
wheel. As a program: build_backend.py OUT_DIR"""
import base64
import hashlib
import pathlib
import re
import sys
import tarfile
import tempfile
import zipfile

HERE = pathlib.Path(__file__).resolve().parent
VERSION = re.findall(r'__version__ = "(.*)"', (HERE / "agentjobs/__init__.py").read_text())[0]
NAME = f"agentjobs-{VERSION}"
METADATA = f"""Metadata-Version: 2.2
Name: agentjobs
Version: {VERSION}
Summary: Client, worker and concurrent.futures.Executor for the container jobs of agent
License: Apache-2.0
Classifier: Typing :: Typed
Requires-Python: >=3.10
"""
WHEEL = "Wheel-Version: 1.0\nGenerator: agentjobs\nRoot-Is-Purelib: true\nTag: py3-none-any\n"


def list_sources() -> list[str]:
    return sorted(f"agentjobs/{path.name}" for path in (HERE / "agentjobs").iterdir()
                  if path.suffix in (".py", ".typed"))


def find_licence() -> list[pathlib.Path]:
    """A source archive has it beside this file, and a checkout at its top."""
    return [path for path in (HERE / "LICENSE", HERE / "../../LICENSE") if path.exists()][:1]


def format_record(name: str, content: bytes) -> str:
    digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=")
    return f"{name},sha256={digest.decode()},{len(content)}\n"


def build_wheel(wheel_directory: str, config_settings: object = None,
                metadata_directory: object = None) -> str:
    info, wheel = f"{NAME}.dist-info", f"{NAME}-py3-none-any.whl"
    files = {name: (HERE / name).read_bytes() for name in list_sources()}
    files |= {f"{info}/LICENSE": path.read_bytes() for path in find_licence()}
    files |= {f"{info}/METADATA": METADATA.encode(), f"{info}/WHEEL": WHEEL.encode()}
    records = "".join(format_record(*file) for file in files.items())
    files[f"{info}/RECORD"] = f"{records}{info}/RECORD,,\n".encode()
    with zipfile.ZipFile(pathlib.Path(wheel_directory, wheel), "w") as archive:
        for name, content in files.items():
            entry = zipfile.ZipInfo(name)
            entry.external_attr = 0o100644 << 16
            archive.writestr(entry, content, zipfile.ZIP_DEFLATED)
    return wheel


def build_sdist(sdist_directory: str, config_settings: object = None) -> str:
    with tarfile.open(pathlib.Path(sdist_directory, f"{NAME}.tar.gz"), "w:gz") as archive, \
            tempfile.TemporaryDirectory() as scratch:
        info = pathlib.Path(scratch, "PKG-INFO")
        info.write_text(METADATA)
        for name in ("pyproject.toml", "build_backend.py", *list_sources()):
            archive.add(HERE / name, f"{NAME}/{name}")
        for path in (info, *find_licence()):
            archive.add(path, f"{NAME}/{path.name}")
    return f"{NAME}.tar.gz"


if __name__ == "__main__":
    print(build_wheel(sys.argv[1]))
