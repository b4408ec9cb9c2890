"""Installs the packages of tests/package.json below the build directory. None of their scripts
runs."""
import fcntl
import hashlib
import pathlib
import shutil
import subprocess
import tempfile

from debian_image import Unavailable

TOP = pathlib.Path(__file__).resolve().parents[2]
LIST = TOP / "tests" / "package.json"


def install(into):
    shutil.copy(LIST, into)
    try:
        subprocess.run(["npm", "install", "--ignore-scripts", "--no-audit", "--no-fund",
                        "--no-package-lock", "--fetch-retries=1", "--fetch-timeout=20000"],
                       cwd=into, check=True, capture_output=True, text=True, timeout=240)
    except (OSError, subprocess.SubprocessError) as e:
        why = str(getattr(e, "stderr", None) or e)
        raise Unavailable(f"npm install failed: {why[:300]}") from None


def node_modules():
    """The folder with the packages. Another list gives another folder, and a caller waits for
    whoever installs the same one beside it."""
    if not shutil.which("node"):
        raise Unavailable("node is not installed (packaging/deps test)")
    top = TOP / "build" / "npm"
    top.mkdir(parents=True, exist_ok=True)
    done = top / hashlib.sha256(LIST.read_bytes()).hexdigest()[:12]
    with open(top / "lock", "w", encoding="utf-8") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not done.exists():
            with tempfile.TemporaryDirectory(dir=top) as scratch:
                part = pathlib.Path(scratch) / "new"
                part.mkdir()
                install(part)
                part.rename(done)
    return done / "node_modules"
