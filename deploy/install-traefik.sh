#!/usr/bin/env bash
# Installs the Traefik version of deploy/addons/traefik.yaml from conda-forge, for the end-to-end
# tests, and prints its path. QUORATE_TRAEFIK names another binary, which must need no shared
# library.
set -euo pipefail

if [ -n "${QUORATE_TRAEFIK:-}" ]; then
    printf '%s\n' "$QUORATE_TRAEFIK"
    exit 0
fi
deploy=$(dirname "$0")
version=$(sed -n 's/^ *image: traefik:v//p' "$deploy/addons/traefik.yaml")
prefix=$("$deploy/install-conda-package.sh" traefik "$version")
printf '%s\n' "$prefix/bin/traefik"
