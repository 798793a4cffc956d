# shellcheck shell=bash
# The steps of `quorate setup` on a machine. bash reads this from standard input, as root, followed by one call.
# The utilities may be GNU's, uutils or BusyBox: use only POSIX options, and outside POSIX only what all three have.
set -euo pipefail
umask 022
cd /
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C HOME=~root
# needrestart would restart all masters at once.
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
config=/etc/quorate data=/var/lib/quorate uploads=/var/cache/quorate-setup lock=/run/quorate-setup.lock
# Exists while the unfinished `init` is that of setup, and so has no options that repeating it would lose.
own_init=/var/cache/quorate-setup.init
# How long an installation waits for other package managers, in total.
apt_wait_seconds=600

die() { echo "$*" >&2 && exit 1; }
has() { command -v "$1" >/dev/null; }
# A master that was set up with --no-agent runs no containers.
needs_docker() { [[ ! -e $config/machine.env || $(units) = *agent* ]]; }
lacks_docker() { needs_docker && ! has dockerd && [ ! -S /run/docker.sock ]; }
is_founding() { [ -e $data/master/found-cluster ] && ! grep -qs '"incarnation": *[0-9]' $data/master/identity.json; }
# A plain `sync` also waits for unreachable network file systems.
flush() { sync -f "$@" || sync; }
admin() { quorate --cluster $config "$@"; }
setting() { sed -n "s/^$1=//p" $config/machine.env | tail -n 1 | tr -d "\"'"; }

take_lock() {
    (umask 077 && touch $lock)
    exec 9<$lock
    until flock -n 9; do
        [ $SECONDS -lt 900 ] || die "a step of another \`quorate setup\` has held $lock for 15 minutes"
        sleep 1
    done
}

# Runs a step to its end even if the connection breaks: it writes to a file, and so gets no SIGPIPE.
change() { # change SECONDS FUNCTION ARGUMENT...
    local log step timer code=0
    trap '' HUP
    take_lock
    log=$(mktemp)
    # shellcheck disable=SC2094 # One descriptor writes, and the other reads afterwards.
    exec 7>"$log" 8<"$log"
    rm "$log"
    # Each job gets a process group. BusyBox's `timeout` would leave the step's children running.
    set -m
    ("${@:2}") </dev/null >&7 2>&1 9<&- &
    step=$!
    (sleep "$1" && echo "timed out after $1 s" && kill -- -$step) </dev/null >&7 2>&1 9<&- &
    timer=$!
    set +m
    wait $step 2>/dev/null || code=$?
    kill -- -$timer 2>/dev/null || true
    exec 9<&-
    if [ $code = 0 ]; then tail -n 100 <&8; else tail -n 20 <&8 >&2; fi
    return $code
}

units() {
    [ ! -e $config/pki/master.crt ] || echo quorate-master
    if [ ! -e $config/pki/master.crt ] || grep -qs '"endpoint"' $config/cluster.json || [ -e $data/agent/identity.json ]; then
        echo quorate-agent
    fi
}

docker_rpm() {
    case $(sed -n 's/^ID=//p' /etc/os-release | tr -d '"') in
        fedora) echo moby-engine ;;
        amzn) echo docker ;;
    esac
}

# Cloud images of RHEL 10 and its rebuilds lack modules that Docker and the agent need.
inspect_modules() {
    local kernel module missing=
    kernel=$(uname -r)
    [ -s "/lib/modules/$kernel/modules.dep" ] || return 0
    for module in br_netfilter nft_compat xt_addrtype xt_connmark xt_conntrack xt_multiport xt_nat; do
        grep -qsF "/$module.ko" "/lib/modules/$kernel"/modules.{dep,builtin} || missing+=" $module"
    done
    [ -z "$missing" ] ||
        echo "problem=its kernel lacks modules that pod networking needs (${missing# }): run \`dnf install kernel-modules-extra-$kernel\`"
}

has_snap_docker() { systemctl is-active --quiet snap.docker.dockerd || systemctl is-enabled --quiet snap.docker.dockerd 2>/dev/null; }

inspect_packages() {
    if has apt-get; then
        echo format=deb
        dpkg-query --show --showformat 'version=${Version}\npackage=${db:Status-Status}\n' quorate 2>/dev/null || true
    elif has dnf; then
        echo format=rpm
        rpm --query --queryformat 'version=%{VERSION}\npackage=installed\n' quorate || true
        ! lacks_docker || [ -n "$(docker_rpm)" ] || echo "problem=its distribution has no Docker package: install Docker Engine first"
        [ -e $config/machine.env ] || inspect_modules
    else
        echo "problem=it has neither apt-get nor dnf: set it up with \`quorate init\` or \`quorate join\`"
    fi
    [ ! -e /usr/local/bin/quorate ] || echo "problem=/usr/local/bin/quorate would override the package: see docs/install.md"
    if needs_docker && has_snap_docker; then
        echo "problem=its Docker is the snap, which cannot see $data and has no docker.service: save the containers and" \
            "volumes that you need, run \`snap remove docker\`, and repeat this command"
    fi
    if needs_docker && has dockerd && ! systemctl is-active --quiet docker; then echo docker=stopped; fi
    ! lacks_docker || echo docker=missing
}

