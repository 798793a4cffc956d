# One valid object of each kind, for growth.rs.
#
# NAME becomes the name of the round, and POD a copy of the Pod's spec. A list grows by copies of its
# first item, and a map by copies of the member whose key contains x0. Each copy gets its own x0,
# 198.18.0.1 and 1024. Every object also gets labels, annotations and managedFields.
#
# No container starts, and no webhook, policy or FlowSchema matches a request.
apiVersion: v1
kind: Pod
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: x0
    image: guards.invalid/none
    imagePullPolicy: Never
    args: [$(x0)]
    env: [{name: x0, value: a}]
    envFrom: [{prefix: x0, configMapRef: {name: NAME, optional: true}}]
    ports: [{containerPort: 1024}]
    volumeMounts: [{name: files, mountPath: /x0}]
  volumes:
  - {name: x0, emptyDir: {}}
  - {name: files, configMap: {name: NAME, optional: true, items: [{key: x0, path: x0}]}}
  hostAliases: [{ip: 198.18.0.1, hostnames: [x0]}]
  tolerations: [{key: x0, operator: Exists}]
  affinity:
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 1
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector: {matchExpressions: [{key: x0, operator: In, values: [x0]}]}
---
{apiVersion: v1, kind: PodTemplate, template: {spec: POD}}
---
apiVersion: v1
kind: ReplicationController
spec: {template: {metadata: {labels: {app: rc-NAME}}, spec: POD}}
---
apiVersion: apps/v1
kind: ReplicaSet
spec:
  selector: {matchLabels: {app: rs-NAME}}
  template: {metadata: {labels: {app: rs-NAME, x0: a}}, spec: POD}
---
apiVersion: apps/v1
kind: Deployment
spec:
  selector: {matchLabels: {app: deploy-NAME}}
  template: {metadata: {labels: {app: deploy-NAME, x0: a}}, spec: POD}
---
apiVersion: apps/v1
kind: DaemonSet
spec:
  selector: {matchLabels: {app: ds-NAME}}
  template: {metadata: {labels: {app: ds-NAME, x0: a}}, spec: POD}
---
apiVersion: apps/v1
kind: StatefulSet
spec:
  serviceName: NAME
  selector: {matchLabels: {app: sts-NAME}}
  template: {metadata: {labels: {app: sts-NAME, x0: a}}, spec: POD}
---
apiVersion: batch/v1
kind: Job
spec:
  template:
    spec:
      restartPolicy: Never
      containers:
      - {name: x0, image: guards.invalid/none, imagePullPolicy: Never, args: [x0]}
  podFailurePolicy:
    rules: [{action: Ignore, onPodConditions: [{type: x0, status: "True"}]}]
---
apiVersion: batch/v1
kind: CronJob
spec:
  schedule: "* * * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: Never
          containers: [{name: x0, image: guards.invalid/none, imagePullPolicy: Never, args: [x0]}]
