#!/usr/bin/env bash
# Installs Kubernetes' own API server from conda-forge, for the end-to-end test in which it keeps its
# state in our masters instead of etcd, and prints its path. QUORATE_KUBE_APISERVER names another one.
set -euo pipefail

if [ -n "${QUORATE_KUBE_APISERVER:-}" ]; then
    printf '%s\n' "$QUORATE_KUBE_APISERVER"
    exit 0
fi
prefix=$("$(dirname "$0")/install-conda-package.sh" kubernetes-server 1.34.3)
printf '%s\n' "$prefix/bin/kube-apiserver"
