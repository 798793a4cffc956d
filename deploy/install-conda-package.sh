#!/usr/bin/env bash
# Installs a package of conda-forge, with its dependencies, into a directory of its own, and prints
# that directory. Does nothing when it is there. Uses micromamba, or else py-rattler from PyPI.
#
#   deploy/install-conda-package.sh NAME VERSION
set -euo pipefail

name=$1 version=$2
cache=${QUORATE_CONDA_DIR:-$HOME/.cache/quorate-conda}
prefix=$cache/$name-$version

with_rattler() {
    local client=$cache/py-rattler
    [ -d "$client/rattler" ] ||
        python3 -m pip install -q --disable-pip-version-check --only-binary :all: --target "$client" py-rattler
    PYTHONPATH=$client python3 - "$name==$version" "$prefix" <<'PYTHON'
import asyncio, os, sys
from rattler import VirtualPackage, install, solve

async def main(spec: str, prefix: str) -> None:
    records = await solve(["conda-forge"], [spec], virtual_packages=VirtualPackage.detect())
    await install(records, prefix, show_progress=False)

asyncio.run(main(*sys.argv[1:]))
# Its threads can crash an interpreter that shuts down.
os._exit(0)
PYTHON
}

mkdir -p "$cache"
exec 9>"$cache/lock"
flock 9
if [ ! -e "$prefix/.complete" ]; then
    echo "installing $name $version from conda-forge" >&2
    rm -rf "$prefix"
    if command -v micromamba >/dev/null; then
        micromamba create -y -q -p "$prefix" --override-channels -c conda-forge "$name==$version" >&2
    else
        with_rattler >&2
    fi
    touch "$prefix/.complete"
fi
printf '%s\n' "$prefix"
