# A bare pod and a Job that does not end. Neither may be replaced, so an outage must leave them alone.
apiVersion: v1
kind: Pod
metadata: {name: bare}
spec:
  containers:
    - name: sleep
      image: busybox:local
      command: [busybox, sh, -c, "trap exit TERM; busybox sleep 86400 & wait"]
---
apiVersion: batch/v1
kind: Job
metadata: {name: long}
spec:
  template:
    spec:
      restartPolicy: Never
      containers:
        - name: sleep
          image: busybox:local
          command: [busybox, sh, -c, "trap exit TERM; busybox sleep 86400 & wait"]
