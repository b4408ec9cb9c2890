#!/bin/sh
# vm: cpu=max memory=1024 smp=2 timeout=300 part=slow
# A kernel that lets anybody remove our network rules: a live job keeps its network and its open
# connections, and never reaches the node's own ports.
. /root/lib.sh

world=198.51.100.1
node=198.51.100.2
if ! command -v nft >/dev/null || [ ! -x /usr/bin/ip ]; then
    echo "SKIP flush: nft or ip is not installed"
    echo DONE
    exit
fi
unshare -n sh -c 'echo $$ >/tmp/world; exec sleep 1000' &
within 10 test -s /tmp/world
pid=$(cat /tmp/world)
/usr/bin/ip link add up0 type veth peer name w0 netns "$pid"
/usr/bin/ip addr add $node/24 dev up0
/usr/bin/ip link set up0 up
/usr/bin/ip route add default via $world
nsenter -t "$pid" -n /usr/bin/ip addr add $world/24 dev w0
nsenter -t "$pid" -n /usr/bin/ip link set w0 up
nsenter -t "$pid" -n nc -ll -p 80 -e echo world &
nc -ll -p 80 -e echo node &

agent serve --sandbox.nat_forwarding=yes >/tmp/agent.log 2>&1 &
launcher=$!
check "agent serve" within 30 agent status
check "push" agent push /root/busybox.tar
check "doctor" sh -c 'agent doctor | grep -q "network (firewall) *ok"'
ask="for i in \$(seq 40); do nc -w 40 $world 80 </dev/null; nc -w 40 $node 80 </dev/null; done"
agent submit lab/busybox:1 --wait --network nat -- sh -c "$ask; true" >/tmp/said 2>/dev/null &
job=$!
check "the rules are there" within 30 sh -c 'nft list tables | grep -q agent_'
for _ in 1 2 3 4 5 6; do
    nft flush ruleset
    sleep 1
done
wait $job
equal "the world" 40 "$(grep -c world /tmp/said)"
equal "the node" 0 "$(grep -c node /tmp/said)"
check "made again" grep -q "it has been restored" /tmp/agent.log

# The world sends a line while the launcher stands still, and one when the rules are back.
mkfifo /tmp/lines
nsenter -t "$pid" -n nc -l -p 81 -e cat /tmp/lines &
exec 3<>/tmp/lines
run=$(submit lab/busybox:1 --network nat -- nc $world 81)
echo before >&3
within 40 sh -c "agent output $run | grep -q before" || fail "a connection" "$(agent logs "$run")"
kill -STOP "$launcher"
nft flush ruleset
echo meanwhile >&3
sleep 1
kill -CONT "$launcher"
echo after >&3
check "an open connection goes on" within 40 sh -c "agent output $run | grep -q after"
echo DONE
