#!/usr/bin/env bash
# Prints a directory with Debian's Puppet, as a layer over this system for `machines.sh ID system`, for
# the test of the module in deploy/puppet. The packages that this system lacks are unpacked into the
# cache; nothing is installed, so no Puppet service starts.
set -euo pipefail

cache=$HOME/.cache/quorate-puppet
target=$cache/root

mkdir -p "$cache"
exec 9>"$cache/lock"
flock 9
if [ ! -d "$target" ]; then
    echo "unpacking puppet-agent" >&2
    work=$(mktemp -d "$cache/.download.XXXXXX")
    trap 'rm -rf "$work"' EXIT
    mkdir "$work/partial"
    if ! apt-get -qq -o "APT::Sandbox::User=$(id -un)" -o "Dir::Cache::Archives=$work" -o Debug::NoLocking=true \
        install --download-only --reinstall --no-install-recommends puppet-agent >&2; then
        echo "install-puppet: failed to download the packages; on Debian, run 'apt-get update' first" >&2
        exit 1
    fi
    for package in "$work"/*.deb; do dpkg-deb --extract "$package" "$work/root"; done
    # These facts would query a cloud's metadata service on every run.
    install -D -m 644 /dev/stdin "$work/root/etc/facter/facter.conf" <<'CONF'
facts : {
  blocklist : [ "EC2", "GCE", "az_metadata", "cloud" ]
}
CONF
    # A machine gets no /var from its layers, and Puppet does not create /var/lib/puppet.
    printf '%s\n' '[main]' 'ssldir = /var/cache/puppet/ssl' >"$work/root/etc/puppet/puppet.conf"
    mv "$work/root" "$target"
fi
printf '%s\n' "$target"
