# shellcheck shell=bash
# Upgrades the cluster under a project that the last release has deployed.

# shellcheck source=tests/releases/observe.sh
. tests/releases/observe.sh

part_adoption() { play upgrade adoption; }

volumes() { shop get pvc -o json | jq -c '.items[] | [.metadata.name, .metadata.uid, .spec.volumeName]'; }

upgrade() {
    local n before
    before=$(container_ids .)
    for n in "${workstations[@]}"; do check "m$n installs the package" install_on "$n"; done
    upgrade_to quorate "${nodes[@]}"
    expect_idle_up alice
    expect "no container has changed" same "$before" container_ids .
}

adoption() {
    local database claims
    database=$(container_ids '^(db|migrate)$') claims=$(volumes)
    change bob adopted
    expect "bob deploys a change" up bob
    expect "the history begins with the last release's deploy" same '[[1,"Succeeded"],[2,"Succeeded"],[3,"Succeeded"]]' releases 'map([.Number, .Outcome])'
    expect_running adopted
    expect "he returns to what the last release deployed" compose bob rollback 1
    expect_unchanged
    expect "neither db nor the migration has started again" same "$database" container_ids '^(db|migrate)$'
    expect "the PVCs and their volumes are the same" same "$claims" volumes
    expect "db is recreated" up bob --force-recreate --no-deps db
    expect "and finds what its predecessor wrote" eventually same $'original\noriginal' page db data/starts
    expect_unchanged
}
