#!/usr/bin/env bash
# Follows docs/backup.md and docs/recovery.md on test machines: backs up the guestbook to SeaweedFS, rehearses a rebuild,
# destroys all three machines, reads the backup with restic, and rebuilds the cluster on new ones.
#
#   make suite NAME=recovery
#
#   QUORATE_TEST_VERBOSE=1    prints the output of the manual's commands
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=tests/recovery/prepare.sh
. tests/recovery/prepare.sh

entries=(first-entry second-entry third-entry)

status_has() { quorate status -o json | jq -e "$1" || { quorate status; false; }; } # status_has JQ_FILTER

has_entries() { # has_entries MACHINE ENTRY...
    local page entry
    page=$(ws "curl --fail --silent --show-error --max-time 10 http://192.0.2.$1:8080/") || return
    for entry in "${@:2}"; do prints "<li>$entry</li>" echo "$page" || return; done
}

sign() { ws "curl --fail --silent --show-error --max-time 10 --data text=$2 http://192.0.2.$1:8080/"; }

# The second field of a backup's name identifies its cluster.
clusters_in_s3() { objects cluster | cut -d _ -f 2 | sort -u | wc -l; }

is_idle() { quorate get pvc -n guestbook -o json | jq -e '[.items[].metadata.annotations["backup.quorate.dev/status"] // "{}" | fromjson.job] | all(. == null)'; }

is_restored() { status_has '.volumes | .backedUp == 1 and .problemCount == 0'; }

# The machines have no registry, so a rebuilt cluster can only get its images from their backups.
has_images() { quorate image ls -n guestbook -o json | jq -e '.items | length >= 3 and all(.backedUp and .nodes != [])'; }

deploy() {
    local entry
    step "the cluster and the guestbook"
    check "m1 to m3 form a cluster" found_cluster
    check "the cluster is healthy" eventually healthy
    check "the guestbook starts" start_guestbook
    check "it serves" eventually has_entries 1
    for entry in "${entries[@]}"; do check "it takes $entry" sign 1 "$entry"; done
    check "status names the PVC without a backup" \
        status_has '.health == "healthy" and .volumes.unprotected == ["guestbook/guestbook-db-data"]'
}

back_up() {
    step "backups"
    follow "Prepare for the loss of every machine"
    check "the masters have tested the bucket" shows '^m3: can write'
    check "the command names the encryption key" shows 'encryption key [0-9a-f]{16}.* /etc/quorate/pki/encryption.key'
    check "status shows the upload" shows '^Backup: .* the newest in s3://backups/cluster is'
    check "status shows the volume's backup" shows '^Volumes: +1 of 1 PVCs? backed up'
    check "the images are backed up" eventually has_images
    check "status warns only of the shared key" \
        status_has '[.warnings[] | select(test("backup")) | test("S3 key of volume backups")] == [true]'
    check "no volume backup is in progress" eventually is_idle
}

change_destination() {
    step "changes of the destination"
    check "a wrong key is refused" fails "nothing was changed" ws 'AWS_SECRET_ACCESS_KEY=wrong quorate backup enable s3://backups/cluster'
    check "uploads continue" prints 'uploaded to s3://backups/cluster/' quorate backup now
    check "they can be disabled" quorate backup disable
    check "m3 stops its master" on 3 systemctl stop quorate-master
    check "they are enabled without it" prints 'm3 was not tested' ws 'quorate backup enable s3://backups/cluster 2>&1'
    check "m3 starts its master" on 3 systemctl start quorate-master
    check "the cluster is healthy" eventually healthy
    check "the encryption key is rotated" quorate encryption rotate
    check "uploads continue" prints 'uploaded to s3://backups/cluster/' quorate backup now
    check "the new key is kept" keep_key
    check "no machine has a file with the S3 key" everywhere has_no_key_file
}

# Under the name of the database's node, on which an unguarded pod would start with an empty volume.
rehearse() {
    local before name
    step "a rehearsal beside the running cluster"
    before=$(objects volumes)
    name=$(quorate get pods -n guestbook -o json | jq -r '.items[] | select(.metadata.name | test("^db-")).spec.nodeName')
    placeholders[--rehearsal]="--rehearsal --name $name"
    placeholders["m1 m2 m3"]=$(printf 'm%s\n' "${nodes[@]}" | grep -vx "$name" | xargs)
    local nodes=(7)
    check "m7 boots" boot_new_machines
    follow "Rehearse a rebuild"
    placeholders=()
    check "the volume is restored" eventually is_restored
    check "the images are restored" eventually has_images
    check "the copy has the entries" eventually has_entries 7 "${entries[@]}"
    check "the copy backs itself up" quorate backup now
    check "the copy refuses a volume backup" fails read-only quorate volume backup guestbook-db-data -n guestbook
    check "the cluster backups in S3 are of one cluster" prints '^1$' clusters_in_s3
    check "the volume and image backups in S3 are unchanged" diff <(echo "$before") <(objects volumes)
    follow "Rehearse a rebuild"
    lab erase m7
    check "the original still serves" has_entries 1 "${entries[@]}"
}

destroy() {
    local n entry
    step "the loss of all machines"
    for n in "${nodes[@]}"; do lab erase "m$n"; done
    ws 'cd; rm -r guestbook cluster'
    follow "Read a volume backup without Quorate"
    for entry in "${entries[@]}"; do check "restic's copy has $entry" ws "grep -rw $entry restored --include guestbook.sql"; done
}

rebuild() {
    step "the rebuild"
    lost_objects=$(objects cluster)
    lost_snapshots=$(objects volumes | grep /snapshots/)
    nodes=(4 5 6)
    check "m4 to m6 boot" boot_new_machines
    follow "Rebuild from S3"
    check "the cluster is healthy" eventually healthy
    check "the volume is restored" eventually is_restored
    check "the images are restored" eventually has_images
    check "the guestbook has its entries" eventually has_entries 5 "${entries[@]}"
}

continue_backups() {
    step "backups of the rebuilt cluster"
    check "the guestbook takes another entry" sign 6 later-entry
    check "the volume is backed up" quorate volume backup guestbook-db-data -n guestbook
    check "restic reads the new entry" ws 'restic dump latest /guestbook.sql | grep -w later-entry'
    check "the schedule uploads a cluster backup" eventually prints '^2$' clusters_in_s3
    # A master that shuts down transfers its leadership to one that has joined.
    check "m4 stops its master" on 4 systemctl stop quorate-master
    check "a master that joined leads" eventually status_has '.leader | test("m[56]")'
    check "m4 starts its master" on 4 systemctl start quorate-master
    check "the cluster is healthy" eventually healthy
    check "that master uploads" prints '^m[56]: uploaded to s3://backups/cluster/.*_m[56]_' quorate backup now
    check "no machine has a file with the S3 key" everywhere has_no_key_file
    check "the lost cluster's backups remain" none_missing "$lost_objects" cluster
    check "so do its volume backups" none_missing "$lost_snapshots" volumes
}

step machines
page=docs/backup.md
read_tutorial
start_lab
check "the workstation has S3" prepare_workstation
check "and the public images" load_public_images
check "m1 to m3 boot" boot_new_machines
deploy
back_up
change_destination
rehearse
destroy
check "every block of $page has run" followed_all
page=docs/recovery.md
read_tutorial
until [ "${headings[next_block]}" = "Rebuild from S3" ]; do next_block=$((next_block + 1)); done
rebuild
continue_backups
