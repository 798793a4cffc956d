#!/usr/bin/env bash
# Packs the binaries that compile.sh has written, and replaces the packages in OUTPUT_DIR. Compiles nothing.
#
#   deploy/package/pack.sh [OPTION...] BINARY_DIR OUTPUT_DIR PLATFORM...
#
#   --fast             compresses as little as possible
#   --formats WORDS    some of: deb dbgsym rpm tarball image client sbom
#   --version X.Y.Z    instead of the version in Cargo.toml
set -euo pipefail
shopt -s inherit_errexit
umask 022
repository=$(realpath "$(dirname "$0")/../..")
die() { echo "pack.sh: $*" >&2; exit 1; }

FORMATS="deb dbgsym rpm tarball image client sbom"
NEEDRESTART=/etc/needrestart/conf.d/quorate.conf
declare -A CPUS=([amd64]=x86_64 [arm64]=aarch64)
declare -A ELF_MACHINES=([amd64]=X86-64 [arm64]=AArch64)

# GNU's handles only programs for this machine.
objcopy=$(command -v llvm-objcopy || echo objcopy)
formats=$FORMATS xz_level=9 gzip_level=9 deb_compression=(-Zxz -z9)
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' "$repository/Cargo.toml")
while [[ $# -gt 1 && $1 == -* ]]; do
    case $1 in
        --fast) xz_level=0 gzip_level=1 deb_compression=(-Zgzip -z1) ;;
        --formats) formats=$2 && shift ;;
        --version) version=$2 && shift ;;
        *) die "unknown option $1; see the top of $0" ;;
    esac
    shift
done
[ $# -ge 3 ] || die "usage: see the top of $0"
binaries=$(realpath -m "$1") out=$(realpath -m "$2") platforms=("${@:3}")
cd "$repository"

wanted() { [[ " $formats " =~ \ ($1)\  ]]; }
has_server() { [[ $platform == linux-* ]] && wanted 'deb|dbgsym|rpm|tarball|image'; }
build_id() { readelf --notes "$binaries/$platform/quorate" | sed -n 's/^ *Build ID: //p'; }

check_binary() { # check_binary NAME
    local file=$binaries/$platform/$1
    [ -f "$file" ] || die "$file is missing; run deploy/package/compile.sh $binaries $platform"
    [[ $platform == darwin-* || $(readelf --file-header "$file") == *"${ELF_MACHINES[${platform#*-}]}"* ]] ||
        die "$file is not a program for $platform"
}

check_arguments() {
    local format
    [[ $version =~ ^[0-9]+\.[0-9]+\.[0-9]+$ ]] || die "the version '$version' must have the form X.Y.Z"
    for format in $formats; do
        [[ " $FORMATS " == *" $format "* ]] || die "unknown format '$format'; choose from: $FORMATS"
    done
    for platform in "${platforms[@]}"; do
        [[ $platform =~ ^(linux|darwin)-(amd64|arm64)$ ]] ||
            die "unknown platform '$platform'; choose from:" {linux,darwin}-{amd64,arm64}
        if wanted client; then check_binary quorate-client; fi
        has_server || continue
        check_binary quorate
        if wanted dbgsym && [ -z "$(build_id)" ]; then die "$platform/quorate has no build ID; link it with --build-id"; fi
    done
}

# One line for each third-party crate of any platform: "NAME vVERSION: LICENCE".
list_crates() {
    cargo tree --locked --package quorate --edges normal --prefix none --format '{p}: {l}' \
        --target={x86_64,aarch64}-{unknown-linux-gnu,apple-darwin} |
        sed -E '/^(quorate[- ]|$)/d; s/ \(\*\)$//; s/^([^ ]+ [^ :]+).*: /\1: /' | LC_ALL=C sort -u
}

stage_licences() { # stage_licences PREFIX
    install -D -m 644 LICENSE "$1/share/doc/quorate/copyright"
    cp "$work/third-party-licenses.txt" "$1/share/doc/quorate/"
}

# Everything of a server but the units, laid out as under /usr.
stage_server() {
    local share=$stage/usr/share
    mkdir -p "$stage/usr/bin"
    "$objcopy" --strip-all "$binaries/$platform/quorate" "$server"
    chmod 755 "$server"
    ln -s quorate "$server-chaos"
    install -D -m 644 deploy/package/completions/bash "$share/bash-completion/completions/quorate"
    install -D -m 644 deploy/package/completions/zsh "$share/zsh/vendor-completions/_quorate"
    install -D -m 644 deploy/package/completions/fish "$share/fish/vendor_completions.d/quorate.fish"
    install -D -m 644 -t "$share/quorate/addons" deploy/addons/*
    stage_licences "$stage/usr"
    cp -r --parents ./*.md LICENSE docs chaos/*.md crates/{*,*/*}/OVERVIEW.md deploy/{ansible,compose,monitoring,puppet} \
        deploy/examples/guestbook/{README.md,compose.yaml,db-password.txt,web} deploy/examples/{backups,glusterfs,patroni,postgres} \
        "$share/doc/quorate/"
    chmod -R a+rX "$share"
}

