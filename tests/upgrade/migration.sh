#!/usr/bin/env bash
# Upgrades a cluster of release 0.3 by stopping and starting its masters, while the master of m3 is dead. It has the features of run.sh.
# Also checks the refusal beside old masters, the way back, a restore of 0.3's snapshot, and the CLIs of 0.3 and of the last release.
#
#   make suite NAME=migration [OLD=FILE]
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=tests/upgrade/features.sh
. tests/upgrade/features.sh
exec </dev/null

master_log() { on "$1" journalctl --no-pager --output cat --unit quorate-master; }
master_files() { on 1 sh -c 'find /var/lib/quorate/master /var/lib/quorate/master-backups /etc/quorate/pki -type f -exec sha256sum {} + | sort'; }
unchanged() { diff <(echo "$1") <(master_files); } # unchanged FILES

check_refusal() {
    local before both_ways='upgrade finalize.*stop all masters'
    step "the new release beside running masters of 0.3, at $SECONDS s"
    cli=new
    check "upgrade plan names both ways forward" prints "$both_ways" quorate upgrade plan
    check "m1 stops its master" on 1 systemctl stop quorate-master
    before=$(master_files)
    check "m1 installs the package" install_on quorate 1
    check "and starts its master" on 1 systemctl start --no-block quorate-master
    check "which refuses, and names both ways" eventually prints "cannot run beside m[23].*$both_ways" master_log 1
    check "it is stopped again" on 1 systemctl stop quorate-master
    check "its files are unchanged" unchanged "$before"
}

all_nodes_ready() { has 'all(.items[]; any(.status.conditions[]; .type == "Ready" and .status == "True"))' quorate get nodes; }

stop_and_start() {
    local n
    step "a stop-and-start upgrade without m3's master, at $SECONDS s"
    check "m2 stops its master" on 2 systemctl stop quorate-master
    check "that of m3 freezes, and closes no connection" on 3 systemctl kill --signal STOP quorate-master
    for n in 2 3 4; do check "m$n installs the package" install_on quorate $n; done
    check "m1's master starts without a quorum" on 1 timeout 60 systemctl start quorate-master
    check "and logs what it waits for" eventually prints 'waiting for a quorum to migrate' master_log 1
    check "m2's master starts" on 2 timeout 60 systemctl start quorate-master
    check "the cluster version is 4" eventually has '.cluster_version == 4' quorate upgrade plan
    check "m3's master wakes up, and exits" on 3 systemctl stop quorate-master
    for n in 1 2 3; do check "m$n restarts its agent" on $n systemctl restart quorate-agent; done
    check "m4's agent is too old" eventually has 'any(.status.conditions[]; .reason == "AgentTooOld")' quorate get node m4
    check "m4 restarts its agent" on 4 systemctl restart quorate-agent
    check "all nodes are ready" eventually all_nodes_ready
    check "no container has restarted" none_restarted
}

check_migrated_objects() {
    check "a backup is listed as an operation" prints '[Bb]ackup' quorate get operations -A
    check "the backup records are migrated" eventually has 'any(.items[]; .status.backups != [])' quorate get volumebackups -A
    check "the images are migrated" eventually has '.items != []' quorate get images -A
    check "the certificate is migrated" eventually has '.items != []' quorate get certificates -A
    check "the settings are migrated" eventually has '.spec | .encryptPodNetwork and .acme != null' quorate get clusterconfig cluster
}

way_back() { quorate status | grep -oP 'an offline restore of \K/\S+\.snapshot'; }
no_way_back() { local status && status=$(quorate status) && ! grep MigrationBackupKept <<<"$status"; }

check_way_back() {
    local file machine
    step "the way back, at $SECONDS s"
    check "status names it" eventually way_back
    # Each master that has led during the migration has one.
    for file in $(way_back); do
        machine=$(grep -oP '_m\K\d(?=_r\d)' <<<"$file")
        check "only the master of m$machine reads the file" prints '^600 quorate$' on "$machine" stat --format '%a %U' "$file"
        check "release 0.3 verifies it" prints '^intact' on "$machine" /srv/shared/old snapshot verify "$file"
        check "it is deleted" on "$machine" rm "$file"
    done
    check "status no longer names it" eventually no_way_back
}

# Unlike the project's services, it may run on any node.
create_mobile_volume() {
    quorate apply -f - <<'YAML'
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: mobile}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: mobile}
spec:
  selector: {matchLabels: {app: mobile}}
  strategy: {type: Recreate}
  template:
    metadata: {labels: {app: mobile}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: data, persistentVolumeClaim: {claimName: mobile}}]
      containers:
        - {name: main, image: "busybox:local", command: [/bin/busybox, sleep, "86400"], volumeMounts: [{name: data, mountPath: /data}]}
YAML
}

mobile_pod() { # mobile_pod JQ_PATH
    quorate get pods -l app=mobile -o json |
        jq -er "first(.items[] | select(.status.phase == \"Running\" and .metadata.deletionTimestamp == null)) | $1"
}
in_mobile() { quorate exec "$(mobile_pod .metadata.name)" -- /bin/busybox sh -c "$1"; }

check_move() { # check_move CLI
    local to=m1
    cli=$1
    check "a volume gets data" eventually in_mobile "echo $cli >/data/file"
    [ "$(mobile_pod .spec.nodeName)" != m1 ] || to=m2
    check "the $cli CLI moves it to $to" quorate volume move mobile --to $to
    check "its pod runs there" eventually prints "^$to\$" mobile_pod .spec.nodeName
    check "and finds the data" eventually prints "^$cli\$" in_mobile '/bin/busybox cat /data/file'
}

start_lab
lab package "$QUORATE_OLD_PACKAGE" previous
install_old_release "$QUORATE_MIGRATED_PACKAGE"
check "the workstation has the last release's CLI" ws 'mkdir previous; ln -s /srv/shared/previous previous/quorate'
enable_features 2 deployment
record_baseline
check "release 0.3 saves a snapshot" quorate snapshot save /root/old.snapshot

check_refusal
stop_and_start
check_features new store-m4 first "$(now)"
check_migrated_objects
check "the project's history begins with what 0.3 has deployed" has 'any(.items[]; .status.adopted)' shop get releases
check_way_back

for cli in old previous; do
    step "backup and restore with the $cli CLI, at $SECONDS s"
    check_volume store-m2 new "$cli"
done

restore_old_snapshot previous
restored=$(now)
check "m3's master returns with the new binary" on 3 timeout 60 systemctl start quorate-master
check "the cluster is healthy" eventually healthy
check_features new store-m4 new "$restored"
check_migrated_objects

step "moves, at $SECONDS s"
check "a Deployment with a volume is created" create_mobile_volume
check_move old
check_move previous
cli=new
check "the cluster is healthy" eventually healthy
