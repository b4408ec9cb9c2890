"""Prints the dependencies of pyproject.toml as a requirements.txt, inside an install's sandbox.

pip does not read where uv, Poetry and PDM take a package from, and would install whatever has that
name in its own index. So this program fails if a dependency has such a source, or if the project
has an index that pip was not given.

cli_install.c embeds this text, which counts for an install's hash: after an edit, each job installs
again. It runs on the base image's Python, from 3.6 on.
"""
import importlib
import os
import re
import subprocess
import sys
from typing import Any, Dict, Iterable, Iterator, List, NamedTuple

Table = Dict[str, Any]
MAKE_PATHS_RELATIVE = ' && sed -i "s|.*file://$(pwd -P)|.|" requirements.txt'
UV_EXPORT = "uv export --no-hashes --no-dev --no-emit-project --no-editable -o requirements.txt"
POETRY_EXPORT = "poetry export --without-hashes -o requirements.txt" + MAKE_PATHS_RELATIVE
PDM_EXPORT = "pdm export --prod --no-hashes -o requirements.txt" + MAKE_PATHS_RELATIVE


class Source(NamedTuple):
    package: str
    fields: Table
    export: str  # the command that writes this source into a requirements.txt


def load_toml(path: str) -> Table:
    if not os.path.exists(path):
        return {}
    toml = importlib.import_module("tomllib" if sys.version_info >= (3, 11)
                                   else "pip._vendor.tomli")
    with open(path, encoding="utf-8") as f:
        return dict(toml.loads(f.read()))


def normalize_name(requirement: str) -> str:
    return re.sub(r"[-_.]+", "-", re.split(r"[^\w.-]", requirement.strip())[0]).lower()


def shorten_url(url: str) -> str:
    """Drops the scheme, the login and the usual end of an index's address."""
    return re.sub(r"^\w+://([^/]*@)?|(/\+?simple)?/*$", "", url)


def make_list(value: Any) -> List[Any]:
    if isinstance(value, list):
        return value
    return [value] if value else []


def find_url_sources(requirements: Iterable[str]) -> Table:
    return {line: {"url": line} for line in requirements if "://" in line}


def list_sources(uv: Table, poetry: Table, pdm: Table) -> Iterator[Source]:
    """Leaves out the sources that hold only for an extra or a group."""
    uv_overrides = uv.get("override-dependencies", []) + uv.get("constraint-dependencies", [])
    pdm_overrides = map(" ".join, pdm.get("resolution", {}).get("overrides", {}).items())
    for export, table in ((UV_EXPORT, {} if uv.get("no-sources") else uv.get("sources", {})),
                          (UV_EXPORT, find_url_sources(uv_overrides)),
                          (POETRY_EXPORT, poetry.get("dependencies", {})),
                          (PDM_EXPORT, find_url_sources(pdm_overrides))):
        for name, value in table.items():
            for fields in make_list(value):
                if isinstance(fields, dict) and not fields.keys() & {"extra", "group"}:
                    yield Source(normalize_name(name), fields, export)


def list_index_urls(uv: Table, poetry: Table, pdm: Table, sources: List[Source]) -> Iterator[str]:
    """An explicit index counts only if one of the sources names it."""
    named = {s.fields[key] for s in sources for key in ("index", "source") if key in s.fields}
    local = load_toml("pdm.toml").get("pypi", {})
    for index in (*uv.get("index", []), *poetry.get("source", []), *pdm.get("source", []),
                  local, *local.values()):
        if isinstance(index, dict) and index.get("url"):
            is_explicit = index.get("explicit") or index.get("priority") == "explicit"
            if not is_explicit or index.get("name") in named:
                yield index["url"]
    for table in uv, uv.get("pip", {}):
        for key in "index-url", "extra-index-url", "find-links":
            yield from make_list(table.get(key))


def find_errors(requirements: List[str], tools: Table) -> Iterator[str]:
    names = {normalize_name(line) for line in requirements if "@" not in line}
    uv, poetry, pdm = (tools.get(name, {}) for name in ("uv", "poetry", "pdm"))
    uv.update(load_toml("uv.toml"))
    sources = [s for s in list_sources(uv, poetry, pdm) if s.package in names]
    direct = [s for s in sources
              if any(map(s.fields.get, ("path", "file", "git", "url", "workspace")))]
    indexes = {shorten_url(os.path.expandvars(url))
               for url in list_index_urls(uv, poetry, pdm, sources)} - {"pypi.org"}
    if direct:
        yield (f"pip ignores the source of {direct[0].package} in pyproject.toml, and would take "
               f"that name from an index. Run this, and apply again:\n    {direct[0].export}")
    if not names or not indexes:
        return
    config = subprocess.check_output([sys.executable, "-m", "pip", "config", "list"]).decode()
    if re.search(r"(?i)no-index='(1|t|y|on)", config):
        return
    for index in sorted(indexes.difference(map(shorten_url, re.split(r"[\s']|\\n", config)))):
        yield (f"pip ignores the index {index} of this project, and would take its packages from "
               "another index. Give its address to pip in code.install, as a secret or in env: "
               "PIP_INDEX_URL, PIP_EXTRA_INDEX_URL for a further index, or PIP_FIND_LINKS for a "
               "flat list")


def main() -> None:
    top = load_toml("pyproject.toml")
    project = top.get("project", {})
    if "dependencies" not in project and not os.path.exists("requirements.txt"):
        sys.exit("pyproject.toml has no project.dependencies: write a requirements.txt")
    requirements = project.get("dependencies", [])
    errors = list(find_errors(requirements, top.get("tool", {})))
    if errors:
        sys.exit("\n".join(errors))
    print(*requirements, sep="\n")


main()
