#!/usr/bin/env bash
# Installs SeaweedFS from conda-forge, as the S3 server of the end-to-end test of backups, and
# prints its path. QUORATE_SEAWEEDFS names another binary.
set -euo pipefail

if [ -n "${QUORATE_SEAWEEDFS:-}" ]; then
    printf '%s\n' "$QUORATE_SEAWEEDFS"
    exit 0
fi
prefix=$("$(dirname "$0")/install-conda-package.sh" seaweedfs 4.18)
printf '%s\n' "$prefix/bin/weed"
