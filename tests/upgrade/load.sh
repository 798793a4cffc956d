# shellcheck shell=bash
# The workstation m9 and its clients, which never retry. Sourcing this file also loads lab.sh.

# shellcheck source=tests/machines/lab.sh
. tests/machines/lab.sh

ws() { on 9 env QUORATE_CLUSTER=/srv/shared/admin "$@"; }
quorate() { ws quorate "$@"; }

deploy() { quorate apply -f - <tests/drills/web.yaml && quorate rollout status deployment/web --timeout 2m; }

load() { # load NAME COMMAND...: repeats it until /root/stop exists
    # shellcheck disable=SC2016 # The machine's shell expands it.
    printf 'until [ -e stop ]; do n=$((n + 1)); if out=$(%s 2>&1); then echo ok; else echo "FAILED $(date +%%T) $out"; fi; sleep 0.1; done
        echo stopped\n' "${*:2}" | ws tee "$1.sh" >/dev/null
    ws systemd-run --quiet --same-dir --setenv QUORATE_CLUSTER=/srv/shared/admin --setenv HOME=/root \
        -p "StandardOutput=file:/root/$1.log" bash "$1.sh"
}

no_failures() { eventually ws grep -qx stopped "$1.log" && ws grep -qx ok "$1.log" && ! ws grep FAILED "$1.log"; }

# Ends and checks the loads `web` and `api`. The second creates the ConfigMaps load-N.
stop_load() {
    local name
    ws touch stop
    for name in web api; do
        check "no $name request has failed" no_failures $name
        echo "      $(ws grep -cx ok $name.log) rounds"
    done
    check "every write is stored" test "$(ws grep -cx ok api.log)" = "$(quorate get configmaps -o name | grep -c /load-)"
}
