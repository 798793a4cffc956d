#!/usr/bin/env bash
# Compiles test binaries without optimization, in a third of the time. Cargo's profiles cannot say
# that: they would also apply to the libraries that the tests link, and build each a second time.
# QUORATE_UNOPTIMIZED=1 does the same for all of the workspace's crates.
# Not sh: dash drops variables with a hyphen in their names, such as CARGO_BIN_EXE_quorate-client.
case "${QUORATE_UNOPTIMIZED:-}:${CARGO_PKG_NAME:-} $* " in
1:quorate* | *" --test "*) set -- "$@" -C opt-level=0 -C debug-assertions=off ;;
esac
# An edit recompiles whole units, and without optimization small ones cost little.
[[ $* != *incremental=* || ($* = *opt-level=1* && $* != *opt-level=0*) ]] || set -- "$@" -C codegen-units=256
exec "$@"
