#!/usr/bin/env bash
# Tests the lab itself: a power cut is silent and loses unsynced writes, and a killed lab leaves no disk. Needs root.
set -euo pipefail
# shellcheck source=tests/machines/lab.sh
. "$(dirname "$0")/lab.sh"
nodes=(1)
poll_interval=0.1

outside() { nsenter --target "$lab_id" --net "$@"; }

# Connects to m1, and succeeds if the connection is still established after the lab's command.
stays_connected() { # stays_connected COMMAND
    on 1 systemd-run --quiet busybox nc -l -p 80 -e sleep infinity || return
    eventually prints ':80 ' on 1 ss -Hltn || return
    # shellcheck disable=SC2016 # The inner shell expands it.
    outside bash -ec 'exec 3<>/dev/tcp/192.0.2.1/80; "$@" 3>&-; ss -Htn state established | grep 192.0.2.1:80' \
        - "$machines_dir/machines.sh" "$lab_id" "$1" m1
}

closes() { ! stays_connected "$1"; }
backing_file() { losetup --noheadings --output BACK-MAJ:MIN,BACK-INO "$1"; }
is_released() { [ "$(backing_file "$1")" != "$2" ]; }

start_lab
lab size m1 1G
lab boot m1
check "the disk has the chosen size" prints '^ *1G' on 1 df --block-size G --output=size /
on 1 sh -c 'echo kept >at-shutdown'
check "a shutdown closes connections" closes shutdown
lab power-cut m1
lab boot m1
check "and keeps all writes" prints kept on 1 cat at-shutdown

on 1 sh -c 'echo kept | tee synced >/etc/synced; sync synced . /etc/synced /etc; echo lost | tee -a synced /etc/synced >new'
check "a power cut closes no connection" stays_connected power-cut
lab boot m1
check "it keeps synced writes, and loses the others" prints '^kept kept$' on 1 sh -c 'cat synced /etc/synced new | xargs'

check "erasing closes no connection" stays_connected erase
lab boot m1
check "and leaves an empty disk" on 1 test ! -e synced

device=$(on 1 findmnt --noheadings --nofsroot --output SOURCE /)
file=$(backing_file "$device")
trap - EXIT
kill -KILL "$lab_id"
wait "$lab_server" || true
check "a killed lab releases its loop device" eventually is_released "$device" "$file"
