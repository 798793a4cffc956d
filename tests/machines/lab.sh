# shellcheck shell=bash
# The shell tests' handle to a lab of machines.sh. Sourcing this file also loads checks.sh.
#
#   QUORATE_PACKAGE=FILE           the Debian package to test, or a binary to pack
#   QUORATE_SYSTEM=NAME            the machines' system; see software.sh
#   QUORATE_TEST_OUT=DIRECTORY     for logs and reports; default: a new temporary directory
#   QUORATE_TEST_TIMEOUT=SECONDS   the timeout of each wait
#   QUORATE_TEST_HOLD=1            after a failure, keeps the machines until the test is interrupted

machines_dir=$(realpath "$(dirname "${BASH_SOURCE[0]}")")
# shellcheck source=tests/machines/checks.sh
. "$machines_dir/checks.sh"

# The machines that are masters and nodes.
nodes=(1 2 3)
export workstation=9
out=$(realpath -m "${QUORATE_TEST_OUT:-$(mktemp -d -t quorate-test.XXXXXX)}")
mkdir -p "$out"

# The lab ends when the test does, and so closes its standard input.
start_lab() {
    coproc "$machines_dir/machines.sh" serve ${QUORATE_PACKAGE:+"$QUORATE_PACKAGE"}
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
# It leaves out the masters' ports and the registry's, because an image pull would overflow tcpdump's buffer.
capture_during() { # capture_during OTHER_MACHINE COMMAND...
    on 1 rm -f capture capture.log || return
    on 1 systemd-run --quiet --collect --unit capture -p StandardOutput=file:/root/capture \
        -p StandardError=file:/root/capture.log tcpdump -Z root -i eth0 -nlA --immediate-mode -B 32768 not tcp port '(5000 or 7001 or 7101)' || return
    eventually on 1 grep -q 'listening on' capture.log || return
    "${@:2}" >&2 || return
    on 1 busybox ping -c 1 "192.0.2.$1" >/dev/null || return
    eventually on 1 grep -q "192.0.2.$1 > 192.0.2.1: ICMP echo reply" capture || return
    on 1 systemctl stop capture && on 1 cat capture
}

install_on() { lab install "m${*: -1}" "${@:1:$#-1}"; } # install_on [PACKAGE_NAME] MACHINE

create_cluster() { # create_cluster [MEMBER...]: by default, of `nodes` as masters
    [ $# -gt 0 ] || set -- "${nodes[@]/#/m}"
    check "init and join" lab cluster "$@"
    check "the cluster is healthy" eventually healthy
}

add_user() { on 1 quorate user add "$@" --output-dir "/srv/shared/$1" >/dev/null; } # add_user NAME OPTION...

# Gives a machine the stand-in for a public image, under that name.
load_image() { # load_image NAME:TAG MACHINE
    local stand_in
    stand_in=$("$machines_dir/../../tools/install/compose-images.sh" "${1%:*}" | sed -n "s/^${1%:*}_IMAGE=//Ip")
    docker save "$stand_in" | on "$2" sh -ec "docker load; docker tag $stand_in $1; docker rmi $stand_in; sync -f /"
}

# As in docs/operations.md, for the machines that are masters and nodes.
upgrade_to() { # upgrade_to PACKAGE_NAME MACHINE...
    local n order
    for n in "${@:2}"; do check "m$n installs the package" install_on "$1" "$n"; done
    order=$(quorate upgrade plan -o json | jq -er '.masters[].name[1:]')
    for n in $order; do check "m$n restarts its master" restart "$n" master; done
    for n in "${@:2}"; do check "m$n restarts its agent" restart "$n" agent; done
}

restart() { on "$1" systemctl restart "quorate-$2" && eventually healthy; } # restart MACHINE master|agent

# Starts Pebble, Let's Encrypt's test server, on port 14000. It validates challenges for real, on port 80 of the name's
# addresses. /srv/shared/ca.crt signs its own certificate, /root/server.crt, and /srv/shared/pebble.crt those that it issues.
start_ca() { # start_ca MACHINE [FURTHER_NAME...]
    local address=192.0.2.$1
    lab share "$(command -v pebble)" pebble && on "$1" sh -e <<SCRIPT
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=lab-ca -keyout ca.key -out /srv/shared/ca.crt
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=server -keyout server.key -out server.crt \
    -CA /srv/shared/ca.crt -CAkey ca.key -addext subjectAltName=IP:$address$(printf ,DNS:%s "m$1" "${@:2}") -addext basicConstraints=CA:FALSE
echo '{"pebble": {"listenAddress": "$address:14000", "managementListenAddress": "$address:15000", "httpPort": 80, "tlsPort": 443,
    "certificate": "server.crt", "privateKey": "server.key"}}' >config.json
systemd-run --unit pebble --same-dir --setenv PEBBLE_VA_NOSLEEP=1 /srv/shared/pebble -config config.json
curl --fail --retry 30 --retry-delay 1 --retry-all-errors --cacert /srv/shared/ca.crt -o /srv/shared/pebble.crt https://$address:15000/roots/0
SCRIPT
}

diagnose() {
    lab logs "$out"
    printf '\nFAILED. The journals, the status and the objects are in %s\n' "$out"
    [ -n "${QUORATE_TEST_HOLD:-}" ] || return 0
    echo "The machines are still running: $machines_dir/machines.sh $lab_id on m1 COMMAND"
    sleep infinity
}
