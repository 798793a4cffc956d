#!/usr/bin/env bash
# Runs a command with DIST_KEY set to a throw-away signing key, which is created in KEY_DIR unless it is there.
#
#   tests/dist/with-key.sh KEY_DIR COMMAND...
set -euo pipefail
install -d -m 700 "$1"
GNUPGHOME=$(realpath "$1")
export GNUPGHOME DIST_KEY='Throw-away test key'
trap 'gpgconf --kill gpg-agent' EXIT
gpg --list-secret-keys "$DIST_KEY" &>/dev/null ||
    gpg --quiet --batch --passphrase '' --quick-generate-key "$DIST_KEY" "${KEY_ALGORITHM:-rsa3072}" sign never
"${@:2}"