stage_package() { # stage_package ROOT UNIT_DIR
    local unit
    mkdir -p "$1/$2"
    cp -a "$stage/usr" "$1/"
    install -D -m 644 deploy/needrestart.conf "$1$NEEDRESTART"
    for unit in deploy/quorate-*.service; do
        sed 's|/usr/local/bin/|/usr/bin/|' "$unit" >"$1/$2/${unit##*/}"
    done
}

# From the binary itself: dpkg-shlibdeps would name the build machine's versions.
glibc_version() { readelf --version-info "$server" | grep -oP 'Name: GLIBC_\K[0-9.]+' | sort -V | tail -n 1; }
libraries() { readelf --dynamic "$server" | sed -n 's/.*(NEEDED).*\[\(.*\)\]/\1/p'; }

archive() { tar -C "$stage" --owner 0 --group 0 --sort name -c "$1"; }

build_deb() { # build_deb ROOT PACKAGE CONTROL_TEMPLATE [DEPENDENCIES]
    mkdir -p "$1/DEBIAN"
    sed -e "s/@VERSION@/$version/; s/@ARCHITECTURE@/$architecture/; s/@DEPENDS@/${4:-}/" \
        -e "s/@SIZE@/$(du -sk "$1" | cut -f 1)/" "deploy/package/$3" >"$1/DEBIAN/control"
    dpkg-deb --root-owner-group "${deb_compression[@]}" --build "$1" "$out/$2_${version}_$architecture.deb" >/dev/null
}

pack_deb() {
    local root=$stage/deb depends
    stage_package "$root" lib/systemd/system
    install -D -t "$root/DEBIAN" deploy/package/{postinst,postrm}
    echo $NEEDRESTART >"$root/DEBIAN/conffiles"
    (cd "$root" && find lib usr -type f -exec md5sum {} + >DEBIAN/md5sums)
    depends="libc6 (>= $(glibc_version))"
    [[ $(libraries) != *libgcc_s.* ]] || depends+=", libgcc-s1 | libgcc1"
    [[ $(libraries) != *libstdc++.* ]] || depends+=", libstdc++6"
    build_deb "$root" quorate control "$depends"
}

# Debuggers, perf and Rust's backtraces find the symbols by the binary's build ID.
pack_dbgsym() {
    local id file deb_compression=(-Zgzip -z1)
    id=$(build_id)
    file=$stage/dbgsym/usr/lib/debug/.build-id/${id:0:2}/${id:2}.debug
    mkdir -p "${file%/*}"
    "$objcopy" --only-keep-debug --compress-debug-sections "$binaries/$platform/quorate" "$file"
    chmod 644 "$file"
    build_deb "$stage/dbgsym" quorate-dbgsym control-dbgsym
}

