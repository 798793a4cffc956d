#!/usr/bin/env bash
# Runs Kubernetes' conformance suite against three machines (tests/machines) that have no route out.
# Needs root. README.md lists what is adjusted.
#
#   QUORATE_BIN=FILE tests/conformance/run.sh [REGEX]
#
# REGEX, an extended regular expression, selects tests by name.
#
#   QUORATE_TEST_WORKERS=N    how many tests run at once; the default is 8
#   QUORATE_TEST_HOLD=1       after a failure, keeps the machines until this script is interrupted
#   QUORATE_TEST_LAB=ID       uses the machines that another run keeps, and restarts them with this binary
set -euo pipefail
binary=$(realpath "${QUORATE_BIN:?set QUORATE_BIN to the binary to test}")
cd "$(dirname "$0")/../.."
# shellcheck source=tests/machines/lab.sh
. tests/machines/lab.sh

suite=$(tests/conformance/build.sh)
kubectl=$(tools/install/get.sh kubectl-current)
selected=$(grep -E -- "${1:-}" "$suite/tests") || { echo "no test in $suite/tests matches '$1'" >&2 && exit 2; }
mkdir -p "$suite/results"
results=$(mktemp -d "$suite/results/$(date -u +%Y%m%d-%H%M%S).XXX")
echo "$selected" >"$results/selected"
echo "Results and logs: $results"

in_lab() { nsenter --target "$lab_id" --pid --mount --net "$@"; }
load_images() { on "$1" docker load <"$suite/images.tar"; } # load_images MACHINE

new_cluster() {
    local n
    start_lab
    # For Ginkgo's workers and `kubectl proxy`.
    in_lab ip link set lo up
    lab share "$binary" quorate
    lab libraries "$binary"
    for n in "${nodes[@]}"; do
        check "m$n boots" lab boot "m$n"
        check "m$n loads the images" load_images "$n"
        on "$n" ln -s /srv/shared/quorate /usr/local/bin/
    done
    create_cluster
}

restart_cluster() {
    local n
    lab_id=$QUORATE_TEST_LAB
    lab share "$binary" quorate
    for n in "${nodes[@]}"; do
        check "m$n loads the images" load_images "$n"
        check "m$n restarts" on "$n" systemctl restart quorate-master quorate-agent
    done
    check "the cluster is healthy" eventually healthy
}

# Runs the tests whose names are on stdin, inside the lab. The JUnit files say which have failed.
run_tests() { # run_tests NAME WORKERS
    local focus start=$SECONDS
    focus=$(sed 's/[][\\.*+?(){}|^$]/\\&/g; s/$/$/' | paste -sd '|')
    [ -n "$focus" ] || return 0
    step "$1 tests; the log is $results/$1.log"
    in_lab env -i --chdir "$results" PATH="$PATH" HOME="$results/home" KUBE_TEST_REPO_LIST="$suite/registries.yaml" \
        "$suite/bin/ginkgo" -nodes "$2" -noColor -timeout 80m -focus "$focus" "$suite/bin/e2e.test" -- \
        --provider skeleton --kubeconfig "$results/home/kubeconfig" --kubectl-path "$kubectl" \
        --repo-root "$suite/gopath/src/k8s.io/kubernetes" --report-dir "$results" --report-prefix "$1" \
        --disable-log-dump &>"$results/$1.log" </dev/null || true
    echo "took $((SECONDS - start)) s"
    compgen -G "$results/junit_$1*" >/dev/null || tail -n 20 "$results/$1.log"
}

step "cluster"
if [ -n "${QUORATE_TEST_LAB:-}" ]; then restart_cluster; else new_cluster; fi
mkdir "$results/home"
quorate kubeconfig --server https://192.0.2.1:7001 >"$results/home/kubeconfig"

run_tests parallel "${QUORATE_TEST_WORKERS:-8}" < <(grep -vF '[Serial]' <<<"$selected")
run_tests serial 1 < <(grep -F '[Serial]' <<<"$selected")
for n in "${nodes[@]}"; do on "$n" journalctl --no-pager --output short-precise >"$results/m$n.journal" || true; done
rm -r "${results:?}/home"

# From here on, the report and the journals take the place of lab.sh's diagnosis.
diagnose() {
    [ -n "${QUORATE_TEST_HOLD:-}" ] || return 0
    echo "The machines are still running. To test on them again, set QUORATE_TEST_LAB=$lab_id"
    sleep infinity
}
step "results, in $results"
python3 tests/conformance/report.py judge "$results" | tee "$results/summary"
