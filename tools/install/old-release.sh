#!/usr/bin/env bash
# Builds the quorate binary of an earlier commit, for tests against it, and prints its path. Does
# nothing when it is there. Dependencies are shared with the current build.
#
#   tools/install/old-release.sh COMMIT
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$HOME/.cache/quorate-target}
dir=$CARGO_TARGET_DIR/releases/$1

if [ ! -x "$dir/quorate" ]; then
    rm -rf "$dir"
    mkdir -p "$dir/source"
    git -C "$root" archive "$1" | tar -x -C "$dir/source"
    # With today's profiles, which are the end of the manifest.
    sed -i '/^\[profile\./,$d' "$dir/source/Cargo.toml"
    sed -n '/^\[profile\./,$p' "$root/Cargo.toml" >>"$dir/source/Cargo.toml"
    (cd "$dir/source" && CARGO_INCREMENTAL=0 QUORATE_FAULT_INJECTION=0 QUORATE_UNOPTIMIZED=1 \
        "$root/deploy/cargo.sh" build --locked --workspace --bin quorate) >&2
    # The next build of the checkout puts its own binary back.
    mv "$CARGO_TARGET_DIR/debug/quorate" "$dir/quorate"
    rm -rf "$dir/source"
fi
printf '%s\n' "$dir/quorate"
