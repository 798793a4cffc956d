#!/usr/bin/env bash
# cargo for development, the demo and CI: links conda-forge's build of RocksDB instead of compiling it,
# which takes longer than all the Rust. Binaries built this way run on this machine only.
# With ROCKSDB_COMPILE=1, or where the library cannot be had, RocksDB is compiled from source.
# `--workspace` enables the feature fault-injection, unless QUORATE_FAULT_INJECTION=0.
#
#   deploy/cargo.sh test --workspace --lib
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
export RUSTC_WRAPPER=${RUSTC_WRAPPER:-$(realpath "$here")/rustc-wrapper.sh}
arguments=()
for argument in "$@"; do
    arguments+=("$argument")
    if [ "$argument" = --workspace ] && [ "${QUORATE_FAULT_INJECTION:-1}" = 1 ]; then
        # Tests enable `testing`; without it here, all that depends on serve would be built twice.
        arguments+=(--features quorate/fault-injection --features quorate-serve/testing)
    fi
done
exec cargo "${arguments[@]}"
