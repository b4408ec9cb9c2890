"""`agent dev`, run by ordinary users in a network namespace of the test's."""
import contextlib
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess

import pytest

import lab_image
import netlab
from conftest import AGENT, IMAGE, TOP, Node, children, proc_status, wait_until
from dev_user import User

pytestmark = pytest.mark.not_sanitized("the binary is copied")
FIRST_UID = 1_000_000 + 2 * os.getpid()
# Listens at the usual port, and prints what each client has sent.
LISTENER = """
import socket
server = socket.create_server(("127.0.0.1", 7575))
print("ready", flush=True)
while True:
    with server.accept()[0] as client:
        print(client.recv(4096).decode(), end="", flush=True)
"""
CURL = "curl -s -o /dev/null -w '%{http_code} ' http://127.0.0.1:7575"
PYTHON = "PYTHONPATH=.. python3 -c"


@pytest.fixture
def network():
    with contextlib.closing(netlab.Namespace()) as namespace:
        yield namespace


@pytest.fixture
def user(network, image_tar):
    with contextlib.closing(User(network, AGENT, FIRST_UID)) as made:
        made.skip_without_namespaces()
        shutil.copy(image_tar, made.home / "image.tar")
        shutil.copytree(TOP / "packaging/python/agentjobs", made.top / "agentjobs")
        yield made


@pytest.fixture
def other(network):
    with contextlib.closing(User(network, AGENT, FIRST_UID + 1)) as made:
        yield made


def apply_job(user, name, script, /, **more):
    (user.home / "job.json").write_text(json.dumps(
        {"name": name, "image": IMAGE, "command": ["sh", "-ec", script], **more}))
    return user.sh("agent apply -f job.json")


def run_job(user, script, /, **more):
    apply_job(user, "job", script, **more)
    return user.sh("agent submit --wait job", check=False)


def start_sleeper(user):
    user.sh(f"agent push image.tar; agent submit {IMAGE} sh -c 'trap \"\" TERM INT; sleep 4711'")
    wait_until("the job runs", lambda: "sleep 4711" in user.list_processes())


def start_listener(network, user):
    p = subprocess.Popen(user.enter("python3", "-c", LISTENER), stdout=subprocess.PIPE, text=True)
    network.started.append(p)
    assert p.stdout.readline() == "ready\n"
    return p


