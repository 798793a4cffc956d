# shellcheck shell=bash
# Tests of the functions in setup's remote.sh on machines that have been in use. A stand-in replaces Quorate's package.
# shellcheck disable=SC2016 # The machine's shell expands these.

# shellcheck source=tests/tutorial/bare.sh
. tests/tutorial/bare.sh

# The machine under test.
used=

there() { on "$used" sh -ec "$1"; }

remote() { # remote CALL [INPUT]
    { cat crates/clients/workstation/src/setup/remote.sh && echo "{ PATH=/root/utilities:\$PATH; $1; exit; }" && cat "${2:-/dev/null}"; } | on "$used" bash -s
}

has_status() { prints "^$1\$" on "$used" dpkg-query --show --showformat '${db:Status-Status}' "$2"; } # has_status STATUS PACKAGE

stand_in() { # stand_in NAME CONTROL_LINE [POSTINST [TRIGGER]]
    local root=$work/stand-in
    rm -rf "$root" && install -d -m 755 "$root/DEBIAN" "$root/usr/share/$1"
    printf '%s\n' "Package: $1" 'Version: 1' 'Architecture: all' 'Maintainer: none' 'Description: stand-in' "$2" >"$root/DEBIAN/control"
    printf '#!/bin/sh\n%s\n' "${3:-}" | install /dev/stdin "$root/DEBIAN/postinst"
    [ -z "${4:-}" ] || echo "interest-noawait $4" >"$root/DEBIAN/triggers"
    dpkg-deb --build "$root" "$work/$1.deb" >/dev/null && lab share "$work/$1.deb" "_$1.deb"
}

upload() { remote "upload q.deb $(sha256sum <"$work/quorate.deb" | cut -c 1-64)" "$1"; }

# Without Docker, unless the argument changes that.
install_stand_in() {
    upload "$work/quorate.deb" && remote "${1-needs_docker() { false; \};} change 900 install_packages q.deb" && has_status installed quorate
}

installs() { there 'dpkg --purge quorate nftables' && install_stand_in "$@"; }

inspects() {
    local facts fact
    facts=$(remote inspect) || return
    for fact in 'free=[0-9]{5}' "ip=192.0.2.$used" 'glibc=2\.[0-9]+' 'time=[0-9]+' format=deb; do prints "^$fact\$" echo "$facts" || return; done
    ! grep -E '^problem=|^ip=198' <<<"$facts"
}

ends_overdue_step() {
    fails 'timed out after 1 s' remote 'slow() { sleep 987; true; }; change 1 slow' && eventually there '! pgrep -fx "sleep 987"'
}

check_utilities() { # check_utilities NAME MULTI_CALL_BINARY PROGRAM...
    lab share "$2" "${2##*/}"
    there "mkdir utilities; for program in ${*:3}; do ln -s /srv/shared/${2##*/} utilities/\$program; done"
    check "$1: inspection" inspects
    check "$1: a damaged upload is refused" fails 'arrived damaged' upload /dev/null
    check "$1: installation" installs
    check "$1: a step ends at its first error" fails '^first$' remote 'broken() { echo first; false; true; }; change 60 broken'
    check "$1: an overdue step ends with its children" ends_overdue_step
    check "$1: the port check" prints '^192.0.2.77:7001$' remote 'echo $(blocked 127.0.0.1:7001 192.0.2.77:7001)'
    check "$1: credentials" prints '^certificate' remote \
        'admin() { mkdir "$7/pki"; echo certificate >"$7/pki/admin.crt"; touch "$7/pki/admin.key"; }; add_user ann | tr -d "\0"'
    there 'rm -r utilities'
}

# apt holds the locks while it runs its hooks.
occupy_apt() { # occupy_apt HOOK ARGUMENT...
    on "$used" systemd-run --quiet --unit busy --collect apt-get -o "$1::Pre-Invoke::=touch /run/busy; sleep infinity" "${@:2}" &&
        eventually there 'rm /run/busy'
}

check_busy_apt() { # check_busy_apt LOCK HOOK ARGUMENT...
    check "another apt takes the $1 lock" occupy_apt "${@:2}"
    check "  the wait for it ends with an error" fails 'still busy after 3 s.*lock' \
        on_one_line install_stand_in 'apt_wait_seconds=3;'
    check "  the installation continues once it is free" install_stand_in \
        'needs_docker() { false; }; sleep() { [ "$1" != 3 ] || systemctl stop busy; command sleep "$1"; };'
}

damage_packages() {
    there 'cd /srv/shared; ! dpkg --install _failing.deb; dpkg --install --force-depends _needy.deb; dpkg --install _touchy.deb
        dpkg --install _upgraded.deb; dpkg --unpack _upgraded.deb; rm -f /root/configured'
}

