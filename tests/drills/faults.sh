#!/usr/bin/env bash
# Runs on a test machine, and prints which of the given kinds of fault are in effect there. It asks the
# kernel and Docker, and sends packets; it does not ask Quorate. Each pod fault has a pod of its name.
#
#   faults.sh KIND...
set -uo pipefail

pid_of() { # pid_of POD: of its application
    docker ps --quiet --filter "name=$1" --filter label=quorate.dev/role=app | xargs -r docker inspect --format '{{.State.Pid}}'
}

is_stopped() { [[ $(ps -o stat= -p "$1") == T* ]]; }

# The process in the pod's cgroup that is no container's.
load_of() {
    local cgroup
    cgroup=$(sed -nE 's/^[0-9]+:(memory)?:(.*pod[^/]*)\/.*/\2/p' "/proc/$(pid_of "$1")/cgroup" | head -n 1)
    [ -n "$cgroup" ] && cat "/sys/fs/cgroup"{/memory,}"$cgroup/quorate-fault/cgroup.procs" 2>/dev/null | grep .
}

load_has() { # load_has POD FIELD LEAST
    local pid
    pid=$(load_of "$1" | head -n 1)
    [ -n "$pid" ] && [ "$(ps -o "$2=" -p "$pid" | cut -d . -f 1)" -ge "$3" ]
}

from_pod() { nsenter --target "$(pid_of "$1")" --net timeout 1 "${@:2}" &>/dev/null; }
reaches_m1() { from_pod "$1" busybox nc 192.0.2.1 7777 -e true; }
connects() { timeout 1 busybox nc "$1" "$2" -e true &>/dev/null; }

resolves() {
    local server
    server=$(awk '/^nameserver/ { print $2; exit }' "/proc/$(pid_of dns-failure)/root/etc/resolv.conf")
    from_pod dns-failure busybox nslookup -type=a kubernetes.default.svc.cluster.local. "$server"
}

in_effect() {
    local own master
    own=$(hostname | tr -d m) master=$(systemctl show --value --property MainPID quorate-master)
    case $1 in
        delete-pod | kill-pod) [ -z "$(pid_of "$1")" ] ;;
        pause-pod) is_stopped "$(pid_of "$1")" ;;
        cpu-pressure) load_has "$1" pcpu 1 ;;
        memory-pressure) load_has "$1" rss 32000 ;;
        disk-pressure) find "/proc/$(load_of "$1" | head -n 1)/fd" -lname '*.quorate-fault-* (deleted)' | grep -q . ;;
        packet-loss | partition) ! reaches_m1 "$1" ;;
        dns-failure) ! resolves ;;
        cut-node) ! connects 192.0.2.1 7777 ;;
        kill-master) [ "$master" = 0 ] ;;
        pause-master) is_stopped "$master" ;;
        cut-master) [ "$master" != 0 ] && ! connects "192.0.2.$own" 7001 ;;
        # What a healed fault must not leave behind.
        rules) nft list tables | grep -q _fault ;;
        cgroups) find /sys/fs/cgroup -name quorate-fault | grep -q . ;;
    esac 2>/dev/null
}

for kind in "$@"; do
    { ! in_effect "$kind" || echo "$kind"; } &
done | sort
