"""What an Executor tells its workers about the code that this program has loaded."""
import contextlib
import csv
import functools
import glob
import json
import logging
import os
import sys
import time
import urllib.parse

from . import _sources

RESCAN_S = 1.0  # how soon the edit of a file is noticed; an import is noticed at once
TICK_S = 0.01  # the precision of a process's start time

log = logging.getLogger("agentjobs")


@functools.lru_cache(maxsize=1024)
def warn_once(text: str, occasion: object = None) -> None:
    log.warning("%s", text)


@functools.cache
def find_start_time() -> float:
    """Without /proc, the import of `logging` stands for the start of the process. Notebooks import
    it before any code of the user."""
    with contextlib.suppress(OSError), open("/proc/self/stat", "rb") as file:
        since_boot = int(file.read().rpartition(b")")[2].split()[19]) / os.sysconf("SC_CLK_TCK")
        return time.time() - time.clock_gettime(time.CLOCK_BOOTTIME) + since_boot + TICK_S
    return time.time() - logging.makeLogRecord({}).relativeCreated / 1000


@functools.lru_cache(maxsize=64)
def list_own_files(site: str) -> frozenset[str]:
    """Returns the files that were installed into `site` from a folder of this machine, as by `pip
    install .` (PEP 610). Their version number need not change with an edit."""
    files: set[str] = set()
    for path in glob.glob(os.path.join(glob.escape(site), "*.dist-info", "direct_url.json")):
        with contextlib.suppress(OSError, ValueError, KeyError), open(path, "rb") as file:
            origin = json.load(file)
            folder = urllib.parse.unquote(urllib.parse.urlsplit(origin["url"]).path)
            if "dir_info" in origin and os.path.isdir(folder[os.name == "nt":]):
                with open(os.path.join(os.path.dirname(path), "RECORD"), encoding="utf-8") as rows:
                    files.update(os.path.normpath(os.path.join(site, row[0]))
                                 for row in csv.reader(rows) if row)
    return frozenset(files)


def is_own_file(path: str) -> bool:
    for name in _sources.SITE_NAMES:
        if name in path:
            return path in list_own_files(path.rpartition(name)[0] + name)
    return not _sources.is_installed(path)


def warn_of_edit(path: str, source: _sources.Source) -> None:
    """After an edit, the checksum may not describe the loaded code: the file was read too late, or
    a notebook has patched the module without a reload."""
    checksum, written, known_since = source
    current = None
    with contextlib.suppress(OSError):
        if os.stat(path).st_mtime != written:
            current = _sources.read_source(path, 0)
    if find_start_time() < written <= known_since or (current and current[0] != checksum):
        warn_once(f"{path} may have changed since it was imported, so workers may run other code "
                  "than you expect: call importlib.reload() on its module, or restart", source)


def scan_modules(sent_whole: frozenset[str]) -> bytes:
    modules, libraries = {}, {}
    for path, spec in _sources.list_modules():
        if sent_whole and any(f"{spec.name}.".startswith(f"{name}.") for name in sent_whole):
            continue
        if is_own_file(path):
            if source := _sources.find_source(spec):
                warn_of_edit(path, source)
                modules[spec.name] = source[0]
        elif "." not in spec.name and spec.name not in sys.stdlib_module_names:
            if isinstance(version := _sources.get_namespace(spec.name).get("__version__"), str):
                libraries[spec.name] = version
    members = json.dumps({"modules": modules, "libraries": libraries}, separators=(",", ":"))
    return b"," + members[1:-1].encode()


class Manifest:
    def __init__(self) -> None:
        self._latest: tuple[object, bytes] = None, b""

    def encode_members(self) -> bytes:
        """Returns the members "modules" and "libraries" of a payload, each after a comma."""
        registry = _sources.get_namespace("cloudpickle.cloudpickle")
        sent_whole = frozenset(registry.get("list_registry_pickle_by_value", set)())
        key = _sources.finder.imports, len(sys.modules), sent_whole, time.monotonic() // RESCAN_S
        if (latest := self._latest)[0] != key:
            latest = self._latest = key, scan_modules(sent_whole)
        return latest[1]
