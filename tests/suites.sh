#!/usr/bin/env bash
# The suites that CI does not run. CONTRIBUTING.md says when to run which. Most need root.
#
#   suites.sh run NAME [ARGUMENT...]     one suite
#   suites.sh package [NAME...]          one scenario of each scripted suite
#   suites.sh release-check [NAME...]    everything. Both print a line for each part, and skip those that have passed
#
#   PACKAGE=FILE   the Debian package to test, or a binary to pack; by default a development build
#   SYSTEM=NAME    the test machines' system; see machines/software.sh
#   OLD=FILE       the same for the last release; by default it is built from git
set -euo pipefail
self=$(realpath "$0")
die() { echo "suites.sh: $*" >&2 && exit 2; }
for name in PACKAGE OLD; do
    [ -n "${!name:-}" ] || continue
    [ -f "${!name}" ] || die "$name: '${!name}' is not a file; name a Debian package or a binary"
    export "$name=$(realpath "${!name}")"
done
[[ ${SYSTEM:-debian-13} =~ ^debian-(12|13|13-docker-26)$ ]] || die "SYSTEM must be debian-13, debian-13-docker-26 or debian-12"
cd "${self%/*}/.."
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$HOME/.cache/quorate-target} PATH=$PATH:/usr/sbin
export QUORATE_SYSTEM=${SYSTEM:-debian-13} PYTHONPATH=$PWD/tests/machines:$PWD/tests/week PYTHONDONTWRITEBYTECODE=1

# The commit of the last release, and of the newest one whose clusters need a migration.
RELEASED=b6d30a3
MIGRATED=1b057ef

OWN_BUILD="advisories cargo-install dist fuzz nft packaging simulate-damage simulate-zones"
OWN_MACHINES="$OWN_BUILD apps arm64 cgroup2 chaos chaos-encrypted guards instructions operations slow tutorial unnoticed"

# A part is a suite with its arguments, after any variables. `PACKAGE=` marks those that need fault injection.
PACKAGE_PARTS=(
    systemd "SYSTEM=debian-12 systemd" sandbox "hosts ufw" "tutorial quickstart" recovery upgrade-apply reboot "releases team"
    "failover --faults power-cut --roles leader" "ROUNDS=1 recipes postgres" "week --seeds 1 --steps 8" standbys
    "drills safety" "storage 3 1" "conformance (Deployment|DNS|Secrets) should.*Conformance" "chaos kills"
)
RELEASE_PARTS=(
    lab systemd "SYSTEM=debian-12 systemd" sandbox "SYSTEM=debian-12 sandbox" hosts "SYSTEM=debian-13-docker-26 hosts" "SYSTEM=debian-12 hosts" cgroup2 tutorial
    recovery upgrade migration upgrade-apply reboot "releases adoption team failures data kills" "PACKAGE= releases steps" failover unnoticed recipes
    week standbys zones small-third year drills storage conformance chaos "PACKAGE= chaos clocks random" chaos-encrypted outages
    apps network-faults nft guards "PACKAGE= operations" "PACKAGE= slow" simulate-damage simulate-zones fuzz packaging dist arm64
    instructions cargo-install advisories
)

build() { deploy/cargo.sh build --workspace "$@"; }

# Sets QUORATE_PACKAGE, and QUORATE_BIN to its binary.
use_package() {
    tools/install/deps.sh
    [ -n "${PACKAGE:-}" ] || build --bin quorate
    QUORATE_PACKAGE=$(tests/machines/package.sh "${PACKAGE:-$CARGO_TARGET_DIR/debug/quorate}" "$work/new")
    dpkg-deb --extract "$QUORATE_PACKAGE" "$work/root"
    export QUORATE_PACKAGE QUORATE_BIN=$work/root/usr/bin/quorate
}

use_old_package() {
    OLD=${OLD:-$(tools/install/old-release.sh $RELEASED)}
    QUORATE_OLD_PACKAGE=$(tests/machines/package.sh "$OLD" "$work/old")
    dpkg-deb --extract "$QUORATE_OLD_PACKAGE" "$work/old-root"
    export QUORATE_OLD_PACKAGE QUORATE_OLD_BIN=$work/old-root/usr/bin/quorate
}

