#!/bin/sh
# vm: cpu=max memory=768 smp=2 timeout=500 part=slow
# Where jobs have their control groups on version 2: the limits of the agent's own group hold for
# them, the service can be started again while they live, and they see their own.
. /root/lib.sh
groups=/sys/fs/cgroup
image=lab/busybox:1

# start_in GROUP ARG...: as systemd starts a service there.
start_in() {
    _group=$groups/$1
    shift
    mkdir -p "$_group"
    sh -c 'echo $$ >"$0/cgroup.procs" && exec agent serve "$@"' "$_group" "$@" \
        >>/tmp/agent.log 2>&1 &
    agent_pid=$!
    within 20 agent status
}

# Its agent process goes with it; jobs stay.
kill_agent() {
    kill -KILL "$agent_pid"
    wait "$agent_pid" 2>/dev/null
    within 20 sh -c '! agent status'
}

# Before systemd 254: a service whose group has controllers for children could not be started again.
echo '+memory +cpu +pids +io' >$groups/cgroup.subtree_control
mkdir $groups/agent.service
echo 300M >$groups/agent.service/memory.max
echo '50000 100000' >$groups/agent.service/cpu.max
start_in agent.service || fail "agent serve" "$(cat /tmp/agent.log)"
agent push /root/busybox.tar >/dev/null || fail "push" "exit $?"
equal "old systemd: nothing below the service" "" \
    "$(find $groups/agent.service -mindepth 1 -type d)"
equal "old systemd: 31/32 of the service's memory" 304742400 "$(cat $groups/agent-*/memory.max)"
equal "old systemd: processors of the service" "50000 100000" "$(cat $groups/agent-*/cpu.max)"

see='cd /sys/fs/cgroup; echo $(cat memory.max cpu.max) $(cat /proc/self/cgroup)'
for i in 1 2 3 4; do
    equal "limits seen, run $i" "$((i * 16777216)) 20000 100000 0::/" \
        "$(agent submit $image --wait --memory $((i * 16))MiB --cpus 0.2 -- \
            sh -c "$see" </dev/null)"
done
check "nothing of it can be changed" agent submit $image --wait -- \
    sh -c '! echo max >/sys/fs/cgroup/memory.max && ! mkdir /sys/fs/cgroup/x'

# An upgrade: runs of the old place are taken up again, new ones live below the service.
old=$(submit $image --memory 16MiB -- sh -c 'sleep 25; exit 3')
within 20 sh -c "agent inspect $old -o json | grep -q '\"running\"'"
kill_agent
start_in agent.service/agent-launcher || fail "agent serve, in its leaf" "$(cat /tmp/agent.log)"
equal "after an upgrade: the old run lives" running "$(agent inspect "$old" -o json | field state)"
new=$(submit $image --memory 16MiB -- sleep 40)
within 20 sh -c "agent inspect $new -o json | grep -q '\"running\"'"
check "a new run is below the service" \
    sh -c "cat $groups/agent.service/agent-*/slot-*/cgroup.procs | grep -q ."

# The service starts again while runs live.
kill_agent
start_in agent.service/agent-launcher || fail "agent serve, again" "$(cat /tmp/agent.log)"
equal "after a restart: the run lives" running "$(agent inspect "$new" -o json | field state)"
ended "$new" 90
equal "after a restart: its end" succeeded "$(field state <"/tmp/$new")"
check "after a restart: its memory" test "$(field memory_peak_bytes <"/tmp/$new")" -gt 0
ended "$old" 60
equal "after an upgrade: the old run's end" 3 "$(field exit_code <"/tmp/$old")"
check "after an upgrade: its processor time" \
    awk "BEGIN { exit !($(field cpu_seconds <"/tmp/$old") > 0) }"

kill -TERM "$agent_pid"
wait "$agent_pid"
equal "no group is left" "" \
    "$(find $groups -type d -name 'agent-*' ! -name agent-launcher)"
echo DONE
