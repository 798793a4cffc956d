#!/bin/sh
# Appends numbered lines to a file, so that the volume itself records who wrote to it, and in which order.
# It is the worst case for fencing: unlike PostgreSQL, it ignores errors and keeps trying, both through an
# open descriptor and by name.
#
#   witness.sh FILE
trap exit TERM
writer=$(cut -c 1-8 /proc/sys/kernel/random/uuid)
number=1
exec 3>>"$1"
append() { printf '%s %08d\n' "$writer" $number 2>/dev/null && number=$((number + 1)); }
while :; do
    append >&3
    append >>"$1"
    sleep 0.1
done 2>/dev/null
