#!/usr/bin/env bash
# Boots Debian 13 with its own kernel under qemu, and runs cgroup2-guest.sh there: limits, OOM kills and
# eviction on cgroup v2 with all controllers. The virtual machine has no network device. Needs root and x86-64.
#
#   make suite NAME=cgroup2
#   tests/hosts/cgroup2.sh --docker-only    checks the virtual machine and its Docker, without Quorate
#
#   QUORATE_TEST_ACCEL=kvm|tcg    qemu's accelerator; by default KVM where it works, and otherwise emulation
#   QUORATE_TEST_TIMEOUT=SECONDS  the timeout of each wait
set -euo pipefail
PATH=$PATH:/usr/sbin:/sbin
self=$(realpath "$0")
here=$(dirname "$self")

# Runs in a mount namespace of its own, on an overlay, so that the cached system stays as it is.
make_disk() { # make_disk WORK LAYERS BINARY
    local root=$1/root library
    mkdir "$1"/{root,upper,work}
    mount -t overlay -o "lowerdir=$2,upperdir=$1/upper,workdir=$1/work" root "$root"
    chroot "$root" depmod "$(ls "$root/usr/lib/modules")"
    install -D -t "$root/opt/test" "$here"/{cgroup2-guest.sh,cgroup2.yaml,../machines/checks.sh}
    if [ -n "$3" ]; then
        install "$3" "$root/usr/local/bin/quorate"
        # A development build finds RocksDB in the home directory, which the guest does not have.
        for library in $(ldd "$3" | awk '$3 ~ /^\// && $3 !~ /^\/(usr\/)?lib/ { print $3 }'); do
            install "$library" "$root/usr/local/lib/"
        done
        chroot "$root" ldconfig
    fi
    rm -r "$root"/etc/systemd/system/*.wants
    echo guest >"$root/etc/hostname"
    echo '127.0.0.1 localhost guest' >"$root/etc/hosts"
    : >"$root/etc/resolv.conf"
    systemd-id128 new >"$root/etc/machine-id"
    cat >"$root/etc/systemd/system/test.service" <<UNIT
[Unit]
Wants=docker.service dbus.service
After=docker.service dbus.service
SuccessAction=poweroff-immediate
FailureAction=poweroff-immediate

[Service]
Type=oneshot
Environment=HOME=/root QUORATE_TEST_TIMEOUT=${QUORATE_TEST_TIMEOUT:-300}
ExecStart=/bin/sh -c '/opt/test/cgroup2-guest.sh 2>&1 | cat >/dev/ttyS1'
UNIT
    mkfs.ext4 -q -O ^has_journal -d "$root" "$1/disk" 16G
}

case ${1:-} in
    make-disk) make_disk "${@:2}" && exit ;;
    --docker-only) binary= ;;
    '') binary=$(realpath "${QUORATE_BIN:?set QUORATE_BIN to the binary to test}") ;;
    *) echo "usage: see the top of $self" >&2 && exit 2 ;;
esac

system=$("$here/../../tools/install/debian.sh" system)
kernel=$("$here/../../tools/install/debian.sh" kernel)
work=$(mktemp -d -t quorate-test-cgroup2.XXXXXX)
trap 'rm -rf --one-file-system "$work"' EXIT

echo "creating the disk"
unshare --mount "$self" make-disk "$work" "$kernel:$system" "$binary"

accelerators=(-accel "${QUORATE_TEST_ACCEL:-tcg}")
if [ -z "${QUORATE_TEST_ACCEL:-}" ] && [ -w /dev/kvm ] && grep -qwE 'vmx|svm' /proc/cpuinfo; then
    accelerators=(-accel kvm -accel tcg)
fi
echo "booting with ${accelerators[*]}"
# qemu is Debian 13's, and runs with that system's libraries. The kernel has NVMe and ext4 built in, and so
# needs no initrd.
libraries=$system/usr/lib/x86_64-linux-gnu
QEMU_MODULE_DIR=$libraries/qemu timeout --foreground 3600 \
    "$libraries/ld-linux-x86-64.so.2" --library-path "$libraries" "$system/usr/bin/qemu-system-x86_64" \
    -L "$system/usr/share/qemu" -L "$system/usr/share/seabios" -nodefaults -no-user-config -display none -no-reboot \
    -machine q35 "${accelerators[@]}" -cpu max -smp 2 -m 3G \
    -drive "file=$work/disk,format=raw,if=none,id=disk,cache=unsafe" -device nvme,drive=disk,serial=disk \
    -serial "file:$work/console" -serial stdio -kernel "$kernel"/boot/vmlinuz-* \
    -append 'root=/dev/nvme0n1 rootwait rw console=ttyS0 panic=-1 mitigations=off systemd.show_status=0 systemd.unit=test.service' \
    </dev/null | tee "$work/output" || true

if ! grep -q '^== passed' "$work/output"; then
    printf '\nFAILED. The end of the console:\n'
    tail -n 30 "$work/console"
    exit 1
fi
