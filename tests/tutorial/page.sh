# shellcheck shell=bash
# Follows docs/tutorial.md, and checks what it promises.

# shellcheck source=tests/tutorial/bare.sh
. tests/tutorial/bare.sh

host=guestbook.example.com

fetch() { ws "curl --silent --show-error --max-time 20 --resolve $host:443:192.0.2.$1 ${*:2} https://$host/"; }

# Ten times through each machine, because each request may take another proxy and another replica.
serves() { # serves PATTERN MACHINE...
    local n
    for n in "${@:2}"; do
        for _ in {1..10}; do prints "$1" fetch "$n" || return; done
    done
}

# Prints the node of each healthy replica of the front end.
replicas() {
    ws 'quorate compose ps web --format json' |
        jq -rs 'map(select(.Health == "healthy").Node) | sort | join(" ")'
}

quickstart() {
    local host=hello.example.com commands
    step "from bare machines to HTTPS"
    check "no machine has Docker or Quorate" are_bare $workstation "${nodes[@]}"
    placeholders[https://acme-v02.api.letsencrypt.org/directory]="https://$ca:14000/dir --ca-file /srv/shared/ca.crt"
    follow "Install the client"
    follow "Create the cluster"
    check "the cluster is healthy" shows 'is healthy, has 3 node.*1 of its 3 master'
    check "the proxy is ready" shows 'The addon traefik is ready'
    check "setup warns that the lab has no restic" shows 'm3: warning: restic is not installed'
    follow "Turn on HTTPS"
    check "compose.yaml is written" write_file compose.yaml
    follow "Serve a page"
    follow "Serve a page"
    check "the page arrives over HTTPS" shows 'Welcome to nginx'
    commands=$(printf %s "${blocks[@]:0:next_block}" | wc -l)
    check "that took $commands commands" test "$commands" -le 5
    check "each machine serves a certificate that verifies" eventually serves 'Welcome to nginx' "${nodes[@]}"
    check "the workstation has the encryption key" has_key
    follow "Look around"
    check "the workstation sees three masters" shows 'm3 .*192\.0\.2\.3'
}

# So that images pass between Docker 20.10, 26 and 28, and between both image stores.
upgrade_docker() {
    tar -c -C "$(tools/install/debian.sh docker-28)" usr/bin usr/sbin | on 3 sh -ec '
        systemctl stop docker.socket docker containerd
        tar -x -C /
        echo "{\"features\": {\"containerd-snapshotter\": true}}" >/etc/docker/daemon.json
        sync -f /' || return
    lab shutdown m3 && lab boot m3 && eventually prints io.containerd.snapshotter on 3 docker info && eventually healthy
}

prepare_builds() {
    step "Docker for building"
    check "the workstation installs Docker" apt_install $workstation docker.io busybox-static
    check "m3 changes to Docker 28 with the containerd image store" upgrade_docker
}

deploy() {
    step "the first deployment"
    check "the workstation has the public images" load_public_images
    follow "Without Docker Hub"
    follow "Deploy from source"
    check "compose.production.yaml is written" write_file compose.production.yaml
    check "the default files publish a port, and have no host name" ws \
        "quorate compose config >~/default.yaml; grep 'port: 8080' ~/default.yaml; if grep $host ~/default.yaml; then false; fi"
    follow "Deploy from source"
    check "up prints the URL" shows "https://$host"
    check "each machine runs a replica" prints '^m1 m2 m3$' replicas
    follow "Deploy from source"
    check "the status names the host" shows $host
    check "each machine serves a certificate that verifies" eventually serves '<h1>Guestbook' "${nodes[@]}"
    follow "Deploy from source"
    check "the page has the entry" shows '<li>Hello</li>'
}

client_saw() { ws "grep -q '$1' /srv/client/log"; }

old_replicas_are_gone() { prints '^3$' ws 'quorate get pods -n guestbook -o name | grep -c /web-'; }

roll_back() {
    follow "Roll back"
    check "the history has the rollback as alice's release 3" shows '^\W*3\b.*alice'
    check "each machine serves the first page again" eventually serves '<h1>Guestbook' "${nodes[@]}"
    follow "Roll back"
    check "the dry run names only web" shows '^Would restart: web$'
    check "the old replicas are gone" eventually old_replicas_are_gone
    check "each machine serves the new page again" serves '<h1>Our guestbook' "${nodes[@]}"
}

update() {
    step "an update and a rollback under load"
    lab share tests/tutorial/client.sh client.sh
    ws "mkdir /srv/client; systemd-run --quiet --unit client --working-directory /srv/client \
        -p StandardOutput=file:/srv/client/log /srv/shared/client.sh $host ${nodes[*]/#/192.0.2.}"
    check "a client gets the old page" eventually client_saw '<h1>Guestbook'
    follow "Change a line"
    check "the old replicas are gone" eventually old_replicas_are_gone
    check "each machine serves the new page" serves '<h1>Our guestbook' "${nodes[@]}"
    check "the client gets the new page" eventually client_saw '<h1>Our guestbook'
    roll_back
    ws 'touch /srv/client/stop'
    check "the client has ended" eventually prints inactive ws 'systemctl show --property ActiveState client'
    check "none of its $(ws 'wc -l </srv/client/log') requests failed" ws 'if grep -v ^ok /srv/client/log; then false; fi'
}

migrate() {
    step "a migration"
    follow "Run a migration"
    check "run prints the migration's output" shows 'has the column signed_at'
    check "the entry has the new column" shows 'Hello +\| 20[0-9][0-9]-'
    check "run has left no pod" eventually prints '^5$' ws 'quorate get pods -n guestbook -o name | wc -l'
}

lose_machine() {
    step "the loss of m3"
    check "m3 runs a replica" prints m3 replicas
    lab power-cut m3
    check "three replicas run on the others" eventually prints '^(m[12] ?){3}$' replicas
    check "both serve the page" eventually serves '<h1>Our guestbook' 1 2
    follow "Lose a machine"
    check "the cluster is degraded" shows degraded
    check "the page is served" shows '<h1>Our guestbook'
    lab boot m3
    check "m3 rejoins" eventually healthy
}

lose_database() {
    local n
    step "the loss of m1, which has the database"
    lab power-cut m1
    for n in 2 3; do check "m$n answers 503" eventually prints 'Error code: 503' fetch $n; done
    follow "Lose the database's machine"
    check "so does the host name" shows '^HTTP/[0-9.]+ 503'
    lab boot m1
    check "m1 rejoins" eventually healthy
    check "each machine serves the page again" eventually serves '<h1>Our guestbook' "${nodes[@]}"
    follow "Lose the database's machine"
    check "the dump has the first entry" ws 'grep -w Hello guestbook.sql'
}

guestbook() {
    deploy
    update
    migrate
    lose_machine
    lose_database
    check "every block of the tutorial has run" followed_all
    check "the CA has issued one certificate for each name" prints '^2$' \
        on $internet sh -c 'journalctl --unit pebble | grep -c "Issued certificate"'
}
