#!/bin/bash
# Output, processes and clean-up for cluster.sh, which sources this file and sets $dir.

need_root() {
    if [ "$(id -u)" -ne 0 ]; then
        echo "demo: needs root, as 'agent serve' does: sudo make $1" >&2
        exit 1
    fi
}

if [ -t 1 ] && [ -z "${NO_COLOR-}" ]; then
    bold=$'\033[1m' dim=$'\033[2m' off=$'\033[0m'
else
    bold='' dim='' off=''
fi
step() { printf '\n%s%s%s\n' "$bold" "$*" "$off"; }
show() { printf '%s$ %s%s\n' "$dim" "$*" "$off"; }
die() {
    printf 'demo: %s\n' "$*" >&2
    exit 1
}

# end_process PID: asks it, waits ten seconds, ends it.
end_process() {
    kill -TERM "$1" 2>/dev/null || true
    for _ in $(seq 200); do
        kill -0 "$1" 2>/dev/null || break
        sleep 0.05
    done
    kill -KILL "$1" 2>/dev/null || true
    wait "$1" 2>/dev/null || true
}

# groups_of LAUNCHER...: the control groups that their processes sit in or made, as directories.
groups_of() {
    local launcher child path
    for launcher in "$@"; do
        for child in $(pgrep -P "$launcher"); do
            cut -d: -f3 "/proc/$child/cgroup" 2>/dev/null || true
        done
    done | grep -o '^/.*agent-[0-9a-f]*' | sort -u | while read -r path; do
        find /sys/fs/cgroup -maxdepth 6 -type d -path "*${path#/}" 2>/dev/null || true
    done | sort -u
}

# remove_groups DIRECTORY...: groups outlive the launcher, because runs may; ours are empty now.
remove_groups() {
    local group
    for group in "$@"; do
        [ ! -d "$group" ] || find "$group" -depth -type d -exec rmdir {} + 2>/dev/null || true
    done
}

# nothing_stays GROUP...: when all nodes have ended. Removes $dir.
# shellcheck disable=SC2154 # dir is the demo's
nothing_stays() {
    local left=0 p group
    for p in /proc/[0-9]*; do
        if [ "${p#/proc/}" != "$$" ] && [ "${p#/proc/}" != "$BASHPID" ] &&
            grep -qaF "$dir/" "$p/cmdline" 2>/dev/null; then
            echo "left: process ${p#/proc/}" && left=1
        fi
    done
    if grep -F "$dir" /proc/self/mountinfo; then
        echo "left: a mount" && left=1
    fi
    for group in "$@"; do
        [ ! -d "$group" ] || { echo "left: cgroup $group" && left=1; }
    done
    rm -rf "$dir"
    [ ! -e "$dir" ] || { echo "left: $dir" && left=1; }
    [ "$left" -eq 0 ] || die "something was left behind"
    echo "no process, no mount, no cgroup, no file of the demo is left"
}

# last_words LINES LOG...
last_words() {
    local lines=$1 log
    shift
    for log in "$@"; do
        [ -s "$log" ] || continue
        echo "demo: the last words of $(basename "$log" .log):" >&2
        tail -n "$lines" "$log" >&2
    done
}

# One that no socket of this machine has, as the kernel's tables say: nobody is knocked at.
free_port() {
    local port
    for port in $(shuf -i 20000-32000 -n 50); do
        if ! grep -qs ":$(printf %04X "$port") " /proc/net/{tcp,udp}{,6}; then
            echo "$port"
            return
        fi
    done
    die "no free port on loopback"
}
