#!/usr/bin/env bash
# Runs `cargo install --git` on this repository's last commit, and a pod with the result on a test machine.
set -euo pipefail
repository=$(realpath "$(dirname "$0")/../..")
# shellcheck source=tests/machines/lab.sh
. "$repository/tests/machines/lab.sh"
root=$(realpath -m "${CARGO_TARGET_DIR:-$HOME/.cache/quorate-target}/cargo-install")

rm -rf "$root"
[ "$(uname -m)" != x86_64 ] || export CXXFLAGS=-msse4.2
# Outside the checkout, whose .cargo/config.toml a user does not have.
env -C / -u ROCKSDB_LIB_DIR cargo install --locked --root "$root" --git "file://$repository" quorate
check "quorate-chaos is installed too" "$root/bin/quorate-chaos" --help

nodes=(1)
start_lab
lab release "$root/bin/quorate" quorate.tar
check "a machine boots" lab boot m1
on 1 tar -xf /srv/shared/quorate.tar -C /usr/local --strip-components 1
on 1 sh -c 'tar -C /usr -c bin/busybox | docker import - busybox:local' >/dev/null
check "quorate up starts a cluster" quorate up --wait "${timeout}s"
check "a pod is created" quorate run hello --image busybox:local --command -- /bin/busybox sh -c 'echo hello; busybox sleep 600'
check "it runs" eventually pods_ready
check "and has a log" eventually prints '^hello$' quorate logs hello
check "quorate down removes the cluster" quorate down
