"""Carries out `install: pip` and `install: uv`, inside the install's sandbox.

    install_python.py pip|uv lists|all

The second word says whether the sandbox has only the project's lists of packages, or all its files.
Without its files the project cannot be built. So it is linked: Python learns where the sources will
be, and an edit of them needs no install.

pip does not read where uv, Poetry and PDM take a package from, and would install whatever has that
name in its own index. So `pip` fails if a dependency has such a source, or if the project has an
index that pip was not given. The versions in a lock beside requirements.txt are pip's constraints.

cli_install.c embeds this text, which counts for an install's hash: after an edit, each job installs
again. It runs on the base image's Python, from 3.6 on.
"""
import glob
import importlib.util
import json
import os
import re
import shutil
import site
import subprocess
import sys
import sysconfig
from typing import Any, Dict, Iterable, Iterator, List, NamedTuple, Set, Tuple

Table = Dict[str, Any]
PIP = [sys.executable, "-m", "pip"]
COMPILING_BACKENDS = ("maturin", "mesonpy", "scikit_build_core")
SCRIPT = """#!{python}
import sys
import {module}
sys.exit({module}.{function}())
"""
MAKE_PATHS_RELATIVE = ' && sed -i "s|.*file://$(pwd -P)|.|" requirements.txt'
UV_EXPORT = "uv export --no-hashes --no-dev --no-emit-project --no-editable -o requirements.txt"
POETRY_EXPORT = "poetry export --without-hashes -o requirements.txt" + MAKE_PATHS_RELATIVE
PDM_EXPORT = "pdm export --prod --no-hashes -o requirements.txt" + MAKE_PATHS_RELATIVE
TEXT_LOCKS = ("requirements.lock", "requirements-lock.txt", "requirements_lock.txt",
              "requirements.lock.txt", "requirements.txt.lock")
# The version of a package that is locked to git, a URL or a path. No index has it.
OTHER_SOURCE = "0+locked.to.another.source"
SOURCE_KEYS = ("source.git", "source.url", "source.path", "source.directory", "source.editable",
               "git", "url", "path", "file", "vcs.url", "archive.url", "archive.path",
               "directory.path")
LOCK_EXPORTS = {
    "uv.lock": UV_EXPORT, "poetry.lock": POETRY_EXPORT, "pdm.lock": PDM_EXPORT,
    "Pipfile.lock": "pipenv requirements > requirements.txt",
    **{lock: f"grep -v '^-e file:.$' {lock} > requirements.txt" for lock in TEXT_LOCKS},
    "pylock.toml": "(by the tool that wrote the lock)"}
TOML_MODULES = ("tomllib", "pip._vendor.tomli", "pip._vendor.toml", "pip._vendor.pytoml")


class Source(NamedTuple):
    package: str
    fields: Table
    export: str  # the command that writes this source into a requirements.txt


def load_toml(path: str) -> Table:
    if not os.path.exists(path):
        return {}
    toml = importlib.import_module(next(filter(importlib.util.find_spec, TOML_MODULES), "tomllib"))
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


def get_member(table: Any, path: str) -> Any:
    """Returns the value at a dotted path, or an empty table."""
    for key in path.split("."):
        table = table.get(key, {}) if isinstance(table, dict) else {}
    return table


def run_program(*words: str) -> None:
    code = subprocess.call(words)
    if code != 0:
        sys.exit(code)


# ---- the project's own code ----

def list_source_roots(top: Table) -> Iterator[str]:
    """Yields the directories that may hold the project's packages. Python skips those that do not
    exist."""
    tool = top.get("tool", {})
    yield from make_list(get_member(tool, "setuptools.package-dir").get(""))
    for key in ("setuptools.packages.find.where", "uv.build-backend.module-root",
                "pdm.build.package-dir", "maturin.python-source"):
        yield from make_list(get_member(tool, key))
    yield from map(os.path.dirname, get_member(tool, "hatch.build.targets.wheel.packages"))
    yield from (package.get("from", ".") for package in get_member(tool, "poetry.packages"))
    yield from ("src", ".")


def write_new_file(path: str, text: str, mode: int = 0o644) -> None:
    if not os.path.lexists(path):
        os.makedirs(os.path.dirname(path), exist_ok=True)
        with open(path, "w", encoding="utf-8") as f:
            f.write(text)
        os.chmod(path, mode)


