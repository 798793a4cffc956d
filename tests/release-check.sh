#!/usr/bin/env bash
# Runs the make targets that CI does not, and prints one line for each. Takes hours, and needs root.
#
#   tests/release-check.sh [TARGET...]
#
# A target that has passed on the same source is not run again, so a run can be resumed. To start over,
# delete the directory that the first line names.
set -euo pipefail
cd "$(dirname "$0")/.."

targets=("$@")
[ $# -gt 0 ] || targets=(
    test-upgrade test-upgrade-apply test-failover test-slow test-guards test-outages test-network-faults test-hosts test-cgroup2
    test-tutorial test-recovery conformance chaos chaos-encrypted chaos-storage simulate-damage simulate-zones fuzz
    test-packaging test-dist test-arm64 test-cargo-install test-drills test-operations test-releases test-recipes test-week
    test-standbys test-zones test-small-third test-year advisories
)

# The committed files, uncommitted changes and new files.
source_id=$({
    git rev-parse 'HEAD^{tree}'
    git diff HEAD --binary
    git ls-files --others --exclude-standard | git hash-object --stdin-paths
} | sha256sum | cut -c 1-12)
results=${CARGO_TARGET_DIR:-$HOME/.cache/quorate-target}/release-check/$source_id
mkdir -p "$results"
echo "Results and logs: $results"

failed=0
for target in "${targets[@]}"; do
    start=$SECONDS
    if [ -e "$results/$target.passed" ]; then
        printf 'ok    %-20s passed earlier\n' "$target"
    elif timeout --foreground 6h make "$target" &>"$results/$target.log" </dev/null; then
        touch "$results/$target.passed"
        printf 'ok    %-20s %d s\n' "$target" $((SECONDS - start))
    else
        printf 'FAIL  %-20s %d s; see %s\n' "$target" $((SECONDS - start)) "$results/$target.log"
        failed=1
    fi
done
exit $failed
