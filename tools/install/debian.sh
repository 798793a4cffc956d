#!/usr/bin/env bash
# Unpacks Debian packages into ~/.cache, unless they are there, and prints the path. Installs nothing on this system.
#
#   debian.sh etcd       etcd 3.5 or later: QUORATE_ETCD, this system's if it is that recent, or Debian 13's
#   debian.sh promtool   the program that tests the alert rules
#   debian.sh rpm        rpm, rpmbuild, rpmkeys and rpmsign in bin
#   debian.sh qemu-user  qemu-CPU-static in usr/bin, and arm64's C and C++ libraries in usr/aarch64-linux-gnu
#   debian.sh mariadb    MariaDB's server and client, with the libraries that this system lacks
#   debian.sh glewlwyd   an OpenID Connect provider, with the libraries that this system lacks
#   debian.sh uutils     uutils coreutils as usr/bin/coreutils, with the libraries that this system lacks
#   debian.sh wireguard  wg, wireguard-go and tcpdump in usr/bin
#   debian.sh glusterfs-12, glusterfs-13
#                        an apt repository for that Debian's test machines, with GlusterFS and Python's PostgreSQL driver
#   debian.sh patroni    Debian 13 with the packages of deploy/examples/patroni, for `docker import`. Needs root
#
# Layers for `machines.sh ID system`:
#
#   debian.sh puppet     Puppet, over this system
#   debian.sh system     Debian 13, with systemd, Docker 26, both firewalls and qemu. Needs root
#   debian.sh system-12  Debian 12, with systemd, Docker 20.10 and both firewalls. Needs root
#   debian.sh docker-28  Docker 28 or later from Debian unstable, over Debian 13
#   debian.sh kernel     Debian 13's kernel and its modules
#
#   debian.sh bare-12, bare-13
#                        in system/, that Debian with systemd, OpenSSH, sudo and curl; in mirror/, an apt repository
#                        with Docker and Quorate's dependencies. Needs root
set -euo pipefail
PATH=$PATH:/usr/sbin:/sbin

SUITE=trixie
KEYRING=/usr/share/keyrings/debian-archive-keyring.gpg
PACKAGES=(
    systemd systemd-sysv dbus kmod procps iproute2 ca-certificates curl jq busybox-static git python3
    docker.io docker-registry apache2-utils restic rsync needrestart
    iptables nftables ufw firewalld wireguard-tools wireguard-go tcpdump iperf3
)
ONLY_13=(docker-cli docker-buildx qemu-system-x86)
BARE=(systemd systemd-sysv dbus procps iproute2 ca-certificates curl openssh-server sudo)
MIRRORED=(docker.io iptables nftables rsync busybox-static)
cache=$HOME/.cache/quorate-debian
part=${1:-}
apt=(-qq -o "APT::Sandbox::User=$(id -un)")

die() { echo "debian.sh: $*" >&2; exit 1; }

# Uses a private sources list and package index, so the machine's apt state does not change.
use_suite() { # use_suite SUITE
    # shellcheck disable=SC2016 # apt expands the variable.
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
    [ -n "$mirror" ] || die "apt lists no Debian mirror; on Debian, run 'apt-get update' first"
    mkdir -p "$work/lists/partial" "$work/cache"
    echo "deb [signed-by=$KEYRING] $mirror $1 main" >"$work/sources.list"
    apt+=(-o "Dir::Etc::SourceList=$work/sources.list" -o Dir::Etc::SourceParts=/dev/null
        -o "Dir::State::Lists=$work/lists" -o Dir::State::Status=/dev/null -o "Dir::Cache=$work/cache"
        -o Acquire::Languages=none -o Acquire::GzipIndexes=false)
    apt-get "${apt[@]}" update --error-on=any || die "failed to read Debian $1 from $mirror"
}

download() { # download DIRECTORY PACKAGE...
    (cd "$1" && apt-get "${apt[@]}" download "${@:2}") || die "failed to download ${*:2}; run 'apt-get update' first"
}

unpack() { # unpack DIRECTORY PACKAGE...
    local package
    download "$work" "${@:2}"
    for package in "${@:2}"; do dpkg-deb --extract "$work/$package"_*.deb "$1"; done
}

