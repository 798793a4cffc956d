#!/usr/bin/env bash
# Runs cargo with the pinned compilers and linker of releases, in $CARGO_TARGET_DIR/cross. It builds on amd64 Linux
# for amd64 and arm64, each for Linux with glibc 2.28 and for macOS 11. rustup adds Rust's library for the target.
#
#   tools/install/cross.sh build --package quorate-workstation --target aarch64-apple-darwin
set -euo pipefail
here=$(realpath "$(dirname "$0")")

[ "$(uname -sm)" = "Linux x86_64" ] || { echo "cross.sh: the toolchain runs on amd64 Linux only" >&2; exit 1; }
previous=
for argument; do
    if [[ $previous = --target && ! -d $(rustc --print target-libdir --target "$argument") ]]; then
        rustup target add "$argument" || { echo "cross.sh: Rust's library for $argument is missing, and rustup could not add it" >&2; exit 1; }
    fi
    previous=$argument
done
prefix=$("$here/get.sh" --prefix cross-toolchain)
zig=$("$here/get.sh" --prefix zig)
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-$HOME/.cache/quorate-target}/cross")
# Cargo sees only the compilers' paths, so these change with whatever is behind them.
generated=$CARGO_TARGET_DIR/toolchain-$(cat "$0" "$here/combine-rocksdb.sh" - <<<"$prefix $zig" | sha256sum | cut -c -12)

wrapper() { # wrapper FILE CLANG FLAG...
    local line
    printf -v line '%q ' "$generated/combine-rocksdb.sh" "$prefix/bin/$2" --no-default-config -Qunused-arguments -fuse-ld=lld "${@:3}"
    printf '#!/bin/bash\nexec %s"$@"\n' "$line" >"$1.$$"
    chmod +x "$1.$$"
    mv "$1.$$" "$1"
}

compilers() { # compilers RUST_TARGET FLAG...
    local dir=$generated/$1 name=${1//-/_}
    mkdir -p "$dir"
    wrapper "$dir/clang" clang "${@:2}"
    wrapper "$dir/clang++" clang++ "${@:2}"
    export "CC_$name=$dir/clang" "CXX_$name=$dir/clang++" "CARGO_TARGET_${name^^}_LINKER=$dir/clang"
}

linux() { # linux ARCHITECTURE
    local target=$1-unknown-linux-gnu sysroot=$prefix/$1-conda-linux-gnu/sysroot
    local gcc=("$prefix/lib/gcc/$1-conda-linux-gnu"/*) static=$generated/static-$1
    # Old distributions lack this libstdc++. The linker finds the archive here before the shared library.
    mkdir -p "$static"
    ln -sf "${gcc[0]}/libstdc++.a" "$static/"
    compilers "$target" "--target=$target" "--sysroot=$sysroot" "--gcc-install-dir=${gcc[0]}" \
        "-L$static" -Wl,--build-id=sha1
    export "BINDGEN_EXTRA_CLANG_ARGS_${target//-/_}=--sysroot='$sysroot'"
}

library_stub() { # library_stub INSTALL_NAME SYMBOLS
    cat <<END
--- !tapi-tbd
tbd-version: 4
targets: [x86_64-macos, arm64-macos]
install-name: $1
exports:
  - targets: [x86_64-macos, arm64-macos]
    symbols: [$2]
...
END
}

# Stands in for Apple's SDK, whose licence allows it on Apple's hardware only.
macos_sdk() { # macos_sdk DIRECTORY
    local libc=("$zig"/lib/python*/site-packages/ziglang/lib/libc) name
    local framework=/System/Library/Frameworks/CoreFoundation.framework
    mkdir -p "$1/usr/lib" "$1$framework"
    ln -sfn "${libc[0]}/include/any-macos-any" "$1/usr/include"
    for name in System c m; do
        ln -sf "${libc[0]}/darwin/libSystem.tbd" "$1/usr/lib/lib$name.tbd"
    done
    # The crate libc links the first, and chrono the second, for the local time zone.
    library_stub /usr/lib/libiconv.2.dylib "_iconv, _iconv_close, _iconv_open" >"$1/usr/lib/libiconv.tbd"
    library_stub "$framework/Versions/A/CoreFoundation" "_CFRelease, _CFStringGetBytes, _CFStringGetCStringPtr,
      _CFStringGetLength, _CFTimeZoneCopySystem, _CFTimeZoneGetName, _CFTimeZoneResetSystem" \
        >"$1$framework/CoreFoundation.tbd"
}

install -D -C -t "$generated" "$here/combine-rocksdb.sh"
export SDKROOT=$generated/MacOSX.sdk MACOSX_DEPLOYMENT_TARGET=11.0
macos_sdk "$SDKROOT"
# Always all targets: the linker of amd64 Linux also links the build scripts, which they share.
for architecture in x86_64 aarch64; do
    linux $architecture
    # The linker strips, because it also signs: arm64 Macs run no binary that was changed afterwards.
    compilers $architecture-apple-darwin "--target=$architecture-apple-macosx$MACOSX_DEPLOYMENT_TARGET" \
        -isysroot "$SDKROOT" -Wl,-dead_strip_dylibs,-S,-x
done

# jemalloc aborts on a kernel with larger pages than it was built for; arm64 has up to 64 KiB.
export AARCH64_UNKNOWN_LINUX_GNU_JEMALLOC_SYS_WITH_LG_PAGE=16
# As in RocksDB's own Makefile. It checks for these checksum instructions at run time.
export CXXFLAGS_aarch64_unknown_linux_gnu=-march=armv8-a+crc+crypto
export CARGO_TARGET_DIR AR=$prefix/bin/llvm-ar NM=$prefix/bin/llvm-nm
# Those of development builds would link this machine's RocksDB, or run Clippy.
unset ROCKSDB_LIB_DIR RUSTC_WRAPPER RUSTC_WORKSPACE_WRAPPER
exec cargo "$@"
