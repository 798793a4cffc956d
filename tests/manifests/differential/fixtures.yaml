# Stored on both servers before any case runs. Quotas and limits have a namespace of their own, so
# that they apply to no other object.
- {apiVersion: v1, kind: Namespace, metadata: {name: test}}
- {apiVersion: v1, kind: Namespace, metadata: {name: limited}}
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: default, namespace: test}}
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: runner, namespace: test}}
- {apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: important}, value: 1000}
# For the order of lists in patches.yaml.
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: lists, namespace: test, finalizers: [example.com/a, example.com/b, example.com/c]}
  spec:
    replicas: 1
    selector: {matchLabels: {app: lists}}
    template:
      metadata: {labels: {app: lists}}
      spec: {containers: [{name: a, image: "web:1"}, {name: b, image: "web:1"}, {name: c, image: "web:1"}]}
