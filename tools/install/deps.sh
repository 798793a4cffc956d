#!/usr/bin/env bash
# Installs what a Debian or Ubuntu machine lacks to build, run and test Quorate, says what it does,
# and does nothing when all is there. Fails with a reason when Docker does not answer.
#
#   tools/install/deps.sh           everything, Docker included
#   tools/install/deps.sh --build   only what compiling needs
#   tools/install/deps.sh --etcd    everything, and the etcd that tests compare with
#   tools/install/deps.sh --browser everything, and the Chromium that tests the dashboard
#   tools/install/deps.sh --dist    everything, and what packs and signs a release
#   tools/install/deps.sh --valgrind everything, and what counts instructions
set -euo pipefail

say() { printf 'install-deps: %s\n' "$*" >&2; }
die() { say "$*"; exit 1; }
have() { command -v "$1" >/dev/null 2>&1; }

# bindgen loads libclang at build time.
have_libclang() {
    compgen -G '/usr/lib/llvm-*/lib/libclang*.so*' >/dev/null ||
        compgen -G '/usr/lib/*/libclang*.so*' >/dev/null ||
        compgen -G '/usr/lib64/libclang*.so*' >/dev/null
}

# The image of the demo and of the tests is built from scratch: its busybox must be static.
have_static_busybox() {
    have busybox && ! ldd "$(command -v busybox)" >/dev/null 2>&1
}

have_python() { # have_python MODULE
    python3 -c "import $1" >/dev/null 2>&1
}

missing=()
need() { # need PACKAGE CHECK…
    local package=$1
    shift
    "$@" || missing+=("$package")
}

need clang have clang
need libclang-dev have_libclang
need g++ have g++
need make have make
need pkg-config have pkg-config
# The crate etcd-client, with which the tests try the masters, compiles its .proto files with these.
need protobuf-compiler have protoc
need libprotobuf-dev test -e /usr/include/google/protobuf/descriptor.proto
# To fetch the prebuilt RocksDB.
need python3-pip have_python pip
# For unit tests too.
need restic have restic
if [ "${1:-}" != --build ]; then
    PATH="$PATH:/usr/sbin:/sbin"
    need iproute2 have ip
    need iptables have iptables
    need nftables have nft
    need procps have sysctl
    need e2fsprogs have mkfs.ext4
    need busybox-static have_static_busybox
    need docker.io have docker
    need etcd-client have etcdctl
    need rsync have rsync
    need pebble have pebble-challtestsrv
    # For the test machines, and Ansible on them.
    need systemd test -x /lib/systemd/systemd
    need binutils have strip
    need python3 test -x /usr/bin/python3
    # The tests ask a master as pods do, and fetch kubectl, Helm, the Python client and Kubernetes' API
    # server.
    need curl have curl
    need jq have jq
    need dpkg-dev have dpkg-shlibdeps
    need python3-venv have_python ensurepip
    need shellcheck have shellcheck
fi
if [ "${1:-}" = --etcd ]; then
    need etcd-server have etcd
fi
if [ "${1:-}" = --valgrind ]; then
    need valgrind have vgdb
fi
if [ "${1:-}" = --dist ]; then
    need llvm have llvm-objcopy
    need gnupg have gpg-agent
    need openssh-client have ssh-keygen
    need openssl have openssl
    need wget have wget
fi
if [ "${1:-}" = --browser ]; then
    need chromium have chromium
    need fonts-dejavu-core test -e /usr/share/fonts/truetype/dejavu/DejaVuSansMono.ttf
fi

# Waits for another apt, such as the unattended upgrades of a machine that has just booted.
# DPkg::Lock::Timeout would not cover the locks of the package lists and the archives.
apt_get() {
    local output deadline=$((SECONDS + 900)) told=
    until output=$("${sudo[@]}" env DEBIAN_FRONTEND=noninteractive LC_ALL=C apt-get "$@" </dev/null 2>&1); do
        [[ $output = *"Could not get lock"* ]] || die "apt-get $1 failed: $output"
        [ $SECONDS -lt $deadline ] || die "another apt has not finished in 15 minutes: $output"
        [ -n "$told" ] || say "waiting for another apt to finish"
        told=1
        sleep 2
    done
    [ -z "$output" ] || printf '%s\n' "$output" >&2
}

install_missing() {
    [ ${#missing[@]} -gt 0 ] || return 0
    have apt-get || die "missing: ${missing[*]}; this script installs with apt-get only: install them by hand"
    sudo=()
    if [ "$(id -u)" -ne 0 ]; then
        have sudo || die "missing: ${missing[*]}; run this as root, or install sudo"
        sudo=(sudo)
    fi
    say "installing ${missing[*]}"
    apt_get update -qq
    # Since Debian 13 the command is a package of its own, which docker.io only recommends.
    if [[ " ${missing[*]} " = *" docker.io "* ]] && apt-cache show docker-cli >/dev/null 2>&1; then
        missing+=(docker-cli)
    fi
    apt_get install -y -qq --no-install-recommends "${missing[@]}"
    # Debian starts what it installs; tests and the benchmark start etcd themselves.
    case " ${missing[*]} " in
        *" etcd-server "*) "${sudo[@]}" systemctl disable --now etcd >/dev/null 2>&1 || true ;;
    esac
    missing=()
}
install_missing

# clang++ takes the newest GCC that it finds, also where that one's C++ headers are not installed.
finds_cxx_headers() {
    clang++ -x c++ -fsyntax-only - <<<'#include <cstdint>' 2>/dev/null
}
if ! finds_cxx_headers; then
    gcc=$(clang++ -v 2>&1 | sed -n 's|^Selected GCC installation: .*/||p')
    missing=("libstdc++-$gcc-dev")
    install_missing
    finds_cxx_headers || die "clang++ finds no C++ headers, also with libstdc++-$gcc-dev; 'clang++ -v' says where it looks"
fi

have cargo || die "Rust is not installed; see https://rustup.rs"

if [ "${1:-}" != --build ]; then
    if ! reason=$(docker version --format '{{.Server.Version}}' 2>&1 >/dev/null); then
        say "Docker does not answer: $reason"
        die "start it ('systemctl start docker'), and make sure that you may use its socket ('usermod -aG docker $(id -un)')"
    fi
fi
