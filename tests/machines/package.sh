#!/usr/bin/env bash
# Prints the path of a Debian package for tests: FILE if it is one, or else that of the binary FILE, packed into DIRECTORY.
#
#   package.sh FILE DIRECTORY
set -euo pipefail
if [[ $1 = *.deb ]]; then dpkg-deb --fsys-tarfile "$1"; else readelf --file-header "$1"; fi &>/dev/null ||
    { echo "package.sh: '$1' is neither a whole Debian package nor a binary" >&2 && exit 2; }
[[ $1 != *.deb ]] || exec realpath "$1"
platform=linux-$(dpkg --print-architecture)
mkdir -p "$2/$platform"
ln -sf "$(realpath "$1")" "$2/$platform/quorate"
"$(dirname "$0")/../../deploy/package/pack.sh" --fast --formats deb "$2" "$2" "$platform" >/dev/null
realpath "$2"/quorate_*.deb
