#!/usr/bin/env bash
# Runs inside the virtual machine of cgroup2.sh, which takes the last line for the result.
set -euo pipefail
cd "$(dirname "$0")"
# shellcheck source=tests/machines/checks.sh
. ./checks.sh
mib=$((1024 * 1024))
# Under emulation, each run of the CLI takes CPU time that the cluster needs.
poll_interval=5

diagnose() {
    step "Docker's and the kernel's last log lines"
    journalctl --no-pager --output cat --lines 10 --unit docker
    dmesg | tail -n 10
    command -v quorate >/dev/null || return 0
    tail -n 25 /root/cluster/*/log
    step "pods, events and status"
    quorate get pods -o wide
    quorate get events | tail -n 20
    quorate status
}
trap '[ $? = 0 ] || { set +e; diagnose; }' EXIT

# Asks the kernel, because Docker can miss the OOM event of a container that exits at once.
docker_kills() {
    ! docker run --rm --network none --memory 32m busybox:local /bin/busybox dd if=/dev/zero of=/dev/null bs=64M count=1 &&
        prints 'Memory cgroup out of memory: Killed process [0-9]+ \(busybox\)' dmesg
}

step "Linux $(uname -r), Docker $(docker version --format '{{.Server.Version}}')"
check "cgroup v2 has the cpu, memory and pids controllers" prints 'cpu .*memory .*pids' cat /sys/fs/cgroup/cgroup.controllers
check "Docker uses it through systemd" prints '^2 systemd$' docker info --format '{{.CgroupVersion}} {{.CgroupDriver}}'
check "an image is imported" sh -c 'tar -C /usr -c bin/busybox | docker import - busybox:local'
check "a plain container is killed at its memory limit" docker_kills
if ! command -v quorate >/dev/null; then
    step "passed, without Quorate"
    exit
fi

field() { quorate get "$1" -o "jsonpath={$2}"; } # field OBJECT PATH
container() { docker ps --quiet --filter label=quorate.dev/role=app --filter "label=quorate.dev/pod-name=$1"; }
cgroup_of() { echo "/sys/fs/cgroup$(cut -d : -f 3 "/proc/$(docker inspect --format '{{.State.Pid}}' "$(container "$1")")/cgroup")"; }

# In a second process of the container. dd keeps its buffer while it waits for the pipe.
allocate() { # allocate POD BYTES
    docker exec --detach "$(container "$1")" /bin/busybox sh -c "busybox dd if=/dev/zero bs=$2 count=1 iflag=fullblock | busybox sleep inf"
}

step "a cluster"
# The pods get a small part of the machine, so that their memory pressure does not starve the master.
printf '[Slice]\nMemoryMax=512M\n' >/run/systemd/system/pods.slice
systemctl daemon-reload
systemctl start pods.slice
check "quorate up" env QUORATE_CGROUP_ROOT=/pods.slice quorate up --dir /root/cluster --masters 1 --nodes 1 --wait "${timeout}s"
check "the pods are created" eventually quorate apply -f cgroup2.yaml
for name in limited greedy bystander; do
    check "the pod $name runs" eventually prints '^Running$' field "pod/$name" .status.phase
done
bystander=$(container bystander)

step "limits"
group=$(cgroup_of limited)
pod_group=$(dirname "$group")
node_group=$(echo /sys/fs/cgroup/pods.slice/*quorate*.slice)
echo "      $group"
check "the container's memory.max is 64 MiB" prints "^$((64 * mib))$" cat "$group/memory.max"
check "the container's cpu.max is half a CPU" prints '^50000 100000$' cat "$group/cpu.max"
check "the pod's memory.max is 64 MiB" prints "^$((64 * mib))$" cat "$pod_group/memory.max"
check "the pod's cpu.max is half a CPU" prints '^50000 100000$' cat "$pod_group/cpu.max"
check "the pod has a pids.max" prints '^[0-9]+$' cat "$pod_group/pids.max"
check "all pods together have a pids.max" prints '^[0-9]+$' cat "$node_group/pids.max"
check "all pods together have a memory.max" prints '^[0-9]+$' cat "$node_group/memory.max"
docker exec --detach "$(container limited)" /bin/busybox sh -c 'busybox timeout 20 busybox yes >/dev/null'
check "a busy container is throttled" eventually prints '^nr_throttled [1-9]' cat "$group/cpu.stat" "$pod_group/cpu.stat"

step "an OOM kill"
check "the container's memory.oom.group is 1" eventually prints '^1$' cat "$group/memory.oom.group"
# The whole container may be killed before docker exec returns.
allocate limited $((128 * mib)) || true
check "the whole container ends as OOMKilled" \
    eventually prints '^OOMKilled$' field pod/limited '.status.containerStatuses[0].state.terminated.reason'

step "an eviction"
# Leaves half of the threshold of 100 MiB, so that the kernel has no reason to kill.
used=$(awk '$1 == "anon" { print $2 }' "$node_group/memory.stat")
allocate greedy $(($(cat "$node_group/memory.max") - used - 50 * mib))
check "the pod without requests is evicted" eventually prints '^Evicted$' field pod/greedy .status.reason
check "the reason is memory" prints memory field pod/greedy .status.message
check "the node reports MemoryPressure" \
    eventually prints '^True$' field node/n1 '.status.conditions[?(@.type=="MemoryPressure")].status'
check "the pod within its request still runs" prints "^$bystander$" container bystander
step "passed"
