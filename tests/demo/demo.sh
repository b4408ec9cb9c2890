#!/bin/bash
# The whole path on one machine, without a network: a node, an image, a job, a run, its result.
#
#   sudo make demo        or   AGENT=build/agent tests/demo/demo.sh
#
# A real root file system (busybox and the openssl program with its libraries) becomes an OCI
# layout, skopeo pushes it, the job encrypts 64 MiB (AES-256-CTR, then HMAC-SHA256 over IV and
# ciphertext), and the result is checked here by decrypting. A second job encrypts 2 GiB on a disk
# of its own, in 128 MiB of memory. At the end nothing may be left: no process, mount, loop device,
# cgroup or file.
set -euo pipefail

agent=$(realpath "${AGENT:-build/agent}")
size_mib=${DEMO_MIB:-64}
large_gib=${DEMO_GIB:-2}
. "$(dirname "$0")/lib.sh"
need_root demo

dir=$(mktemp -d /tmp/agent-demo-XXXXXX)
chmod 711 "$dir"
node=
cgroups=

# Ends the node and takes away what is ours. Then looks whether something stayed.
stop_node() {
    [ -n "$node" ] || return 0
    end_process "$node"
    node=
    # shellcheck disable=SC2086 # a list
    remove_groups $cgroups
}
clean() {
    status=$?
    stop_node
    [ "$status" -eq 0 ] || last_words 20 "$dir/log"
    rm -rf "$dir"
    exit "$status"
}
trap clean EXIT
trap 'exit 130' INT TERM

# ---------------------------------------------------------------- an image out of this machine

make_rootfs() {
    local root=$1 lib
    mkdir -p "$root"/{bin,etc,tmp,usr/bin}
    cp -L /bin/busybox "$root/bin/busybox"
    "$root/bin/busybox" --list | while read -r name; do
        [ "$name" = busybox ] || ln -s busybox "$root/bin/$name"
    done
    cp -L "$(command -v openssl)" "$root/usr/bin/openssl"
    ldd "$(command -v openssl)" | grep -o '/[^ ]*' | sort -u | while read -r lib; do
        install -D -m 755 "$lib" "$root$lib"
    done
    chmod 1777 "$root/tmp"
    echo 'root:x:0:0::/:/bin/sh
job:x:1000:1000::/tmp:/bin/sh' >"$root/etc/passwd"
    echo 'job:x:1000:' >"$root/etc/group"
    cat >"$root/bin/encrypt" <<'SCRIPT'
#!/bin/sh
# stdin to stdout: IV, ciphertext (AES-256-CTR), tag (HMAC-SHA256 over both). Streams.
set -e
cd /tmp
export OPENSSL_CONF=/dev/null
echo "encrypting $(stat -L -c %s "$PAYLOAD_FILE") bytes on $AGENT_NODE, attempt $AGENT_ATTEMPT" >&2
openssl rand -out iv 16
mkfifo copy
openssl dgst -sha256 -mac HMAC -macopt "hexkey:$MAC_KEY" -binary -out tag copy &
iv=$(od -An -v -tx1 iv | tr -d ' \n')
{ cat iv; openssl enc -aes-256-ctr -K "$ENC_KEY" -iv "$iv"; } | tee copy
wait $!
cat tag
echo "done" >&2
SCRIPT
    chmod 755 "$root/bin/encrypt"
    cat >"$root/bin/large" <<'SCRIPT'
#!/bin/sh
# Makes a file of $GIB GiB, encrypts it into a second one, and checks that one by decrypting.
set -e
cd /tmp
export OPENSSL_CONF=/dev/null
crypt() { openssl enc -aes-256-ctr -bufsize 1048576 -K "$ENC_KEY" -iv "$(printf %032x "$1")"; }
dd if=/dev/zero bs=1M count=$((GIB * 1024)) status=none | crypt 1 >plain
crypt 2 <plain >secret
ls -lh plain secret
openssl sha256 -r <plain >"$AGENT_FILES_DIR/plain.sha256"
crypt 2 <secret | openssl sha256 -r | cmp - "$AGENT_FILES_DIR/plain.sha256"
echo "decrypted, and equal"
SCRIPT
    chmod 755 "$root/bin/large"
}

# Puts a file into the layout; prints its descriptor.
blob() {
    local digest
    digest=$(sha256sum "$2" | cut -d' ' -f1)
    cp "$2" "$dir/layout/blobs/sha256/$digest"
    printf '{"mediaType":"application/vnd.oci.image.%s","digest":"sha256:%s","size":%s}' \
        "$1" "$digest" "$(stat -c %s "$2")"
}

make_layout() {
    local layer config manifest arch
    case $(uname -m) in
    x86_64) arch=amd64 ;;
    aarch64) arch=arm64 ;;
    *) arch=$(uname -m) ;;
    esac
    mkdir -p "$dir/layout/blobs/sha256"
    tar -C "$dir/root" --sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner \
        -cf "$dir/layer.tar" .
    layer=$(blob layer.v1.tar "$dir/layer.tar")
    cat >"$dir/config.json" <<JSON
{"architecture":"$arch","os":"linux",
 "config":{"User":"job","WorkingDir":"/tmp","Env":["PATH=/bin:/usr/bin"],
           "Entrypoint":["/bin/encrypt"]},
 "rootfs":{"type":"layers","diff_ids":["sha256:$(sha256sum "$dir/layer.tar" | cut -d' ' -f1)"]}}
JSON
    config=$(blob config.v1+json "$dir/config.json")
    cat >"$dir/manifest.json" <<JSON
{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json",
 "config":$config,"layers":[$layer]}
