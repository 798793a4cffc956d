# shellcheck shell=bash
# The shell tests' handle to a lab of machines.sh. Sourcing this file also loads checks.sh.
#
#   QUORATE_TEST_HOLD=1    after a failure, keeps the machines until the test is interrupted

machines_dir=$(realpath "$(dirname "${BASH_SOURCE[0]}")")
# shellcheck source=tests/machines/checks.sh
. "$machines_dir/checks.sh"

# The machines that are masters and nodes.
nodes=(1 2 3)

# The lab ends when the test does, and so closes its standard input.
start_lab() {
    coproc "$machines_dir/machines.sh" serve
    lab_server=$COPROC_PID lab_input=${COPROC[1]}
    read -r lab_id <&"${COPROC[0]}"
    trap end_lab EXIT
}

end_lab() {
    local code=$?
    set +e
    [ $code = 0 ] || diagnose
    exec {lab_input}>&-
    wait "$lab_server"
}

lab() { timeout 600 "$machines_dir/machines.sh" "$lab_id" "$@"; }
on() { lab on "m$1" "${@:2}"; } # on MACHINE COMMAND...
quorate() { on 1 quorate "$@"; }
healthy() { prints '"health": *"healthy"' quorate status -o json; }

everywhere() { # everywhere COMMAND...: for all machines at once, with the machine as its last argument
    local n job jobs=() failed=0
    for n in "${nodes[@]}"; do
        "$@" "$n" &
        jobs+=($!)
    done
    for job in "${jobs[@]}"; do wait "$job" || failed=1; done
    return $failed
}

# Succeeds if as many of the selected pods are ready as there are nodes.
pods_ready() { [ "$(quorate get pods --no-headers "$@" | grep -c '1/1 *Running')" = ${#nodes[@]} ]; }

containers() {
    local n
    for n in "${nodes[@]}"; do
        # shellcheck disable=SC2016 # The machine's shell expands it.
        on "$n" sh -c 'docker inspect --format "{{.Name}} {{.Id}} {{.State.StartedAt}}" $(docker ps --quiet) | sort'
    done
}

# Prints what m1's eth0 carries while a command runs; m1 needs tcpdump. A ping of another machine ends the
# capture, so that the absence of a packet cannot be due to a capture that stopped early.
capture_during() { # capture_during OTHER_MACHINE COMMAND...
    on 1 rm -f capture capture.log || return
    on 1 systemd-run --quiet --collect --unit capture -p StandardOutput=file:/root/capture \
        -p StandardError=file:/root/capture.log tcpdump -Z root -i eth0 -nlA --immediate-mode -B 32768 not tcp port '(7001 or 7101)' || return
    eventually on 1 grep -q 'listening on' capture.log || return
    "${@:2}" >&2 || return
    on 1 busybox ping -c 1 "192.0.2.$1" >/dev/null || return
    eventually on 1 grep -q "192.0.2.$1 > 192.0.2.1: ICMP echo reply" capture || return
    on 1 systemctl stop capture && on 1 cat capture
}

# The machines must be running, with quorate in their PATH.
create_cluster() {
    check "init and join" lab cluster "${nodes[@]/#/m}"
    check "the cluster is healthy" eventually healthy
}

diagnose() {
    local n logs
    logs=$(mktemp -d -t quorate-test-machines.XXXXXX)
    lab logs
    for n in "${nodes[@]}"; do
        on "$n" journalctl --no-pager >"$logs/m$n.journal" || continue
        on "$n" sh -c 'ip address; ip route show table all; nft list ruleset; wg; docker ps --all' &>"$logs/m$n.network"
    done
    step "pods, warnings and status"
    quorate get pods --all-namespaces -o wide
    quorate get events --all-namespaces | grep Warning | tail -n 15
    quorate status
    printf '\nFAILED. The journals and firewall rules are in %s\n' "$logs"
    if [ -n "${QUORATE_TEST_HOLD:-}" ]; then
        echo "The machines are still running: $machines_dir/machines.sh $lab_id on m1 COMMAND"
        sleep infinity
    fi
}
