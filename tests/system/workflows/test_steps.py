"""`agent submit --step`, and the manual's page for workflow tools, pasted beside the real ones."""
import concurrent.futures
import os
import select
import shlex
import shutil
import signal
import subprocess
import urllib.parse

import pytest

import lab_image
from conftest import AGENT, let_in, wait_until
from data_jobs import MIB, directory, ids_are_mapped
from faults import PAUSE, put_job, shell, trigger
from resources.test_sharing import SPIN_FOR, count_most_at_once, only_processors
from test_auth import Keys, bearer
from test_docs import blocks
from test_recipes_integrations import push_python

PAGE = "packaging/manual/workflows.md"
IMAGE = "busybox:1"
USER = 1000
SNAKEMAKE_IMPORTS = ("snakemake, appdirs, configargparse, datrie, humanfriendly, psutil, pulp, "
                     "retry, smart_open, stopit, tabulate, throttler, toposort, yaml")


class Flow:
    """A node with the page's volume, and the user who owns that."""

    def __init__(self, make_node, tmp_path, more_volumes="", **settings):
        self.dir = directory(tmp_path / "flow", USER)
        self.bin = directory(let_in(tmp_path) / "bin")
        shutil.copy(AGENT, self.bin / "agent")
        conf, = blocks(PAGE, "## The volume", "## Snakemake")
        (tmp_path / "agent.conf").write_text(f"{self.localize(conf)}\n{more_volumes}\n")
        self.node = make_node(config=tmp_path / "agent.conf", **settings)
        lab_image.push(self.node, IMAGE, [lab_image.base_layer()])

    def localize(self, text):
        return text.replace("/srv/flow", str(self.dir))

    def start(self, command, cwd=None, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE):
        # With CI=true Snakemake looks at its steps every second instead of every ten.
        return subprocess.Popen(
            command, cwd=cwd or self.dir, user=USER, group=USER, stdin=stdin, text=True,
            stdout=stdout, stderr=subprocess.PIPE, start_new_session=True,
            env={"PATH": f"{self.bin}:/usr/bin:/bin", "HOME": self.dir, "CI": "true",
                 "LANG": "C.UTF-8", "AGENT_ADDR": self.node.addr})

    def run(self, command, **options):
        with self.start(command, **options) as p:
            out, err = p.communicate()
        return p.returncode, out, err

    def paste(self, lines):
        code, out, err = self.run(["bash", "-ec", self.localize(lines)])
        assert code == 0, out + err
        return out

    def command(self, name, *words, image=IMAGE, volume=None, options=()):
        return ["agent", "submit", *options, "--step", name, "--volume",
                volume or f"flow:{self.dir}", image, "--", *words]

    def step(self, name, *words, **more):
        """The record of a step that may be repeated, and must succeed."""
        code, _, err = self.run(self.command(name, *words, options=["--retries", "auto"], **more))
        assert code == 0, err
        return self.list_runs(name)[0]

    def list_runs(self, name):
        """Newest first."""
        return [r for r in self.node.http("GET", "/v1/runs?limit=500").json()["runs"]
                if r.get("step") == name]

    def list_profiles(self):
        return [p["job"] for p in self.node.http("GET", "/v1/profiles").json()["profiles"]]


@pytest.fixture
def make_flow(make_node, tmp_path):
    if not ids_are_mapped(tmp_path):
        pytest.skip(f"the file system of {tmp_path} maps no ids")
    return lambda *args, **settings: Flow(make_node, tmp_path, *args, **settings)


def get_reserved_mib(run):
    return run["limits"].get("memory_reserved_bytes", run["limits"]["memory_bytes"]) / MIB


def hold(mib):
    return ["dd", "if=/dev/zero", "of=/dev/null", f"bs={mib}M", "count=8"]


