#!/bin/sh
# vm: cpu=max memory=768 smp=2 timeout=200 part=slow
# The memory of other programs counts on cgroup v2: in the machine, and in a limited cgroup.
. /root/lib.sh

# start JOB SCRIPT MEMORY: the id of its run.
start() {
    printf '{"name":"%s","image":"lab/busybox:1","command":["sh","-c","%s"],"memory":"%s"}' \
        "$1" "$2" "$3" | agent apply -f - >/dev/null
    submit "$1"
}

is_taken() {
    agent status | grep -q "other programs leave"
}

# waits_for NAME FILE MIB: a run of so much memory waits until the file, in a tmpfs, is removed.
waits_for() {
    check "$1: status names the other programs" within 20 is_taken
    run=$(start large true "$3MiB")
    ended "$(start small true 32MiB)" 60
    equal "$1: a large run waits" queued "$(agent inspect "$run" -o json | field state)"
    rm "$2"
    ended "$run" 60
    equal "$1: then it runs" succeeded "$(field state <"/tmp/$run")"
}

start_agent || fail "agent serve" "$(cat /tmp/agent.log)"
agent push /root/busybox.tar >/dev/null || fail "push" "exit $?"
mount -o remount,size=600m /dev/shm
dd if=/dev/zero of=/dev/shm/other bs=1M count=350 2>/dev/null
waits_for "machine" /dev/shm/other 400

# The kernel kills a run when another program grows into its memory.
# shellcheck disable=SC2016 # the job's shell expands it
run=$(start bystander '[ $AGENT_ATTEMPT != 1 ] || dd if=/dev/zero bs=300M count=1 | '\
'{ head -c 1 >/dev/null; echo up; sleep 150; }' 400MiB)
within 40 sh -c "agent output $run | grep -q up" || fail "a run holds 300 MiB" "no output"
dd if=/dev/zero of=/dev/shm/other bs=1M count=420 2>/dev/null
rm /dev/shm/other
ended "$run" 60
check "a run below its limit: it is told" grep -q "its machine ran out of memory" "/tmp/$run"
check "a run below its limit: it runs again" agent wait "$run"
stop_agent

echo 400M >/sys/fs/cgroup/agent.service/memory.max
mkdir -p /sys/fs/cgroup/agent.service/agent-launcher
sh -c 'echo $$ >/sys/fs/cgroup/agent.service/agent-launcher/cgroup.procs
    dd if=/dev/zero of=/dev/shm/other bs=1M count=200; exec agent serve' >/tmp/agent.log 2>&1 &
within 40 agent status
waits_for "cgroup" /dev/shm/other 250
echo DONE
