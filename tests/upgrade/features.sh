# shellcheck shell=bash
# Shows that each feature works, with the commands of the old release's manual.

# shellcheck source=tests/upgrade/prepare.sh
. tests/upgrade/prepare.sh

round=0
declare -A first_backup=()

has() { # has JQ_FILTER COMMAND...
    local json
    json=$("${@:2}" -o json) || return
    jq -en "input | $1" <<<"$json" || { echo "expected $1 in $json" && false; }
}

now() { date --utc +%FT%TZ; }
fetch() { ws "curl --fail --silent --show-error --max-time 10 $*"; }
https_works() { prints shop-page fetch --resolve "$host:443:192.0.2.$1" "https://$host/"; }
certificate() { ws "openssl s_client -connect 192.0.2.$1:443 -servername $host </dev/null 2>/dev/null | openssl x509 -noout -fingerprint"; }
same_certificate() { https_works "$1" && prints "^$first_certificate\$" certificate "$1"; }
orders() { ws 'journalctl --unit pebble | grep -c "Added order"'; }
newest_backup() { shop volume list "shop-$1" -o json | jq -er '.[0].status.backups[0].id'; } # newest_backup SERVICE

# Unlike `containers`, tolerates one that is removed meanwhile.
running() { containers 2>/dev/null | sort || true; }
none_restarted() { [ -n "$baseline" ] && ! comm -23 <(sort <<<"$baseline") <(running) | grep .; }

record_baseline() {
    local service
    check "HTTPS works" eventually everywhere https_works
    check "the floating address answers" eventually prints shop-page fetch $floating:8080
    for service in archive store-m2 store-m4; do
        check "the schedule backs up $service" eventually newest_backup $service
        first_backup[$service]=$(newest_backup $service)
    done
    first_certificate=$(certificate 1)
    first_orders=$(orders)
    baseline=$(running)
}

# The web pod on m1 fetches the payload from those on the other nodes.
pods_talk() {
    local pods client n
    pods=$(shop get pods -o json | jq '.items | map(select(.metadata.name | startswith("web-"))) | INDEX(.spec.nodeName)') || return
    client=$(jq -r .m1.metadata.name <<<"$pods")
    for n in "${nodes[@]:1}"; do
        prints pod-payload shop exec "$client" -- wget -qO- "http://$(jq -r ".m$n.status.podIP" <<<"$pods"):8000/payload" || return
    done
}

traffic_is_encrypted() {
    local packets n
    packets=$(capture_during $workstation pods_talk) || { echo "$packets" && return 1; }
    ! grep -B 4 pod-payload <<<"$packets" || return
    for n in "${nodes[@]:1}"; do
        grep -qF "192.0.2.$n.7202 > 192.0.2.1.7202" <<<"$packets" || { echo "no WireGuard packet came from m$n" && return 1; }
    done
}

pool_has_address() {
    shop apply -f - <<<'{"apiVersion": "v1", "kind": "Service", "metadata": {"name": "spare"},
        "spec": {"type": "LoadBalancer", "ports": [{"port": 81}]}}' &&
        eventually has ".status.loadBalancer.ingress[0].ip == \"$spare_floating\"" shop get service spare &&
        shop delete service spare
}

check_network() {
    check "pod traffic is encrypted" traffic_is_encrypted
    check "network status says so" eventually has '[.nodes[].encryption] | unique == ["Encrypted"]' quorate network status
    check "the floating address answers" eventually prints shop-page fetch $floating:8080
    check "a new Service gets an address of the pool" pool_has_address
    check "each node serves HTTPS with the same certificate" everywhere same_certificate
    check "acme status shows it" prints "$host.*Ready|Ready.*$host" quorate acme status
}

# This round's push runs on m2 and on the old agent, the last round's on m1, and one of the old cluster on m3.
runs_image() { # runs_image MACHINE
    local image=pushed:$round pod=image-$round-m$1
    [ "$1" != 1 ] || image=pushed:$((round - 1))
    [[ $1 != 3 && $image != pushed:0 ]] || image=original:$round
    shop apply -f - <<YAML || return
apiVersion: v1
kind: Pod
metadata: {name: $pod}
spec: {nodeName: m$1, restartPolicy: Never, containers: [{name: cat, image: "$image", command: [cat, /name]}]}
YAML
    eventually prints "^$image\$" shop logs "$pod" && shop delete pod "$pod"
}

check_images() {
    check "an image is pushed" push_image pushed:$round
    check "pods run from it and from earlier pushes" everywhere runs_image
    check "image ls shows both copies of an earlier one" eventually prints "original[: ]+$round .*2/2" shop image ls
}

services() { quorate compose ps --format json | jq -rs 'map(select(.State == "running").Service) | sort | join(" ")'; }

check_compose() {
    EXTRA=1 check "compose up adds a replica" quorate compose up
    check "compose ps shows all of them" prints '^archive extra store-m2 store-m4( web){4}$' services
    check "compose up removes it" quorate compose up
}

restores() { # restores SERVICE BACKUP TEXT
    write_volume "$1" overwritten &&
        shop volume restore "shop-$1" --backup "$2" --yes --timeout "${timeout}s" &&
        eventually prints "^$3\$" quorate compose exec -T "$1" cat /data/file
}

check_volume() { # check_volume SERVICE new|first [TEXT]: which backup to restore
    local backup text=${3:-round-$round} pod
    check "$1 has new data" write_volume "$1" "$text"
    check "it is backed up" shop volume backup "shop-$1" --timeout "${timeout}s"
    backup=$(newest_backup "$1")
    [ "$2" = new ] || backup=${first_backup[$1]} text=original
    check "no container has restarted" none_restarted
    check "the $2 backup is restored" restores "$1" "$backup" "$text"
    pod=$(running | grep -e "$1")
    baseline=$(grep -v -e "$1" <<<"$baseline")$'\n'$pod
}

check_schedules() { # check_schedules SINCE
    check "the schedule has made a backup since $1" eventually has ".[0].status.backups[0].time > \"$1\"" shop volume list shop-archive
    check "all PVCs have their schedules, and no problem" eventually \
        has 'map(.schedule) == ["@every 1m", "@every 6h", "@every 6h"] and all(.problem == null)' shop volume list
}

check_features() { # check_features CLI SERVICE new|first SINCE
    cli=$1 round=$((round + 1))
    step "the features, with the $cli CLI, at $SECONDS s"
    check_network
    check_images
    check_compose
    check_volume "$2" "$3"
    check_schedules "$4"
    check "no other container has restarted" none_restarted
    check "no certificate was ordered again" prints "^$first_orders\$" orders
}

restore_old_snapshot() { # restore_old_snapshot TEXT: what store-m2 has
    step "a restore in place of the old release's snapshot, at $SECONDS s"
    cli=new
    check "a later object exists" shop create configmap later
    check "the snapshot is restored" quorate restore /root/old.snapshot --yes
    check "that object is gone" has 'all(.items[]; .metadata.name != "later")' shop get configmaps
    check "the volume that was restored since keeps its data" prints "^$1\$" quorate compose exec -T store-m2 cat /data/file
}
