#!/usr/bin/env bash
# Test machines with real systemd and Docker, on which the manual's commands run unchanged. Needs root.
#
#   machines.sh serve [PACKAGE]        creates a lab, prints its ID, and removes it when stdin closes. With a Debian
#                                      package, or a binary to pack, its machines run QUORATE_SYSTEM instead of this system
#   machines.sh ID share FILE NAME     copies a file to /srv/shared/NAME, which all machines see
#   machines.sh ID mtu BYTES           sets the network's MTU, before any machine boots
#   machines.sh ID system mN LAYERS    makes its next disk from these directories instead of the lab's system;
#                                      as in TOP:BOTTOM, from tools/install/debian.sh
#   machines.sh ID size mN SIZE        gives its next disk this size, such as 4G, instead of 16G
#   machines.sh ID attach mN BRIDGE    from its next boot, plugs it into this bridge of the lab's network
#   machines.sh ID boot mN             boots the machine at 192.0.2.N, and waits for Docker if its system has it
#   machines.sh ID on mN COMMAND...    runs a command there, as root in /root
#   machines.sh ID shutdown mN         powers it off in order
#   machines.sh ID power-cut mN        stops it at once: no connection is closed, and unsynced writes are lost
#   machines.sh ID erase mN            cuts its power and empties its disk
#   machines.sh ID disconnect mN       drops all its packets, also after a reboot; the link stays up
#   machines.sh ID connect mN          ends that
#   machines.sh ID freeze mN           stops all its processes and drops its packets, as pausing a virtual
#                                      machine does. Its clocks keep running. Needs a cgroup2 mount
#   machines.sh ID thaw mN             connects it, and lets its processes continue
#
# software.sh has the commands that install Quorate, and names the systems.
# After `reboot` or `systemctl reboot`, a machine comes back by itself, with its disk and a new boot ID.
#
# A lab is a PID, mount and network namespace with a bridge that leads nowhere. Its ID is the PID of its
# first process, and a client in its network namespace has the address 192.0.2.254. A machine is a set of
# namespaces inside it, with overlays of its system's /usr and /etc. Its disk is ext4 in a sparse file in
# the lab's tmpfs, on a loop device that goes with its mount. So the kernel removes everything with the lab's
# first process. Only empty cgroups can outlast a SIGKILL, and the next lab removes them.
set -euo pipefail
PATH=$PATH:/usr/sbin:/sbin
self=$(realpath "$0")
lab=/run/lab
# How long a rebooting machine is off. As with real firmware, it exceeds the default node grace period.
firmware_seconds=3
# shellcheck source=tests/machines/software.sh
. "${self%/*}/software.sh"

die() { echo "machines.sh: $*" >&2; exit 1; }

within() { # within SECONDS COMMAND...
    local deadline=$((SECONDS + $1))
    until "${@:2}" &>/dev/null; do
        [ $SECONDS -lt $deadline ] || return 1
        sleep 0.1
    done
}

hierarchies() { findmnt --noheadings --list --types cgroup,cgroup2 --output TARGET,FSTYPE,FS-OPTIONS; }

remove_cgroup() { [ ! -e "$1" ] || find "$1" -depth -type d -delete; }

