#!/usr/bin/env bash
# Runs the Compose files of deploy/examples/backups on one machine. Each round backs a database up under
# constant writes, restores it, and checks it.
#
#   make suite NAME=recipes [ARGS="RECIPE..."] [ROUNDS=10]
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=tests/machines/lab.sh
. tests/machines/lab.sh
# shellcheck source=tests/recipes/ledger.sh
. tests/recipes/ledger.sh

recipes=("$@")
[ $# -gt 0 ] || mapfile -t recipes < <(basename -s .yaml deploy/examples/backups/*.yaml)
rounds=${ROUNDS:-10}
nodes=(1) poll_interval=0.5
DB_PASSWORD=recipe-$RANDOM
examples=/usr/share/doc/quorate/deploy/examples/backups
declare -A images=([postgres]=postgres:18 [mariadb]=mariadb:10.11 [sqlite]=python:3.13-slim)

quorate() { on 1 env DB_PASSWORD=$DB_PASSWORD quorate "$@"; }
stop_jobs() { jobs -pr | xargs -r kill 2>/dev/null || true; }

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
    local compose=(compose -f "$examples/$recipe.yaml") writes=$out/$recipe.writes round
    trap stop_jobs EXIT
    in_db=("$machines_dir/machines.sh" "$lab_id" on m1 env "DB_PASSWORD=$DB_PASSWORD" quorate "${compose[@]}" exec -T db)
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
    ! grep -i 'files changed' "$out/$recipe.log" >&3 || fail "a backup was reported as inconsistent"
    sql 'INSERT INTO after_backup VALUES (1);'
    quorate "${compose[@]}" restart --wait
    [ "$(sql 'SELECT count(*) FROM after_backup;')" = 1 ] || fail "a new pod lost what was written after the restore"
}

start_lab
check "the machine has the package" install_on 1
create_cluster
check "backups go to a directory" on 1 sh -ec 'mkdir /var/backups; quorate volume configure /var/backups'
for recipe in "${recipes[@]}"; do check "it has the image of $recipe" load_image "${images[${recipe%%-*}]}" 1; done

declare -A job
for recipe in "${recipes[@]}"; do
    test_recipe 3>&1 &>"$out/$recipe.log" &
    job[$recipe]=$!
done
failed=0
for recipe in "${recipes[@]}"; do
    wait "${job[$recipe]}" && continue
    failed=1
    echo "FAIL  $recipe"
    tail -n 15 "$out/$recipe".*
done
[ $failed = 0 ]
