#!/usr/bin/env bash
# Builds Kubernetes' end-to-end suite and its images from Debian 12's packages, and prints their directory.
# A part is built again only when the files that describe it have changed.
set -euo pipefail
here=$(dirname "$(realpath "$0")")

SUITE=bookworm
KEYRING=/usr/share/keyrings/debian-archive-keyring.gpg
# The programs that tests run in agnhost, jessie-dnsutils and etcd.
TOOLS=(bash bind9-dnsutils curl dnsmasq-base etcd-server iproute2 libc-bin netcat-openbsd wget)
# Nothing listens here: every image is loaded beforehand.
REGISTRY=127.0.0.1:5000/e2e
cache=$HOME/.cache/quorate-conformance
downloads=$cache/downloads
# At a fixed path, because Go's build cache is keyed by it.
tree=$cache/gopath/src/k8s.io/kubernetes

die() { echo "conformance/build.sh: $*" >&2; exit 1; }

# Uses a private sources list and package index, so the machine's apt state does not change.
download() {
    local mirror apt package
    # shellcheck disable=SC2016 # apt expands the variable.
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
    [ -n "$mirror" ] || die "apt lists no Debian mirror; on Debian, run 'apt-get update' first"
    rm -rf "$downloads"
    mkdir -p "$work"/{lists,cache/archives}/partial "$downloads"
    printf "%s [signed-by=$KEYRING] %s $SUITE main\n" deb "$mirror" deb-src "$mirror" >"$work/sources.list"
    apt=(apt-get -qq -o "Dir::Etc::SourceList=$work/sources.list" -o Dir::Etc::SourceParts=/dev/null
        -o "Dir::State::Lists=$work/lists" -o Dir::State::Status=/dev/null -o "Dir::Cache=$work/cache"
        -o "APT::Sandbox::User=$(id -un)" -o Acquire::Languages=none -o Debug::NoLocking=true)
    "${apt[@]}" update --error-on=any || die "failed to read Debian $SUITE from $mirror"
    cd "$work"
    "${apt[@]}" source --download-only kubernetes
    mv kubernetes_*.orig.tar.gz "$downloads/kubernetes.tar.gz"
    "${apt[@]}" download golang-1.19-go golang-1.19-src busybox-static
    for package in golang-*.deb; do dpkg-deb --extract "$package" "$downloads/go"; done
    dpkg-deb --extract busybox-static_*.deb "$downloads/busybox"
    "${apt[@]}" install --download-only --no-install-recommends --yes "${TOOLS[@]}"
    for package in cache/archives/*.deb; do dpkg-deb --extract "$package" "$downloads/tools"; done
}

programs() {
    local flags=(-tags providerless -gcflags 'all=-N -l -dwarf=false' -ldflags '-s -w') listed
    export GOROOT=$downloads/go/usr/lib/go-1.19 GOPATH=$cache/gopath GOCACHE=$cache/go-cache
    export GO111MODULE=off GOENV=off GOFLAGS='' CGO_ENABLED=0 GOGC=400 PATH=$GOROOT/bin:$PATH
    rm -rf "$tree" "${cache:?}/bin"
    mkdir -p "$tree" "$cache/bin"
    tar -x -f "$downloads/kubernetes.tar.gz" -C "$tree" --strip-components 1 --no-same-owner
    python3 "$here/adjust.py" "$tree"
    cd "$tree"
    go test -c -vet off "${flags[@]}" -o "$cache/bin/e2e.test" ./test/e2e
    go build "${flags[@]}" -o "$cache/bin/" ./test/images/{agnhost,nonewprivs,regression-issue-74839} \
        ./cmd/kubectl ./vendor/k8s.io/sample-apiserver
    cc -Os -static -o "$cache/bin/pause" build/pause/linux/pause.c

    unshare --net "$cache/bin/e2e.test" --ginkgo.dryRun --ginkgo.focus . --provider skeleton \
        --kubeconfig /dev/null --report-dir "$work" >/dev/null
    python3 -B "$here/report.py" list "$work" >"$cache/tests"
    listed=$(grep -c '^  codename:' test/conformance/testdata/conformance.yaml)
    [ "$(grep -cF '[Conformance]' "$cache/tests")" = "$listed" ] ||
        die "e2e.test does not have the $listed tests of conformance.yaml"
}

# Each directory that this fills becomes a layer.
fill_layers() {
    local applet
    mkdir -p busybox/{bin,etc,home,root,var/run} web/usr/local/apache2/htdocs agnhost/uploads
    mkdir -m 1777 busybox/tmp
    cp "$downloads/busybox/bin/busybox" busybox/bin/
    for applet in $(busybox/bin/busybox --list | grep -vx busybox); do ln -s busybox "busybox/bin/$applet"; done
    printf '%s\n' root:x:0:0::/root:/bin/sh nobody:x:65534:65534::/home:/bin/false >busybox/etc/passwd
    printf '%s\n' root:x:0: nogroup:x:65534: >busybox/etc/group
    echo 'hosts: files dns' >busybox/etc/nsswitch.conf

    cp -a "$downloads/tools" .
    rm -rf tools/usr/share tools/usr/lib/*/{gconv,perl*}
    mkdir -p tools/usr/local/bin
    # busybox's shell would prefer its own nc and ip to those in the PATH.
    ln -sf bash tools/bin/sh
    ln -s nc.openbsd tools/bin/nc
    ln -s /usr/bin/etcd tools/usr/local/bin/

    cp "$cache/bin/agnhost" "$tree"/test/images/agnhost/porter/localhost.{crt,key} agnhost/
    ln -s agnhost agnhost/agnhost-2
    install /dev/stdin agnhost/coredns <<'SCRIPT'
#!/bin/sh
grep -E '^[[:space:]]*[0-9]' "$2" >/tmp/hosts
exec dnsmasq --no-daemon --conf-file=/dev/null --no-resolv --no-hosts --local=/#/ --addn-hosts=/tmp/hosts
SCRIPT
    cp -r "$tree/test/images/nautilus/html" nautilus
    echo 'It works!' >web/usr/local/apache2/htdocs/index.html
    install -D -m 6755 "$cache/bin/nonewprivs" nonewprivs/usr/local/bin/nnp
    install -D -t pause "$cache/bin/pause"
    install -D -t regression "$cache/bin/regression-issue-74839"
    install -D -t sample-apiserver "$cache/bin/sample-apiserver"
}

