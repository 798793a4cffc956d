#!/usr/bin/env bash
# Writes ConfigMaps until /root/stop exists, and prints one line for each. It alternates between new
# CLI processes and one `quorate proxy`, which must follow its certificates while it runs.
set -u
api=http://127.0.0.1:8001/api/v1/namespaces/default/configmaps

report() {
    local output
    if output=$("$@" 2>&1); then echo ok; else echo "FAILED $output"; fi
}

quorate proxy >/dev/null &
proxy=$!
curl --silent --retry 10 --retry-connrefused --retry-delay 1 --output /dev/null $api
count=0
until [ -e /root/stop ]; do
    count=$((count + 1))
    report quorate create configmap "cli-$count"
    report curl --silent --show-error --fail-with-body --header 'Content-Type: application/json' $api \
        --data "{\"apiVersion\": \"v1\", \"kind\": \"ConfigMap\", \"metadata\": {\"name\": \"proxy-$count\"}}"
done
kill $proxy
echo stopped
