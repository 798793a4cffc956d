#!/usr/bin/env bash
# An arm64 master under qemu joins two amd64 masters, receives a snapshot from them, and leads. Needs root.
# Each argument is a binary or a Debian package.
#
#   tests/dist/arm64.sh AMD64 ARM64
#
#   QUORATE_TEST_CPU=x86_64    emulates that CPU instead, to try this script without an arm64 build
set -euo pipefail
here=$(realpath "$(dirname "$0")")
# shellcheck source=tests/machines/checks.sh
. "$here/../machines/checks.sh"
: "${2:?usage: $0 AMD64 ARM64}"
timeout=${QUORATE_TEST_TIMEOUT:-600}
qemu=$("$here/../../tools/install/debian.sh" qemu-user)
# The masters have their own loopback interface, and end with this script.
[ $$ = 1 ] || exec unshare --net --pid --mount-proc --kill-child "$0" "$@"
ip link set lo up
work=$(mktemp -d)
trap '[ $? = 0 ] || tail -n 30 "$work"/*.log || true; { jobs -p | xargs -r kill -KILL || true; wait; } 2>/dev/null; rm -rf "$work"' EXIT

binary() { # binary FILE NAME
    case $1 in
        *.deb) dpkg-deb --extract "$1" "$work/$2" && echo "$work/$2/usr/bin/quorate" ;;
        *) realpath -e "$1" ;;
    esac
}

cpu=${QUORATE_TEST_CPU:-aarch64}
native=$(binary "$1" native)
foreign=$(binary "$2" foreign)
emulated=("$qemu/usr/bin/qemu-$cpu-static" -L "$qemu/usr/$cpu-linux-gnu" "$foreign")
pki=$work/pki
tls=(--cacert "$pki/ca.crt" --cert "$pki/admin.crt" --key "$pki/admin.key")
pids=()

start_master() { # start_master N COMMAND...
    local n masters=
    for n in $(seq $(($1 > 2 ? $1 : 2))); do masters+="m$n=https://127.0.0.1:700$n,https://127.0.0.1:710$n;"; done
    # qemu stalls a new leader for seconds while it translates code that has not run before.
    "${@:2}" --name "m$1" --cluster-id mixed --data-dir "$work/m$1" --tls-dir "$pki/m$1" --initial-masters "${masters%;}" \
        --listen "127.0.0.1:700$1" --peer-listen "127.0.0.1:710$1" --heartbeat-ms 1000 --election-ms 10000 &>"$work/m$1.log" &
    pids[$1]=$!
}

quorate() { "$native" --cluster "$work" --request-timeout 60s "$@"; }
get() { curl -fsS --noproxy '*' --max-time 60 "${tls[@]}" "https://127.0.0.1:700$1$2"; }
metric() { get "$1" /metrics | sed -n "s/^$2 //p" | grep .; }
etcd() { ETCDCTL_API=3 etcdctl --endpoints "127.0.0.1:700$1" --dial-timeout 60s --command-timeout 60s "${tls[@]}" "${@:2}"; }
leads() { prints '^1(\.0)?$' metric 3 etcd_server_is_leader; }
transfer() { leads || { quorate members transfer-leader m3 && leads; }; }
has_pods() { [ "$(quorate get pods --no-headers | grep -c ^web-)" = 3 ]; }

# A master takes a snapshot after 64 MiB of log, and keeps 32 MiB of the log before it.
outgrow_log() {
    for _ in {1..128}; do etcd 1 put /filler <"$work/value" || return; done
}

same_hash() {
    local n revision hashes=()
    revision=$(etcd 3 put /last write -w json | jq -e .header.revision) || return
    for n in 1 2 3; do
        etcd $n get /last || return
        hashes[n]=$(etcd $n endpoint hashkv --rev "$revision" -w json | jq -e '.[0].HashKV.hash') || return
    done
    echo "hashes: ${hashes[*]}"
    [[ ${hashes[1]} = "${hashes[3]}" && ${hashes[2]} = "${hashes[3]}" ]]
}

step "two amd64 masters"
check "the $cpu binary runs under qemu" "${emulated[@]}" --version
check "certificates are created" "$native" certificates --dir "$pki" --master=m{1,2,3}=127.0.0.1
jq -n '{cluster_id: "mixed", masters: [range(1; 4) |
    {name: "m\(.)", url: "https://127.0.0.1:700\(.)", peer_url: "https://127.0.0.1:710\(.)"}]}' >"$work/cluster.json"
for n in 1 2; do start_master $n "$native" master; done
check "they form a cluster" eventually get 1 /readyz
echo '{apiVersion: v1, kind: Secret, metadata: {name: before}, stringData: {cpu: amd64}}' >"$work/secret.yaml"
check "they store a Secret" eventually quorate apply -f "$work/secret.yaml"
head -c 750000 /dev/urandom | base64 -w 0 >"$work/value"
check "they write more than their log keeps" outgrow_log

step "a third master on $cpu"
check "is added" quorate members add m3 --client-url https://127.0.0.1:7003 --peer-url https://127.0.0.1:7103
start_master 3 "${emulated[@]}" master --join
check "receives a snapshot" eventually grep 'receiving a snapshot' "$work/m3.log"
check "installs it" eventually prints '^[1-9]' metric 3 quorate_snapshot_install_duration_seconds_count
check "decrypts the Secret" eventually prints "$(printf amd64 | base64)" get 3 /api/v1/namespaces/default/secrets/before
check "becomes the leader" eventually transfer
term=$(metric 3 quorate_raft_term)
check "commits a Deployment" quorate create deployment web --image web --replicas 3
check "runs the controllers that create its pods" eventually has_pods
check "has the same data as the others" same_hash
kill "${pids[1]}"
wait "${pids[1]}"
check "commits with one amd64 master" etcd 3 put /quorum two
check "still leads" leads
# Otherwise an amd64 master may have done the work in between.
check "in the same term" test "$(metric 3 quorate_raft_term)" = "$term"
