#!/usr/bin/env bash
# Installs the Debian package on three machines with real systemd and Docker (systemd-nspawn), and
# follows the manual: init, join, a workload, a package upgrade, restarts, a reboot. Needs root.
#
#   tests/dist/systemd.sh PACKAGE.deb
set -euo pipefail
package=$(realpath "$1")
base=$HOME/.cache/quorate-test-machine
work=$(mktemp -d /var/tmp/quorate-systemd.XXXXXX)
prefix=qsd$$
machines=(1 2 3)
declare -A nspawn

# A minimal system of this machine's distribution, kept between runs.
make_base() {
    [ ! -e "$base/.complete" ] || return 0
    apt-get install -y -qq --no-install-recommends debootstrap systemd-container >/dev/null
    rm -rf "$base"
    debootstrap --variant=minbase --include=systemd,systemd-sysv,dbus,iproute2,iptables,procps \
        "$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)" "$base" >/dev/null
    printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$base/usr/sbin/policy-rc.d"
    chroot "$base" apt-get install -y -qq --no-install-recommends nftables docker.io busybox-static >/dev/null
    rm "$base/usr/sbin/policy-rc.d" "$base/etc/machine-id"
    touch "$base/etc/machine-id" "$base/.complete"
}

init_pid() { pgrep --parent "${nspawn[$1]}" --exact systemd; }

on() { # on MACHINE COMMAND...
    local pid
    pid=$(init_pid "$1") || return
    timeout 180 nsenter --target "$pid" --all env -i HOME=/root PATH=/usr/local/bin:/usr/sbin:/usr/bin "${@:2}"
}

check() { # check DESCRIPTION COMMAND...
    if "${@:2}"; then echo "ok    $1"; else echo "FAIL  $1" && exit 1; fi
}

eventually() {
    local deadline=$((SECONDS + 120))
    until "$@" &>/dev/null; do
        [ $SECONDS -lt $deadline ] || return 1
        sleep 0.5
    done
}

# Each machine has a network namespace with a link to a bridge, which has a namespace of its own.
create() {
    local n=$1 netns=$prefix-m$1
    ip netns add "$netns"
    ip -n "$prefix" link add "m$n" type veth peer name eth0 netns "$netns"
    ip -n "$prefix" link set "m$n" master bridge up
    ip -n "$netns" address add "192.0.2.$n/24" dev eth0
    ip -n "$netns" link set eth0 up
    ip -n "$netns" link set lo up
    ip -n "$netns" route add default dev eth0
    cp -a "$base" "$work/m$n"
    echo "m$n" >"$work/m$n/etc/hostname"
    cp "$package" "$work/m$n/root/quorate.deb"
    # With cgroup v1, systemd-nspawn mounts the machine's controllers read-only.
    install -D -m 644 /dev/stdin "$work/m$n/etc/systemd/system/docker.service.d/cgroups.conf" <<'UNIT'
[Service]
ExecStartPre=sh -c 'findmnt -nl -t cgroup -o TARGET | xargs -rn 1 mount -o remount,bind,rw'
UNIT
}

hierarchies() { findmnt --noheadings --list --types cgroup,cgroup2 --output TARGET; }

# Each machine gets cgroups of its own, which its systemd takes for the root.
enter_cgroups() {
    local root group file
    for root in $(hierarchies); do
        group=$root/$prefix-$1
        mkdir "$group"
        for file in cpuset.cpus cpuset.mems; do
            [ ! -e "$root/$file" ] || cat "$root/$file" >"$group/$file"
        done
        echo $BASHPID >"$group/cgroup.procs"
    done
}

boot() {
    (
        enter_cgroups "m$1-$SECONDS"
        SYSTEMD_NSPAWN_API_VFS_WRITABLE=network exec systemd-nspawn --quiet --boot --register=no --keep-unit \
            --console=pipe --capability=all --system-call-filter='add_key keyctl bpf' \
            --directory "$work/m$1" --network-namespace-path "/run/netns/$prefix-m$1"
    ) </dev/null &>"$work/m$1.log" &
    nspawn[$1]=$!
}

shut_down() {
    local pid
    # SIGRTMIN+4 asks systemd to power off.
    if pid=$(init_pid "$1"); then
        kill -s RTMIN+4 "$pid"
        timeout 60 tail --pid "${nspawn[$1]}" -f /dev/null || kill -9 "$pid"
    fi
    wait "${nspawn[$1]}" || true
    unset "nspawn[$1]"
}

clean_up() {
    local code=$? n root
    for n in "${!nspawn[@]}"; do
        if [ $code != 0 ]; then
            tail -n 15 "$work/m$n.log"
            on "$n" journalctl --no-pager -n 10 -u quorate-master -u quorate-agent || true
        fi
        shut_down "$n"
    done
    for n in "${machines[@]/#/-m}" ''; do ip netns delete "$prefix$n" 2>/dev/null || true; done
    for root in $(hierarchies); do
        find "$root" -depth -type d -path "$root/$prefix-*" -delete || true
    done
    rm -rf --one-file-system "$work"
}
trap clean_up EXIT