---
{apiVersion: apps/v1, kind: ControllerRevision, revision: 1, data: {nested: {}, list: [{x0: a}]}}
---
{apiVersion: v1, kind: Namespace}
---
{apiVersion: v1, kind: Node, spec: {unschedulable: true, taints: [{key: x0, value: a, effect: NoSchedule}]}}
---
apiVersion: v1
kind: Service
spec: {selector: {x0: a}, ports: [{name: x0, port: 1024}]}
---
apiVersion: v1
kind: Endpoints
metadata: {name: manual-NAME}
subsets: [{addresses: [{ip: 198.18.0.1, hostname: x0}], ports: [{name: x0, port: 1024}]}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {labels: {kubernetes.io/service-name: NAME}}
addressType: IPv4
endpoints: [{addresses: [198.18.0.1], hostname: x0}]
ports: [{name: x0, port: 1024}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
spec:
  tls: [{hosts: [x0.example.com], secretName: x0}]
  rules:
  - host: x0.example.com
    http: {paths: [{path: /x0, pathType: Prefix, backend: {service: {name: x0, port: {number: 80}}}}]}
---
{apiVersion: networking.k8s.io/v1, kind: IngressClass, spec: {controller: example.com/x0}}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
spec:
  podSelector: {}
  ingress:
  - from: [{podSelector: {matchExpressions: [{key: x0, operator: NotIn, values: [x0]}]}}]
    ports: [{port: 1024}]
  egress:
  - to: [{ipBlock: {cidr: 198.18.0.1/32}}, {ipBlock: {cidr: 198.0.0.0/8, except: [198.18.0.1/32]}}]
---
{apiVersion: v1, kind: Event, involvedObject: {kind: Pod, namespace: guards, name: NAME}, reason: a, message: a}
---
{apiVersion: v1, kind: ConfigMap, data: {x0: a}}
---
{apiVersion: v1, kind: Secret, stringData: {x0: a}}
---
{apiVersion: v1, kind: ServiceAccount, secrets: [{name: x0}], imagePullSecrets: [{name: x0}]}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: NAME}
  maxReplicas: 1
  metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
spec: {maxUnavailable: 1, selector: {matchExpressions: [{key: x0, operator: NotIn, values: [x0]}]}}
---
apiVersion: v1
kind: ResourceQuota
metadata: {namespace: guards-limits}
spec: {hard: {count/x0.example.com: "1"}}
---
apiVersion: v1
kind: LimitRange
metadata: {namespace: guards-limits}
spec: {limits: [{type: Container, max: {example.com/x0: "1"}}]}
---
apiVersion: v1
kind: PersistentVolumeClaim
spec:
  storageClassName: none
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Mi}}
  selector: {matchExpressions: [{key: x0, operator: In, values: [x0]}]}
---
apiVersion: v1
kind: PersistentVolume
spec:
  storageClassName: unused
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Mi}
  hostPath: {path: /nonexistent/x0}
  nodeAffinity:
    required: {nodeSelectorTerms: [{matchExpressions: [{key: x0, operator: In, values: [x0]}]}]}
