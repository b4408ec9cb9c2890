"""Follows packaging/manual/fleets.md on the lab's Kubernetes. Each step builds on those before."""
import concurrent.futures
import contextlib
import http.server
import json
import re
import socket
import subprocess
import threading
import uuid

import tiny_image
from cluster import MACHINES, WAIT_SECONDS, is_ready

IMAGE = "lab/busybox:1"
SERVICE = "agent.agent.svc"
LOAD_RUNS_MAX = 200
UNFINISHED = ("queued", "placed", "preparing", "running")


class Fleet:
    """The DaemonSet's nodes, as a client inside Kubernetes sees them."""

    def __init__(self, cluster):
        self.cluster, self.wait_until = cluster, cluster.wait_until
        self.members = list(MACHINES)  # the machines that the DaemonSet runs on
        self.accepted = {}  # run id: the output that the run has to have
        self.repeated = []  # the error of each command that had to be repeated

    def kubectl(self, *args, **options):
        return self.cluster.kubectl("-n", "agent", *args, **options)

    def call(self, *args, stdin="", check=True):
        p = subprocess.run([self.cluster.agent, *args], input=stdin, capture_output=True, text=True,
                           timeout=WAIT_SECONDS)
        assert not check or p.returncode == 0, (args, p.stdout, p.stderr)
        return p

    def call_until_answered(self, *args, stdin=""):
        """For commands that may be repeated. A pod may be stopping, or its emulator may stall.
        Returns stdout."""
        def try_call():
            p = self.call(*args, stdin=stdin, check=False)
            if p.returncode != 0:
                self.repeated.append(f"{args[0]}: {p.stderr.strip()}")
            return p.returncode == 0 and p

        return self.wait_until(f"agent {args} succeeds", try_call).stdout

    def read(self, *args):
        return json.loads(self.call_until_answered(*args, "-o", "json"))

    def await_end(self, run):
        return self.wait_until(f"run {run} has ended", lambda: (
            record := self.read("inspect", run))["state"] not in UNFINISHED and record)

    def list_pods(self):
        return {pod["spec"].get("nodeName"): pod for pod in self.cluster.get("pods")}

    def await_pods(self, replaced=()):
        """Until each machine has a ready pod that is not among `replaced`."""
        old = {pod["metadata"]["uid"] for pod in replaced}
        for count in range(1, len(self.members) + 1):
            self.wait_until(f"{count} new pods are ready", lambda count=count: count <= sum(
                is_ready(pod) and pod["metadata"]["uid"] not in old
                for pod in self.cluster.get("pods")))
        assert [count_restarts(pod) for pod in self.cluster.get("pods")] == [0] * len(self.members)

    def await_health(self):
        self.wait_until("all is well",
                        lambda: "All is well" in self.call("status", check=False).stdout)
        assert sorted(self.call_until_answered("nodes", "-q").split()) == self.members

    def submit(self, *args):
        return self.call_until_answered("submit", "--idempotency-key", uuid.uuid4().hex,
                                        *args).strip()

    def run_script(self, machine, script, *options):
        """Returns the ended run, and its output."""
        run = self.submit(IMAGE, "--require", f"node.name={machine}", *options, "--", "sh", "-c",
                          script)
        return self.await_end(run), self.call_until_answered("logs", "--stdout", run)

    def start_endless_attempt(self, *options):
        """Starts a run that can succeed only in a later attempt."""
        run = self.submit(IMAGE, *options, "--", "sh", "-c",
                          '[ "$AGENT_ATTEMPT" -gt 1 ] || exec sleep 9999; echo again')
        self.wait_until("the run is running",
                        lambda: self.read("inspect", run)["state"] == "running")
        self.accepted[run] = "again\n"

    @contextlib.contextmanager
    def keep_loaded(self):
        """Submits overlapping runs meanwhile. Afterwards checks every run accepted so far."""
        stop = threading.Event()

        def submit_runs():
            for _ in range(LOAD_RUNS_MAX):
                text = f"run-{len(self.accepted)}"
                self.accepted[self.submit("echo", "--data", text)] = text
                if stop.wait(5):
                    return

        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            before = len(self.accepted)
            load = pool.submit(submit_runs)
            try:
                self.wait_until("the load has begun", lambda: len(self.accepted) >= before + 3)
                yield
            finally:
                stop.set()
            load.result()
        self.check_accepted()

    def check_accepted(self):
        for run, output in self.accepted.items():
            record = self.await_end(run)
            assert record["state"] == "succeeded", record
            assert self.call_until_answered("output", run) == output, record


def count_restarts(pod):
    return pod["status"]["containerStatuses"][0]["restartCount"]


def start_kubernetes(fleet):
    fleet.cluster.start()


