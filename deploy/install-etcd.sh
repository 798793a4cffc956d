#!/usr/bin/env bash
# Prints the path of an etcd 3.5 or later, for the benchmarks: the machine's own if it is that recent,
# or else Debian 13's, unpacked into the cache. QUORATE_ETCD names another one.
set -euo pipefail

SUITE=trixie
KEYRING=/usr/share/keyrings/debian-archive-keyring.gpg
cache=$HOME/.cache/quorate-etcd
target=$cache/etcd

die() {
    printf 'install-etcd: %s\n' "$*" "to use another etcd, set QUORATE_ETCD to its path" >&2
    exit 1
}

is_recent() { # is_recent PROGRAM
    local version
    version=$("$1" --version 2>/dev/null | sed -n 's/^etcd Version: //p') || return 1
    printf '3.5\n%s\n' "$version" | sort --version-sort --check=quiet
}

# Uses a private sources list and package index, so the machine's apt state does not change.
download() { # download DIRECTORY
    local work=$1 mirror
    # shellcheck disable=SC2016 # apt expands the variable.
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
    [ -n "$mirror" ] || die "apt lists no Debian mirror; on Debian, run 'apt-get update' first"
    mkdir -p "$work/lists/partial" "$work/cache"
    echo "deb [signed-by=$KEYRING] $mirror $SUITE main" >"$work/sources.list"
    local apt=(apt-get -qq -o "Dir::Etc::SourceList=$work/sources.list" -o Dir::Etc::SourceParts=/dev/null
        -o "Dir::State::Lists=$work/lists" -o Dir::State::Status=/dev/null -o "Dir::Cache=$work/cache"
        -o "APT::Sandbox::User=$(id -un)" -o Acquire::Languages=none)
    "${apt[@]}" update --error-on=any || die "failed to read Debian $SUITE from $mirror"
    (cd "$work" && "${apt[@]}" download etcd-server) || die "failed to download etcd-server"
    dpkg-deb --extract "$work"/etcd-server_*.deb "$work/root"
}

if [ -n "${QUORATE_ETCD:-}" ]; then
    printf '%s\n' "$QUORATE_ETCD"
    exit 0
fi
mkdir -p "$cache"
exec 9>"$cache/lock"
flock 9
if own=$(command -v etcd) && is_recent "$own"; then
    ln -sf "$own" "$target"
elif ! is_recent "$target"; then
    echo "installing etcd-server from Debian $SUITE" >&2
    work=$(mktemp -d "$cache/.download.XXXXXX")
    trap 'rm -rf "$work"' EXIT
    download "$work" >&2
    is_recent "$work/root/usr/bin/etcd" || die "the etcd of Debian $SUITE does not run on this machine"
    mv "$work/root/usr/bin/etcd" "$target"
fi
printf '%s\n' "$target"
