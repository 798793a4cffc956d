#!/usr/bin/env bash
# Makes a virtual environment with ansible-core, for the test of the role in deploy/ansible. Prints
# the path of ansible-playbook; does nothing when it is there.
set -euo pipefail

DIR=${QUORATE_ANSIBLE_DIR:-$HOME/.cache/quorate-ansible}
VERSION=2.17.14
if [ ! -e "$DIR/.$VERSION" ]; then
    rm -rf "$DIR"
    python3 -m venv "$DIR" >&2
    "$DIR/bin/pip" install -q --disable-pip-version-check "ansible-core==$VERSION" >&2
    touch "$DIR/.$VERSION"
fi
printf '%s\n' "$DIR/bin/ansible-playbook"