# Sets `packages` to these, and those of their dependencies that this system lacks.
resolve() { # resolve PACKAGE...
    local plan
    plan=$(apt-get --simulate --no-install-recommends install "$@") || die "failed to find $*; run 'apt-get update' first"
    mapfile -t packages < <({ printf '%s\n' "$@"; awk '$1 == "Inst" { print $2 }' <<<"$plan"; } | sort -u)
}

is_recent_etcd() { # is_recent_etcd PROGRAM
    local version
    version=$("$1" --version 2>/dev/null | sed -n 's/^etcd Version: //p') || return 1
    printf '3.5\n%s\n' "$version" | sort --version-sort --check=quiet
}

# Each build_ function creates $work/root, a file or a directory.
build_etcd() {
    if is_recent_etcd etcd; then
        ln -s "$(command -v etcd)" "$work/root"
        return
    fi
    use_suite $SUITE
    unpack "$work/package" etcd-server
    mv "$work/package/usr/bin/etcd" "$work/root"
    is_recent_etcd "$work/root" || die "the etcd of Debian $SUITE does not run on this machine; set QUORATE_ETCD to another"
}

build_promtool() {
    # Since Debian 13 it is a package of its own.
    local package=promtool
    apt-cache show $package 2>/dev/null | grep '^Package:' >/dev/null || package=prometheus
    unpack "$work/package" $package
    mv "$work/package/usr/bin/promtool" "$work/root"
}

# Writes an apt repository with these packages, and those of their dependencies that SYSTEM lacks.
write_repository() { # write_repository DIRECTORY SYSTEM PACKAGE...
    mkdir -p "$1"
    apt-get "${apt[@]}" -o "Dir::State::Status=$2/var/lib/dpkg/status" -o "Dir::Cache::Archives=$1" \
        --download-only --no-install-recommends install "${@:3}"
    (cd "$1" && dpkg-scanpackages . >Packages)
}

build_glusterfs() { use_suite "$1" && write_repository "$work/root" "$("$0" "$2")" glusterfs-server python3-psycopg2; }

build_glusterfs_12() { build_glusterfs bookworm system-12; }

build_glusterfs_13() { build_glusterfs $SUITE system; }

build_glewlwyd() {
    resolve glewlwyd glewlwyd-common dbconfig-no-thanks
    unpack "$work/root" "${packages[@]}"
}

build_mariadb() {
    resolve mariadb-server-core mariadb-client-core
    unpack "$work/root" "${packages[@]}"
}

build_rpm() {
    local program
    resolve rpm rpm-common
    unpack "$work/root" "${packages[@]}"
    for program in rpm{,build,keys,sign}; do
        install -D /dev/stdin "$work/root/bin/$program" <<'WRAPPER'
#!/bin/sh
usr=${0%/*}/../usr
LD_LIBRARY_PATH=$usr/lib/$(uname -m)-linux-gnu RPM_CONFIGDIR=$usr/lib/rpm exec "$usr/bin/${0##*/}" "$@"
WRAPPER
    done
}

build_qemu_user() { unpack "$work/root" qemu-user-static {libc6,libgcc-s1,libstdc++6}-arm64-cross; }

build_puppet() {
    resolve puppet-agent
    unpack "$work/root" "${packages[@]}"
    # These facts would query a cloud's metadata service on every run.
    install -D -m 644 /dev/stdin "$work/root/etc/facter/facter.conf" <<'CONF'
facts : {
  blocklist : [ "EC2", "GCE", "az_metadata", "cloud" ]
}
CONF
    # A machine gets no /var from its layers, and Puppet does not create /var/lib/puppet.
    printf '%s\n' '[main]' 'ssldir = /var/cache/puppet/ssl' >"$work/root/etc/puppet/puppet.conf"
}

build_uutils() {
    resolve rust-coreutils
    unpack "$work/root" "${packages[@]}"
}

