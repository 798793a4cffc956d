# shellcheck shell=bash
# A machine that stands in for the Internet: the release directory, Debian's mirror, Docker Hub and an ACME CA.

# shellcheck source=tests/tutorial/markdown.sh
. tests/tutorial/markdown.sh

internet=8
ca=192.0.2.$internet
releases=https://releases.example.com
sites=(releases.example.com debian.example.com registry-1.docker.io)

write_hosts() { # write_hosts MACHINE
    { echo "$ca ${sites[*]}" && printf '192.0.2.%s hello.example.com guestbook.example.com\n' 1 2 3; } | on "$1" sh -c 'cat >>/etc/hosts'
}

publish() { tar -c -C "$1" . | on $internet sh -ec "mkdir -p /srv/www/$2; tar -x -C /srv/www/$2"; } # publish DIRECTORY PATH

publish_release() { # publish_release PATH PACK_OPTION...
    deploy/package/pack.sh --fast "${@:2}" "$work/bin" "$work/release" "$platform" &&
        tests/dist/with-key.sh "$work/key" deploy/package/sign.sh "$work/release" "$releases$1" &&
        publish "$work/release" "$1"
}

# Stores standard input under its digest, and prints its descriptor.
store() { # store DIRECTORY MEDIA_TYPE
    local digest
    mkdir -p "$1"
    cat >"$1/new"
    digest=sha256:$(openssl dgst -sha256 -r "$1/new" | cut -d ' ' -f 1)
    mv "$1/new" "$1/$digest"
    echo "{\"mediaType\": \"application/vnd.oci.image.$2\", \"digest\": \"$digest\", \"size\": $(stat -c %s "$1/$digest")}"
}

write_image() { # write_image NAME:TAG ENTRYPOINT_JSON <LAYER
    local directory=$work/hub/${1%:*} layer config manifest
    layer=$(store "$directory/blobs" layer.v1.tar)
    config=$(jq "{os: \"linux\", architecture: \"${platform#*-}\", config: {Entrypoint: $2}, rootfs: {type: \"layers\", diff_ids: [.digest]}}" \
        <<<"$layer" | store "$directory/blobs" config.v1+json)
    manifest=$(store "$directory/manifests" manifest.v1+json <<<"{\"schemaVersion\": 2, \"config\": $config, \"layers\": [$layer]}")
    ln -s "$(jq -r .digest <<<"$manifest")" "$directory/manifests/${1#*:}"
}

# conda-forge's Traefik needs no shared library, but is started by the dynamic loader. BusyBox stands in for nginx.
publish_images() {
    local traefik
    traefik=$(tools/install/get.sh traefik) || return
    (cd / && tar -ch lib*/ld-linux-* -C "${traefik%/*}" traefik) |
        write_image "$(sed -n 's/^ *image: //p' deploy/addons/traefik.yaml)" '["/traefik"]' || return
    echo '<h1>Welcome to nginx!</h1>' >"$work/index.html"
    tar -c -C /usr bin/busybox -C "$work" index.html |
        write_image nginx:1 '["/bin/busybox", "sh", "-c", "trap exit TERM; /bin/busybox httpd -f & wait"]' || return
    publish "$work/hub" v2/library
}

start_servers() {
    write_hosts $internet && start_ca $internet "${sites[@]}" && lab share tests/tutorial/web.py web.py &&
        on $internet sh -ec 'mkdir /srv/www; systemd-run --unit web --working-directory /srv/www python3 /srv/shared/web.py'
}

remove_work() { local code=$? && rm -rf "$work" && return "$code"; }

start_internet() { # start_internet BINARY CLIENT
    local debian
    platform=linux-$(dpkg --print-architecture)
    work=$(mktemp -d)
    trap 'remove_work && :; end_lab' EXIT
    mkdir -p "$work/bin/$platform"
    ln -s "$1" "$work/bin/$platform/quorate"
    ln -s "$2" "$work/bin/$platform/quorate-client"
    lab boot m$internet
    check "the web server and the CA start" start_servers
    check "the release is signed and served" publish_release "" --formats "deb client"
    check "the public images are served" publish_images
    for debian in 12 13; do
        check "Debian $debian's packages are served" publish_mirror $debian
    done
}

publish_mirror() { local bare && bare=$(tools/install/debian.sh "bare-$1") && publish "$bare/mirror" "debian-$1"; }
