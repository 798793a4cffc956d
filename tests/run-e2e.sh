#!/usr/bin/env bash
# Runs every integration test of the workspace in two lanes, because the processes under test mostly
# wait for each other. One lane starts with the chaos tests, whose verdicts count time, so all others
# run at low priority. Arguments go to the chaos tests.
set -euo pipefail
cd "$(dirname "$0")/.."
cargo=deploy/cargo.sh
logs=$(mktemp -d)
trap 'rm -r "$logs"' EXIT

$cargo test --workspace --test '*' --no-run
mapfile -t tests < <(cargo metadata --no-deps --format-version 1 |
    jq -r '[.packages[].targets[] | select(.kind == ["test"] and .name != "chaos") | .name] | unique[]')

run() { # run NAME COMMAND...
    local start=$SECONDS failed=0
    "${@:2}" >"$logs/$1/output" 2>&1 || failed=1
    echo "$1 took $((SECONDS - start)) s" | cat - "$logs/$1/output" | flock "$logs" cat
    return $failed
}

# Each lane takes the next test that the other has not.
lane() {
    local name failed=0
    for name in "${tests[@]}"; do
        mkdir "$logs/$name" 2>/dev/null || continue
        run "$name" nice $cargo test --workspace --no-fail-fast --test "$name" -- --test-threads=1 || failed=1
    done
    return $failed
}

lane &
other=$!
failed=0
mkdir "$logs/chaos"
# A verdict says what went wrong, which a backtrace of the test would only bury.
run chaos env RUST_LIB_BACKTRACE=0 $cargo test --workspace --test chaos -- "$@" || failed=1
lane || failed=1
wait "$other" || failed=1
exit $failed
