#!/usr/bin/env bash
# Tests docs/reference/drills.md on three machines and a workstation.
#
#   make suite NAME=drills [ARGS="safety verdicts deadlines"]
#
#   QUORATE_TEST_KILL=WORDS    what the part `deadlines` kills: command, agent, leader, process
set -euo pipefail
here=$(realpath "$(dirname "$0")")
# shellcheck source=tests/machines/lab.sh
. "$here/../machines/lab.sh"
# shellcheck source=tests/drills/deadlines.sh
. "$here/deadlines.sh"

# The workstation is m9. `user` selects the credentials.
ws() { on 9 env "QUORATE_CLUSTER=/srv/shared/${user:-admin}" "$@"; }

deploy() { # deploy NAMESPACE [SED_SCRIPT]
    ws quorate create namespace "$1" && sed "${2:-}" "$here/web.yaml" | ws quorate apply -n "$1" -f - || return
    ws quorate rollout status deployment/web -n "$1" --timeout 2m || return
    # Without a readiness probe, Ready does not mean that it serves.
    sleep 5
}

prepare() {
    step "machines"
    start_lab
    lab share "$here/faults.sh" faults.sh
    check "three machines have the package" everywhere install_on
    check "so has the workstation" install_on 9
    create_cluster
    check "the workstation has an administrator" add_user admin --role cluster-admin
    check "the application starts" deploy shop
    check "and a user of the namespace" add_user alice --role edit -n shop
}

allow_faults() { on "$1" sh -c 'echo QUORATE_ALLOW_FAULTS=node,master >>/etc/quorate/machine.env; systemctl restart quorate-agent'; }

drill() { # drill NAME NAMESPACE [OPTION...]: with the plan on standard input
    local code=0
    ws tee "$1.yaml" >/dev/null
    ws quorate chaos drill "$1.yaml" -n "$2" --out "$1" "${@:3}" </dev/null 2>&1 | tee "$out/$1.log" || code=$?
    ! ws test -d "$1" || ws tar -c "$1" | tar -x -C "$out"
    return $code
}

plan() { echo "{rest: 1s, probes: [{name: home, http: {service: web}, ${2:-max-recovery: 5s}}], steps: [$1]}"; } # plan STEPS [LIMITS]

refuses() { plan "$2" | fails "$1" drill refused "${3:-shop}" --yes; } # refuses PATTERN STEPS [NAMESPACE]
report() { jq -e "$2" "$out/$1/report.json"; }                         # report NAME JQ_FILTER
no_fault() { prints '^$' ws quorate chaos list; }

# Stops a drill from another terminal, long before the deadline of its fault.
is_stopped_early() { # is_stopped_early STEP MACHINE KIND
    local job
    plan "$1" 'max-errors: 100%' | fails 'admin ran .quorate chaos stop' drill stopped shop --yes &
    job=$!
    eventually all_in_effect "$2" "$3" || return
    eventually prints "a drill by admin is running $3" ws quorate status || return
    prints "^healed $3" ws quorate chaos stop && none_in_effect "$2" "$3" rules && wait $job
}

# A user who may fault only nodes cannot end a drill of pods, but its terminal can.
ends_with_its_terminal() {
    local job
    ws quorate apply -f - <<<'{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: nodes},
        rules: [{apiGroups: [quorate.dev], resources: [nodefaults], verbs: [create]}]}' && add_user sre --role nodes || return
    plan '{fault: dns-failure, duration: 10m}' | fails 'did not complete: .*interrupted' drill hangup shop --yes &
    job=$!
    eventually prints dns-failure ws quorate chaos list && user=sre ws quorate chaos stop || return
    sleep 1
    ws pkill -HUP --exact quorate-chaos && wait $job && no_fault
}

heals_without_quorum() {
    local job
    plan '{fault: pause-master, master: m3, duration: 10m}' | fails 'no master with a quorum' drill quorum shop --yes &
    job=$!
    eventually all_in_effect 3 pause-master || return
    kill_service 2 quorate-master
    timeout=20 eventually none_in_effect 3 pause-master && wait $job
}

has_audit_line() {
    local n
    for n in "${nodes[@]}"; do on "$n" journalctl --output cat --unit quorate-master; done | grep -E 'injecting fault.*alice.*pause-pod'
}