build_wireguard() {
    resolve wireguard-tools wireguard-go tcpdump
    unpack "$work/root" "${packages[@]}"
    # Some releases of the package call the program `wireguard`.
    [ -e "$work/root/usr/bin/wireguard-go" ] || ln -s wireguard "$work/root/usr/bin/wireguard-go"
}

bootstrap() { # bootstrap MMDEBSTRAP_OPTION...
    [ "$(id -u)" = 0 ] || die "building a Debian system needs root"
    use_suite "$SUITE"
    unpack "$work/tools" mmdebstrap
    # mmdebstrap ignores the machine's apt configuration, which may name a proxy.
    apt-config dump Acquire::http Acquire::https >"$work/apt.conf"
    # In its own mount namespace, so that an interrupted run leaves no mounts in the cache.
    PATH=$work/tools/usr/bin:$PATH unshare --mount mmdebstrap --mode=root --variant=apt "$@" \
        --aptopt="$work/apt.conf" --dpkgopt=force-unsafe-io "$SUITE" "$work/root" "$work/sources.list"
    rm -f "$work/root/etc/apt/apt.conf.d/99mmdebstrap"
}

build_system() { bootstrap --include="${PACKAGES[*]} ${ONLY_13[*]}"; }

build_system_12() {
    SUITE=bookworm bootstrap --include="${PACKAGES[*]}"
    # Its package calls the program `wireguard`.
    [ -e "$work/root/usr/bin/wireguard-go" ] || ln -s wireguard "$work/root/usr/bin/wireguard-go"
}

build_bare() { # build_bare MIRRORED_PACKAGE...
    bootstrap --include="${BARE[*]}"
    mv "$work/root" "$work/system"
    # Test machines lose power while dpkg runs.
    rm "$work/system/etc/dpkg/dpkg.cfg.d/99mmdebstrap"
    write_repository "$work/root/mirror" "$work/system" "$@"
    mv "$work/system" "$work/root/"
}

build_bare_12() { SUITE=bookworm build_bare "${MIRRORED[@]}"; }

build_bare_13() { build_bare "${MIRRORED[@]}" docker-cli; }

# Without documentation and the JIT compiler, which every test machine would have to unpack.
build_patroni() {
    bootstrap --include="${packages[*]}" --dpkgopt=path-exclude=/usr/{share/{doc,locale}/,'lib/*/'{libLLVM,libz3,llvmjit,bitcode}}'*'
}

# Without unstable's runc, which needs a newer glibc.
build_docker_28() {
    use_suite sid
    unpack "$work/root" docker.io docker-cli containerd
}

build_kernel() {
    local package
    use_suite $SUITE
    package=$(apt-cache "${apt[@]}" depends linux-image-cloud-amd64 | awk '/Depends: linux-image/ { print $2 }')
    unpack "$work/root" "$package"
}

digest() { sha256sum <<<"$*" | cut -c 1-12; }

target=$cache/$part
case $part in
    etcd) [ -z "${QUORATE_ETCD:-}" ] || exec printenv QUORATE_ETCD ;;
    glewlwyd | mariadb | promtool | puppet | qemu-user | rpm | uutils | wireguard) ;;
    patroni)
        read -ra packages < <(sed -n 's/.*--no-install-recommends \(.*\) \\$/\1/p' "$(dirname "$0")/../../deploy/examples/patroni/Dockerfile")
        target+=-$(digest $SUITE "${packages[@]}")
        ;;
    bare-12 | bare-13) target+=-$(digest "${BARE[@]}" "${MIRRORED[@]}") ;;
    system | system-12 | docker-28 | kernel | glusterfs-1[23]) target+=-$(digest $SUITE "${PACKAGES[@]}" "${ONLY_13[@]}") ;;
    *) die "usage: see the top of $0" ;;
esac
mkdir -p "$cache"
exec 9>"$cache/$part.lock"
flock 9
if [ ! -e "$target" ]; then
    echo "unpacking $part from Debian's packages" >&2
    work=$(mktemp -d "$cache/.download.XXXXXX")
    trap 'rm -rf --one-file-system "$work"' EXIT
    chmod 755 "$work"
    "build_${part//-/_}" >&2
    mv "$work/root" "$target"
fi
printf '%s\n' "$target"
