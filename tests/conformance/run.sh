#!/usr/bin/env bash
# Runs Kubernetes' end-to-end tests against three machines (tests/machines) that have no route out.
# README.md lists what is adjusted.
#
#   make suite NAME=conformance [ARGS=REGEX]
#
# REGEX, an extended regular expression, selects tests by name.
#
#   QUORATE_TEST_WORKERS=N    the size of the pool (see schedule.txt); the default is 8
#   QUORATE_TEST_RESUME=RUN   adds to the results of RUN, such as "last": runs what has failed or not run
#   QUORATE_TEST_LAB=ID       uses the machines that another run keeps, and restarts them with this package
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=tests/machines/lab.sh
. tests/machines/lab.sh

SERVER=https://192.0.2.1:7001

suite=$(tests/conformance/build.sh)
kubectl=$(tools/install/get.sh kubectl-current)
if [ -n "${QUORATE_TEST_RESUME:-}" ]; then
    results=$(cd "$suite/results" && realpath -e "$QUORATE_TEST_RESUME")
    tests=$(python3 -B tests/conformance/rules.py "$suite/tests" | grep -Fxf "$results/selected")
    echo "$tests" >"$results/selected"
else
    tests=$(python3 -B tests/conformance/rules.py "$suite/tests")
fi
selected=$(grep -E -- "$*" <<<"$tests") || fail "no selected test matches '$*'"
if [ -z "${QUORATE_TEST_RESUME:-}" ]; then
    mkdir -p "$suite/results"
    results=$(mktemp -d "$suite/results/$(date -u +%Y%m%d-%H%M%S).XXX")
    echo "$selected" >"$results/selected"
    touch "$results/results.jsonl"
fi
ln -sfn "$results" "$suite/results/last"
echo "Results and logs: $results"

in_lab() { nsenter --target "$lab_id" --pid --mount --net "$@"; }
prepare() { install_on "$1" && on "$1" docker load <"$suite/images.tar"; } # prepare MACHINE

new_cluster() {
    start_lab
    check "the machines have the package and the images" everywhere prepare
    create_cluster
}

restart_cluster() {
    local n
    lab_id=$QUORATE_TEST_LAB
    lab package "$QUORATE_PACKAGE" quorate
    for n in "${nodes[@]}"; do
        check "m$n has the package and the images" prepare "$n"
        check "m$n restarts" on "$n" systemctl restart quorate-master quorate-agent
    done
    check "the cluster is healthy" eventually healthy
}

# Appends what is new.
save_journal() { # save_journal MACHINE
    on "$1" journalctl --quiet --no-pager --output short-precise --cursor-file /run/saved \
        >>"$results/m$1.journal" </dev/null || true
}

run_tests() {
    in_lab env -i --chdir "$results" PATH="$PATH" HOME="$results/home" KUBECONFIG="$results/home/kubeconfig" \
        KUBE_TEST_REPO_LIST="$suite/registries.yaml" GOGC=400 \
        python3 -B "$PWD/tests/conformance/pool.py" "$suite" "$kubectl" "${QUORATE_TEST_WORKERS:-8}" \
        --provider skeleton --kubeconfig "$results/home/kubeconfig" --host $SERVER \
        --repo-root "$suite/gopath/src/k8s.io/kubernetes" --node-schedulable-timeout 2m \
        --disable-log-dump --ginkgo.noColor --ginkgo.v <<<"$selected"
}

step "cluster"
if [ -n "${QUORATE_TEST_LAB:-}" ]; then restart_cluster; else new_cluster; fi
mkdir -p "$results"/{home,logs}
quorate kubeconfig --server $SERVER >"$results/home/kubeconfig"

# From here on, the report and the journals take the place of lab.sh's diagnosis.
diagnose() {
    [ -n "${QUORATE_TEST_HOLD:-}" ] || return 0
    echo "The machines are still running. To test on them again, set QUORATE_TEST_LAB=$lab_id"
    sleep infinity
}
step "tests; $results/summary has the results so far"
run_tests | while IFS= read -r line; do
    echo "$line"
    [[ $line != *FAILED* ]] || everywhere save_journal
done
everywhere save_journal
rm -r "${results:?}/home"

step "results, in $results"
python3 -B tests/conformance/report.py judge "$results"