safety() {
    step "safety"
    check "a drill asks first" fails 'pass --yes' drill asks shop < <(plan '{fault: kill-pod}')
    check "node faults are off by default" refuses 'node faults are not enabled' '{fault: drain-node}'
    check "so are master faults" refuses 'master faults are not enabled' '{fault: kill-master}'
    check "the harness points to drills" fails 'use .quorate chaos drill' ws quorate chaos run --cluster /srv/shared/admin --allow pods
    check "the operator enables faults" everywhere allow_faults
    check "the cluster is healthy" eventually healthy
    user=alice check "a namespace's user runs a drill there" drill alice shop --yes < <(plan '{fault: pause-pod, duration: 2s}')
    check "it leaves Events" prints 'FaultInjected.*pause-pod.*by alice' ws quorate get events -n shop
    check "and an audit line" has_audit_line
    user=alice check "that user can stop drills" ws quorate chaos stop
    check "a drill ends with its terminal, not on a stranger's request" ends_with_its_terminal
    check "another namespace has a single replica on m2" deploy other 's/replicas: 3/replicas: 1/; s/^      containers:/      nodeName: m2\n&/'
    user=alice check "the user cannot fault it" refuses 'forbidden' '{fault: kill-pod}' other
    user=alice check "or a node" refuses 'cannot create resource "nodefaults"' '{fault: cut-node}'
    user=alice check "or a master" refuses 'cannot create resource "masterfaults"' '{fault: kill-master}'
    check "a node that another namespace needs is spared" refuses 'other/deployment/web would stop too' '{fault: cut-node, node: m2}'
    check "that namespace is removed" ws quorate delete namespace other
    on 1 systemd-run --quiet --unit listener busybox httpd -f -p 7777
    check "chaos stop heals a node that is cut off" is_stopped_early '{fault: cut-node, node: m3, duration: 10m}' 3 cut-node
    on 1 systemctl stop listener
    check "the cluster is healthy" eventually healthy
    check "a fault heals when a second master fails" heals_without_quorum
    check "while that is down, no master is faulted" refuses 'no quorum without m3 while m2 is down' '{fault: kill-master, master: m3}'
    check "and no master's machine is cut off" refuses 'no quorum without m3' '{fault: cut-node, node: m3}'
    on 2 systemctl start quorate-master
    check "the cluster is healthy" eventually healthy
}

manual_plan() { awk '/^```/ { if (inside) exit; inside = /yaml/; next } inside' "$here/../../docs/reference/drills.md"; }

fails_because() { # fails_because NAMESPACE REASON
    manual_plan | sed "/namespace:/d; s/max-recovery: 5s/max-recovery: 2s/" | fails "Likely cause \($2\)" drill "$1" "$1" --yes &&
        report "$1" ".drill.cause.reason == \"$2\" and (.faults | length) == 1" && grep -q '<failure' "$out/$1/junit.xml" && no_fault
}

verdicts() {
    step "verdicts"
    on 1 grep -q QUORATE_ALLOW_FAULTS /etc/quorate/machine.env || check "the operator enables faults" everywhere allow_faults
    check "the cluster is healthy" eventually healthy
    check "three replicas pass the manual's plan" drill manual shop --yes < <(manual_plan)
    check "and all kinds of faults" drill all shop --yes <"$here/all-faults.yaml"
    tail -n 2 "$out/all.log" | head -n 1
    check "the report has them all" report all '.drill.passed and (.faults | length) == 14'
    check "an application with a single replica starts" deploy single 's/replicas: 3/replicas: 1/'
    check "it fails, with that cause" fails_because single SingleReplica
    grep 'Likely cause' "$out/single.log"
    check "an application without a readiness probe starts" deploy unready '/readinessProbe/d'
    check "it fails, with that cause" fails_because unready NoReadinessProbe
    grep 'Likely cause' "$out/unready.log"
    check "both are removed" ws quorate delete namespace single unready
}

[ $# -gt 0 ] || set -- safety verdicts deadlines
for part; do [[ $part =~ ^(safety|verdicts|deadlines)$ ]] || fail "unknown part $part; choose safety, verdicts or deadlines"; done
prepare
for part; do
    [ "$part" != deadlines ] || on 1 grep -q QUORATE_ALLOW_FAULTS /etc/quorate/machine.env || everywhere allow_faults
    "$part"
done
echo "The reports are in $out"
