# Known differences. `documented` is a phrase of docs/reference/compatibility.md.

# Verdicts. They count as unequal.
- documented: PUT of a CRD, Lease or PodDisruptionBudget without a `resourceVersion`
  differences:
    - 'accepted: CustomResourceDefinition update-by-put . unchanged'
    - 'accepted: Lease update-by-put . unchanged'
    - 'accepted: PodDisruptionBudget update-by-put . unchanged'
- documented: PUT of a Job without its generated selector
  differences: ['accepted: Job update-by-put . unchanged']
- documented: negative or inconsistent counts in a write to `status`
  differences: ['accepted: Deployment update-by-merge-patch/status *']
- documented: a JSON patch that removes a stored `false`
  differences: ['accepted: Deployment update .spec.paused removed']
- documented: loopback addresses in Endpoints and EndpointSlices
  differences: ['accepted: Endpoint* create * ="127.0.0.1"']
- documented: a CRD rule that names a field which the schema lacks
  differences:
    - 'accepted: CustomResourceDefinition * *.properties.spec.properties removed'
    - 'accepted: CustomResourceDefinition create *.properties.spec.properties ={}'
    - 'accepted: CustomResourceDefinition * *.properties.spec.properties.size removed'
- documented: '`L`, `W`, `#`, the weekday 7'
  differences:
    - 'accepted: CronJob create .spec.schedule ="0 0 * * 7"'
    - 'accepted: CronJob create .spec.schedule ="0 0 L * *"'
    - 'accepted: CronJob create .spec.schedule ="0 0 15W * *"'
    - 'accepted: CronJob create .spec.schedule ="0 0 * * 1#2"'
- documented: an autoscaler whose `scaleTargetRef.apiVersion` has no group
  differences: ['accepted: HorizontalPodAutoscaler * .spec.scaleTargetRef.apiVersion *']
- documented: a JSON patch path without a leading `/`, or with leading zeros in an index
  differences:
    - 'refused: ConfigMap update-by-json-patch *"path":"data/new"*'
    - 'refused: ConfigMap update-by-json-patch *"path":"/metadata/finalizers/00"*'
- documented: a Job with an empty manual selector
  differences: ['refused: Job create .spec.selector* ={}', 'refused: Job create .spec.selector.matchLabels* removed']
- documented: a StatefulSet with a negative `revisionHistoryLimit`
  differences: ['refused: StatefulSet * .spec.revisionHistoryLimit =-1']
- documented: two claim templates of one name
  differences: ['refused: StatefulSet create .spec.volumeClaimTemplates[] duplicated']
- documented: a LimitRange without a name
  differences:
    - 'refused: LimitRange create .metadata* removed'
    - 'refused: LimitRange create .metadata ={}'
    - 'refused: LimitRange create .metadata.name =""'
- documented: the quota scope `VolumeAttributesClass`
  differences: ['refused: ResourceQuota create *"VolumeAttributesClass"*']
- documented: no SCTP Services
  differences: ['refused: Service create *"SCTP"*']
- documented: an invalid `nodePort` in a dry run
  differences:
    - 'refused: Service create .spec.ports[].nodePort =-1'
    - 'refused: Service create .spec.ports[].nodePort =70000'
- documented: two variables of one name in a ValidatingAdmissionPolicy
  differences: ['refused: ValidatingAdmissionPolicy * .spec.variables[] duplicated']
- documented: a change to the `spec` of a CertificateSigningRequest
  differences: ['refused: CertificateSigningRequest update* .spec*']

# Results.
- documented: Every kind has `metadata.generation`
  differences: ['result: * .metadata.generation: null vs *']
- documented: does not rise in EndpointSlices, PodTemplates and webhook configurations
  differences:
    - 'result: EndpointSlice update .metadata.generation: 2 vs 1'
    - 'result: PodTemplate update .metadata.generation: 2 vs 1'
    - 'result: *WebhookConfiguration update .metadata.generation: 2 vs 1'
- documented: rises with every change of a CSIDriver's spec
  differences: ['result: CSIDriver update .metadata.generation: 1 vs 2']
- documented: A VolumeAttributesClass has no protection finalizer
  differences: ['result: VolumeAttributesClass * .metadata.finalizers[]: "kubernetes.io/vac-protection" vs null']
- documented: Some empty values that Kubernetes always prints are omitted
  differences:
    - 'result: *.metadata: {} vs null'
    - 'result: *.resourceFieldRef.divisor: "0" vs null'
    - 'result: ControllerRevision * .revision: 0 vs null'
    - 'result: CustomResourceDefinition create .status.acceptedNames.*: "" vs null'
    - 'result: Event * .reporting*: "" vs null'
    - 'result: Event * .source: {} vs null'
    - 'result: Lease * .spec: {} vs null'
    - 'result: Node create .status.daemonEndpoints.kubeletEndpoint.Port: 0 vs null'
    - 'result: Node create .status.nodeInfo.*: "" vs null'
    - 'result: StatefulSet * .spec.ordinals.start: 0 vs null'
    - 'result: StatefulSet create .spec.serviceName: "" vs null'
- documented: 'Templates get `enableServiceLinks: true`'
  differences: ['result: *emplate.spec.enableServiceLinks: null vs true']
- documented: Pods get no default tolerations
  differences:
    - 'result: Pod * .spec.tolerations[]: {*"key":"node.kubernetes.io/*} vs null'
    # The default tolerations shift those that an update appends.
    - 'result: Pod update .spec.tolerations[]*'
- documented: The quantity `+1` is stored as `1`
  differences: ['result: Pod create *: "+1" vs "1"']
- documented: '`deprecated.daemonset.template.generation`'
  differences: ['result: DaemonSet * .metadata.annotations.deprecated.daemonset.template.generation: * vs null']
- documented: CRDs have their cleanup finalizer from creation
  differences: ['result: CustomResourceDefinition * .metadata.finalizers[]: null vs "customresourcecleanup.*']
- documented: A new Node has no `not-ready` taint
  differences: ['result: Node create .spec.taints[]: {*"node.kubernetes.io/not-ready"} vs null']
- documented: A new PV has no `lastPhaseTransitionTime`
  differences: ['result: PersistentVolume create .status.lastPhaseTransitionTime: * vs null']
- documented: A PVC keeps a `dataSource` of an unknown kind
  differences: ['result: PersistentVolumeClaim create .spec.dataSource.*: null vs *']
- documented: A PVC without a class gets `local`
  differences: ['result: PersistentVolumeClaim create .spec.storageClassName: null vs "local"']
- documented: An empty `reclaimPolicy` of a StorageClass becomes `Delete`
  differences: ['result: StorageClass create .reclaimPolicy: "" vs "Delete"']
- documented: A headless Service without a selector is single-stack
  differences:
    - 'result: Service create .spec.ipFamilies[]: "IPv6" vs null'
    - 'result: Service create .spec.ipFamilyPolicy: "RequireDualStack" vs "SingleStack"'
- documented: An update to a negative `nodePort` keeps the stored one
  differences:
    - 'result: Service update .spec.ports[].nodePort: -1 vs *'