use_wireguard() { PATH+=:$(tools/install/debian.sh wireguard)/usr/bin; }
on_package() { use_package; "$@"; }
e2e() { make --no-print-directory clients; deploy/cargo.sh nextest run --workspace --test e2e "$@"; }
ignored() { use_package; e2e --run-ignored only --no-capture "$@"; } # ignored NAME...: the end-to-end tests that CI leaves out

suite_lab() { on_package tests/machines/power-cut.sh; }
suite_systemd() { on_package tests/dist/systemd.sh; }
suite_sandbox() { on_package tests/dist/sandbox.sh; }
suite_hosts() { on_package tests/hosts/run.sh "$@"; }
suite_cgroup2() { on_package tests/hosts/cgroup2.sh; }
suite_recovery() { on_package tests/recovery/run.sh; }
suite_upgrade-apply() { on_package tests/upgrade/apply.sh; }
suite_reboot() { on_package tests/upgrade/reboot.sh; }
suite_failover() { on_package tests/failover/run.sh "$@"; }
suite_recipes() { on_package tests/recipes/run.sh "$@"; }
suite_week() { on_package python3 tests/week/run.py "$@"; }
suite_standbys() { on_package tests/redundancy/run.sh standbys; }
suite_zones() { on_package tests/redundancy/run.sh zones; }
suite_small-third() { on_package tests/redundancy/run.sh small-third; }
suite_year() { on_package tests/redundancy/run.sh year; }
suite_drills() { on_package tests/drills/run.sh "$@"; }
suite_storage() { on_package tests/storage/run.sh "$@"; }
suite_conformance() { on_package tests/conformance/run.sh "$@"; }
suite_apps() { use_package; e2e --run-ignored only apps::compose_ api::dashboard_ network::ingress; }
suite_unnoticed() { ignored masters::unnoticed:: chaos::ordinary_clients; }
suite_guards() { ignored api::guards:: api::flood::; }
suite_network-faults() { ignored network::network_faults::; }
suite_operations() { use_wireguard; use_package; e2e --run-ignored only --success-output final masters::operations::; }
suite_outages() { ignored install::reboot::; chaos outages --scenario outages --seed 1; }
suite_chaos-encrypted() { use_wireguard; on_package chaos encrypted --scenario network --nodes 2 --seed 5 --encrypt-traffic; }
suite_fuzz() { fuzz/run "$@"; }
suite_cargo-install() { tools/install/deps.sh; tests/dist/cargo-install.sh; }
suite_advisories() { "$(tools/install/get.sh cargo-deny)" "$@" check advisories; } # [--offline]
suite_packaging() { tools/install/deps.sh --dist; "$(tools/install/get.sh actionlint)"; tests/dist/packaging.sh; }

# The unit tests that give generated rules to nft, with the oldest and the newest that are supported.
suite_nft() {
    local system
    for system in system-12 system; do
        printf '#!/bin/sh\nexec chroot "%s" /usr/sbin/nft "$@"\n' "$(tools/install/debian.sh $system)" >"$work/nft"
        chmod +x "$work/nft"
        "$work/nft" --version && "$work/nft" --check add table ip dry_run
        PATH=$work:$PATH deploy/cargo.sh nextest run --workspace --lib nft_accepts
    done
}

# The masters' instructions per put, read and pod, against tests/instructions/counts.json.
suite_instructions() { # suite_instructions [--record]
    local bench=$CARGO_TARGET_DIR/debug/quorate-bench out=$QUORATE_TEST_OUT
    local counting=(--only quorate --rounds 3 --callgrind "$out")
    tools/install/deps.sh --valgrind
    build_package
    use_package
    build --bin quorate-bench
    "$bench" store "${counting[@]}" --out "$out"
    "$bench" control-plane "${counting[@]}" --nodes 10 --pods 200 --clients 1 --json "$out/pods.json"
    python3 tests/instructions/compare.py "$@" "$out/bench.json" "$out/pods.json"
}