def link_project(directory: str, top: Table) -> None:
    """Makes the project's modules, version and commands available, unless it is installed."""
    project = top.get("project") or get_member(top, "tool.poetry")
    name = normalize_name(project.get("name", "")).replace("-", "_")
    library, programs = sysconfig.get_path("purelib"), sysconfig.get_path("scripts")
    if os.getuid() != 0 and not os.access(library, os.W_OK):
        library, programs = site.getusersitepackages(), site.getuserbase() + "/bin"
    if name and any(os.path.basename(path).lower().startswith(name + "-")
                    for path in glob.glob(library + "/*.dist-info")):
        return
    write_new_file(f"{library}/agent-project-{name}.pth", "".join(
        os.path.abspath(os.path.join(directory, root)) + "\n" for root in list_source_roots(top)))
    if not name:
        return
    version = project.get("version", "0+unknown")
    scripts = {key: value for key, value in project.get("scripts", {}).items()
               if isinstance(value, str) and ":" in value}
    groups = {**project.get("entry-points", {}), "console_scripts": scripts}
    info = f"{library}/{name}-{version.replace('-', '_')}.dist-info"
    write_new_file(info + "/METADATA",
                   f"Metadata-Version: 2.1\nName: {project['name']}\nVersion: {version}\n")
    write_new_file(info + "/entry_points.txt", "".join(
        f"[{group}]\n" + "".join(f"{key} = {value}\n" for key, value in points.items())
        for group, points in groups.items()))
    write_new_file(info + "/RECORD", "")
    for command, target in scripts.items():
        module, function = map(str.strip, target.split("[")[0].split(":"))
        write_new_file(f"{programs}/{command}", SCRIPT.format(
            python=sys.executable, module=module, function=function), 0o755)
    if get_member(top, "build-system").get("build-backend", "").startswith(COMPILING_BACKENDS) or \
            get_member(top, "tool.setuptools.ext-modules"):
        sys.exit(f"the compiled modules of {name} would not be built. To build them, add the line "
                 '"." to requirements.txt, or write\n    "install": {"use": "uv", "files": ["."]}\n'
                 "If the job does not need them, set code.install.command")


# ---- pip ----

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


def read_pip_config() -> str:
    return subprocess.check_output([*PIP, "config", "list"]).decode()


def find_errors(requirements: List[str], tools: Table, list_text: str = "") -> Iterator[str]:
    """list_text is that of a requirements.txt. The user has written it for pip, so it may take any
    package from an index that replaces the public one."""
    names = {normalize_name(line) for line in requirements if "@" not in line.split(";")[0]}
    uv, poetry, pdm = (tools.get(name, {}) for name in ("uv", "poetry", "pdm"))
    uv.update(load_toml("uv.toml"))
    sources = [s for s in list_sources(uv, poetry, pdm) if s.package in names]
    direct = [s for s in sources
              if any(map(s.fields.get, ("path", "file", "git", "url", "workspace")))]
    indexes = {shorten_url(os.path.expandvars(url))
               for url in list_index_urls(uv, poetry, pdm, sources)} - {"pypi.org"}
    if not direct and not (names and indexes):
        return
    options = os.path.expandvars(list_text) + "\n" + read_pip_config()
    has_no_index = re.search(r"(?im)^--no-index|no-index='(1|t|y|on)", options)
    main_urls = re.findall(r"(?m)(?:^-i|^--index-url|\.index-url)[ =']*([^\s']+)", options)
    if list_text and (has_no_index or set(map(shorten_url, main_urls)) - {"pypi.org"}):
        return
    if direct and list_text:
        yield (f"requirements.txt takes {direct[0].package} from the public index, but "
               "pyproject.toml gives it another source. If an index has the right package, set "
               "PIP_INDEX_URL in code.install.env. Otherwise run this, and apply again:\n"
               f"    {direct[0].export}")
    elif direct:
        other = 'Write "install": "uv", or run' if direct[0].export == UV_EXPORT else "Run"
        yield (f"pip ignores the source of {direct[0].package} in pyproject.toml, and would take "
               f"that name from an index. {other} this, and apply again:\n    {direct[0].export}")
    if has_no_index:
        return
    given = re.split(r"[\s'\"]|\\n|(?<=url)=|(?<=links)=", options)
    for index in sorted(indexes.difference(map(shorten_url, given))):
        yield (f"pip ignores the index {index} of this project, and would take its packages from "
               "another index. Give its address to pip in code.install, as a secret or in env: "
               "PIP_INDEX_URL, PIP_EXTRA_INDEX_URL for a further index, or PIP_FIND_LINKS for a "
               "flat list")