def test_snakemake_gives_each_rule_its_own_reservation(make_flow):
    if not shutil.which("snakemake"):
        pytest.skip("snakemake is not installed (packaging/deps test)")
    with only_processors(2):
        flow = make_flow()
    push_python(flow.node, "tools/snakemake:1", SNAKEMAKE_IMPORTS)
    lines, = blocks(PAGE, "## Snakemake", "## GNU make")
    flow.paste(lines)
    flow.paste(lines.replace("--jobs", "--forceall --jobs"))
    assert (flow.dir / "all.txt").read_text() == "700000000\n" + "799999980000000\n" * 4
    runs = [flow.list_runs(rule) for rule in ("small", "large", "threaded")]
    assert [[r["state"] for r in of_rule] for of_rule in runs] == [["succeeded"] * 2] * 3
    assert [get_reserved_mib(first) for _, first in runs[::2]] == [512, 512]
    small, large, threaded = (second for second, _ in runs)
    print([(get_reserved_mib(r), r["limits"]["cpus_reserved"]) for r in (small, large, threaded)])
    assert max(map(get_reserved_mib, (small, threaded))) < 400 and get_reserved_mib(large) > 667
    assert threaded["limits"]["cpus_reserved"] > max(
        r["limits"]["cpus_reserved"] for r in (small, large))


def test_snakemake_takes_no_cut_output_for_finished(make_flow):
    if not shutil.which("snakemake"):
        pytest.skip("snakemake is not installed (packaging/deps test)")
    flow = make_flow()
    push_python(flow.node, "tools/snakemake:1", SNAKEMAKE_IMPORTS)
    lines, = blocks(PAGE, "## Snakemake", "## GNU make")
    (flow.dir / "Snakefile").write_text(  # the first attempt dies, and Snakemake with it
        'rule a:\n  output: "a"\n'
        '  shell: "echo 1 > a; if mkdir tried; then kill -9 $PPID; exit; fi; echo 2 >> a"\n')
    flow.paste(lines.split("\nEND\n")[1].replace("--retries auto", "--retries 1"))
    assert (flow.dir / "a").read_text() == "1\n2\n"


def test_make_runs_its_recipes(make_flow):
    flow = make_flow()
    lines, = blocks(PAGE, "## GNU make", "## Cromwell")
    flow.paste(lines)
    assert (flow.dir / "sums.txt").read_text() == "a.gz 100000\nb.gz 100000\nc.gz 100000\n"
    assert flow.list_profiles() == [f"@compress@{IMAGE}", f"@make@{IMAGE}"]
    flow.paste("rm a.gz; make")
    assert [len(flow.list_runs(name)) for name in ("compress", "make")] == [4, 2]
    flow.paste(r"printf 'bad:\n> echo a >> $@; [ $$AGENT_ATTEMPT = 2 ] || exit 75\n' >> Makefile")
    code, _, err = flow.run(["make", "bad"])
    assert code == 2 and "Error 75" in err and not (flow.dir / "bad").exists()
    flow.paste(r"printf 'export A = 1  2\nB = 3\nsay:\n> echo \"$$A,$${B-},$$C\"\n' >> Makefile")
    assert flow.paste("make -s say C=4") == "1  2,,4\n"
    code, _, err = flow.run(["env", "C=4", "make", "say"])
    assert code == 2 and "C: parameter not set" in err
    assert flow.paste("echo 'export C ?= 5' >> Makefile; C=6 make -s say") == "1  2,,6\n"


def test_ctrl_c_leaves_no_cut_target(make_flow):
    flow = make_flow()
    lines, = blocks(PAGE, "## GNU make", "## Cromwell")
    flow.paste(lines.replace("make -j 8", ": > kept"))
    with open(flow.dir / "Makefile", "a") as makefile:  # it writes after make has deleted the file
        makefile.write(".PHONY: kept\ncut kept:\n> [ $@ = kept ] || trap 'sleep 1; : > $@' TERM\n"
                       "> : > $@.begun; sleep 600 & wait\n")
    with flow.start(["env", "--default-signal", "make", "-j2", "cut", "kept"]) as p:
        wait_until("both run", lambda: len(list(flow.dir.glob("*.begun"))) == 2)
        os.killpg(p.pid, signal.SIGINT)
        p.communicate()
    assert sorted(f.name for f in flow.dir.iterdir() if f.suffix != ".begun") == [
        "Makefile", "cut.unfinished", "kept"]


