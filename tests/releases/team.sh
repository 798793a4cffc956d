# shellcheck shell=bash
# Three installed masters, and two workstations, each with its own Docker, user and clone of the project.

# shellcheck source=tests/machines/lab.sh
. tests/machines/lab.sh

timeout=${QUORATE_TEST_TIMEOUT:-60}
poll_interval=0.5
declare -A workstations=([alice]=8 [bob]=9)
faults=/srv/shared/faults

at() { on "${workstations[$1]}" env --chdir shop "QUORATE_CLUSTER=/srv/shared/$1" "TMPDIR=${tmpdir:-/tmp}" "${@:2}"; } # at USER COMMAND...
quorate() { at alice quorate "$@"; }
shop() { quorate -n shop "$@"; }
in_db() { quorate compose exec -T db sh -ec "$1"; }

# Keeps the output in USER.out until that user's next command, and in commands.log.
compose() { # compose USER ARGUMENT...
    local code=0 start=$SECONDS
    # shellcheck disable=SC2016 # The machine's shell expands it.
    at "$1" env --default-signal=INT sh -c 'echo $$ >~/cli.pid; exec quorate compose "$@"' sh "${@:2}" &>"$out/$1.out" || code=$?
    printf '\n%(%T)T %s: compose %s: status %s after %s s\n%s\n' -1 "$1" "${*:2}" $code $((SECONDS - start)) "$(<"$out/$1.out")" |
        tee -a "$out/commands.log"
    return $code
}

up() { compose "$1" up --wait-timeout "$((2 * timeout))s" "${@:2}"; } # up USER OPTION...
signal_cli() { at "$1" sh -c "kill -$2 \$(cat ~/cli.pid)"; }          # signal_cli USER SIGNAL
pull() { at "$1" git pull --quiet --ff-only; }

# Pushes a commit that changes the image, the config file and the environment. Its tag is the version.
commit() { # commit USER VERSION [VARIABLE=VALUE...]
    pull "$1" && printf '%s\n' "VERSION=$2" "${@:3}" | at "$1" sh -ec "cat >.env; echo $2 | tee web.conf >web/version
        git add --all; git commit --quiet --message $2; git tag $2; git push --quiet origin main $2"
}

on_all_machines() {
    local all=("${nodes[@]}" "${workstations[@]}")
    local nodes=("${all[@]}")
    everywhere "$@"
}

boot() { # boot PACKAGE_NAME MACHINE
    install_on "$@" && on "$2" sh -e <<SCRIPT
install -d -m 777 $faults
mkdir /etc/systemd/system/quorate-master.service.d
printf '%s\n' [Service] Environment=QUORATE_STEP_FAULTS=$faults ReadWritePaths=$faults >/etc/systemd/system/quorate-master.service.d/faults.conf
systemctl daemon-reload
SCRIPT
}

create_repository() {
    tar -c -C tests/releases shop | on 1 sh -ec 'tar -x --no-same-owner; cd shop; git init --initial-branch main; git add --all
        git -c user.name=alice -c user.email=alice@example.com commit --message Start
        git clone --bare . /srv/shared/shop.git; cd; rm -r shop'
}

# The base images differ, so the two never build the same image.
prepare_workstation() { # prepare_workstation USER OPTION...
    add_user "$@" && on "${workstations[$1]}" sh -e <<SCRIPT
git clone --config user.name=$1 --config user.email=$1@example.com /srv/shared/shop.git
mkdir -p base/bin base/www
echo $1 >base/owner
cp /usr/bin/busybox base/bin
chroot base /bin/busybox --install -s /bin
tar -c -C base . | docker import - base:1
SCRIPT
}

prepare_team() { # prepare_team PACKAGE_NAME
    check "five machines boot" on_all_machines boot "$1"
    check "init and join" lab cluster "${nodes[@]/#/m}"
    check "the project has a repository" create_repository
    check "and a namespace" on 1 quorate create namespace shop
    check "alice administers the cluster" prepare_workstation alice --role cluster-admin
    check "bob may edit the namespace" prepare_workstation bob --role edit -n shop
    check "the cluster is healthy" eventually healthy
    check "only the cluster has the image tools:1" at alice sh -ec \
        'docker tag base:1 tools:1; quorate image push -n shop tools:1; docker rmi tools:1'
}

start_client() {
    local urls=("${nodes[@]/#/http://192.0.2.}")
    lab share tests/releases/client.py client.py &&
        at bob systemd-run --quiet --unit client -p StandardOutput=file:/root/client.log \
            /usr/bin/python3 /srv/shared/client.py "${urls[@]/%/:8080/}"
}

client_log() { at bob cat /root/client.log; }

save_history() {
    client_log >"$out/client.log"
    quorate compose history &>"$out/history.txt"
}
