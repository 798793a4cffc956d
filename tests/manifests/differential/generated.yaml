# Differences in values that a server or a controller generates.
- 'result: * .metadata.uid: "* vs "*'
- 'result: * .metadata.creationTimestamp: "* vs "*'
- 'result: * .metadata.resourceVersion: *'
- 'result: * .metadata.managedFields[]*'
- 'result: Job * *controller-uid: "* vs "*'
- 'result: Pod create .status.conditions[].lastTransitionTime: "* vs "*'
- 'result: Service * .spec.clusterIP*: "10.* vs "10.*'
- 'result: Service * .spec.healthCheckNodePort: 3* vs 3*'
- 'result: Service * .spec.ports[].nodePort: 3* vs 3*'
# The test is another user on each server.
- 'result: CertificateSigningRequest * .spec.username: *'
- 'result: CertificateSigningRequest * .spec.uid: *'
- 'result: CertificateSigningRequest * .spec.groups*'
- 'result: CertificateSigningRequest * .spec.extra*'
# Quorate's controllers act on the stored corpus; kube-apiserver runs without controllers.
- 'result: * update* .status*'
- 'result: Deployment update* .metadata.annotations.deployment.kubernetes.io/revision: null vs *'
- 'result: Node update* .spec.taints[]*'
