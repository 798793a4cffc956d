#!/usr/bin/env bash
# Two users deploy, break and roll back a Compose project under a constant client. See README.md.
#
#   make suite NAME=releases [ARGS="PART..."] [OLD=FILE]
set -euo pipefail
all_parts=(adoption team failures steps data kills)
parts=${*:-${all_parts[*]}}
is_selected() { [[ " $parts " = *" $1 "* ]]; }
refuse() { echo "run.sh: $1" >&2 && exit 2; }

for part in $parts; do
    [[ " ${all_parts[*]} " = *" $part "* ]] || refuse "unknown part $part; the parts are: ${all_parts[*]}"
done
first_package=quorate first_version=monday
if is_selected adoption; then first_package=old first_version=old-monday; fi
if is_selected steps && ! grep -qF QUORATE_STEP_FAULTS "$QUORATE_BIN"; then
    refuse "the part steps needs a build with fault injection; name the other parts"
fi

cd "$(dirname "$0")/../.."
# shellcheck source=tests/releases/observe.sh
. tests/releases/observe.sh
# shellcheck source=tests/releases/adoption.sh
. tests/releases/adoption.sh
# shellcheck source=tests/releases/deploys.sh
. tests/releases/deploys.sh
# shellcheck source=tests/releases/failures.sh
. tests/releases/failures.sh

final_state() {
    expect "the replaced pods are gone" eventually same 0 pods 'map(select(.metadata.deletionTimestamp)) | length'
    expect "the releases have distinct, rising numbers" same true releases 'map(.Number) | . == unique and first > 0'
    expect "all have ended" same '[]' releases 'map(.Outcome) - ["Succeeded", "Failed", "Cancelled"]'
    expect "ls shows the project" prints '^shop ' compose alice ls
    expect_unchanged
}

: >"$out/commands.log"
exec </dev/null &> >(tee "$out/checks.log")
step "a cluster and a project of the package $first_package"
start_lab
if is_selected adoption; then lab package "$QUORATE_OLD_PACKAGE" old; fi
prepare_team $first_package
check "alice commits" commit alice $first_version
check "and deploys" up alice
check "every machine serves it" eventually serves $first_version
check "db gets data" in_db 'echo paid | tee /www/data/order /www/uploads/order'
check "the client starts" start_client

# From here on, only `check` ends the test.
set +e
for part in "${all_parts[@]}"; do
    if is_selected "$part"; then "part_$part"; fi
done
play final_state
save_history

step "${#failures[@]} checks failed, with $checked_requests requests in $SECONDS s"
if [ ${#failures[@]} -gt 0 ]; then
    printf 'FAIL  %s\n' "${failures[@]}"
    exit 1
fi
lab logs "$out"
