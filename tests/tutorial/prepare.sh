# shellcheck shell=bash
# What the tutorial presupposes: machines with Quorate, a workstation with the public images, DNS and a CA.

# shellcheck source=tests/tutorial/markdown.sh
. tests/tutorial/markdown.sh

host=guestbook.example.com
traefik_image=$(sed -n 's/^ *image: //p' deploy/addons/traefik.yaml)
# Pebble, Let's Encrypt's test server, runs on the workstation.
ca=192.0.2.$workstation

# The machines differ, so that images pass between both of Docker's image stores.
install_machine() { # install_machine MACHINE DOCKER
    local n
    case $2 in
        26) lab system "m$1" "$debian" ;;
        28) lab system "m$1" "$docker_28:$debian" ;;
    esac
    lab boot "m$1" || return
    if [ "$2" = 28 ]; then
        on "$1" sh -c 'cat >/etc/docker/daemon.json && systemctl restart docker' \
            <<<'{"features": {"containerd-snapshotter": true}}' || return
    fi
    for n in "${nodes[@]}"; do echo "192.0.2.$n $host"; done | on "$1" sh -c 'cat >>/etc/hosts' || return
    on "$1" tar -xf /srv/shared/quorate.tar -C /usr/local --strip-components 1 && on "$1" sync -f /
}

share_programs() { # share_programs BINARY
    lab release "$1" quorate.tar
    lab share "$(command -v pebble)" pebble
    lab share "$(tools/install/get.sh traefik)" traefik
}

# Stand-ins under the names of the official images, as if the workstation had pulled them.
load_public_images() {
    local images name variable stand_in
    images=$(tools/install/compose-images.sh) || return
    for name in python:3.13-slim postgres:18 redis:8; do
        variable=${name%:*}
        stand_in=$(sed -n "s/^${variable^^}_IMAGE=//p" <<<"$images")
        docker save "$stand_in" | ws "docker load; docker tag $stand_in $name; docker rmi $stand_in" || return
    done
    load_traefik
}

# conda-forge's Traefik needs no shared library, but is started by the dynamic loader.
load_traefik() {
    ws "cd /; tar -ch lib*/ld-linux-* -C /srv/shared traefik | docker import --change 'ENTRYPOINT [\"/traefik\"]' - $traefik_image; cd"
}

copy_example() {
    tar -c deploy/examples/guestbook | ws 'mkdir -p /usr/share/doc/quorate; tar -x -C /usr/share/doc/quorate'
}

# It validates challenges for real, on port 80 of the name's addresses.
start_ca() {
    on $workstation sh -e <<SCRIPT
mkdir /srv/pebble && cd /srv/pebble
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=api-ca -keyout api-ca.key -out api-ca.crt
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble -keyout api.key -out api.crt \
    -CA api-ca.crt -CAkey api-ca.key -addext subjectAltName=IP:$ca -addext basicConstraints=CA:FALSE
echo '{"pebble": {"listenAddress": "$ca:14000", "managementListenAddress": "$ca:15000", "httpPort": 80, "tlsPort": 443,
    "certificate": "api.crt", "privateKey": "api.key"}}' >config.json
systemd-run --unit pebble --same-dir --setenv PEBBLE_VA_NOSLEEP=1 /srv/shared/pebble -config config.json
SCRIPT
}

# Pebble makes a new root at each start. The workstation's curl trusts no other.
trust_ca() {
    ws "curl --fail --cacert /srv/pebble/api-ca.crt --output /srv/pebble/root.crt https://$ca:15000/roots/0
        export CURL_CA_BUNDLE=/srv/pebble/root.crt"
}

prepare_machines() { # prepare_machines BINARY
    local n versions
    read -ra versions <<<"${QUORATE_TEST_DOCKER:-local local 26 28}"
    if [[ ${versions[*]} =~ 2[68] ]]; then
        debian=$(tools/install/debian.sh system)
        docker_28=$(tools/install/debian.sh docker-28)
    fi
    share_programs "$1"
    check "the workstation boots (Docker: ${versions[0]})" install_machine $workstation "${versions[0]}"
    for n in "${nodes[@]}"; do
        check "m$n boots (Docker: ${versions[n]})" install_machine "$n" "${versions[n]}"
        check "m$n has no image" test -z "$(on "$n" docker images --quiet)"
    done
    on $workstation touch .session
    check "the workstation has the public images" load_public_images
    check "the workstation has the example" copy_example
    check "the CA starts" start_ca
    check "the workstation trusts its root" eventually trust_ca
}