# Removes the cgroups of this lab, and of labs whose process is gone.
sweep() {
    local root group owner
    while read -r root _; do
        for group in "$root"/quorate-lab-*; do
            owner=${group##*/quorate-lab-}
            owner=${owner%%-*}
            if [ "$owner" = $$ ] || ! grep -qs machines.sh "/proc/$owner/cmdline"; then
                within 5 remove_cgroup "$group" || true
            fi
        done
    done < <(hierarchies)
}

serve() {
    [ "$(id -u)" = 0 ] || die "test machines need root"
    [ $# -gt 0 ] || [ -x /lib/systemd/systemd ] || die "test machines need systemd (Debian package systemd)"
    [ $# -gt 0 ] || [ -e /lib/systemd/system/docker.service ] || die "test machines need docker.service (Debian package docker.io)"
    [ -e /dev/loop-control ] || die "test machines need loop devices (modprobe loop)"
    sweep
    packed=$(mktemp -d -t quorate-lab.XXXXXX)
    trap 'sweep; rm -r "$packed"' EXIT
    # Here, because the lab reaches no package mirror.
    if [ $# -gt 0 ]; then
        choose_system
        deb=$("${self%/*}/package.sh" "$1" "$packed")
    fi
    unshare --pid --fork --kill-child --mount --net "$self" hold $$ "${layers:-/}" "${docker_settings:-}" "${deb:-}"
}

# The lab's first process.
hold() { # hold OWNER LAYERS DOCKER_SETTINGS PACKAGE
    local id
    read -r id _ </proc/self/stat
    mount -t proc proc /proc
    mount -t tmpfs -o mode=755,size=90% lab /run
    mkdir -p $lab/shared/lib
    echo "quorate-lab-$1" >$lab/cgroup
    echo 1500 >$lab/mtu
    echo "$2" >$lab/system
    [ -z "$3" ] || echo "$3" >$lab/daemon.json
    [ -z "$4" ] || package "$4" quorate
    ip link set lo up
    ip link add bridge up address 02:00:00:00:00:fe type bridge
    ip address add 192.0.2.254/24 dev bridge
    echo "$id"
    cat >/dev/null
}

share() { install "$1" "$lab/shared/$2"; }

mtu() {
    ip link set bridge mtu "$1"
    echo "$1" >$lab/mtu
}

system() { echo "$2" >"$lab/$1.system"; }

size() { echo "$2" >"$lab/$1.size"; }

attach() { echo "$2" >"$lab/$1.bridge"; }

plug_in() {
    [ -e "$lab/$1.bridge" ] || attach "$1" bridge
    ip link set "$1" master "$(cat "$lab/$1.bridge")"
}

is_detached() { [ -z "$(losetup --associated "$lab/$1.disk")" ]; }

mount_disk() {
    local disk=$lab/$1 root=$lab/$1/root layers layer lower dir
    IFS=: read -ra layers <"$lab/$1.layers"
    # Otherwise `mount` would reuse the device, and with it the file system that has lost its power.
    within 60 is_detached "$1" || die "the disk of $1 is still in use"
    mkdir -p "$disk"
    mount -t ext4 -o loop,discard,noinit_itable "$disk.disk" "$disk"
    for dir in usr etc var/lib/dpkg; do
        lower=
        for layer in "${layers[@]}"; do
            [ ! -d "$layer/$dir" ] || lower+=${lower:+:}$layer/$dir
        done
        [ -n "$lower" ] || continue
        mkdir -p "$disk"/{upper,work}/$dir "$root/$dir"
        mount -t overlay -o "lowerdir=$lower,upperdir=$disk/upper/$dir,workdir=$disk/work/$dir" disk "$root/$dir"
    done
}

make_disk() {
    local disk=$lab/$1 root=$lab/$1/root layers units program
    [ -e "$disk.size" ] || size "$1" 16G
    cp "$disk.system" "$disk.layers" 2>/dev/null || cp $lab/system "$disk.layers"
    IFS=: read -ra layers <"$disk.layers"
    truncate --size "$(cat "$disk.size")" "$disk.disk"
    mkfs.ext4 -q -m 0 -J size=32 -E lazy_itable_init,lazy_journal_init "$disk.disk"
    mount_disk "$1"
    mkdir -p "$root"/{dev,proc,root,run,srv/shared,sys,var/{cache,lib,log/journal}}
    install -d -m 1777 "$root/tmp" "$root/var/tmp"
    ln -s /run "$root/var/run"
    cp -P "${layers[-1]}"/{bin,sbin,lib*} "$root/"

    # None of this system's services may start: some would set its clock or its kernel's parameters.
    units=$root/usr/lib/systemd/system
    rm -rf "$units"/*.wants "$units-generators" "$units"/quorate-* "$root"/usr/{,local/}bin/quorate \
        "$root"/etc/{systemd/system,quorate,docker,containerd,fstab,machine-id,hostname,hosts,resolv.conf}
    mkdir -p "$units/multi-user.target.wants" "$root"/etc/{systemd/system,docker,containerd}
    ln -s ../{docker,systemd-journald,systemd-journal-flush}.service "$units/multi-user.target.wants/"
    rm -f "$root"/usr/sbin/{reboot,poweroff,shutdown}
    for program in reboot poweroff; do ln -s /bin/systemctl "$root/usr/sbin/$program"; done
    # Ansible runs `shutdown -r 0`. systemd's own accepts a time only with logind, which does not run here.
    install /dev/stdin "$root/usr/sbin/shutdown" <<'SCRIPT'
#!/bin/sh
if [ "$1" = -r ]; then exec systemctl reboot; else exec systemctl poweroff; fi
SCRIPT
    systemd-id128 new >"$root/etc/machine-id"
    echo "$1" >"$root/etc/hostname"
    echo "127.0.0.1 localhost $1" >"$root/etc/hosts"
    touch "$root/etc/resolv.conf"
    [ -e "$disk.system" ] || [ ! -e $lab/daemon.json ] || cp $lab/daemon.json "$root/etc/docker/"
    echo 'disabled_plugins = ["cri"]' >"$root/etc/containerd/config.toml"
    echo /srv/shared/lib >"$root/etc/ld.so.conf.d/0-shared.conf"
    sync --file-system "$disk"
}

# Stops a machine's file system without writing its cache or its journal. That would ruin any other file system,
# so the very descriptor that gets the request must be on the loop device of this machine's disk.
halt_disk() {
    /usr/bin/python3 -IS - "$lab/$1" "$(losetup --noheadings --output NAME --associated "$lab/$1.disk")" <<'PYTHON'
import fcntl, os, struct, sys
EXT4_IOC_SHUTDOWN, NOLOGFLUSH = 0x8004587D, 2
path, device = sys.argv[1:]
disk = os.open(path, os.O_DIRECTORY | os.O_NOFOLLOW)
if not device.startswith("/dev/loop") or os.fstat(disk).st_dev != os.stat(device).st_rdev:
    sys.exit(f"machines.sh: {path} is not the disk of a test machine")
fcntl.ioctl(disk, EXT4_IOC_SHUTDOWN, struct.pack("I", NOLOGFLUSH))
PYTHON
}

# Runs as the machine's first process, in its namespaces, and becomes systemd.
start_systemd() {
    local root=$lab/$1/root mounts target type options device
    mounts=$(hierarchies)
    mount --rbind "$root" "$root"
    cd "$root"
    mount --bind $lab/shared srv/shared
    mount -t tmpfs -o mode=755 run run

    # Of the kernel's settings, only those of the machine's own network are writable.
    mount -t proc proc proc
    cat proc/sys/kernel/random/uuid >run/boot_id
    mount --bind run/boot_id proc/sys/kernel/random/boot_id
    mount --bind proc/sys/net proc/sys/net
    mount --rbind proc/sys proc/sys
    mount -o remount,bind,ro proc/sys
    mount -t sysfs -o ro sysfs sys
    [ -e /sys/fs/cgroup/cgroup.controllers ] || mount -t tmpfs -o mode=755 cgroups sys/fs/cgroup
    while read -r target type options; do
        mkdir -p ".$target"
        mount -t "$type" -o "$options" cgroup ".$target"
    done <<<"$mounts"

    mount -t tmpfs -o mode=755 dev dev
    for device in null zero full random urandom tty; do cp -a /dev/$device dev/; done
    mkdir dev/pts dev/net
    [ ! -e /dev/net/tun ] || cp -a /dev/net/tun dev/net/
    [ ! -e /dev/fuse ] || cp -a /dev/fuse dev/
    mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
    ln -s pts/ptmx dev/ptmx

    hostname "$1"
    pivot_root . .
    umount --lazy .
    cd /
    ldconfig -X
    # Without the last argument, systemd 256 and later refuse cgroup v1.
    exec env -i container=other /lib/systemd/systemd --unit=multi-user.target SYSTEMD_CGROUP_ENABLE_LEGACY_FORCE=1
}

# Each machine gets cgroups of its own, which its systemd takes for the root.
enter_cgroups() {
    local root group file
    while read -r root _; do
        group=$root/$(cat $lab/cgroup)-$1
        within 5 remove_cgroup "$group"
        mkdir "$group"
        for file in cpuset.cpus cpuset.mems; do
            [ ! -e "$root/$file" ] || cat "$root/$file" >"$group/$file"
        done
        echo $BASHPID >"$group/cgroup.procs"
    done < <(hierarchies)
}

init_pid() { [ -s "$lab/$1.pid" ] && pgrep --parent "$(cat "$lab/$1.pid")"; }

is_off() { [ ! -e "$lab/$1.on" ]; }

add_network() {
    local mtu
    mtu=$(cat $lab/mtu)
    ip netns add "$1"
    # The same MAC address after every boot keeps the neighbours' ARP entries valid.
    ip link add "$1" up mtu "$mtu" type veth \
        peer name eth0 mtu "$mtu" address "$(printf '02:00:00:00:00:%02x' "${1#m}")" netns "$1"
    [ -e "$lab/$1.disconnected" ] || plug_in "$1"
    printf '%s\n' "address add 192.0.2.${1#m}/24 dev eth0" "link set eth0 up" "link set lo up" \
        "route add default dev eth0" | ip -n "$1" -batch -
}

disconnect() {
    touch "$lab/$1.disconnected"
    [ ! -e "/run/netns/$1" ] || ip link set "$1" nomaster
}

connect() {
    rm -f "$lab/$1.disconnected"
    [ ! -e "/run/netns/$1" ] || plug_in "$1"
}

# Not with the freezer of cgroup v1, whose processes cannot be killed and would outlast the lab.
freeze() {
    local root
    ! is_off "$1" || die "$1 is not running"
    root=$(hierarchies | awk '$2 == "cgroup2" && !found++ { print $1 }')
    [ -n "$root" ] || die "freezing a machine needs a cgroup2 mount"
    ln -sf "$root/$(cat $lab/cgroup)-$1/cgroup.freeze" "$lab/$1.frozen"
    echo 1 >"$lab/$1.frozen"
    disconnect "$1"
}

unfreeze() {
    [ -L "$lab/$1.frozen" ] || return 0
    echo 0 >"$lab/$1.frozen"
    rm "$lab/$1.frozen"
}

thaw() {
    connect "$1"
    unfreeze "$1"
}

# Runs for as long as the machine has power. In a PID namespace, reboot(2) ends the first process with
# SIGHUP for a restart, and with SIGINT for a power-off.
firmware() {
    local status
    # shellcheck disable=SC2064 # The argument is gone when the trap runs.
    trap "rm -f $lab/$1.on" EXIT
    until [ -e "$lab/$1.stopping" ]; do
        add_network "$1"
        (
            enter_cgroups "$1"
            exec nsenter --net="/run/netns/$1" unshare --pid --fork --mount --uts --ipc --cgroup \
                "$self" start-systemd "$1"
        ) &
        echo $! >"$lab/$1.pid"
        wait $! && status=0 || status=$?
        rm "$lab/$1.pid"
        # In a container, systemd leaves this to the host. After a power cut it fails.
        sync --file-system "$lab/$1" || true
        ip link delete "$1"
        ip netns delete "$1"
        [ "$status" = $((128 + $(kill -l HUP))) ] || break
        sleep $firmware_seconds
    done
}

boot() {
    local unit=docker
    is_off "$1" || die "$1 is already running"
    [ -e "$lab/$1.disk" ] || make_disk "$1"
    mountpoint --quiet "$lab/$1" || mount_disk "$1"
    rm -f "$lab/$1.stopping"
    touch "$lab/$1.on"
    setsid "$self" inside firmware "$1" </dev/null &>"$lab/$1.log" &
    [ -e "$(sed 's/.*://' "$lab/$1.layers")/lib/systemd/system/docker.service" ] || unit=multi-user.target
    if ! within 60 "$self" inside on "$1" systemctl is-active $unit; then
        cat "$lab/$1.log" >&2
        (on "$1" journalctl --no-pager --lines 30 >&2) || true
        die "$1 did not boot"
    fi
}

on() {
    local pid
    pid=$(init_pid "$1") || die "$1 is not running"
    # Until then, that process still sees this system's files.
    [ "$(cat "/proc/$pid/comm")" = systemd ] || die "$1 is still booting"
    # `timeout 0` only forks and waits. nsenter would also stop when its child does, and never continue; systemd
    # stops all processes for a moment when the machine shuts down.
    exec nsenter --target "$pid" --all --no-fork timeout --foreground 0 \
        env -i --chdir /root HOME=/root LANG=C.UTF-8 PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin "${@:2}"
}

signal_init() { is_off "$1" || kill -s "$2" "$(init_pid "$1")"; }

stop() { # stop MACHINE SIGNAL
    touch "$lab/$1.stopping"
    # A machine that is rebooting has no first process for a while.
    within 10 signal_init "$@" || die "failed to signal $1"
    unfreeze "$1"
    within 150 is_off "$1" || die "$1 did not stop"
}

# The processes go last: their end closes connections, and unmounts overlays, which syncs the disk.
power_cut() {
    mountpoint --quiet "$lab/$1" || return 0
    touch "$lab/$1.stopping"
    # A machine that is off or rebooting has no link.
    ip link set "$1" nomaster 2>/dev/null || true
    halt_disk "$1"
    stop "$1" KILL
    umount --lazy --no-canonicalize "$lab/$1"
}

erase() {
    power_cut "$1"
    rm "$lab/$1.disk"
}

inside() {
    [ -e $lab/cgroup ] || die "not a lab"
    [[ $1 =~ ^(share|libraries|package|release|mtu|logs)$ || ${2:-} =~ ^m[1-9][0-9]?( |$) ]] || die "a machine's name is m1 to m99"
    case $1 in
        share | mtu | system | size | attach | boot | firmware | on | erase | disconnect | connect | freeze | thaw) "$@" ;;
        libraries | package | release | cluster | join | s3 | logs) "$@" ;;
        install) install_package "${@:2}" ;;
        power-cut) power_cut "$2" ;;
        shutdown) stop "$2" RTMIN+4 ;;
        *) die "unknown command $1" ;;
    esac
}

case ${1:-} in
    serve) serve "${@:2}" ;;
    hold) [ $$ = 1 ] && hold "${@:2}" ;;
    start-systemd) [ $$ = 1 ] && start_systemd "$2" ;;
    inside) inside "${@:2}" ;;
    [0-9]*) exec nsenter --target "$1" --pid --mount --net --wd="$PWD" "$self" inside "${@:2}" ;;
    *) die "usage: see the top of $self" ;;
esac
