#!/usr/bin/env bash
# Follows the manual with the Debian package: init, join, a workload, a package upgrade, restarts, a reboot,
# and power cuts after which one machine returns alone.
#
#   make suite NAME=systemd
set -euo pipefail
# shellcheck source=tests/machines/lab.sh
. "$(dirname "$0")/../machines/lab.sh"

services() { on "$1" systemctl show --property ActiveState,MainPID,NRestarts quorate-master quorate-agent; }
inactive() { ! on "$1" systemctl is-active --quiet quorate-master quorate-agent; }
page() { on "$1" timeout 5 busybox wget -qO- "http://192.0.2.$1:30080/" | grep -x served >/dev/null; }

start_lab
check "three machines have the package" everywhere install_on
check "installing it starts nothing" everywhere inactive
on 1 docker info --format '      {{.OperatingSystem}}, Docker {{.ServerVersion}} with {{.Driver}}'

create_cluster
check "the package's binary and units are the ones in use" \
    on 2 test ! -e /usr/local/bin/quorate -a ! -e /etc/systemd/system/quorate-master.service
check "both services have notified systemd" test \
    "$(on 2 systemctl show --value --property Type,StatusText quorate-master quorate-agent | xargs)" = \
    "notify running notify running"
check "the agent has started the shutdown unit" eventually on 2 systemctl is-active quorate-shutdown
check "that unit runs the package's binary" \
    prints 'path=/usr/bin/quorate ' on 2 systemctl show --property ExecStop quorate-shutdown

quorate apply -f - <"$(dirname "$0")/workload.yaml"
check "a pod with volumes runs on each machine" eventually pods_ready --namespace default
check "its NodePort answers" eventually page 2
check "the kernel serves it" on 2 sh -c 'nft list ruleset | grep -q service-192.0.2.2-tcp-30080'
address=$(quorate get pods -o wide --no-headers | grep ' m3' | grep -oE '10\.144\.[0-9.]+')
pod=$(quorate get pods -o wide --no-headers | awk '/ m2/ { print $1 }')
check "a pod reaches one on another machine" quorate exec "$pod" -- busybox wget -qO- "http://$address:8080/"
forward="quorate port-forward $pod 18080:8080 & sleep 2; busybox wget -qO- http://127.0.0.1:18080/; r=\$?; kill \$!; exit \$r"
check "port-forward works under the agent's restrictions" eventually on 1 sh -c "$forward"
check "a snapshot can be saved under the master's restrictions" quorate snapshot save /root/snapshot

running=$(containers)
for n in "${nodes[@]}"; do
    before=$(services "$n")
    install_on "$n"
    check "upgrading the package on m$n restarts nothing" test "$before" = "$(services "$n")"
    on "$n" systemctl restart quorate-master
    on "$n" systemctl restart quorate-agent
    check "the cluster is healthy after restarting m$n's services" eventually healthy
done
check "the agents have logged no failure of nftables or conntrack" \
    on 2 sh -c '! journalctl -u quorate-agent | grep -E "failed to .*(nftables|conntrack)"'
check "no container has restarted" diff <(echo "$running") <(containers)

dns_servers() { [ "$(on "$1" pgrep --count --exact quorate-dns)" = "$2" ]; }
resolves() { # resolves MACHINE: from its pod, without the agent's help
    local id
    id=$(on "$1" docker ps --quiet --filter label=quorate.dev/role=app)
    on "$1" docker exec "$id" busybox nslookup -type=a kubernetes.default.svc.cluster.local. | grep -F 10.208.0.1 >/dev/null
}
check "the restarted agent has replaced its DNS server" eventually dns_servers 2 1

on 3 systemctl stop quorate-master
sleep 1
check "a second after a master stops, the kubernetes Service avoids it" quorate exec "$pod" -- \
    busybox sh -c "for i in \$(busybox seq 20); do busybox nc -w 3 10.208.0.1 443 -e busybox true || exit 1; done"
on 3 systemctl start quorate-master
check "the cluster is healthy again" eventually healthy

on 2 systemctl kill --signal KILL quorate-master
restarted() { [ "$(on 2 systemctl show --value --property NRestarts quorate-master)" = 1 ] && healthy; }
check "systemd restarts a killed master" eventually restarted

lab shutdown m3
lab boot m3
check "m3 runs its services after a reboot" eventually on 3 systemctl is-active quorate-master
check "the cluster is healthy after the reboot" eventually healthy
check "m3 runs its pod after the reboot" eventually pods_ready --namespace default

