# Patches of stored objects of the corpus, or of fixtures. A body that is a string is sent as it is.
- object: ConfigMap/settings
  type: json
  bodies:
    - []
    - [{op: add, path: /data/new, value: a}]
    - [{op: add, path: /data/new}]
    - [{op: add, path: /data/new, value: null}]
    - [{op: add, path: /absent/new, value: a}]
    - [{op: add, path: data/new, value: a}]
    - [{op: add, path: /data/new, value: a, extra: b}]
    - [{op: replace, path: /data/absent, value: a}]
    - [{op: replace, path: /metadata/annotations/absent, value: a}]
    - [{op: remove, path: /data/absent}]
    - [{op: remove, path: /metadata/labels/example.com~1tier}]
    - [{op: remove, path: /metadata/finalizers/-1}]
    - [{op: remove, path: /metadata/finalizers/1}]
    - [{op: remove, path: /metadata/finalizers/00}]
    - [{op: add, path: /metadata/finalizers/5, value: example.com/b}]
    - [{op: move, from: /data/mode, path: /data/moved}]
    - [{op: move, from: /data/absent, path: /data/moved}]
    - [{op: copy, from: /data/mode, path: /data/copied}]
    - [{op: copy, path: /data/copied}]
    - [{op: test, path: /data/mode, value: fast}]
    - [{op: test, path: /data/mode, value: slow}]
    - [{op: test, path: /data/absent, value: null}]
    - [{op: unknown, path: /data/mode}]
    - [{path: /data/mode}]
    - [{op: remove}]
    - [{op: replace, path: /kind, value: Secret}]
    - [{op: replace, path: /metadata/uid, value: other}]
    - {op: remove, path: /data/mode}
    - "[{"
    - "[1]"
- object: ConfigMap/settings
  type: merge
  bodies:
    - {}
    - {data: {mode: null, new: a}}
    - {data: null}
    - {data: {mode: 1}}
    - {immutable: true}
    - {metadata: {namespace: other}}
    - {metadata: {resourceVersion: "1"}}
    - {metadata: {creationTimestamp: "2020-01-01T00:00:00Z"}}
    - {metadata: {deletionTimestamp: "2020-01-01T00:00:00Z"}}
    - {metadata: {finalizers: [example.com/other]}}
    - []
    - "{"
- object: Deployment/web
  type: strategic
  bodies:
    - {spec: {template: {spec: {containers: [{name: main, image: "web:2"}]}}}}
    - {spec: {template: {spec: {containers: [{name: second, image: "web:2"}]}}}}
    - {spec: {template: {spec: {containers: [{image: "web:2"}]}}}}
    - {spec: {template: {spec: {containers: [{name: main, $patch: delete}]}}}}
    - {spec: {template: {spec: {containers: [{name: only, image: "web:2"}, {$patch: replace}]}}}}
    - {spec: {template: {spec: {containers: [{name: main, env: [{name: B, value: b}]}]}}}}
    - {spec: {template: {spec: {containers: [{name: main, env: [{name: A, $patch: delete}]}]}}}}
    - {spec: {template: {spec: {containers: [{name: main, ports: [{containerPort: 80, name: http}]}]}}}}
    - {spec: {template: {spec: {$setElementOrder/containers: [{name: main}, {name: b}], containers: [{name: b, image: b}]}}}}
    - {spec: {strategy: {type: Recreate}}}
    - {spec: {strategy: {$retainKeys: [type], type: Recreate}}}
    - {spec: {strategy: {$patch: replace, type: Recreate}}}
    - {spec: {strategy: {$patch: unknown}}}
    - {spec: {selector: {matchLabels: {app: other}}, template: {metadata: {labels: {app: other}}}}}
    - {spec: {replicas: null}}
    - []
