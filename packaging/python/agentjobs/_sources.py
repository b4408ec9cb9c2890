"""Checksums of the loaded modules, by which a worker notices that its caller has other code. A
pickle has only the names of functions and classes.

A file may be edited after its import, so the checksum is taken at the import, and kept on the
module's spec, which a reload replaces. _manifest.py is the caller's side."""
import binascii
import os
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType
from typing import Any

from ._errors import Error

STANDARD_LIBRARY = os.path.dirname(os.__file__) + os.sep
SITE_NAMES = tuple(f"{os.sep}{name}-packages{os.sep}" for name in ("site", "dist"))

# A file's checksum; when it was written; and since when the checksum is known, or 0 if since the
# import. The times are those of time.time(). cloudpickle may send a spec, so this is no class.
Source = tuple[int, float, float]


def is_installed(path: str) -> bool:
    return path.startswith(STANDARD_LIBRARY) or any(name in path for name in SITE_NAMES)


def read_source(path: str, known_since: float) -> Source | None:
    """Line ends do not count, because git changes them on Windows."""
    if not path.endswith(".py"):
        return None
    try:
        with open(path, "rb") as file:
            return (binascii.crc32(file.read().replace(b"\r\n", b"\n")),
                    os.fstat(file.fileno()).st_mtime, known_since)
    except OSError:  # such as a member of an archive
        return None


def find_source(spec: ModuleSpec) -> Source | None:
    if "agentjobs_source" not in vars(spec):
        vars(spec)["agentjobs_source"] = read_source(spec.origin or "", time.time())
    source: Source | None = vars(spec)["agentjobs_source"]
    return source


def get_namespace(name: str) -> Mapping[str, Any]:
    """Returns the attributes of a loaded module. It wakes no module that loads lazily."""
    module = sys.modules.get(name)
    if not issubclass(type(module), ModuleType):
        return {}
    namespace: dict[str, Any] = object.__getattribute__(module, "__dict__")
    return namespace


def list_modules() -> Iterator[tuple[str, ModuleSpec]]:
    """Yields each loaded module's file and spec. It leaves out the script, whose functions are sent
    whole, and this package, whose versions work together."""
    for name in list(sys.modules):
        spec = get_namespace(name).get("__spec__")
        if (isinstance(spec, ModuleSpec) and spec.name == name and spec.has_location and spec.origin
                and name.partition(".")[0] not in ("__main__", "agentjobs")):
            yield spec.origin, spec


class SourceFinder:
    """Stands before Python's finder of files, and takes the checksum of what that finds."""
    imports = 0

    def find_spec(self, name: str, path: Sequence[str] | None,
                  target: ModuleType | None = None) -> ModuleSpec | None:
        self.imports += 1
        spec = PathFinder.find_spec(name, path, target)
        if spec and spec.origin and not is_installed(spec.origin):
            vars(spec)["agentjobs_source"] = read_source(spec.origin, 0)
        return spec


finder = SourceFinder()


def watch_imports() -> None:
    for path, spec in list_modules():
        if not is_installed(path):
            find_source(spec)
    finders: list[Any] = sys.meta_path
    if PathFinder in finders:
        finders.insert(finders.index(PathFinder), finder)


def compare_modules(checksums: Mapping[str, int]) -> list[str]:
    """Raises Error if a module of this worker differs from the caller's. Returns a warning for each
    that cannot be compared. Modules that the worker has not loaded do not matter."""
    warnings = []
    for name, checksum in checksums.items():
        spec = get_namespace(name).get("__spec__")
        if not isinstance(spec, ModuleSpec):
            continue
        if (source := find_source(spec)) is None:
            warnings.append(f"has no source of '{name}', so its code is not compared")
        elif source[0] != checksum:
            raise Error(f"the job has another version of '{name}' than the caller has loaded: run "
                        "'agent apply', or reload the module if the caller's is the older one")
    return warnings


def compare_libraries(versions: Mapping[str, str]) -> list[str]:
    """Returns a warning for each library that this worker has loaded in another version."""
    return [f"has {name} {own}, and the caller has {version}" for name, version in versions.items()
            if isinstance(own := get_namespace(name).get("__version__"), str) and own != version]
