#!/bin/bash
# Do a newcomer's first commands work? Makes a minimal Debian in a scratch directory, with make as
# its only addition, and runs each target there in a new clone of the committed tree. No service may
# be enabled afterwards.
#
#   sudo tests/check/fresh.sh bookworm|trixie TARGET...
#
# Needs root, mmdebstrap and a Debian mirror (the machine's own apt sources are used).
set -eu

if [ $# -lt 2 ] || [ "$(id -u)" -ne 0 ]; then
    echo "usage: sudo tests/check/fresh.sh bookworm|trixie TARGET..." >&2
    exit 2
fi
release=$1
shift
top=$(git -C "$(dirname "$0")" rev-parse --show-toplevel)
root=$(mktemp -d -p /var/tmp)
trap 'rm -rf --one-file-system "$root"' EXIT
chmod 755 "$root"

# By pivot_root, because the kernel refuses user namespaces to a process in a chroot. The mounts end
# with their namespace.
run_inside() {
    unshare --mount --propagation private sh -ec '
        mount --bind "$0" "$0" && cd "$0"
        for dir in proc dev sys; do mount --rbind /$dir $dir; done
        pivot_root . mnt && umount -l /mnt && cd /src
        exec env -i HOME=/root LANG=C.UTF-8 PATH=/usr/sbin:/usr/bin:/sbin:/bin "$@"' "$root" "$@"
}

list_enabled() {
    find "$root/etc" -type l \( -path '*/system/*.wants/*.s*' -o -path '*/rc2.d/S*' \) | sort
}

CODENAME=$release "$top/packaging/debian-root" --variant=minbase --include=make "$root"
cp /etc/hosts "$root/etc/hosts"
enabled=$(list_enabled)
for target in "$@"; do
    rm -rf "${root:?}/src"
    git clone -q --no-hardlinks "$top" "$root/src"
    start=$SECONDS
    run_inside make "$target"
    echo "ok   fresh: make $target on $release in $((SECONDS - start)) s," \
        "with $(grep -c '^Package:' "$root/var/lib/dpkg/status") packages in all"
done
if [ "$(list_enabled)" != "$enabled" ]; then
    echo "FAIL fresh: services are enabled: $(list_enabled)"
    exit 1
fi
