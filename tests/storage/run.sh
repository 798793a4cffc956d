#!/usr/bin/env bash
# Chaos scenario: PostgreSQL on the replicated storage of docs/reference/glusterfs.md, whose commands it runs on three
# machines. The database's machine is cut off, frozen and loses power under writing
# clients, and comes back only when a replacement serves. invariants.py checks the history.
#
#   make suite NAME=storage [ARGS="FAULTS SEED"]      20 faults and a random seed by default
set -euo pipefail
count=${1:-20} seed=${2:-$RANDOM}
[[ $count =~ ^[1-9][0-9]*$ && $seed =~ ^[0-9]+$ ]] || { echo "the arguments are two numbers: FAULTS and SEED" >&2; exit 2; }
cd "$(dirname "$0")/../.."
# shellcheck source=tests/storage/prepare.sh
. tests/storage/prepare.sh

brick=/srv/gluster/quorate

now() { python3 -c 'import time; print(time.monotonic())'; }

# Prints a line for each fault: its kind, and for how many seconds it outlasts the failover. Every
# three faults have one of each kind.
plan() {
    python3 - "$count" "$seed" <<'PYTHON'
import random, sys
count, rng = int(sys.argv[1]), random.Random(int(sys.argv[2]))
for kind in [kind for _ in range(count) for kind in rng.sample(["cut", "freeze", "power-cut"], 3)][:count]:
    print(kind, round(rng.uniform(0, 2), 2))
PYTHON
}

inject() { # inject KIND MACHINE
    case $1 in
        cut) lab disconnect "m$2" ;;
        freeze) lab freeze "m$2" ;;
        power-cut) lab power-cut "m$2" ;;
    esac
}

heal() { # heal KIND MACHINE
    case $1 in
        cut) lab connect "m$2" ;;
        freeze) lab thaw "m$2" ;;
        power-cut) lab boot "m$2" ;;
    esac
}

database_machine() { quorate get pod postgres-0 -o json | jq -r '.spec.nodeName[1:]'; }

last_server() { on "$1" tail -n 1 "/srv/shared/writes-m$1.jsonl" | jq -r .server | grep .; } # last_server MACHINE

has_new_server() { # has_new_server MACHINE OLD_SERVER
    local server
    server=$(last_server "$1") && [ "$server" != "$2" ]
}

clients_agree() {
    local first n
    first=$(last_server 1) || return
    for n in "${nodes[@]:1}"; do [ "$(last_server "$n")" = "$first" ] || return; done
}

is_mounted() { on "$1" test -d /mnt/quorate/volumes; }

replicas_are_healed() {
    local info
    info=$(on 1 gluster volume heal quorate info)
    echo "$info"
    [ "$(grep -c '^Number of entries: 0$' <<<"$info")" = ${#nodes[@]} ]
}

# Each machine has two: its mount and its self-heal daemon. `heal info` connects by itself, and does not show that.
gluster_clients_are_connected() {
    local status
    status=$(on 1 gluster volume status quorate clients)
    echo "$status"
    [ "$(grep -cx "Clients connected : $((2 * ${#nodes[@]}))" <<<"$status")" = ${#nodes[@]} ]
}

# The journal has only GlusterFS's critical messages. A state dump shows who holds each lock.
save_gluster_logs() { # save_gluster_logs MACHINE
    on "$1" sh -c 'gluster volume status quorate; gluster volume status quorate clients; gluster volume statedump quorate
        tail -n +1 /var/log/glusterfs/*.log /var/log/glusterfs/bricks/*.log /run/gluster/*.dump.*' &>"$out/m$1.gluster"
}

recovered() {
    eventually clients_agree && eventually everywhere is_mounted && eventually replicas_are_healed &&
        eventually gluster_clients_are_connected && eventually healthy && return
    everywhere save_gluster_logs
    return 1
}

mount_instance() { on "$1" systemctl show --property InvocationID --value gluster-mount; } # mount_instance MACHINE

has_new_mount() { [ "$(mount_instance "$1")" != "$2" ]; } # has_new_mount MACHINE OLD_INSTANCE

fail_over() { # fail_over NUMBER KIND SECONDS
    local victim old mount start healed
    victim=$(database_machine)
    mount=$(mount_instance "$victim")
    old=$(last_server "$victim")
    step "fault $1 of $count, after $SECONDS s: $2 of m$victim"
    start=$(now)
    inject "$2" "$victim"
    check "another server takes over" eventually has_new_server $((victim % ${#nodes[@]} + 1)) "$old"
    sleep "$3"
    healed=$(now)
    heal "$2" "$victim"
    check "the old pod's mount has ended" eventually has_new_mount "$victim" "$mount"
    check "m$victim rejoins, and the replicas heal" recovered
    printf '{"kind": "%s", "machine": "m%s", "start": %s, "healed": %s, "end": %s}\n' \
        "$2" "$victim" "$start" "$healed" "$(now)" >>"$out/faults.jsonl"
}

# As after a cut that is too short for a failover. Both containers hold the dead mount.
break_mount() {
    local node old
    node=$(database_machine)
    old=$(last_server "$node")
    step "m$node loses its mount"
    on "$node" systemctl restart gluster-mount
    check "the database restarts" eventually has_new_server "$node" "$old"
    check "the replicas heal" recovered
}

stop_client() { on "$1" systemctl stop client; }

checksums() { on "$1" sh -ec "cd $brick; find volumes -type f -print0 | sort -z | xargs -0 cksum"; }

replicas_are_identical() {
    local first other n
    first=$(checksums 1) || return
    for n in "${nodes[@]:1}"; do
        other=$(checksums "$n") && diff <(echo "$first") <(echo "$other") || return
    done
}

# The rows are read after a restart, so that they come from the volume and not from the server's cache.
collect() {
    step "the history"
    check "the clients stop" everywhere stop_client
    on 1 sh -c 'cat /srv/shared/writes-*.jsonl' >"$out/writes.jsonl"
    check "the StatefulSet is scaled to zero" quorate scale statefulset postgres --replicas 0
    check "the database stops" quorate wait --for delete pod/postgres-0 --timeout "${timeout}s"
    check "the replicas heal" eventually replicas_are_healed
    check "the replicas are identical" replicas_are_identical
    on 1 sh -c "cat $brick/volumes/*/witness" >"$out/witness.txt"
    check "the StatefulSet is scaled to one" quorate scale statefulset postgres --replicas 1
    check "the database starts" eventually prints '2/2 +Running' quorate get pod postgres-0
    sql 'SELECT id FROM rows' >"$out/rows.txt"
}

echo "$count faults with seed $seed; the history goes to $out"
: >"$out/faults.jsonl"
mapfile -t faults < <(plan)
step machines
start_lab
lab share tests/storage/client.py client.py
check "the machines boot" everywhere install_machine
create_cluster
step "the recipe"
follow_recipe
start_workload
check "the clients write" recovered
break_mount
for i in "${!faults[@]}"; do fail_over $((i + 1)) "${faults[i]% *}" "${faults[i]#* }"; done
collect
python3 -B tests/storage/invariants.py "$out"
