#!/bin/sh
# vm: cpu=max memory=1536 smp=2 disk=1024 timeout=400 part=slow programs=podman,conmon,runc
# The agent's image under podman on cgroup v2: the container's limits and the jobs' hold.
. /root/lib.sh

if [ ! -x /usr/bin/podman ] || ! command -v runc >/dev/null; then
    echo "SKIP podman: podman and runc are not installed on the host"
    echo DONE
    exit
fi
mkdir -p /etc/containers /var/tmp /var/lib/node
echo '{"default": [{"type": "insecureAcceptAnything"}]}' >/etc/containers/policy.json
printf '[network]\nnetwork_backend = "cni"\n' >/etc/containers/containers.conf
podman() {
    /usr/bin/podman --storage-driver vfs --cgroup-manager cgroupfs --events-backend none \
        --runtime runc "$@"
}
check "load" podman load -i /root/agent.tar

# In its own cgroup namespace, as under Docker; and in the host's, as a privileged pod is.
for namespace in private host; do
    check "$namespace: run" podman run -d --name node --network none --privileged --memory 512m \
        --cpus 1 --cgroupns "$namespace" -v /var/lib/node:/var/lib/agent localhost/agent:1
    check "$namespace: answers" within 30 podman exec node agent status
    podman exec -i node agent push - lab/busybox:1 </root/busybox.tar >/dev/null 2>&1
    equal "$namespace: a run" hello \
        "$(podman exec node agent submit --wait lab/busybox:1 echo hello)"
    # shellcheck disable=SC2016 # for the job's shell
    podman exec node agent submit --wait --memory 32MiB lab/busybox:1 -- \
        sh -c 'a=$(head -c 100000000 /dev/zero | tr "\0" x)' >/dev/null 2>&1
    podman exec node agent runs -n 1 >/tmp/last
    check "$namespace: the job's limit" grep -q oom /tmp/last
    offered=$(podman exec node agent status -o json |
        sed -n 's/.*"memory_bytes": *\([0-9]*\).*/\1/p' | head -n 1)
    check "$namespace: the container's limit" test "$offered" -le 536870912
    check "$namespace: runs are in the container's group" sh -c \
        '! ls -d /sys/fs/cgroup/agent-* &&
        find /sys/fs/cgroup/libpod_parent -name "agent-????????" | grep .'
    check "$namespace: stop" podman stop --time 60 node
    podman rm node >/dev/null
done
podman run --rm --network none --cap-add ALL -v /var/lib/node:/var/lib/agent \
    localhost/agent:1 >/tmp/refused 2>&1
check "not privileged: refused" grep -q "no limit of a job could be enforced" /tmp/refused
echo DONE
