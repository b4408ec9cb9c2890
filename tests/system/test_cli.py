"""The client against a node that is none (fake_node.py): what it sends, prints and exits with."""
import hashlib
import json
import os
import re
import signal
import socket
import subprocess
import threading
import time

import pytest

import patience
from conftest import free_port, wait_for, wait_until
from fake_node import FakeNode

AGENT = os.environ.get("AGENT", os.path.join(os.path.dirname(__file__), "../../build/agent"))


@pytest.fixture
def node():
    n = FakeNode()
    yield n
    n.close()


def agent(node, *args, stdin=subprocess.DEVNULL, env=None, **kw):
    e = {k: v for k, v in os.environ.items() if k not in ("AGENT_ADDR", "NO_COLOR")}
    if node is not None:
        e["AGENT_ADDR"] = node.addr
    e.update(env or {})
    if "input" not in kw:
        kw["stdin"] = stdin
    return subprocess.run([AGENT, *args], capture_output=True, timeout=60, env=e, **kw)


def text(p):
    return p.stdout.decode()


def play(*steps):
    """A script: each step is called with the run."""
    def script(run):
        for step in steps:
            step(run)
    return script


# ---- help and usage ----

COMMANDS = [line.split()[0] for line in subprocess.run(
    [AGENT, "help"], capture_output=True, check=True).stdout.decode().splitlines()
    if re.match(r"  [a-z]+ {2,}", line)]


def test_help_lists_commands():
    assert {"serve", "status", "submit", "jobs", "runs", "logs", "output", "inspect", "explain",
            "profile", "top", "cancel", "retry", "apply", "push", "images", "nodes", "doctor",
            "config", "completion", "version", "help"} <= set(COMMANDS)


@pytest.mark.parametrize("command", COMMANDS)
def test_help_of_each_command_has_an_example(command):
    p = agent(None, command, "--help")
    assert p.returncode == 0 and p.stderr == b""
    assert f"Usage: agent {command}" in text(p)
    assert "\nExample" in text(p) and re.search(r"\n  .*agent ", text(p))
    assert p.stdout == agent(None, "help", command).stdout
    assert max(len(line) for line in text(p).splitlines()) <= 100


@pytest.mark.parametrize("word,meant", [("stauts", "status"), ("submti", "submit"), ("ps", "runs"),
                                        ("run", "submit"), ("kill", "cancel"), ("insp", "inspect"),
                                        ("stats", "top"), ("restart", "retry")])
def test_wrong_command_suggests(word, meant):
    p = agent(None, word)
    assert p.returncode == 2 and p.stdout == b""
    assert f"did you mean 'agent {meant}'?" in p.stderr.decode()


@pytest.mark.parametrize("args,said", [
    (["runs", "--lmit", "3"], "did you mean '--limit'?"),
    (["runs", "--limit"], "needs a value"),
    (["runs", "-z"], "no option '-z'"),
    (["runs", "extra"], "unexpected argument 'extra'"),
    (["logs"], "missing"),
    (["logs", "--follow=1", "x"], "takes no value"),
    (["cancel", "--", "x"], "nothing after '--'"),
    (["status", "-o", "xml"], "table, json, yaml or name"),
    (["status", "--node", "host:99999"], "1 to 65535"),
    (["status", "--node", "ftp://a"], "the port must be"),
    (["submit", "job", "--pids", "7"], "is for images"),
    (["delete", "job"], "'agent jobs rm JOB' deletes a job"),
    (["submit", "job", "--cpus", "x"], "expected a number"),
    (["submit", "a/b:1", "--cpus", "x"], "expected a number"),
    (["submit", "a/b:1", "--env", "=x"], "KEY=VALUE"),
    (["submit", "A/b:1"], "lower-case"),
    (["submit", "x", "--wait", "--detach"], "exclude"),
    (["images", "frob"], "ls, rm or prune"),
    (["backup", "-"], "cannot be written to stdout"),
    (["completion", "tcsh"], "bash, zsh and fish"),
    (["help", "stauts"], "did you mean 'status'?"),
])
def test_usage_errors(args, said):
    p = agent(None, *args)
    assert p.returncode == 2, p
    assert p.stdout == b""
    assert said in p.stderr.decode()
    assert p.stderr.count(b"\n") == 1


def test_version():
    assert re.fullmatch(r"agent \S+ \(\S+\)\n", text(agent(None, "--version")))
    assert set(json.loads(agent(None, "version", "-o", "json").stdout)) == {"version", "revision"}


def test_manual_pages_render():
    for option, words in (("--man", ["agent submit", "EXIT STATUS"]),
                          ("--man-conf", ["data_dir", "[sandbox]"])):
        page = agent(None, "help", option)
        assert page.returncode == 0
        p = subprocess.run(["man", "--warnings", "-l", "-"], input=page.stdout, capture_output=True,
                           env=dict(os.environ, MANWIDTH="100", LC_ALL="C.UTF-8"), check=True)
        assert p.stderr == b""
        for word in words:
            assert word in p.stdout.decode()


def test_manual_names_the_environment():
    page = agent(None, "help", "--man").stdout.decode()
    section = page.split(".SH ENVIRONMENT")[1].split(".SH")[0]
    assert re.findall(r"fB(\w+)", section) == ["AGENT_ADDR", "AGENT_CA", "AGENT_TOKEN",
                                                "AGENT_CONTEXT", "AGENT_CONFIG", "AGENT_PROXY",
                                               "NO_COLOR", "TMPDIR"]


