#!/usr/bin/env bash
# Installs Debian's Chromium and a virtual environment with Playwright and pytest, for the
# dashboard's tests. Prints its interpreter; does nothing when they are there.
# QUORATE_CHROMIUM names a browser to use instead.
set -euo pipefail

DIR=${QUORATE_BROWSER_DIR:-$HOME/.cache/quorate-browser}
PLAYWRIGHT=1.66.1
PYTEST=9.2.0
DONE=$DIR/.$PLAYWRIGHT-$PYTEST

[ -n "${QUORATE_CHROMIUM:-}" ] || "$(dirname "$0")/install-deps.sh" --browser
if [ ! -e "$DONE" ]; then
    rm -rf "$DIR"
    python3 -m venv "$DIR" >&2
    "$DIR/bin/pip" install -q --disable-pip-version-check \
        "playwright==$PLAYWRIGHT" "pytest==$PYTEST" >&2
    touch "$DONE"
fi
printf '%s\n' "$DIR/bin/python"
