#!/usr/bin/env bash
# Installs the clients, and runs matrix.py. See README.md.
set -euo pipefail
here=$(realpath "$(dirname "$0")")
root=$here/../..
get=$root/tools/install/get.sh

WORK=$(mktemp -d)
trap 'rm -rf "$WORK"' EXIT
KUBECTL=$("$get" kubectl-current)
SCHEDULER=$("$get" --prefix kube-apiserver)/bin/kube-scheduler
REST_PYTHON=$("$get" python-client)
GRPC_PYTHON=$("$get" python-grpc)
export WORK KUBECTL SCHEDULER REST_PYTHON GRPC_PYTHON

awk '/^```/ { inside = /python/; next } inside' "$root/docs/reference/grpc.md" >"$WORK/example.py"
"$GRPC_PYTHON" -m grpc_tools.protoc -I "$root/proto" --{,grpc_}python_out="$WORK" quorate/v1/objects.proto

# The clients run in the lab, which has the package's binary in that directory.
PATH=/run/lab/shared:$PATH PYTHONPATH=$PYTHONPATH:$WORK python3 "$here/matrix.py" "$@"
