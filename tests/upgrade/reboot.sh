#!/usr/bin/env bash
# Tests `quorate reboot` under load, and with a machine that does not return.
#
#   make suite NAME=reboot
#
# m1 to m3 are masters and nodes, and m4 is a standby without an agent. The workstation m9 is a cordoned node that never
# reboots, so its clients use its own Service rules and a failover proxy.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=tests/upgrade/load.sh
. tests/upgrade/load.sh
exec </dev/null
kubectl=$(tools/install/get.sh kubectl-current)

install_all() { local nodes=(1 2 3 4 "$workstation") && everywhere install_on; }
ask_for_reboot() { on "$1" touch /var/run/reboot-required; }
stopped_gracefully() { prints 'node shutdown finished' on "$1" journalctl --no-pager --boot -1 --unit quorate-agent; }
has_no_taint() { local all && all=$(quorate get nodes -o json) && [[ $all != *quorate.dev/reboot* ]]; }
is_off() { fails 'is not running' on "$1" true; }

# How often each of m1 to m4 has booted, by its journal.
boots() {
    local n
    for n in 1 2 3 4; do on "$n" journalctl --quiet --no-pager --list-boots | grep -cE ' [0-9a-f]{32} '; done | xargs
}

add_budget() {
    quorate apply -f - <<YAML
{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: web}, spec: {minAvailable: $1, selector: {matchLabels: {app: web}}}}
YAML
}

# Until the machine's next boot, a reboot leaves it off.
break_firmware() {
    on "$1" sh -ec 'mkdir /run/systemd/system/systemd-reboot.service.d; cd /run/systemd/system/systemd-reboot.service.d
        printf "[Unit]\nSuccessAction=poweroff-force\n" >off.conf; systemctl daemon-reload'
}

step "machines"
start_lab
check "five machines have the package" install_all
check "they form a cluster" lab cluster m1 m2 m3 "m4 --no-agent --standby" "m$workstation node"
check "the workstation has an administrator" add_user admin --role cluster-admin
check "it has kubectl" lab share "$kubectl" kubectl
check "it takes no pods" quorate cordon "m$workstation"
check "the application starts" deploy
check "the cluster is healthy" eventually healthy
get=(curl --silent --show-error --fail --max-time 5 "http://$(quorate get service web -o json | jq -er .spec.clusterIP)")
check "the Service answers" eventually ws "${get[@]}"
check "kubectl uses the proxy" ws sh -c 'quorate kubeconfig --failover >kubeconfig'
create=(/srv/shared/kubectl --kubeconfig /root/kubeconfig create configmap)
check "kubectl works" ws "${create[@]}" first

step "requests that reboot nothing, at $SECONDS s"
check "no machine named" fails 'required arguments' quorate reboot --yes
check "an unknown machine" fails 'nothing was rebooted: no node or master is named "m7"' quorate reboot m1 m7 --yes
check "no system asks" prints 'nothing to reboot' quorate reboot --required --yes
check "no consent" fails 'm4 has no agent.*one at a time: m9, m4, m.*While m4 is down.*confirm with --yes' on_one_line quorate reboot --all
check "a budget needs every pod" add_budget 3
node=$(quorate get pods -o json | jq -er '.items[0].spec.nodeName')
check "it stops the reboot" fails 'blocks a drain.*default/web cannot spare' on_one_line quorate reboot "$node" --yes --timeout 10s
check "status shows that" eventually prints OperationFailed quorate status -o json
check "the budget can spare one pod" add_budget 2
check "no machine has rebooted" prints '^1 1 1 1$' boots

step "a rolling reboot under load, at $SECONDS s"
load web "${get[@]}"
load api "${create[@]}" "load-\$n"
check "three systems ask for a reboot" everywhere ask_for_reboot
quorate reboot --required --yes --timeout 5m
check "the cluster is healthy at once" healthy
check "the application is ready at once" prints '^3$' quorate get deployment web -o 'jsonpath={.status.readyReplicas}'
check "each has rebooted once" prints '^2 2 2 1$' boots
check "each has stopped its pods gracefully" everywhere stopped_gracefully
check "no taint is left" has_no_taint
check "nothing is left" prints 'nothing to reboot' quorate reboot --required --yes
stop_load

step "a machine without an agent, at $SECONDS s"
quorate reboot m4 --yes --timeout 3m &>"$out/standby.log" &
command=$!
check "it is named" eventually grep -q 'on m4 now' "$out/standby.log"
check "a second command is refused" fails 'another reboot is in progress' quorate reboot m1 --yes
on 4 systemctl reboot || true # Its shell may be killed first.
wait $command || fail "the command succeeds: $(cat "$out/standby.log")"
check "only it has rebooted" prints '^2 2 2 2$' boots

step "a machine that does not return, at $SECONDS s"
check "no machine would return" everywhere break_firmware
check "no budget is in the way" quorate delete poddisruptionbudget web
! quorate reboot m1 m2 m3 --yes --timeout 1m &>"$out/stopped.log" || fail "the command fails"
lost=$(sed -n 's/^rebooting m//p' "$out/stopped.log")
check "it names the machine, and the rest" prints "has stopped: timed out waiting for m$lost.*quorate reboot m. m.\`" on_one_line cat "$out/stopped.log"
check "that machine is off" eventually is_off "$lost"
check "it starts again" lab boot "m$lost"
check "the cluster is healthy" eventually healthy
expected=(2 2 2 2)
expected[lost - 1]=3
check "no other has rebooted" prints "^${expected[*]}\$" boots