def test_it_serves_only_its_user_until_ctrl_c(network, user, other):
    printed = user.start_dev("AGENT_JOIN=127.0.0.1:1 AGENT_JOIN_TOKEN=x AGENT_CONFIG=/absent "
                             "agent dev")
    assert printed.startswith("Dashboard: http://127.0.0.1:7575/\n") and "lacks" in printed
    assert user.token_file.stat().st_mode & 0o777 == 0o600
    token = re.search(r"agt_\w+", user.token_file.read_text())[0]
    assert token not in printed + "".join(user.list_processes())
    listening = network.run("ss", "-Hltun").stdout
    assert re.findall(r"(\S+:\d+) +\S+:\*", listening) == ["127.0.0.1:7575"]
    assert user.sh("agent nodes -q").stdout == "dev\n" and user.sh("agent jobs -q").stderr == ""
    start_sleeper(user)
    (pid1,) = children(user.dev.pid)
    (launcher,) = children(pid1)
    (agent,) = (proc_status(pid) for pid in children(launcher)
                if b"node-process" in pathlib.Path(f"/proc/{pid}/cmdline").read_bytes())
    assert (int(agent["CapPrm"], 16), agent["NoNewPrivs"]) == (0, "1")
    apply_job(user, "hooked", "true", triggers={"hooks": [{"name": "h", "verify": "none"}]})
    calls = f"{CURL}/; {CURL}/v1/jobs; {CURL}/metrics; {CURL}/v2/; {CURL}/v1/hooks/hooked/h -d x"
    assert other.sh(calls).stdout == "200 401 401 401 403 "
    assert user.sh(calls).stdout == "200 401 401 401 202 "
    assert user.sh("agent runs -q -j hooked").stdout.count("\n") == 1
    for script in (f"cat {user.token_file}", f"ls {user.data}", f"HOME={user.home} agent jobs"):
        assert other.sh(script, check=False).returncode != 0, script
    as_root = network.run("env", "-i", f"HOME={user.home}", AGENT, "jobs", check=False)
    assert "a token is needed" in as_root.stderr
    assert "have such a node already" in user.sh("agent dev", check=False).stderr
    user.sh(f"{PYTHON} 'import agentjobs; agentjobs.Client().job(\"hooked\").submit()'")

    waiting = subprocess.Popen(user.enter("agent", "submit", "--wait", IMAGE, "sleep", "4712"),
                               stdin=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
    network.started.append(waiting)
    wait_until("it has started its run", lambda: user.sh("agent runs -q").stdout.count("\n") == 4)
    assert user.stop_dev() == 0
    assert "'agent dev' has ended" in waiting.communicate(timeout=20)[1]
    assert all("audit: refused" in line for line in user.read_log().splitlines())
    assert user.list_processes() == []
    assert not user.data.exists() and not user.token_file.exists()


def test_what_jobs_get(user):
    user.start_dev()
    user.sh("agent push image.tar; echo -n hush | agent secret set key")
    p = run_job(user, f"""id -u; cat /run/agent/secrets/key; echo; ls /sys/class/net; hostname
        touch /tmp/f; chown 5:5 /tmp/f; stat -c %u /tmp/f; test ! -e {user.home}; echo >/dev/null
        ls -A /sys/firmware; nc 127.0.0.1 7575 </dev/null || echo closed""",
                user="1000", secrets=["key"], hostname="box")
    assert p.stdout == "0\nhush\nlo\nbox\n0\nclosed\n", p
    health = "wget -qO /dev/null http://127.0.0.1:7575/healthz; echo reached"
    assert run_job(user, health, network="nat").stdout == "reached\n"
    assert run_job(user, "echo $$", init=False).stdout == "1\n"
    for more, cause in (({"network": "nat", "egress": ["127.0.0.1:1"]}, "cannot have egress"),
                        ({"disk": {"on": "disk"}}, "disk")):
        p = run_job(user, "true", **more)
        assert p.returncode != 0 and cause in p.stderr, (more, p.stderr)
    for _ in range(2):
        p = run_job(user, "ls /c; touch /c/f; ls /c", mounts=[{"cache": "c", "at": "/c"}])
        assert p.stdout == "f\n", p
    apply_job(user, "job", "mkdir -p /out; cat > /out/copy", files="/out")
    user.sh("head -c 400000 /dev/urandom > big; agent submit --wait job < big; "
            "agent files last --to got; cmp big got/copy")
    apply_job(user, "warm", """api=http://$AWS_LAMBDA_RUNTIME_API/2018-06-01/runtime/invocation
        while id=$(wget -SqO /dev/null $api/next 2>&1 | awk '/Request-Id/ { print $2 }'); do
            wget -qO /dev/null --post-data=ok $api/$id/response; done""", worker="lambda")
    user.sh("agent submit --wait warm -d a; agent submit --wait warm -d b")
    workers = json.loads(user.sh("agent workers -o json").stdout)["workers"]
    assert [w["runs"] for w in workers] == [2]
    assert user.read_log() == ""


def test_layers_with_owners_and_deleted_files(user):
    entry = lab_image.entry
    layers = [lab_image.base_layer(),
              lab_image.layer(entry("dir", "d", mode=0o500, uid=7), entry("file", "d/old", uid=7),
                              entry("dir", "e", mode=0), entry("file", "e/gone"),
                              entry("file", "e/kept", mode=0, gid=9)),
              lab_image.layer(entry("file", "d/.wh..wh..opq"), entry("file", "d/new"),
                              entry("file", "e/.wh.gone"))]
    config = json.dumps({"os": "linux", "architecture": "amd64", "rootfs": {
        "type": "layers", "diff_ids": [lab_image.sha(data) for data in layers]}})
    manifest = json.dumps([{"Config": "c", "RepoTags": ["own:1"], "Layers": ["0", "1", "2"]}])
    (user.home / "own.tar").write_bytes(lab_image.layer(
        *(entry("file", str(i), data) for i, data in enumerate(layers)),
        entry("file", "c", config.encode()), entry("file", "manifest.json", manifest.encode())))
    user.start_dev()
    user.sh("agent push own.tar")
    assert user.sh("agent submit --wait own:1 find /d /e -type f").stdout == "/d/new\n/e/kept\n"
    assert user.stop_dev(signal.SIGHUP) == 0 and not user.data.exists()


def test_where_commands_go(network, user):
    with contextlib.closing(Node(network, node__name="real", auth__local_users=user.uid)) as real:
        real.start()
        user.sh(f"agent login {real.addr} --name prod")
        config = user.home / ".config"
        saved = {f: f.read_bytes() for f in config.rglob("*") if f.is_file()}
        user.start_dev()
        p = user.sh("AGENT_PROXY=http://127.0.0.1:1 agent nodes -q")
        assert (p.stdout, p.stderr) == (
            "dev\n", "agent: using the node of 'agent dev', not the context 'prod'\n")
        for command in ("agent nodes -q --context prod", "AGENT_CONTEXT=prod agent nodes -q",
                        f"agent nodes -q --node {real.addr}",
                        f"AGENT_ADDR={real.addr} agent nodes -q"):
            p = user.sh(command)
            assert (p.stdout, p.stderr) == ("real\n", ""), command
        assert "'agent dev' is running" in user.sh("agent context").stderr
        p = user.sh(f"{PYTHON} 'from agentjobs._login import find_login as f\n"
                    "print(f(None).addresses, f(\"prod\").addresses)'")
        assert p.stdout == f"http://127.0.0.1:7575 http://{real.addr}\n" and "agent dev" in p.stderr
        user.token_file.chmod(0o640)
        assert "mode 0600" in user.sh("agent nodes", check=False).stderr
        user.token_file.chmod(0o600)
        elsewhere = user.sh("unshare --map-current-user --net agent nodes", check=False)
        assert "another network namespace" in elsewhere.stderr
        assert user.stop_dev() == 0
        assert {f: f.read_bytes() for f in config.rglob("*") if f.is_file()} == saved
        p = user.sh("agent nodes -q")
        assert (p.stdout, p.stderr) == ("real\n", "")


def test_after_a_kill_nothing_is_sent_to_the_next_listener(network, user, other):
    user.start_dev()
    start_sleeper(user)
    # These two find the node while it lives, and connect after it has died.
    late = "import agentjobs; c = agentjobs.Client(); input(); c.job('job').submit()"
    begun = [subprocess.Popen(user.enter(*words), stdin=subprocess.PIPE, stderr=subprocess.PIPE,
                              text=True)
             for words in (["agent", "secret", "set", "key"],
                           ["PYTHONPATH=..", "python3", "-c", late])]
    network.started += begun
    wait_until("both clients read stdin", lambda: all(
        "pipe_read" in pathlib.Path(f"/proc/{p.pid}/wchan").read_text() for p in begun))
    user.stop_dev(signal.SIGKILL)
    wait_until("the node and its job are gone", lambda: len(user.list_processes()) == len(begun))
    listener = start_listener(network, other)
    for p in begun:
        assert "the node of 'agent dev' has ended" in p.communicate("hush\n")[1]
    for command in "agent jobs", f"{PYTHON} 'import agentjobs; agentjobs.Client()'":
        p = user.sh(command, check=False)
        assert p.returncode != 0 and f"{user.token_file}" in p.stderr and "killed" in p.stderr, p

    addr = re.match(r"Dashboard: (\S+)/", user.start_dev())[1]
    p = user.sh("agent images -q")
    assert (p.stdout, p.stderr) == ("", f"agent: using the node of 'agent dev' at {addr}\n")
    listener.kill()
    assert not addr.endswith(":7575") and listener.communicate()[0] == ""


def test_it_reads_nothing_of_the_machines_node(user):
    if not shutil.which("strace"):
        pytest.skip("there is no strace")
    user.start_dev("strace -f -o trace -e trace=%file agent dev")
    user.sh("agent jobs")
    os.kill(children(user.dev.pid)[0], signal.SIGINT)
    user.dev.communicate(timeout=60)
    trace = (user.home / "trace").read_text()
    assert "/data/tokens" in trace and not re.search(r"etc/agent|var/lib/agent", trace)


def test_what_is_refused(network, user):
    p = network.run("env", "-i", f"HOME={user.home}", AGENT, "dev", check=False)
    assert p.returncode == 2 and "without sudo" in p.stderr
    assert "needs root" in user.sh("agent serve -c /dev/null", check=False).stderr
    for option in "--http.listen=127.0.0.2:1", "--cluster.join=127.0.0.1:1", "--auth.insecure=yes":
        p = user.sh(f"agent dev {option}", check=False)
        assert p.returncode == 2 and "takes no settings of" in p.stderr, p
    assert not (user.home / ".config").exists()
    p = user.sh("agent dev --log.level=loud", check=False)
    assert p.returncode == 2 and "log.level" in p.stderr, p
    p = user.sh("unshare --map-root-user sh -c 'echo 1 > /proc/sys/user/max_user_namespaces; "
                "exec unshare --map-user=5 --map-group=5 agent dev'", check=False)
    assert p.returncode == 1 and "restricts user namespaces" in p.stderr, p
    assert not user.data.exists() and not user.token_file.exists()
