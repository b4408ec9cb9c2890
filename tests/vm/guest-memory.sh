#!/bin/sh
# vm: cpu=max memory=768 smp=2 timeout=200 part=slow
# The memory of a job without "memory" grows on cgroup v2, until its node has no room.
. /root/lib.sh

start_agent --node.memory=300MiB --sandbox.memory=16MiB ||
    fail "agent serve" "$(cat /tmp/agent.log)"
agent push /root/busybox.tar >/dev/null || fail "push" "exit $?"
all=$(find /sys/fs/cgroup -type d -name 'agent-????????' ! -name agent-launcher)
between "all runs have one limit" 600000000 805306368 "$(cat "$all/memory.max")"

# start JOB SCRIPT [MEMBERS]: the id of its run.
start() {
    printf '{"name":"%s","image":"lab/busybox:1","command":["sh","-c","%s"],%s}' \
        "$1" "$2" '"retries":{"max":0}'"${3-}" | agent apply -f - >/dev/null
    submit "$1"
}

# holds MIB: a script that keeps so much, and says so.
holds() {
    echo "dd if=/dev/zero bs=$1M count=1 | { head -c 1 >/dev/null; echo up; sleep 150; }"
}

run=$(start sudden 'dd if=/dev/zero of=/dev/null bs=200M count=1')
ended "$run" 60
equal "200 MiB at once: state" succeeded "$(field state <"/tmp/$run")"
equal "200 MiB at once: limit" 268435456 "$(field memory_bytes <"/tmp/$run")"

run=$(start files 'dd if=/dev/zero of=/a bs=1M count=100')
ended "$run" 60
equal "a tmpfs of 100 MiB: state" succeeded "$(field state <"/tmp/$run")"
equal "a tmpfs of 100 MiB: limit" 134217728 "$(field memory_bytes <"/tmp/$run")"

run=$(start endless 'tail /dev/zero')
ended "$run" 60
equal "more than the node has: reason" oom "$(field reason <"/tmp/$run")"
equal "more than the node has: limit" 314572800 "$(field memory_bytes <"/tmp/$run")"

within=$(start within "$(holds 180)" ',"memory":"200MiB"')
within 40 sh -c "agent output $within | grep -q up" || fail "a run holds 180 MiB" "no output"
run=$(start above "$(holds 150)")
ended "$run" 60
equal "a full node: reason" oom "$(field reason <"/tmp/$run")"
check "a full node: the run is told" grep -q "its node ran out of memory" "/tmp/$run"
equal "a full node: the larger run within its limit goes on" running \
    "$(agent inspect "$within" -o json | field state)"
echo DONE