JSON
    manifest=$(blob manifest.v1+json "$dir/manifest.json")
    printf '{"schemaVersion":2,"manifests":[%s,"annotations":{"%s":"1"}}]}' "${manifest%\}}" \
        org.opencontainers.image.ref.name >"$dir/layout/index.json"
    echo '{"imageLayoutVersion":"1.0.0"}' >"$dir/layout/oci-layout"
    rm -f "$dir/layer.tar"
}

# ---------------------------------------------------------------- the node

start_node() {
    local port
    port=$(free_port)
    export AGENT_ADDR=127.0.0.1:$port
    "$agent" serve --node.data_dir="$dir/data" --node.user=nobody --http.listen="$AGENT_ADDR" \
        --gossip.listen="127.0.0.1:$(free_port)" >"$dir/log" 2>&1 </dev/null &
    node=$!
    for _ in $(seq 200); do
        if "$agent" status >/dev/null 2>&1; then
            return
        fi
        kill -0 "$node" 2>/dev/null || die "the node did not start"
        sleep 0.05
    done
    die "the node does not answer"
}

# ---------------------------------------------------------------- more data than memory

large_job() {
    local room
    room=$(df -B1G --output=avail "$dir" | tail -1)
    if [ ! -e /dev/loop-control ] || [ "$room" -lt "$((2 * large_gib + 4))" ]; then
        echo "(left out: it needs /dev/loop-control and $((2 * large_gib + 4)) GiB free in $dir)"
        return
    fi
    cat >"$dir/large.json" <<JSON
{ "name": "large", "image": "team/encrypt:1", "entrypoint": ["/bin/large"],
  "memory": "128MiB", "disk": "$((2 * large_gib + 1))GiB", "files": "/out",
  "env": { "ENC_KEY": "$enc_key", "GIB": "$large_gib" } }
JSON
    sed "s/$enc_key/.../" "$dir/large.json"
    "$agent" apply -f "$dir/large.json"
    show "agent submit large --wait"
    "$agent" submit large --wait --progress "$progress" </dev/null
    run=$("$agent" runs -q -n 1)
    show "agent inspect $run"
    "$agent" inspect "$run"
    show "agent files $run"
    "$agent" files "$run"
}

# ---------------------------------------------------------------- the story

step "1. A node"
show "agent serve --node.data_dir=... --http.listen=127.0.0.1:PORT"
start_node
"$agent" nodes

step "2. An image: busybox and openssl of this machine, pushed by skopeo"
make_rootfs "$dir/root"
make_layout
show "skopeo copy oci:layout:1 docker://$AGENT_ADDR/team/encrypt:1"
skopeo copy -q --dest-tls-verify=false "oci:$dir/layout:1" "docker://$AGENT_ADDR/team/encrypt:1"
"$agent" images

step "3. A job"
enc_key=$(openssl rand -hex 32)
mac_key=$(openssl rand -hex 32)
cat >"$dir/encrypt.json" <<JSON
{ "name": "encrypt", "image": "team/encrypt:1", "memory": "128MiB", "timeout": "5m",
  "env": { "ENC_KEY": "$enc_key", "MAC_KEY": "$mac_key" } }
JSON
sed "s/$enc_key/.../; s/$mac_key/.../" "$dir/encrypt.json"
show "agent apply -f encrypt.json"
"$agent" apply -f "$dir/encrypt.json"

step "4. A run: $size_mib MiB in, encrypted out"
head -c "$((size_mib * 1024 * 1024))" /dev/urandom >"$dir/plain"
show "agent submit encrypt --wait < plain > secret"
progress=auto
[ -t 2 ] || progress=never
start=$(date +%s.%N)
"$agent" submit encrypt --wait --progress "$progress" <"$dir/plain" >"$dir/secret"
end=$(date +%s.%N)
awk -v a="$start" -v b="$end" -v m="$size_mib" \
    'BEGIN { printf "%.2f s from submit to result, %.0f MiB/s\n", b - a, m / (b - a) }'

step "5. Is it right?"
total=$(stat -c %s "$dir/secret")
[ "$total" -eq "$((size_mib * 1024 * 1024 + 16 + 32))" ] || die "the result has $total bytes"
want=$(tail -c 32 "$dir/secret" | od -An -v -tx1 | tr -d ' \n')
got=$(head -c -32 "$dir/secret" |
    openssl dgst -sha256 -mac HMAC -macopt "hexkey:$mac_key" -binary | od -An -v -tx1 | tr -d ' \n')
[ "$want" = "$got" ] || die "the HMAC is wrong"
iv=$(head -c 16 "$dir/secret" | od -An -v -tx1 | tr -d ' \n')
head -c -32 "$dir/secret" | tail -c +17 |
    openssl enc -d -aes-256-ctr -K "$enc_key" -iv "$iv" | cmp - "$dir/plain" ||
    die "decrypting does not give the payload back"
! cmp -s -n 4096 "$dir/secret" "$dir/plain" || die "the result is not encrypted"
echo "HMAC verified, decrypted, equal to the payload"

step "6. What the node knows of it"
run=$("$agent" runs -q -n 1)
show "agent inspect $run"
"$agent" inspect "$run"
show "agent logs $run"
"$agent" logs "$run"

step "7. More data than memory: twice $large_gib GiB in 128 MiB"
large_job

step "8. The node as a whole"
show "agent status"
"$agent" status

step "9. Nothing stays"
cgroups=$(groups_of "$node")
[ -n "$cgroups" ] || echo "(no cgroup of the node's slots was seen: nothing to look for there)"
stop_node
# The kernel lets go of a loop device after its last mount, when it has freed the file.
has_loop_device() { grep -qs "$dir" /sys/block/loop*/loop/backing_file; }
for _ in $(seq 300); do
    has_loop_device || break
    sleep 0.1
done
! has_loop_device || die "a loop device stays"
# shellcheck disable=SC2086 # a list
nothing_stays $cgroups
