# shellcheck shell=bash
# Compares what the services answer with what the commands and the history say.

# shellcheck source=tests/releases/team.sh
. tests/releases/team.sh

declare -A ports=([web]=8080 [worker]=8081 [db]=8082)
failures=()
# The scenario in progress, and the version that web served when it began.
scenario=setup previous=
checked_requests=0

# Like check, but the test goes on.
expect() { (check "$@") || failures+=("$scenario: $1"); }

same() { diff <(echo "$1") <("${@:2}") && [ -n "$1" ]; } # same TEXT COMMAND...
said() { prints "$2" cat "$out/$1.out"; }                # said USER PATTERN

exits_with_1() { # exits_with_1 PATTERN COMMAND...: and prints a line that matches
    local code=0 output
    output=$("${@:2}") || code=$?
    echo "expected status 1 and $1, got: $output"
    [ $code = 1 ] && grep -qE -- "$1" <<<"$output"
}

page() { at alice curl --fail --silent --show-error --max-time 5 "http://192.0.2.${via:-1}:${ports[$1]}/${2:-}"; } # page SERVICE [PATH]
served_version() { page web | cut -d ' ' -f 1; }
releases() { at bob quorate compose -p shop history --format json | jq -crs "$1"; } # releases FILTER
current() { releases 'map(select(.Current).Number)[]'; }
pods() { shop get pods -l compose.quorate.dev/service -o json | jq -cr ".items | map(.service = .metadata.labels[\"compose.quorate.dev/service\"]) | $1"; }
live_pods() { pods "map(select(.metadata.deletionTimestamp == null)) | $1"; }

# Changes when a container is replaced or restarted, or a one-off service runs again.
container_ids() { # container_ids SERVICE_PATTERN
    live_pods ".[] | select(.service | test(\"$1\")) | [.metadata.name, .status.containerStatuses[0].containerID]"
}

serves() { # serves VERSION
    local via
    for via in "${nodes[@]}"; do same "$1 $1 $1" page web || return; done
    same "$1" page worker && same '[true,true]' live_pods 'map(select(.service == "web").status.containerStatuses[0].ready)'
}

history_has_images() {
    same "$(live_pods 'map(select(.service != "migrate") | [.service, .spec.containers[0].image]) | unique')" \
        releases '.[] | select(.Current).Images | del(.migrate) | to_entries | map([.key, .value]) | sort'
}

history_has_commit() { # history_has_commit VERSION
    same "$1" on 1 git -C /srv/shared/shop.git show "$(releases '.[] | select(.Current).Commit'):web/version"
}

expect_running() { # expect_running VERSION
    expect "web and worker serve $1" eventually serves "$1"
    expect "the current release has the pods' images" history_has_images
    # The last release did not record commits.
    [[ $1 = old-* ]] || expect "and the commit of $1" history_has_commit "$1"
}

newest_is() { same "$1 $2" releases 'last | "\(.Outcome) \(.User)"'; } # newest_is OUTCOME USER
expect_newest() { expect "the newest release is $2's: $1" newest_is "$@"; }

has_data() { same paid page db data/order && same paid page db uploads/order; }

has_new_requests() { [ "$(client_log | wc -l)" -gt $checked_requests ]; }

# Versions named bad-* never become healthy.
none_failed() { awk '$3 != "ok" || $4 ~ /^bad-/ { if (++failed <= 10) print } END { exit failed > 0 }' <<<"$1"; }

expect_requests() {
    local requests count
    expect "the client is running" eventually has_new_requests
    requests=$(client_log | tail -n +$((checked_requests + 1)))
    count=$(grep -c . <<<"$requests")
    expect "none of its $count requests failed" none_failed "$requests"
    checked_requests=$((checked_requests + count))
}

# A scenario starts from whatever runs, so it does not depend on the success of an earlier one.
play() { # play FUNCTION...
    local earlier
    for scenario in "$@"; do
        step "${scenario//_/ }, at $SECONDS s" | tee -a "$out/commands.log"
        earlier=${#failures[@]} previous=$(served_version)
        "$scenario"
        expect "the volume and the directory have their data" eventually has_data
        expect_requests
        [ ${#failures[@]} = "$earlier" ] || shop get releases,operations,deployments,jobs,pods,events -o yaml &>"$out/$scenario.yaml"
    done
}

change() { expect "$1 commits $2" commit "$@"; } # change USER VERSION [VARIABLE=VALUE...]
expect_unchanged() { expect_running "$previous"; }

expect_idle_up() { # expect_idle_up USER
    local before
    before=$(container_ids .)
    pull "$1"
    expect "$1 deploys unchanged source" up "$1"
    expect "which restarts nothing" same "$before" container_ids .
}
