#!/usr/bin/env bash
# Wraps ssh on the test workstation. Kills its process group, which is that of `quorate setup`, before a step when it
# first sees it, and during the step when it sees it again. ~/steps records both. STEPS is a pattern that selects steps.
set -u
echo "$*" >>~/ssh-arguments
[[ $* != *ControlMaster=yes* ]] || exec /usr/bin/ssh "$@"
input=$(mktemp -p ~/inputs)
cat >"$input"
step=$(grep -am 1 '^{ echo quorate-setup-output' "$input" | grep -oP "'\K[a-z_]+(?=')" | head -n 3 | paste -sd -)
[[ $step != change-* ]] || step+=-${*: -2:1}
[[ $step =~ ${STEPS:?} ]] || exec /usr/bin/ssh "$@" <"$input"
if mkdir ~/steps/"before-$step" 2>/dev/null; then
    kill -KILL 0
elif mkdir ~/steps/"during-$step" 2>/dev/null; then
    # All of the script, but only the start of a package.
    head -c 1000000 "$input" | /usr/bin/ssh "$@" 2>&1 | {
        grep -qm 1 quorate-setup-output
        kill -KILL 0
    }
fi
exec /usr/bin/ssh "$@" <"$input"
