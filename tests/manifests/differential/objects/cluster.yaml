- apiVersion: v1
  kind: Namespace
  metadata: {name: team, labels: {pod-security.kubernetes.io/warn: baseline}}
- apiVersion: v1
  kind: Node
  metadata: {name: worker}
  spec:
    unschedulable: true
    providerID: example://worker
    podCIDR: 10.244.200.0/24
    podCIDRs: [10.244.200.0/24]
    taints: [{key: dedicated, value: db, effect: NoSchedule}]
- apiVersion: v1
  kind: ServiceAccount
  metadata: {name: robot, namespace: test}
  automountServiceAccountToken: false
  imagePullSecrets: [{name: registry}]
  secrets: [{name: opaque}]
- apiVersion: v1
  kind: Event
  metadata: {name: started, namespace: test}
  involvedObject: {apiVersion: v1, kind: Pod, name: env, namespace: test}
  type: Normal
  reason: Started
  message: Started the container
  count: 1
  source: {component: agent}
  firstTimestamp: "2025-01-01T00:00:00Z"
- apiVersion: coordination.k8s.io/v1
  kind: Lease
  metadata: {name: leader, namespace: test}
  spec:
    holderIdentity: one
    leaseDurationSeconds: 15
    leaseTransitions: 1
    renewTime: "2025-01-01T00:00:00.000000Z"
- apiVersion: v1
  kind: LimitRange
  metadata: {name: limits, namespace: limited}
  spec:
    limits:
      - type: Container
        min: {cpu: 100m}
        defaultRequest: {cpu: 200m}
        default: {cpu: 400m}
        max: {cpu: "2"}
        maxLimitRequestRatio: {cpu: "4"}
      - {type: PersistentVolumeClaim, max: {storage: 10Gi}}
- apiVersion: v1
  kind: ResourceQuota
  metadata: {name: quota, namespace: limited}
  spec:
    hard: {pods: "10", requests.cpu: "4"}
    scopes: [NotTerminating]
    scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: In, values: [important]}]}
- apiVersion: scheduling.k8s.io/v1
  kind: PriorityClass
  metadata: {name: batch}
  value: 100
  preemptionPolicy: Never
  description: Waits for its turn
- apiVersion: node.k8s.io/v1
  kind: RuntimeClass
  metadata: {name: sandbox}
  handler: runsc
  overhead: {podFixed: {memory: 64Mi}}
  scheduling: {nodeSelector: {sandbox: "true"}, tolerations: [{key: sandbox, operator: Exists}]}
- apiVersion: rbac.authorization.k8s.io/v1
  kind: Role
  metadata: {name: reader, namespace: test}
  rules: [{apiGroups: [apps], resources: [deployments], resourceNames: [web], verbs: [get]}]
- apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRole
  metadata: {name: monitor}
  rules: [{nonResourceURLs: [/metrics], verbs: [get]}]
- apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRole
  metadata: {name: combined}
  aggregationRule: {clusterRoleSelectors: [{matchLabels: {combine: "true"}}]}
- apiVersion: rbac.authorization.k8s.io/v1
  kind: RoleBinding
  metadata: {name: readers, namespace: test}
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: reader}
  subjects:
    - {kind: ServiceAccount, name: robot, namespace: test}
    - {apiGroup: rbac.authorization.k8s.io, kind: User, name: alice}
- apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRoleBinding
  metadata: {name: monitors}
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: monitor}
  subjects: [{kind: ServiceAccount, name: robot, namespace: test}, {kind: Group, name: operators}]
- apiVersion: flowcontrol.apiserver.k8s.io/v1
  kind: PriorityLevelConfiguration
  metadata: {name: reports}
  spec:
    type: Limited
    limited:
      nominalConcurrencyShares: 5
      lendablePercent: 20
      borrowingLimitPercent: 50
      limitResponse: {type: Queue, queuing: {queues: 16, handSize: 2, queueLengthLimit: 20}}
- apiVersion: flowcontrol.apiserver.k8s.io/v1
  kind: FlowSchema
  metadata: {name: reports}
  spec:
    priorityLevelConfiguration: {name: reports}
    matchingPrecedence: 5000
    distinguisherMethod: {type: ByUser}
    rules:
      - subjects: [{kind: ServiceAccount, serviceAccount: {namespace: test, name: reports}}]
        resourceRules: [{verbs: [list], apiGroups: [apps], resources: [deployments], namespaces: [test]}]
        nonResourceRules: [{verbs: [get], nonResourceURLs: [/metrics]}]
- apiVersion: certificates.k8s.io/v1
  kind: CertificateSigningRequest
  metadata: {name: sample}
  spec:
    signerName: example.com/sample
    expirationSeconds: 3600
    usages: [client auth, digital signature]
    request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlHUU1FUUNBUUF3RVRFUE1BMEdBMVVFQXd3R2MyRnRjR3hsTUNvd0JRWURLMlZ3QXlFQTFmcWVoTU9CeHJRdwo3T0psWmIrVDUwYnlVbkVoNkVTb2w2UFJUbkZON1gyZ0FEQUZCZ01yWlhBRFFRQ0hNenIvQ1RVcVVhZTI3N3EzClBUODltdUp6VXA2UjZKSlBIMHpyemVYMGZwNGgzYlRERThDa0ZhUU1NcUVaLzlRNFlnZ2p3dUFUeHVqUDZzczMKekFVQQotLS0tLUVORCBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0K
