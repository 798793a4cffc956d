#!/usr/bin/env bash
# Runs the Compose files of deploy/examples/backups on a local cluster. Each round backs a database up under
# constant writes, restores it, and checks it. Needs root.
#
#   QUORATE_BIN=FILE tests/recipes/run.sh [RECIPE...]
#
#   ROUNDS=N       rounds for each recipe; default: 10
#   PORT_BASE=N    the cluster's first port
set -euo pipefail
binary=$(realpath "${QUORATE_BIN:?set QUORATE_BIN to the binary to test}")
cd "$(dirname "$0")/../.."
# shellcheck source=tests/recipes/ledger.sh
. tests/recipes/ledger.sh

recipes=("$@")
[ $# -gt 0 ] || mapfile -t recipes < <(basename -s .yaml deploy/examples/backups/*.yaml)
rounds=${ROUNDS:-10}
images=$(tools/install/compose-images.sh postgres mariadb python)
mapfile -t variables <<<"$images"
work=$(mktemp -d)
export "${variables[@]}" QUORATE_CLUSTER=$work/cluster XDG_STATE_HOME=$work/state DB_PASSWORD=recipe-$RANDOM

quorate() { timeout 300 "$binary" "$@"; }
fail() { echo "$*"; exit 1; }
stop_jobs() { jobs -pr | xargs -r kill 2>/dev/null || true; }

eventually() {
    local end=$((SECONDS + 180))
    until "$@"; do
        [ $SECONDS -lt $end ] || fail "timed out: $*"
        sleep 0.5
    done
}

has_written_past() { [ "$(acknowledged "$writes")" -gt "$1" ]; }
is_restored() { [ "$(sql 'SELECT count(*) FROM after_backup;')" = 0 ]; }

# Sets `before` to the last transfer that was acknowledged before the backup.
back_up_under_writes() {
    start_writer "$writes"
    eventually has_written_past 0
    before=$(acknowledged "$writes")
    quorate volume backup -n "$recipe" "$recipe-data"
    eventually has_written_past "$(acknowledged "$writes")"
    stop_writer
}

test_recipe() {
    local compose=(compose -f "deploy/examples/backups/$recipe.yaml") writes=$work/$recipe.writes round
    trap stop_jobs EXIT
    in_db=("$binary" "${compose[@]}" exec -T db)
    use_engine "$recipe"
    quorate "${compose[@]}" up --pull never
    create_ledger
    for ((round = 1; round <= rounds; round++)); do
        back_up_under_writes
        sql 'INSERT INTO after_backup VALUES (1);'
        quorate volume restore -n "$recipe" "$recipe-data" --yes
        eventually is_restored
        check_ledger "$before"
        quorate rollout status -n "$recipe" deploy/db
        echo "ok    $recipe: round $round, $before transfers, $SECONDS s" >&3
    done
    ! grep -i 'files changed' "$work/$recipe.log" >&3 || fail "a backup was reported as inconsistent"
    sql 'INSERT INTO after_backup VALUES (1);'
    quorate "${compose[@]}" restart --wait
    [ "$(sql 'SELECT count(*) FROM after_backup;')" = 1 ] || fail "a new pod lost what was written after the restore"
}

clean_up() {
    stop_jobs
    quorate down --dir "$QUORATE_CLUSTER" >/dev/null && rm -rf "$work"
}

trap clean_up EXIT
quorate up --dir "$QUORATE_CLUSTER" --port-base "${PORT_BASE:-14700}" --masters 1 --nodes 1 >/dev/null
mkdir "$work/backups"
quorate volume configure "$work/backups" >/dev/null

declare -A job
for recipe in "${recipes[@]}"; do
    test_recipe 3>&1 &>"$work/$recipe.log" &
    job[$recipe]=$!
done
failed=0
for recipe in "${recipes[@]}"; do
    wait "${job[$recipe]}" && continue
    failed=1
    echo "FAIL  $recipe"
    tail -n 15 "$work/$recipe".*
    quorate events -n "$recipe" | tail -n 15 || true
    quorate logs -n "$recipe" deploy/db --tail 15 || true
done
[ $failed = 0 ]