def install_daemonset(fleet):
    fleet.cluster.kubectl("apply", "-f", "daemonset.yaml", "-f", "init.yaml")
    fleet.wait_until("init has ended", lambda: "Succeeded" == fleet.kubectl(
        "get", "pod", "init", "-o", "jsonpath={.status.phase}"))
    log = fleet.kubectl("logs", "init")
    join_token = re.search(r"--token (\S+)", log)[1]
    pin, admin_token = re.search(r"--tls-pin (\S+)\s+(\S+)", log).groups()
    fleet.kubectl("create", "secret", "generic", "agent-join", f"--from-literal=token={join_token}")
    fleet.cluster.kubectl("delete", "-f", "init.yaml")
    fleet.await_pods()
    fleet.call_until_answered("login", SERVICE, "--tls-pin", pin, stdin=admin_token)
    fleet.await_health()
    lasting = fleet.call("token", "create", "--name", "fleet", "--scope", "join").stdout.strip()
    fleet.kubectl("patch", "secret", "agent-join", "-p",
                  json.dumps({"stringData": {"token": lasting}}))
    archive = str(fleet.cluster.dir / "busybox.tar")
    tiny_image.write_docker_save(archive, IMAGE)
    fleet.call_until_answered("push", archive)
    fleet.call_until_answered("apply", "-f", "-", stdin=json.dumps(
        {"name": "echo", "image": IMAGE, "command": ["sh", "-c", "sleep 6; cat"]}))


def resolve_service():
    try:
        return {found[4][0] for found in socket.getaddrinfo(SERVICE, None)}
    except socket.gaierror:
        return set()


def enforce_limits(fleet):
    for node in fleet.read("status")["nodes"]:
        assert node["memory_bytes"] <= 4 << 30, "a node offers more than its pod's limit"
    for machine in MACHINES:
        run, _ = fleet.run_script(machine, "dd if=/dev/zero of=/dev/null bs=64M count=1",
                                  "--memory", "32MiB")
        assert (run["state"], run["reason"]) == ("failed", "oom"), run
        run, _ = fleet.run_script(machine, "i=0; while [ $i -lt 2000 ]; do i=$((i+1)); done",
                                  "--cpus", "0.1")
        assert run["state"] == "succeeded" and run["resources"]["cpu_throttled_seconds"] > 0, run
    fleet.await_pods()


class AddressHandler(http.server.BaseHTTPRequestHandler):
    """Answers with the caller's address."""

    def do_GET(self):
        self.wfile.write(f"HTTP/1.0 200 OK\r\n\r\n{self.client_address[0]}".encode())


def reach_service_by_nat(fleet):
    """A job finds a service in the cluster's DNS, and arrives there with its pod's address."""
    host = fleet.cluster.network.host

    class Server(http.server.ThreadingHTTPServer):
        address_family = socket.AF_INET6 if ":" in host else socket.AF_INET

    manifest = fleet.cluster.dir / "web.json"
    manifest.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": [
        {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"},
         "spec": {"clusterIP": "None", "ports": [{"port": 80}]}},
        {"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
         "metadata": {"name": "web", "labels": {"kubernetes.io/service-name": "web"}},
         "addressType": "IPv6" if ":" in host else "IPv4", "ports": [{"port": 80}],
         "endpoints": [{"addresses": [host], "conditions": {"ready": True}}]}]}))
    fleet.cluster.kubectl("apply", "-f", manifest)
    with Server((host, 80), AddressHandler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        for machine, pod in fleet.list_pods().items():
            run, output = fleet.run_script(machine, "wget -q -O - web.default.svc.cluster.local",
                                           "--network", "nat")
            assert output == pod["status"]["podIP"], (run, fleet.call("logs", run["id"]))
        server.shutdown()


def update_under_load(fleet):
    old = fleet.cluster.get("pods")
    fleet.start_endless_attempt()
    with fleet.keep_loaded():
        fleet.kubectl("set", "image", "daemonset/agent", "agent=registry.example.org/agent:NEXT")
        fleet.await_pods(replaced=old)
        fleet.await_health()


def delete_pod(fleet):
    """With no time to drain: the kubelet kills the container and its runs."""
    pod = fleet.list_pods()["machine-1"]
    fleet.start_endless_attempt("--require", "node.name=machine-1")
    with fleet.keep_loaded():
        fleet.kubectl("delete", "pod", pod["metadata"]["name"], "--now")
        fleet.await_pods(replaced=[pod])
        fleet.await_health()


def delete_all_pods(fleet):
    """Every address that the nodes remember is wrong afterwards."""
    old = fleet.cluster.get("pods")
    fleet.start_endless_attempt()
    fleet.kubectl("delete", "pods", "--all", "--now")
    fleet.await_pods(replaced=old)
    fleet.await_health()
    fleet.check_accepted()


def remove_machine(fleet):
    gone, kept = MACHINES
    with fleet.keep_loaded():
        fleet.call("leave", gone, "--wait")
        fleet.wait_until("the service has only the other pod", lambda: resolve_service() == {
            fleet.list_pods()[kept]["status"]["podIP"]})
        pod = fleet.list_pods()[gone]
        assert "running" in pod["status"]["containerStatuses"][0]["state"], pod["status"]
        assert (is_ready(pod), count_restarts(pod)) == (False, 0), pod["status"]
        fleet.cluster.kill_process(gone)
        fleet.kubectl("delete", "node", gone)
    assert fleet.run_script(kept, "echo alone")[1] == "alone\n"
    assert "node_missing" not in [problem["code"] for problem in fleet.read("status")["problems"]]


STEPS = [start_kubernetes, install_daemonset, enforce_limits, reach_service_by_nat,
         update_under_load, delete_pod, delete_all_pods, remove_machine]