def read_requirements(path: str, seen: List[str]) -> List[str]:
    """Returns the lines of a list and of those that it includes, without comments."""
    if os.path.realpath(path) in seen or not os.path.isfile(path):
        return []  # pip names the mistake
    seen.append(os.path.realpath(path))
    with open(path, "rb") as f:
        data = f.read()
    is_utf16 = data[:2] in (b"\xff\xfe", b"\xfe\xff")
    text = data.decode("utf-16" if is_utf16 else "utf-8-sig", "replace")
    lines = [line.strip() for line in re.sub(r"(?m)(^|\s)#.*", "", text).splitlines()]
    for included in re.findall(r"(?m)^(?:-r|--requirement)[ =]*(.+)", "\n".join(lines)):
        lines += read_requirements(os.path.join(os.path.dirname(path), included.strip("'\"")), seen)
    return lines


def check_requirements(top: Table, lines: List[str]) -> List[str]:
    text = "\n".join(lines)
    names = [line for line in lines if re.match(r"\w[\w.-]*\s*($|[\[<>=!~;(\\])", line)]
    if re.search(r"(?m)^(-e|--editable)?[ =]*\.", text) and \
            not re.search(r"(?m)/\S|\.whl|^-+[rcfn]", text):  # the project, and no other path
        names += get_member(top, "project.dependencies")
        text = ""
    return list(find_errors(names, top.get("tool", {}), text))


def write_requirements(top: Table, path: str) -> List[str]:
    project = top.get("project", {})
    if "dependencies" not in project and (not project or "dependencies" in project.get(
            "dynamic", []) or set(get_member(top, "tool.poetry.dependencies")) - {"python"}):
        sys.exit("pyproject.toml has no project.dependencies: write a requirements.txt")
    requirements = project.get("dependencies", [])
    with open(path, "w", encoding="utf-8") as f:
        print(*requirements, sep="\n", file=f)
    return list(find_errors(requirements, top.get("tool", {})))


def read_pin(requirement: str) -> str:
    """Returns the version after "==", or ""."""
    match = re.match(r"[^;=]*===?\s*([^\s;\\]+)", requirement)
    return match[1] if match else ""


def list_locked(lock: str) -> Iterator[Tuple[str, str, str]]:
    """Yields each package's name, its version, and its path or URL unless an index has it."""
    if lock in TEXT_LOCKS:
        for line in read_requirements(lock, []):
            yield line, read_pin(line), line.split(";")[0].partition("@")[2].strip(" \\")
        return
    if lock == "Pipfile.lock":
        with open(lock, encoding="utf-8") as f:
            packages = [{**package, "name": name, "version": read_pin(package.get("version", ""))}
                        for key, group in json.load(f).items() if key != "_meta"
                        for name, package in group.items()]
    else:
        top = load_toml(lock)
        packages = top.get("package", top.get("packages", []))
    for package in packages:
        is_from_index = get_member(package, "source.type") == "legacy"
        source = next(filter(None, (get_member(package, key) for key in SOURCE_KEYS)), "")
        yield package["name"], package.get("version", ""), "" if is_from_index else source


def list_constraints(lock: str, lines: List[str]) -> Iterator[str]:
    """A lock may have a package in several versions, for different platforms. An export chooses
    among them. Without that choice the constraint demands all, so pip cannot take the package."""
    locked: Dict[str, Set[str]] = {}
    text, names = "\n".join(lines), set(map(normalize_name, lines))
    for name, version, source in list_locked(lock):
        place = re.split(r"[?#]|\.git\b", source)[0]
        if place and "://" not in place and os.path.normpath(place) in text:
            continue  # a directory that requirements.txt names may have any version
        if place and place not in text and normalize_name(name) not in names:
            version = OTHER_SOURCE
        if version and name[0].isalnum():
            locked.setdefault(normalize_name(name), set()).add(version)
    for name, versions in locked.items():
        if len(versions) > 1:
            chosen = {read_pin(line) for line in lines if normalize_name(line) == name}
            if chosen and chosen <= versions:
                continue
        yield name + ",".join("==" + version for version in sorted(versions))