---
{apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: example.com/none, parameters: {x0: a}, mountOptions: [x0]}
---
{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, value: 1, description: a}
---
apiVersion: node.k8s.io/v1
kind: RuntimeClass
handler: x0
scheduling: {nodeSelector: {x0: a}, tolerations: [{key: x0, operator: Exists}]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
rules: [{apiGroups: [x0], resources: [x0], verbs: [x0], resourceNames: [x0]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
rules: [{apiGroups: [x0], resources: [x0], verbs: [x0]}, {nonResourceURLs: [/x0], verbs: [x0]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
roleRef: {kind: Role, name: NAME}
subjects: [{kind: User, name: x0}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
roleRef: {kind: ClusterRole, name: NAME}
subjects: [{kind: Group, name: x0}]
---
{apiVersion: coordination.k8s.io/v1, kind: Lease, spec: {holderIdentity: a}}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.NAME.example.com}
spec:
  group: NAME.example.com
  version: v1
  groupPriorityMinimum: 100
  versionPriority: 1
  service: {namespace: guards, name: none}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [x0], apiVersions: [x0], resources: [x0], operations: [CREATE]}]
  variables: [{name: x0, expression: "'x0'"}]
  validations: [{expression: "'x0' != ''", message: a}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
spec:
  policyName: NAME
  validationActions: [Warn]
  matchResources:
    resourceRules: [{apiGroups: [x0], apiVersions: [x0], resources: [x0], operations: [CREATE]}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
webhooks:
- name: x0.example.com
  sideEffects: None
  admissionReviewVersions: [v1]
  clientConfig: {service: {namespace: guards, name: none, path: /x0}}
  rules: [{apiGroups: [x0], apiVersions: [x0], resources: [x0], operations: [CREATE]}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
webhooks:
- name: x0.example.com
  sideEffects: None
  admissionReviewVersions: [v1]
  clientConfig: {service: {namespace: guards, name: none}}
  rules: [{apiGroups: [x0], apiVersions: [x0], resources: [x0], operations: [CREATE]}]
  matchConditions: [{name: x0, expression: "'x0' != ''"}]
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
spec:
  priorityLevelConfiguration: {name: NAME}
  rules:
  - subjects: [{kind: User, user: {name: x0}}]
    resourceRules: [{apiGroups: [x0], resources: [x0], verbs: [get], namespaces: [x0]}]
    nonResourceRules: [{nonResourceURLs: [/x0], verbs: [get]}]
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
spec: {type: Limited, limited: {nominalConcurrencyShares: 1, limitResponse: {type: Reject}}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: NAME.guards.example.com}
spec:
  group: guards.example.com
  scope: Namespaced
  names: {plural: NAME, kind: KindNAME, shortNames: [NAME-x0]}
  versions:
  - name: v1
    served: true
    storage: true
    additionalPrinterColumns: [{name: x0, type: string, jsonPath: .x0}]
    schema:
      openAPIV3Schema:
        type: object
        properties: {x0: {type: string, description: a, pattern: x0, enum: [x0]}}
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
spec: {tokenRequests: [{audience: x0}], volumeLifecycleModes: [Persistent]}
---
apiVersion: storage.k8s.io/v1
kind: CSINode
spec: {drivers: [{name: x0, nodeID: a, topologyKeys: [x0]}]}
---
apiVersion: storage.k8s.io/v1
kind: CSIStorageCapacity
storageClassName: a
nodeTopology: {matchLabels: {x0: a}}
---
apiVersion: storage.k8s.io/v1
kind: VolumeAttachment
spec: {attacher: a, nodeName: a, source: {persistentVolumeName: a}}
---
{apiVersion: storage.k8s.io/v1, kind: VolumeAttributesClass, driverName: a, parameters: {x0: a}}
---
apiVersion: certificates.k8s.io/v1
kind: CertificateSigningRequest
spec:
  signerName: example.com/a
  usages: [client auth]
  request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlHUU1FUUNBUUF3RVRFUE1BMEdBMVVFQXd3R2MyRnRjR3hsTUNvd0JRWURLMlZ3QXlFQTFmcWVoTU9CeHJRdwo3T0psWmIrVDUwYnlVbkVoNkVTb2w2UFJUbkZON1gyZ0FEQUZCZ01yWlhBRFFRQ0hNenIvQ1RVcVVhZTI3N3EzClBUODltdUp6VXA2UjZKSlBIMHpyemVYMGZwNGgzYlRERThDa0ZhUU1NcUVaLzlRNFlnZ2p3dUFUeHVqUDZzczMKekFVQQotLS0tLUVORCBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0K
---
{apiVersion: networking.k8s.io/v1, kind: ServiceCIDR, spec: {cidrs: [192.0.2.0/24]}}
---
apiVersion: networking.k8s.io/v1
kind: IPAddress
metadata: {name: 192.0.2.1}
spec: {parentRef: {resource: a, name: a}}
---
apiVersion: quorate.dev/v1
kind: Operation
spec: {type: PruneBackups, claims: [x0], remove: [x0]}
---
apiVersion: quorate.dev/v1
kind: Release
spec:
  project: NAME
  commit: a
  keep: [x0]
  shared:
    - apiVersion: networking.k8s.io/v1
      kind: NetworkPolicy
      metadata: {name: NAME-x0, namespace: guards, labels: {compose.quorate.dev/project: NAME}}
      spec: {podSelector: {matchLabels: {x0: a}}}
---
# A custom resource; growth.rs has its CRD.
{apiVersion: guards.example.com/v1, kind: Blob, spec: {nested: {}, list: [{x0: a}], numbers: [1024]}}
