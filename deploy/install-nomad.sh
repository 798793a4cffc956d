#!/usr/bin/env bash
# Installs Nomad from conda-forge, for the control-plane benchmark, and prints its path.
# QUORATE_NOMAD names another one.
set -euo pipefail

if [ -n "${QUORATE_NOMAD:-}" ]; then
    printf '%s\n' "$QUORATE_NOMAD"
    exit 0
fi
prefix=$("$(dirname "$0")/install-conda-package.sh" nomad 1.11.3)
printf '%s\n' "$prefix/bin/nomad"
