# shellcheck shell=bash
# What docs/backup.md presupposes: machines with Quorate, an application, and an S3 server. That runs on the
# workstation, which also keeps the keys and the application's images.

# shellcheck source=tests/tutorial/markdown.sh
. tests/tutorial/markdown.sh

# The first machine of the cluster that the test is looking at.
quorate() { on "${nodes[0]}" quorate "$@"; }

# As in one terminal, exported variables last from one command to the next, on every machine.
at_prompt() { # at_prompt PROMPT COMMAND_LINE
    [ "$1" != 'ws$' ] || { ws "$2"; return; }
    on "${1:1:1}" bash -ec "touch ~/.session; . ~/.session; $2
        export -p >~/.session"
}

# The server has one key, so cluster and volume backups share it.
prepare_workstation() {
    install_on $workstation && lab s3 m$workstation "$(tools/install/get.sh seaweedfs)" &&
        on $workstation sh -ec 'touch .session; cp /srv/shared/s3.env .; cp s3.env volumes.env'
}

objects() { # objects PREFIX
    on $workstation curl --fail --silent --show-error --max-time 10 --aws-sigv4 aws:amz:us-east-1:s3 --user test:test-secret \
        "http://192.0.2.$workstation:8333/backups?list-type=2&prefix=$1" | grep -oP '(?<=<Key>)[^<]+' | sort
}

none_missing() { [ -n "$1" ] && ! comm -23 <(echo "$1") <(objects "$2") | grep .; } # none_missing KEYS PREFIX

# Only the first of them gets the keys.
boot_new_machines() {
    everywhere install_on || return
    on $workstation sh -c 'find s3.env encryption.key 2>/dev/null | tar -c -T -' | on "${nodes[0]}" tar -x
}

found_cluster() {
    local token n
    on 1 quorate init --address 192.0.2.1 && token=$(quorate token create --role master | grep '^quorate-join-') || return
    for n in 2 3; do on $n quorate join "$token" --address 192.0.2.$n || return; done
}

keep_key() { on 1 tar -c -C /etc/quorate/pki encryption.key | on $workstation tar -x; }

has_no_key_file() { on "$1" test ! -e /etc/quorate/secrets.env; }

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
