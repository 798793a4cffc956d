#!/usr/bin/env bash
# Runs one benchmark on the package's binary, which it builds unless QUORATE_BIN names another. Needs amd64 Linux.
#
#   bench.sh store|control-plane|small|fleet|network|node [OPTION...]
set -euo pipefail
cd "$(dirname "$0")/.."
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$HOME/.cache/quorate-target}
name=${1:-} options=("${@:2}")

case $name in
    store | fleet) tools/install/deps.sh --build ;;
    control-plane) tools/install/deps.sh --build && tools/install/get.sh kube-apiserver nomad ;;
    small) tools/install/deps.sh --build && tools/install/get.sh kube-apiserver ;;
    network | node) tools/install/deps.sh ;;
    *) echo "bench.sh: NAME must be one of: store control-plane small fleet network node" >&2 && exit 2 ;;
esac || exit
[[ ! $name =~ store|control-plane|small ]] || tools/install/debian.sh etcd
if [ -z "${QUORATE_BIN:-}" ]; then
    deploy/package/compile.sh "$CARGO_TARGET_DIR/binaries" linux-amd64
    export QUORATE_BIN=$CARGO_TARGET_DIR/binaries/linux-amd64/quorate
fi
# With the package's crates selected, the dependencies have the same features, and are not built again.
target=x86_64-unknown-linux-gnu
tools/install/cross.sh build --locked --release --target $target -p quorate -p quorate-workstation -p quorate-tools --bin quorate-bench

bench() { "$CARGO_TARGET_DIR/cross/$target/release/quorate-bench" "$@" "${options[@]}"; }
small_cluster() { bench control-plane --only kubernetes,quorate --nodes 3 --pods 100 --clients 4 "$@"; }

case $name in
    store) bench store --out "$CARGO_TARGET_DIR/bench" ;;
    small)
        small_cluster --idle-seconds 60
        small_cluster --idle-seconds 60 --sync-ms 2
        small_cluster --sync-ms 20
        for ms in 2 20; do
            bench store --loads puts --clients 1,64 --watchers 0 --sync-ms $ms --out "$CARGO_TARGET_DIR/bench-small-$ms"
        done
        ;;
    *) bench "$name" --json "$CARGO_TARGET_DIR/bench-$name.json" ;;
esac
