# shellcheck shell=bash
# Assertions and waits, for shell tests.

# Seconds after which a wait fails.
timeout=${QUORATE_TEST_TIMEOUT:-180}
poll_interval=1

step() { printf '\n== %s\n' "$*"; }

check() { # check DESCRIPTION COMMAND...: shows the command's output only if it fails
    local output
    if output=$("${@:2}" 2>&1); then
        echo "ok    $1"
    else
        printf 'FAIL  %s\n%s\n' "$1" "$output"
        exit 1
    fi
}

eventually() { # eventually COMMAND...: after a timeout, prints the last attempt's output
    local deadline=$((SECONDS + timeout)) output
    until output=$("$@" 2>&1); do
        if [ $SECONDS -ge $deadline ]; then
            printf 'timed out after %s s: %s\n%s\n' "$timeout" "$*" "$output"
            return 1
        fi
        sleep "$poll_interval"
    done
}

prints() { # prints PATTERN COMMAND...: the command succeeds, and a line of its output matches
    local output
    output=$("${@:2}") && grep -qE -- "$1" <<<"$output" && return
    printf 'expected %s, got: %s\n' "$1" "$output"
    return 1
}