suite_tutorial() {
    tools/install/deps.sh --dist
    [ -n "${QUORATE_CLIENT_BIN:-}" ] || build --bin quorate-client
    QUORATE_CLIENT_BIN=${QUORATE_CLIENT_BIN:-$CARGO_TARGET_DIR/debug/quorate-client} on_package tests/tutorial/run.sh "$@"
}

suite_releases() {
    [[ ${*:-adoption} != *adoption* ]] || use_old_package
    on_package tests/releases/run.sh "$@"
}

suite_upgrade() {
    use_old_package
    use_package
    e2e --run-ignored all --no-capture install::upgrade:: the_manual_works
    tests/upgrade/run.sh
}

suite_migration() {
    local binary
    use_old_package
    binary=$(tools/install/old-release.sh $MIGRATED)
    QUORATE_MIGRATED_PACKAGE=$(tests/machines/package.sh "$binary" "$work/migrated")
    export QUORATE_MIGRATED_PACKAGE
    on_package tests/upgrade/migration.sh
}

suite_slow() {
    ignored install::operations:: chaos::power_cuts chaos::service_flows chaos::daemons_that_die \
        chaos::a_deaf_leader chaos::empty_and_older_disks chaos::fault_injection:: network::stale_routes api::oidc::glewlwyd::
    deploy/cargo.sh nextest run --workspace --test simulator --run-ignored only --no-capture
}

chaos() { "$QUORATE_BIN" chaos run --out "$QUORATE_TEST_OUT/$1" "${@:2}"; }

# Fixed seeds, so that a build is comparable with the one before, and a fresh one, which is printed.
suite_chaos() { # suite_chaos [SCENARIO...]
    local name
    local -A options=(
        [kills]="--seed 1" [pauses]="--seed 2" [planned]="--seed 3" [partitions]="--seed 4" [disk]="--seed 6" [damage]="--seed 6"
        [members]="--seed 7" [unnoticed]="--nodes 1 --seed 2" [stalls]="--nodes 1 --seed 2" [findings]="--nodes 2 --seed 7"
    )
    [ $# -gt 0 ] || set -- "${!options[@]}" nodes deaf docker rolling network clocks random failover
    use_package
    for name; do
        # shellcheck disable=SC2086 # The options are words.
        case $name in
            random) chaos random --random --steps 12 --seed 8 && chaos fresh --random --steps 12 ;;
            failover) "$QUORATE_BIN" chaos failover --kills 5 ;;
            *) chaos "$name" --scenario "$name" ${options[$name]:---nodes 2 --seed 5} ;;
        esac || return
    done
}

campaign() { "$CARGO_TARGET_DIR/debug/quorate-simulator" campaign "$@"; }
finds() { { campaign --from 1 --shrink-runs 0 "${@:2}" || true; } | grep "$1"; } # finds TEXT OPTION...

suite_simulate-damage() {
    build --bin quorate-simulator
    campaign --damage-only --seconds 7200 --damages "${DAMAGES:-2000}" "$@"
    finds 'FAILED: .*no lost acknowledged write' --damage-only --seconds 7200 --defect trust-log --count 8 --keep-going
}

suite_simulate-zones() {
    local search=(--zones --seconds 1800 --timeout 1200 --defect)
    build --bin quorate-simulator
    campaign --zones --faults "${ZONE_FAULTS:-20000}" --seconds 14400 --timeout 1200 "$@"
    finds 'a standby has kept a vote' "${search[@]}" keep-vote
    finds 'the tolerance of masters and zones fell' "${search[@]}" own-links
    finds 'is no longer a member' "${search[@]}" remove-unheard
}

suite_dist() {
    local dist=$CARGO_TARGET_DIR/test-dist
    tests/dist/with-key.sh "$dist/key" make --no-print-directory dist DIST="$dist/release" DIST_URL=http://127.0.0.1
    tests/dist/contents.sh "$dist/release" "$work/root"
    QUORATE_BIN=$work/root/usr/bin/quorate e2e -E 'not test(fault_injection::)'
}

