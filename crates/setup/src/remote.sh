# shellcheck shell=bash
# The steps of `quorate setup` on a machine. bash reads this from standard input, as root, followed by one call.
set -euo pipefail
umask 022
cd /
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C HOME=~root
# needrestart would restart all masters at once.
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
config=/etc/quorate data=/var/lib/quorate uploads=/var/cache/quorate-setup lock=/run/quorate-setup.lock
# Exists while the unfinished `init` is that of setup, and so has no options that repeating it would lose.
own_init=/var/cache/quorate-setup.init

die() { echo "$*" >&2 && exit 1; }
has() { command -v "$1" >/dev/null; }
# A master that was set up with --no-agent runs no containers.
needs_docker() { [[ ! -e $config/machine.env || $(units) = *agent* ]]; }
lacks_docker() { needs_docker && ! has dockerd && [ ! -S /run/docker.sock ]; }
is_founding() { [ -e $data/master/found-cluster ] && ! grep -qs '"incarnation": *[0-9]' $data/master/identity.json; }
admin() { quorate --cluster $config "$@"; }
setting() { sed -n "s/^$1=//p" $config/machine.env | tail -n 1 | tr -d "\"'"; }

take_lock() {
    (umask 077 && touch $lock)
    exec 9<$lock
    flock --wait 900 9 || die "a step of another \`quorate setup\` has held $lock for 15 minutes"
}

# Runs a step to its end even if the connection breaks: it writes to a file, and so gets no SIGPIPE.
change() { # change SECONDS FUNCTION ARGUMENT...
    local log code=0
    trap '' HUP
    take_lock
    log=$(mktemp)
    # shellcheck disable=SC2094 # One descriptor writes, and the other reads afterwards.
    exec 7>"$log" 8<"$log"
    rm "$log"
    {
        declare -f
        declare -p config data uploads own_init
        printf '%q ' "${@:2}"
        echo '</dev/null'
    } | timeout --kill-after 10 "$1" bash -euo pipefail >&7 2>&1 9<&- || code=$?
    exec 9<&-
    [ $code != 124 ] || echo "timed out after $1 s" >&7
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

inspect_packages() {
    if has apt-get; then
        echo format=deb
        dpkg-query --show --showformat 'version=${Version}\npackage=${db:Status-Status}\n' quorate 2>/dev/null || true
    elif has dnf; then
        echo format=rpm
        rpm --query --queryformat 'version=%{VERSION}\npackage=installed\n' quorate || true
        ! lacks_docker || [ -n "$(docker_rpm)" ] || echo "problem=its distribution has no Docker package: install Docker Engine first"
    else
        echo "problem=it has neither apt-get nor dnf: set it up with \`quorate init\` or \`quorate join\`"
    fi
    [ ! -e /usr/local/bin/quorate ] || echo "problem=/usr/local/bin/quorate would override the package: see docs/install.md"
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
    df -Pm /usr /var/lib | awk 'NR > 1 { print "free=" $4 }'
    ip -o -4 address show scope global | sed -E '/^[0-9]+: (docker|qr|br-[0-9a-f]{12} )/d' | awk '{ sub("/.*", "", $4); print "ip=" $4 }'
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
    sha256sum --check --status <<<"$2  $uploads/partial.$$" || die "the package arrived damaged"
    mv $uploads/partial.$$ "$uploads/$1"
}

apt_install() {
    apt-get --quiet --yes --no-remove -o DPkg::Lock::Timeout=600 -o Dpkg::Use-Pty=0 -o Dpkg::Options::=--force-confold install "$@"
}

install_deb() { # install_deb [FILE]
    local name error optional=() broken=()
    # A machine that has just booted often runs its own update, and apt does not wait for that lock.
    until error=$(apt-get --quiet update 2>&1); do
        [[ $error = *'Could not get lock'* && $SECONDS -lt 600 ]] || die "$error"
        sleep 3
    done
    if [ -n "$(dpkg --audit; ls /var/lib/dpkg/updates)" ]; then
        # dpkg was interrupted. This fails for packages whose dependencies are missing, which apt then installs.
        dpkg --force-confold --configure --pending || true
        while read -r name; do
            if [ "$name" = quorate ]; then dpkg --unpack "$@"; else broken+=("$name"); fi
        done < <(dpkg-query --show --showformat '${db:Status-Eflag} ${Package}\n' | sed -n 's/^reinstreq //p')
        apt_install --fix-broken --reinstall "${broken[@]}"
    fi
    ! lacks_docker || apt_install docker.io
    [ $# != 0 ] || return 0
    for name in restic rsync; do
        if ! has $name && [[ $(apt-cache policy $name) = *'Candidate: '[0-9]* ]]; then optional+=("$name"); fi
    done
    apt_install --no-install-recommends "$1" "${optional[@]}"
}

install_packages() { # install_packages [NAME]
    if has apt-get; then
        install_deb "${@/#/$uploads/}"
    else
        ! lacks_docker || dnf install --assumeyes "$(docker_rpm)"
        [ $# = 0 ] || dnf install --assumeyes "$uploads/$1"
    fi
    if needs_docker && has dockerd; then systemctl enable --now docker; fi
    rm -rf $uploads
    sync --file-system /usr /etc /var/lib
}

start_units() { units | xargs systemctl enable --now --no-block; }

warn_without_restic() { has restic || echo 'warning: restic is not installed; install it before you back up or restore volumes'; }

# The master of an earlier `init` may have bootstrapped the cluster since the inspection.
init_cluster() {
    warn_without_restic
    touch $own_init
    sync --file-system $own_init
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