# The stored lists are a, b, c. Each comment is the resulting order.
- object: Deployment/lists
  type: strategic
  bodies:
    - {spec: {template: {spec: {containers: [{name: x, image: x}]}}}} # x a b c
    - {spec: {template: {spec: {containers: [{name: b}, {name: x, image: x}]}}}} # a b x c
    - {spec: {template: {spec: {containers: [{name: x, image: x}, {name: b}]}}}} # x a b c
    - {spec: {template: {spec: {containers: [{name: c}, {name: a}]}}}} # b c a
    - {spec: {template: {spec: {containers: [{name: b, $patch: delete}, {name: x, image: x}]}}}} # x a c
    - {spec: {template: {spec: {containers: [{name: x, image: x}, {$patch: replace}, {name: a, image: a}, {name: b, $patch: delete}]}}}} # x a
    - {spec: {template: {spec: {$setElementOrder/containers: [{name: c}, {name: a}]}}}} # b c a
    - {spec: {template: {spec: {$setElementOrder/containers: [{name: x}, {name: b}, {name: a}], containers: [{name: x, image: x}]}}}} # x b a c
    - {spec: {template: {spec: {$setElementOrder/containers: [{name: a}, {name: x}], containers: [{name: x, image: x}]}}}} # a x b c
    - {spec: {template: {spec: {$setElementOrder/containers: [{name: a}, {name: x}], containers: [{name: x, image: x}, {name: c, $patch: delete}]}}}} # a b x
    - {spec: {template: {spec: {containers: [{name: b, $retainKeys: [name, image], image: x}]}}}} # a b c
    - {metadata: {finalizers: [example.com/x]}} # x a b c
    - {metadata: {finalizers: [example.com/c, example.com/x, example.com/a]}} # b c x a
    - {metadata: {$deleteFromPrimitiveList/finalizers: [example.com/b]}} # a c
    - {metadata: {$deleteFromPrimitiveList/finalizers: [example.com/b], finalizers: [example.com/x]}} # x a c
    - {metadata: {$setElementOrder/finalizers: [example.com/c, example.com/a]}} # b c a
    - {metadata: {$setElementOrder/finalizers: [example.com/a, example.com/x], $deleteFromPrimitiveList/finalizers: [example.com/c], finalizers: [example.com/x]}} # a x b
- object: ConfigMap/settings
  type: strategic
  bodies:
    - {metadata: {finalizers: [example.com/other]}}
    - {metadata: {$deleteFromPrimitiveList/finalizers: [example.com/keep]}}
    - {data: {$patch: replace, only: a}}
- {object: Deployment/web, type: merge, subresource: scale, bodies: [{spec: {replicas: 3}}, {spec: {replicas: -1}}]}
- object: Deployment/web
  type: merge
  subresource: status
  bodies: [{status: {replicas: -1}}, {status: {replicas: 1, readyReplicas: 2}}, {spec: {replicas: 9}}]
- object: Pod/env
  type: strategic
  bodies:
    - {spec: {containers: [{name: main, image: "web:2"}]}}
    - {spec: {containers: [{name: second, image: "web:2"}]}}
    - {spec: {activeDeadlineSeconds: 80000}}
    - {spec: {nodeName: worker}}
    - {spec: {schedulingGates: [{name: late}]}}
- {object: Pod/placement, type: merge, bodies: [{spec: {nodeSelector: {more: a}}}]}
- object: Service/web
  type: merge
  bodies:
    - {spec: {type: NodePort}}
    - {spec: {clusterIP: None, clusterIPs: [None]}}
    - {spec: {type: ExternalName, externalName: db.example.com}}
    - {spec: {sessionAffinity: None}}
- {object: Service/public, type: merge, bodies: [{spec: {type: ClusterIP}}, {spec: {type: NodePort}}]}
- {object: Secret/tls, type: merge, bodies: [{stringData: {tls.key: new}}, {type: Opaque}]}
- {object: PersistentVolumeClaim/data, type: merge, bodies: [{spec: {resources: {requests: {storage: 2Gi}}}}]}
- {object: Job/manual, type: merge, bodies: [{spec: {completions: 2}}, {spec: {parallelism: 2}}]}
