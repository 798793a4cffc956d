#!/usr/bin/env bash
# Prints the path of `promtool`, which tests the alert rules. It is unpacked into the cache from the
# packages of this machine's Debian release; nothing is installed.
set -euo pipefail

cache=$HOME/.cache/quorate-promtool
target=$cache/promtool

mkdir -p "$cache"
exec 9>"$cache/lock"
flock 9
if [ ! -x "$target" ]; then
    # Since Debian 13 it is a package of its own.
    package=promtool
    apt-cache show $package 2>/dev/null | grep '^Package:' >/dev/null || package=prometheus
    echo "unpacking promtool from the package $package" >&2
    work=$(mktemp -d "$cache/.download.XXXXXX")
    trap 'rm -rf "$work"' EXIT
    if ! (cd "$work" && apt-get -qq -o "APT::Sandbox::User=$(id -un)" download $package >&2); then
        echo "install-promtool: failed to download the package; on Debian, run 'apt-get update' first" >&2
        exit 1
    fi
    dpkg-deb --extract "$work"/*.deb "$work/root"
    mv "$work/root/usr/bin/promtool" "$target"
fi
printf '%s\n' "$target"
