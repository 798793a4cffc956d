- apiVersion: v1
  kind: ConfigMap
  metadata:
    name: settings
    namespace: test
    labels: {example.com/tier: front}
    finalizers: [example.com/keep]
  data: {mode: fast}
  binaryData: {blob: AAEC}
- apiVersion: v1
  kind: ConfigMap
  metadata: {name: frozen, namespace: test}
  immutable: true
  data: {mode: fast}
- apiVersion: v1
  kind: Secret
  metadata: {name: opaque, namespace: test}
  type: Opaque
  immutable: true
  data: {token: dGV4dA==}
- apiVersion: v1
  kind: Secret
  metadata: {name: tls, namespace: test}
  type: kubernetes.io/tls
  data: {tls.crt: dGV4dA==, tls.key: dGV4dA==}
- apiVersion: v1
  kind: Secret
  metadata: {name: registry, namespace: test}
  type: kubernetes.io/dockerconfigjson
  data: {.dockerconfigjson: e30=}
- apiVersion: v1
  kind: Secret
  metadata: {name: login, namespace: test}
  type: kubernetes.io/basic-auth
  stringData: {username: user}
- apiVersion: v1
  kind: Secret
  metadata: {name: ssh, namespace: test}
  type: kubernetes.io/ssh-auth
  data: {ssh-privatekey: dGV4dA==}
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata: {name: data, namespace: test}
  spec:
    accessModes: [ReadWriteOnce]
    storageClassName: slow
    volumeMode: Filesystem
    selector: {matchLabels: {disk: ssd}}
    dataSource: {kind: PersistentVolumeClaim, name: original}
    resources: {requests: {storage: 1Gi}}
- apiVersion: v1
  kind: PersistentVolume
  metadata: {name: local}
  spec:
    capacity: {storage: 10Gi}
    accessModes: [ReadWriteOnce]
    persistentVolumeReclaimPolicy: Retain
    storageClassName: manual
    volumeMode: Filesystem
    local: {path: /mnt/disk}
    nodeAffinity:
      required: {nodeSelectorTerms: [{matchExpressions: [{key: host, operator: In, values: [worker]}]}]}
- apiVersion: v1
  kind: PersistentVolume
  metadata: {name: host}
  spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteMany], hostPath: {path: /mnt/data, type: Directory}}
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: slow}
  provisioner: example.com/disks
  parameters: {type: hdd}
  reclaimPolicy: Retain
  volumeBindingMode: WaitForFirstConsumer
  allowVolumeExpansion: true
  mountOptions: [noatime]
  allowedTopologies: [{matchLabelExpressions: [{key: zone, values: [a]}]}]
- apiVersion: storage.k8s.io/v1
  kind: CSIDriver
  metadata: {name: disks.example.com}
  spec:
    attachRequired: false
    podInfoOnMount: true
    fsGroupPolicy: File
    volumeLifecycleModes: [Persistent, Ephemeral]
    tokenRequests: [{audience: vault, expirationSeconds: 3600}]
- apiVersion: storage.k8s.io/v1
  kind: CSINode
  metadata: {name: worker}
  spec: {drivers: [{name: disks.example.com, nodeID: worker, topologyKeys: [zone]}]}
- apiVersion: storage.k8s.io/v1
  kind: CSIStorageCapacity
  metadata: {name: zone-a, namespace: test}
  storageClassName: slow
  capacity: 10Gi
- apiVersion: storage.k8s.io/v1
  kind: VolumeAttachment
  metadata: {name: disk}
  spec: {attacher: disks.example.com, nodeName: worker, source: {persistentVolumeName: host}}
- apiVersion: storage.k8s.io/v1
  kind: VolumeAttributesClass
  metadata: {name: gold}
  driverName: disks.example.com
  parameters: {iops: "500"}
