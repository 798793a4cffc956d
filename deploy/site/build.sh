#!/usr/bin/env bash
# Builds the manual as a static site with search, which works under any path of a web server.
#
#   build.sh OUT    OUT must be absent or empty
set -euo pipefail
here=$(dirname "$0")

die() { echo "build.sh: $*" >&2; exit 1; }

[[ $# = 1 && $1 = [!-]* ]] || die "usage: $0 OUT"
[[ ! -e $1 || -z $(ls -A "$1") ]] || die "$1 is not an empty directory; remove it, or name another"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mdbook=$("$here/../../tools/install/get.sh" mdbook)

"$here/manual.py" check
python3 -B "$here/book.py" "$work/src"
cp "$here"/{book.toml,site.css} "$work"
# A warning means that text is lost, as with a <placeholder> that is taken for an HTML tag.
log=$(MDBOOK_LOG=warn "$mdbook" build "$work" 2>&1) || die "$log"
[ -z "$log" ] || die "$log"
python3 "$here/html_links.py" "$work/book"
mkdir -p "$1"
cp -rT "$work/book" "$1"
echo "Built $1/index.html"
