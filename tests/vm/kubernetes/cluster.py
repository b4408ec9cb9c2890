"""A Kubernetes of two machines. Each machine is a guest with containerd and a kubelet. To save
emulated time, the control plane and CoreDNS run natively, on a bridge that the guests are plugged
into. The caller has namespaces of its own (check.py), so that bridge leads nowhere else."""
import dataclasses
import json
import pathlib
import secrets
import shutil
import subprocess
import time

import lab
import patience
import tiny_image

HERE = pathlib.Path(__file__).resolve().parent
PACKAGING = HERE.parents[2] / "packaging"
MACHINES = {"machine-1": 1, "machine-2": 2}
WAIT_SECONDS = 240
# For the emulator's speed. One thread plays both processors, so the second stays idle (isolcpus).
# Translated code is used again only at the same address (norandmaps).
KERNEL_OPTIONS = "panic=-1 quiet mitigations=off isolcpus=1 norandmaps init_on_alloc=0 nowatchdog"
GUEST_PROGRAMS = ["bin/containerd", "bin/containerd-shim-runc-v2", "bin/ctr", "sbin/runc",
                  "lib/cni/ptp", "lib/cni/host-local", "lib/cni/loopback"]


@dataclasses.dataclass
class Network:
    """{} stands for a machine's number."""
    host: str
    host_in_url: str
    machine: str
    prefix: int
    pods: str
    services: str
    everything: str


NETWORKS = {
    "ipv4": Network("10.9.0.99", "10.9.0.99", "10.9.0.{}", 24, "10.244.{}.0/24", "10.96.0.0/24",
                    "0.0.0.0/0"),
    "ipv6": Network("fd09::99", "[fd09::99]", "fd09::{}", 64, "fd44:{}::/64", "fd96::/112", "::/0"),
}