step "all machines lose power, and m3 returns alone"
password='made-up-4242' key='made-up-file-777'
on 1 sh -c "printf $key >key; cat >compose.yaml" <<YAML
name: shop
x-common: &common
  {image: "busybox:local", pull_policy: never, init: true, deploy: {placement: {constraints: [node.hostname == m3]}}}
services:
  db:
    <<: *common
    environment: {PASSWORD: $password}
    volumes: [data:/data]
    command: [busybox, sh, -c, 'echo stock >/data/index.html; echo "/:app:\$\$PASSWORD" >/conf; exec busybox httpd -f -c /conf -h /data']
  web:
    <<: *common
    environment: {DB: "http://app:$password@db/"}
    ports: ["8081:80"]
    command: [busybox, sh, -c, 'until busybox timeout 2 busybox wget -O /index.html \$\$DB; do busybox sleep 1; done; exec busybox httpd -f -h /']
  files:
    <<: *common
    secrets: [key]
    ports: ["8082:80"]
    command: [busybox, httpd, -f, -h, /run/secrets]
volumes: {data: {}}
secrets: {key: {file: ./key}}
YAML
shop() { prints '^stock$' on 3 timeout 5 busybox wget -qO- http://192.0.2.3:8081/; }
files() { prints "^$key\$" on 3 timeout 5 busybox wget -qO- http://192.0.2.3:8082/key; }
runs() { prints "$1" on 3 docker ps --no-trunc; }
waits() { ! runs "$1" && prints "$2" on 3 journalctl --boot --unit quorate-agent; } # waits COMMAND REASON
# shellcheck disable=SC2016 # The machine's shell expands it.
on_disk() { on 3 sh -c 'grep -rlsF -e "$1" -e "$(printf "$1" | base64)" /var/lib/quorate* /etc/quorate /var/log | grep .' - "$1"; }
not_on_disk() { on 3 true && ! on_disk "$1"; }
keep() { quorate apply -f - <<<"{apiVersion: quorate.dev/v1, kind: ClusterConfig, metadata: {name: cluster}, spec: {keepSecretsOnNodes: $1}}"; }
power_cut() { lab power-cut "m$1"; }
# The sync stands in for the half minute after which the kernel has written Docker's files.
only_m3() { on 3 sync && everywhere power_cut && lab boot m3; }

check "a Compose application with a password is deployed" quorate compose up
check "a Job is created" quorate apply -f - <<<'{apiVersion: batch/v1, kind: Job, metadata: {name: once}, spec: {template: {spec: {
  nodeName: m3, restartPolicy: OnFailure, terminationGracePeriodSeconds: 0,
  containers: [{name: c, image: "busybox:local", command: [busybox, sleep, "7777"]}]}}}}'
check "the Job runs" eventually runs "sleep 7777"
check "the application answers" eventually shop
check "its file is served" eventually files
check "m3 boots alone" only_m3
check "the application answers without a quorum" eventually shop
check "the service with a file waits, and says why" eventually waits /run/secrets keepSecretsOnNodes
check "the Job waits, and says why" eventually waits "sleep 7777" "its Job may have run on another node"
check "the password is not in Quorate's directories" not_on_disk "$password"
check "nor is the file" not_on_disk "$key"
power_cut 3; lab boot m3
check "the application answers after a second power cut" eventually shop
lab boot m1; lab boot m2
check "the waiting service starts with the masters" eventually files

step "keepSecretsOnNodes"
check "it is turned on" eventually keep true
check "m3 keeps the file" eventually on_disk "$key"
check "but not the password" not_on_disk "$password"
check "m3 boots alone" only_m3
check "the file is served without a quorum" eventually files
power_cut 3; lab boot m1; lab boot m2
check "it is turned off while m3 is away" eventually keep false
lab boot m3
check "m3 deletes the file when it returns" eventually not_on_disk "$key"
check "and still serves it" eventually files
check "it is turned on again" eventually keep true
check "m3 keeps the file again" eventually on_disk "$key"
check "the service is stopped" quorate compose stop files
check "the file goes with its pod" eventually not_on_disk "$key"
check "the service is started" quorate compose start files
check "the file returns with it" eventually on_disk "$key"
check "m3 leaves" on 3 quorate leave
check "the file goes with it" not_on_disk "$key"

step "package removal"
on 2 systemctl stop quorate-agent
check "names resolve while the agent is stopped" resolves 2
on 2 dpkg --remove quorate >/dev/null
check "removing the package ends the DNS server" eventually dns_servers 2 0
