"""Real nodes on loopback for the demos. A mask of processor features makes the nodes differ."""
import contextlib
import http.client
import json
import os
import pathlib
import re
import shutil
import socket
import subprocess
import sys
import tarfile
import tempfile
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent / "lib"))
import tiny_image  # noqa: E402

IMAGE = "demo/tools:1"
OPENSSL = "/usr/bin/openssl"
ENDED = {"succeeded", "failed", "timed_out", "cancelled", "lost"}


def find_free_ports(count):
    with contextlib.ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1]
                for _ in range(count)]


def call(port, method, path, body=None, timeout=30, wait=0):
    c = http.client.HTTPConnection("127.0.0.1", port, timeout=timeout)
    try:
        headers = {"Prefer": f"wait={wait}"} if wait else {}
        if isinstance(body, dict):
            body, headers = json.dumps(body), {"Content-Type": "application/json"}
        c.request(method, path, body=body, headers=headers)
        r = c.getresponse()
        data = r.read()
        return r.status, json.loads(data) if data[:1] in (b"{", b"[") else data
    finally:
        c.close()


class Cluster:
    """`masks` has each node's name and mask, `jobs` each job's script, and `settings` further
    settings for every node. The image and the jobs go to the first node."""
    programs = [OPENSSL]
    scripts = {}  # further programs of the image: their text by their path

    def __init__(self, agent, masks, jobs, settings):
        self.agent, self.jobs, self.nodes = os.path.realpath(agent), jobs, []
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix="agent-demo-", dir="/var/tmp"))
        self.dir.chmod(0o711)
        # The user's variables and logins may belong to a real cluster.
        self.env = {name: os.environ[name] for name in ("TERM", "NO_COLOR") if name in os.environ}
        self.env["HOME"] = str(self.dir)
        try:
            self.start_nodes(masks, settings)
            self.wait("every node to know every other", self.whole)
            if jobs:
                self.push()
                self.apply()
                self.wait("the jobs to be known everywhere", self.jobs_known)
        except BaseException:
            self.close()
            raise

    def start_nodes(self, masks, more):
        ports = find_free_ports(2 * len(masks))
        for (name, mask), port, gossip in zip(masks, ports[::2], ports[1::2]):
            settings = {"node.name": name, "node.data_dir": self.dir / name, "node.user": "nobody",
                        "node.capabilities_mask": mask,
                        "http.listen": f"127.0.0.1:{port}", "gossip.listen": f"127.0.0.1:{gossip}",
                        "gossip.join": f"127.0.0.1:{ports[1]}" if self.nodes else "",
                        "sandbox.allow_no_limits": "yes", **more}
            with open(self.dir / f"{name}.log", "wb") as log:
                self.nodes.append((name, port, subprocess.Popen(
                    [self.agent, "serve", *(f"--{k}={v}" for k, v in settings.items() if v != "")],
                    stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=self.env)))

    def command(self, *words, node=0, stdin="", stdout=subprocess.PIPE):
        """Runs a client command against the node with this index, and returns its output."""
        p = subprocess.run([self.agent, *words], input=stdin, stdout=stdout, stderr=subprocess.PIPE,
                           text=True, cwd=self.dir,
                           env={**self.env, "AGENT_ADDR": f"127.0.0.1:{self.nodes[node][1]}"})
        if p.returncode != 0:
            raise SystemExit(f"demo: agent {words[0]} exited with {p.returncode}: {p.stderr}")
        return p.stdout

    def push(self):
        """The image has this machine's busybox, the programs and their libraries."""
        path = self.dir / "image.tar"
        path.write_bytes(tiny_image.busybox_layer("/bin/busybox"))
        listed = subprocess.check_output(["ldd", *self.programs], text=True)
        cache = "/etc/ld.so.cache"  # leads to libraries outside the loader's default folders
        with tarfile.open(path, "a", dereference=True) as tar:
            for name in sorted({*self.programs, *re.findall(r"/[^\s:]+", listed), cache}):
                tar.add(name)
            for name, text in self.scripts.items():
                tiny_image.add(tar, name, text.encode(), 0o755)
        self.command("push", path, IMAGE)

    def put_job(self, job, script, **fields):
        status, body = call(self.nodes[0][1], "PUT", f"/v1/jobs/{job}",
                            {"image": IMAGE, "command": ["/bin/sh", "-c", script], **fields})
        assert status in (200, 201), body

    def apply(self):
        for job, script in self.jobs.items():
            self.put_job(job, script)

    def own_cpu_seconds(self):
        """Processor time of the agents' own processes so far, without that of the runs."""
        agents = {process.pid for _, _, process in self.nodes}
        ticks = 0
        for stat in pathlib.Path("/proc").glob("[0-9]*/stat"):
            try:
                fields = stat.read_text().rpartition(")")[2].split()
                if agents & {int(stat.parent.name), int(fields[1])} and \
                        (stat.parent / "exe").samefile(self.agent):
                    ticks += int(fields[11]) + int(fields[12])
            except (OSError, IndexError):
                pass  # the process has ended
        return ticks / os.sysconf("SC_CLK_TCK")

    def wait(self, what, ready, seconds=60):
        end = time.monotonic() + seconds
        while True:
            try:
                if ready():
                    return
            except OSError:
                pass
            if any(p.poll() is not None for _, _, p in self.nodes) or time.monotonic() > end:
                for name, _, _ in self.nodes:
                    sys.stderr.write((self.dir / f"{name}.log").read_text(errors="replace")[-2000:])
                raise SystemExit(f"demo: waited in vain for {what}")
            time.sleep(0.1)

    def whole(self):
        for _, port, _ in self.nodes:
            status, body = call(port, "GET", "/v1/nodes", timeout=5)
            if status != 200 or sum(n["state"] == "alive" for n in body["nodes"]) < len(self.nodes):
                return False
        return True

    def jobs_known(self):
        return all(call(port, "GET", f"/v1/jobs/{job}", timeout=5)[0] == 200
                   for _, port, _ in self.nodes for job in self.jobs)

    def runs(self):
        out, after = [], ""
        while True:
            status, body = call(self.nodes[0][1], "GET", f"/v1/runs?limit=1000{after}", timeout=60)
            assert status == 200, body
            out += body["runs"]
            if not body.get("next"):
                return out
            after = "&after=" + body["next"]

    def ended(self, ids):
        """Waits for these runs, and returns their records."""
        self.wait("the runs to end",
                  lambda: {r["id"] for r in self.runs() if r["state"] in ENDED} >= set(ids), 300)
        runs = {r["id"]: r for r in self.runs()}
        return [runs[each] for each in ids]

    def close(self):
        for _, _, process in self.nodes:
            process.terminate()
        for _, _, process in self.nodes:
            try:
                process.wait(30)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait(10)
        shutil.rmtree(self.dir)
