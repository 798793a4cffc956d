#!/usr/bin/env bash
# Prints a directory with `wg` and `wireguard-go`, for the PATH of tests that encrypt pod traffic. They are
# unpacked into the cache from the packages of this machine's Debian release; nothing is installed.
set -euo pipefail

cache=$HOME/.cache/quorate-wireguard
target=$cache/bin

mkdir -p "$cache"
exec 9>"$cache/lock"
flock 9
if [ ! -d "$target" ]; then
    echo "unpacking wireguard-tools and wireguard-go" >&2
    work=$(mktemp -d "$cache/.download.XXXXXX")
    trap 'rm -rf "$work"' EXIT
    if ! (cd "$work" && apt-get -qq -o "APT::Sandbox::User=$(id -un)" download wireguard-tools wireguard-go >&2); then
        echo "install-wireguard: failed to download the packages; on Debian, run 'apt-get update' first" >&2
        exit 1
    fi
    for package in "$work"/*.deb; do dpkg-deb --extract "$package" "$work/root"; done
    # Some releases of the package call the program `wireguard`.
    [ -e "$work/root/usr/bin/wireguard-go" ] || ln -s wireguard "$work/root/usr/bin/wireguard-go"
    mv "$work/root/usr/bin" "$target"
fi
printf '%s\n' "$target"