healthy() { on 1 quorate status | grep -i '\bhealthy\b' >/dev/null; }
pods_ready() { [ "$(on 1 quorate get pods --no-headers | grep -c '1/1 *Running')" = 3 ]; }
containers() { for n in "${machines[@]}"; do on "$n" docker ps --quiet; done; }
services() { on "$1" systemctl show --property ActiveState,MainPID,NRestarts quorate-master quorate-agent; }
inactive() { ! on "$1" systemctl is-active --quiet quorate-master quorate-agent; }
page() { on "$1" timeout 5 busybox wget -qO- "http://192.0.2.$1:30080/" | grep -x served >/dev/null; }

make_base
ip netns add "$prefix"
ip -n "$prefix" link add bridge up type bridge
for n in "${machines[@]}"; do
    create "$n"
    boot "$n"
done
for n in "${machines[@]}"; do
    check "m$n boots, with Docker" eventually on "$n" docker info
    on "$n" dpkg --install /root/quorate.deb >/dev/null
    check "installing the package on m$n starts nothing" inactive "$n"
    on "$n" sh -c 'tar -C /usr -c bin/busybox | docker import - busybox:local' >/dev/null
done

check "init" on 1 quorate init --address 192.0.2.1
token=$(on 1 quorate token create --role master 2>/dev/null)
check "join of m2" on 2 quorate join "$token" --address 192.0.2.2
check "join of m3" on 3 quorate join "$token" --address 192.0.2.3
check "the cluster is healthy" eventually healthy
check "the package's binary and units are the ones in use" \
    on 2 test ! -e /usr/local/bin/quorate -a ! -e /etc/systemd/system/quorate-master.service
check "both services have notified systemd" test \
    "$(on 2 systemctl show --value --property Type,StatusText quorate-master quorate-agent | xargs)" = \
    "notify running notify running"

on 1 quorate apply -f - <"$(dirname "$0")/workload.yaml"
check "a pod with volumes runs on each machine" eventually pods_ready
check "its NodePort answers" eventually page 2
check "the kernel serves it" on 2 sh -c 'nft list ruleset | grep -q service-192.0.2.2-tcp-30080'
address=$(on 1 quorate get pods -o wide --no-headers | grep ' m3' | grep -oE '10\.144\.[0-9.]+')
pod=$(on 1 quorate get pods -o wide --no-headers | awk '/ m2/ { print $1 }')
check "a pod reaches one on another machine" on 1 quorate exec "$pod" -- busybox wget -qO- "http://$address:8080/"
forward="quorate port-forward $pod 18080:8080 & sleep 2; busybox wget -qO- http://127.0.0.1:18080/; r=\$?; kill \$!; exit \$r"
check "port-forward works under the agent's restrictions" eventually on 1 sh -c "$forward"
check "a snapshot can be saved under the master's restrictions" on 1 quorate snapshot save /root/snapshot

running=$(containers)
for n in "${machines[@]}"; do
    before=$(services "$n")
    on "$n" dpkg --install /root/quorate.deb >/dev/null
    check "upgrading the package on m$n restarts nothing" test "$before" = "$(services "$n")"
    on "$n" systemctl restart quorate-master
    on "$n" systemctl restart quorate-agent
    check "the cluster is healthy after restarting m$n's services" eventually healthy
done
check "the agents have logged no failure of nftables or conntrack" \
    on 2 sh -c '! journalctl -u quorate-agent | grep -E "failed to .*(nftables|conntrack)"'
check "no container was replaced" test "$running" = "$(containers)"

dns_servers() { [ "$(on "$1" pgrep --count --exact quorate-dns)" = "$2" ]; }
resolves() { # resolves MACHINE: from its pod, without the agent's help
    local id
    id=$(on "$1" docker ps --quiet --filter label=quorate.dev/role=app)
    on "$1" docker exec "$id" busybox nslookup -type=a kubernetes.default.svc.cluster.local. | grep -F 10.208.0.1 >/dev/null
}
check "the restarted agent has replaced its DNS server" eventually dns_servers 2 1

on 3 systemctl stop quorate-master
sleep 1
check "a second after a master stops, the kubernetes Service avoids it" on 1 quorate exec "$pod" -- \
    busybox sh -c "for i in \$(busybox seq 20); do busybox nc -w 3 10.208.0.1 443 -e busybox true || exit 1; done"
on 3 systemctl start quorate-master
check "the cluster is healthy again" eventually healthy

on 2 systemctl kill --signal KILL quorate-master
restarted() { [ "$(on 2 systemctl show --value --property NRestarts quorate-master)" = 1 ] && healthy; }
check "systemd restarts a killed master" eventually restarted

shut_down 3
boot 3
check "m3 runs its services after a reboot" eventually on 3 systemctl is-active quorate-master
check "the cluster is healthy after the reboot" eventually healthy
check "m3 runs its pod after the reboot" eventually pods_ready

on 2 systemctl stop quorate-agent
check "names resolve while the agent is stopped" resolves 2
on 2 dpkg --remove quorate >/dev/null
check "removing the package ends the DNS server" eventually dns_servers 2 0
