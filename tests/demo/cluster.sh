#!/bin/bash
# Five nodes on one machine as a closed cluster: TLS between them, tokens for people, gossip with a
# key.
#
#   sudo make demo-cluster        or   AGENT=build/agent tests/demo/cluster.sh
#
# Push to one node, register on another, trigger on a third, run on a fourth; one node joins late,
# one is killed in the middle of a run and brought back. At the end nothing may be left: no process,
# mount, cgroup or file.
set -euo pipefail
exec </dev/null # no run gets the caller's stdin

agent=$(realpath "${AGENT:-build/agent}")
here=$(cd "$(dirname "$0")/../.." && pwd)
. "$(dirname "$0")/lib.sh"
need_root demo-cluster

dir=$(mktemp -d /tmp/agent-cluster-XXXXXX)
chmod 711 "$dir"
declare -A pid port
cgroups=

stop_node() {
    local p=${pid[$1]-}
    [ -n "$p" ] || return 0
    end_process "$p"
    unset "pid[$1]"
}
stop_all() {
    local name
    cgroups="$cgroups $(groups_of "${pid[@]}" || true)"
    for name in "${!pid[@]}"; do
        kill -TERM "${pid[$name]}" 2>/dev/null || true
    done
    for name in "${!pid[@]}"; do
        stop_node "$name"
    done
    # shellcheck disable=SC2086 # a list
    remove_groups $cgroups
}
clean() {
    status=$?
    stop_all
    [ "$status" -eq 0 ] || last_words 12 "$dir"/*.log
    rm -rf "$dir"
    exit "$status"
}
trap clean EXIT
trap 'exit 130' INT TERM

# set_up NAME LABELS COMMAND...: init or join. The settings keep five nodes on one machine apart.
set_up() {
    local name=$1 labels=$2
    shift 2
    port[$name]=$(free_port)
    "$agent" "$@" --config "$dir/etc/$name/agent/agent.conf" --node.name="$name" \
        --node.data_dir="$dir/$name" --node.user=nobody --node.slots=2 --node.labels="$labels" \
        --http.listen="127.0.0.1:${port[$name]}" --gossip.listen="127.0.0.1:$(free_port)" \
        --sandbox.grace=2s
}

join_node() { # NAME [LABELS]
    set_up "$1" "${2-}" join "127.0.0.1:${port[paris]}" --token "$join_token" >"$dir/joined"
    head -n 1 "$dir/joined"
    start_node "$1"
}

start_node() { # NAME
    local name=$1
    "$agent" serve --config "$dir/etc/$name/agent/agent.conf" >>"$dir/$name.log" 2>&1 </dev/null &
    pid[$name]=$!
    for _ in $(seq 200); do
        if at "$name" nodes "$name" >/dev/null 2>"$dir/why"; then
            return
        fi
        kill -0 "${pid[$name]}" 2>/dev/null || die "node $name did not start"
        sleep 0.05
    done
    die "node $name does not answer: $(cat "$dir/why")"
}

# at NAME COMMAND...: a client of that node
at() {
    local name=$1
    shift
    AGENT_ADDR=127.0.0.1:${port[$name]} "$agent" "$@"
}
within() { # SECONDS WHAT...: until it succeeds
    local seconds=$1 begin
    shift
    begin=$(date +%s%N)
    until "$@"; do
        [ $((($(date +%s%N) - begin) / 1000000)) -lt $((seconds * 1000)) ] ||
            die "not within $seconds s: $*"
        sleep 0.05
    done
    took=$((($(date +%s%N) - begin) / 1000000))
}
sees() { # NODE COUNT: that many nodes answered it
    at "$1" status -o json 2>/dev/null | grep -q "\"answered\": *$2[,}]"
}
all_see() {
    local name
    for name in "${!pid[@]}"; do
        sees "$name" "$1" || return 1
    done
}
field() { grep -o "\"$1\": *[^,}]*" | head -n 1 | sed 's/^[^:]*: *//; s/"//g'; }
run_field() { at paris inspect "$1" -o json | field "$2"; }
runs_at() { [ "$(run_field "$1" state)" = running ]; }
knows_job() { at "$1" inspect "$2" >/dev/null 2>&1; }
attempt_is() { [ "$(run_field "$1" attempt)" = "$2" ] && runs_at "$1"; }

# ---------------------------------------------------------------- the story

step "1. The first node makes the cluster's authority, keys and tokens"
show "agent init"
export XDG_CONFIG_HOME=$dir/config # where init saves root's login
set_up paris "" init -o json >"$dir/made"
join_token=$(field join_token <"$dir/made")
AGENT_TOKEN=$(field admin_token <"$dir/made")
export AGENT_TOKEN AGENT_CA=$dir/config/agent/contexts/cluster/ca.pem
start_node paris

step "2. Three more join with an address and a token"
show "agent join 127.0.0.1:${port[paris]} --token agt_..."
join_node tokio
join_node quito
join_node cairo gpu=yes
within 20 all_see 4
at quito status
anonymous=$(AGENT_TOKEN='' at paris nodes 2>&1 || true)
echo "$anonymous" | grep -qi token || die "a stranger was let in: $anonymous"
echo "(without the token: ${anonymous#agent: })"

step "3. Pushed to paris, registered at tokio, triggered at quito, run by cairo"
python3 "$here/tests/lib/tiny_image.py" "$dir/busybox.tar" team/busybox:1
at paris push "$dir/busybox.tar"
cat >"$dir/greet.json" <<'JSON'
{ "name": "greet", "image": "team/busybox:1", "memory": "64MiB", "require": ["gpu=yes"],
  "command": ["sh", "-c", "echo \"from $AGENT_NODE: $(cat)\"; echo done >&2"] }
JSON
show "agent apply -f greet.json            # at tokio"
at tokio apply -f "$dir/greet.json"
within 10 knows_job quito greet
show "echo hello | agent submit greet --wait     # at quito"
begin=$(date +%s%N)
got=$(echo hello | at quito submit greet --wait)
echo "$got   ($((($(date +%s%N) - begin) / 1000000)) ms, the image fetched from paris)"
[ "$got" = "from cairo: hello" ] || die "that is not what was expected: $got"
begin=$(date +%s%N)
got=$(echo again | at quito submit greet --wait)
echo "$got   ($((($(date +%s%N) - begin) / 1000000)) ms)"
run=$(at paris runs -q -n 1)
show "agent inspect $run     # at paris"
at paris inspect "$run"
[ "$(at tokio output "$run")" = "from cairo: again" ] || die "tokio does not have the output"

step "4. A fifth node joins late"
join_node lagos
within 20 all_see 5
echo "every node sees five after $took ms"
cat >"$dir/spread.json" <<'JSON'
{ "name": "spread", "image": "team/busybox:1", "memory": "64MiB",
  "retries": { "max": 3, "delay": "0s" },
  "command": ["sh", "-c", "echo $AGENT_NODE; sleep ${PAUSE:-1}"] }
JSON
at lagos apply -f "$dir/spread.json"
within 10 knows_job quito spread
show "twenty runs, triggered at quito, which has two slots"
declare -A by
ids=$(
    for _ in $(seq 20); do at quito submit spread -o name & done | sed 's,.*/,,'
)
for id in $ids; do
    where=$(at lagos output -f "$id")
    by[$where]=$((${by[$where]-0} + 1))
done
for name in "${!by[@]}"; do echo "  $name ran ${by[$name]}"; done | sort
[ "${#by[@]}" -ge 4 ] || die "the runs were not spread"

step "5. A node is killed while it runs something"
cat >"$dir/long.json" <<'JSON'
{ "name": "long", "image": "team/busybox:1", "memory": "64MiB",
  "retries": { "max": 3, "delay": "0s" }, "require": ["node.name!=quito"],
  "command": ["sh", "-c",
    "test $AGENT_ATTEMPT = 1 && sleep 600; sleep 9; echo \"$AGENT_NODE, attempt $AGENT_ATTEMPT\""] }
JSON
at quito apply -f "$dir/long.json" >/dev/null
id=$(at quito submit long -o name | sed 's,.*/,,')
# Whoever asks is paris, so that one stays.
within 20 runs_at "$id"
victim=$(run_field "$id" node)
if [ "$victim" = paris ]; then
    echo "(paris runs it: another one then)"
    at quito cancel "$id" >/dev/null
    sed -i 's/node.name!=quito"/node.name!=quito", "node.name!=paris"/' "$dir/long.json"
    at quito apply -f "$dir/long.json" >/dev/null
    id=$(at quito submit long -o name | sed 's,.*/,,')
    within 20 runs_at "$id"
    victim=$(run_field "$id" node)
fi
cgroups="$cgroups $(groups_of "${pid[@]}" || true)"
show "kill -9 $victim     # launcher and agent; the run is on it"
for child in $(pgrep -P "${pid[$victim]}"); do
    kill -KILL "$child" 2>/dev/null || true
done
kill -KILL "${pid[$victim]}"
wait "${pid[$victim]}" 2>/dev/null || true
unset "pid[$victim]"
within 60 attempt_is "$id" 2
echo "attempt 2 runs on $(run_field "$id" node) after $took ms"
at quito status | sed -n '1,9p'
start_node "$victim"
within 30 all_see 5
echo "$victim is back: every node sees five after $took ms"
at paris output -f "$id"
at paris runs -n 1

step "6. The keys are replaced; one node drains and leaves"
show "agent key rotate"
at paris key rotate
show "agent drain lagos; agent leave lagos     # at paris"
at paris drain lagos
at paris leave lagos
wait "${pid[lagos]}" || die "lagos ended badly"
unset "pid[lagos]"
at tokio members

step "7. Nothing stays"
stop_all
# shellcheck disable=SC2086 # a list
nothing_stays $cgroups
