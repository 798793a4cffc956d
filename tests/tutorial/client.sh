#!/usr/bin/env bash
# Reads and signs the guestbook through each address in turn, without retries, until the file `stop`
# exists. Prints one line for each request, which starts with "ok" or "failed".
#
#   client.sh HOST ADDRESS...
set -u
host=$1

request() { # request ADDRESS CURL_OPTION...
    local output
    if output=$(curl --fail --silent --show-error --max-time 20 --resolve "$host:443:$1" "${@:2}" "https://$host/" 2>&1); then
        echo "ok $(grep '<h1>' <<<"$output")"
    else
        echo "failed at $(date +%T.%N) through $1: $output"
    fi
}

until [ -e stop ]; do
    for address in "${@:2}"; do
        request "$address"
        request "$address" --data text=load
    done
done
