#!/bin/sh
# vm: cpu=Nehalem,-popcnt/Westmere memory=512 timeout=150 part=slow
# Two machines that really differ, as one cluster. The first is x86-64-v1 and has no AES, the second
# is v2 and has: what each can do is CPUID's word, an image that needs more than the first has is
# never sent there, and a job that is faster with AES ends up where that is.
. /root/lib.sh

start_member
if [ "$GUEST_PLACE" = 2 ]; then
    check "AES here" grep -qw aes /proc/cpuinfo
    wait_for_first
fi

submit_to_aes() {
    agent submit -o json --require cpu-cpuid.AESNI lab/busybox:1 -- true </dev/null
}
check "no AES here" test "$(grep -cw aes /proc/cpuinfo)" = 0
for image in busybox level2 level3; do
    agent push "/root/$image.tar" >/dev/null || fail "push $image" "$?"
done
check "the other one's AES is known" within 60 submit_to_aes

# More than anybody has (once all are known), and more than this one has.
nobody() {
    agent submit lab/level3:1 </dev/null 2>&1 | grep 'needs (x86-64-v3)'
}
check "nobody has x86-64-v3" within 60 nobody
agent images >/tmp/images
check "what an image needs is shown" grep -q 'level2.*x86-64-v2' /tmp/images
equal "an image for v2 never comes to v1" "5 m2 succeeded" "$(where_and_how 5 lab/level2:1)"
run=$(submit lab/level2:1)
ended "$run" 30
agent explain "$run" >/tmp/explain 2>&1
check "explain says why" grep -q 'needs x86-64-v2, has x86-64-v1' /tmp/explain

# Ten times slower without AES, and one that is as much slower with it. What the processor has, the
# job sees for itself.
cat >/tmp/jobs.json <<'EOF'
[{"name": "crypt", "image": "lab/busybox:1", "command": ["sh", "-c",
  "if grep -qw aes /proc/cpuinfo; then sleep 0.1; else sleep 1; fi"]},
 {"name": "plain", "image": "lab/busybox:1", "command": ["sh", "-c",
  "if grep -qw aes /proc/cpuinfo; then sleep 1; else sleep 0.1; fi"]}]
EOF
agent apply -f /tmp/jobs.json >/tmp/applied 2>&1 || fail "apply" "$(cat /tmp/applied)"

# The image is at work on both, so that neither is ahead.
for node in m1 m2; do
    run=$(submit --require "node.name=$node" lab/busybox:1 -- true)
    check "a run on $node" ended "$run" 30
done

between "the job that AES makes faster ends up with AES" 9 10 "$(ran_on m2 10 crypt)"
# The only other job has taught that AES is faster, so it is chance when this one first tries m1.
# With measurements from there it must go against that lesson.
equal "the other one is measured without" "3 m1 succeeded" \
    "$(where_and_how 3 --require node.name=m1 plain)"
between "the other one without" 8 10 "$(ran_on m1 10 plain)"
let_second_go