def test_a_step_fails_to_read_a_stdin_that_it_does_not_get(make_flow):
    flow = make_flow()
    cat, echo = (shlex.join(flow.command("s", *words)) for words in (["cat"], ["echo", "a"]))
    for line in f"echo a | {cat}", f"(sleep 1; echo a) | {cat}", f"{cat} < /etc/passwd":
        code, _, err = flow.run(["sh", "-c", line])
        assert code == 1 and "Bad file descriptor" in err, line
    assert flow.paste(f"{cat} < /dev/null; : > empty; {cat} < empty") == ""
    assert flow.paste(f"seq 2 | while read n; do {echo}; done") == "a\na\n"
    assert flow.paste(f"echo a | {cat.replace('--step', '-p - --step')}") == "a\n"


def test_a_step_is_a_command_in_the_callers_directory(make_flow):
    flow = make_flow(sandbox__timeout="1s")
    flow.paste("printf 'b\\na\\n' > words.txt; chmod 600 words.txt; mkdir 'a b'\n" +
               "\n".join(blocks(PAGE, "# Workflow tools", "## The volume")))
    assert (flow.dir / "sorted.txt").read_text() == "a\nb\n"
    script = "pwd; cat 2>/dev/null; echo oh >&2; mkdir d; touch d/f; sleep 1.2; exit 7"
    read_end, write_end = os.pipe()  # never closed, as under a CI runner
    assert flow.run(flow.command("s", "sh", "-c", script), cwd=flow.dir / "a b",
                    stdin=read_end) == (7, f"{flow.dir}/a b\n", "oh\n")
    os.close(read_end)
    os.close(write_end)
    assert (flow.dir / "a b/d/f").stat().st_uid == USER
    flow.paste("rm -r 'a b'")
    for mask, mode in ("077", 0o600), ("002", 0o664):
        flow.paste(f"umask {mask}; {shlex.join(flow.command('s', 'touch', mask))}")
        assert (flow.dir / mask).stat().st_mode & 0o777 == mode
    assert "step" in flow.node.cli("inspect", "last").stdout.decode()

    urls = [f"https://example.org/samples/{i:020}.bam" for i in range(3996)]
    count = flow.command("s", "sh", "-c", "echo $#", "sh", *urls)
    assert flow.run(count) == (0, "3996\n", "")
    for refused, words in ((count + ["one more"], "4000"),
                           (flow.command("s", *["x" * 60000] * 5), "262144"),
                           (flow.command("n" * 128, "true"), "127 bytes"),
                           (flow.command("a\nb", "true"), "control characters")):
        code, _, err = flow.run(refused)
        assert code == 125 and words in err, err


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGHUP, signal.SIGQUIT])
def test_a_step_ends_with_its_tool(make_flow, number):
    flow = make_flow()
    # The tests may run under nohup, and a step leaves an ignored signal ignored.
    with flow.start(["env", "--default-signal", *flow.command("paused", *PAUSE.split())]) as p:
        wait_until("it runs", lambda: [r["state"] for r in flow.list_runs("paused")] == ["running"])
        os.killpg(p.pid, number)
        p.communicate()
    assert p.returncode == 143 and flow.list_runs("paused")[0]["state"] == "cancelled"


def make_retried_step(flow, last_code=0):
    """Its first attempt prints, and fails once the file `go` exists."""
    command = flow.command("s", "sh", "-c", f"""echo out$AGENT_ATTEMPT; echo err$AGENT_ATTEMPT >&2
        [ $AGENT_ATTEMPT = 2 ] && exit {last_code}
        until [ -e go ]; do sleep 0.05; done; exit 75""")
    command[2:2] = "--retries", "1", "--retry-delay", "100ms"
    return command


@pytest.mark.parametrize("last_code", [0, 3])
def test_a_pipe_gets_only_the_last_attempt_of_a_step(make_flow, last_code):
    flow = make_flow()
    with flow.start(make_retried_step(flow, last_code)) as p:
        assert p.stderr.readline() == "err1\n"
        (flow.dir / "go").touch()
        out, err = p.communicate()
    assert (p.returncode, out) == (last_code, "out2\n")
    assert err.count("attempt 2 begins\nerr2\n") == 1


def test_a_retried_step_leaves_the_lines_of_others_in_a_shared_log(make_flow):
    flow = make_flow()
    flow.paste(f"""(echo before; {shlex.join(make_retried_step(flow))} &
        until grep -q err1 log; do sleep 0.05; done; echo other; touch go; wait $!) > log 2>&1""")
    lines = (flow.dir / "log").read_text().splitlines()
    assert [line for line in lines if not line.startswith("agent:")] == [
        "before", "err1", "other", "err2", "out2"]


