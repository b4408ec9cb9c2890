#!/bin/bash
# Builds the Debian package and judges it: content, the same bytes twice, unit, manual pages,
# completion, lintian; then a whole life in an empty root: install, upgrade with an edited
# configuration, remove, purge. It also judges the files of `make release` for this architecture.
#
#   LIBS='-lz ...' tests/check/package.sh build 0.2.0-dev
set -u

build=$1
version=$2
export DPKG_DEB_COMPRESSOR_LEVEL=0 # xz at its default level would double this script's time
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
failed=0
fail() {
    echo "package: $*"
    failed=1
}
make_deb() {
    ${MAKE:-make} --no-print-directory -s B="$build" VERSION="$version" deb >"$dir/log" 2>&1 || {
        cat "$dir/log"
        echo "package: make deb failed"
        exit 1
    }
    deb=$build/$(tail -n 1 "$dir/log" | sed 's,.*/,,')
}

make_deb
# Of two snapshots the newer one has to be installed: apt goes by the version alone.
if [[ $version == *-dev && $deb != *+git20* ]] && git rev-parse HEAD >/dev/null 2>&1; then
    fail "the version of a snapshot does not say when it was made: $deb"
fi
cp "$deb" "$dir/first.deb"

# The release builds the package a second time.
arch=$(dpkg --print-architecture)
${MAKE:-make} --no-print-directory -s B="$build" VERSION="$version" ARCHES="$arch" DIRTY=1 \
    RELEASE="$dir/release" release >"$dir/log" 2>&1 || fail "make release failed: $(cat "$dir/log")"
name=$dir/release/$(basename "$deb" .deb)
cmp -s "$name.deb" "$dir/first.deb" || fail "the same tree gave two different packages"
cmp -s "$name" "$build/agent" || fail "the release does not hold the binary that was built"
[ "$(cd "$dir/release" && LC_ALL=C sha256sum --strict -c SHA256SUMS | grep -c ': OK$')" = 5 ] ||
    fail "SHA256SUMS does not verify the binary, the package, the image, the SBOM and the wheel"
grep -q "==== libyaml-dev" "$dir/release/NOTICES" || fail "the release lacks the notices"
grep -qF "$(sha256sum <"$name" | cut -c1-64)" "$name.spdx.json" ||
    fail "the SBOM describes another binary"
