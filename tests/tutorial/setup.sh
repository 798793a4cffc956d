# shellcheck shell=bash
# Tests of `quorate setup` beyond the tutorial's first run.

# shellcheck source=tests/tutorial/bare.sh
. tests/tutorial/bare.sh

# Whether an earlier part has left a cluster.
has_cluster=

# The aliases a to d. b has a user with sudo and a noisy login, and c is behind a jump host and has two addresses.
configure_ssh() {
    on 2 sh -e <<'SCRIPT' || return
useradd --create-home --shell /bin/bash ops
cp -r .ssh ~ops/ && chown -R ops ~ops
echo 'printf "cluster=noise\nno newline"' >~ops/.bashrc
echo 'ops ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/ops
echo 'Banner /etc/issue.net' >/etc/ssh/sshd_config.d/banner.conf
systemctl restart ssh
sync -f /
SCRIPT
    on 3 ip address add 198.51.100.3/32 dev lo || return
    ws 'cat >.ssh/config' <<'CONFIG'
Host a
    HostName 192.0.2.1
    RequestTTY force
    RemoteCommand top
Host b
    HostName 192.0.2.2
    User ops
Host c
    HostName 192.0.2.3
    ProxyJump b
Host d
    HostName 192.0.2.4
CONFIG
}

new_lab() {
    bare_lab
    check "ssh is configured" configure_ssh
    check "the client is installed" ws "curl -fsSL $releases/install.sh | sh; quorate version --client"
}

setup() { ws "quorate setup $*" 2>&1; }

setup_fails() { fails "$1" on_one_line setup "${@:2}"; } # setup_fails PATTERN ARGUMENT...

refuses_while() { # refuses_while MACHINE BREAK REPAIR PATTERN
    on "$1" sh -ec "$2" && setup_fails "$4" a b c && on "$1" sh -ec "$3"
}

refuses_program() { # refuses_program NAME SCRIPT PATTERN: while m3 has this script in place of the program
    local file=/usr/local/bin/$1
    printf '#!/bin/sh\n%s\n' "$2" | on 3 tee "$file" && refuses_while 3 "chmod +x $file" "rm $file" "$3"
}

refuses_changed() { refuses_while $internet "truncate -s +1 /srv/www/$1" "truncate -s -1 /srv/www/$1" "$2"; }

test_refusals() {
    new_lab
    step "refusals"
    check "a dry run prints the plan" prints '^m3 +192.0.2.3 +master +install Docker, .*join' setup a b c --dry-run
    check "a machine that is off" setup_fails 'd: cannot log in' a b c d
    check "an unknown host key" refuses_while $workstation 'cp .ssh/known_hosts .; ssh-keygen -R 192.0.2.3' 'mv known_hosts .ssh/' \
        'Host key verification failed.*c: cannot log in'
    check "sudo that wants a password" refuses_while 2 'sed -i s/NOPASSWD/PASSWD/ /etc/sudoers.d/ops' \
        'sed -i s/PASSWD/NOPASSWD/ /etc/sudoers.d/ops' 'b: .*sudo without a password'
    check "one machine named twice" setup_fails 'are the same machine' a b 192.0.2.1
    check "a duplicate hostname" refuses_while 3 'hostname M1' 'hostname m3' 'both called m1'
    check "an address that nobody has" setup_fails 'cannot reach 192.0.2.77:7001' a b c=192.0.2.77
    check "a blocked port" refuses_while 3 'ip rule add sport 7101 blackhole' 'ip rule del sport 7101 blackhole' \
        'a: cannot reach 192.0.2.3:7101:'
    check "a port in use" refuses_while 3 'systemd-run --unit taken --socket-property ListenStream=7001 true' \
        'systemctl stop taken.socket' 'port 7001/tcp is in use'
    check "a wrong clock" refuses_program date '/bin/date -d "10 minutes" "$@"' 'c: its clock differs'
    check "an architecture that the release lacks" refuses_program uname "/bin/uname \"\$@\" | sed s/$(uname -m)/riscv64/" 'has no quorate_.*_riscv64.deb'
    check "a changed package" refuses_changed 'quorate_*.deb' 'does not match its signed checksum'
    check "changed checksums" refuses_changed SHA256SUMS 'is not signed'
    check "no machine has changed" are_bare "${nodes[@]}"
}

