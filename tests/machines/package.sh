#!/usr/bin/env bash
# Prints the path of a Debian package for tests: FILE if it is one, or else that of the binary FILE, packed into DIRECTORY.
#
#   package.sh FILE DIRECTORY
set -euo pipefail
[ -f "$1" ] || { echo "package.sh: '$1' is not a file; name a Debian package or a binary" >&2 && exit 2; }
[[ $1 != *.deb ]] || exec realpath "$1"
platform=linux-$(dpkg --print-architecture)
mkdir -p "$2/$platform"
ln -sf "$(realpath "$1")" "$2/$platform/quorate"
"$(dirname "$0")/../../deploy/package/pack.sh" --fast --formats deb "$2" "$2" "$platform" >/dev/null
realpath "$2"/quorate_*.deb
