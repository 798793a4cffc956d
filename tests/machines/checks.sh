# shellcheck shell=bash
# Assertions and waits, for shell tests.

# Seconds after which a wait fails.
timeout=${QUORATE_TEST_TIMEOUT:-180}
poll_interval=1

step() { printf '\n== %s\n' "$*"; }
fail() { printf 'FAIL  %s\n' "$1" && exit 1; }

check() { # check DESCRIPTION COMMAND...: shows the command's output only if it fails
    local output
    output=$("${@:2}" 2>&1) || fail "$1"$'\n'"$output"
    echo "ok    $1"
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

fails() { # fails PATTERN COMMAND...: the command fails, and a line of its output or its errors matches
    local output
    ! output=$("${@:2}" 2>&1) || { echo "it succeeded: $output" && return 1; }
    prints "$1" echo "$output"
}

on_one_line() { "$@" 2>&1 | tr '\n' ' '; }
