#!/usr/bin/env bash
# cargo for development, the demo and CI: links conda-forge's build of RocksDB instead of compiling it,
# which takes longer than all the Rust. Binaries built this way run on this machine only.
# With ROCKSDB_COMPILE=1, or where the library cannot be had, RocksDB is compiled from source.
# `--workspace` and `-p` enable the feature fault-injection, unless QUORATE_FAULT_INJECTION=0.
#
#   deploy/cargo.sh test -p quorate-controllers --lib
set -euo pipefail
here=$(dirname "$0")
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$HOME/.cache/quorate-target}
# Switching between the two kinds rebuilds everything, so a fallback is remembered.
from_source=$CARGO_TARGET_DIR/rocksdb-from-source

if [ "${ROCKSDB_COMPILE:-}" != 1 ] && [ ! -e "$from_source" ]; then
    # The bindings are generated from the headers that librocksdb-sys bundles: 0.19.0+11.8.1.
    version=$(sed -n '/^name = "librocksdb-sys"$/{n;s/^version = ".*+\(.*\)"$/\1/p}' "$here/../Cargo.lock")
    if prefix=$("$here/../tools/install/get.sh" --conda "rocksdb==$version") &&
        [ -e "$prefix/lib/librocksdb.so.$version" ]; then
        export ROCKSDB_LIB_DIR=$prefix/lib
        export RUSTFLAGS="${RUSTFLAGS:+$RUSTFLAGS }-C link-arg=-Wl,-rpath,$ROCKSDB_LIB_DIR"
    else
        echo "RocksDB $version is not available from conda-forge, so it is compiled from source." >&2
        echo "To try again, remove $from_source." >&2
        mkdir -p "$CARGO_TARGET_DIR"
        touch "$from_source"
    fi
fi
if [ "${1:-}" = nextest ] && ! command -v cargo-nextest >/dev/null; then
    PATH+=:$("$here/../tools/install/get.sh" --prefix cargo-nextest)/bin
fi
export RUSTC_WRAPPER=${RUSTC_WRAPPER:-$(realpath "$here")/rustc-wrapper.sh}
# Cargo takes the features of shared dependencies from the selected packages. These three have no library, and depend on all
# features that the workspace uses, so with them `-p CRATE --lib` reuses the workspace's build. tests/tests/layout checks that.
WHOLE_WORKSPACE=(-p quorate -p quorate-simulator -p quorate-tests)
features=()
[ "${QUORATE_FAULT_INJECTION:-1}" != 1 ] || features=(--features quorate/fault-injection)
arguments=()
for argument in "$@"; do
    case $argument in
        --workspace) arguments+=("${features[@]}") ;;
        -p | --package) arguments+=("${WHOLE_WORKSPACE[@]}" "${features[@]}") ;;
    esac
    arguments+=("$argument")
done
exec cargo "${arguments[@]}"
