#!/bin/sh
# The guest script of a Kubernetes machine: starts containerd, loads the images, and runs the
# kubelet. cluster.py has written /etc/kubernetes.
set -ex
# shellcheck source=/dev/null
. /etc/kubernetes/machine.env
hostname "$NAME"
sysctl -w net.ipv6.conf.eth0.accept_dad=0 net.ipv6.conf.default.accept_dad=0
ip link set eth0 up
ip address add "$ADDRESS" dev eth0
ip route add default via "$GATEWAY"
# Pods begin with the kernel's defaults, and so without forwarding, as under Calico.
sysctl -w net.core.devconf_inherit_init_net=2
ln -s /run /var/run
# As under systemd. In the root cgroup, each thread would weigh more than all pods together.
mkdir /sys/fs/cgroup/system.slice
echo $$ >/sys/fs/cgroup/system.slice/cgroup.procs
# Emulated processor time is scarce, and memory is not.
export GOGC=800 GODEBUG=asyncpreemptoff=1

cat >/etc/kubernetes/containerd.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
cni = {bin_dir = "/usr/bin", conf_dir = "/etc/kubernetes/cni"}
END
containerd --config /etc/kubernetes/containerd.toml --log-level warn &
until [ -S /run/containerd/containerd.sock ]; do
    sleep 1
done
ctr() {
    /usr/bin/ctr --namespace k8s.io --connect-timeout 5m "$@"
}
ctr images import /root/pause.tar
ctr images import /root/agent.tar
ctr images tag localhost/agent:1 registry.example.org/agent:VERSION registry.example.org/agent:NEXT
kubelet --config /etc/kubernetes/kubelet.json --kubeconfig /etc/kubernetes/kubeconfig \
    --node-ip "${ADDRESS%/*}" --housekeeping-interval 1m
