#!/usr/bin/env bash
# Runs Chromium so that it does not notice changes of the host's network interfaces. Otherwise any
# container that starts makes it fail pending requests with ERR_NETWORK_CHANGED. The browser process,
# which watches the interfaces, gets an empty network namespace; its utility processes, one of which
# makes the requests, return to the caller's. That needs root.
set -euo pipefail

chromium=${QUORATE_CHROMIUM:-chromium}
unshare --net true 2>/dev/null || exec "$chromium" "$@"
exec unshare --net "$chromium" --utility-cmd-prefix="nsenter --net=/proc/$PPID/ns/net" "$@"
