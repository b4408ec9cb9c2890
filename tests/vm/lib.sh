# What guest scripts share. Source it first: . /root/lib.sh
# shellcheck shell=sh

pass() {
    echo "PASS $1"
}

# fail NAME WHY...
fail() {
    _name=$1
    shift
    echo "FAIL $_name: $*"
}

# check NAME COMMAND...: passes when the command does.
check() {
    _name=$1
    shift
    if _out=$("$@" 2>&1); then
        pass "$_name"
    else
        fail "$_name" "exit $? of '$*': $_out"
    fi
}

# equal NAME WANTED GOT
equal() {
    if [ "$2" = "$3" ]; then
        pass "$1"
    else
        fail "$1" "wanted '$2', got '$3'"
    fi
}

# within SECONDS COMMAND...: tries until it succeeds.
within() {
    _left=$1
    shift
    while ! "$@" >/dev/null 2>&1; do
        _left=$((_left - 1))
        [ "$_left" -gt 0 ] || return 1
        sleep 1
    done
}

# Starts the agent in a cgroup of its own, as systemd would; its pid is in $agent_pid.
start_agent() {
    mkdir -p /sys/fs/cgroup/agent.service
    sh -c 'echo $$ >/sys/fs/cgroup/agent.service/cgroup.procs; exec agent serve "$@"' sh "$@" \
        >/tmp/agent.log 2>&1 &
    agent_pid=$!
    within 20 agent status
}

# The first things that an agent does on a new machine. $1: the image's name, and its archive's.
basics() {
    check "agent version" agent version
    check "agent doctor" agent doctor
    # shellcheck disable=SC3045 # busybox has it
    ulimit -c 0 # as under sudo
    if ! start_agent; then
        fail "agent serve" "$(cat /tmp/agent.log)"
        echo DONE
        exit
    fi
    pass "agent serve"
    check "push" agent push "/root/$1.tar"
    agent submit "lab/$1:1" --wait -- sh -c 'exit 7' >/dev/null 2>&1
    equal "exit code" 7 $?
    check "core limit" agent submit "lab/$1:1" --wait -- \
        grep -E 'core file size +1 +1 ' /proc/self/limits
    equal "payload" "$(head -c 3000000 /dev/zero | tr '\0' x | md5sum)" \
        "$(head -c 3000000 /dev/zero | tr '\0' x | agent submit "lab/$1:1" --wait -- md5sum)"
}

# SIGTERM ends the agent well.
stop_agent() {
    kill -TERM "$agent_pid"
    wait "$agent_pid"
    equal "SIGTERM" 0 $?
}

# One of two machines: m1 or m2, by $GUEST_PLACE. They find each other by $own and $other.
start_member() {
    own=10.9.0.$GUEST_PLACE
    other=10.9.0.$((3 - GUEST_PLACE))
    export AGENT_ADDR="$own:7575"
    ip addr add "$own/24" dev eth0
    ip link set eth0 up || fail "network" "no eth0"
    start_agent --node.name="m$GUEST_PLACE" --auth.insecure=yes --http.listen="$own:7575" \
        --gossip.listen="$own:7946" --gossip.join="$other:7946" --node.slots=2 ||
        fail "agent serve" "$(cat /tmp/agent.log)"
}

# The second machine is there until the first one has seen all, and says so.
wait_for_first() {
    nc -l -p 9999 >/dev/null
    echo DONE
    exit
}
let_second_go() {
    nc "$other" 9999 </dev/null
    echo DONE
}

# ran_on NODE COUNT JOB: runs the job 2 COUNT times; how many of the last COUNT were there.
ran_on() {
    _n=0
    while [ "$_n" -lt $((2 * $2)) ]; do
        run=$(submit "$3")
        ended "$run" 30
        field node <"/tmp/$run"
        echo
        _n=$((_n + 1))
    done | grep . | tail -"$2" | grep -c "$1"
}

# where_and_how COUNT SUBMIT-ARG...: "5 m1 succeeded": where so many runs ran, and how they ended.
where_and_how() {
    _n=$1
    shift
    while [ "$_n" -gt 0 ]; do
        run=$(submit "$@")
        ended "$run" 30
        echo "$(field node <"/tmp/$run") $(field state <"/tmp/$run")"
        _n=$((_n - 1))
    done | sort | uniq -c | sed 's/^ *//'
}

# field NAME <JSON: the value of a member whose name is unique in the text, without quotes.
field() {
    tr -d '\n' | sed -n 's/.*"'"$1"'": *"\{0,1\}\([^",}]*\).*/\1/p' | tr -d ' '
}

# submit ARG...: starts a run of the lab's image, prints its id.
submit() {
    agent submit -o json "$@" </dev/null | field id
}

# ended RUN SECONDS: waits for its end, and leaves its record in /tmp/RUN.
ended() {
    _left=$(($2 * 5))
    while [ "$_left" -gt 0 ]; do
        agent inspect "$1" -o json >"/tmp/$1" 2>/dev/null
        case $(field state <"/tmp/$1") in
        succeeded | failed | timed_out | cancelled | lost) return 0 ;;
        esac
        _left=$((_left - 1))
        sleep 0.2
    done
    return 1
}

# between NAME LEAST MOST GOT: whole numbers.
between() {
    if [ "${4%%.*}" -ge "$2" ] 2>/dev/null && [ "${4%%.*}" -le "$3" ]; then
        pass "$1"
    else
        fail "$1" "wanted $2 to $3, got '$4'"
    fi
}

# Processes in the agent's cgroup and below, beside the agent's own group.
strays() {
    find /sys/fs/cgroup -path '*agent*' -name cgroup.procs -exec cat {} + 2>/dev/null | sort -n
}
