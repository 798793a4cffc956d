#!/usr/bin/env bash
# Packs a binary and the units in the layout of the release tarball, without compression.
#
#   tarball.sh BINARY OUTPUT
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
umask 022
mkdir -p "$work/quorate/bin"
strip -o "$work/quorate/bin/quorate" "$1"
install -D -m 644 -t "$work/quorate/share/quorate/systemd" "$(dirname "$0")"/../../../../../deploy/quorate-*.service
tar -C "$work" -cf "$2" quorate
