#!/usr/bin/env bash
# Installs programs of the list `versions`, each into a directory of its own in ~/.cache, unless they are there.
#
#   get.sh NAME...                    prints the path of each; QUORATE_NAME, such as QUORATE_HELM, overrides it
#   get.sh --prefix NAME              prints its directory
#   get.sh --conda PACKAGE==VERSION   the same, for a package whose version another file determines
set -euo pipefail
shopt -s inherit_errexit
here=$(dirname "$0")

die() { echo "get.sh: $*" >&2; exit 1; }

from_conda() { # from_conda PREFIX PACKAGE...
    local client=${1%/*}/py-rattler
    if command -v micromamba >/dev/null; then
        micromamba create -y -q -p "$1" --override-channels -c conda-forge "${@:2}"
    else
        [ -d "$client/rattler" ] ||
            python3 -m pip install -q --disable-pip-version-check --only-binary :all: --target "$client" py-rattler
        PYTHONPATH=$client python3 "$here/conda_install.py" "$@"
    fi
}

from_pypi() { # from_pypi PREFIX PACKAGE...
    python3 -m venv "$1"
    "$1/bin/pip" install -q --disable-pip-version-check --only-binary :all: "${@:2}"
}

install_packages() ( # install_packages SOURCE PACKAGE...: prints their directory
    cache=$HOME/.cache/quorate-$1
    label=$(sed 's/==/-/g; s/ /_/g' <<<"${*:2}")
    # conda writes the prefix into binaries, which have room for 255 bytes.
    [ ${#label} -le 100 ] || label=${label%%_*}-$(sha256sum <<<"$label" | cut -c -12)
    prefix=$cache/$label
    mkdir -p "$cache"
    exec 9>"$cache/lock"
    [ -e "$prefix/.complete" ] || flock 9
    if [ ! -e "$prefix/.complete" ]; then
        echo "installing ${*:2} ($1)" >&2
        rm -rf "$prefix"
        "from_$1" "$prefix" "${@:2}" >&2
        touch "$prefix/.complete"
    fi
    printf '%s\n' "$prefix"
)

install_pinned() { # install_pinned NAME: sets `prefix` and `program`
    local row
    read -ra row < <(awk -v name="$1" '!/^#/ && NF && $1 == name' "$here/versions") || die "$1 is not in $here/versions"
    prefix=$(install_packages "${row[1]}" "${row[@]:3}")
    program=$prefix/${row[2]}
    [ -x "$program" ] || die "$program is missing; remove $prefix to install it again"
}

case ${1:-} in
    --conda) install_packages conda "$2" ;;
    --prefix)
        install_pinned "$2"
        printf '%s\n' "$prefix"
        ;;
    '' | -*) die "usage: see the top of $0" ;;
    *)
        for name; do
            variable=QUORATE_${name^^}
            program=$(printenv "${variable//-/_}") || install_pinned "$name"
            printf '%s\n' "$program"
        done
        ;;
esac