images() {
    local layer
    cd "$work"
    fill_layers
    for layer in *; do tar -c -f "$layer.tar" -C "$layer" --owner 0 --group 0 .; done
    python3 "$here/images.py" . $REGISTRY "$cache/images.tar"
    grep -oP '(?<=yaml:")\w+' "$tree/test/utils/image/manifest.go" | sed "s|$|: $REGISTRY|" >"$cache/registries.yaml"
}

# Runs the function PART unless it has succeeded with the same inputs, which are read from stdin.
build() { # build PART
    local stamp
    stamp=$(sha256sum)
    [ "$stamp" != "$(cat "$cache/$1.stamp" 2>/dev/null)" ] || return 0
    echo "conformance suite: $1" >&2
    rm -rf "$cache/$1.stamp" "$work"
    mkdir "$work"
    ("$1") >&2 </dev/null
    rm -rf "$work"
    echo "$stamp" >"$cache/$1.stamp"
}

umask 022
mkdir -p "$cache"
exec 9>"$cache/lock"
flock 9
work=$cache/work
build download <<<"$(declare -f download) $SUITE ${TOOLS[*]}"
build programs <<<"$(declare -f programs && cat "$cache/download.stamp" "$here/adjust.py")"
build images <<<"$(declare -f fill_layers images && cat "$cache/programs.stamp" "$here/images.py") $REGISTRY"
printf '%s\n' "$cache"