inspect_member() {
    local unit pid
    echo "cluster=$(setting CLUSTER)"
    echo "name=$(setting NODE)"
    echo "address=$(setting ADDRESS)"
    setting AGENT_OPTIONS | sed -n 's/.*--advertise-address[= ]\([0-9.]*\).*/advertised=\1/p'
    [ ! -e $config/left-cluster ] || echo "problem=it has begun to leave its cluster: run \`quorate leave\` there again"
    if is_founding; then
        echo founding=yes
        [ -e $own_init ] || echo "problem=its \`quorate init\` has not finished: start its services, or repeat that command there"
    fi
    for unit in $(units); do
        echo "$unit=yes"
        pid=$(systemctl show --value --property MainPID "$unit")
        if [ "$pid" = 0 ]; then
            echo stopped=yes
        elif [[ $(readlink "/proc/$pid/exe") = *' (deleted)' ]]; then
            echo replaced=yes
        fi
    done
}

# Prints NAME=VALUE lines.
inspect() {
    local program
    if [ "$(uname -s)" != Linux ] || [ ! -d /run/systemd/system ]; then die "Quorate needs Linux with systemd"; fi
    for program in ip ss flock timeout sha256sum; do has $program || die "install the program $program"; done
    [ ! -e $lock ] || take_lock
    echo "boot=$(cat /proc/sys/kernel/random/boot_id)"
    echo "hostname=$(uname -n)"
    echo "architecture=$(uname -m)"
    getconf GNU_LIBC_VERSION | tr ' ' = || true
    df -Pk /usr /var/lib | awk 'NR > 1 { printf "free=%d\n", $4 / 1024 }'
    ip -o -4 address show scope global | sed '/^[0-9]*: br-[0-9a-f]\{12\} /d' |
        awk '$2 !~ /^(docker|qr|qo)/ { sub("/.*", "", $4); print "ip=" $4 }'
    inspect_packages
    if [ -e $config/machine.env ]; then
        inspect_member
    else
        ss -Hlntu | awk '{ sub(".*:", "", $5); port = $5 "/" $1 }
            port ~ "^((7000|7001|7101)/tcp|7201/udp)$" { print "problem=port " port " is in use: stop the program that listens on it" }' | sort -u
        sed -n 's/.*"cluster_id": *"\([^"]*\)".*/data=\1/p' $data/master/identity.json 2>/dev/null | awk 1 || true
    fi
    echo "time=$(date +%s)"
}

# Prints those that do not answer. Nothing listens yet on a new machine, so a refusal counts as an answer.
blocked() { # blocked IP:PORT...
    local target error
    for target; do
        {
            # shellcheck disable=SC2016 # The inner shell expands it.
            error=$(timeout 5 bash -c ': <"/dev/tcp/$0"' "${target/:/\/}" 2>&1 </dev/null) || [[ $error = *refused* ]] || echo "$target"
        } &
    done
    wait
}

# The package follows the call on standard input.
upload() { # upload NAME SHA256
    mkdir -p $uploads
    trap 'rm -f $uploads/partial.$$' EXIT
    timeout 1800 cat >$uploads/partial.$$
    [[ $(sha256sum <$uploads/partial.$$) = "$2 "* ]] || die "the package arrived damaged"
    mv $uploads/partial.$$ "$uploads/$1"
}

# Repeats a command that fails because of a lock. apt itself can wait for only one of its three.
when_unlocked() {
    local output
    until output=$("$@" 2>&1); do
        [[ $output =~ [^$'\n']*(Could not get lock|locked by)[^$'\n']* ]] || { echo "$output" && return 1; }
        [ $((apt_waited += 3)) -le $apt_wait_seconds ] ||
            die "apt is still busy after $apt_wait_seconds s: let that process finish, and repeat this command"$'\n'"${BASH_REMATCH[0]}"
        sleep 3
    done
}

# Prints dpkg's database as if nothing needed repair, so that apt neither repairs other packages nor refuses to work.
# Unfinished first installations and an unfinished Quorate are left out: apt repeats those that it needs.
repaired_status() { # repaired_status PACKAGE_WITH_UNMET_DEPENDENCIES...
    awk -v RS= -v unmet=" $* " '
        /\nStatus: [^\n]* (half-[a-z]+|unpacked)\n/ && (!/\nConfig-Version:/ || $2 == "quorate") { next }
        { sub(/ (ok|reinstreq) (half-[a-z]+|unpacked|triggers-[a-z]+)\n/, " ok installed\n") }
        index(unmet, " " $2 " ") { gsub(/\n(Pre-Depends|Depends|Recommends):[^\n]*/, "") }
        { print $0 "\n" }' /var/lib/dpkg/status
}

