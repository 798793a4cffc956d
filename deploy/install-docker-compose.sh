#!/usr/bin/env bash
# Installs the Docker Compose that the Compose loader is compared with; Debian's is too old for the
# current specification. Prints its path; does nothing when it is there.
set -euo pipefail

prefix=$("$(dirname "$0")/install-conda-package.sh" docker-compose 5.5.1)
printf '%s\n' "$prefix/bin/docker-compose"
