#!/usr/bin/env bash
# Checks what `make dist` has written, and leaves the Debian package unpacked in a directory.
#
#   tests/dist/contents.sh DIST_DIR UNPACK_DIR
set -euo pipefail
# shellcheck source=tests/machines/checks.sh
. "$(dirname "$0")/../machines/checks.sh"
dist=$(realpath "$1")
root=$2
quorate=$root/usr/bin/quorate
work=$(mktemp -d)
container=
trap 'rm -rf "$work"; [ -z "$container" ] || docker rm -f "$container" >/dev/null' EXIT

lacks() { ! grep -aqE "$1" "${@:2}"; }

check "the checksums match" env -C "$dist" sha256sum --quiet --check SHA256SUMS
rm -rf "${root:?}"/{usr,lib}
dpkg-deb --extract "$dist"/quorate_*.deb "$root"
read -r _ version commit < <("$quorate" --version)
check "--version names the commit: $commit" grep -qxE '\(commit [0-9a-f]{7,}(-dirty)?\)' <<<"$commit"
check "the package contains no QUORATE_DEFECT" lacks QUORATE_DEFECT "$root"/usr/bin/*
check "quorate contains no QUORATE_CLOCK_FILE" lacks QUORATE_CLOCK_FILE "$quorate"
dynamic=$(readelf --dynamic "$root"/usr/bin/*)
check "RocksDB is linked statically, and there is no rpath" lacks 'rocksdb|RPATH|RUNPATH' <<<"$dynamic"
check "the binaries have no debug information" lacks '\.debug_line' <<<"$(readelf --sections "$root"/usr/bin/*)"
id=$(readelf --notes "$quorate" | sed -n 's/^ *Build ID: //p')
check "quorate-dbgsym has it" prints "\.build-id/${id:0:2}/${id:2}\.debug" dpkg-deb --contents "$dist"/quorate-dbgsym_*.deb
features=$(cargo tree --locked --package quorate --edges normal --format '{p} {f}')
check "no test feature is enabled" lacks 'test-util|fault-injection|quorate-.*[ ,]testing' <<<"$features"

tar -xzf "$dist/quorate-$version-linux-$(dpkg --print-architecture).tar.gz" -C "$work" --strip-components 1
check "the tarball has the same binaries" diff -r "$work/bin" "$root/usr/bin"
addons=$(dirname "$0")/../../deploy/addons
check "the package has the addons" diff -r "$addons" "$root/usr/share/quorate/addons"
check "the tarball has the addons" diff -r "$addons" "$work/share/quorate/addons"

cat >"$work/plan.yaml" <<'PLAN'
steps:
  - faults: [{clock: {who: all, by-seconds: 3600}}, transfer]
PLAN
chaos() { "$quorate" chaos run --plan "$work/plan.yaml" --out "$work/chaos" 2>&1; }
check "quorate chaos runs, and names the faults that it skips" prints 'skipping .* clock .*fault-injection' chaos

docker load --quiet --input "$dist"/*-image.tar.gz
container=$(docker run --detach --network none "quorate:$version" master --name m1 --cluster-id image \
    --insecure --data-dir /var/lib/quorate/master --initial-masters m1=http://127.0.0.1:7001,http://127.0.0.1:7101)
pid=$(docker inspect --format '{{.State.Pid}}' "$container")
serves() {
    nsenter --target "$pid" --net curl -fsS -o /dev/null --retry 30 --retry-delay 1 --retry-all-errors \
        http://127.0.0.1:7001/readyz || ! docker logs "$container"
}
check "a master serves from the container image" serves
