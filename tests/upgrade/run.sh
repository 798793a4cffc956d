#!/usr/bin/env bash
# Upgrades a cluster with volume backups, pushed images, ACME, WireGuard, a floating address and a Compose project. Checks them
# all after the upgrade, a rollback, finalizing, and a restore of the old release's snapshot. The agent of m4 is never upgraded.
#
#   make suite NAME=upgrade [OLD=FILE]
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=tests/upgrade/features.sh
. tests/upgrade/features.sh
exec </dev/null

# What only a finalized cluster has.
check_new_kinds() {
    if [ "$QUORATE_OLD_PACKAGE" = "$QUORATE_PACKAGE" ]; then
        echo "skip  the new cluster version and its kinds: both releases are the same file"
        return
    fi
    check "the cluster version is 4" has '.cluster_version == 4' quorate upgrade plan
    check "a backup is listed as an operation" prints '[Bb]ackup' quorate get operations -A
    check "the backup records are migrated" eventually has 'any(.items[]; .status.backups != [])' quorate get volumebackups -A
    check "the images are migrated" eventually has '.items != []' quorate get images -A
    check "the certificate is migrated" eventually has '.items != []' quorate get certificates -A
    check "the settings are migrated" eventually has '.spec | .encryptPodNetwork and .acme != null' quorate get clusterconfig cluster
}

now() { date --utc +%FT%TZ; }

switch_to() { # switch_to old|new
    step "m1 to m3 switch to the $1 release, at $SECONDS s"
    upgrade_to "${1/new/quorate}" 1 2 3
    cli=$1
}

start_lab
install_old_release
enable_features 5
record_baseline
check "the old release saves a snapshot" quorate snapshot save /root/old.snapshot

switch_to new
check_features new store-m2 new "$(now)"

switch_to old
check_features old store-m2 first "$(now)"

switch_to new
check "the upgrade is finalized" quorate upgrade finalize
finalized=$(now)
check_features new store-m4 first "$finalized"
check_new_kinds
check_features old store-m2 new "$finalized"

step "a restore in place of the old release's snapshot, at $SECONDS s"
cli=new
check "a later object exists" shop create configmap later
check "the snapshot is restored" quorate restore /root/old.snapshot --yes
check "that object is gone" has 'all(.items[]; .metadata.name != "later")' shop get configmaps
check "the volume that was restored since keeps its data" prints "^round-$round\$" quorate compose exec -T store-m2 cat /data/file
check_features new store-m4 new "$(now)"
check_new_kinds
