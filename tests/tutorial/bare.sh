# shellcheck shell=bash
# Machines as a provider delivers them: Debian with an SSH server. m1 and the workstation have Debian 12, the others 13.

# shellcheck source=tests/tutorial/internet.sh
. tests/tutorial/internet.sh

# Replaces the machine if it exists.
boot_bare() { # boot_bare MACHINE
    local debian=13
    case $1 in 1 | "$workstation") debian=12 ;; esac
    [ ! -e "$work/m$1" ] || lab erase "m$1" || return
    touch "$work/m$1"
    lab system "m$1" "$(tools/install/debian.sh bare-$debian)/system" && lab boot "m$1" && write_hosts "$1" || return
    on "$1" sh -e <<SCRIPT
mkdir -p .ssh /home /var/lib/apt/lists /var/cache/apt/archives /var/cache/debconf /var/log/apt
rm -rf /etc/apt/sources.list.d/* /etc/docker /etc/containerd
echo 'deb [trusted=yes] https://debian.example.com/debian-$debian ./' >/etc/apt/sources.list
cat /srv/shared/*.crt >/etc/ssl/certs/ca-certificates.crt
if [ $1 = $workstation ]; then
    ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519
    cp .ssh/id_ed25519.pub /srv/shared/
    echo 'export USER=alice' >.session
else
    cp /srv/shared/id_ed25519.pub .ssh/authorized_keys
    systemctl enable --now ssh
fi
sync -f /
SCRIPT
}

trust_host() { ws "ssh-keyscan -t ed25519 192.0.2.$1 >>~/.ssh/known_hosts"; }

new_machine() { boot_bare "$1" && trust_host "$1"; }

bare_lab() {
    step "bare machines"
    check "the workstation boots" boot_bare $workstation
    check "m1 to m3 boot" everywhere boot_bare
    for n in "${nodes[@]}"; do check "the workstation knows the host key of m$n" trust_host "$n"; done
}

are_bare() { # are_bare MACHINE...
    local n
    for n; do
        on "$n" sh -c '! find /usr/bin /usr/sbin /usr/local/bin /etc /run /var/lib /var/cache -maxdepth 1 | grep -E "docker|quorate"' || return
    done
}

apt_install() { on "$1" sh -ec "apt-get -q update; DEBIAN_FRONTEND=noninteractive apt-get -qy install ${*:2}"; }

key_copy=.local/state/quorate/contexts/main/pki/encryption.key

has_key() {
    on 2 grep -v '^#' /etc/quorate/pki/encryption.key | on $workstation grep -qxFf - $key_copy &&
        prints '^600$' on $workstation stat -c %a $key_copy
}