suite_arm64() { # suite_arm64 [ARM64_FILE]
    use_package
    [ $# -gt 0 ] || { deploy/package/compile.sh "$work" linux-arm64 && set -- "$work/linux-arm64/quorate"; }
    tests/dist/arm64.sh "$QUORATE_BIN" "$1"
}

run() {
    declare -F "suite_${1:-}" >/dev/null || die "NAME must be one of: $(compgen -A function suite_ | cut -c 7- | xargs)"
    [[ $# = 1 || $(declare -f "suite_$1") =~ \$[@#] ]] || die "the suite $1 takes no ARGS"
    [[ -z ${SYSTEM:-} || " $OWN_MACHINES " != *" $1 "* ]] || echo "warning: SYSTEM has no effect on the suite $1" >&2
    [[ -z ${PACKAGE:-} || " $OWN_BUILD " != *" $1 "* ]] || echo "warning: PACKAGE has no effect on the suite $1" >&2
    # Not in the home directory: some tests run the binary as another user.
    work=$(mktemp -d -p /var/tmp quorate-suite.XXXXXX)
    trap 'trap "" INT TERM; rm -r "$work"' EXIT
    chmod 755 "$work"
    export QUORATE_TEST_OUT=${QUORATE_TEST_OUT:-/tmp/quorate-tests/$1}
    "suite_$1" "${@:2}"
    echo "$1 has passed in $SECONDS s"
}

# Builds the optimized package and client, unless PACKAGE is given.
build_package() {
    local platform out=$CARGO_TARGET_DIR/test-package
    [ -z "${PACKAGE:-}" ] || return 0
    platform=linux-$(dpkg --print-architecture)
    make --no-print-directory packages PLATFORMS="$platform" DIST="$out" PACK="--fast --formats deb"
    PACKAGE=$(realpath "$out"/quorate_*.deb)
    export PACKAGE QUORATE_CLIENT_BIN=$CARGO_TARGET_DIR/binaries/$platform/quorate-client
}

# The committed files, uncommitted changes, new files, and the inputs.
source_id() {
    git rev-parse 'HEAD^{tree}'
    git diff HEAD --binary
    git ls-files --others --exclude-standard | git hash-object --stdin-paths
    echo "$QUORATE_SYSTEM ${OLD:-}"
    [ -z "${PACKAGE:-}" ] || cat "$PACKAGE"
}

run_parts() { # run_parts package|release-check [NAME...]
    local all=("${RELEASE_PARTS[@]}")
    [ "$1" != package ] || all=("${PACKAGE_PARTS[@]}")
    local name part parts=() results log start variables words failed=0
    for name in "${@:2}"; do [[ " ${all[*]} " = *" $name "* ]] || die "PARTS: $name is not among: $(printf '%s, ' "${all[@]}")"; done
    for part in "${all[@]}"; do
        [[ $part =~ ^([A-Z]+=[^ ]*\ )*([^ ]+) ]]
        [[ $# -gt 1 && " ${*:2} " != *" ${BASH_REMATCH[2]} "* ]] || parts+=("$part")
    done
    results=$CARGO_TARGET_DIR/suites/$(source_id | sha256sum | cut -c 1-12)
    build_package
    mkdir -p "$results"
    echo "Results and logs: $results; delete it to start over"
    for part in "${parts[@]}"; do
        log=$results/${part//[^[:alnum:]]/-} start=$SECONDS variables=()
        read -ra words <<<"$part"
        while [[ ${words[0]} = *=* ]]; do variables+=("${words[0]}") words=("${words[@]:1}"); done
        if [ -e "$log.passed" ]; then
            echo "ok    $part: passed earlier"
        elif env QUORATE_TEST_OUT="$log" "${variables[@]}" timeout --foreground 6h "$self" run "${words[@]}" &>"$log.log" </dev/null; then
            touch "$log.passed"
            echo "ok    $part: $((SECONDS - start)) s"
        else
            echo "FAIL  $part: $((SECONDS - start)) s; see $log.log"
            failed=1
        fi
    done
    return $failed
}

case ${1:-} in
    run) run "${@:2}" ;;
    package | release-check) run_parts "$@" ;;
    *) die "usage: see the top of $0" ;;
esac