check_cluster() {
    check "the workstation sees three healthy masters" eventually prints '^healthy 3$' summary
    check "the workstation has the encryption key" has_key
    has_cluster=1
}

summary() { ws 'quorate status -o json' | jq -r '"\(.health) \(.masters | length)"'; }

# Each run names the machines in another order.
repeat_interrupted() { # repeat_interrupted STEPS FLAGS MACHINE...
    local order=("${@:3}") code
    lab share tests/tutorial/interrupt.sh interrupt.sh
    ws 'mkdir -p wrapper steps inputs; ln -sf /srv/shared/interrupt.sh wrapper/ssh'
    for _ in {1..80}; do
        ws "rm -f inputs/*; STEPS='$1' PATH=~/wrapper:\$PATH setsid quorate setup ${order[*]} $2 &>setup.log" 2>/dev/null && return
        code=$?
        [ $code = 137 ] || break
        order=("${order[@]:1}" "${order[0]}")
    done
    ws 'ls -rt steps; cat setup.log; false'
}

test_interruptions() {
    local name
    new_lab
    step "interruptions"
    on 2 systemd-run --quiet --unit sampler -p StandardOutput=file:/root/commands \
        sh -c 'while sleep 0.3; do pgrep -af "quorate[ -]join"; done'
    check "setup is killed and repeated until it ends" repeat_interrupted . "--addon traefik" a b c
    for name in inspect upload change-{install_packages-{a,b,c},init_cluster-a,join_cluster-{b,c}} add_user admin-{token-create,addon-install,rollout-status}; do
        check "it was killed before and during $name" ws "ls -d steps/{before,during}-$name"
    done
    check_cluster
    check "the proxy runs" ws 'quorate rollout status daemonset/traefik -n traefik --timeout 3m'
    on 2 systemctl stop sampler
    check "join's command line was seen" on 2 grep 'quorate join - ' commands
    check "no token was there, or in sudo's log" on 2 sh -c '! journalctl | grep quorate-join- - commands'
    check "no token was on ssh's command line" on $workstation sh -c '! grep quorate-join- ssh-arguments'
}

cut_when_exists() { # cut_when_exists MACHINE FILE
    local job
    setup_fails 'the connection was lost' a b c &
    job=$!
    on "$1" timeout 400 sh -c "until [ -e $2 ]; do sleep 0.05; done" && lab power-cut "m$1" && wait $job && lab boot "m$1"
}

cut_during_dpkg() { # cut_during_dpkg PACKAGE
    on 1 sh -ec 'cat >pause; chmod +x pause; echo status-logger=/root/pause >/etc/dpkg/dpkg.cfg.d/pause' <<SCRIPT || return
#!/bin/sh
grep -q '^status: $1: half-installed' || exit 0
kill -STOP \$(pidof dpkg)
rm /etc/dpkg/dpkg.cfg.d/pause
sync -f /
touch /run/paused
SCRIPT
    cut_when_exists 1 /run/paused && prints reinstreq on 1 dpkg --status "$1"
}

test_power() {
    new_lab
    step "power cuts, each of which ends setup with an error"
    check "while dpkg unpacks Docker" cut_during_dpkg docker.io
    check "while dpkg unpacks Quorate" cut_during_dpkg quorate
    check "during init" cut_when_exists 1 /etc/quorate/machine.env
    check "without that machine, no second cluster is created" setup_fails 'began to create the cluster on a' b c
    check "during join" cut_when_exists 2 /etc/quorate/machine.env
    check "setup finishes" setup c b a
    check_cluster
}

processes() { for n in 1 2 3 4; do on $n pidof quorate; done; }

identity() { ws 'quorate status -o json' | jq -r .clusterId; }

