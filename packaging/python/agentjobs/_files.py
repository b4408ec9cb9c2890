"""Reads a node's list of a run's result files."""
import base64
import posixpath
from typing import Any

LINKS_MAX = 8  # a node follows no more links in one path


def decode_name(entry: dict[str, Any], key: str) -> str:
    """Bytes that are not UTF-8 become surrogates, as in os.listdir()."""
    if coded := entry.get(f"{key}_base64"):
        return base64.b64decode(coded).decode(errors="surrogateescape")
    return str(entry[key])


def resolve_links(path: str, targets: dict[str, str]) -> str:
    for _ in range(LINKS_MAX):
        link = path
        while link and link not in targets:
            link = link.rpartition("/")[0]
        if not link:
            break
        target = posixpath.join(posixpath.dirname(link), targets[link])
        path = posixpath.normpath(target + path[len(link):])
    return path


def list_readable_paths(entries: list[dict[str, Any]]) -> list[str]:
    """Returns the paths of the files, and of the links that lead to a file."""
    named = {decode_name(entry, "path"): entry for entry in entries}
    files = {path for path, entry in named.items() if entry["type"] == "file"}
    targets = {path: decode_name(entry, "target") for path, entry in named.items()
               if entry["type"] == "link"}
    return [path for path in named if resolve_links(path, targets) in files]