def test_a_terminal_gets_a_steps_stdout_as_it_comes(make_flow):
    flow = make_flow()
    ours, theirs = os.openpty()
    with open(ours) as terminal, flow.start(make_retried_step(flow), stdout=theirs) as p:
        os.close(theirs)
        try:
            wait_until("the first attempt has printed", lambda: select.select([ours], [], [], 0)[0])
        finally:
            (flow.dir / "go").touch()
        assert [terminal.readline(), terminal.readline()] == ["out1\n", "out2\n"]
        p.communicate()
    assert p.returncode == 0


def test_a_step_says_that_no_node_takes_it(make_flow):
    flow = make_flow()
    with flow.start(flow.command("s", "true", volume=f"misspelt:{flow.dir}")) as p:
        with concurrent.futures.ThreadPoolExecutor() as pool:
            try:
                line = pool.submit(p.stderr.readline).result(timeout=60)
            finally:
                p.terminate()
    assert f"'agent explain {flow.list_runs('s')[0]['id']}' says why" in line


def test_a_step_outside_its_volume_is_refused(make_flow, tmp_path):
    flow = make_flow()
    inner = directory(flow.dir / "inner", USER)
    (tmp_path / "link").symlink_to(flow.dir)
    (flow.dir / "out").symlink_to(flow.bin)
    assert flow.run(flow.command("s", "pwd"), cwd=tmp_path / "link/inner")[1] == f"{inner}\n"
    for cwd, volume, words in (
            (tmp_path, None, f"real path '{tmp_path}' lies in no '--volume"),
            (flow.dir / "out", None, f"real path '{flow.bin}' lies in no '--volume"),
            (inner, f"flow:{tmp_path}/link", f"needs the real path: flow:{flow.dir}"),
            (inner, f"flow:{inner}", f"needs the volume's own directory: flow:{flow.dir}"),
            (inner, f"{flow.dir}:{flow.dir}", "expected the name of a volume"),
            (inner, f"flow:{flow.dir}:ro", "agent.conf says whether")):
        code, _, err = flow.run(flow.command("refused", "true", volume=volume), cwd=cwd)
        assert code == 2 and words in err, err
    code, _, err = flow.run(flow.command("refused", "cat", "größe".encode("latin-1")))
    assert code == 2 and "argument 2 is not UTF-8" in err, err
    assert flow.list_runs("refused") == []


def test_steps_are_learned_by_name_and_image_and_apart_from_jobs(make_flow):
    flow = make_flow(sandbox__memory="64MiB")
    node = flow.node
    lab_image.push(node, "busybox:2", [lab_image.base_layer()])
    put_job(node, "align", shell("true", image=IMAGE))
    node.wait_run(trigger(node, "align"))
    before = node.http("GET", "/v1/profiles/align").json()
    assert flow.step("align", *hold(200))["attempt"] == 1  # it has grown
    assert get_reserved_mib(flow.step("align", "true", image="busybox:2")) == 64
    assert get_reserved_mib(flow.step("align", "echo", image="busybox:2")) < 64
    assert get_reserved_mib(flow.step("align", "echo", "another", "program")) > 200
    after = node.http("GET", "/v1/profiles/align").json()
    assert (after["runs"], after["limits"]) == (before["runs"], before["limits"])

    odd = ["align#x", "align@x", "align_x", "größe", "grüße", "../a b/%2F?<i>'\"", "-x",
           "n" * 126 + "1", "n" * 126 + "2"]
    for name in odd:
        assert get_reserved_mib(flow.step(name, "true")) == 64
    profiles = flow.list_profiles()
    assert profiles[0] == "align" and len(profiles) == 3 + len(odd)
    for name in profiles:
        assert node.http("GET", f"/v1/profiles/{urllib.parse.quote(name, safe='')}").status == 200
    node.stop()
    node.start()
    assert flow.list_profiles() == profiles


def test_parallel_steps_of_one_name_take_turns(make_flow):
    with only_processors(1):
        flow = make_flow()
    spin = SPIN_FOR % 1
    with concurrent.futures.ThreadPoolExecutor(3) as pool:
        list(pool.map(lambda first: flow.step("busy", "sh", "-c", f"{first} x; {spin}"),
                      ("echo", "true", "test")))
    assert count_most_at_once(flow.list_runs("busy")) == 1