for flag in ${LIBS:?the Makefile passes its libraries} -lc; do
    library=${flag#-l}
    library=${library#:lib}
    # libm.a is a script that names libm-2.36.a.
    grep -qE "\"sourceInfo\": .* lib${library%.a}(-[0-9.]+)?\.a[ ,]" "$name.spdx.json" ||
        fail "the SBOM does not name the library of $flag"
done
for source in glibc openssl sqlite3 tzdata; do
    dpkg-deb -f "$deb" Built-Using | grep -qE "(^| )$source \(= [0-9][^)]*\)" ||
        fail "the package does not say which $source it has linked"
done
git init -q "$dir/dirty" && : >"$dir/dirty/new.c"
(cd "$dir/dirty" && DIRTY='' MAKE=false "$OLDPWD/packaging/make-release" build out "$arch" 2>&1) |
    grep -q 'not committed' || fail "a release does not refuse a tree with uncommitted changes"

dpkg-deb -c "$deb" | awk '{ print $1, $2, $6 }' >"$dir/list"
while read -r wanted; do
    grep -qxF -- "$wanted" "$dir/list" || fail "is not in the package: $wanted"
done <<'LIST'
-rwxr-xr-x root/root ./usr/bin/agent
-rw-r--r-- root/root ./lib/systemd/system/agent.service
-rw-r--r-- root/root ./lib/systemd/system/agent-shutdown.service
-rw-r--r-- root/root ./usr/share/agent/agent.conf
-rw-r--r-- root/root ./usr/share/agent/job.schema.json
-rw-r--r-- root/root ./usr/share/doc/agent/agent.conf.example
-rw-r--r-- root/root ./usr/share/man/man8/agent.8.gz
-rw-r--r-- root/root ./usr/share/man/man5/agent.conf.5.gz
-rw-r--r-- root/root ./usr/share/bash-completion/completions/agent
-rw-r--r-- root/root ./usr/share/zsh/vendor-completions/_agent
-rw-r--r-- root/root ./usr/share/fish/vendor_completions.d/agent.fish
-rw-r--r-- root/root ./usr/share/doc/agent/manual/README.md
-rw-r--r-- root/root ./usr/share/doc/agent/fleet/daemonset.yaml
-rw-r--r-- root/root ./usr/share/doc/agent/prometheus/agent-rules.yml
-rw-r--r-- root/root ./usr/share/doc/agent/grafana/agent.json
-rw-r--r-- root/root ./usr/share/doc/agent/copyright
-rw-r--r-- root/root ./usr/share/doc/agent/changelog.gz
LIST

root=$dir/x
dpkg-deb -x "$deb" "$root"
for page in man8/agent.8 man5/agent.conf.5; do
    gzip -dc "$root/usr/share/man/$page.gz" >"$dir/page"
    [ -s "$dir/page" ] || fail "$page is empty"
    warnings=$(LC_ALL=C.UTF-8 MANROFFSEQ='' MANWIDTH=80 man --warnings=w -E UTF-8 -l -Tutf8 -Z \
        "$dir/page" 2>&1 >/dev/null)
    [ -z "$warnings" ] || fail "$page: $warnings"
done
bash -n "$root/usr/share/bash-completion/completions/agent" || fail "the completion does not parse"
"$root/usr/bin/agent" version >/dev/null || fail "the packaged binary does not run"
if command -v systemd-analyze >/dev/null; then
    sed "s,/usr/bin/agent,$root&," "$root/lib/systemd/system/agent.service" >"$dir/agent.service"
    # Debian 12's systemd (252) passes over DelegateSubgroup=, and says so.
    verify=$(systemd-analyze verify --man=no "$dir/agent.service" 2>&1 | grep -F agent.service |
        grep -v "Unknown key 'DelegateSubgroup'")
    [ -z "$verify" ] || fail "unit: $verify"
fi
if command -v lintian >/dev/null; then
    # bad-distribution and the like are for uploads to Debian.
    lintian --allow-root --tag-display-limit 0 --display-info --fail-on error,warning \
        --suppress-tags bogus-mail-host-in-debian-changelog,initial-upload-closes-no-bugs \
        "$deb" >"$dir/lintian" 2>&1 || {
        fail "lintian:"
        cat "$dir/lintian"
    }
    grep unused-override "$dir/lintian" && fail "lintian-overrides has a line that is not needed"
fi

# An empty root with a shell; the tools that the scripts call say what they were asked.
if [ "$(id -u)" -eq 0 ]; then
    root=$dir/root
    mkdir -p "$root"/{bin,usr/bin,usr/sbin,etc,dev,proc,tmp,run} \
        "$root"/var/lib/dpkg/{info,updates}
    : >"$root/var/lib/dpkg/status"
    for tool in sh rm rmdir cat mkdir chmod find grep sed sleep; do
        path=$(command -v "$tool")
        cp -L "$path" "$root/bin/$tool"
        ldd "$path" | grep -o '/[^ ]*' | while read -r lib; do
            mkdir -p "$root${lib%/*}"
            cp -L "$lib" "$root$lib"
        done
    done
    : >"$root/dev/null"
    for tool in usr/sbin/adduser usr/bin/deb-systemd-helper usr/bin/deb-systemd-invoke; do
        printf '#!/bin/sh\necho "%s $*" >>/calls\n' "${tool##*/}" >"$root/$tool"
        chmod 755 "$root/$tool"
    done
    echo 'root:x:0:0:root:/:/bin/sh' >"$root/etc/passwd"
    echo 'root:x:0:' >"$root/etc/group"
    in_root() {
        DEBIAN_FRONTEND=noninteractive dpkg --root="$root" --force-depends "$@" \
            >"$dir/log" 2>&1 </dev/null || {
            fail "dpkg $*:"
            cat "$dir/log"
        }
    }
    # A release before had the long agent.conf as a conffile, edited since: nobody is asked.
    old=$dir/old
    mkdir -p "$old/DEBIAN" "$old/etc/agent"
    echo '# long' >"$old/etc/agent/agent.conf"
    echo /etc/agent/agent.conf >"$old/DEBIAN/conffiles"
    printf '%s\n' 'Package: agent' 'Version: 0.2.0' "Architecture: $(dpkg --print-architecture)" \
        'Maintainer: x <x@localhost>' 'Description: x' >"$old/DEBIAN/control"
    dpkg-deb --build "$old" "$dir/old.deb" >/dev/null
    in_root -i "$dir/old.deb"
    echo '# edited' >>"$root/etc/agent/agent.conf"
    in_root -i "$deb"
    grep -qx '# edited' "$root/etc/agent/agent.conf" || fail "an upgrade from 0.2.0 lost agent.conf"
    in_root -P agent
    [ -e "$root/etc/agent" ] && fail "/etc/agent of 0.2.0 is left after purge"

    # Arguments: the case, its agent.conf, and how many settings are turned on and announced.
    expect_settings() {
        local on='(docker_hub = auto|nat_forwarding = yes)'
        [ "$(grep -cE "^$on" "$2") $(grep -cE "$on" "$dir/log")" = "$3 $3" ] ||
            fail "$1 did not turn on and announce $3 settings: $(cat "$2" "$dir/log")"
    }
    mkdir -p "$root/var/lib/agent/db"
    in_root -i "$deb"
    expect_settings "the package, beside older data," "$root/etc/agent/agent.conf" 0
    rm "$root/etc/agent/agent.conf"
    in_root -i "$deb"
    [ -e "$root/etc/agent/agent.conf" ] && fail "an upgrade made an agent.conf"
    in_root -P agent
    expect_make_install() {
        ${MAKE:-make} --no-print-directory -s B="$build" DESTDIR="$dir/$1" install >"$dir/log" 2>&1
        expect_settings "make install ($1)" "$dir/$1/etc/agent/agent.conf" "$2"
        rm "$dir/$1/etc/agent/agent.conf"
    }
    expect_make_install twice 2
    expect_make_install twice 0
    mkdir -p "$dir/with-data/var/lib/agent"
    expect_make_install with-data 0
    : >"$root/calls"

    in_root -i "$deb"
    expect_settings "a first installation" "$root/etc/agent/agent.conf" 2
    grep -q 'man agent.conf' "$root/etc/agent/agent.conf" || fail "no agent.conf was made"
    [ "$(stat -c %a "$root/etc/agent/conf.d")" = 755 ] || fail "no conf.d of mode 755 was made"
    [ "$(stat -c %a "$root/var/lib/agent" 2>/dev/null)" = 711 ] ||
        fail "no /var/lib/agent of mode 711"
    grep -q '^adduser .*--system.* agent$' "$root/calls" || fail "the user agent was not made"
    grep -qx 'deb-systemd-helper enable agent.service' "$root/calls" ||
        grep -qx 'deb-systemd-helper --quiet was-enabled agent.service' "$root/calls" ||
        fail "the unit was not enabled"
    echo '# edited' >>"$root/etc/agent/agent.conf"
    SUDO_UID=4321 in_root -i "$deb"
    grep -q '^local_users = ' "$root/etc/agent/agent.conf" || fail "sudo's user was not admitted"
    grep -qx '# edited' "$root/etc/agent/agent.conf" || fail "an upgrade lost the edited agent.conf"
    in_root -r agent
    [ -e "$root/usr/bin/agent" ] && fail "the binary is left after remove"
    [ -e "$root/etc/agent/agent.conf" ] || fail "remove took agent.conf away"
    # A job that still runs, as far as the script looks: a process with a run's file open. It sees
    # no process of this machine but those that are started here.
    run=$root/var/lib/agent/runs/01JFAKE.1
    mkdir -p "$run"
    export -f in_root fail
    export root dir run failed
    # shellcheck disable=SC2016 # for the shell inside
    unshare --mount --pid --fork bash -c '
        mount -t proc none "$root/proc" || exit
        sleep infinity >"$run/stdout" &
        job=$!
        group=$root/sys/fs/cgroup/agent-$(printf %04x%04x "$RANDOM" "$RANDOM")
        mkdir -p "${group%/*}"
        if mount -t cgroup2 none "${group%/*}" && mkdir -p "$group/slot-0"; then
            echo "$job" >"$group/slot-0/cgroup.procs"
        fi
        sleep infinity >"$dir/other" &
        in_root -P agent
        kill -0 "$!" || fail "purge ended a process that is no job"
        kill -0 "$job" && fail "purge left a job running"
        [ -d "$group" ] && rmdir "$group/slot-0" "$group" && fail "purge left the cgroup of a job"
        exit "$failed"' 2>"$dir/log" || failed=1
    for left in etc/agent var/lib/agent usr/share/doc/agent lib/systemd; do
        [ -e "$root/$left" ] && fail "/$left is left after purge"
    done

    # The settings of `agent init` need the keys that a purge deletes. A file written by hand stays.
    in_root -i "$deb"
    chmod 711 "$dir" # the user nobody writes the keys
    HOME=$dir XDG_CONFIG_HOME='' "$build/agent" init --config "$root/etc/agent/agent.conf" \
        --node.data_dir="$root/var/lib/agent" --node.user=nobody \
        --gossip.advertise=127.0.0.1:7946 >/dev/null || fail "agent init failed"
    in_root -P agent
    [ -e "$root/etc/agent" ] && fail "the settings of agent init are left after purge"
    in_root -i "$deb"
    echo '[node]' >"$root/etc/agent/conf.d/cluster.conf"
    in_root -P agent
    [ -e "$root/etc/agent/conf.d/cluster.conf" ] || fail "purge took a file written by hand"

    # 'make install' on a machine without the user: in an /etc of its own.
    cp -a /etc "$dir/etc"
    sed -i '/^agent:/d' "$dir"/etc/{passwd,group,shadow,gshadow}
    # shellcheck disable=SC2016 # for the shell inside
    etc=$dir/etc make=${MAKE:-make} build=$build to=$dir/to unshare --mount bash -c '
        mount --bind "$etc" /etc &&
        $make --no-print-directory -s B="$build" PREFIX="$to" SYSCONFDIR="$to/etc" install &&
        id -u agent' >"$dir/log" 2>&1 || {
        fail "make install did not make the user agent:"
        cat "$dir/log"
    }
else
    echo "package: installing was not tried: needs root"
fi

[ "$failed" -eq 0 ] && echo "ok   package: ${deb##*/}, $(stat -c %s "$deb") bytes"
exit "$failed"
