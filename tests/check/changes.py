"""Which files have changed, and which tests belong to them. As a program, it prints the files that
the linters read in make check-more."""
import fnmatch
import glob
import os
import re
import subprocess

# Folder: its unit and system tests, as patterns for NAME in test_NAME.c and test_NAME.py, the most
# telling first. A file of common/ also has the tests that are named after it.
TESTS = {
    "agent": "cli service",
    "agent/api": "api* auth tokens* tenants registry lambda_invoke hangups",
    "agent/base": "base feed api history hangups",
    "agent/cli": "cli* terminal data_cli",
    "agent/cluster": "members peer_msg rows cluster closed_cluster tags",
    "agent/daemon": "service drain conf_d secrets",
    "agent/executor": "executor* spec stock room* learn_rows invoke workers* retries files memory",
    "agent/gossip": "gossip* members serf",
    "agent/hardware": "hardware cdi processors devices rdt",
    "agent/image": "image* registry pull programs hostile_images",
    "agent/iron": "iron*",
    "agent/jobs": "job* run batch document* fields run_options retries reference",
    "agent/lease": "lease* job_core_permit rate* quota* silence_sim",
    "agent/node": "node_sim parts api find history metrics",
    "agent/otlp": "otlp",
    "agent/routing": "routing route_sim model size profile advise cost savings slower learning",
    "agent/runs": "runs* replica* batches* rate quota* again pause hangups ends_stand",
    "agent/sandbox": "sandbox* cgroup egress netlink privileges volumes nat",
    "agent/supply": "images pull tags clean",
    "agent/table": "table*",
    "agent/telemetry": "telemetry metrics unmeasured rdt",
    "agent/triggers": "trigger* deliveries hooks callbacks events chains sensors outbox* pipeline*",
    "agent/ui": "dashboard",
    "common": "api",
    "common/loop": "loop http* tls",
    "common/sys": "sys sqlite cert api",
}
LINT_RULES = {".clang-tidy", ".clang-format", *(f"tests/check/{name}" for name in (
    "model.h", "model_cmocka.h", "cppcheck.cfg", "cppcheck.txt", "unlinted.txt"))}


def git(*args):
    return subprocess.run(["git", *args], check=True, stdout=subprocess.PIPE,
                          text=True).stdout.splitlines()


def changed_files(since):
    """What differs from the commit `since`, deleted files too. Without `since`: what is not
    committed, or else what the last commit changed."""
    new = git("ls-files", "--others", "--exclude-standard")
    files = git("diff", "--name-only", since or "HEAD", "--") + new
    return sorted(files if files or since else git("show", "--name-only", "--format="))


def patterns_of(path):
    folder, name = os.path.split(path)
    stem = re.sub(r"^(uv|sys)_", "", os.path.splitext(name)[0])
    if name.endswith(".md") or name == "agent.conf.example":
        return ["docs", "reference"]
    if folder.startswith("common"):
        return [stem.split("_")[0] + "*", *TESTS.get(folder, "").split()]
    folder = "/".join(folder.split("/")[:2])
    return [stem, *TESTS[folder].split()] if folder in TESTS else []


def importers(path, tests):
    """The tests that include or import this helper of tests."""
    stem = re.escape(os.path.splitext(os.path.basename(path))[0])
    uses = re.compile(rf'^(#include "tests/\w+/{stem}\.h"|(from|import) {stem}\b)', re.M)
    for test in tests:
        with open(test, encoding="utf-8") as f:
            if uses.search(f.read()):
                yield test


def tests_of(files, folder, suffix):
    """The test files in the folder that belong to the changed files: changed tests first."""
    tests = sorted(glob.glob(f"{folder}/**/test_*{suffix}", recursive=True))
    found = [f for f in files if f in tests]
    for path in files:
        if not path.startswith("tests/") or path.endswith(".md"):
            for pattern in patterns_of(path):
                found += fnmatch.filter(tests, f"{folder}/test_{pattern}{suffix}")
        else:
            found += importers(path, tests)
    return list(dict.fromkeys(found))


def list_files_to_lint():
    """The files that differ from the last commit that the linters are known to pass, or all files
    if the linters' rules differ. A linter sees a header only through a source, so each changed
    header brings a source that includes it."""
    with open("tests/check/linted.txt", encoding="utf-8") as f:
        files = [path for path in changed_files(f.read().split()[-1]) if os.path.isfile(path)]
    if set(files) & LINT_RULES:
        return git("ls-files", "--cached", "--others", "--exclude-standard")
    for header in [path for path in files if path.endswith(".h")]:
        users = subprocess.run(["git", "grep", "-lF", f'#include "{header}"', "--", "*.c"],
                               stdout=subprocess.PIPE, text=True).stdout.split()
        if not set(users) & set(files):
            files += users[:1]
    return files


if __name__ == "__main__":
    print(*list_files_to_lint())