def test_completion_scripts(node):
    node.jobs["encrypt"] = {"name": "encrypt", "image": "a:1", "revision": 1}
    script = agent(None, "completion", "bash").stdout.decode()
    assert subprocess.run(["bash", "-n"], input=script.encode(), check=True)

    def complete(*words):
        line = " ".join(f"'{w}'" for w in words)
        p = subprocess.run(
            ["bash", "-c", script + f"\nagent() {{ '{AGENT}' \"$@\"; }}\n"
             f"COMP_WORDS=({line}); COMP_CWORD={len(words) - 1}; _agent; "
             "printf '%s\\n' \"${COMPREPLY[@]}\""],
            capture_output=True, check=True, env=dict(os.environ, AGENT_ADDR=node.addr))
        return p.stdout.decode().split()
    assert complete("agent", "sub") == ["submit"]
    assert "--wait" in complete("agent", "submit", "--")
    assert complete("agent", "submit", "enc") == ["encrypt"]
    assert complete("agent", "runs", "--job", "") == ["encrypt"]
    assert complete("agent", "runs", "-s", "fa") == ["failed"]
    assert complete("agent", "submit", "--timeout", "") == []
    assert complete("agent", "submit", "--payload-type", "") == []
    assert complete("agent", "cancel", "--state", "") == ["queued"]
    assert complete("agent", "token", "--scope", "c") == ["call"]
    assert complete("agent", "submit", "--network", "n") == ["none", "nat"]
    assert complete("agent", "trigger", "fi") == ["fire"]
    assert complete("agent", "trigger", "fire", "") == ["encrypt"]
    assert complete("agent", "drain", "n") == ["n1"]
    assert complete("agent", "--node", node.addr, "completion", "f") == ["fish"]
    # As bash divides them.
    host, port = node.addr.split(":")
    assert complete("agent", "--node", host, ":", port, "completion", "f") == ["fish"]
    assert complete("agent", "--node", "=", host, ":", port, "completion", "f") == ["fish"]
    assert complete("agent", "runs", "--state", "=", "fa") == ["failed"]
    assert complete("agent", "runs", "--job", "=") == ["encrypt"]
    for shell in ("zsh", "fish"):
        out = agent(None, "completion", shell).stdout.decode()
        assert "idempotency-key" in out and "cancel" in out


def test_config(tmp_path):
    example = agent(None, "config", "example")
    f = tmp_path / "agent.conf"
    f.write_bytes(example.stdout)
    assert agent(None, "config", "check", str(f)).returncode == 0
    f.write_text("[node]\nslots = 2\nslotz = 3\n")
    p = agent(None, "config", "check", str(f))
    assert p.returncode == 1 and b"slotz" in p.stderr and b":3" in p.stderr
    for wrong in "--registry.upstreams=x", "--node.capabilities_mask=x":
        p = agent(None, "config", "check", wrong)
        assert p.returncode == 1 and wrong[2:-2].encode() in p.stderr, wrong
        p = agent(None, "serve", wrong)  # and the node does not try for ever
        assert p.returncode == 2 and wrong[2:-2].encode() in p.stderr, wrong
    p = agent(None, "config", "check", "--http.listen=nonsense")
    assert p.returncode == 1 and b"http.listen" in p.stderr


# ---- the way to the node ----

def test_nobody_there_is_one_clear_line():
    s = socket.create_server(("127.0.0.1", 0))
    addr = "127.0.0.1:%d" % s.getsockname()[1]
    s.close()
    p = agent(None, "status", "--node", addr)
    assert p.returncode == 1 and p.stdout == b"" and p.stderr.count(b"\n") == 1
    for word in (addr, "refused", "agent serve", "--node", "AGENT_ADDR"):
        assert word in p.stderr.decode()
    assert agent(None, "submit", "x", "--wait", "--node", addr).returncode == 125


def test_addresses(node):
    nobody = {"AGENT_ADDR": f"127.0.0.1:{free_port()}"}
    for form in (node.addr, f"http://{node.addr}", f"http://{node.addr}/", f":{node.port}",
                 f"localhost:{node.port}"):
        n = agent(None, "nodes", "-q", "--node", form, env=nobody)
        assert text(n) == "n1\n", (form, n.stderr)


