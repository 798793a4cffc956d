#!/usr/bin/env bash
# Builds the release profile, without fault injection or the simulator's features, and runs one benchmark.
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
QUORATE_FAULT_INJECTION=0 deploy/cargo.sh build --workspace --exclude quorate-simulator --release --bin quorate --bin quorate-bench

bench() { "$CARGO_TARGET_DIR/release/quorate-bench" "$@" "${options[@]}"; }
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
