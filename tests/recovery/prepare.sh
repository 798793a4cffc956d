# shellcheck shell=bash
# What docs/backup.md presupposes: machines with Quorate, an application, and an S3 server. That runs on the
# workstation, which also keeps the keys and the application's images.

# shellcheck source=tests/tutorial/prepare.sh
. tests/tutorial/prepare.sh

s3=192.0.2.$workstation

# The first machine of the cluster that the test is looking at.
quorate() { on "${nodes[0]}" quorate "$@"; }
sh_on_first() { on "${nodes[0]}" sh -c "$1"; }

start_s3() {
    on $workstation sh -e <<SCRIPT
printf '%s\n' AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY=test-secret AWS_ENDPOINT_URL=http://$s3:8333 AWS_ALLOW_HTTP=true >s3.env
mkdir /srv/s3
systemd-run --unit s3 --working-directory /srv/s3 -p EnvironmentFile=/root/s3.env /srv/shared/weed server -dir=. -ip=$s3 \
    -master.telemetry=false -master.peers=none -master.volumeSizeLimitMB=256 -volume.max=16 -volume.minFreeSpace=0 \
    -s3 -s3.port=8333 -s3.port.iceberg=0
SCRIPT
}

s3_request() { # s3_request PATH CURL_OPTION...
    on $workstation curl --fail --silent --show-error --max-time 10 --aws-sigv4 aws:amz:us-east-1:s3 \
        --user test:test-secret "${@:2}" "http://$s3:8333/$1"
}

objects() { s3_request "backups?list-type=2&prefix=$1" | grep -oP '(?<=<Key>)[^<]+' | sort; } # objects PREFIX

none_missing() { [ -n "$1" ] && ! comm -23 <(echo "$1") <(objects "$2") | grep .; } # none_missing KEYS PREFIX

# Only the first of them gets the keys.
boot_new_machines() {
    local n job jobs=()
    for n in "${nodes[@]}"; do
        install_machine "$n" &
        jobs+=($!)
    done
    for job in "${jobs[@]}"; do wait "$job" || return; done
    on $workstation sh -c 'find s3.env encryption.key 2>/dev/null | tar -c -T -' | on "${nodes[0]}" tar -x
}

keep_keys() { on 1 tar -c volume-password -C /etc/quorate/pki encryption.key | on $workstation tar -x; }

connect_workstation() {
    on "${nodes[0]}" quorate user add alice --role cluster-admin --output-dir alice >/dev/null || return
    on "${nodes[0]}" tar -c -C alice . | ws 'rm -rf ~/cluster; mkdir ~/cluster; tar -x -C ~/cluster; export QUORATE_CLUSTER=~/cluster'
}

start_guestbook() {
    connect_workstation || return
    ws 'cp -r /usr/share/doc/quorate/deploy/examples/guestbook ~; cd ~/guestbook; openssl rand -hex 16 >db-password.txt
        cat >compose.override.yaml; quorate create namespace guestbook
        quorate image push -n guestbook postgres:18 redis:8; WEB_REPLICAS=1 quorate compose up; cd' <<'YAML'
services:
  db:
    environment:
      QUORATE_BACKUP_PRE: pg_dump -U guestbook -f /var/lib/postgresql/guestbook.sql
YAML
}

prepare_recovery() { # prepare_recovery BINARY
    lab release "$1" quorate.tar
    lab share "$(tools/install/get.sh seaweedfs)" weed
    check "the workstation boots" install_machine $workstation
    on $workstation touch .session
    check "S3 starts" start_s3
    check "the workstation has the public images" load_public_images
    check "the workstation has the example" copy_example
    check "the bucket is created" eventually s3_request backups --request PUT
    check "m1 to m3 boot" boot_new_machines
}