unmet_dependencies() { apt-get --simulate "$@" check 2>/dev/null | sed -n 's/^ \([^ :]*\)[^ ]* : .*/\1/p' | tr '\n' ' '; }

apt_install_once() {
    # apt takes dpkg's locks in the directory of this file.
    local status=/var/lib/dpkg/status.quorate-setup options=() code=0
    # Changes no selection, but merges the journal of an interrupted dpkg, which apt insists on.
    dpkg --set-selections </dev/null || return
    if [[ $(dpkg --audit) || $(unmet_dependencies) ]]; then
        options=(-o "Dir::State::status=$status" -o Dir::Cache::pkgcache= -o DPkg::ConfigurePending=false
            -o DPkg::NoTriggers=false -o PackageManager::Configure=all -o Dpkg::Options::=--force-configure-any)
        repaired_status >$status
        repaired_status "$(unmet_dependencies "${options[@]}")" >$status.new && mv $status.new $status
    fi
    apt-get --quiet --yes --no-remove "${options[@]}" -o Dpkg::Use-Pty=0 -o Dpkg::Options::=--force-confold install "$@" || code=$?
    rm -f $status
    return $code
}

# The first attempt also fails if another package's trigger or hook does.
apt_install() { when_unlocked apt_install_once "$@" >/dev/null || when_unlocked apt_install_once "$@"; }

was_never_configured() { [[ $(dpkg-query --show --showformat '${db:Status-Status}=${Config-Version}' "$1" 2>/dev/null) =~ ^(half-.*|unpacked)=$ ]]; }

install_deb() { # install_deb [FILE]
    local name apt_waited=0 remedy="fix what apt reports above, and repeat this command"
    # The sources that work are updated even if others fail. If the failure matters, the installation fails too.
    when_unlocked apt-get --quiet=2 update || remedy+=". \`apt-get update\` fails there too"
    if lacks_docker || { needs_docker && was_never_configured docker.io; }; then
        apt_install docker.io || die "apt failed to install docker.io: $remedy"
    fi
    [ $# != 0 ] || return 0
    for name in restic rsync; do
        if ! has $name || was_never_configured $name; then apt_install --no-install-recommends $name >/dev/null || true; fi
    done
    apt_install --no-install-recommends "$1" || die "apt failed to install ${1##*/}: $remedy"
}

dnf_install() { dnf install --assumeyes --setopt '*.skip_if_unavailable=True' "$1"; }

install_packages() { # install_packages [NAME]
    if has apt-get; then
        install_deb "${@/#/$uploads/}"
    else
        ! lacks_docker || dnf_install "$(docker_rpm)"
        [ $# = 0 ] || dnf_install "$uploads/$1"
    fi
    if needs_docker && has dockerd; then systemctl enable --now docker; fi
    rm -rf $uploads
    flush /usr /etc /var/lib
}

start_units() { units | xargs systemctl enable --now --no-block; }

warn_without_restic() { has restic || echo 'warning: restic is not installed; install it before you back up or restore volumes'; }

# The master of an earlier `init` may have bootstrapped the cluster since the inspection.
init_cluster() {
    warn_without_restic
    touch $own_init
    flush $own_init
    if [ -e $config/machine.env ] && ! is_founding; then start_units; else quorate init "$@"; fi
    rm $own_init
}

join_cluster() { # join_cluster TOKEN FLAG...
    warn_without_restic
    printf '%s' "$1" | quorate join - "${@:2}"
}

# Without a quorum, `status` fails after it has printed its report.
status() {
    local report
    report=$(admin status --output json) || [ -n "$report" ]
    echo "$report"
}

# Prints the certificate, a NUL, and the key.
add_user() { # add_user NAME
    directory=$(mktemp -d -p /run)
    trap 'rm -rf "$directory"' EXIT
    admin user add "$1" --role cluster-admin --output-dir "$directory" >/dev/null
    cat "$directory/pki/admin.crt" && printf '\0' && cat "$directory/pki/admin.key"
}

ca_certificate() { cat $config/pki/ca.crt; }

# Only the file that the master uses: the default one may be a leftover.
encryption_keys() {
    local file
    [[ -z $(setting QUORATE_ENCRYPTION_KEY_COMMAND) && $(setting MASTER_OPTIONS) != *--encryption-key-command* ]] || return 0
    file=$(setting MASTER_OPTIONS | sed -n 's/.*--encryption-key-file[= ] *\([^ ]*\).*/\1/p')
    if [[ $file || -e $config/pki/encryption.key ]]; then cat "${file:-$config/pki/encryption.key}"; fi
}