def install_locked(path: str, lines: List[str]) -> None:
    locks = [lock for lock in LOCK_EXPORTS if os.path.exists(lock)]
    with open("/tmp/locked.txt", "w", encoding="utf-8") as f:
        for lock in locks:
            try:
                print(*list_constraints(lock, lines), sep="\n", file=f)
            except (AttributeError, ImportError, KeyError, TypeError, ValueError) as e:
                sys.exit(f"cannot read {lock}: {e}")
    code = subprocess.call([*PIP, "install", "-r", path, "-c", f.name])
    if code != 0:
        for lock in locks:
            print(f"pip may take only the versions in {lock}. If requirements.txt conflicts with "
                  f"them, export it again:\n    {LOCK_EXPORTS[lock]}", file=sys.stderr)
        sys.exit(code)


def install_with_pip() -> None:
    has_list = os.path.lexists("requirements.txt")
    path = "requirements.txt" if has_list else "/tmp/requirements.txt"
    try:
        top = load_toml("pyproject.toml")
    except (ImportError, ValueError) as e:
        if not has_list:
            sys.exit(f"cannot read pyproject.toml: {e}")
        top = {}
    lines = read_requirements("requirements.txt", [])
    errors = check_requirements(top, lines) if has_list else write_requirements(top, path)
    if errors:
        sys.exit("\n".join(errors))
    install_locked(path, lines)
    try:
        link_project(".", top)
    except (AttributeError, OSError, TypeError, ValueError) as e:
        sys.exit(f"cannot provide the modules and commands that pyproject.toml describes: {e}")


# ---- uv ----

def find_uv(top: Table) -> str:
    """Returns the base image's uv, or else one that pip fetches for this install alone."""
    program = shutil.which("uv")
    if program is None:
        version = {**get_member(top, "tool.uv"), **load_toml("uv.toml")}.get("required-version", "")
        run_program(*PIP, "install", "--quiet", "--no-cache-dir", "--target", "/tmp/uv",
                    "uv" + re.sub(r"^(?=\d)", "==", version))
    return program or "/tmp/uv/bin/uv"


def pass_indexes_to_uv(lock: Table) -> None:
    """uv ignores pip's variables, and would take a private package's name from the public index.
    A lock names its indexes, and counts as outdated if uv has another."""
    locked = {shorten_url(get_member(p, "source").get("registry", ""))
              for p in lock.get("package", [])}
    for pip_name, uv_names in (("PIP_INDEX_URL", ("UV_DEFAULT_INDEX", "UV_INDEX_URL")),
                               ("PIP_EXTRA_INDEX_URL", ("UV_INDEX", "UV_EXTRA_INDEX_URL"))):
        urls = [url for url in os.environ.get(pip_name, "").split()
                if not lock or shorten_url(url) in locked]
        if urls and not any(name in os.environ for name in uv_names):
            os.environ[uv_names[0]] = " ".join(urls)


def list_members(lock: Table) -> List[str]:
    """Returns the directories of the workspace's projects."""
    names = get_member(lock, "manifest.members")
    sources = [p["source"] for p in lock.get("package", []) if p["name"] in names]
    paths = (s.get("editable") or s.get("virtual") or s["directory"] for s in sources)
    return sorted({".", *paths})


def install_with_uv(has_all_files: bool) -> None:
    lock = load_toml("uv.lock")
    program = find_uv(load_toml("pyproject.toml"))
    pass_indexes_to_uv(lock)
    for name, value in {"UV_CACHE_DIR": "/tmp/uv-cache", "UV_COMPILE_BYTECODE": "1",
                        "UV_PROJECT_ENVIRONMENT": sys.prefix, "UV_PYTHON": sys.executable,
                        "UV_PYTHON_DOWNLOADS": "never", "UV_LINK_MODE": "hardlink"}.items():
        os.environ.setdefault(name, value)
    run_program(program, "sync", "--all-packages", "--no-dev", "--inexact",
                *(["--locked"] if lock and "UV_FROZEN" not in os.environ else []),
                *([] if has_all_files else ["--no-install-workspace"]))
    for directory in list_members(load_toml("uv.lock")):
        link_project(directory, load_toml(directory + "/pyproject.toml"))


if sys.argv[1] == "uv":
    install_with_uv(sys.argv[2] == "all")
else:
    install_with_pip()