others() { there 'dpkg --status failing needy upgraded; test ! -e /root/configured'; }

# The journal entry that dpkg leaves if it is killed while it unpacks the package.
interrupt_dpkg() {
    there "dpkg --status $1 | sed -e 's/^Status:.*/Status: install reinstreq half-installed/' -e /^Config-Version/d >/root/entry
        ${2:-}
        mv /root/entry /var/lib/dpkg/updates/0000"
}

check_apt() {
    local before
    check_busy_apt lists APT::Update update
    check_busy_apt dpkg DPkg install --yes --reinstall nftables
    there 'echo deb http://127.0.0.1:1/dead stable main >/etc/apt/sources.list.d/other.list
        mkdir /srv/unsigned; cd /srv/unsigned; touch Packages; date -Ru | sed "s/^/Date: /" >Release
        echo deb file:/srv/unsigned ./ >>/etc/apt/sources.list.d/other.list; rm -r /var/lib/apt/lists/*'
    check "a dead and an unsigned source fail apt's update" fails 'is not signed' there 'apt-get update'
    check "  but not the installation" installs
    check "other packages are damaged" damage_packages
    before=$(others)
    check "  the installation succeeds, with Docker" installs ''
    check "  they are as they were" test "$before" = "$(others)"
    check "  a trigger has failed meanwhile" has_status half-configured touchy
    interrupt_dpkg quorate 'echo Config-Version: 1 >>/root/entry'
    check "an interrupted upgrade is repeated" install_stand_in
    interrupt_dpkg docker.io
    check "so is an interrupted installation of Docker" install_stand_in ''
    check "  which is then complete" has_status installed docker.io
    there 'dpkg --purge quorate; cd /tmp; apt-get -qq download iptables; dpkg --unpack iptables_*.deb' >/dev/null
    check "a dependency whose upgrade is unfinished is configured" install_stand_in
    check "  the other packages are still as they were" test "$before" = "$(others)"
    there 'dpkg --purge quorate nftables; : >/etc/apt/sources.list' >/dev/null
    check "a missing dependency is an error, which mentions the sources" \
        fails 'nftables.*failed to install q.deb.*apt-get update' on_one_line install_stand_in
}

check_refusals() {
    local rpm='has() { [ "$1" != apt-get ]; }; rpm() { false; }; inspect_packages'
    there 'mkdir -p /lib/modules/$(uname -r); cd /lib/modules/$(uname -r)
        printf "kernel/%s.ko.xz:\n" nft_compat xt_connmark xt_conntrack xt_multiport >modules.dep; echo kernel/xt_nat.ko >modules.builtin'
    check "missing kernel modules are named with their package" \
        prints "^problem=.*\(br_netfilter xt_addrtype\).*dnf install kernel-modules-extra-$(uname -r)" remote "$rpm"
    there 'printf "kernel/%s.ko.xz:\n" br_netfilter xt_addrtype >>/lib/modules/$(uname -r)/modules.dep'
    check "  until they are there" fails '' prints '^problem=' remote "$rpm"
    there 'systemd-run --quiet --unit snap.docker.dockerd sleep infinity'
    check "Docker's snap is refused" prints '^problem=its Docker is the snap.*snap remove docker' remote inspect
}

test_used() {
    local uutils
    uutils=$(tools/install/debian.sh uutils)/usr/bin/coreutils
    stand_in quorate 'Depends: iptables, nftables'
    stand_in failing 'Priority: optional' 'touch /root/configured; false'
    stand_in upgraded 'Priority: optional' 'touch /root/configured'
    stand_in needy 'Depends: absent'
    stand_in touchy 'Priority: optional' '[ ! -d /usr/share/quorate ] || [ ! -e /usr/sbin/dockerd ]' /usr/share/quorate
    check "the workstation boots" boot_bare $workstation
    for used in 1 2; do
        step "a used machine, m$used"
        check "it boots" boot_bare $used
        there 'for name in docker0 qr0 br-0123456789ab; do ip link add $name type bridge; ip address add 198.51.100.1/32 dev $name; done'
        check_utilities uutils "$uutils" cat date df id mkdir mktemp mv readlink rm sha256sum sleep sort sync tail timeout touch tr uname
        check_utilities BusyBox "$(type -P busybox)" awk cat date df grep id ip mkdir mktemp mv readlink rm sed sha256sum sleep sort sync \
            tail timeout touch tr uname xargs
        there 'for name in docker0 qr0 br-0123456789ab; do ip link delete $name; done'
        check_apt
        check_refusals
    done
}
