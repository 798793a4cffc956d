#!/bin/sh
# Compiles test binaries without optimization, in a third of the time. Cargo's profiles cannot say
# that: they would also apply to the libraries that the tests link, and build each a second time.
case " $* " in
*" --test "*) exec "$@" -C opt-level=0 -C debug-assertions=off ;;
esac
exec "$@"
