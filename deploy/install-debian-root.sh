#!/usr/bin/env bash
# Builds a Debian 13 system for test machines in the cache, and prints its directory. Needs root.
#
#   install-debian-root.sh            the system, with systemd, Docker 26, both firewalls and qemu
#   install-debian-root.sh docker-28  Docker 28 or later from Debian unstable, as a layer over that system
#   install-debian-root.sh kernel     Debian 13's kernel and its modules, as another layer
set -euo pipefail
PATH=$PATH:/usr/sbin:/sbin

SUITE=trixie
KEYRING=/usr/share/keyrings/debian-archive-keyring.gpg
PACKAGES=(
    systemd systemd-sysv dbus kmod procps iproute2 ca-certificates curl jq busybox-static
    docker.io docker-cli docker-registry apache2-utils
    iptables nftables ufw firewalld wireguard-tools wireguard-go tcpdump iperf3 qemu-system-x86
)
cache=$HOME/.cache/quorate-debian
part=${1:-system}
target=$cache/$part-$(sha256sum <<<"$SUITE ${PACKAGES[*]}" | cut -c 1-12)

die() { echo "install-debian-root: $*" >&2; exit 1; }

# Uses a private sources list and package index, so the machine's apt state does not change.
use_suite() { # use_suite SUITE
    # shellcheck disable=SC2016 # apt expands the variable.
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
    [ -n "$mirror" ] || die "apt lists no Debian mirror; on Debian, run 'apt-get update' first"
    mkdir -p "$work/lists/partial" "$work/cache"
    echo "deb [signed-by=$KEYRING] $mirror $1 main" >"$work/sources.list"
    apt=(-qq -o "Dir::Etc::SourceList=$work/sources.list" -o Dir::Etc::SourceParts=/dev/null
        -o "Dir::State::Lists=$work/lists" -o Dir::State::Status=/dev/null -o "Dir::Cache=$work/cache"
        -o APT::Sandbox::User=root -o Acquire::Languages=none -o Acquire::GzipIndexes=false)
    apt-get "${apt[@]}" update --error-on=any || die "failed to read Debian $1 from $mirror"
}

unpack() { # unpack DIRECTORY PACKAGE...
    local package
    (cd "$work" && apt-get "${apt[@]}" download "${@:2}") || die "failed to download ${*:2}"
    for package in "${@:2}"; do dpkg-deb --extract "$work/$package"_*.deb "$1"; done
}

build_system() {
    use_suite $SUITE
    unpack "$work/tools" mmdebstrap
    # mmdebstrap ignores the machine's apt configuration, which may name a proxy.
    apt-config dump Acquire::http Acquire::https >"$work/apt.conf"
    # In its own mount namespace, so that an interrupted run leaves no mounts in the cache.
    unshare --mount "$work/tools/usr/bin/mmdebstrap" --mode=root --variant=apt --include="${PACKAGES[*]}" \
        --aptopt="$work/apt.conf" --dpkgopt=force-unsafe-io $SUITE "$work/root" "$work/sources.list"
    rm -f "$work/root/etc/apt/apt.conf.d/99mmdebstrap"
}

# Without unstable's runc, which needs a newer glibc.
build_docker() {
    use_suite sid
    unpack "$work/root" docker.io docker-cli containerd
}

build_kernel() {
    local package
    use_suite $SUITE
    package=$(apt-cache "${apt[@]}" depends linux-image-cloud-amd64 | awk '/Depends: linux-image/ { print $2 }')
    unpack "$work/root" "$package"
}

case $part in
    system | kernel) build=build_$part ;;
    docker-28) build=build_docker ;;
    *) die "usage: see the top of $0" ;;
esac
mkdir -p "$cache"
exec 9>"$cache/$part.lock"
flock 9
if [ ! -d "$target" ]; then
    [ "$(id -u)" = 0 ] || die "building a Debian system needs root"
    echo "installing $part for Debian 13 machines" >&2
    work=$(mktemp -d "$cache/.download.XXXXXX")
    trap 'rm -rf --one-file-system "$work"' EXIT
    chmod 755 "$work"
    "$build" >&2
    mv "$work/root" "$target"
fi
printf '%s\n' "$target"
