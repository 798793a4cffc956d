#!/usr/bin/env bash
# Compiles the binaries of a release: OUT/PLATFORM/quorate-client, and for Linux OUT/PLATFORM/quorate.
# Only those for macOS are stripped. Cargo's variables apply, such as CARGO_PROFILE_RELEASE_OPT_LEVEL.
#
#   deploy/package/compile.sh OUT PLATFORM...
set -euo pipefail

declare -A targets=(
    [linux-amd64]=x86_64-unknown-linux-gnu
    [linux-arm64]=aarch64-unknown-linux-gnu
    [darwin-amd64]=x86_64-apple-darwin
    [darwin-arm64]=aarch64-apple-darwin
)

die() { echo "compile.sh: $*" >&2; exit 1; }

[ $# -ge 2 ] || die "usage: compile.sh OUT PLATFORM...; the platforms are ${!targets[*]}"
out=$(realpath -m "$1")
shift
for platform; do
    [[ $platform && ${targets[$platform]:-} ]] || die "unknown platform '$platform'; use one of ${!targets[*]}"
done

CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-$HOME/.cache/quorate-target}")
cd "$(dirname "$0")/../.."
QUORATE_COMMIT=${QUORATE_COMMIT:-$(git describe --always --dirty --abbrev=7 --exclude '*' || echo unknown)}
export CARGO_TARGET_DIR QUORATE_COMMIT

for platform; do
    target=${targets[$platform]}
    packages=(quorate-workstation) programs=(quorate-client) options=()
    case $platform in
        linux-*) packages+=(quorate) programs+=(quorate) ;;
        # The linker strips these, so debug information would be wasted.
        darwin-*) options=(--config profile.release.debug=false --config 'profile.release.strip="none"') ;;
    esac
    tools/install/cross.sh build --locked --release --target "$target" \
        "${packages[@]/#/--package=}" "${programs[@]/#/--bin=}" "${options[@]}"
    for program in "${programs[@]}"; do
        install -D "$CARGO_TARGET_DIR/cross/$target/release/$program" "$out/$platform/$program"
    done
done
