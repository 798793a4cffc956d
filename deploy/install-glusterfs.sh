#!/usr/bin/env bash
# Prints a directory that is an apt repository for test machines. It has GlusterFS, Python's PostgreSQL
# driver and those of their dependencies that this system lacks; nothing is installed here.
set -euo pipefail

PACKAGES=(glusterfs-server python3-psycopg2)
cache=$HOME/.cache/quorate-glusterfs

die() { echo "install-glusterfs: $*; on Debian, run 'apt-get update' first" >&2; exit 1; }

plan=$(apt-get --simulate --no-install-recommends install "${PACKAGES[@]}") || die "failed to find ${PACKAGES[*]}"
mapfile -t packages < <({ printf '%s\n' "${PACKAGES[@]}"; awk '$1 == "Inst" { print $2 }' <<<"$plan"; } | sort -u)
target=$cache/$(sha256sum <<<"${packages[*]}" | cut -c 1-12)

mkdir -p "$cache"
exec 9>"$cache/lock"
flock 9
if [ ! -d "$target" ]; then
    echo "downloading ${PACKAGES[*]}" >&2
    work=$(mktemp -d "$cache/.download.XXXXXX")
    trap 'rm -rf "$work"' EXIT
    cd "$work"
    apt-get -qq -o "APT::Sandbox::User=$(id -un)" download "${packages[@]}" >&2 || die "failed to download the packages"
    dpkg-scanpackages . >Packages
    mv "$work" "$target"
fi
printf '%s\n' "$target"
