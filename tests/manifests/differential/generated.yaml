# Differences in values that a server or a controller generates.
- 'result: * .metadata.uid: "* vs "*'
- 'result: * .metadata.creationTimestamp: "* vs "*'
- 'result: * .metadata.resourceVersion: *'
- 'result: * .metadata.managedFields[]*'
