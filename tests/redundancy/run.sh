#!/usr/bin/env bash
# Runs one of the suites standbys, zones, small-third and year. See README.md.
set -euo pipefail
name=${1:?name the test}
here=$(realpath "$(dirname "$0")")
install=$here/../../tools/install

# The machines get these files in /srv/shared.
SHARED=$(mktemp -d)
trap 'rm -rf "$SHARED"' EXIT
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
python3 -u "$here/${name//-/_}.py"
