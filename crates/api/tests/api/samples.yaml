# The fields that a valid object needs beyond its name, by `KIND` or `API_VERSION/KIND`.
APIService:
  metadata: {name: v1.sample.example.com}
  spec: {group: sample.example.com, version: v1, groupPriorityMinimum: 1, versionPriority: 1}
ClusterRoleBinding: &binding
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: sample}
RoleBinding: *binding
ControllerRevision: {revision: 1, data: {}}
CustomResourceDefinition:
  metadata: {name: samples.denied.example.com}
  spec:
    group: denied.example.com
    scope: Cluster
    names: {plural: samples, kind: Sample}
    versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
Pod: &pod
  metadata: {labels: {app: sample}}
  spec:
    containers: [{name: main, image: sample, resources: {requests: {cpu: 100m}}}]
PodTemplate: {template: *pod}
ReplicationController: {spec: {template: *pod}}
Deployment: &workload
  spec: {selector: {matchLabels: {app: sample}}, template: *pod}
DaemonSet: *workload
ReplicaSet: *workload
StatefulSet: *workload
Job: &job
  spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: sample}]}}}
CronJob: {spec: {schedule: "@daily", jobTemplate: *job}}
EndpointSlice: {addressType: IPv4, endpoints: []}
v1/Event: {involvedObject: {kind: Pod, namespace: default, name: sample}}
events.k8s.io/v1/Event:
  regarding: {kind: Pod, namespace: default, name: sample}
  eventTime: "2026-01-01T00:00:00.000000Z"
  reportingController: example.com/test
  reportingInstance: test
  action: Test
  reason: Test
  type: Normal
FlowSchema: {spec: {priorityLevelConfiguration: {name: sample}}}
PriorityLevelConfiguration: {spec: {type: Limited, limited: {limitResponse: {type: Reject}}}}
HorizontalPodAutoscaler:
  spec: {maxReplicas: 2, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: sample}}
Ingress: {spec: {defaultBackend: {service: {name: sample, port: {number: 80}}}}}
IngressClass: {spec: {controller: example.com/sample}}
LimitRange: {spec: {limits: []}}
NetworkPolicy: {spec: {podSelector: {}}}
PersistentVolume:
  spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, hostPath: {path: /sample}}
PersistentVolumeClaim:
  spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
PodDisruptionBudget: {spec: {minAvailable: 1}}
PriorityClass: {value: 1}
RuntimeClass: {handler: sample}
Service: {spec: {ports: [{port: 80}]}}
StorageClass: {provisioner: example.com/sample}
CSIStorageCapacity: {storageClassName: sample}
VolumeAttachment:
  spec: {attacher: sample.example.com, nodeName: sample, source: {persistentVolumeName: sample}}
VolumeAttributesClass: {driverName: sample.example.com, parameters: {iops: "500"}}
CertificateSigningRequest:
  spec:
    signerName: example.com/sample
    usages: [client auth]
    request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlHUU1FUUNBUUF3RVRFUE1BMEdBMVVFQXd3R2MyRnRjR3hsTUNvd0JRWURLMlZ3QXlFQTFmcWVoTU9CeHJRdwo3T0psWmIrVDUwYnlVbkVoNkVTb2w2UFJUbkZON1gyZ0FEQUZCZ01yWlhBRFFRQ0hNenIvQ1RVcVVhZTI3N3EzClBUODltdUp6VXA2UjZKSlBIMHpyemVYMGZwNGgzYlRERThDa0ZhUU1NcUVaLzlRNFlnZ2p3dUFUeHVqUDZzczMKekFVQQotLS0tLUVORCBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0K
IPAddress: {metadata: {name: 192.0.2.1}, spec: {parentRef: {resource: services, name: sample}}}
ServiceCIDR: {spec: {cidrs: [192.0.2.0/24]}}
