#!/usr/bin/env bash
# Tests `quorate upgrade apply` under load. The same package, installed again, stands for the next release, and scripts for broken ones.
#
#   make suite NAME=upgrade-apply
#
# m1 and m2 are masters and nodes, m3 is a master and m4 a standby, both without an agent. m9 is the workstation.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=tests/upgrade/load.sh
. tests/upgrade/load.sh
exec </dev/null
nodes=(1 2 3 4)

install_script() { # install_script TEXT MACHINE
    printf '#!/bin/sh\n%s\n' "$1" | on "$2" sh -ec 'cd /usr/bin; cat >next; chmod 755 next; mv next quorate'
}

web_containers() { local nodes=(1 2) && containers; }

processes() {
    local one
    for one in {1..4}-master {1,2}-agent; do
        echo "m$one $(on "${one%-*}" systemctl show --value --property MainPID "quorate-${one#*-}")"
    done
}

restarted() { echo "[$(comm -13 <(sort <<<"$before") <(processes | sort) | cut -d ' ' -f 1 | xargs)]"; }

apply_fails() { fails "$1" on_one_line quorate upgrade apply --timeout 15s; } # apply_fails PATTERN

step "machines"
start_lab
check "four machines have the package" everywhere install_on
check "so has the workstation" install_on $workstation
check "they form a cluster" lab cluster m1 m2 "m3 --no-agent" "m4 --no-agent --standby"
check "the workstation has an administrator" add_user admin --role cluster-admin
check "the application starts" deploy
check "the cluster is healthy" eventually healthy
port=$(quorate get service web -o json | jq -er '.spec.ports[0].nodePort')
get=(curl --silent --show-error --fail --fail-early --max-time 5 "http://192.0.2.1:$port" "http://192.0.2.2:$port")
check "both nodes serve it" eventually ws "${get[@]}"
before=$(processes)
running=$(web_containers)
load web "${get[@]}"
load api quorate create configmap "load-\$n"

step "mistakes that restart nothing, at $SECONDS s"
check "no new package" prints 'nothing to restart' quorate upgrade apply
install_script 'exit 1' 3
check "a binary that does not run" apply_fails 'nothing was restarted: master m3: .*--version. failed'
# shellcheck disable=SC2016 # The script expands it.
broken='[ "$1" = --version ] && echo quorate 99.0.0'
install_script "$broken" 3
check "a package on one machine only" apply_fails 'install the same package.*m3 has quorate 99'
check "all processes are the same" prints '^\[\]$' restarted

step "a release that does not start, at $SECONDS s"
check "it is installed" everywhere install_script "$broken"
check "the upgrade stops, and says how to go back" apply_fails 'has stopped.*master m4.*To go back'
check "only the standby was restarted" prints '^\[m4-master\]$' restarted
check "the working release is installed" everywhere install_on
check "the standby restarts" on 4 systemctl restart quorate-master
check "the cluster is healthy" eventually healthy

step "an upgrade, at $SECONDS s"
check "the standby's binary is replaced too" install_on 4
before=$(processes)
quorate upgrade apply --timeout 1m
check "the cluster is healthy at once" healthy
check "every process is new" prints '^\[m1-agent m1-master m2-agent m2-master m3-master m4-master\]$' restarted
check "nothing is left" prints 'nothing to restart' quorate upgrade apply
check "no container has restarted" test "$running" = "$(web_containers)"
stop_load