pack_rpm() {
    local root=$stage/rpm tools requires
    tools=$(tools/install/debian.sh rpm)
    stage_package "$root" usr/lib/systemd/system
    mv "$root"/usr/share/zsh/{vendor-completions,site-functions}
    requires="glibc >= $(glibc_version) $(libraries | sed 's/$/()(64bit)/' | xargs)"
    "$tools/bin/rpmbuild" -bb --quiet --target "${CPUS[$architecture]}-linux" --dbpath "$stage/rpmdb" \
        --define "_topdir $stage/rpmbuild" --define "_binary_payload w$xz_level.xzdio" \
        --define "quorate_version $version" --define "quorate_root $root" --define "quorate_requires $requires" \
        deploy/package/quorate.spec >/dev/null
    mv "$stage"/rpmbuild/RPMS/*/*.rpm "$out/"
}

pack_tarball() {
    local name=quorate-$version-$platform
    cp -a "$stage/usr" "$stage/$name"
    # Not where systemd looks: in /usr/local they would override a package's units.
    install -D -m 644 -t "$stage/$name/share/quorate/systemd" deploy/quorate-*.service
    install -m 644 deploy/needrestart.conf "$stage/$name/share/quorate/"
    archive "$name" | xz "-$xz_level" >"$out/$name.tar.xz"
}

# The binary and this system's C and C++ runtime libraries, with their licences.
pack_image() {
    local root=$stage/image/rootfs file
    if [ "$architecture" != "$(dpkg --print-architecture)" ]; then
        echo "no container image for $platform: only a build machine of that architecture has its libraries" >&2
        return
    fi
    install -D -t "$root/usr/bin" "$server"
    for file in $(ldd "$server" | grep -o '/[^ ]*') /usr/share/doc/{libc6,libstdc++6}/copyright; do
        install -D "$file" "$root$file"
    done
    stage_licences "$root/usr"
    install -d -m 1777 "$root/tmp"
    mkdir "$stage/image/data"
    cp deploy/package/Dockerfile "$stage/image/"
    docker build --quiet --tag "quorate:$version" "$stage/image" >/dev/null
    docker save "quorate:$version" | gzip "-$gzip_level" >"$out/quorate-$version-$platform-image.tar.gz"
}

# With gzip, because a bare workstation may lack xz.
pack_client() {
    local name=quorate-client-$version-$platform
    install -D "$binaries/$platform/quorate-client" "$stage/$name/bin/quorate"
    # The linker has stripped and signed a macOS program.
    [[ $platform == darwin-* ]] || "$objcopy" --strip-all "$stage/$name/bin/quorate"
    stage_licences "$stage/$name"
    archive "$name" | gzip "-$gzip_level" >"$out/$name.tar.gz"
}

check_arguments
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
list_crates >"$work/third-party-licenses.txt"
mkdir -p "$out"
# Also what sign.sh has written about the previous packages.
rm -f "$out"/quorate[-_]*.{deb,rpm,tar.?z,cdx.json} "$out"/{VERSION,SHA256SUMS{,.sig},install.sh,key.{asc,pem}}
rm -rf "$out/apt"

for platform in "${platforms[@]}"; do
    architecture=${platform#*-} stage=$work/$platform server=$work/$platform/usr/bin/quorate
    if wanted client; then pack_client; fi
    if has_server; then
        stage_server
        # Each compressor uses one core.
        packers=() failed=
        for format in deb dbgsym rpm tarball image; do
            wanted $format || continue
            "pack_$format" &
            packers+=($!)
        done
        for packer in "${packers[@]}"; do wait "$packer" || failed=1; done
        [ -z "$failed" ] || die "failed to pack $platform"
    fi
    rm -rf "$stage"
done
if wanted sbom; then
    jq --null-input --raw-input --arg version "$version" --from-file deploy/package/sbom.jq \
        "$work/third-party-licenses.txt" >"$out/quorate-$version.cdx.json"
fi
# Last, so that sign.sh refuses what an interrupted run has left.
echo "$version" >"$out/VERSION"
cd "$out"
du -h --apparent-size quorate[-_]*