copies_key_in_use() {
    local settings=/etc/quorate/machine.env key
    key=$(head -c 32 /dev/urandom | base64)
    on 2 sh -ec "echo $key >own.key; cp $settings .; echo MASTER_OPTIONS=--encryption-key-file=/root/own.key >>$settings" &&
        on $workstation env HOME=/root/second sh -ec "quorate setup b; grep -F $key second/$key_copy" &&
        on 2 cp machine.env $settings
}

# The user's name looks like one that setup generates.
spares_imported_context() {
    local copy=${key_copy/main/ann}
    on 2 quorate user add ann-abc123 --role view --output-dir /srv/shared/ann &&
        ws 'quorate context import ann /srv/shared/ann && quorate context use ann' &&
        setup b &&
        prints '^main$' ws 'quorate context show' &&
        setup_fails 'imported for another user' b --name ann &&
        ws "echo damaged >${copy%/*}/admin.crt" &&
        setup_fails 'or is damaged' b --name ann &&
        ws "test ! -e $copy && quorate context rm --force ann"
}

add_machine() {
    check "m4 boots" new_machine 4
    check "alone, it is refused" setup_fails 'also name one of its masters' d
    check "with a name, it becomes another cluster" setup d --name other
    check "two clusters are refused" setup_fails 'belong to different clusters' a d
    check "the first cluster's name is refused for it" setup_fails 'is another cluster' d --name main
    check "the first cluster's key is intact" has_key
    check "a refused run" setup_fails 'the cluster would have 3' a --masters 5
    check "does not switch the context" prints '^other$' ws 'quorate context show'
    check "m4 leaves" on 4 quorate leave --force
    check "m4 begins its own init" on 4 quorate init --address 192.0.2.4 --no-agent --no-start
    check "which setup does not replace" setup_fails 'init. has not finished' d --name third
    check "m4 leaves again" on 4 quorate leave --force
    check "with a master, it joins as a node" prints 'm4: joined as a node' setup d b
}

upgrade() {
    local next="--release $releases/next" n
    check "the same binary is released as 99.0.0" publish_release /next --formats deb --version 99.0.0
    ws "rm $key_copy"
    check "an upgrade of only some machines is refused" setup_fails 'also name m3, m4' a b "$next"
    check "but renews the copy of the key" has_key
    ws 'rm -rf steps'
    check "the upgrade is killed and repeated until it ends" repeat_interrupted 'packages-a|upgrade' "$next" a b c d
    check "it was killed during the restarts" ws 'ls -d steps/during-change-admin-upgrade-*'
    for n in 1 2 3 4; do
        check "m$n has the package" prints '99\.0\.0' on $n dpkg-query --show quorate
        # shellcheck disable=SC2016 # The machine's shell expands it.
        check "m$n runs it" on $n sh -ec 'for pid in $(systemctl show --value -p MainPID "quorate-[am]*"); do
            test /proc/$pid/exe -ef /usr/bin/quorate; done; test -n "$pid"'
    done
    check "a downgrade is refused" setup_fails 'does not downgrade' a b c d
}

test_changes() {
    local before
    if [ -z "$has_cluster" ]; then
        new_lab
        check "setup creates a cluster" setup a b c
    fi
    step "changes"
    add_machine
    before=$(processes && ws 'quorate user list')
    check "another run changes nothing" prints 'm1 .*no change' setup d c b a
    check "the processes and users are the same" test "$before" = "$(processes && ws 'quorate user list')"
    check "a second workstation gets credentials" on $workstation env HOME=/root/second \
        sh -ec "quorate setup b; quorate get nodes; cmp $key_copy second/$key_copy"
    check "and the key file that the master's options name" copies_key_in_use
    check "a context that was imported for another user is left alone" spares_imported_context
    for n in "${nodes[@]}"; do on "$n" systemctl stop quorate-master; done
    check "stopped masters are started" setup a b c
    before=$(identity)
    check "m1 is wiped" new_machine 1
    check "alone, it is refused" setup_fails 'also name one of its masters' a
    check "with the others, it rejoins" prints 'm1: joined as a master' setup a b c d
    check "the cluster is the same" prints "$before" on 1 cat /etc/quorate/machine.env
    upgrade
    check_cluster
    lab power-cut m4
}
