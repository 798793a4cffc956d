#!/usr/bin/env bash
# Installs the clients that docs/reference/grpc.md uses, for the end-to-end tests: grpcurl from
# conda-forge, and Python's gRPC packages. Prints the directory that has `grpcurl` and `python`.
set -euo pipefail

GRPCURL=1.9.3
GRPCIO=1.86.0
DIR=$HOME/.cache/quorate-grpc-$GRPCURL-$GRPCIO
if [ ! -x "$DIR/bin/grpcurl" ]; then
    python3 -m venv --clear "$DIR" >&2
    "$DIR/bin/pip" install -q --disable-pip-version-check --only-binary :all: \
        "grpcio==$GRPCIO" "grpcio-tools==$GRPCIO" "grpcio-status==$GRPCIO" >&2
    prefix=$("$(dirname "$0")/install-conda-package.sh" grpcurl "$GRPCURL")
    # Last, so that it marks a complete installation.
    ln -s "$prefix/bin/grpcurl" "$DIR/bin/grpcurl"
fi
printf '%s\n' "$DIR/bin"
