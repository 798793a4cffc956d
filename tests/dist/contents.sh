#!/usr/bin/env bash
# Checks what `make dist` has written, and leaves the Debian package unpacked in a directory.
#
#   tests/dist/contents.sh DIST_DIR UNPACK_DIR
set -euo pipefail
# shellcheck source=tests/machines/checks.sh
. "$(dirname "$0")/../machines/checks.sh"
dist=$(realpath "$1")
root=$2
architecture=$(dpkg --print-architecture)
quorate=$root/usr/bin/quorate
work=$(mktemp -d)
container=
trap 'rm -rf "$work"; [ -z "$container" ] || docker rm -f "$container" >/dev/null' EXIT

lacks() { ! grep -aqE "$1" "${@:2}"; }

check "the checksums match" env -C "$dist" sha256sum --quiet --check SHA256SUMS
check "the manual is there" test -s "$dist/docs/index.html"
for file in "$dist"/{quorate_*.deb,*.rpm,*.tar.xz}; do
    bytes=$(stat -c %s "$file")
    check "${file##*/} is at most 50 MB: $bytes bytes" test "$bytes" -le 50000000
done
for file in "$dist"/quorate_*.deb; do
    glibc=$(dpkg-deb --field "$file" Depends | grep -oP 'libc6 \(>= \K[0-9.]+')
    check "it needs no glibc after 2.28: $glibc" dpkg --compare-versions "$glibc" le 2.28
done
rm -rf "${root:?}"/{usr,lib}
dpkg-deb --extract "$dist"/quorate_*_"$architecture".deb "$root"
read -r _ version commit < <("$quorate" --version)
check "--version names the commit: $commit" grep -qxE '\(commit [0-9a-f]{7,}(-dirty)?\)' <<<"$commit"
check "the package contains no QUORATE_DEFECT" lacks QUORATE_DEFECT "$root"/usr/bin/*
# The chaos harness sets QUORATE_CLOCK_FILE, so look for the message of the code that reads it.
check "quorate cannot skew its clock" lacks 'FAULT INJECTION: a file' "$quorate"
dynamic=$(readelf --dynamic "$root"/usr/bin/*)
check "RocksDB is linked statically, and there is no rpath" lacks 'rocksdb|RPATH|RUNPATH' <<<"$dynamic"
check "the binary has no symbols" lacks '\.symtab|\.debug_line' <<<"$(readelf --sections "$root"/usr/bin/*)"
id=$(readelf --notes "$quorate" | sed -n 's/^ *Build ID: //p')
check "quorate-dbgsym has them" prints "\.build-id/${id:0:2}/${id:2}\.debug" dpkg-deb --contents "$dist"/quorate-dbgsym_*_"$architecture".deb
features=$(cargo tree --locked --package quorate --edges normal --format '{p} {f}')
check "no test feature is enabled" lacks 'test-util|fault-injection|quorate-.*[ ,]testing' <<<"$features"

tar -xf "$dist/quorate-$version-linux-$architecture.tar.xz" -C "$work" --strip-components 1
check "the tarball has the same binaries" diff -r "$work/bin" "$root/usr/bin"
check "quorate-chaos is the harness" prints '^ +drill ' "$quorate-chaos" --help
tar -xf "$dist/quorate-client-$version-linux-$architecture.tar.gz" -C "$work"
check "the client has the same version" prints " $version " "$work"/quorate-client-*/bin/quorate --version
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