class Cluster:
    def __init__(self, programs, agent, network, scratch, logs):
        self.programs, self.agent, self.network = programs, agent, network
        self.dir, self.logs = scratch, logs
        self.kubeconfig = scratch / "kubeconfig"
        self.processes = {}

    def start(self):
        self.make_network()
        self.write_credentials()
        lab.make_initrd(self.dir / "initrd", self.programs.kernel_tree, "/bin/busybox")
        root = self.make_root()
        for name, number in MACHINES.items():
            self.configure_machine(root, name, number)
            self.boot_machine(root, name, number)
        self.start_control_plane()
        self.wait_until("both machines are ready", lambda: len(MACHINES) == sum(
            is_ready(node) and not node["spec"].get("taints") for node in self.get("nodes")))

    def start_process(self, name, *command):
        with open(self.logs / f"{name}.log", "wb") as log:
            # With setsid(), Linux gives each guest its own share of a busy machine (autogroup).
            self.processes[name] = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self.dir,
                start_new_session=name in MACHINES)

    def kill_process(self, name):
        process = self.processes.pop(name)
        process.kill()
        process.wait()

    def wait_until(self, what, condition):
        """Returns the condition's first true value."""
        end = patience.clock() + WAIT_SECONDS
        while not (value := condition()):
            ended = [name for name, p in self.processes.items() if p.poll() is not None]
            assert not ended, f"{ended} ended while waiting until {what}"
            assert patience.clock() < end, f"timed out waiting until {what}"
            time.sleep(2)
        return value

    def kubectl(self, *args, check=True):
        """Runs in packaging/fleet, as the manual's commands do. Returns stdout."""
        p = subprocess.run([self.programs.kubernetes / "kubectl", "--kubeconfig", self.kubeconfig,
                            *args], cwd=PACKAGING / "fleet", stdin=subprocess.DEVNULL,
                           capture_output=True, text=True, timeout=WAIT_SECONDS)
        assert not check or p.returncode == 0, (args, p.stdout, p.stderr)
        return p.stdout

    def get(self, kind):
        return json.loads(self.kubectl("-n", "agent", "get", kind, "-o", "json"))["items"]

    def make_network(self):
        net = self.network
        links = lab.run("ip", "-brief", "link", "show", "up")
        assert not links, f"this is not a new network namespace: it has {links}"
        for name, value in {"ipv4/ip_forward": "1", "ipv6/conf/all/forwarding": "1",
                            "ipv6/conf/default/accept_dad": "0"}.items():
            pathlib.Path("/proc/sys/net", name).write_text(value)
        commands = ["link set lo up", "link add lab up type bridge mcast_snooping 0",
                    f"address add {net.host}/{net.prefix} dev lab"]
        for name, n in MACHINES.items():
            commands += [f"tuntap add {name} mode tap", f"link set {name} master lab up",
                         f"route add {net.pods.format(n)} via {net.machine.format(n)}"]
        lab.run("ip", "-batch", "-", input="\n".join(commands) + "\n")
        # The check's own client finds services as a pod does.
        (self.dir / "resolv.conf").write_text(
            f"nameserver {net.host}\nsearch cluster.local\noptions ndots:5\n")
        lab.run("mount", "--bind", self.dir / "resolv.conf", "/etc/resolv.conf")

    def write_credentials(self):
        token = secrets.token_hex(16)
        lab.run("openssl", "genrsa", "-out", self.dir / "accounts.key", "2048")
        (self.dir / "tokens.csv").write_text(f"{token},lab,lab,system:masters\n")
        self.kubeconfig.write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "lab",
            "clusters": [{"name": "lab", "cluster": {
                "server": f"https://{self.network.host_in_url}:6443",
                "insecure-skip-tls-verify": True}}],
            "users": [{"name": "lab", "user": {"token": token}}],
            "contexts": [{"name": "lab", "context": {"cluster": "lab", "user": "lab"}}]}))

    def start_control_plane(self):
        folder, net = self.programs.kubernetes, self.network
        self.start_process("etcd", self.programs.debian / "usr/bin/etcd", "--data-dir=etcd")
        self.start_process(
            "kube-apiserver", folder / "kube-apiserver", "--etcd-servers=http://127.0.0.1:2379",
            f"--bind-address={net.host}", f"--advertise-address={net.host}", "--cert-dir=certs",
            f"--service-cluster-ip-range={net.services}", "--token-auth-file=tokens.csv",
            "--service-account-key-file=accounts.key", "--service-account-issuer=lab",
            "--service-account-signing-key-file=accounts.key", "--authorization-mode=RBAC",
            "--allow-privileged", "--kubelet-preferred-address-types=InternalIP")
        self.wait_until("the API server is ready",
                        lambda: self.kubectl("get", "--raw", "/readyz", check=False) == "ok")
        common = ["--kubeconfig=kubeconfig", "--leader-elect=false", "--secure-port=0"]
        self.start_process("kube-scheduler", folder / "kube-scheduler", *common)
        self.start_process("kube-controller-manager", folder / "kube-controller-manager", *common,
                           "--flex-volume-plugin-dir=plugins")
        (self.dir / "Corefile").write_text(
            f". {{\nbind {net.host}\nkubernetes cluster.local {{\nkubeconfig kubeconfig lab\n}}\n"
            "loadbalance\n}\n")
        self.start_process("coredns", folder / "coredns")

    def make_root(self):
        root = self.dir / "root"
        lab.make_root(str(root), self.agent, self.programs.kernel_tree, "/bin/busybox")
        for program in [self.programs.kubernetes / "kubelet",
                        *(self.programs.debian / "usr" / name for name in GUEST_PROGRAMS)]:
            lab.copy_program(str(root), program)
        lab.run(PACKAGING / "make-image", self.agent, "amd64", "1", root / "root/agent.tar")
        tiny_image.write_docker_save(str(root / "root/pause.tar"), "localhost/pause:1",
                                     config={"Cmd": ["/bin/sleep", "1000000"]})
        shutil.copy(HERE / "machine.sh", root / "root")
        (root / "etc/kubernetes/cni").mkdir(parents=True)
        shutil.copy(self.kubeconfig, root / "etc/kubernetes")
        (root / "etc/kubernetes/kubelet.json").write_text(json.dumps({
            "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
            "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
            "authorization": {"mode": "AlwaysAllow"}, "makeIPTablesUtilChains": False,
            "clusterDNS": [self.network.host], "clusterDomain": "cluster.local", "resolvConf": ""}))
        return root

    def configure_machine(self, root, name, number):
        net = self.network
        (root / "etc/machine-id").write_text(f"{number:032x}\n")
        (root / "etc/kubernetes/machine.env").write_text(
            f"NAME={name}\nADDRESS={net.machine.format(number)}/{net.prefix}\nGATEWAY={net.host}\n")
        (root / "etc/kubernetes/cni/pods.conflist").write_text(json.dumps({
            "cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "ptp", "ipam": {
                "type": "host-local", "subnet": net.pods.format(number),
                "routes": [{"dst": net.everything}]}}]}))

    def boot_machine(self, root, name, number):
        """With the two processors and the 4 GiB that daemonset.yaml requests."""
        disk = self.dir / f"{name}.img"
        lab.make_disk(disk, root, 8192)
        self.start_process(
            name, *lab.QEMU["amd64"], "-cpu", "Westmere", "-m", "5120", "-smp", "2", "-nographic",
            "-nodefaults", "-no-reboot", "-serial", "stdio", "-kernel", self.programs.kernel,
            "-initrd", "initrd", "-drive", f"file={disk},if=virtio,format=raw,cache=unsafe",
            "-netdev", f"tap,id=net,ifname={name},script=no,downscript=no",
            "-device", f"virtio-net-pci,netdev=net,mac=52:54:00:00:09:0{number}",
            "-append", f"{lab.KERNEL['amd64']} {KERNEL_OPTIONS} guest=machine.sh")


def is_ready(pod_or_node):
    return any((c["type"], c["status"]) == ("Ready", "True")
               for c in pod_or_node["status"].get("conditions", []))
