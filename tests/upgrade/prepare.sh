# shellcheck shell=bash
# A cluster of the old release with every feature in use. The workstation has S3, the CA and the CLIs of both releases.

# shellcheck source=tests/recovery/prepare.sh
. tests/recovery/prepare.sh

nodes=(1 2 3 4)
host=shop.example.com
floating=192.0.2.100
spare_floating=192.0.2.101
traefik_image=$(sed -n 's/^ *image: //p' deploy/addons/traefik.yaml)
# The release whose CLI the workstation runs.
cli=old

quorate() { on $workstation env --chdir shop QUORATE_CLUSTER=/root/cluster EXTRA="${EXTRA:-0}" "/root/$cli/quorate" "$@"; }
shop() { quorate -n shop "$@"; }
write_volume() { quorate compose exec -T "$1" sh -c "echo $2 >/data/file"; } # write_volume SERVICE TEXT

push_image() { # push_image NAME: an image whose file /name has that name
    ws "mkdir -p image; cd image; echo $1 >name; printf 'FROM base:1\nCOPY name /\n' >Dockerfile; docker build -t $1 .; cd" &&
        shop image push "$1"
}

write_hosts() { printf "192.0.2.%s $host\n" "${nodes[@]}" | on "$1" sh -c 'cat >>/etc/hosts && sync /etc/hosts'; } # write_hosts MACHINE

# conda-forge's Traefik needs no shared library, but is started by the dynamic loader. curl trusts no CA but Pebble.
prepare_clients() {
    write_hosts $workstation && start_ca $workstation && lab share "$(tools/install/get.sh traefik)" traefik &&
        tar -c -C tests/upgrade shop | on $workstation tar -x &&
        ws "mkdir old new; ln -s /srv/shared/old old/quorate; ln -s /usr/bin/quorate new
            export CURL_CA_BUNDLE=/srv/shared/pebble.crt
            (cd /; tar -ch lib*/ld-linux-* -C /srv/shared traefik) | docker import --change 'ENTRYPOINT [\"/traefik\"]' - $traefik_image
            mkdir -p base/bin; cp /usr/bin/busybox base/bin; chroot base /bin/busybox --install -s /bin
            tar -c -C base . | docker import - base:1"
}

install_old_release() { # install_old_release PACKAGE
    step "a cluster of the old release"
    lab package "$1" old
    check "the workstation has S3" prepare_workstation
    check "and the clients" prepare_clients
    check "m1 to m4 have the old package" everywhere install_on old
    check "they know the site's name" everywhere write_hosts
    check "m1 to m3 are masters, and m4 is a node" lab cluster m1 m2 m3 "m4 node"
    check "the workstation has a user" connect_workstation
    check "the cluster is healthy" eventually healthy
}

enable_features() { # enable_features ROUNDS TRAEFIK_KIND
    local n
    step "its features, at $SECONDS s"
    check "Traefik's namespace is created" quorate create namespace traefik
    check "its image is pushed" quorate image push -n traefik "$traefik_image"
    check "Traefik is installed" quorate addon install traefik
    check "the namespace is created" quorate create namespace shop
    check "the base image is pushed" shop image push base:1
    # One for each round, so that a node has to fetch it then.
    for n in $(seq "$1"); do check "original:$n is pushed" push_image "original:$n"; done
    check "Traefik runs" quorate rollout status "$2/traefik" -n traefik
    check "ACME is enabled" quorate acme enable --directory "https://192.0.2.$workstation:14000/dir" --ca-file /srv/shared/ca.crt --accept-terms
    check "there is an address pool" \
        quorate create configmap load-balancer-pool -n kube-system --from-literal=addresses=$floating-$spare_floating
    check "the Compose project starts" quorate compose up
    for n in archive store-m2 store-m4; do check "$n has data" write_volume $n original; done
    check "volume backups go to S3" ws '(set -a; . ./s3.env; quorate volume configure s3://backups/volumes)'
    check "the namespace has a schedule" shop volume schedule --cron '@every 6h' --keep last=100
    check "one PVC has its own" shop volume schedule shop-archive --cron '@every 1m'
    check "without WireGuard, a capture shows the pods' payload" prints pod-payload capture_during $workstation pods_talk
    check "WireGuard is enabled" quorate network encrypt
}
