# Stored on both servers before any case runs. Quotas and limits have a namespace of their own, so
# that they apply to no other object.
- {apiVersion: v1, kind: Namespace, metadata: {name: test}}
- {apiVersion: v1, kind: Namespace, metadata: {name: limited}}
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: default, namespace: test}}
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: runner, namespace: test}}
- {apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: important}, value: 1000}