def test_server_that_speaks_nonsense():
    s = socket.create_server(("127.0.0.1", 0))
    import threading

    def talk():
        for answer in (b"SSH-2.0-OpenSSH\r\n", b"HTTP/1.1 200 OK\r\nContent-Length: 50\r\n\r\nabc",
                       b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nabc", b""):
            c, _ = s.accept()
            c.recv(65536)
            c.sendall(answer)
            c.close()
    threading.Thread(target=talk, daemon=True).start()
    for said in ("answer", "broke", "answer", "broke"):
        p = agent(None, "status", "--node", "127.0.0.1:%d" % s.getsockname()[1])
        assert p.returncode == 1 and said in p.stderr.decode(), p
    s.close()


# ---- tables ----

def finished(node, n=3, state="succeeded", code=0):
    for i in range(n):
        node.jobs["j"] = {"name": "j", "image": "a/b:1", "revision": 1}
        agent(node, "submit", "j", check=True)
    deadline = time.time() + 5
    while not all(r.over() for r in node.runs) and time.time() < deadline:
        time.sleep(0.01)


def test_runs(node):
    finished(node)
    lines = text(agent(node, "runs")).splitlines()
    assert lines[0].split()[:4] == ["RUN", "JOB", "STATE", "RESULT"]
    assert len(lines) == 4 and node.runs[2].id in lines[1] and "exit 0" in lines[1]
    assert "7 MiB" in lines[1]
    assert len(text(agent(node, "runs", "--no-headers")).splitlines()) == 3
    assert text(agent(node, "runs", "-q")).split() == [r.id for r in reversed(node.runs)]
    assert text(agent(node, "runs", "-o", "name", "-n", "1")) == f"run/{node.runs[2].id}\n"
    doc = json.loads(agent(node, "runs", "-o", "json", "-j", "j", "-s", "succeeded").stdout)
    assert [r["id"] for r in doc["runs"]] == [r.id for r in reversed(node.runs)]
    assert node.requests[-1][1] == "/v1/runs?job=j&state=succeeded&limit=20"


def test_runs_walks_all_pages(node):
    from fake_node import Run
    node.runs = [Run(i % 1000, None, f"img:{i}", b"", {}) for i in range(1000)]
    for i, r in enumerate(node.runs):
        r.id = "01JD000000000000000000%04d" % i
    node.runs += [Run(1, None, "z:1", b"", {}) for _ in range(500)]
    for i, r in enumerate(node.runs[1000:]):
        r.id = "01JE000000000000000000%04d" % i
    ids = text(agent(node, "runs", "-q", "-n", "0")).split()
    assert len(ids) == 1500 and len(set(ids)) == 1500
    assert len(text(agent(node, "runs", "-q", "-n", "1200")).split()) == 1200


def test_terminal_escapes_are_shown_not_sent(node):
    node.jobs["e"] = {"name": "e\x1b[2J\u202e", "image": "a:\x07", "revision": 1}
    out = agent(node, "jobs").stdout
    assert b"\x1b" not in out and b"\x07" not in out
    assert "e\\x1b[2J\\u202e" in out.decode()
    assert b"\x1b" not in agent(node, "status").stdout


def test_trigger_details_are_shown_not_sent(node):
    assert text(agent(node, "trigger", "test", "j")) == "no: \\x1b[31mno\n"


def test_revoke_goes_on(node):
    p = agent(node, "token", "revoke", "unknown", "stolen")
    assert p.returncode == 1 and b"unknown: there is no such token" in p.stderr
    assert text(p) == "stolen revoked\n"
    assert node.requests[-1][:2] == ("DELETE", "/v1/tokens/stolen")


def test_status(node):
    node.script = play(lambda r: r.start(), lambda r: r.end("failed", "exit", 3))
    finished(node, 2)
    out = text(agent(node, "status"))
    assert "1 node" in out and "Nodes\n" in out and "Jobs\n" in out and "Last failures\n" in out
    assert "exit 3" in out and "disk is" in out
    assert "2 succeeded, 9 failed;" in out and re.search(r"^j .* 2 +9 ", out, re.M)
    assert re.search(r"^NODE .*CLASS +CAN +CPUS", out, re.M) and " aes,avx2 " in out
    assert json.loads(agent(node, "status", "-o", "json").stdout)["cluster"]["nodes"] == 1


def test_status_is_watched(node):
    """A page every two seconds, until somebody has seen enough."""
    p = patience.Process([AGENT, "status", "--watch"], stdout=subprocess.PIPE,
                         env={**os.environ, "AGENT_ADDR": node.addr})
    pages = 0
    for line in p.stdout:
        pages += line.startswith(b"cluster ")
        if pages == 2:
            break
    p.send_signal(signal.SIGINT)
    p.communicate()
    assert pages == 2 and p.returncode == -signal.SIGINT
    p = agent(None, "status", "--watch", "--node", f"127.0.0.1:{free_port()}")
    assert p.returncode == 1 and p.stderr


def test_inspect(node):
    finished(node)
    run = node.runs[0]
    out = text(agent(node, "inspect", run.id))
    for words in ("succeeded (exit, exit code 0)", "peak 7 MiB (kernel)", "750 ms (user 500 ms",
                  "memory 512 MiB, 1.5 CPUs", "team=a", "cached"):
        assert words in out, out
    assert json.loads(agent(node, "inspect", run.id.lower(), "-o", "json").stdout)["id"] == run.id
    assert text(agent(node, "inspect", "j")).startswith("job ")
    assert f"run             {run.id}" in text(agent(node, "inspect", run.id[-6:]))
    p = agent(node, "inspect", "01JD00000")
    assert p.returncode == 1 and b"matches 3 runs" in p.stderr
    p = agent(node, "inspect", "nothing")
    assert p.returncode == 1 and b"no run and no job 'nothing'" in p.stderr
    # What never began took no time, rather than 0 us.
    node.script = lambda r: r.end("cancelled", "cancelled")
    finished(node, 1)
    out = text(agent(node, "inspect", "last"))
    assert re.search(r"^times +queued 1\.0 ms$", out, re.M) and "0 us" not in out, out
    assert " -  " in text(agent(node, "runs", "-s", "cancelled"))


def test_nodes_and_images(node):
    assert "GenuineIntel" in text(agent(node, "nodes", "n1"))
    assert "cpu-cpuid.AESNI" in text(agent(node, "nodes", "n1"))
    node.images = [{"repository": "team/enc", "tag": "1", "digest": "sha256:" + "ab" * 32,
                    "size_bytes": 5 << 20, "layers": 2, "pushed_at": "2026-11-23T08:00:00Z"}]
    out = text(agent(node, "images"))
    assert "team/enc" in out and "5 MiB" in out and "sha256:abababababab " in out
    assert text(agent(node, "images", "-q")) == "team/enc:1\n"
    p = agent(node, "images", "rm", "team/none:1", "team/enc:1")
    assert p.returncode == 1 and text(p) == "team/enc:1 removed\n" and b"no image" in p.stderr
    assert node.requests[-1][:2] == ("DELETE", "/v1/images/team/enc?tag=1")
    assert text(agent(node, "images", "prune")) == "pruned, blobs 3, bytes 4 KiB\n"


# ---- cancel, retry ----

def test_many_arguments(node):
    """As many as xargs gives: the examples in help do that."""
    runs = ["01JD9999999999999999999999"] * 4000
    p = agent(node, "cancel", *runs)
    assert p.returncode == 1 and p.stderr.count(b"there is no run") == 4000


def test_failed_runs_are_retried(node):
    node.script = play(lambda r: r.start(), lambda r: r.end("failed", "exit", 1))
    finished(node, 2)
    p = agent(node, "failed", "retry", "--all", "-o", "name")
    assert sorted(text(p).split()) == [f"run/{r.id}" for r in node.runs]
    node.runs[0].end("failed", "exit", 1)
    assert json.loads(text(agent(node, "failed", "retry", "--all", "-o", "json")))["attempt"] == 3


def test_cancel_and_retry(node):
    node.script = play(lambda r: r.start(), lambda r: r.cancelled.wait(10),
                       lambda r: r.end("cancelled", "cancelled", signal=15))
    node.jobs["j"] = {"name": "j", "image": "a/b:1", "revision": 1}
    rid = text(agent(node, "submit", "j")).strip()
    p = agent(node, "cancel", "j", "nosuch")
    assert p.returncode == 1 and rid in text(p) and b"nosuch: there is no run" in p.stderr
    while not node.runs[0].over():
        time.sleep(0.01)
    p = agent(node, "cancel", rid)
    assert p.returncode == 1 and b"has ended (409)" in p.stderr
    assert text(agent(node, "retry", rid)).startswith(f"{rid} queued")


# ---- submit ----

@pytest.fixture
def job(node):
    node.jobs["j"] = {"name": "j", "image": "a/b:1", "revision": 1}
    return node


def test_submit_prints_the_id(job):
    assert text(agent(job, "submit", "j")) == job.runs[0].id + "\n"
    assert job.requests[-1][3] == b""
    agent(job, "submit", "no-job", check=True)  # an image, then
    assert job.requests[-1][1] == "/v1/runs"
    assert json.loads(job.requests[-1][3])["image"] == "no-job:latest"
    assert json.loads(agent(job, "submit", "j", "-o", "json").stdout)["job"] == "j"


def test_payload_ways(job, tmp_path):
    f = tmp_path / "p"
    f.write_bytes(os.urandom(3_000_000))
    agent(job, "submit", "j", "--payload", str(f), "--idempotency-key", "k1", check=True)
    method, target, headers, body = job.requests[-1]
    assert body == f.read_bytes() and headers["idempotency-key"] == "k1"
    assert headers["content-length"] == "3000000"
    agent(job, "submit", "j", "-d", "some text", check=True)
    assert job.requests[-1][3] == b"some text"
    agent(job, "submit", "j", "-d", f"@{f}", check=True)
    assert job.requests[-1][3] == f.read_bytes()
    agent(job, "submit", "j", "-p", "-", input=b"x" * 500_000, check=True)
    assert job.requests[-1][2]["content-length"] == "500000"
    assert job.requests[-1][3] == b"x" * 500_000
    with open(f, "rb") as opened:
        opened.seek(1_000_000)
        agent(job, "submit", "j", "-p", "-", stdin=opened, check=True)
    assert job.requests[-1][3] == f.read_bytes()[1_000_000:]
    agent(job, "submit", "j", "-p", "/proc/version", check=True)  # a file of 0 bytes, it says
    assert job.requests[-1][3].startswith(b"Linux version")
    agent(job, "submit", "j", "-p", "/dev/null", check=True)
    assert job.requests[-1][3] == b""
    p = agent(job, "submit", "j", "-p", str(tmp_path))
    assert p.returncode == 1 and b"directory" in p.stderr
    p = agent(job, "submit", "j", "-p", str(tmp_path / "none"))
    assert p.returncode == 1 and b"No such file" in p.stderr


def test_a_file_on_stdin_is_the_payload(job, tmp_path):
    f = tmp_path / "f"
    f.write_bytes(b"one\ntwo\nthree\n")
    with open(f, "rb") as opened:
        for _ in range(2):  # the second call finds it as it was
            agent(job, "submit", "j", stdin=opened, check=True)
            assert job.requests[-1][3] == f.read_bytes()
        assert opened.read(3) == b"one"
        agent(job, "submit", "j", stdin=opened, check=True)  # the buffer has taken all of it
        assert job.requests[-1][3] == b""
    with open(f, "rb") as opened:
        agent(job, "submit", "j", "-d", "text", stdin=opened, check=True)
    assert job.requests[-1][3] == b"text"
    with open("/proc/version", "rb") as opened:  # a file of 0 bytes, it says
        agent(job, "submit", "j", stdin=opened, check=True)
    assert job.requests[-1][3].startswith(b"Linux version")


@pytest.mark.parametrize("shell", ["bash", "sh"])
@pytest.mark.parametrize("script,lines,payloads", [
    ("while read x; do echo $x; agent submit j < /dev/null; done < f", 3, [b""] * 3),
    ("agent submit j; echo after; agent submit j", 1, [b""] * 2),  # itself on stdin
    ("for i in 1 2; do agent submit j; done < f", 0, [b"one\ntwo\nthree\n"] * 2),
])
def test_loops_and_scripts_keep_their_stdin(job, tmp_path, shell, script, lines, payloads):
    (tmp_path / "f").write_text("one\ntwo\nthree\n")
    (tmp_path / "script").write_text(script + "\n")
    env = dict(os.environ, AGENT_ADDR=job.addr)
    env["PATH"] = os.path.dirname(AGENT) + ":" + env["PATH"]
    with open(tmp_path / "script", "rb") as opened:
        p = subprocess.run([shell], stdin=opened, capture_output=True, cwd=tmp_path, env=env,
                           timeout=60, check=True)
    assert p.stderr == b""
    assert len(p.stdout.splitlines()) == lines + len(payloads)
    assert [r[3] for r in job.requests if r[0] == "POST"] == payloads


@pytest.mark.parametrize("shell,script,payload", [
    ("bash", "echo text | agent submit j", b"text\n"),
    ("sh", "id=$(echo text | agent submit j); echo $id", b"text\n"),
    ("sh", "(sleep 0.3; echo late) | agent submit j", b"late\n"),
    ("bash", "head -c 300000 /dev/zero | agent submit j", bytes(300000)),
    ("bash", "agent submit j < <(sleep 0.3; echo late); true", b"late\n"),
    ("bash", "true | agent submit j", b""),
    ("bash", "echo text | agent submit j -d other", b"other"),
], ids=["short", "substituted", "slow", "long", "process", "empty", "data"])
def test_a_pipeline_is_the_payload(job, shell, script, payload):
    env = dict(os.environ, AGENT_ADDR=job.addr)
    env["PATH"] = os.path.dirname(AGENT) + ":" + env["PATH"]
    p = subprocess.run([shell, "-c", script], stdin=subprocess.DEVNULL, capture_output=True,
                       env=env, timeout=60, check=True)
    assert p.stderr == b"" and p.stdout.strip().decode() == job.runs[-1].id
    assert job.requests[-1][3] == payload


def test_a_programs_pipe_or_socket_is_the_payload(job):
    assert agent(job, "submit", "j", input=b"text", check=True).stderr == b""
    assert job.requests[-1][3] == b"text"
    ours, theirs = socket.socketpair()
    with ours, theirs:
        ours.sendall(b"more")
        ours.shutdown(socket.SHUT_WR)
        assert agent(job, "submit", "j", stdin=theirs, check=True).stderr == b""
    assert job.requests[-1][3] == b"more"


def test_one_off_document(node):
    agent(node, "submit", f"{node.addr}/team/t:1", "-e", "A=1", "-e", "A=2", "-e", "B=x=y", "-m",
          "1GiB", "--cpus", "1.5", "-t", "10m", "-l", "k=v", "--retries", "3", "--retry-delay",
          "5s", "-C", "/w", "-u", "1:2", "--entrypoint", "/bin/sh", "--network", "none", "--",
          "-c", "exit 3", check=True)
    assert json.loads(node.requests[-1][3]) == {  # the node knows whose registry it is
        "image": f"{node.addr}/team/t:1",
        "env": {"A": "2", "B": "x=y"}, "memory": "1GiB", "cpus": 1.5,
        "timeout": "10m", "labels": {"k": "v"}, "retries": {"max": 3, "delay": "5s"},
        "workdir": "/w", "user": "1:2", "entrypoint": ["/bin/sh"], "network": "none",
        "command": ["-c", "exit 3"]}
    agent(node, "submit", "t:1", "--cpus", ".5", check=True)  # as docker run takes it
    assert json.loads(node.requests[-1][3]) == {"image": "t:1", "cpus": 0.5}
    p = agent(node, "images", "rm", "t@sha256:" + "0" * 64)
    assert node.requests[-1][:2] == ("DELETE", "/v2/t/manifests/sha256:" + "0" * 64)
    agent(node, "submit", "t:1", "-d", "load", "--", "a b", check=True)
    method, target, headers, body = node.requests[-1]
    assert body == b"load" and "?spec=%7B" in target
    assert node.runs[-1].document == {"image": "t:1", "command": ["a b"]}
    p = agent(node, "submit", "t:1", "-d", "load", "--", "x" * 7000)
    assert p.returncode == 1 and b"too long to be sent together with a payload" in p.stderr


def test_docker_habits(job):
    p = agent(job, "push", "team/x:1")
    assert p.returncode == 1 and b"docker save team/x:1 | agent push -" in p.stderr
    p = agent(job, "submit", "-p", "80:80", "j")
    assert p.returncode == 1 and b"jobs have no ports" in p.stderr
    job.early = (422, {"detail": "there is no image 'ls:latest'", "code": "unknown_image"})
    p = agent(job, "submit", "-d", "busybox:1", "ls")
    assert b"'-d busybox:1' sends that text as the payload: leave out -d" in p.stderr
    p = agent(job, "submit", "-t", "busybox:1", "ls")
    assert p.returncode == 2 and b"a job has no terminal" in p.stderr


def test_early_refusal_ends_the_upload(job, tmp_path):
    f = tmp_path / "big"
    with open(f, "wb") as out:
        out.truncate(400 << 20)
    job.early = (413, {"detail": "the payload is too large", "code": "body_too_large"})
    start = patience.clock()
    p = agent(job, "submit", "j", "-p", str(f))
    assert p.returncode == 1 and p.stderr == b"agent: the payload is too large (413)\n"
    assert patience.clock() - start < 10


# ---- submit --wait ----

def test_wait_is_a_filter(job):
    def echo(run):
        run.start()
        run.write(run.payload[::-1], b"log line\n")
        run.end("succeeded", "exit", 0)
    job.script = echo
    data = os.urandom(2_000_000)
    p = agent(job, "submit", "j", "--wait", input=data)
    assert p.returncode == 0 and p.stdout == data[::-1] and p.stderr == b"log line\n"


def test_wait_shows_streams_live(job):
    seen, live = threading.Event(), []
    job.script = play(lambda r: r.start(), lambda r: r.write(b"one\n"),
                      lambda r: live.append(seen.wait(60)), lambda r: r.write(b"two\n"),
                      lambda r: r.end("succeeded", "exit", 0))
    p = patience.Process([AGENT, "submit", "j", "--wait"], stdout=subprocess.PIPE,
                         stdin=subprocess.DEVNULL, env=dict(os.environ, AGENT_ADDR=job.addr))
    assert p.stdout.readline() == b"one\n"
    seen.set()
    assert p.stdout.read() == b"two\n" and p.wait() == 0 and live == [True]


@pytest.mark.parametrize("end,code,said", [
    (("succeeded", "exit", 0), 0, b""),
    (("failed", "exit", 3), 3, b""),
    (("failed", "exit", 255), 255, b""),
    (("failed", "exit", 127), 127, b""),
    (("failed", "image", 126, None, "run '/tmp': EACCES"), 126, b"be started: run '/tmp': EACCES"),
    (("failed", "image", 127, None, "run 'x': ENOENT"), 127, b"could not be started: run 'x': ENO"),
    (("timed_out", "timeout", 124, 9), 124, b"timed out"),
    (("failed", "signal", 139, 11), 139, b"signal 11 (SIGSEGV)"),
    (("failed", "oom", 137, 9), 137, b"memory"),
    (("failed", "image", None, None, "no such tag"), 125, b"failed (image): no such tag"),
    (("lost", "node_lost"), 125, b"lost (node_lost)"),
    (("cancelled", "cancelled", 143, 15), 143, b"cancelled"),
])
def test_wait_exit_codes(job, end, code, said):
    job.script = play(lambda r: r.start(), lambda r: r.end(*end))
    p = agent(job, "submit", "j", "--wait")
    assert p.returncode == code and said in p.stderr and p.stdout == b""
    assert (p.stderr == b"") == (said == b"")


def test_wait_takes_a_broken_follow_up_again(job):
    data = os.urandom(300_000)

    def slowly(run):
        run.start()
        for i in range(0, len(data), 30_000):
            run.write(data[i:i + 30_000])
            time.sleep(0.01)
        run.end("succeeded", "exit", 0)
    job.script = slowly
    job.cut_follow = [1, 70_000, 200_000]
    p = agent(job, "submit", "j", "--wait")
    assert p.returncode == 0 and p.stdout == data and job.cut_follow == []


def waiting_client(node, stdout=subprocess.PIPE):
    return patience.Process([AGENT, "submit", "j", "--wait"], stdout=stdout, stderr=subprocess.PIPE,
                            stdin=subprocess.DEVNULL, env=dict(os.environ, AGENT_ADDR=node.addr))


def test_wait_over_attempts(job, tmp_path):
    shown = threading.Semaphore(0)

    def twice(run):
        run.start()
        run.write(b"half of the first att")
        shown.acquire()
        run.again()
        time.sleep(0.2)
        run.start()
        run.write(b"second\n")
        run.end("succeeded", "exit", 0)
    job.script = twice
    with open(tmp_path / "out", "wb") as out:
        p = waiting_client(job, out)
    wait_until("the first attempt's output is in the file", (tmp_path / "out").read_bytes)
    shown.release()
    assert p.wait(60) == 0 and (tmp_path / "out").read_bytes() == b"second\n"
    p = waiting_client(job)
    assert p.stdout.read(21) == b"half of the first att"
    shown.release()
    assert p.stdout.read() == b"" and b"succeeded in attempt 2" in p.stderr.read()
    assert p.wait(60) == 125


def interrupted(node, times, script):
    node.script = script
    p = waiting_client(node)
    assert p.stdout.readline() == b"started\n"
    for i in range(times):
        time.sleep(0.3 * i)  # a further one should find the cancel answered
        p.send_signal(signal.SIGINT)
        # Two signals that wait for the client are one.
        wait_until("the client has cancelled the run", node.runs[0].cancelled.is_set)
    return p.wait(timeout=10)


def test_interrupt_cancels(job):
    assert interrupted(job, 1, play(
        lambda r: r.start(), lambda r: r.write(b"started\n"), lambda r: r.cancelled.wait(10),
        lambda r: r.end("cancelled", "cancelled", signal=15))) == 143
    assert job.runs[0].cancelled.is_set()


def test_second_interrupt_leaves(job):
    assert interrupted(job, 2, play(
        lambda r: r.start(), lambda r: r.write(b"started\n"), lambda r: time.sleep(20))) == 130
    assert job.runs[0].cancelled.is_set()


def test_wait_on_a_node_that_is_far_away(job):
    """Its answers take a while, and the output cannot be followed at first."""
    start, answer = time.time(), job.run

    def slow(conn, method, rid, verb, q):
        time.sleep(0.005)
        if verb == "/output" and time.time() - start < 1.5:
            return job.problem(conn, 404, "unknown_output", "not yet")
        return answer(conn, method, rid, verb, q)
    job.run = slow
    job.script = play(lambda r: r.start(), lambda r: time.sleep(2), lambda r: r.write(b"done\n"),
                      lambda r: r.end("succeeded", "exit", 0))
    p = agent(job, "submit", "j", "--wait")
    assert p.returncode == 0 and p.stdout == b"done\n" and p.stderr == b""


def test_interrupts_while_the_node_is_stuck(job):
    job.script = play(lambda r: r.start(), lambda r: r.write(b"started\n"))
    p = waiting_client(job)
    assert p.stdout.readline() == b"started\n"
    job.answering.clear()
    try:
        p.send_signal(signal.SIGINT)
        wait_until("the client asks to cancel",
                   lambda: any(r[1].endswith("/cancel") for r in job.requests))
        p.send_signal(signal.SIGINT)
        assert p.wait(5) == 130 and b"before the node confirmed" in p.stderr.read()
    finally:
        p.kill()
        job.answering.set()


def test_wait_over_a_restart_after_silence(job):
    """A run may say nothing for longer than a node may be away."""
    over = threading.Event()
    job.script = play(lambda r: r.start(), lambda r: over.wait(60), lambda r: r.write(b"done\n"),
                      lambda r: r.end("succeeded", "exit", 0))
    p = waiting_client(job)

    def probes():
        """the waiting client has the kernel check, within seconds, that the node is there"""
        timers = subprocess.check_output(
            ["ss", "-tnoH", "state", "established", "dport", "=", f":{job.port}"], text=True)
        return re.search(r"keepalive,\d+(\.\d+)?sec", timers) and "min" not in timers
    wait_for(probes, 10, 0.1)
    time.sleep(31.5)
    job.close()
    time.sleep(1.5)
    job.open()
    over.set()
    assert p.wait(10) == 0 and p.stdout.read() == b"done\n" and p.stderr.read() == b""


def test_wait_ends_when_the_node_has_gone(job):
    """All was said, but not how it ended; and nobody will say."""
    answer = job.run

    def forgetful(conn, method, rid, verb, q):
        if verb is None:
            return job.answer(conn, 200, dict(job.runs[0].json(), state="running"))
        return answer(conn, method, rid, verb, q)
    job.run = forgetful
    job.script = play(lambda r: r.start(), lambda r: r.write(b"done\n"),
                      lambda r: r.end("succeeded", "exit", 0))
    p = waiting_client(job)
    assert p.stdout.readline() == b"done\n"
    time.sleep(0.5)
    job.close()
    try:
        assert p.wait(40) == 125 and b"no node answers at" in p.stderr.read()
    finally:
        p.kill()


def test_closed_stdout_cancels(job):
    def chatter(run):
        run.start()
        while not run.cancelled.wait(0.01):
            run.write(b"y\n" * 1000)
        run.end("cancelled", "cancelled", signal=15)
    job.script = chatter
    p = subprocess.run(["bash", "-c", f"'{AGENT}' submit j --wait | head -n 1; "
                        "echo ${PIPESTATUS[0]}"], capture_output=True, timeout=30,
                       stdin=subprocess.DEVNULL, env=dict(os.environ, AGENT_ADDR=job.addr))
    assert p.stdout == b"y\n141\n"
    assert job.runs[0].cancelled.wait(5)


# ---- logs and output ----

def test_logs_and_output(job):
    job.script = play(lambda r: r.start(), lambda r: r.write(b"out\0\x1b\n", b"e1\ne2\ne3\n"),
                      lambda r: r.end("succeeded", "exit", 0))
    finished(job, 1)
    rid = job.runs[0].id
    assert agent(job, "output", rid).stdout == b"out\0\x1b\n"
    assert agent(job, "logs", "j").stdout == b"e1\ne2\ne3\n"
    assert agent(job, "logs", "-n", "2", rid[-5:]).stdout == b"e2\ne3\n"
    assert agent(job, "logs", "--stdout", rid).stdout == b"out\0\x1b\n"
    assert agent(job, "logs", "--both", rid).stdout == b"out\0\x1b\ne1\ne2\ne3\n"
    assert "stream=both" in job.requests[-1][1]
    p = agent(job, "logs", "01JD9999999999999999999999")
    assert p.returncode == 1 and b"there is no run" in p.stderr


def test_a_jobs_name_before_a_part_of_an_id(node):
    node.jobs["0002"] = node.jobs["j"] = {"name": "0002", "image": "a/b:1", "revision": 1}
    node.script = play(lambda r: r.start(), lambda r: r.write(r.job.encode()),
                       lambda r: r.end("succeeded", "exit", 0))
    for name in ("0002", "j"):
        agent(node, "submit", name, check=True)
    wait_until("both have ended", lambda: all(r.over() for r in node.runs))
    assert node.runs[1].id.endswith("0002")
    assert text(agent(node, "output", "0002")) == text(agent(node, "output", "job/0002")) == "0002"
    assert text(agent(node, "output", "run/0002")) == text(agent(node, "output", "00002")) == "j"


def test_closed_streams(job):
    """A connection must not take the number of a stream that is closed: the node would get what is
    printed, as a request."""
    request = f"DELETE /v1/jobs/j HTTP/1.1\r\nHost: {job.addr}\r\n\r\n".encode()
    job.script = play(lambda r: r.start(), lambda r: r.write(request, b"log\n"),
                      lambda r: r.end("succeeded", "exit", 0))

    def sh(command):
        return subprocess.run(["bash", "-c", f"'{AGENT}' {command}"], capture_output=True,
                              timeout=30, stdin=subprocess.DEVNULL,
                              env=dict(os.environ, AGENT_ADDR=job.addr))
    for command in ("submit j --wait >&-", "submit j --wait 2>&-", "output j >&-", "runs >&-",
                    "submit j --wait <&- >&- 2>&-"):
        assert sh(command).returncode == 0, command
        assert "j" in job.jobs, command
    assert sh("submit j --wait <&- 2>&-").stdout.startswith(b"DELETE")


@pytest.mark.parametrize("command", ["output j", "logs -f --stdout j", "events",
                                     "status --watch"])
def test_reader_goes_away(job, command):
    """Also where SIGPIPE is ignored, as in a unit of systemd: nothing is asked for again."""
    job.script = play(lambda r: r.start(), lambda r: r.write(b"y\n" * 200_000),
                      lambda r: r.end("succeeded", "exit", 0))
    finished(job, 1)
    r, w = os.pipe()
    p = patience.Process(["sh", "-c", f"trap '' PIPE; exec '{AGENT}' {command}"], stdout=w,
                         stderr=subprocess.PIPE, env=dict(os.environ, AGENT_ADDR=job.addr))
    os.close(w)
    os.read(r, 1)
    os.close(r)
    try:
        assert p.wait(4) == 1 and p.stderr.read() == b"agent: cannot write to stdout: Broken pipe\n"
    finally:
        p.kill()


def test_streams_that_do_not_block(job):
    """Whoever shares a pipe or a terminal may have made it so."""
    data = b"y\n" * 200_000
    job.script = play(lambda r: r.start(), lambda r: r.write(r.payload),
                      lambda r: r.end("succeeded", "exit", 0))
    (stdin, to), (out, stdout) = os.pipe(), os.pipe()
    os.set_blocking(stdin, False)
    os.set_blocking(stdout, False)
    p = patience.Process([AGENT, "submit", "j", "--wait"], stdin=stdin, stdout=stdout,
                         env=dict(os.environ, AGENT_ADDR=job.addr))
    os.close(stdin)
    os.close(stdout)
    time.sleep(0.3)
    with open(to, "wb") as f:
        f.write(data)
    time.sleep(0.3)
    with open(out, "rb") as f:
        assert f.read() == data and p.wait() == 0


def test_logs_follow_resumes(job):
    job.script = play(lambda r: r.start(), lambda r: r.write(b"abc", b"x"),
                      lambda r: time.sleep(0.5), lambda r: r.write(b"def"),
                      lambda r: r.end("succeeded", "exit", 0))
    job.cut_follow = [2]
    agent(job, "submit", "j", check=True)
    p = agent(job, "output", "-f", "j")
    assert p.returncode == 0 and p.stdout == b"abcdef", p


# ---- push ----

@pytest.fixture(scope="module")
def layout(tmp_path_factory):
    """An OCI layout with one image of two layers, tag 1."""
    import io
    import tarfile
    top = tmp_path_factory.mktemp("push") / "layout"
    (top / "blobs/sha256").mkdir(parents=True)

    def blob(data):
        digest = hashlib.sha256(data).hexdigest()
        (top / "blobs/sha256" / digest).write_bytes(data)
        return {"digest": "sha256:" + digest, "size": len(data)}

    def layer(name, content):
        b = io.BytesIO()
        with tarfile.open(fileobj=b, mode="w") as t:
            info = tarfile.TarInfo(name)
            info.size = len(content)
            t.addfile(info, io.BytesIO(content))
        return dict(blob(b.getvalue()), mediaType="application/vnd.oci.image.layer.v1.tar")
    layers = [layer("a", os.urandom(2_000_000)), layer("b", b"y")]
    config = dict(blob(json.dumps({
        "architecture": "amd64", "os": "linux", "config": {},
        "rootfs": {"type": "layers", "diff_ids": [x["digest"] for x in layers]}}).encode()),
        mediaType="application/vnd.oci.image.config.v1+json")
    manifest = blob(json.dumps({
        "schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": config, "layers": layers}).encode())
    (top / "oci-layout").write_text('{"imageLayoutVersion":"1.0.0"}')
    (top / "index.json").write_text(json.dumps({"schemaVersion": 2, "manifests": [dict(
        manifest, mediaType="application/vnd.oci.image.manifest.v1+json",
        annotations={"org.opencontainers.image.ref.name": "1"})]}))
    return top


def test_push_only_what_is_missing(node, layout):
    p = agent(node, "push", str(layout), "team/x:1")
    assert p.returncode == 0 and "3 of 3 blobs were new" in text(p), p
    digest = json.loads((layout / "index.json").read_text())["manifests"][0]["digest"]
    stored = node.manifests["team/x:1"]
    assert stored[0] == "application/vnd.oci.image.manifest.v1+json"
    assert stored[1] == (layout / "blobs/sha256" / digest[7:]).read_bytes()
    sent = node.patches
    assert "0 of 3 blobs were new, 0 B sent" in text(agent(node, "push", str(layout), "team/x:2"))
    assert node.patches == sent
    node.mount_from = set(node.blobs)
    node.blobs = {}
    assert "0 of 3" in text(agent(node, "push", str(layout), "other/y:1"))
    assert text(agent(node, "push", "-q", str(layout), "team/x:3")) == digest + "\n"


@pytest.mark.parametrize("form", ["oci-archive", "docker-archive"])
@pytest.mark.parametrize("around", [None, "gzip", "zstd"])
def test_push_archives(node, layout, tmp_path, form, around):
    f = tmp_path / "image.tar"
    subprocess.run(["skopeo", "copy", "-q", f"oci:{layout}:1", f"{form}:{f}:team/y:2"], check=True)
    if around:
        subprocess.run([around, "-q", *(["--rm"] if around == "zstd" else []), str(f)], check=True)
        f = next(tmp_path.iterdir())
    p = agent(node, "push", str(f), env={"TMPDIR": str(tmp_path)})
    assert p.returncode == 0 and text(p).startswith("team/y:2 sha256:"), p
    kind, document = node.manifests["team/y:2"]
    manifest = json.loads(document)
    assert kind == manifest["mediaType"] == "application/vnd.oci.image.manifest.v1+json"
    for d in [manifest["config"], *manifest["layers"]]:
        assert len(node.blobs[d["digest"]]) == d["size"]
    assert len(manifest["layers"]) == 2
    assert [x.name for x in tmp_path.iterdir()] == [f.name]
    # Through a pipe, as 'docker save X | agent push -' does, and as a shell's <(...).
    for name in ("-", "/dev/fd/0"):
        p = agent(node, "push", name, "team/z:3", env={"TMPDIR": str(tmp_path)},
                  input=f.read_bytes())
        assert p.returncode == 0 and text(p).startswith("team/z:3 sha256:"), p
    assert [x.name for x in tmp_path.iterdir()] == [f.name]


@pytest.mark.parametrize("around", ["", "| gzip"])
def test_push_root_file_system(node, tmp_path, around):
    """Any other tar file is the one layer of a new image; the same bytes are the same image."""
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/tool").write_bytes(os.urandom(300_000))
    tar = subprocess.run(["tar", "-C", str(tmp_path), "-c", "bin"], capture_output=True,
                         check=True).stdout
    sent = subprocess.run(f"cat {around}", shell=True, input=tar, capture_output=True,
                          check=True).stdout
    p = agent(node, "push", "-", "team/tool:1", input=sent)
    assert p.returncode == 0 and "2 of 2 blobs were new" in text(p), p
    manifest = json.loads(node.manifests["team/tool:1"][1])
    digest = "sha256:" + hashlib.sha256(tar).hexdigest()
    assert [(x["digest"], x["mediaType"]) for x in manifest["layers"]] == [
        (digest, "application/vnd.oci.image.layer.v1.tar")]
    assert node.blobs[digest] == tar
    config = json.loads(node.blobs[manifest["config"]["digest"]])
    assert config["rootfs"] == {"type": "layers", "diff_ids": [digest]}
    assert config["os"] == "linux" and config["architecture"]
    assert "0 of 2 blobs were new" in text(agent(node, "push", "-", "team/tool:2", input=sent))
    assert node.manifests["team/tool:1"] == node.manifests["team/tool:2"]


def test_push_says_what_is_wrong(node, layout, tmp_path):
    def refused(*args):
        p = agent(node, "push", *map(str, args))
        assert p.returncode == 1 and p.stderr.count(b"\n") == 1
        return p.stderr.decode()
    assert "add REPOSITORY:TAG" in refused(layout)
    assert "No such file" in refused(tmp_path / "none", "a:1")
    assert "is not an OCI layout" in refused(tmp_path, "a:1")
    assert "did the command before it fail?" in refused("-", "a:1")
    root = tmp_path / "root.tar"
    subprocess.run(["tar", "-cf", str(root), "-C", str(layout), "index.json"], check=True)
    assert "neither an OCI layout nor from docker save" in refused(root)
    assert "is not a file, directory or pipe" in refused("/dev/zero", "a:1")
    assert "not a tar archive" in refused("/etc/passwd", "a:1")
    cut = tmp_path / "cut.tar.gz"
    subprocess.run(f"tar -C {layout} -c . | gzip | head -c 100000 > {cut}", shell=True, check=True)
    assert "ends too early" in refused(cut, "a:1")
    # A blob whose bytes are not what its name says: the node finds out.
    bad = tmp_path / "bad"
    subprocess.run(["cp", "-r", str(layout), str(bad)], check=True)
    biggest = max((bad / "blobs/sha256").iterdir(), key=lambda x: x.stat().st_size)
    biggest.write_bytes(b"z" * biggest.stat().st_size)
    assert "not the digest (400)" in refused(bad, "a:1")


# ---- doctor ----

def test_doctor(tmp_path):
    p = agent(None, "doctor", "-o", "json", f"--node.data_dir={tmp_path}",
              "--http.listen=127.0.0.1:0", "--node.user=nobody")
    doc = json.loads(p.stdout)
    rows = {c["name"]: c for c in doc["checks"]}
    assert p.returncode == (0 if doc["ok"] else 1)
    assert doc["ok"] == all(c["verdict"] != "fail" for c in doc["checks"])
    assert rows["kernel"]["found"].startswith(os.uname().release)
    assert "fdatasync" in rows["disk sync"]["found"]
    assert all(c["lost_without"] and c["fix"] for c in doc["checks"])
    assert list(tmp_path.iterdir()) == []
    p = agent(None, "doctor", "--node.user=no-such-user", "--nonsense.key=1")
    assert p.returncode == 1 and "FAIL" in text(p) and "lost:" in text(p)


@pytest.mark.parametrize("user,verdict", [("1234", "ok"), ("1234:1235", "ok"), ("0", "fail"),
                                          ("1234:nobody", "fail"), ("12x", "fail")])
def test_doctor_knows_numbers_of_users(tmp_path, user, verdict):
    """As 'agent serve' takes them."""
    p = agent(None, "doctor", "-o", "json", f"--node.data_dir={tmp_path}", f"--node.user={user}")
    checks = json.loads(p.stdout)["checks"]
    assert [c["verdict"] for c in checks if c["name"] == "user"] == [verdict]
