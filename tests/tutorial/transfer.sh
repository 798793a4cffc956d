# shellcheck shell=bash
# Checks what images cost the network, by the kernel's counters, and that they outlive a node.

# shellcheck source=tests/tutorial/markdown.sh
. tests/tutorial/markdown.sh

large_bytes=200000000 update_limit_bytes=5000000 spare_bytes=20000000

counter() { on "$1" cat "/sys/class/net/eth0/statistics/$2_bytes"; } # counter MACHINE rx|tx

# What all machines have sent, the workstation included: every byte on the network, counted once.
all_traffic() {
    local n sum=0
    for n in $workstation "${nodes[@]}"; do sum=$((sum + $(counter "$n" tx))); done
    echo $sum
}

# Sets `uploaded` to what the workstation sent, and `total` to all traffic, with that of Raft and of
# the rest of the cluster, and `elapsed` to the seconds that it took.
measure() { # measure COMMAND_LINE
    local start=$SECONDS
    uploaded=$(counter $workstation tx) total=$(all_traffic)
    check "$1" ws "$1"
    uploaded=$(($(counter $workstation tx) - uploaded)) total=$(($(all_traffic) - total))
    elapsed=$((SECONDS - start))
    echo "      in $elapsed s, the workstation sent $uploaded bytes, and all machines together $total"
}

# Writes a build context with a layer of random, and so incompressible, bytes below a one-line file.
write_context() { # write_context DIRECTORY BYTES
    ws "mkdir ~/$1; cd ~/$1; cp /usr/bin/busybox .; head -c $2 /dev/urandom >data; echo first >line; cat >Dockerfile" <<'DOCKERFILE'
FROM scratch
COPY busybox data /
COPY line /
CMD ["/busybox", "sh", "-c", "trap exit TERM; /busybox sleep 86400 & wait"]
DOCKERFILE
}

# Asks the node's Docker, not the cluster.
in_container() { # in_container MACHINE NAMESPACE APPLET...
    local id
    id=$(on "$1" docker ps --quiet --filter label=quorate.dev/role=app --filter "label=quorate.dev/pod-namespace=$2")
    on "$1" docker exec "$id" /busybox "${@:3}"
}

check_small_update() {
    local n idle_rate
    step "a one-line change to a 200 MB image"
    # Heartbeats add up with time, so without this the result would depend on the machine's speed.
    measure 'sleep 20'
    idle_rate=$((total / elapsed))
    ws 'unset COMPOSE_FILE'
    write_context large $large_bytes
    ws 'cat >compose.yaml' <<<'services: {app: {build: ., deploy: {mode: global}}}'
    measure 'quorate compose up'
    check "the counter has seen the whole image" test "$uploaded" -gt $large_bytes
    ws 'echo second >line'
    measure 'quorate compose up'
    for n in "${nodes[@]}"; do
        check "m$n runs the new line" eventually prints '^second$' in_container "$n" large cat /line
    done
    check "the second up has added under 5 MB to the idle traffic" test $((total - idle_rate * elapsed)) -lt $update_limit_bytes
}

holders() { ws 'quorate image ls -o json -n spare' | jq -r '.items[0].nodes | sort | join(" ")'; }

check_lost_holder() {
    local lost kept other sum received
    step "an image outlives a node that holds it"
    write_context spare $spare_bytes
    sum=$(ws 'sha256sum <data')
    check "an image is pushed, and removed from the workstation" ws \
        'docker build --tag spare:1 .; quorate create namespace spare; quorate image push -n spare spare:1; docker rmi spare:1'
    check "two nodes hold it" prints '^m[1-3] m[1-3]$' holders
    read -r lost kept <<<"$(holders | tr -d m)"
    other=$((1 + 2 + 3 - lost - kept))
    received=$(counter $other rx)
    lab power-cut "m$lost"
    check "after the loss of m$lost, a pod is created on m$other" ws 'quorate apply -n spare -f -' <<POD
apiVersion: v1
kind: Pod
metadata: {name: spare}
spec: {nodeName: m$other, containers: [{name: app, image: "spare:1"}]}
POD
    check "it runs, with the same data" eventually prints "^${sum%% *} " in_container $other spare sha256sum /data
    check "m$other has received the image only now" test $(($(counter $other rx) - received)) -gt $spare_bytes
    check "the lost node is deleted" ws "quorate delete node m$lost"
    check "m$other has the second copy" eventually prints "m$other" holders
}
