#!/bin/sh
# vm: cpu=max memory=1024 smp=2 disk=1024 part=slow
# Disks, volumes, caches, devices and results on 6.1 with cgroup v2.
. /root/lib.sh

# job NAME SCRIPT MEMBERS: applies it and runs it; prints what it says.
job() {
    printf '{"name": "%s", "image": "lab/busybox:1", "command": ["sh", "-c", "%s"], %s}' "$@" |
        agent apply -f - >/dev/null && agent submit "$1" --wait </dev/null 2>&1
}
last() {
    agent inspect "$(agent runs -q -n 1)" -o json | field "$1"
}

mkdir -p /srv/all /srv/shared /srv/data /etc/cdi
chown 5000:5000 /srv/shared
echo hello >/srv/data/file
echo '{"cdiVersion": "0.6.0", "kind": "example.com/card", "devices": [{"name": "a",
    "containerEdits": {"deviceNodes": [{"path": "/dev/card", "hostPath": "/dev/zero"}]}}]}' \
    >/etc/cdi/card.json
start_agent --store.min_free_bytes=64MiB --volumes.all=/srv/all \
    "--volumes.data=/srv/data, read-only" "--volumes.shared=/srv/shared, owner=5000:5000" ||
    fail "agent serve" "$(cat /tmp/agent.log)"
check "push" agent push /root/busybox.tar

disk='"disk": {"size": "128MiB", "on": "disk"}, "memory": "32MiB"'
equal "more on disk than in memory" 104857600 \
    "$(job large 'dd if=/dev/zero of=/a bs=1M count=100 2>/dev/null; sync; cat /a | wc -c' "$disk")"
between "its writes are counted once" 100000000 130000000 "$(last io_write_bytes)"
job full 'dd if=/dev/zero of=/a bs=1M count=200' "$disk" >/dev/null
equal "a full disk" "itsdiskwasfull(128MiB)" "$(last detail)"
check "no loop device stays" within 10 sh -c '! ls /sys/block/loop*/loop'

equal "volumes" "hello" "$(job volumes 'touch /a/f /s/f; chown 7 /a/f; cat /d/file' '"mounts": [
    {"volume": "all", "at": "/a"}, {"volume": "shared", "at": "/s"},
    {"volume": "data", "at": "/d"}]')"
equal "their owners" "1879048199 5000" "$(stat -c %u /srv/all/f /srv/shared/f | xargs)"

cache='"mounts": [{"cache": "kept", "at": "/c", "size": "8MiB"}]'
equal "a cache is made" 1 "$(job cached 'echo >>/c/runs; wc -l </c/runs' "$cache")"
equal "and found" 2 "$(agent submit cached --wait </dev/null)"

equal "a device" 3 "$(job card 'head -c 3 /dev/card | wc -c' '"devices": {"example.com/card": 1}')"
job results 'echo kept >/out/a' '"files": "/out"' >/dev/null
equal "results" kept "$(agent files "$(agent runs -q -n 1)" a)"

stop_agent
check "no loop device stays of a cache" within 10 sh -c '! ls /sys/block/loop*/loop'
echo DONE
