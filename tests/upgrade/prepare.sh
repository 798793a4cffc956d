# shellcheck shell=bash
# A cluster of the old release with every feature in use. The workstation has S3, the CA and the CLIs of both releases.

# shellcheck source=tests/upgrade/https.sh
. tests/upgrade/https.sh

masters=(1 2 3)
nodes=(1 2 3 4)
host=shop.example.com
floating=192.0.2.100
spare_floating=192.0.2.101
declare -A tarballs=([old]=quorate.tar [new]=new.tar)
# The release whose CLI the workstation runs.
cli=old

quorate() { on $workstation env --chdir shop QUORATE_CLUSTER=/root/cluster EXTRA="${EXTRA:-0}" "/root/$cli/bin/quorate" "$@"; }
shop() { quorate -n shop "$@"; }
write_volume() { quorate compose exec -T "$1" sh -c "echo $2 >/data/file"; } # write_volume SERVICE TEXT

push_image() { # push_image NAME: an image whose file /name has that name
    ws "mkdir -p image; cd image; echo $1 >name; printf 'FROM base:1\nCOPY name /\n' >Dockerfile; docker build -t $1 .; cd" &&
        shop image push "$1"
}

boot_machine() { # boot_machine MACHINE
    install_machine "$1" && printf "192.0.2.%s $host\n" "${nodes[@]}" | on "$1" sh -c 'cat >>/etc/hosts && sync /etc/hosts'
}

boot_node() { lab system "m$1" "$wireguard:/" && boot_machine "$1"; }

prepare_workstation() {
    local release
    boot_machine $workstation && on $workstation touch .session || return
    for release in old new; do
        ws "mkdir $release; tar -xf /srv/shared/${tarballs[$release]} -C $release --strip-components 1" || return
    done
    tar -c -C tests/upgrade shop | on $workstation tar -x &&
        ws 'mkdir -p base/bin; cp /usr/bin/busybox base/bin; chroot base /bin/busybox --install -s /bin
            tar -c -C base . | docker import - base:1' &&
        load_traefik && start_s3 && start_ca && eventually trust_ca
}

install_old_release() { # install_old_release OLD_BINARY NEW_BINARY
    step "a cluster of the old release"
    wireguard=$(tools/install/debian.sh wireguard)
    share_programs "$1"
    lab release "$2" "${tarballs[new]}"
    lab share "$(tools/install/get.sh seaweedfs)" weed
    check "the workstation is ready" prepare_workstation
    check "m1 to m4 boot" everywhere boot_node
    check "m1 to m3 are masters" lab cluster "${masters[@]/#/m}"
    check "m4 joins as a node" on 4 quorate join "$(on 1 quorate token create --role node)" --address 192.0.2.4
    check "the workstation has a user" connect_workstation
    check "the cluster is healthy" eventually healthy
}

enable_features() { # enable_features ROUNDS
    local n
    step "its features, at $SECONDS s"
    check "Traefik's namespace is created" quorate create namespace traefik
    check "its image is pushed" quorate image push -n traefik "$traefik_image"
    check "Traefik is installed" quorate addon install traefik
    check "the namespace is created" quorate create namespace shop
    check "the base image is pushed" shop image push base:1
    # One for each round, so that a node has to fetch it then.
    for n in $(seq "$1"); do check "original:$n is pushed" push_image "original:$n"; done
    check "Traefik runs" quorate rollout status deployment/traefik -n traefik
    check "ACME is enabled" quorate acme enable --directory "https://$ca:14000/dir" --ca-file /srv/pebble/api-ca.crt --accept-terms
    check "there is an address pool" \
        quorate create configmap load-balancer-pool -n kube-system --from-literal=addresses=$floating-$spare_floating
    check "the Compose project starts" quorate compose up
    for n in archive store-m2 store-m4; do check "$n has data" write_volume $n original; done
    check "the bucket is created" eventually s3_request backups --request PUT
    check "volume backups go to S3" ws '(set -a; . ./s3.env; quorate volume configure s3://backups/volumes)'
    check "the namespace has a schedule" shop volume schedule --cron '@every 6h' --keep last=100
    check "one PVC has its own" shop volume schedule shop-archive --cron '@every 1m'
    check "without WireGuard, a capture shows the pods' payload" prints pod-payload capture_during $workstation pods_talk
    check "WireGuard is enabled" quorate network encrypt
}