@pytest.mark.parametrize("delay", [0, 5])
def test_large_runs_of_a_step_that_was_small_are_not_killed(make_flow, delay):
    with only_processors(1):
        flow = make_flow(node__memory="400MiB", sandbox__memory="128MiB")

    def run_step(script):
        return flow.run(flow.command("grows", "sh", "-c", script))[0]
    assert [run_step("sleep 1.1") for _ in range(2)] == [0, 0]
    large = "dd if=/dev/zero bs=120M count=1 | { head -c 1 >/dev/null; sleep 3.5; }; true"
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        assert list(pool.map(run_step, [f"sleep {delay}; {large}"] * 4)) == [0] * 4
    assert [r["attempt"] for r in flow.list_runs("grows")] == [1] * 6


@pytest.mark.slow
def test_the_names_of_steps_are_bounded(node_with_image):
    """With SLOW=1, the tombstones of the forgotten names would fill the table's budget."""
    count = 5000 if os.environ.get("SLOW") else 270
    node = node_with_image()

    def list_names():
        return [p["job"] for p in node.http("GET", "/v1/profiles").json()["profiles"]]
    put_job(node, "old", shell("true"))
    node.wait_run(trigger(node, "old"))
    for first in range(0, count, 10):
        for run in [node.http("POST", "/v1/runs", shell("true", step=f"{i:0110}")).json()["id"]
                    for i in range(first, first + 10)]:
            node.wait_run(run)
    names = list_names()
    assert names[0] == "old" and len(names) == 1 + 256
    assert all(int(name[1:111]) >= count - 260 for name in names[1:])
    later = [f"then-{i}" for i in range(10)]
    for job in later:
        put_job(node, job, shell("true"))
        node.wait_run(trigger(node, job))
    node.stop()
    node.start()
    assert list_names()[:11] == ["old", *later]
    if count == 270:
        assert list_names()[11:] == names[1:]


def test_a_step_gains_no_right(make_flow, tmp_path):
    keys = Keys(tmp_path / "tokens")
    for name, scope, *more in (("submit", "submit"), ("call", "call"), ("admin", "admin"),
                               ("tenant", "submit,apply", "--prefix", "lab-")):
        keys.add(name, scope, *more)
    kept = directory(tmp_path / "kept", USER)
    flow = make_flow(f"kept = {kept}, owner=1000:1000, jobs=lab-sort")
    node = flow.node
    node.stop()
    node.settings["auth.tokens_file"] = keys.path
    node.start()

    def submit(token, volume):
        step = shell("true", IMAGE, step="lab-sort", mounts=[{"volume": volume, "at": "/v"}])
        return node.http("POST", "/v1/runs", step, bearer(keys.text[token]))
    assert [submit(token, "flow").status for token in ("submit", "call", "tenant")] == [
        202, 403, 403]
    waiting = submit("admin", "kept").json()["id"]  # as for a volume that no node has yet
    wait_until("no node admits it", lambda: b"has no volume 'kept'" in node.cli(
        "explain", waiting, env={"AGENT_TOKEN": keys.text["admin"]}).stdout)
    refusal = node.http("PUT", "/v1/jobs/j", shell("true", step="s"), bearer(keys.text["admin"]))
    assert refusal.status == 422 and b"only for a one-off" in refusal.body


def test_a_registered_job_stands_in_for_a_step(make_flow):
    flow = make_flow()
    lab_image.push(flow.node, "lab-tools:1", [lab_image.base_layer()])
    lines, = blocks(PAGE, "## Tenants")
    flow.paste("printf 'b\\na\\n' > words.txt\n" + lines.replace("lab-flow", "flow"))
    assert (flow.dir / "sorted.txt").read_text() == "a\nb\n"


def test_a_step_is_learned_on_the_node_that_it_was_sent_to(make_cluster):
    first, second = make_cluster(("alpha", "beta"))
    there = shell("true", step="s", require=["node.name=beta"])
    first.wait_run(first.http("POST", "/v1/runs", there).json()["id"])
    run = second.wait_run(second.http("POST", "/v1/runs", shell("echo", step="s")).json()["id"])
    assert get_reserved_mib(run) < 100
