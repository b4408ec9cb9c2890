"""The rules that the checks share: which file is what, who may see whom. Paths are relative to the
root of the tree."""
import os
import re
import subprocess

# Folder of agent/ -> the folders whose public headers it may include (its own and common/ always).
CORES = ["gossip", "table", "hardware", "image", "routing", "jobs", "lease"]
MAY_SEE = {core: [] for core in CORES}
MAY_SEE["telemetry"] = ["hardware"]
MAY_SEE["sandbox"] = ["hardware", "telemetry"]
# The parts of a node, from the ground up: each sees those before it.
PARTS = ["base", "cluster", "supply", "executor", "runs", "triggers", "otlp", "node"]
for i, part in enumerate(PARTS):
    MAY_SEE[part] = CORES + ["telemetry", "sandbox"] + PARTS[:i]
MAY_SEE["api"] = PARTS + ["ui"]  # and what node.h itself includes
MAY_SEE["iron"] = CORES + PARTS + ["api"]
MAY_SEE["cli"] = ["image", "hardware", "jobs", "table", "ui"]  # pure headers only
MAY_SEE["ui"] = []
MAY_SEE["daemon"] = list(MAY_SEE)

# Exported names begin with one of these. In agent/ by folder; in common/ by file, where the rule is
# the first word of the file's name.
PREFIX = {folder: [folder + "_"] for folder in MAY_SEE}
PREFIX["jobs"] = ["batch_", "job_", "jobs_", "run_"]
PREFIX["routing"] = ["route_", "routing_"]
PREFIX["base"] = ["base_", "answer_", "bodies_", "caller_", "doc_", "docs_", "event_", "feed_",
                  "disk_", "files_", "problem_", "query_", "receiver_", "watch_"]
PREFIX["cluster"] = ["cluster_", "facts_", "fitness_", "member_", "peer_", "roll_call_", "roster_",
                     "row_"]
PREFIX["executor"] = ["executor_", "attempt_", "remote_attempt", "learn_", "report_", "capacity_",
                      "spec_", "inventory_", "invocation_", "invoke_", "journal_", "lambda_",
                      "dial_", "worker_", "workers_"]
PREFIX["runs"] = ["runs_", "history_", "progress_", "quota_", "request_", "ownership_",
                  "inquiry_", "contact_"]
PREFIX["triggers"] = ["trigger_", "triggers_", "callback_", "callbacks_", "pipeline_", "pipelines_"]
PREFIX["node"] = ["node_", "jobs_part", "status_part"]
PREFIX_MAIN = ["main"]
PREFIX_COMMON = {
    "ids": ["ulid_", "time_"],
    "digest": ["digest_", "hmac_", "mem_"],
}
# Functions of libraries that ours stand in for.
INSTEAD = {
    "common/sys/sys_sqlite.c": ["sqlite3Fts3Init", "sqlite3Fts5Init", "sqlite3RtreeInit"],
}


def sources(root):
    """All .c and .h files of agent/ and common/."""
    out = []
    for top in ("agent", "common"):
        for dirpath, dirs, files in os.walk(os.path.join(root, top)):
            dirs.sort()
            out += [os.path.relpath(os.path.join(dirpath, f), root)
                    for f in sorted(files) if f.endswith((".c", ".h"))]
    return out


def tracked(root):
    """Files that git knows or would add, or outside a checkout all but those in build/."""
    p = subprocess.run(["git", "-C", root, "ls-files", "-co", "--exclude-standard"],
                       capture_output=True, text=True)
    if p.returncode == 0:
        names = sorted(set(p.stdout.splitlines()))
        return [f for f in names if os.path.exists(os.path.join(root, f))]
    names = (os.path.relpath(os.path.join(d, f), root)
             for d, _, files in os.walk(root) for f in files)
    return sorted(f for f in names if not f.startswith("build/"))


def layer(path):
    """'uv', 'sys' or 'pure'. Only shells may touch libuv or make system calls."""
    name = os.path.basename(path)
    if path.startswith("common/loop/") or name.startswith("uv_"):
        return "uv"
    if path.startswith("common/sys/") or name.startswith("sys_") or path == "agent/main.c":
        return "sys"
    return "pure"


def folder(path):
    """'jobs' for agent/jobs/x.c, 'main' for agent/main.c, 'common' for all of common/."""
    parts = path.split("/")
    if parts[0] == "common":
        return "common"
    return parts[1] if len(parts) > 2 else "main"


def includes(root, path):
    """(line number, '"' or '<', name) for each #include of a file."""
    with open(os.path.join(root, path), encoding="utf-8") as f:
        for n, line in enumerate(f, 1):
            m = re.match(r'\s*#\s*include\s*(["<])([^">]+)[">]', line)
            if m:
                yield n, m.group(1), m.group(2)


def code_only(text):
    """The text with comments, strings and character constants blanked; line numbers stay."""
    def blank(m):
        return re.sub(r"[^\n]", " ", m.group(0))
    pattern = r"/\*.*?\*/|//[^\n]*|\"(?:\\.|[^\"\\\n])*\"|'(?:\\.|[^'\\\n])*'"
    return re.sub(pattern, blank, text, flags=re.S)


def report(name, problems, looked_at):
    """Prints the outcome; the exit status."""
    for p in problems:
        print(p)
    if looked_at == 0:
        print(f"FAIL {name}: nothing to look at")
        return 1
    if problems:
        print(f"FAIL {name}: {len(problems)} problems in {looked_at} files")
        return 1
    print(f"ok   {name}: {looked_at} files")
    return 0
