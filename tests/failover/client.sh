#!/usr/bin/env bash
# Runs one client of clients.py: client.sh NAME. It reports progress in lines of the form "ACTIVITY VALUE".
# ROUND is unique to the fault, and BYSTANDER is the URL of a master that the fault spares.
set -euo pipefail
here=$(dirname "$0")
name=$1
readlink /proc/self/ns/pid

export HOME=$WORK/$name QUORATE_CLUSTER=$WORK/$name/$ROUND
export KUBECONFIG=$QUORATE_CLUSTER/kubeconfig
mkdir -p "$HOME"
cp -r /run/lab/shared/user "$QUORATE_CLUSTER"

in_cluster() { env -u KUBECONFIG KUBERNETES_SERVICE_HOST="$SERVICE_IP" KUBERNETES_SERVICE_PORT=443 "$@"; }
rest() { "$REST_PYTHON" "$here/rest_client.py" "$@"; }

operator() {
    cat >"$HOME/config" <<YAML
apiVersion: kubescheduler.config.k8s.io/v1
kind: KubeSchedulerConfiguration
leaderElection: {resourceNamespace: default, resourceName: $ROUND}
profiles: [{schedulerName: unused}]
YAML
    in_cluster "$SCHEDULER" --config "$HOME/config" --secure-port 0 --feature-gates DynamicResourceAllocation=false 2>&1 |
        sed -u 's/.*successfully acquired lease/holds/; s/.*failed to renew lease/lost/'
}

# kubectl writes a line in pieces, which would mix with those of another.
kubectl() { "$KUBECTL" "$@" | grep --line-buffered ''; }

kubectl_writes() {
    while sleep 0.5; do
        kubectl "$@" patch configmap written --patch "{\"data\": {\"$name\": \"$EPOCHREALTIME\"}}" \
            -o 'jsonpath=write {.metadata.resourceVersion}{"\n"}' || echo "kubectl failed"
    done
}

workstation() {
    quorate kubeconfig --failover >"$HOME/kubeconfig"
    KUBECONFIG=$HOME/kubeconfig
    kubectl_writes &
    kubectl get configmap watched --watch -o 'jsonpath=watch {.metadata.resourceVersion}{"\n"}'
}

port_forward() {
    quorate port-forward counter 8080:80 | {
        read -r _
        cat </dev/tcp/127.0.0.1/8080
        echo "the connection was closed"
    }
}

lock() {
    local pki=/run/lab/shared/cluster/pki
    ETCDCTL_API=3 etcdctl --cacert $pki/ca.crt --cert $pki/admin.crt --key $pki/admin.key --dial-timeout 30s \
        --endpoints "$1" lock "$name-$ROUND" | sed -u 's/^/holds /'
}

case $name in
    control) rest --server "$BYSTANDER" --write watched ;;
    operator) operator ;;
    python) in_cluster "$REST_PYTHON" "$here/rest_client.py" ;;
    kubectl) workstation ;;
    user-add) kubectl_writes --request-timeout 3s ;;
    api-address) rest --server "https://$API_ADDRESS:7001" --keepalive ;;
    port-7000) rest --server https://127.0.0.1:7000 ;;
    grpc) "$GRPC_PYTHON" "$here/grpc_client.py" ;;
    logs) quorate logs --follow --tail 1 counter ;;
    exec) quorate exec counter -- /bin/busybox sh /count ;;
    port-forward) port_forward ;;
    lock-7000) lock https://127.0.0.1:7000 ;;
    lock-direct) lock "$MASTERS" ;;
    lock-bystander) lock "$BYSTANDER" ;;
    *) echo "unknown client $name" >&2; exit 2 ;;
esac
