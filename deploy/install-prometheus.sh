#!/usr/bin/env bash
# Installs Prometheus from conda-forge, for the end-to-end test in which it scrapes the nodes, and
# prints its path. QUORATE_PROMETHEUS names another binary.
set -euo pipefail

if [ -n "${QUORATE_PROMETHEUS:-}" ]; then
    printf '%s\n' "$QUORATE_PROMETHEUS"
    exit 0
fi
prefix=$("$(dirname "$0")/install-conda-package.sh" prometheus 2.34.0)
printf '%s\n' "$prefix/bin/prometheus"
