#!/usr/bin/env bash
# Installs a package of conda-forge, with its dependencies, into a directory of its own, and prints
# that directory. Does nothing when it is there. Uses micromamba, or else py-rattler from PyPI.
#
#   deploy/install-conda-package.sh NAME VERSION
set -euo pipefail

name=$1 version=$2
cache=$HOME/.cache/quorate-conda
prefix=$cache/$name-$version

with_rattler() {
    local client=$cache/py-rattler
    [ -d "$client/rattler" ] ||
        python3 -m pip install -q --disable-pip-version-check --only-binary :all: --target "$client" py-rattler
    PYTHONPATH=$client python3 "$(dirname "$0")/conda_install.py" "$name==$version" "$prefix"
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
