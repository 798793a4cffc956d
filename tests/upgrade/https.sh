# shellcheck shell=bash
# Traefik's image and a CA, on the workstation.

# shellcheck source=tests/recovery/prepare.sh
. tests/recovery/prepare.sh

traefik_image=$(sed -n 's/^ *image: //p' deploy/addons/traefik.yaml)
# Pebble, Let's Encrypt's test server, runs on the workstation.
ca=192.0.2.$workstation

share_programs() { # share_programs BINARY
    lab release "$1" quorate.tar
    lab share "$(command -v pebble)" pebble
    lab share "$(tools/install/get.sh traefik)" traefik
}

# conda-forge's Traefik needs no shared library, but is started by the dynamic loader.
load_traefik() {
    ws "cd /; tar -ch lib*/ld-linux-* -C /srv/shared traefik | docker import --change 'ENTRYPOINT [\"/traefik\"]' - $traefik_image; cd"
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
