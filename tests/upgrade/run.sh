#!/usr/bin/env bash
# Upgrades a cluster with volume backups, pushed images, ACME, WireGuard, a floating address and a Compose project. Checks them
# all after a rolling upgrade, a rollback, and a restore of the old release's snapshot. The agent of m4 is never upgraded.
#
#   make suite NAME=upgrade [OLD=FILE]
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=tests/upgrade/features.sh
. tests/upgrade/features.sh
exec </dev/null

switch_to() { # switch_to old|new
    step "m1 to m3 switch to the $1 release, at $SECONDS s"
    upgrade_to "${1/new/quorate}" 1 2 3
    cli=$1
}

start_lab
install_old_release "$QUORATE_OLD_PACKAGE"
enable_features 3 daemonset
record_baseline
check "the old release saves a snapshot" quorate snapshot save /root/old.snapshot

switch_to new
check_features new store-m4 first "$(now)"
check "the cluster is healthy" eventually healthy

switch_to old
check_features old store-m2 new "$(now)"
check "the cluster is healthy" eventually healthy

switch_to new
check "the upgrade is finalized" quorate upgrade finalize
restore_old_snapshot "round-$round"
check_features new store-m4 new "$(now)"
check "the cluster is healthy" eventually healthy
