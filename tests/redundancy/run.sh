#!/usr/bin/env bash
# Runs one test on the binary QUORATE_BIN: run.sh standbys|zones|small-third|year. Needs root. See README.md.
set -euo pipefail
name=${1:?name the test}
here=$(realpath "$(dirname "$0")")
install=$here/../../tools/install

# The machines get these files in /srv/shared.
SHARED=$(mktemp -d)
trap 'rm -rf "$SHARED"' EXIT
strip -o "$SHARED/quorate" "${QUORATE_BIN:?set it to the binary to test}"
if [ "$name" = zones ]; then
    debian=$("$install/debian.sh" patroni)
    # It has the example's packages already, and the lab has no mirror.
    tar -cf "$SHARED/debian.tar" --numeric-owner --exclude './etc/apt/sources.list*' -C "$debian" .
    tar -cf "$SHARED/example.tar" -C "$here/../../deploy/examples/patroni" . -C "$here" rows_server.py web.yaml
elif [ "$name" = year ]; then
    cc -O2 -Wall -shared -fPIC -DOFFSETS='"/srv/shared/offsets"' -o "$SHARED/clock.so" "$here/clock.c" -ldl
    truncate --size 16 "$SHARED/offsets"
else
    kubectl=$("$install/get.sh" kubectl-current)
    ln -s "$kubectl" "$SHARED/kubectl"
fi

export SHARED QUORATE_TEST_TIMEOUT=${QUORATE_TEST_TIMEOUT:-300}
# tests/week has the handles to a lab and its cluster.
PATH=$PATH:/usr/sbin PYTHONPATH=$here/../week python3 -Bu "$here/${name//-/_}.py"
