# shellcheck shell=bash disable=SC2154 # run.sh and lab.sh set `here` and `out`.
# The part of run.sh that kills the command, the agent, the leader or the fault's process during each kind of
# fault. Pod faults run at the same time on m2, and machine faults one by one on m3.

lasting=(cpu-pressure disk-pressure dns-failure memory-pressure packet-loss partition pause-pod)
instant=(delete-pod kill-pod)
duration=9
# For the fault to be healed, and for this script to see that.
slack=3

in_effect() { on "$1" /srv/shared/faults.sh "${@:2}"; } # in_effect MACHINE KIND...

# Prints those of the kinds that are in effect on the machine.
observe() {
    if [ "$2" = drain-node ]; then
        ws quorate get node "m$1" -o json | jq -r '.spec.taints[]? | select(.key == "quorate.dev/drill-drain") | "drain-node"'
    else
        in_effect "$@"
    fi
}

all_in_effect() { [ "$(observe "$@")" = "$(printf '%s\n' "${@:2}")" ]; }
none_in_effect() { prints '^$' observe "$@"; }

deploy_victims() {
    local kind
    ws quorate create namespace lab
    for kind in "${lasting[@]}" "${instant[@]}"; do
        sed "/^---/,\$d; /readinessProbe/d; s/\bweb\b/$kind/g; s/replicas: 3/replicas: 1/; s/sleep 4/true/
            s/^      containers:/      nodeName: m2\n&/" "$here/web.yaml" | ws quorate apply -n lab -f - || return
    done
    on 1 systemd-run --quiet busybox httpd -f -p 7777
}

victims_ready() { [ "$(ws quorate get pods -n lab --no-headers | awk '{ print $2, $3 }' | uniq -c | xargs)" = "9 1/1 Running" ]; }

start_drill() { # start_drill KIND
    local fields="duration: ${duration}s"
    case $1 in
        delete-pod | kill-pod) fields="selector: app=$1" ;;
        kill-master) fields="master: m3" ;;
        *-master) fields+=", master: m3" ;;
        *-node) fields+=", node: m3" ;;
        cpu-pressure) fields+=", selector: app=$1, threads: 1" ;;
        disk-pressure) fields+=", selector: app=$1, size: 8Mi" ;;
        packet-loss) fields+=", selector: app=$1, percent: 100" ;;
        partition) fields+=", selector: app=$1, addresses: [192.0.2.1]" ;;
        *) fields+=", selector: app=$1" ;;
    esac
    ws tee "$1.yaml" >/dev/null <<<"{rest: 200ms, probes: [{name: idle, command: [sleep, '0'], interval: 200ms}], steps: [{fault: $1, $fields}]}"
    ws quorate chaos drill "$1.yaml" -n lab --yes --out "$1" &>"$out/$1.log" &
    drills+=($!)
}

is_leader() { [ "$(ws quorate status -o json | jq -r .leader)" = "$1" ] || ws quorate members transfer-leader "$1"; }

# systemd would restart it after a second, which would prove little.
kill_service() { on "$1" sh -c "systemctl kill --kill-who=main --signal=KILL $2; systemctl stop $2"; }

kill_part() { # kill_part PART MACHINE
    case $1 in
        command) on 9 pkill -KILL --exact quorate-chaos ;;
        agent) kill_service "$2" quorate-agent ;;
        leader) kill_service 1 quorate-master ;;
        # A fault that happens once may have no process any more.
        process) on "$2" pkill -KILL --exact quorate-fault || true ;;
    esac
}

survives() { # survives PART MACHINE KIND...: those of the kinds that last come first
    local part=$1 machine=$2 kinds=("${@:3}") watched=() kind drills=() seen
    eventually healthy && eventually victims_ready && eventually is_leader m1 || return
    for kind in "${kinds[@]}"; do
        [[ " ${instant[*]} " == *" $kind "* ]] || watched+=("$kind")
        start_drill "$kind"
    done
    timeout=20 poll_interval=0.05 eventually all_in_effect "$machine" "${watched[@]}" || return
    seen=$SECONDS
    kill_part "$part" "$machine" || return
    # Only an agent can withdraw its drain, or start a container.
    [ "$part" != agent ] || [ "${kinds[0]}" != drain-node ] || on "$machine" systemctl start quorate-agent
    timeout=$((seen + duration + slack - SECONDS)) poll_interval=0.2 eventually none_in_effect "$machine" "${watched[@]}" rules cgroups || return
    echo "$((SECONDS - seen))" >"$out/healed-after"
    on 1 systemctl start quorate-master
    on "$machine" systemctl start quorate-agent
    wait "${drills[@]}" || true
    eventually none_in_effect "$machine" "${kinds[@]}" && eventually healthy && eventually victims_ready || return
    ws quorate chaos stop
}

round() { # round PART MACHINE KIND...
    check "the $1 is killed during ${*:3}" survives "$@"
    echo "      normal again $(cat "$out/healed-after") s after the fault was seen; its duration is $duration s"
}

deadlines() {
    local part kind
    step "faults heal by their deadline"
    check "a pod for each fault starts" deploy_victims
    for part in ${QUORATE_TEST_KILL:-command agent leader process}; do
        round "$part" 2 "${lasting[@]}" "${instant[@]}"
        for kind in cut-node drain-node kill-master pause-master cut-master; do round "$part" 3 "$kind"; done
    done
}
